//! The batches that wait for a round. They are in their partitions' tails, but in no write-ahead
//! log.
//!
//! A partition's state in memory includes them, so a checkpoint must not record that state. It asks
//! the next round for the state at the round's end instead.

use std::collections::VecDeque;

use super::cadence::RoundQueue;
use crate::log::{Log, LogCheckpoint, Place};
use crate::partition::{LogEnd, ReplicaRole};
use crate::store::append::PendingAnswer;
use crate::store::output::Outputs;
use crate::store::synced::{self, BatchOutline};
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{AppendError, Owner};
use crate::types::{Instant, Map, Offset, PartitionSequence};

/// An append that is not yet durable.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) place: Place,
    /// Size of the batch. Zero for a duplicate batch, whose response only waits for the earlier
    /// appends.
    pub(crate) bytes: usize,
    pub(crate) end: LogEnd,
    pub(crate) answer: Option<PendingAnswer>,
}

impl PendingBatch {
    /// Work that only waits until the partition is durable up to `end`.
    pub(crate) fn without_bytes(end: LogEnd, answer: Option<PendingAnswer>) -> Self {
        Self { place: end.place, bytes: 0, end, answer }
    }
}

/// A batch and, unless it is a duplicate, its outline.
pub(super) type DeferredBatch = (PendingBatch, Option<BatchOutline>);

/// A partition's batches that are being synced in its segment.
#[derive(Debug)]
pub(super) struct SyncGroup {
    pub(super) batches: VecDeque<DeferredBatch>,
    /// The log's progress once their whole blocks are synced.
    pub(super) progress: LogCheckpoint,
    /// The place and bytes of the segment's partial last block.
    pub(super) block: Option<(Place, Vec<u8>)>,
    /// For a checkpoint: the partition's encoded state after the batches. It is valid only while
    /// the partition has this sequence number.
    pub(super) state: Option<(PartitionSequence, Vec<u8>)>,
    /// The length of the group's entry, once it has been encoded.
    pub(super) payload_bytes: usize,
}

impl SyncGroup {
    pub(super) fn encode(&mut self) -> Vec<u8> {
        let payload = synced::encode(&self.progress, self.batches.iter().flat_map(|it| &it.1));
        self.payload_bytes = payload.len();
        payload
    }
}

#[derive(Debug, Default)]
pub(super) struct DeferredPartition {
    /// The index of its [`RoundQueue`].
    pub(super) queue: usize,
    /// Set while a round has the partition. The queue does not count its batches meanwhile.
    pub(super) is_in_round: bool,
    pub(super) group: Option<SyncGroup>,
    /// The batches after those of `group`.
    pub(super) waiting: VecDeque<DeferredBatch>,
    pub(super) waiting_bytes: usize,
    /// Set if a checkpoint waits for a state that it may record.
    pub(super) wants_state: bool,
    /// Set while `group` is synced, but only a checkpoint can make room for its entries.
    pub(super) lacks_room: bool,
}

impl DeferredPartition {
    /// Returns the group's batches to the waiting ones.
    pub(super) fn dissolve_group(&mut self) {
        for batch in self.group.take().into_iter().flat_map(|group| group.batches).rev() {
            self.waiting_bytes += batch.0.bytes;
            self.waiting.push_front(batch);
        }
        self.lacks_room = false;
    }
}

/// A partition's state at the end of a round whose entries are in the log file `generation`.
#[derive(Debug)]
pub(super) struct RoundState {
    pub(super) bytes: Vec<u8>,
    pub(super) generation: u64,
    pub(super) segment: Offset,
}

/// The deferred batches of a lane, and their rounds.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    pub(super) partitions: Map<u32, DeferredPartition>,
    pub(super) queues: Vec<RoundQueue>,
    pub(super) states: Map<u32, RoundState>,
    /// The bytes of all deferred batches.
    pub(super) bytes: usize,
    /// Set while batches that are acknowledged from memory come fast enough to fill rounds.
    pub(super) is_streaming: bool,
}

impl Rounds {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Whether the write-ahead log lacks some of the partition's appends.
    #[inline]
    pub(crate) fn has(&self, slot: u32) -> bool {
        !self.is_empty() && self.partitions.contains_key(&slot)
    }

    /// Whether producers wait for the partition's segment.
    pub(super) fn is_syncing(&self, slot: u32) -> bool {
        self.partitions.get(&slot).is_some_and(|it| it.group.is_some())
    }

    /// Whether producers wait for the requests of `owner`.
    pub(crate) fn waits_for(&self, owner: Owner) -> bool {
        matches!(owner, Owner::Log(slot) | Owner::Move(slot) if self.is_syncing(slot))
    }

