//! Acquisition, in two steps with a read of the log between them. A selection names the offsets
//! that a fetch should get. The read then shows where batches end, and which offsets have no
//! record to deliver.

use core::ops::Range;

use super::spans::{Fate, RecordLock, Span};
use super::{ShareHolder, SharePartition};
use crate::coordinator::share::DeliveryState;
use crate::log::{BatchRun, BatchRuns, WantedOffsets};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Offset};

/// The records that one fetch wants from one share partition.
#[derive(Clone, Debug)]
pub struct Demand {
    pub holder: ShareHolder,
    /// At least 1. Exceeded to complete a batch, unless `is_record_limit` is set (KIP-1206).
    pub records_max: i64,
    pub is_record_limit: bool,
    /// New records are divided into ranges of about this many. At least 1.
    pub batch_size: i64,
    pub bytes_max: u64,
    /// The first batch is delivered even if it exceeds `bytes_max`.
    pub first_whole: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AcquiredRange {
    pub first: Offset,
    pub last: Offset,
    pub delivery_count: i16,
}

impl AcquiredRange {
    pub fn records(&self) -> u64 {
        self.last.get().abs_diff(self.first.get()) + 1
    }
}

#[derive(Debug)]
struct SelectedRange {
    /// For new records, the offsets that their batches may reach.
    offsets: Range<i64>,
    count: i64,
    /// Set if the offsets were never acquired.
    is_new: bool,
}

/// Offsets to acquire, in ascending order.
#[derive(Debug, Default)]
pub struct Selection {
    ranges: Vec<SelectedRange>,
    records: i64,
}

impl Selection {
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The offsets whose batches [`SharePartition::acquire`] needs.
    pub fn wanted(&self, demand: &Demand) -> Vec<WantedOffsets> {
        let wanted = |range: &SelectedRange| WantedOffsets {
            first: Offset::new(range.offsets.start),
            count: range.count,
            end: Offset::new(range.offsets.end),
            run_offsets: if range.is_new { demand.range_offsets() } else { i64::MAX },
        };
        self.ranges.iter().map(wanted).collect()
    }

    fn add(&mut self, offsets: Range<i64>, count: i64, is_new: bool) {
        self.records += count;
        self.ranges.push(SelectedRange { offsets, count, is_new });
    }
}

impl Demand {
    fn range_offsets(&self) -> i64 {
        if self.is_record_limit { i64::MAX } else { self.batch_size }
    }
}

impl SharePartition {
    /// The number of new offsets that the limit of locks allows.
    ///
    /// Acknowledgements make room before they are committed, so that delivery and commit overlap.
    /// Twice the limit bounds the offsets in flight if commits stall.
    fn room(&self) -> i64 {
        let (start, end, locks_max) = (self.spans.start(), self.spans.end(), self.rules.locks_max);
        let open = self.spans.iter().find(|(_, span)| !span.will_be_complete());
        let first_open = open.map_or(end, |(first, _)| first);
        (locks_max - (end - first_open)).min(2 * locks_max - (end - start))
    }

    /// The available offsets below `visible_end`.
    fn available(&self, visible_end: i64) -> impl Iterator<Item = (Range<i64>, &Span)> {
        let visible = self.spans.iter().take_while(move |(first, _)| *first < visible_end);
        let available = visible.filter(|(_, span)| span.is_available());
        available.map(move |(first, span)| (first..span.end.min(visible_end), span))
    }

    /// About how many records fetches can acquire now, in a log that they see up to `visible_end`.
    pub fn acquirable_records(&self, visible_end: Offset) -> i64 {
        let available = self.available(visible_end.get());
        let again: i64 = available.map(|(offsets, _)| offsets.end - offsets.start).sum();
        again + self.room().min(visible_end.get() - self.spans.end()).max(0)
    }

    /// Chooses the offsets for a fetch: available ones first, then new ones.
    pub fn select(&self, demand: &Demand, visible_end: Offset) -> Selection {
        let (room, visible_end) = (self.room(), visible_end.get());
        // Redelivery must go on at the limit of locks, or the start offset could never move.
        let budget = if room > 0 { demand.records_max.min(room) } else { demand.records_max };
        let mut selection = Selection::default();
        let available: Vec<_> = self.available(visible_end).collect();
        for spans in available.chunk_by(|a, b| a.1.batch.is_some() && a.1.batch == b.1.batch) {
            let (left, (offsets, span)) = (budget - selection.records, &spans[0]);
            if left <= 0 {
                return selection;
            }
            let Some(batch) = &span.batch else {
                selection.add(offsets.clone(), left.min(offsets.end - offsets.start), true);
                continue;
            };
            let is_suspect = spans.iter().any(|it| it.1.delivery_count >= self.halving_from());
            if is_suspect && !selection.is_empty() {
                return selection;
            }
            let records_max = if demand.is_record_limit { left } else { i64::MAX };
            self.select_of_batch(spans, batch.end - batch.start, records_max, &mut selection);
            if is_suspect {
                return selection;
            }
        }
        let left = budget - selection.records;
        if room > 0 && left > 0 && self.spans.end() < visible_end {
            let count = left.min(visible_end - self.spans.end());
            selection.add(self.spans.end()..visible_end, count, true);
        }
        selection
    }

