//! A partition in the store, and the write-ahead log files that its recovery needs.

use core::ops::{Deref, DerefMut};

use smallvec::SmallVec;

use super::Claim;
use crate::log::Place;
use crate::partition::{Partition, first_sequence};
use crate::store::lane::LaneIndex;
use crate::types::{Lsn, Offset};
use crate::wal::{EntryKind, EntryMeta};

/// The changes that must be durable before a follower reports its position.
#[derive(Debug, Default)]
pub(crate) struct Unsettled {
    /// The number of fetched batches that wait for room.
    pub(crate) queued: u32,
    pub(crate) end: Offset,
    /// LSN of the entry that last moved the log start offset.
    pub(crate) log_start: Lsn,
    /// A log start offset that is durable although that entry is not.
    pub(crate) earlier_start: Offset,
}

#[derive(Debug)]
pub(crate) struct StoredPartition {
    pub(crate) partition: Partition,
    /// The write-ahead log that takes its entries. The generations below are that log's.
    lane: LaneIndex,
    /// For each live write-ahead log file with bytes of this partition: the file's generation
    /// number, and the place of the first such byte in the partition's log.
    logged: SmallVec<(u64, Place), 2>,
    /// Generation of the oldest write-ahead log file with bytes that were unsynced at the last
    /// checkpoint.
    recorded_need: Option<u64>,
    /// Generation of the write-ahead log file with the first change since the last checkpoint.
    unrecorded: Option<u64>,
    /// Base offset of the segment up to which the last checkpoint found the log synced.
    recorded_segment: Offset,
    /// The number of the last commit that was in flight during an append, and the partition's total
    /// appended bytes at the first such append.
    commit_met: (u64, u64),
    /// Set until a checkpoint of this run has recorded a partition that has an earlier record.
    has_earlier_record: bool,
    /// One bit for each [`Claim`] that is held.
    claims: u8,
    pub(crate) unsettled: Unsettled,
    /// The offset of the last read that needed the disk, and how often in a row that offset was
    /// read.
    pub(crate) cold_reads: (Offset, u8),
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
    /// Wraps a partition that is added to the store. Its unsynced bytes, if any, are in the
    /// write-ahead log of a previous run or of another shard; such logs count as generation 0.
    pub(super) fn new(partition: Partition, lane: LaneIndex) -> Self {
        let mut stored = Self {
            has_earlier_record: partition.sequence > first_sequence(partition.generation)
                || partition.end().offset > Offset::ZERO,
            partition,
            lane,
            logged: SmallVec::new(),
            recorded_need: None,
            unrecorded: None,
            recorded_segment: Offset::ZERO,
            commit_met: (0, 0),
            claims: 0,
            unsettled: Unsettled::default(),
            cold_reads: (Offset::ZERO, 0),
        };
        stored.rely_on_other_logs();
        stored
    }

    /// Takes a claim. Panics if it needs the segments while another job has them.
    pub(crate) fn claim(&mut self, claim: Claim) {
        self.claims |= claim.bit();
        if claim.takes_segments() {
            self.log.claim_segments();
        }
    }

    pub(crate) fn release(&mut self, claim: Claim) {
        if claim.takes_segments() && self.has_claim(claim) {
            self.log.release_segments();
        }
        self.claims &= !claim.bit();
    }

    #[inline]
    pub(crate) fn has_claim(&self, claim: Claim) -> bool {
        self.claims & claim.bit() != 0
    }