    /// The partitions whose segments a round is not known to have synced.
    pub(super) fn syncing_slots(&self) -> impl Iterator<Item = &u32> {
        let running = self.queues.iter().flat_map(|queue| &queue.syncing);
        running.flat_map(|round| &round.slots[round.done..])
    }

    /// The partitions with deferred batches, in no order.
    pub(super) fn slots(&self) -> impl Iterator<Item = u32> {
        self.partitions.keys().copied()
    }

    /// The number of deferred batches.
    pub(crate) fn waiting(&self) -> usize {
        self.queues.iter().map(RoundQueue::batches).sum()
    }

    /// When a round is due that no disk result will begin.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.is_empty() {
            return None;
        }
        self.queues.iter().filter_map(|queue| queue.due).min()
    }

    /// The index of the queue for a partition's log directory. Each has its own, so that a round waits
    /// only for its own disks.
    pub(super) fn queue_of(&self, partition: &StoredPartition) -> Option<usize> {
        self.queues.iter().position(|it| it.directory == partition.log.log_directory().index)
    }

    /// Defers a batch. `early` is the time of its acknowledgement from memory, if it has had one.
    pub(super) fn add(
        &mut self,
        slot: u32,
        partition: &StoredPartition,
        batch: DeferredBatch,
        early: Option<Instant>,
    ) {
        let queue = self.queue_of(partition).unwrap_or_else(|| {
            self.queues.push(RoundQueue::new(partition.log.log_directory().index));
            self.queues.len() - 1
        });
        let it = self.partitions.entry(slot).or_insert_with(|| {
            self.queues[queue].push(slot, 0);
            DeferredPartition { queue, ..DeferredPartition::default() }
        });
        self.queues[it.queue].arrived(batch.0.bytes, it.is_in_round, early);
        self.queues[it.queue].has_fetched |= partition.replica.role == ReplicaRole::Follower;
        self.bytes += batch.0.bytes;
        it.waiting_bytes += batch.0.bytes;
        it.waiting.push_back(batch);
    }

    /// Ends a partition's part in a round. Its remaining batches wait for the next.
    pub(super) fn leave_round(&mut self, slot: u32) {
        let it = self.partitions.get_mut(&slot).expect("it is in a round");
        it.is_in_round = false;
        match it.waiting.is_empty() {
            true => drop(self.partitions.remove(&slot)),
            false => self.queues[it.queue].push(slot, it.waiting_bytes),
        }
    }

    /// Whether a checkpoint must wait for a state of the partition. It does not wait for a round
    /// that needs disk space or this very checkpoint.
    pub(super) fn awaits_state(&self, slot: u32, log: &Log) -> bool {
        self.partitions.get(&slot).is_some_and(|it| !it.lacks_room)
            && !log.is_starved()
            && !self.states.contains_key(&slot)
    }

    /// Asks for a state that a checkpoint may record, unless there is one.
    pub(super) fn want_state(&mut self, slot: u32) {
        if let Some(it) = self.partitions.get_mut(&slot)
            && !it.wants_state
            && !self.states.contains_key(&slot)
        {
            it.wants_state = true;
            if std::mem::take(&mut it.lacks_room) {
                // The round may now use the log's reserve.
                self.queues[it.queue].due = Some(Instant::new(0));
            }
        }
    }

    /// Forgets the state of the partition's last round, because a newer state replaces it.
    pub(super) fn recorded(&mut self, slot: u32) {
        self.states.remove(&slot);
    }

    /// Takes the state for a checkpoint. Without one, asks for a state for the next checkpoint.
    pub(super) fn take_state(&mut self, slot: u32, table: &mut PartitionTable) -> Option<Vec<u8>> {
        let Some(state) = self.states.remove(&slot) else {
            self.want_state(slot);
            table[slot].passed_over();
            return None;
        };
        table[slot].recorded_as_logged(state.generation, state.segment);
        Some(state.bytes)
    }

    /// Fails the batches of a partition that is deleted or offline. Returns whether it had any.
    pub(super) fn fail(&mut self, slot: u32, error: AppendError, out: &mut Outputs) -> bool {
        self.states.remove(&slot);
        let Some(mut it) = self.partitions.remove(&slot) else { return false };
        it.dissolve_group();
        let queue = &mut self.queues[it.queue];
        queue.forget(slot, if it.is_in_round { 0 } else { it.waiting_bytes });
        queue.left(it.waiting.len());
        self.bytes -= it.waiting_bytes;
        out.refuse(it.waiting.into_iter().filter_map(|(batch, _)| batch.answer), error);
        true
    }
}
