//! The metadata log in memory: the batches since a snapshot, and the voter sets that they contain.

use std::collections::VecDeque;

use super::voters::VoterSet;
use crate::planted::{Bug, planted};
use crate::record::Batch;

/// A position in the metadata log: an end offset and the epoch of the batch that ends there. Of two
/// logs, the one that ends at the greater point is more recent. Also serves as a snapshot's id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct LogPoint {
    pub(super) epoch: i32,
    pub(super) end: i64,
}

impl LogPoint {
    pub(super) fn after(batch: &Batch<'_>) -> Self {
        Self { epoch: batch.header().leader_epoch.get(), end: batch.header().next_offset().get() }
    }
}

#[derive(Debug)]
pub(super) struct LoggedBatch {
    pub(super) point: LogPoint,
    /// The batch's byte position in its segment.
    position: u64,
    pub(super) bytes: Box<[u8]>,
}

impl LoggedBatch {
    pub(super) fn batch(&self) -> Batch<'_> {
        Batch::first(&self.bytes).expect("the log holds whole batches")
    }
}

#[derive(Debug, Default)]
pub(super) struct MetadataLog {
    /// Where the batches begin: at the end of a snapshot, or at offset zero.
    start: LogPoint,
    batches: VecDeque<LoggedBatch>,
    /// Each voter set with the end offset of its batch or snapshot, oldest first.
    voter_sets: Vec<(i64, VoterSet)>,
}

impl MetadataLog {
    pub(super) fn new(start: LogPoint, voters: Option<VoterSet>) -> Self {
        let voter_sets = voters.map(|voters| (start.end, voters)).into_iter().collect();
        Self { start, batches: VecDeque::new(), voter_sets }
    }

    pub(super) fn start(&self) -> LogPoint {
        self.start
    }

    pub(super) fn last(&self) -> LogPoint {
        self.point_before(self.batches.len())
    }

    pub(super) fn end(&self) -> i64 {
        self.last().end
    }

    fn point_before(&self, index: usize) -> LogPoint {
        index.checked_sub(1).map_or(self.start, |index| self.batches[index].point)
    }

    fn index_of(&self, offset: i64) -> usize {
        self.batches.partition_point(|batch| batch.point.end <= offset)
    }

    /// Iterates over the batches, starting with the one that contains `offset`.
    pub(super) fn since(&self, offset: i64) -> impl Iterator<Item = &LoggedBatch> {
        self.batches.range(self.index_of(offset)..)
    }

    /// Whole batches from `offset` on: as many as fit `bytes_max`, and at least one.
    pub(super) fn read(&self, offset: i64, bytes_max: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for batch in self.since(offset) {
            if !bytes.is_empty() && bytes.len() + batch.bytes.len() > bytes_max {
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
        }
        bytes
    }

    /// Where the last batch with an epoch of at most `epoch` ends; the log's start if there is no
    /// such batch.
    pub(super) fn end_of_epoch(&self, epoch: i32) -> LogPoint {
        self.point_before(self.batches.partition_point(|batch| batch.point.epoch <= epoch))
    }

    /// Whether `batch` is a valid next batch of the log.
    pub(super) fn is_continued_by(&self, batch: &Batch<'_>) -> bool {
        let (last, header) = (self.last(), batch.header());
        header.base_offset.get() == last.end && header.leader_epoch.get() >= last.epoch
    }

    pub(super) fn push(&mut self, batch: &Batch<'_>, position: u64, voters: Option<VoterSet>) {
        assert!(self.is_continued_by(batch), "the metadata log has no gaps");
        let point = LogPoint::after(batch);
        self.voter_sets.extend(voters.map(|voters| (point.end, voters)));
        self.batches.push_back(LoggedBatch { point, position, bytes: batch.bytes().into() });
    }

    /// Drops the batches that end after `offset`. Returns the segment position of the first dropped
    /// batch.
    pub(super) fn truncate(&mut self, offset: i64) -> Option<u64> {
        let index = self.index_of(offset);
        let position = self.batches.get(index)?.position;
        self.batches.truncate(index);
        if !planted(Bug::QuorumKeepsTruncatedVoters) {
            self.voter_sets.retain(|(end, _)| *end <= offset);
        }
        Some(position)
    }

    /// Drops the batches that `snapshot` contains.
    pub(super) fn start_at(&mut self, snapshot: LogPoint) {
        self.batches.drain(..self.index_of(snapshot.end));
        let contained = self.voter_sets.partition_point(|(end, _)| *end <= snapshot.end);
        self.voter_sets.drain(..contained.saturating_sub(1));
        self.start = snapshot;
    }

    pub(super) fn voter_sets(&self) -> &[(i64, VoterSet)] {
        &self.voter_sets
    }

    /// The voter set in effect at end offset `offset`.
    pub(super) fn voters_at(&self, offset: i64) -> Option<&VoterSet> {
        self.voter_sets.iter().rfind(|(end, _)| *end <= offset).map(|(_, voters)| voters)
    }
}
