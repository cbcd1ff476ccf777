//! Every replica of a copy has the source's committed batches at the same offsets, in the target's
//! leader epochs. It lacks only records that a compaction may remove without harm.

use core::ops::Range;
use std::sync::Arc;

use crate::config::MirrorState;
use crate::mirrors::{BatchRole, CommittedLog, LogHistory, SeenBatch, SeenRecord};
use crate::model::Cleanup;
use crate::partition::Partition;
use crate::record::{BatchHeader, Batches};
use crate::types::Offset;

pub(crate) fn check_epoch(appended: &BatchHeader, leader: &Partition) -> Result<(), String> {
    let (at, found, own) = (appended.base_offset, appended.leader_epoch, leader.leader_epoch);
    match found == own {
        true => Ok(()),
        false => Err(format!("appends a batch of epoch {found} at {at}, and leads in epoch {own}")),
    }
}

/// The batches before those that a switch has appended.
pub(crate) fn copied(log: &CommittedLog) -> &[Arc<SeenBatch>] {
    // Copies that were queued before the switch are appended during it.
    let is_copied = |batch: &Arc<SeenBatch>| match batch.state {
        Some(MirrorState::Switched) => false,
        Some(MirrorState::Switching) => !matches!(batch.role, BatchRole::Abort | BatchRole::Reset),
        _ => true,
    };
    &log.batches[..log.batches.iter().rposition(is_copied).map_or(0, |last| last + 1)]
}

/// A copy must agree with one version of its source, and not with a mixture of them.
pub(crate) fn check(
    copy: &LogHistory,
    source: &LogHistory,
    cleanup: Cleanup,
) -> Result<(), String> {
    match source
        .versions()
        .any(|version| check_version(copy, (source.start, version), cleanup).is_ok())
    {
        true => Ok(()),
        false => check_version(copy, (source.start, source.log()), cleanup),
    }
}

pub(crate) fn check_version(
    copy: &LogHistory,
    (source_start, source): (Offset, &CommittedLog),
    cleanup: Cleanup,
) -> Result<(), String> {
    let comparison =
        LogComparison { copy: copy.log(), start: copy.start, original: source, cleanup };
    // An empty copy skips the offsets that the source has deleted. A reset may mark the place.
    let skips =
        |it: &SeenBatch| it.is_first && it.role == BatchRole::Reset && it.end() <= source_start;
    copied(copy.log()).iter().filter(|it| !skips(it)).try_for_each(|batch| {
        let skipped =
            if batch.is_first { source_start.min(batch.header.base_offset) } else { Offset::ZERO };
        comparison.check_batch(batch, batch.follows.max(skipped))
    })
}

/// Checks the batches of an old source from the offset on at which its copy has been switched.
pub(crate) fn check_since(
    copy: &LogHistory,
    source: &LogHistory,
    from: Offset,
    cleanup: Cleanup,
) -> Result<(), String> {
    let comparison =
        LogComparison { copy: copy.log(), start: copy.start, original: source.log(), cleanup };
    copy.log().since(from).iter().try_for_each(|it| comparison.check_batch(it, it.follows))
}

/// Compares the bytes that a replica serves with the batches that its leaders have committed.
pub(crate) fn check_replica(
    history: &LogHistory,
    (start, bytes): (Offset, &[u8]),
    cleanup: Cleanup,
) -> Result<(), String> {
    let mut copy = CommittedLog::default();
    for batch in Batches::new(bytes) {
        let follows = copy.end().max(start);
        if batch.header().next_offset() > follows {
            copy.batches.push(Arc::new(SeenBatch { follows, ..SeenBatch::new(&batch)? }));
        }
    }
    let comparison = LogComparison { copy: &copy, start, original: history.log(), cleanup };
    copy.batches.iter().try_for_each(|batch| comparison.check_batch(batch, batch.follows))?;
    comparison.check_missing(copy.end().max(start)..history.log().end(), &[])
}

struct LogComparison<'a> {
    copy: &'a CommittedLog,
    /// The copy's log start offset.
    start: Offset,
    original: &'a CommittedLog,
    cleanup: Cleanup,
}

impl LogComparison<'_> {
    /// Checks a batch, and the gap before it that begins at `from`.
    fn check_batch(&self, batch: &SeenBatch, from: Offset) -> Result<(), String> {
        if self.original.original_of(batch, self.cleanup.compacts()).is_none() {
            let original = self.original.since(batch.header.base_offset).first();
            return Err(format!("has {batch:?} in place of {original:?}"));
        }
        self.check_missing(from..batch.end(), &batch.records)
    }

    fn check_missing(&self, offsets: Range<Offset>, kept: &[SeenRecord]) -> Result<(), String> {
        let batches = self.original.since(offsets.start).iter();
        let is_kept = |record: &SeenRecord| {
            let found = kept.binary_search_by_key(&record.offset, |it| it.offset);
            found.is_ok_and(|at| kept[at] == *record)
        };
        for batch in batches.take_while(|it| it.header.base_offset < offsets.end) {
            if batch.role == BatchRole::Reset && batch.end() < offsets.end {
                return Err(format!("lacks the reset at {}", batch.header.base_offset));
            }
            let mut missing =
                batch.records.iter().filter(|it| offsets.contains(&it.offset) && !is_kept(it));
            if let Some(record) = missing.find(|it| !self.may_lack(batch, it)) {
                return Err(format!("lacks {record:?}, of the role {:?}", batch.role));
            }
        }
        Ok(())
    }

    fn may_lack(&self, batch: &SeenBatch, record: &SeenRecord) -> bool {
        if !self.cleanup.compacts() {
            return false;
        }
        let expires = self.cleanup == Cleanup::CompactionAndExpiry;
        let Some(identity) = record.identity else {
            // A marker may go once its transaction has no records.
            let mut earlier =
                self.copy.since(self.start).iter().filter(|it| it.end() <= record.offset);
            let last = earlier.rfind(|it| {
                it.header.producer_id == batch.header.producer_id && !it.records.is_empty()
            });
            return expires && last.is_none_or(|it| it.role != BatchRole::Records);
        };
        let has_key =
            |other: &&SeenRecord| other.identity.is_some_and(|it| it.key() == identity.key());
        let is_replaced =
            self.original.records_since(record.offset).filter(has_key).nth(1).is_some();
        // A tombstone may go once it has nothing to delete.
        let visible = self.copy.since(self.start).iter().filter(|it| !self.is_aborted(it));
        let earlier = visible.flat_map(|it| &it.records).take_while(|it| it.offset < record.offset);
        let is_spent = || {
            earlier
                .filter(has_key)
                .filter_map(|it| it.identity)
                .last()
                .is_none_or(|it| it.is_tombstone())
        };
        is_replaced || self.is_aborted(batch) || (expires && identity.is_tombstone() && is_spent())
    }

    fn is_aborted(&self, batch: &SeenBatch) -> bool {
        batch.header.attributes.is_transactional()
            && self.original.marker_of(&batch.header).is_some_and(|it| it.role == BatchRole::Abort)
    }
}
