//! A partition in the store: which files of the write-ahead log a restart needs for it.

use core::ops::{Deref, DerefMut};

use smallvec::SmallVec;

use super::following::Unsettled;
use crate::log::Place;
use crate::partition::Partition;
use crate::types::Offset;

#[derive(Debug)]
pub(super) struct StoredPartition {
    pub(super) partition: Partition,
    /// For each live generation of the write-ahead log that holds bytes of this partition, the
    /// place of the first.
    logged: SmallVec<[(u64, Place); 2]>,
    /// The oldest generation that the state in the last checkpoint needs beside it.
    recorded_need: Option<u64>,
    /// The generation of the first change since then.
    unrecorded: Option<u64>,
    /// The segment of the place up to which that state counts on segments.
    recorded_segment: Offset,
    /// The last commit of the write-ahead log that an append found in flight, and the bytes appended by
    /// then.
    commit_met: (u64, u64),
    pub(super) unsettled: Unsettled,
    /// The offset of the last read that needed the disk, and how often in a row it was read.
    pub(super) cold_reads: (Offset, u8),
}

impl Deref for StoredPartition {
    type Target = Partition;

    #[inline]
    fn deref(&self) -> &Partition {
        &self.partition
    }
}

impl DerefMut for StoredPartition {
    #[inline]
    fn deref_mut(&mut self) -> &mut Partition {
        &mut self.partition
    }
}

impl StoredPartition {
    /// Unsynced bytes are in the write-ahead logs of previous runs or of other shards, which count as generation 0.
    pub(super) fn new(partition: Partition) -> Self {
        let synced = partition.log.synced();
        let recorded_need = (synced < partition.end().place).then_some(0);
        Self {
            partition,
            logged: recorded_need.map(|generation| (generation, synced)).into_iter().collect(),
            recorded_need,
            unrecorded: None,
            recorded_segment: Offset::ZERO,
            commit_met: (0, 0),
            unsettled: Unsettled::default(),
            cold_reads: (Offset::ZERO, 0),
        }
    }

    /// It has come from another shard, whose write-ahead log has its state until a checkpoint takes that.
    pub(super) fn arrived(&mut self) {
        self.unrecorded = Some(0);
    }

    /// The log was truncated: checkpoints taken before name segments that are gone.
    pub(super) fn truncated(&mut self) {
        self.truncation_sequence = self.sequence.next();
        self.recorded_segment = self.recorded_segment.min(self.log.synced().segment_base_offset);
    }

    /// The bytes appended since a commit of the write-ahead log began, by its number.
    pub(super) fn bytes_since_commit(&mut self, commit: u64) -> u64 {
        if self.commit_met.0 != commit {
            self.commit_met = (commit, self.end().bytes);
        }
        self.end().bytes - self.commit_met.1
    }

    /// Notes that the log start offset moves, as entry `sequence + 1` in the write-ahead log's
    /// `generation`.
    pub(super) fn log_start_moved(&mut self, start: Offset, generation: u64) {
        self.sequence = self.sequence.next();
        self.log.advance_start(start);
        self.epochs.truncate_start(start);
        self.unrecorded.get_or_insert(generation);
    }

    /// Notes that entry `sequence + 1` in the write-ahead log's `generation` has the batch at `place`.
    pub(super) fn logged(&mut self, generation: u64, place: Place) {
        self.sequence = self.sequence.next();
        self.unrecorded.get_or_insert(generation);
        let newest = self.logged.last().map(|(generation, _)| *generation);
        if newest != Some(generation) {
            assert!(newest.is_none_or(|newest| newest < generation));
            self.logged.push((generation, place));
        }
    }

    /// Notes that entry `sequence + 1` in the write-ahead log's `generation` has the partition's state:
    /// all before it is synced, but for the bytes of a `block`, which follow there.
    pub(super) fn state_logged(&mut self, generation: u64, block: Option<Place>) {
        self.sequence = self.sequence.next();
        self.unrecorded.get_or_insert(generation);
        self.logged.clear();
        self.logged.extend(block.map(|place| (generation, place)));
    }

    /// Notes that a checkpoint takes the partition's state from the write-ahead log's `generation`, where
    /// it counts on segments up to `segment`. Changes may have followed.
    pub(super) fn recorded_as_logged(&mut self, generation: u64, segment: Offset) {
        self.unrecorded = Some(generation);
        self.recorded_need = None;
        self.recorded_segment = segment;
    }

    /// Notes that a checkpoint takes the partition's state as it is now.
    pub(super) fn recorded(&mut self) {
        self.unrecorded = None;
        self.recorded_need = self.unsynced_generation();
        self.recorded_segment = self.log.synced().segment_base_offset;
    }

    /// The segment up to which the last checkpoint counts on segments.
    pub(super) fn recorded_segment(&self) -> Offset {
        self.recorded_segment
    }

    /// Whether anything has changed since the last checkpoint took the partition's state.
    pub(super) fn is_recorded(&self) -> bool {
        self.unrecorded.is_none()
    }

    /// The oldest generation that holds bytes which are not synced in the segments.
    fn unsynced_generation(&mut self) -> Option<u64> {
        let synced = self.log.synced();
        // An entry is needed until the next one starts at or before what is synced.
        while self.logged.get(1).is_some_and(|(_, start)| *start <= synced) {
            self.logged.remove(0);
        }
        if synced >= self.end().place {
            self.logged.clear();
        }
        self.logged.first().map(|(generation, _)| *generation)
    }

    /// The oldest generation of the write-ahead log that a restart needs, beside the state that the
    /// last checkpoint took.
    pub(super) fn needed_generation(&self) -> Option<u64> {
        match (self.recorded_need, self.unrecorded) {
            (Some(recorded), Some(since)) => Some(recorded.min(since)),
            (recorded, since) => recorded.or(since),
        }
    }

    /// The write-ahead log has the last block's bytes again, now in `generation`: where they stood
    /// before is not needed for them.
    pub(super) fn carried(&mut self, generation: u64, place: Place) {
        self.logged.clear();
        self.logged.push((generation, place));
        self.recorded_need = Some(generation);
    }

    /// Whether the last block is not full and stands in the segment only: it has to be carried into
    /// the write-ahead log before it is written again.
    pub(super) fn must_carry(&self) -> bool {
        let is_synced = || self.log.synced() >= self.end().place;
        self.logged.is_empty() && self.log.has_partial_block() && is_synced()
    }
}
