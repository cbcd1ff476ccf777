//! Keeps a partition recoverable while it passes from one lane's checkpoints to another's: to
//! another shard, or with a move to another log directory.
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
//!
//! A partition changes disks only with all its bytes synced. The source then keeps just a record, so
//! a hung target holds none of its files.

use super::{Committer, LaneIndex, Lanes};
use crate::io::BLOCK_BYTES;
use crate::planted::{Bug, planted};
use crate::store::directories::{Directories, directory_bit};
use crate::store::output::Outputs;
use crate::store::table::{Claim, PartitionTable, StoredPartition};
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

/// The log from which a partition came.
#[derive(Debug)]
enum PreviousLog {
    Shard(ShardId),
    /// Another lane of this shard, whose checkpoints keep this record.
    Lane(LaneIndex, Vec<u8>),
}

/// A partition whose recovery still needs its previous log.
#[derive(Debug)]
struct Arrival {
    id: TopicPartition,
    slot: u32,
    source: PreviousLog,
    /// The lane whose checkpoints replace the source.
    lane: LaneIndex,
    /// Set if the checkpoint being written no longer needs the source.
    is_covered: bool,
    /// How many of the two checkpoint files are durable and no longer need the source.
    covering_slots: usize,
    /// Set if the arrival's own lane has closed. It then needs no file of `lane`.
    is_inherited: bool,
    /// Checkpoints since the arrival.
    checkpoints: u32,
    /// The checkpoints by which the arrival has delayed a stop.
    stop_delays: u32,
}

#[derive(Debug, Default)]
pub(super) struct Handovers {
    departures: Vec<Departure>,
    arrivals: Vec<Arrival>,
    /// The slots of the partitions with [`Claim::LaneChange`].
    unsettled: Vec<u32>,
}

impl Handovers {
    /// The records of the partitions that have left a lane.
    pub(super) fn kept_records(&self, lane: LaneIndex) -> impl Iterator<Item = &Vec<u8>> {
        let moved = self.arrivals.iter().filter_map(move |it| match &it.source {
            PreviousLog::Lane(source, record) if *source == lane => Some(record),
            _ => None,
        });
        let departed = self.departures.iter().filter(move |it| it.lane == lane);
        departed.filter_map(|it| it.record.as_ref()).chain(moved)
    }

    /// Whether a partition that has left a lane still needs it.
    pub(super) fn has_left(&self, lane: LaneIndex) -> bool {
        self.kept_records(lane).next().is_some() || self.departed_generation(lane).is_some()
    }

    pub(super) fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    fn add_arrival(&mut self, slot: u32, partition: &StoredPartition, source: PreviousLog) {
        let (id, lane) = (partition.id, partition.lane());
        self.arrivals.push(Arrival {
            id,
            slot,
            source,
            lane,
            is_covered: false,
            covering_slots: 0,
            is_inherited: false,
            checkpoints: 0,
            stop_delays: 0,
        });
    }

    /// Leaves the arrivals of a closed lane to the first log's checkpoints.
    pub(super) fn lane_closed(&mut self, lane: LaneIndex) {
        for it in self.arrivals.iter_mut().filter(|it| it.lane == lane) {
            (it.lane, it.is_covered, it.covering_slots) = (LaneIndex::FIRST, false, 0);
            it.is_inherited = true;
        }
    }

    /// The oldest generation of a write-ahead log that a transfer still needs.
    pub(super) fn kept_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.arrivals
            .iter()
            .any(|it| it.lane == lane && !it.is_inherited)
            .then_some(0)
            .or(self.departed_generation(lane))
    }

    /// The oldest generation of a log that departed partitions still need.
    pub(super) fn departed_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.departures.iter().filter(|it| it.lane == lane).filter_map(|it| it.generation).min()
    }

    pub(super) fn awaits_checkpoint(&self, lane: LaneIndex) -> bool {
        self.arrivals.iter().any(|it| it.lane == lane)
    }

    /// Whether a stopping lane runs another checkpoint before its last, to release other shards. Their
    /// stop may need room in the log files that they keep for this lane's arrivals.
    pub(super) fn delays_stop(&mut self, lane: LaneIndex) -> bool {
        let mut delays = false;
        for it in self.arrivals.iter_mut().filter(|it| it.lane == lane) {
            if matches!(it.source, PreviousLog::Shard(_)) && it.stop_delays < PROMPT_CHECKPOINTS {
                (it.stop_delays, delays) = (it.stop_delays + 1, true);
            }
        }
        delays
    }

    /// Notes for each of a lane's arrivals whether the checkpoint about to be written can recover
    /// it without its previous log. That includes a partition that has since been deleted or
    /// archived, or has moved on and left a complete record.
    pub(super) fn cover_arrivals(
        &mut self,
        lane: LaneIndex,
        lanes: &Lanes,
        table: &PartitionTable,
    ) {
        for arrival in self.arrivals.iter_mut().filter(|it| it.lane == lane) {
            arrival.is_covered = match table.get(arrival.slot).filter(|it| it.id == arrival.id) {
                Some(it) if it.lane() == lane => it.needed_generation() != Some(0),
                Some(it) => !lanes[it.lane()].is_closed(),
                None => true,
            };
        }
    }
}

