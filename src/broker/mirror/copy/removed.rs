//! The copied values that the source has removed, and for which no later record is known yet.

use core::ops::RangeInclusive;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::batches::records_of;
use crate::record::{Batch, BatchHeader, EndTransactionMarker, Record};
use crate::types::{Offset, ProducerId};

/// The memory of an entry in either tree, with the slack of its node.
const ENTRY_BYTES: usize = 80;

type KeyDigest = u128;

fn digest_of(key: &[u8]) -> KeyDigest {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    let high = hasher.finish();
    hasher.write_u8(1);
    (u128::from(high) << 64) | u128::from(hasher.finish())
}

/// Takes the records of a log in their order. A record of a transaction replaces earlier values only
/// at its commit marker, and an aborted one is no value.
///
/// If the entries outgrow their memory, half of the keys are left to a later pass over the log.
#[derive(Clone, Debug)]
pub(super) struct RemovedValues {
    /// The keys of this pass.
    digests: RangeInclusive<KeyDigest>,
    entries_max: usize,
    values: BTreeSet<(KeyDigest, Offset)>,
    /// The last record of each open transaction for a key that has a removed value.
    uncommitted: BTreeMap<(ProducerId, KeyDigest), Offset>,
}

impl RemovedValues {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            digests: 0..=KeyDigest::MAX,
            entries_max: (bytes_max / ENTRY_BYTES).max(1),
            values: BTreeSet::new(),
            uncommitted: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(super) fn restart_pass(&mut self) {
        self.values.clear();
        self.uncommitted.clear();
    }

    /// Ends a pass that has left no value. Returns `false` if it had the last keys.
    pub(super) fn begin_next_pass(&mut self) -> bool {
        assert!(self.is_empty(), "a pass ends when each value is replaced");
        self.uncommitted.clear();
        let (first, last) = (*self.digests.start(), *self.digests.end());
        let Some(next) = last.checked_add(1) else { return false };
        self.digests = next..=next.saturating_add(last - first);
        true
    }

    /// Takes a record of a batch that is no control batch.
    pub(super) fn note(&mut self, header: &BatchHeader, record: &Record<'_>, is_removed: bool) {
        let Some(key) = record.key.map(digest_of).filter(|key| self.digests.contains(key)) else {
            return;
        };
        let is_removed_value = is_removed && record.value.is_some();
        if !header.attributes.is_transactional() {
            self.replace_before(key, record.offset);
        } else if (is_removed_value || self.latest_before(key, record.offset).is_some())
            && let Some(earlier) = self.uncommitted.insert((header.producer_id, key), record.offset)
        {
            // Both records are committed, or neither is.
            self.values.remove(&(key, earlier));
        }
        if is_removed_value {
            self.values.insert((key, record.offset));
        }
        self.shrink();
    }

    /// Takes a control batch. One that compaction has emptied no longer tells the outcome.
    pub(super) fn end_transaction(&mut self, batch: &Batch<'_>) {
        let (producer, mut section) = (batch.header().producer_id, Vec::new());
        let marker = records_of(batch.bytes(), &mut section)
            .find_map(|record| EndTransactionMarker::from_record(&record));
        let records = self.uncommitted.range((producer, 0)..=(producer, KeyDigest::MAX));
        for (key, offset) in Vec::from_iter(records.map(|(&(_, key), &offset)| (key, offset))) {
            self.uncommitted.remove(&(producer, key));
            match marker {
                Some(marker) if marker.committed => self.replace_before(key, offset),
                Some(_) => _ = self.values.remove(&(key, offset)),
                None => {}
            }
        }
    }

    fn latest_before(&self, key: KeyDigest, offset: Offset) -> Option<(KeyDigest, Offset)> {
        self.values.range(..(key, offset)).next_back().filter(|value| value.0 == key).copied()
    }

    fn replace_before(&mut self, key: KeyDigest, offset: Offset) {
        while let Some(value) = self.latest_before(key, offset) {
            self.values.remove(&value);
        }
    }

    /// A single key can exceed the limit only by its entries for open transactions.
    fn shrink(&mut self) {
        while self.values.len() + self.uncommitted.len() > self.entries_max {
            let keys = self.values.iter().map(|value| value.0);
            let keys = keys.chain(self.uncommitted.keys().map(|record| record.1));
            let (lowest, highest) = (keys.clone().min().unwrap_or(0), keys.max().unwrap_or(0));
            if lowest == highest {
                return;
            }
            let last = lowest.midpoint(highest);
            self.digests = *self.digests.start()..=last;
            self.values.retain(|value| value.0 <= last);
            self.uncommitted.retain(|record, _| record.1 <= last);
        }
    }
}
