//! Builds the indexes of a segment that compaction writes or a truncation shortens.

use std::sync::Arc;

use super::active::Active;
use super::{LogSettings, OffsetIndex, SealedSegment, SeenTimes, TimeIndex};
use crate::record::BatchHeader;
use crate::types::{Offset, Position, Timestamp};

#[derive(Debug, Default)]
pub(super) struct SegmentIndexer {
    position: Position,
    offsets: OffsetIndex,
    times: TimeIndex,
    bytes_since_entry: u64,
    seen: SeenTimes,
    pub(super) first_timestamp: Option<Timestamp>,
}

/// The state of the active segment's indexes at a batch boundary.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexMark {
    position: Position,
    time_entries: usize,
    bytes_since_entry: u64,
    seen: SeenTimes,
}

impl IndexMark {
    pub(super) fn of(active: &Active) -> Self {
        Self {
            position: active.size,
            time_entries: active.times.len(),
            bytes_since_entry: active.bytes_since_entry,
            seen: active.seen,
        }
    }
}

impl SegmentIndexer {
    /// An indexer that has processed the batches before `mark`.
    pub(super) fn at(active: &Active, mark: IndexMark) -> Self {
        let IndexMark { position, time_entries, bytes_since_entry, seen } = mark;
        let (offsets, times) = (active.offsets.before(position), active.times.prefix(time_entries));
        let first_timestamp = seen.largest.and(active.first_timestamp());
        Self { position, offsets, times, bytes_since_entry, seen, first_timestamp }
    }

    pub(super) fn add(&mut self, header: &BatchHeader, base: Offset, settings: &LogSettings) {
        let bytes = header.total_bytes() as u64;
        self.first_timestamp = self.first_timestamp.or(header.max_timestamp.known());
        self.seen.see(header);
        if self.bytes_since_entry > settings.index_interval_bytes {
            self.offsets.push(base, header.last_offset(), self.position);
            if let Some((largest, offset)) = self.seen.largest {
                self.times.push(base, largest, offset);
            }
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += bytes;
        self.position = self.position.plus(bytes);
    }

    /// Returns the sealed segment and the contents of its index files.
    pub(super) fn finish(
        mut self,
        base: Offset,
        end: Offset,
        size: Position,
    ) -> (SealedSegment, [Vec<u8>; 2]) {
        assert_eq!(self.position, size, "what was counted is what was written");
        if let Some((largest, offset)) = self.seen.largest {
            self.times.push(base, largest, offset);
        }
        let indexes = [
            self.offsets.encode(0..self.offsets.entries().len()),
            self.times.encode(0..self.times.len()),
        ];
        let mut segment = SealedSegment::new(base, end, size);
        segment.largest = Some(self.seen.largest);
        segment.untimed = self.seen.untimed;
        segment.is_pinned = true;
        segment.offsets = Some(Arc::new(self.offsets));
        segment.times = Some(Arc::new(self.times));
        (segment, indexes)
    }
}
