//! The offsets that compaction had removed from the source when they were listed.

use core::ops::Range;
use std::collections::VecDeque;

use super::batches::lacks_records;
use crate::record::{BatchHeader, Batches};
use crate::types::Offset;

const SPANS_MAX: usize = 1024;

#[derive(Debug)]
struct GapSpan {
    offsets: Range<Offset>,
    /// The offsets without a record that the copy has not passed yet.
    missing: u64,
}

/// Each batch with a gap has a span of its own, until there are too many and neighbours merge. A
/// record that the source removes later is thus noticed at the latest at the last gap of its span.
#[derive(Debug, Default)]
pub(super) struct KnownGaps {
    spans: VecDeque<GapSpan>,
    /// A span takes two to the power of this many batches.
    merges: u32,
    batches_in_last: u64,
}

/// The offsets without a record from `end` to the end of the batch.
fn missing_offsets(end: Offset, header: &BatchHeader) -> u64 {
    let removed = header.last_offset_delta.abs_diff(header.record_count).saturating_add(1);
    let inside = if lacks_records(header) { removed } else { 0 };
    header.base_offset.get().abs_diff(end.get()) + u64::from(inside)
}

impl KnownGaps {
    /// Notes the source's next batch, whose predecessor ends at `end`.
    pub(super) fn list(&mut self, end: Offset, header: &BatchHeader) {
        let span =
            GapSpan { offsets: end..header.next_offset(), missing: missing_offsets(end, header) };
        if span.missing == 0 {
            return;
        }
        match self.spans.back_mut().filter(|_| self.batches_in_last < 1 << self.merges) {
            Some(last) => {
                (last.offsets.end, last.missing) = (span.offsets.end, last.missing + span.missing);
                self.batches_in_last += 1;
            }
            None => {
                self.spans.push_back(span);
                self.batches_in_last = 1;
            }
        }
        if self.spans.len() > SPANS_MAX {
            let merged = |pair: &[GapSpan]| GapSpan {
                offsets: pair[0].offsets.start..pair[pair.len() - 1].offsets.end,
                missing: pair.iter().map(|span| span.missing).sum(),
            };
            self.spans = self.spans.make_contiguous().chunks(2).map(merged).collect();
            self.merges += 1;
        }
    }

    pub(super) fn has_any_from(&self, offset: Offset) -> bool {
        self.spans.back().is_some_and(|span| span.offsets.end > offset)
    }

    /// Passes the leading batches whose gaps were listed. Returns their length, and the last one's
    /// header. The log ends at `end`.
    pub(super) fn pass(&mut self, mut end: Offset, batches: &[u8]) -> Option<(usize, BatchHeader)> {
        let (mut batches, mut passed) = (Batches::new(batches), None);
        while let Some(batch) = batches.next() {
            let (header, missing) = (batch.header(), missing_offsets(end, batch.header()));
            while self.spans.pop_front_if(|span| span.offsets.end <= end).is_some() {}
            let has_room = |span: &&mut GapSpan| {
                span.offsets.start <= end
                    && header.next_offset() <= span.offsets.end
                    && missing <= span.missing
            };
            match self.spans.front_mut().filter(has_room) {
                Some(span) => span.missing -= missing,
                None if missing > 0 => break,
                None => {}
            }
            (end, passed) = (header.next_offset(), Some((batches.position(), *header)));
        }
        passed
    }
}
