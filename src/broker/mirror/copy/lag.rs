//! Remembers when the source had which end, so that a lag can be told in seconds.

use crate::types::{Instant, Offset};

const MARKS_MAX: usize = 32;

/// Ends of the source's log in rising order, each with the latest time at which it was the end.
#[derive(Debug, Default)]
pub(super) struct SourceEnds(Vec<(Offset, Instant)>);

impl SourceEnds {
    pub(super) fn note(&mut self, end: Offset, at: Instant) {
        let Self(marks) = self;
        marks.truncate(marks.partition_point(|it| it.0 < end));
        marks.push((end, at));
        if marks.len() > MARKS_MAX {
            // A missing mark makes the lag too high, by at most the time between its neighbours.
            let span = |index: &usize| marks[index + 1].1.since(marks[index - 1].1);
            let densest = (1..MARKS_MAX).min_by_key(span).expect("the range is not empty");
            marks.remove(densest);
        }
    }

    /// The last time at which the source had no records from `offset` on.
    pub(super) fn reached(&self, offset: Offset) -> Option<Instant> {
        self.0.iter().rfind(|it| it.0 <= offset).map(|it| it.1)
    }

    pub(super) fn forget_before(&mut self, committed: Offset) {
        let passed = self.0.partition_point(|it| it.0 <= committed);
        self.0.drain(..passed.saturating_sub(1));
    }
}
