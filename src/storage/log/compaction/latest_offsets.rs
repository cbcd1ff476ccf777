//! The key map: the latest offset of each key in the dirty part of a log.

use super::transactions::CompactedTransactions;
use crate::planted::{Bug, planted};
use crate::record::Batch;
use crate::types::{Map, Offset};

/// Approximate memory of an entry, excluding its key.
const ENTRY_BYTES: usize = 64;
/// Maximum decompressed size of a batch's records.
pub(super) const SECTION_BYTES_MAX: usize = 64 << 20;

/// Maps each key to its latest offset. Unlike Kafka's map, it stores whole keys instead of hashes,
/// so keys never collide. If the map fills up, the compaction pass covers less of the log.
#[derive(Clone, Debug)]
pub(super) struct LatestOffsets {
    offsets: Map<Box<[u8]>, Offset>,
    bytes: usize,
    bytes_max: usize,
    /// The map covers all records from the first dirty offset up to this one, exclusive.
    end: Offset,
    /// Set if a retained batch could not be decoded. It may hold older records of any key.
    unread: bool,
    pub(super) transactions: CompactedTransactions,
}

impl LatestOffsets {
    /// Creates an empty map for the records from `first` on, limited to about `bytes_max` of
    /// memory.
    pub(super) fn new(first: Offset, bytes_max: usize) -> Self {
        Self {
            offsets: Map::default(),
            bytes: 0,
            bytes_max,
            end: first,
            unread: false,
            transactions: CompactedTransactions::default(),
        }
    }

    /// The offset before which all records have been scanned.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// Marks all offsets before `end` as scanned.
    pub(super) fn reach(&mut self, end: Offset) {
        self.end = self.end.max(end);
    }

    /// Notes that a batch was kept because it could not be decoded.
    pub(super) fn kept_unread(&mut self) {
        self.unread = true;
    }

    /// Whether an undecodable batch was kept, which may hold older records of any key.
    pub(super) fn has_unread(&self) -> bool {
        self.unread
    }

    /// Adds the keys of the next batch. Returns `false`, without adding them, if the map is full.
    /// The first batch is always accepted. Records that cannot be decoded are skipped.
    pub(super) fn see(&mut self, batch: &Batch<'_>, scratch: &mut Vec<u8>) -> bool {
        let header = batch.header();
        let is_aborted = self.transactions.is_aborted(header) && !planted(Bug::AbortedKeysInMap);
        if header.next_offset() <= self.end || header.attributes.is_control() || is_aborted {
            self.end = self.end.max(header.next_offset());
            return true;
        }
        if self.bytes >= self.bytes_max {
            return false;
        }
        let records = batch.records(SECTION_BYTES_MAX, scratch);
        for record in records.into_iter().flatten().flatten() {
            // An offset beyond the batch would supersede the key's later records.
            let is_in_place = record.offset <= header.last_offset();
            let Some(key) = record.key.filter(|_| is_in_place) else { continue };
            if let Some(offset) = self.offsets.get_mut(key) {
                *offset = record.offset.max(*offset);
            } else {
                self.bytes += key.len() + ENTRY_BYTES;
                self.offsets.insert(Box::from(key), record.offset);
            }
        }
        self.end = header.next_offset();
        true
    }

    /// Whether the record at `offset` may be the latest for `key`.
    pub(super) fn is_latest(&self, key: &[u8], offset: Offset) -> bool {
        let drops = planted(Bug::DropLatest);
        self.offsets.get(key).is_none_or(|latest| offset > *latest || (offset == *latest && !drops))
    }
}
