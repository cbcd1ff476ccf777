//! Transfers a partition, with its in-memory tail and open files, from one shard's store to
//! another's. The transfer itself writes nothing.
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

use super::directories::directory_bit;
use super::lanes::LaneIndex;
use super::usage::is_transferable;
use super::{Appended, Reply, Store, StoreEvent};
use crate::io::BLOCK_BYTES;
use crate::partition::Partition;
use crate::planted::{Bug, planted};
use crate::types::{Instant, Offset, ShardId, TopicPartition};
use crate::wal::SLOT_NAMES;

/// Maximum checkpoints run back to back after a partition arrives from another shard. A busy
/// partition needs two, because the segment block begun on the source shard is complete only by the
/// second. Another checkpoint may already be running at the arrival.
const PROMPT_CHECKPOINTS: u32 = 4;

/// Maximum eviction rounds to make room for a transfer. An idle store's memory is full of evictable
/// chunks, and one round frees only some.
const EVICTION_ROUNDS: usize = 16;

/// The memory and disk space that transferred partitions need in a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TransferRoom {
    pub tail_bytes: usize,
    /// Appended bytes for which the segments have no disk space reserved.
    pub unreserved_bytes: u64,
    /// Mask of the log directories with unreserved bytes: one bit per index, modulo 64.
    pub directories: u64,
}

impl TransferRoom {
    /// Subtracts `part` from this room. Returns `false` if it does not fit.
    pub fn take(&mut self, part: Self) -> bool {
        let tail_bytes = self.tail_bytes.checked_sub(part.tail_bytes);
        let left = tail_bytes.zip(self.unreserved_bytes.checked_sub(part.unreserved_bytes));
        let left = left.filter(|_| part.directories & !self.directories == 0);
        if let Some((tail_bytes, unreserved_bytes)) = left {
            *self = Self { tail_bytes, unreserved_bytes, ..*self };
        }
        left.is_some()
    }
}

/// A partition in transit between two stores.
#[derive(Debug)]
pub struct TransferredPartition {
    partition: Partition,
    /// Appends that wait for followers.
    answers: Vec<(Reply, Appended)>,
    /// The offset at which the scrub pass resumes.
    unscrubbed: Option<Offset>,
    usage_bytes: u64,
}

impl TransferredPartition {
    pub fn id(&self) -> TopicPartition {
        self.partition.id
    }
}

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
pub(super) struct Transfers {
    /// Indexes of the partitions that are about to leave for another shard. Their disk requests are
    /// not paced, since clients wait for the transfer.
    pub(super) leaving: Vec<u32>,
    /// Room set aside for the partitions that are about to arrive.
    expected: Option<TransferRoom>,
    departures: Vec<Departure>,
    arrivals: Vec<Arrival>,
}

impl Transfers {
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
}

impl Store {
    /// Whether a partition may be transferred to another shard. It must have no long-running work,
    /// such as a compaction or a repair, that would continue after its client requests are paused.
    pub fn may_transfer(&self, slot: u32) -> bool {
        let partition = &self.partitions[slot as usize];
        let (id, log) = (partition.id, &partition.log);
        self.checkpointer.is_drained()
            && !self.stopping
            && is_transferable(partition)
            && partition.needed_generation() != Some(0)
            && !log.is_claimed()
            && !log.is_starved()
            && !partition.replica.lacks_space
            && !partition.replica.is_stranded()
            && self.directories.all_have_room(directory_bit(log.log_directory()), None)
            && self.directories.is_online(log.log_directory())
            && !self.is_truncating(slot)
            && !self.moves.involves(id)
            && !self.scrubber.is_repairing(id)
            && !self.removals.sealing.contains(&id)
            && self.transfers.arrivals.iter().all(|it| it.id != id)
    }

    /// The room that a partition would need in another store, after evicting its durable chunks.
    pub fn transfer_room(&mut self, slot: u32) -> TransferRoom {
        let log = &mut self.partitions[slot as usize].log;
        while log.evict(&mut self.chunks) {}
        TransferRoom {
            tail_bytes: log.tail_bytes(),
            unreserved_bytes: log.unreserved_bytes(),
            directories: directory_bit(log.log_directory()),
        }
    }

    /// Sets the partitions that are about to leave. Empty when the transfer is over.
    pub fn set_leaving(&mut self, slots: Vec<u32>) {
        self.transfers.leaving = slots;
    }

    /// Whether all changes of a partition are durable, and no pending work refers to it.
    pub fn is_at_rest(&self, slot: u32) -> bool {
        let id = self.partitions[slot as usize].id;
        self.outstanding(slot) == 0
            && !self.awaits_commit_of(slot)
            && !self.backlog.has_queued_for(id)
            && !self.bypass.has(slot)
            && !self.retention.is_moving_start(slot)
            && !self.reading.has(slot)
            && !self.scrubber.is_reading(id)
    }

    /// Removes a partition for transfer to the shard `target`.
    ///
    /// # Panics
    ///
    /// Unless [`Store::may_transfer`] and [`Store::is_at_rest`] are true.
    pub fn give_away(&mut self, slot: u32, target: ShardId) -> TransferredPartition {
        assert!(self.may_transfer(slot) && self.is_at_rest(slot));
        self.unload_segments(slot);
        let stored = self.partitions.remove(slot as usize);
        let (id, lane, generation) = (stored.id, stored.lane, stored.needed_generation());
        assert_ne!(generation, Some(0), "no third log has entries that a restart needs");
        self.slots.remove(&id);
        self.checkpointer.set_aside(slot);
        let record = self.checkpointer.removed(slot);
        if !planted(Bug::ForgetTransferredPartition) {
            self.transfers.departures.push(Departure { id, target, record, lane, generation });
        }
        self.bypass.recorded(slot);
        self.forget_compaction_of(id);
        let partition = stored.partition;
        self.chunks.discount(partition.log.tail_bytes());
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(partition.log.unreserved_bytes(), 0);
        TransferredPartition {
            partition,
            answers: self.unreplicated.take(slot),
            unscrubbed: self.scrubber.take_unscrubbed(id),
            usage_bytes: self.usage.replace(slot, 0),
        }
    }

