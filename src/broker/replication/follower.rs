//! Decides how a follower's log changes in reaction to the leader's responses.

use core::ops::Range;
use core::time::Duration;

use super::{FetchPosition, OffsetLookup};
use crate::log::LeaderEpochs;
use crate::partition::Partition;
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, Batches, BatchesEnd, is_producer_reset};
use crate::types::{LeaderEpoch, Offset};

/// Largest offset accepted from a leader. Checkpoints can store offsets below twice this value,
/// which leaves the partition's log room to grow.
const OFFSET_MAX: Offset = Offset::new(1 << 61);

/// A change that a log needs before it can follow its leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogRepair {
    Truncate(Offset),
    BeginAnew(Offset),
}

/// The reason why the first batch of a response cannot be appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnfitBatch {
    /// The empty log has to begin at this offset instead.
    #[error("a batch does not continue this replica's log")]
    BeginsAt(Offset),
    /// The leader became a follower after it accepted the fetch (KAFKA-18723).
    #[error("a batch has a later leader epoch than this node knows")]
    LaterEpoch,
    #[error("a batch does not continue this replica's log")]
    Overlaps,
    #[error("its log has message format 0 or 1, which is not supported")]
    OldFormat,
    #[error("a batch is damaged: check the leader's disk")]
    Damaged,
}

/// A replica that had records at startup, and has not been in sync since.
#[derive(Clone, Copy, Debug)]
pub struct ReturningReplica {
    /// A mirror writes the topic.
    pub is_copy: bool,
    pub is_compacted: bool,
    /// A clean election can choose the replica, according to this node's image.
    pub is_electable: bool,
    pub leader_high_watermark: Offset,
    pub newest_record_age: Option<Duration>,
    pub delete_retention: Duration,
}

#[derive(Clone, Copy, Debug)]
pub struct FollowerLog<'a> {
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    pub end: Offset,
    pub high_watermark: Offset,
    pub epochs: &'a LeaderEpochs,
    /// Records below this offset may have superseded older records that compaction has removed.
    pub compacted_end: Offset,
    pub lacks_space: bool,
}

impl<'a> FollowerLog<'a> {
    /// Captures the state of a follower's log. `is_dispensable` means that the replica has not been
    /// in sync since startup and that no clean election can choose it.
    pub fn of(partition: &'a Partition, is_dispensable: bool) -> Self {
        let (start, end) = (partition.log.start_offset(), partition.end().offset);
        let high_watermark = partition.high_watermark().offset;
        // Compaction never touches the active segment. An interrupted run may have got as far as
        // that segment without advancing `first_dirty_offset`.
        let sealed_end = partition.end().place.segment_base_offset;
        // Compaction stops at the high watermark, but a crash may have set the high watermark back.
        // A dispensable replica can be copied again safely, so it assumes the worst: the log end.
        let committed_end = if is_dispensable { end } else { high_watermark };
        let compacted_end = match partition.settings.cleanup.compact {
            true => partition.first_dirty_offset.max(sealed_end.min(committed_end)),
            false => start,
        };
        let (leader_epoch, epochs) = (partition.leader_epoch, &partition.epochs);
        let lacks_space = partition.replica.lacks_space;
        Self { leader_epoch, start, end, high_watermark, epochs, compacted_end, lacks_space }
    }

    /// Returns the position to fetch from, normally the local log end offset.
    ///
    /// An empty log fetches from `leader_start`, the leader's log start offset, if that is higher.
    /// This matters if `leader_start` lies in the middle of a batch. The empty log then begins at
    /// that batch's base offset, and the leader would reject a fetch from there as out of range.
    ///
    /// `durable` is the part that the disk has, unless it has the whole log.
    pub fn position(&self, leader_start: Offset, durable: Option<Range<Offset>>) -> FetchPosition {
        let last_epoch = self.epochs.latest();
        let (durable, log_start) = match durable {
            Some(part) if !planted(Bug::ReportMemoryAsDisk) => (Some(part.end), part.start),
            _ => (None, self.start),
        };
        FetchPosition {
            leader_epoch: self.leader_epoch,
            offset: if last_epoch.is_none() { self.end.max(leader_start) } else { self.end },
            durable,
            last_epoch: last_epoch
                .filter(|_| !planted(Bug::IgnoreDivergence))
                .unwrap_or(LeaderEpoch::UNKNOWN),
            log_start,
            lacks_space: self.lacks_space,
        }
    }

    /// Returns the repair for a local log that diverges from the leader's. In the leader's log,
    /// `epoch` ends at offset `end`. If the local log lacks that epoch, one repair may not be
    /// enough, and the next fetch reports another divergence (KIP-279).
    pub fn diverged(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        leader_start: Offset,
    ) -> Option<LogRepair> {
        let at = self.divergence(epoch, end);
        // The leader knows no epochs before its log start, so the logs may diverge earlier.
        // The producers must not keep the state of batches that were never committed.
        self.cut_at(if at <= leader_start { at.min(self.high_watermark) } else { at })
    }

    /// The offset from which the local log differs from a leader's in which `epoch` ends at `end`.
    /// The logs may also differ before it.
    pub fn divergence(&self, epoch: LeaderEpoch, end: Offset) -> Offset {
        let own = self.epochs.end_of(epoch, LeaderEpoch::new(i32::MAX), self.end);
        own.map_or(self.end, |(_, own_end)| own_end).min(end)
    }