    /// From this delivery count on, each delivery has half as many records of a batch as the one
    /// before, so that a record that crashes its consumers does not exhaust its neighbors.
    fn halving_from(&self) -> i16 {
        let limit = self.rules.deliveries_max;
        (limit - limit / 2).max(2)
    }

    /// Selects from the available spans of one batch of `batch_offsets` offsets.
    fn select_of_batch(
        &self,
        spans: &[(Range<i64>, &Span)],
        batch_offsets: i64,
        mut records_max: i64,
        selection: &mut Selection,
    ) {
        let (limit, mut taken, mut is_halved) = (self.rules.deliveries_max, 0, false);
        for (offsets, span) in spans {
            let halvings = span.delivery_count - self.halving_from() + 1;
            if halvings > 0 && !std::mem::replace(&mut is_halved, true) {
                records_max = records_max.min((batch_offsets >> halvings.min(62)).max(1));
            }
            // A record's last delivery has no other record.
            if limit > 2 && span.delivery_count == limit - 1 {
                records_max = 1;
            }
            let count = (offsets.end - offsets.start).min(records_max - taken);
            if count <= 0 {
                return;
            }
            selection.add(offsets.start..offsets.start + count, count, false);
            taken += count;
        }
    }

    /// Locks the selected offsets that `found` covers, and archives those without a record to
    /// deliver. No other acquisition may come between the selection and this call.
    pub fn acquire(
        &mut self,
        demand: &Demand,
        selection: &Selection,
        found: &BatchRuns,
        now: Instant,
    ) -> Vec<AcquiredRange> {
        let lock =
            RecordLock { holder: demand.holder.clone(), expires: now.after(self.rules.lock) };
        let mut acquired = Vec::new();
        let mut last_batch = None;
        for selected in &selection.ranges {
            let mut offsets = selected.offsets.start..selected.offsets.end.min(found.reached.get());
            if offsets.is_empty() {
                break;
            }
            let runs = overlapping(&found.runs, &offsets);
            let first_record =
                runs.first().map_or(offsets.end, |run| run.first.get().max(offsets.start));
            if selected.is_new {
                self.spans.push(Span::undelivered(offsets.end));
                self.form_batches(first_record..offsets.end, runs, demand.range_offsets());
            }
            self.archive_undeliverable(offsets.clone(), runs);
            if demand.is_record_limit {
                offsets.end = offsets.end.min(first_record + selected.count);
            }
            for (first, span) in self.spans.within(offsets).filter(|it| it.1.is_available()) {
                if span.delivery_count == 0 || !planted(Bug::ShareCountNotRaised) {
                    span.delivery_count = span.delivery_count.saturating_add(1);
                }
                (span.state, span.lock) = (DeliveryState::Acquired, Some(lock.clone()));
                let is_same_batch =
                    std::mem::replace(&mut last_batch, span.batch.clone()) == span.batch;
                add_range(&mut acquired, first, span, is_same_batch);
            }
        }
        if !acquired.is_empty() {
            self.note_expiry(lock.expires);
        }
        acquired
    }

    /// Divides new offsets into batches of at least `size` offsets that end where runs end.
    fn form_batches(&mut self, offsets: Range<i64>, runs: &[BatchRun], size: i64) {
        let mut first = offsets.start;
        for end in runs.iter().skip(1).map(|run| run.first.get()).chain([offsets.end]) {
            if end - first >= size || end == offsets.end {
                self.spans.within(first..end).for_each(|it| it.1.batch = Some(first..end));
                first = end;
            }
        }
    }

    /// Archives the available offsets that are in no run, or in an aborted one.
    fn archive_undeliverable(&mut self, offsets: Range<i64>, runs: &[BatchRun]) {
        let delivered = runs.iter().filter(|run| !run.is_aborted);
        let delivered = delivered.map(|run| run.first.get()..run.end.get());
        let mut first = offsets.start;
        for next in delivered.chain(core::iter::once(offsets.end..offsets.end)) {
            for (_, span) in self.spans.within(first..next.start).filter(|it| it.1.is_available()) {
                span.begin_change(Fate::Archived);
                self.has_changes = true;
            }
            first = next.end;
        }
    }
}

fn overlapping<'a>(runs: &'a [BatchRun], offsets: &Range<i64>) -> &'a [BatchRun] {
    let runs = &runs[runs.partition_point(|run| run.end.get() <= offsets.start)..];
    &runs[..runs.partition_point(|run| run.first.get() < offsets.end)]
}

fn add_range(ranges: &mut Vec<AcquiredRange>, first: i64, span: &Span, may_join: bool) {
    let (last, delivery_count) = (Offset::new(span.end - 1), span.delivery_count);
    let continues = |before: &&mut AcquiredRange| {
        may_join && before.last.get() + 1 == first && before.delivery_count == delivery_count
    };
    match ranges.last_mut().filter(continues) {
        Some(before) => before.last = last,
        None => ranges.push(AcquiredRange { first: Offset::new(first), last, delivery_count }),
    }
}