impl Committer {
    /// Lets a partition whose move has ended log to the lane of its directory. Its appends wait
    /// until its entries in the first log are durable.
    pub(crate) fn settle_lane(
        &mut self,
        slot: u32,
        is_stopping: bool,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let partition = &table[slot];
        let own = self.lanes.of_directory(partition.log.log_directory().index);
        if own != partition.lane()
            && partition.lane() == LaneIndex::FIRST
            && table.is_listed(slot)
            && !is_stopping
            && !partition.has_claim(Claim::MoveEnd)
        {
            if !self.has_durable_entries(slot, table) {
                table[slot].claim(Claim::LaneChange);
                return self.handovers.unsettled.push(slot);
            }
            self.change_lane(slot, own, table);
            self.want_checkpoint(own, out);
        }
        table[slot].release(Claim::LaneChange);
        self.release_appends();
    }

    /// Repeats [`Committer::settle_lane`] for the partitions that had to wait.
    pub(crate) fn settle_lanes(
        &mut self,
        is_stopping: bool,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        for slot in std::mem::take(&mut self.handovers.unsettled) {
            if table.has_claim(slot, Claim::LaneChange) {
                self.settle_lane(slot, is_stopping, table, out);
            }
        }
    }

    /// Moves a paused partition, whose entries are durable, to another lane with its appends.
    pub(crate) fn change_lane(&mut self, slot: u32, lane: LaneIndex, table: &mut PartitionTable) {
        let (id, previous, log) = (table[slot].id, table[slot].lane(), &table[slot].log);
        if previous == lane {
            return;
        }
        assert!(log.synced() >= log.end(), "the record that stays behind needs no entries");
        let source = PreviousLog::Lane(previous, table.record_of(slot));
        self.lanes[previous].checkpointer.set_aside(slot);
        self.forget_record(slot);
        let appends = self.lanes[previous].admission.take(id);
        self.lanes[lane].admission.hold_back(appends);
        table.unmark_changed(slot);
        table[slot].change_lane(lane);
        table.mark_changed(slot);
        self.lanes[lane].reserve_for(&table[slot]);
        self.deferred.recorded(slot);
        if !planted(Bug::ForgetLeftPartition) {
            self.handovers.add_arrival(slot, &table[slot], source);
        }
    }

    /// Whether the partition's recovery needs only its lane, and that lane works.
    pub(crate) fn may_depart(&self, partition: &StoredPartition) -> bool {
        let lane = &self.lanes[partition.lane()];
        lane.checkpointer.is_drained()
            && !lane.is_stalled()
            && partition.needed_generation() != Some(0)
            && self.handovers.arrivals.iter().all(|it| it.id != partition.id)
    }

    /// Keeps the record and the entries of a partition that leaves for the shard `target`.
    pub(crate) fn depart(&mut self, slot: u32, stored: &StoredPartition, target: ShardId) {
        let (id, lane, generation) = (stored.id, stored.lane(), stored.needed_generation());
        assert_ne!(generation, Some(0), "no third log has entries that a restart needs");
        self.lanes[lane].checkpointer.set_aside(slot);
        let record = self.lanes[lane].checkpointer.removed(slot);
        if !planted(Bug::ForgetTransferredPartition) {
            self.handovers.departures.push(Departure { id, target, record, lane, generation });
        }
        self.deferred.recorded(slot);
    }

    /// Whether the lanes of the directories in the mask `bits` work well enough to take more
    /// partitions.
    pub(crate) fn takes_arrivals(
        &mut self,
        bits: u64,
        now: Instant,
        config: &StoreConfig,
        directories: &Directories,
    ) -> bool {
        directories.spaces().filter(|it| bits & directory_bit(it.directory) != 0).all(|it| {
            let index = self.lanes.of_directory(it.directory.index);
            let lane = &mut self.lanes[index];
            lane.checkpointer.is_drained()
                && !lane.checkpointer.is_refused()
                && !lane.lacks_space()
                && !lane.wal().is_starved()
                && lane.lacks(BLOCK_BYTES).is_none()
                && !lane.is_stalled()
                && !lane.checkpointer.is_overdue(now, config.checkpoint_interval)
        })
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
        self.handovers.add_arrival(slot, partition, PreviousLog::Shard(source));
        self.want_checkpoint(partition.lane(), out);
    }

    /// Called when a lane's checkpoint is durable. Releases the previous log of each arrival once
    /// neither of the lane's two checkpoint files needs it.
    pub(super) fn release_sources(
        &mut self,
        lane: LaneIndex,
        is_stopping: bool,
        out: &mut Outputs,
    ) {
        let (is_awaited, mut hurries) = (self.lacks_checkpoint(lane), false);
        let arrivals = &mut self.handovers.arrivals;
        for arrival in arrivals.iter_mut().filter(|it| it.lane == lane) {
            arrival.checkpoints = arrival.checkpoints.saturating_add(1);
            arrival.covering_slots += usize::from(arrival.is_covered);
        }
        for covered in arrivals.extract_if(.., |it| it.covering_slots == SLOT_NAMES.len()) {
            // The arrival kept checkpoints from freeing write-ahead log files, so another
            // checkpoint may free room for the waiting appends.
            hurries |= is_awaited;
            if let PreviousLog::Shard(source) = covered.source {
                out.events().push(StoreEvent::TransferDurable(covered.id, source));
            }
        }
        let is_urgent = |it: &Arrival| it.is_covered || it.checkpoints < PROMPT_CHECKPOINTS;
        hurries |= arrivals.iter().filter(|it| it.lane == lane).any(is_urgent);
        if hurries && !is_stopping {
            self.want_checkpoint(lane, out);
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
            let lane = departures.remove(at).lane;
            if !is_stopping {
                self.want_checkpoint(lane, out);
            }
        }
    }
}