    /// Whether the log ends at `leader_start` with uncommitted records of an earlier leader. The
    /// leader cannot compare them, and so reports no divergence. If their producers kept their
    /// state, a retry would be acknowledged as a duplicate and be lost.
    pub fn is_unconfirmed(&self, leader_start: Offset) -> bool {
        leader_start >= self.end
            && self.high_watermark < self.end
            && self.epochs.latest() < Some(self.leader_epoch)
    }

    /// Whether a clean election may choose this replica. `is_electable` is what this node's image
    /// says, but a replica with all committed records may be in sync before the image shows it.
    pub fn is_relied_on(&self, is_electable: bool, leader_high_watermark: Offset) -> bool {
        is_electable || self.end >= leader_high_watermark
    }

    fn cut_at(&self, offset: Offset) -> Option<LogRepair> {
        match offset {
            _ if offset < Offset::ZERO => None,
            // Restart the log if no records would remain. Do so even if it is already empty,
            // because it may still remember a leader epoch that the leader does not have.
            _ if offset < self.start || self.start == self.end => {
                Some(LogRepair::BeginAnew(offset))
            }
            // The records to be truncated may have replaced older values that compaction then
            // removed. Truncating would lose those keys, so copy the whole log again.
            _ if offset < self.compacted_end => Some(LogRepair::BeginAnew(self.start)),
            _ => (offset < self.end).then_some(LogRepair::Truncate(offset)),
        }
    }

    /// Handles the leader's log start or end offset, looked up after an out-of-range fetch.
    pub fn out_of_range(&self, lookup: OffsetLookup, offset: Offset) -> Option<LogRepair> {
        match lookup {
            OffsetLookup::LogStart => {
                let is_ahead = offset > self.end && offset <= OFFSET_MAX;
                (is_ahead && !planted(Bug::NeverBeginAnew)).then_some(LogRepair::BeginAnew(offset))
            }
            OffsetLookup::LogEnd => self.cut_at(offset).filter(|_| offset < self.end),
        }
    }

    /// The complete, valid batches at the start of `records`.
    ///
    /// # Errors
    ///
    /// Fails if the first batch cannot be appended.
    pub fn appendable<'r>(&self, records: &'r [u8]) -> Result<&'r [u8], UnfitBatch> {
        let (mut batches, mut end) = (Batches::new(records), self.end);
        loop {
            let valid = &records[..batches.position()];
            let next = match batches.next() {
                Some(batch) if batch.checksum_holds() => self.check(batch.header(), end),
                Some(_) => Err(UnfitBatch::Damaged),
                None => match batches.end() {
                    Some(BatchesEnd::OldFormat(_)) => Err(UnfitBatch::OldFormat),
                    Some(BatchesEnd::Garbage(_)) => Err(UnfitBatch::Damaged),
                    _ => return Ok(valid),
                },
            };
            match next {
                Ok(next) => end = next,
                Err(unfit) if valid.is_empty() => return Err(unfit),
                Err(_) => return Ok(valid),
            }
        }
    }

    /// Whether the leader may have compacted away tombstones or markers that this replica needs, so
    /// that the replica must be copied again.
    ///
    /// Leaders keep tombstones and markers while a replica is out of sync, but that does not cover
    /// a replica restored from a backup. Discarding such a replica is safe: it lacks committed
    /// records, so no clean election relies on it.
    pub fn may_miss_deletions(&self, replica: &ReturningReplica, batches: &[u8]) -> bool {
        let is_relied_on = self.is_relied_on(replica.is_electable, replica.leader_high_watermark);
        // A mirror copies gaps that are not committed yet, and gaps of topics without compaction.
        if replica.is_copy && (is_relied_on || !replica.is_compacted) {
            return false;
        }
        // A tombstone that this replica lacks is newer than the replica's newest record. If that
        // record is within the retention time (halved for clock skew), no such tombstone has
        // expired.
        replica.newest_record_age.is_none_or(|age| age >= replica.delete_retention / 2)
            && self.is_overtaken_by_compaction(batches)
    }

    /// Whether `batches` skip offsets, which shows that the leader has compacted records that this
    /// follower has not fetched yet. The removed records may include tombstones and transaction
    /// markers that apply to records in the follower's log.
    fn is_overtaken_by_compaction(&self, batches: &[u8]) -> bool {
        let mut end = self.end;
        Batches::new(batches).any(|batch| {
            let header = batch.header();
            let begin = std::mem::replace(&mut end, header.next_offset());
            begin.plus(i64::from(header.record_count) + i64::from(is_producer_reset(header))) < end
        })
    }

    /// Returns the log end offset after a batch that is appended at `end`.
    fn check(&self, header: &BatchHeader, end: Offset) -> Result<Offset, UnfitBatch> {
        let base = header.base_offset;
        if !(Offset::ZERO..=OFFSET_MAX).contains(&base) || header.last_offset_delta < 0 {
            return Err(UnfitBatch::Damaged);
        }
        if header.leader_epoch > self.leader_epoch {
            return Err(UnfitBatch::LaterEpoch);
        }
        // An empty log must restart at the batch's base offset in two cases: the batch begins
        // before the log does, or it ends too far ahead for the segment's 32-bit relative offsets.
        let distance = header.last_offset().get() - end.get();
        // The replicas of a copy keep their leader's log start, which a manifest may not have left.
        let is_far = distance > i64::from(i32::MAX) && !is_producer_reset(header);
        if end == self.start && distance >= 0 && (base < end || is_far) {
            return Err(UnfitBatch::BeginsAt(base));
        }
        if base < end { Err(UnfitBatch::Overlaps) } else { Ok(header.next_offset()) }
    }
}
