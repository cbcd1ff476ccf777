//! The offsets that a share partition has in flight, as ranges with one state each. A range is
//! split only where a request treats its offsets differently.

use core::ops::Range;
use std::collections::BTreeMap;

use super::{DeadCause, ShareHolder};
use crate::coordinator::share::DeliveryState;
use crate::planted::{Bug, planted};
use crate::types::Instant;

#[derive(Clone, Debug)]
pub(super) struct RecordLock {
    pub(super) holder: ShareHolder,
    pub(super) expires: Instant,
}

/// The state in which a delivery ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Available,
    Acknowledged,
    Archiving(DeadCause),
    Archived,
}

impl Fate {
    pub(super) fn state(self) -> DeliveryState {
        match self {
            Self::Available => DeliveryState::Available,
            Self::Acknowledged => DeliveryState::Acknowledged,
            Self::Archiving(_) => DeliveryState::Archiving,
            Self::Archived => DeliveryState::Archived,
        }
    }
}

/// A change of state that takes effect when the share coordinator has committed it.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingChange {
    pub(super) fate: Fate,
    /// Set while the change is part of the write in flight.
    pub(super) is_sent: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Span {
    /// The offset after the last one.
    pub(super) end: i64,
    pub(super) state: DeliveryState,
    pub(super) delivery_count: i16,
    /// The offsets that were first acquired together with these, and are redelivered together.
    /// `None` if the offsets were never acquired.
    pub(super) batch: Option<Range<i64>>,
    /// Set in the state `Acquired`.
    pub(super) lock: Option<RecordLock>,
    /// While set, the span can be neither acquired nor acknowledged.
    pub(super) change: Option<PendingChange>,
}

impl Span {
    pub(super) fn undelivered(end: i64) -> Self {
        let state = DeliveryState::Available;
        Self { end, state, delivery_count: 0, batch: None, lock: None, change: None }
    }

    pub(super) fn is_available(&self) -> bool {
        self.change.is_none()
            && (self.state == DeliveryState::Available
                || self.lock.is_some() && planted(Bug::ShareAcquireHeld))
    }

    /// The lock, unless the delivery is already ending.
    pub(super) fn live_lock(&self) -> Option<&RecordLock> {
        self.lock.as_ref().filter(|_| self.change.is_none())
    }

    /// Whether the records need no further delivery once the pending change is committed.
    pub(super) fn will_be_complete(&self) -> bool {
        let state = self.change.map_or(self.state, |change| change.fate.state());
        matches!(state, DeliveryState::Acknowledged | DeliveryState::Archived)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.change.is_none() && self.will_be_complete()
    }

    pub(super) fn begin_change(&mut self, fate: Fate) {
        self.change = Some(PendingChange { fate, is_sent: false });
    }
}

/// Spans that cover `start..end` without holes.
#[derive(Debug)]
pub(super) struct Spans {
    by_first: BTreeMap<i64, Span>,
    start: i64,
    end: i64,
}

impl Spans {
    pub(super) fn new(start: i64) -> Self {
        Self { by_first: BTreeMap::new(), start, end: start }
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.end
    }

    /// Appends a span that begins at the current end, unless it would be empty.
    pub(super) fn push(&mut self, span: Span) {
        if span.end > self.end {
            let first = std::mem::replace(&mut self.end, span.end);
            self.by_first.insert(first, span);
        }
    }

    /// Removes spans from the front while `may_pass` accepts them.
    pub(super) fn trim(&mut self, may_pass: impl Fn(&Span) -> bool) {
        while let Some(first) = self.by_first.first_entry().filter(|it| may_pass(it.get())) {
            self.start = first.remove().end;
        }
    }

    /// Joins neighboring complete spans, so that a record that blocks the start offset does not
    /// make every later request slower.
    pub(super) fn join_complete(&mut self, first: i64) {
        let before = self.by_first.range(..first).next_back();
        let first = before.filter(|(_, span)| span.is_complete()).map_or(first, |(at, _)| *at);
        let complete_end = |spans: &Self, at| {
            spans.by_first.get(&at).filter(|it: &&Span| it.is_complete()).map(|it| it.end)
        };
        let Some(mut end) = complete_end(self, first) else { return };
        while let Some(next) = complete_end(self, end) {
            self.by_first.remove(&end);
            end = next;
        }
        self.by_first.entry(first).and_modify(|span| span.end = end);
    }

    /// Each span with its first offset.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (i64, &Span)> {
        self.by_first.iter().map(|(first, span)| (*first, span))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (i64, &mut Span)> {
        self.by_first.iter_mut().map(|(first, span)| (*first, span))
    }

    /// The spans that have an offset in `range`, which must be a non-empty part of `start..end`.
    pub(super) fn overlapping(&self, range: Range<i64>) -> impl Iterator<Item = (i64, &Span)> {
        let first = self.by_first.range(..=range.start).next_back().map_or(self.start, |it| *it.0);
        self.by_first.range(first..range.end).map(|(first, span)| (*first, span))
    }

    /// Splits the spans at both ends of `range`, and returns those inside it.
    pub(super) fn within(&mut self, range: Range<i64>) -> impl Iterator<Item = (i64, &mut Span)> {
        if !range.is_empty() {
            self.split(range.start);
            self.split(range.end);
        }
        let range = range.start..range.end.max(range.start);
        self.by_first.range_mut(range).map(|(first, span)| (*first, span))
    }

    fn split(&mut self, at: i64) {
        if let Some((_, span)) = self.by_first.range_mut(..at).next_back()
            && span.end > at
        {
            let rest = span.clone();
            span.end = at;
            self.by_first.insert(at, rest);
        }
    }
}
