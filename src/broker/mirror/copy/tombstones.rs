//! The source's batches with tombstones or markers, as they were when a proof listed them.

use core::ops::Range;

use super::batches::{lacks_records, records_of};
use crate::record::{Batch, BatchHeader, Batches};
use crate::types::Offset;

#[derive(Clone, PartialEq, Eq, Debug)]
struct ListedBatch {
    offsets: Range<Offset>,
    record_count: i32,
}

/// The list is exact up to its end. When it is full it ends early, and later gaps need another proof.
#[derive(Clone, Debug)]
pub(super) struct TombstoneList {
    batches: Vec<ListedBatch>,
    batches_max: usize,
    end: Offset,
}

impl TombstoneList {
    pub(super) fn new(start: Offset, bytes_max: usize) -> Self {
        let batches_max = (bytes_max / size_of::<ListedBatch>()).max(1);
        Self { batches: Vec::new(), batches_max, end: start }
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn is_full(&self) -> bool {
        self.batches.len() >= self.batches_max
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.batches.len() * size_of::<ListedBatch>()
    }

    /// Notes the source's next batch. Of a merged one, only the part after the list's end counts.
    pub(super) fn list(&mut self, batch: &Batch<'_>) {
        let header = batch.header();
        let (mut read, mut record_count, mut is_needed) = (0, 0, false);
        for record in records_of(batch.bytes(), &mut Vec::new()) {
            read += 1;
            if record.offset >= self.end {
                record_count += 1;
                is_needed |= record.value.is_none() || header.attributes.is_control();
            }
        }
        // Records that cannot be read may be tombstones.
        let unread = header.record_count.saturating_sub(read);
        if is_needed || unread != 0 {
            let offsets = header.base_offset.max(self.end)..header.next_offset();
            self.batches.push(ListedBatch { offsets, record_count: record_count + unread });
        }
        self.end = header.next_offset();
    }

    /// Whether a log that ends at `end` misses no tombstone or marker if it continues with this batch.
    pub(super) fn allows(&self, end: Offset, header: &BatchHeader) -> bool {
        if header.base_offset == end && !lacks_records(header) {
            return true;
        }
        let next = header.next_offset();
        let found =
            ListedBatch { offsets: header.base_offset..next, record_count: header.record_count };
        let ahead = &self.batches[self.batches.partition_point(|it| it.offsets.end <= end)..];
        let mut passed = ahead.iter().take_while(|listed| listed.offsets.start < next);
        next <= self.end && passed.all(|listed| *listed == found)
    }

    /// The length of the leading batches that the list allows, and the last one's header.
    pub(super) fn pass(&mut self, mut end: Offset, batches: &[u8]) -> Option<(usize, BatchHeader)> {
        if end >= self.end {
            self.batches = Vec::new();
        }
        let (mut batches, mut passed) = (Batches::new(batches), None);
        while let Some(batch) = batches.next().filter(|batch| self.allows(end, batch.header())) {
            end = batch.header().next_offset();
            passed = Some((batches.position(), *batch.header()));
        }
        passed
    }
}
