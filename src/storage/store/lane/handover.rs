//! Keeps a partition recoverable while it passes from one shard's checkpoints to another's.
//!
//! Startup merges the checkpoint records and entries of all write-ahead logs by the partition's
//! sequence number. Two rules keep that merge complete:
//!
//! - A partition leaves only when all its entries are durable, so the target never logs anything
//!   after a gap.
//! - The source keeps the partition's last checkpoint record, and the log files with its entries,
//!   until neither of the target's two checkpoint files needs them. Startup uses the older
//!   checkpoint if the newer is damaged.
//!
//! The target treats the source's log files as generation 0, like the logs of a previous run.

use super::{Committer, LaneIndex};
use crate::io::BLOCK_BYTES;
use crate::planted::{Bug, planted};
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{StoreConfig, StoreEvent};
use crate::types::{Instant, ShardId, TopicPartition};
use crate::wal::SLOT_NAMES;

/// Maximum checkpoints run back to back after a partition arrives from another shard. A busy
/// partition needs two, because the segment block begun on the source shard is complete only by the
/// second. Another checkpoint may already be running at the arrival.
const PROMPT_CHECKPOINTS: u32 = 4;

/// A partition that has left for another shard, with the checkpoint record and the oldest
/// write-ahead log file that recovery still needs from this store.
#[derive(Debug)]
struct Departure {
    id: TopicPartition,
    target: ShardId,
    record: Option<Vec<u8>>,
    lane: LaneIndex,
    generation: Option<u64>,
}

/// A partition that came from another shard, and whose recovery still needs that shard's
/// write-ahead log.
#[derive(Debug)]
struct Arrival {
    id: TopicPartition,
    slot: u32,
    source: ShardId,
    /// Set if the checkpoint being written no longer needs the source shard's write-ahead log.
    is_covered: bool,
    /// How many of the two checkpoint files are durable and no longer need the source shard's
    /// write-ahead log.
    covering_slots: usize,
    /// Checkpoints since the arrival.
    checkpoints: u32,
}

#[derive(Debug, Default)]
pub(super) struct Handovers {
    departures: Vec<Departure>,
    arrivals: Vec<Arrival>,
}

impl Handovers {
    pub(super) fn kept_records(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.departures.iter().filter_map(|it| it.record.as_ref())
    }

    /// The oldest generation of a write-ahead log that a transfer still needs.
    pub(super) fn kept_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.awaits_checkpoint().then_some(0).or(self.departed_generation(lane))
    }

    /// The oldest generation of a log that departed partitions still need.
    pub(super) fn departed_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.departures.iter().filter(|it| it.lane == lane).filter_map(|it| it.generation).min()
    }

    pub(super) fn awaits_checkpoint(&self) -> bool {
        !self.arrivals.is_empty()
    }

    /// Notes for each partition that came from another shard whether the checkpoint about to be
    /// written can recover it without that shard's write-ahead log. A partition that has since been
    /// deleted or gone offline and been archived does not need that log either.
    pub(super) fn cover_arrivals(&mut self, table: &PartitionTable) {
        for arrival in &mut self.arrivals {
            let partition = table.get(arrival.slot);
            arrival.is_covered =
                partition.is_none_or(|it| it.id != arrival.id || it.needed_generation() != Some(0));
        }
    }
}

impl Committer {
    /// Whether the partition's recovery needs only this run's logs of this shard.
    pub(crate) fn may_depart(&self, partition: &StoredPartition) -> bool {
        self.checkpointer.is_drained()
            && partition.needed_generation() != Some(0)
            && self.handovers.arrivals.iter().all(|it| it.id != partition.id)
    }

    /// Keeps the record and the entries of a partition that leaves for the shard `target`.
    pub(crate) fn depart(&mut self, slot: u32, stored: &StoredPartition, target: ShardId) {
        let (id, lane, generation) = (stored.id, stored.lane(), stored.needed_generation());
        assert_ne!(generation, Some(0), "no third log has entries that a restart needs");
        self.checkpointer.set_aside(slot);
        let record = self.checkpointer.removed(slot);
        if !planted(Bug::ForgetTransferredPartition) {
            self.handovers.departures.push(Departure { id, target, record, lane, generation });
        }
        self.bypass.recorded(slot);
    }

    /// Whether the logs and checkpoints work well enough to take more partitions.
    pub(crate) fn takes_arrivals(&mut self, now: Instant, config: &StoreConfig) -> bool {
        self.checkpointer.is_drained()
            && !self.checkpointer.is_refused()
            && self.lanes.iter_mut().filter(|lane| !lane.is_closed()).all(|lane| {
                !lane.lacks_space() && !lane.wal().is_starved() && lane.lacks(BLOCK_BYTES).is_none()
            })
            && !self.checkpointer.is_overdue(now, config.checkpoint_interval)
    }

    /// Takes a partition from the shard `source`. [`StoreEvent::TransferDurable`] follows.
    pub(crate) fn arrive(
        &mut self,
        slot: u32,
        source: ShardId,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let (id, partition) = (table[slot].id, &mut table[slot]);
        self.lanes[partition.lane()].reserve_for(partition);
        partition.arrived();
        if planted(Bug::ReleaseTransferEarly) {
            out.events().push(StoreEvent::TransferDurable(id, source));
        }
        let arrival =
            Arrival { id, slot, source, is_covered: false, covering_slots: 0, checkpoints: 0 };
        self.handovers.arrivals.push(arrival);
        out.want_checkpoint();
    }

    /// Called when a checkpoint is durable. For each partition that came from another shard,
    /// notifies that shard once neither of this store's two checkpoint files needs that shard's
    /// write-ahead log.
    pub(super) fn release_sources(&mut self, is_stopping: bool, out: &mut Outputs) {
        let arrivals = &mut self.handovers.arrivals;
        for arrival in arrivals.iter_mut() {
            arrival.checkpoints = arrival.checkpoints.saturating_add(1);
            arrival.covering_slots += usize::from(arrival.is_covered);
        }
        let covered = arrivals.extract_if(.., |it| it.covering_slots == SLOT_NAMES.len());
        let count = out.events().len();
        out.events().extend(covered.map(|it| StoreEvent::TransferDurable(it.id, it.source)));
        // Unfinished transfers kept checkpoints from freeing write-ahead log files. If a transfer
        // has just finished, another checkpoint may free room for the waiting appends.
        let has_room_to_gain = out.events().len() > count && self.waits_for_checkpoint();
        let is_urgent = |it: &Arrival| it.is_covered || it.checkpoints < PROMPT_CHECKPOINTS;
        if has_room_to_gain || self.handovers.arrivals.iter().any(is_urgent) {
            hurry_unless_stopping(is_stopping, out);
        }
    }

    pub(crate) fn forget_departure(
        &mut self,
        id: TopicPartition,
        target: ShardId,
        is_stopping: bool,
        out: &mut Outputs,
    ) {
        let departures = &mut self.handovers.departures;
        if let Some(at) = departures.iter().position(|it| (it.id, it.target) == (id, target)) {
            departures.remove(at);
            hurry_unless_stopping(is_stopping, out);
        }
    }
}

/// Requests an early checkpoint, except at shutdown, where none may follow the final one.
fn hurry_unless_stopping(is_stopping: bool, out: &mut Outputs) {
    if !is_stopping {
        out.want_checkpoint();
    }
}