    /// Whether appends wait for the end of a move to another log directory.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.claims & (Claim::MoveEnd.bit() | Claim::LaneChange.bit()) != 0
    }

    /// Whether a compaction or a move may take the segments. A waiting truncation goes first.
    pub(crate) fn has_free_segments(&self) -> bool {
        !self.log.is_claimed() && !self.has_claim(Claim::Truncation)
    }

    /// Whether a job has a claim that outlasts the next commit.
    pub(crate) fn has_long_claim(&self) -> bool {
        self.claims & !Claim::LogStart.bit() != 0
    }

    /// Describes the write-ahead log entry of the partition's next change.
    #[inline]
    pub(crate) fn next_entry(&self, kind: EntryKind, place: Place) -> EntryMeta {
        let (Place { segment_base_offset, position }, sequence) = (place, self.sequence.next());
        EntryMeta { kind, partition: self.id, sequence, segment_base_offset, position }
    }

    fn rely_on_other_logs(&mut self) {
        let synced = self.log.synced();
        self.recorded_need = (synced < self.end().place).then_some(0);
        self.logged =
            self.recorded_need.map(|generation| (generation, synced)).into_iter().collect();
    }

    pub(crate) fn lane(&self) -> LaneIndex {
        self.lane
    }

    /// Assigns the log of a recovered partition, which has logged nothing in this run.
    pub(crate) fn begin_in_lane(&mut self, lane: LaneIndex) {
        self.lane = lane;
    }

    /// Continues in another of the shard's logs. The previous one counts as generation 0.
    pub(crate) fn change_lane(&mut self, lane: LaneIndex) {
        (self.lane, self.commit_met) = (lane, (0, 0));
        self.unsettled.log_start = Lsn::new(0);
        // The previous log's last checkpoint may not be durable.
        self.recorded_segment = Offset::ZERO;
        self.rely_on_other_logs();
        self.arrived();
    }

    /// Notes that another write-ahead log, such as that of the shard which the partition came from,
    /// has its state until the next checkpoint.
    pub(crate) fn arrived(&mut self) {
        self.unrecorded = Some(0);
    }

    /// Notes a truncation. Also lowers the segment recorded by the last checkpoint, because the
    /// truncation may remove that segment.
    pub(crate) fn truncated(&mut self) {
        self.truncation_sequence = self.sequence.next();
        self.recorded_segment = self.recorded_segment.min(self.log.synced().segment_base_offset);
    }

    /// The bytes appended since this partition first saw commit number `commit` in flight.
    pub(crate) fn bytes_since_commit(&mut self, commit: u64) -> u64 {
        if self.commit_met.0 != commit {
            self.commit_met = (commit, self.end().bytes);
        }
        self.end().bytes - self.commit_met.1
    }

    /// Advances the log start offset, after that change was logged in the write-ahead log file
    /// `generation`.
    pub(crate) fn log_start_moved(&mut self, start: Offset, generation: u64) {
        self.sequence = self.sequence.next();
        self.log.advance_start(start);
        self.epochs.truncate_start(start);
        self.unrecorded.get_or_insert(generation);
    }

    /// Notes that the batch at `place` was logged in the write-ahead log file `generation`.
    pub(crate) fn logged(&mut self, generation: u64, place: Place) {
        self.sequence = self.sequence.next();
        self.unrecorded.get_or_insert(generation);
        let newest = self.logged.last().map(|(generation, _)| *generation);
        if newest != Some(generation) {
            assert!(newest.is_none_or(|newest| newest < generation));
            self.logged.push((generation, place));
        }
    }

    /// Notes that the partition's state was logged in the write-ahead log file `generation`. All
    /// earlier bytes are synced in the segments, except for the partial last `block`, which was
    /// logged with the state.
    pub(crate) fn state_logged(&mut self, generation: u64, block: Option<Place>) {
        self.sequence = self.sequence.next();
        self.unrecorded.get_or_insert(generation);
        self.logged.clear();
        self.logged.extend(block.map(|place| (generation, place)));
    }

    /// Notes that a checkpoint records an earlier state of the partition: the one that was logged
    /// in the write-ahead log file `generation`. In that state, the partition's log is synced up to
    /// `segment`. The partition still counts as changed.
    pub(crate) fn recorded_as_logged(&mut self, generation: u64, segment: Offset) {
        self.unrecorded = Some(generation);
        self.recorded_need = None;
        self.recorded_segment = segment;
        self.has_earlier_record = false;
    }

    /// Notes that a checkpoint found no state to record. The partition's entries build on its last
    /// record, which may be in the log of a previous run.
    pub(crate) fn passed_over(&mut self) {
        if self.has_earlier_record {
            self.arrived();
        }
    }

    /// Notes that a checkpoint records the partition's current state.
    pub(crate) fn recorded(&mut self) {
        self.log.gather_writes(false);
        self.has_earlier_record = false;
        self.unrecorded = None;
        self.recorded_need = self.unsynced_generation();
        self.recorded_segment = self.log.synced().segment_base_offset;
    }

    /// Base offset of the segment up to which the last checkpoint found the log synced.
    pub(crate) fn recorded_segment(&self) -> Offset {
        self.recorded_segment
    }

    /// Whether the partition is unchanged since a checkpoint last recorded it.
    pub(crate) fn is_recorded(&self) -> bool {
        self.unrecorded.is_none()
    }

    /// Generation of the oldest write-ahead log file with bytes that are not synced in the
    /// segments.
    fn unsynced_generation(&mut self) -> Option<u64> {
        let synced = self.log.synced();
        // Stop tracking a write-ahead log file once all of this partition's bytes in it are synced
        // in the segments.
        while self.logged.get(1).is_some_and(|(_, start)| *start <= synced) {
            self.logged.remove(0);
        }
        if synced >= self.end().place {
            self.logged.clear();
        }
        self.logged.first().map(|(generation, _)| *generation)
    }

    /// The oldest write-ahead log generation that recovery needs in addition to the last
    /// checkpoint.
    pub(crate) fn needed_generation(&self) -> Option<u64> {
        match (self.recorded_need, self.unrecorded) {
            (Some(recorded), Some(since)) => Some(recorded.min(since)),
            (recorded, since) => recorded.or(since),
        }
    }

    /// Notes that the segment's partial last block was copied into the write-ahead log file
    /// `generation`, so older files are no longer needed for that block.
    pub(crate) fn carried(&mut self, generation: u64, place: Place) {
        self.logged.clear();
        self.logged.push((generation, place));
        self.recorded_need = Some(generation);
    }

    /// Whether the segment's partial last block must be copied into the write-ahead log before it
    /// is rewritten, because its only durable copy is in the segment.
    pub(crate) fn must_carry(&self) -> bool {
        let is_synced = || self.log.synced() >= self.end().place;
        self.logged.is_empty() && self.log.has_partial_block() && is_synced()
    }
}