    /// Sets `room` aside until [`Store::take_over`]. Returns `false` if this store cannot spare it.
    pub fn expect_partitions(&mut self, room: TransferRoom, now: Instant) -> bool {
        let has_room = self.checkpointer.is_drained()
            && !self.checkpointer.is_refused()
            && !self.stopping
            && self.lanes.iter_mut().filter(|lane| !lane.is_closed).all(|lane| {
                !lane.lacks_space && !lane.wal.is_starved() && lane.lacks(BLOCK_BYTES).is_none()
            })
            && !self.checkpointer.is_overdue(now, self.config.checkpoint_interval)
            && self.directories.all_have_room(room.directories, Some(room.unreserved_bytes))
            && (0..EVICTION_ROUNDS).any(|_| {
                self.chunks.has_room(room.tail_bytes)
                    || self.evict(room.tail_bytes) && self.chunks.has_room(room.tail_bytes)
            });
        if has_room {
            self.chunks.count(room.tail_bytes);
            self.directories.count_unreserved(room.directories, 0, room.unreserved_bytes);
            assert!(self.transfers.expected.replace(room).is_none(), "one transfer at a time");
        }
        has_room
    }

    /// Adds the partitions transferred from the shard `source`. The list may be empty.
    pub fn take_over(&mut self, source: ShardId, partitions: Vec<TransferredPartition>) {
        if let Some(room) = self.transfers.expected.take() {
            self.chunks.discount(room.tail_bytes);
            self.directories.count_unreserved(room.directories, room.unreserved_bytes, 0);
        }
        for TransferredPartition { partition, answers, unscrubbed, usage_bytes } in partitions {
            let id = partition.id;
            let is_online = self.directories.is_online(partition.log.log_directory());
            self.chunks.count(partition.log.tail_bytes());
            // Reserve write-ahead log room for a copy of the segment's partial last block, and for
            // the end marker of each open transaction.
            let open_transactions = partition.producers.open_transaction_count();
            let slot = self.insert(partition);
            (0..=open_transactions).for_each(|_| self.lane_of_mut(slot).wal.add_carried());
            self.partitions[slot as usize].arrived();
            if planted(Bug::ReleaseTransferEarly) {
                self.events.push(StoreEvent::TransferDurable(id, source));
            }
            self.usage.replace(slot, usage_bytes);
            self.unreplicated.restore(slot, answers);
            unscrubbed.into_iter().for_each(|offset| self.scrubber.check_last(id, offset));
            self.transfers.arrivals.push(Arrival {
                id,
                slot,
                source,
                is_covered: false,
                covering_slots: 0,
                checkpoints: 0,
            });
            self.checkpointer.hurry();
            if !is_online {
                self.take_partition_offline(slot);
            }
        }
        self.continue_offline();
    }

    /// Notes for each partition that came from another shard whether the checkpoint about to be
    /// written can recover it without that shard's write-ahead log. A partition that has since been
    /// deleted or gone offline and been archived does not need that log either.
    pub(super) fn cover_arrivals(&mut self) {
        for arrival in &mut self.transfers.arrivals {
            let partition = self.partitions.get(arrival.slot as usize);
            arrival.is_covered =
                partition.is_none_or(|it| it.id != arrival.id || it.needed_generation() != Some(0));
        }
    }

    /// Called when a checkpoint is durable. For each partition that came from another shard,
    /// notifies that shard once neither of this store's two checkpoint files needs that shard's
    /// write-ahead log.
    pub(super) fn release_sources(&mut self) {
        let arrivals = &mut self.transfers.arrivals;
        for arrival in arrivals.iter_mut() {
            arrival.checkpoints = arrival.checkpoints.saturating_add(1);
            arrival.covering_slots += usize::from(arrival.is_covered);
        }
        let covered = arrivals.extract_if(.., |it| it.covering_slots == SLOT_NAMES.len());
        let count = self.events.len();
        self.events.extend(covered.map(|it| StoreEvent::TransferDurable(it.id, it.source)));
        // Unfinished transfers kept checkpoints from freeing write-ahead log files. If a transfer
        // has just finished, another checkpoint may free room for the waiting appends.
        let has_room_to_gain = self.events.len() > count && self.waits_for_checkpoint();
        let is_urgent = |it: &Arrival| it.is_covered || it.checkpoints < PROMPT_CHECKPOINTS;
        if has_room_to_gain || self.transfers.arrivals.iter().any(is_urgent) {
            self.hurry_unless_stopping();
        }
    }

    /// Handles the [`StoreEvent::TransferDurable`] from the shard `target`.
    pub fn forget_departure(&mut self, id: TopicPartition, target: ShardId) {
        let departures = &mut self.transfers.departures;
        if let Some(at) = departures.iter().position(|it| (it.id, it.target) == (id, target)) {
            departures.remove(at);
            self.hurry_unless_stopping();
        }
    }

    /// Requests an early checkpoint, except at shutdown, where none may follow the final one.
    fn hurry_unless_stopping(&mut self) {
        if !self.stopping {
            self.checkpointer.hurry();
        }
    }
}
