//! Paces the writers and measures how long they wait for acknowledgements.

use core::time::Duration;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use crate::cli::signals::Signals;
use crate::cli::timestamp;
use crate::types::Timestamp;

/// Minimum wait for an acknowledgement that counts as a gap.
pub(super) const GAP_MIN: Duration = Duration::from_millis(200);
/// Minimum interval between two sends of a rate-limited writer.
const TICK: Duration = Duration::from_millis(20);

/// The periods in which writers received no acknowledgement.
#[derive(Clone, Debug, Default)]
pub(super) struct ProduceGaps {
    pub(super) longest: Duration,
    /// Start and length of each gap. Of overlapping gaps, only the longest is kept.
    pub(super) gaps: Vec<(Timestamp, Duration)>,
}

impl ProduceGaps {
    /// Records a wait that ended at `end`. Calls must be ordered by `end`.
    fn add(&mut self, end: Timestamp, waited: Duration) {
        self.longest = self.longest.max(waited);
        if waited < GAP_MIN {
            return;
        }
        let start = Timestamp::new(end.get() - waited.as_millis() as i64);
        while let Some((at, length)) = self.gaps.last()
            && at.get() + length.as_millis() as i64 > start.get()
        {
            if *length >= waited {
                return;
            }
            self.gaps.pop();
        }
        self.gaps.push((start, waited));
    }
}

/// Pacing state shared by all writers of a run.
pub(super) struct WritePace {
    pub(super) until: Instant,
    /// The later end for a writer that has no acknowledged record yet.
    pub(super) first_record_until: Instant,
    pub(super) signals: Signals,
    /// Interval between two records of one writer, or `None` for no rate limit.
    pub(super) per_record: Option<Duration>,
    pub(super) gaps: Mutex<ProduceGaps>,
}

impl WritePace {
    fn is_over(&self) -> bool {
        Instant::now() >= self.until || self.signals.asked_to_end()
    }

    /// Whether a writer with this many acknowledged records goes on. A slow start must not leave its
    /// partition unchecked.
    pub(super) fn goes_on(&self, acknowledged: u64) -> bool {
        let until = if acknowledged == 0 { self.first_record_until } else { self.until };
        Instant::now() < until && !self.signals.asked_to_end()
    }

    /// Returns the number of records that a rate-limited writer sends per tick.
    pub(super) fn burst(&self) -> Option<u64> {
        self.per_record.map(|each| TICK.as_nanos().div_ceil(each.as_nanos().max(1)) as u64)
    }

    /// Records how long the writer waited for the acknowledgement of `records` records sent at
    /// `since`, then sleeps until the next records are due. A writer that was delayed does not
    /// speed up to make up for it.
    pub(super) fn acknowledged(&self, since: Instant, records: u64) {
        let waited = since.elapsed();
        self.gaps.lock().unwrap_or_else(PoisonError::into_inner).add(timestamp::now(), waited);
        let due = self.per_record.unwrap_or_default().mul_f64(records as f64);
        while let Some(left) = due.checked_sub(since.elapsed()).filter(|_| !self.is_over()) {
            thread::sleep(left.min(GAP_MIN));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_that_wait_for_the_same_failover_make_one_gap() {
        let mut all = ProduceGaps::default();
        for (end, waited) in [(100, 5), (1500, 500), (1600, 590), (1610, 300), (5000, 250)] {
            all.add(Timestamp::new(end), Duration::from_millis(waited));
        }
        let gaps: Vec<_> = all.gaps.iter().map(|(at, gap)| (at.get(), gap.as_millis())).collect();
        assert_eq!((gaps, all.longest.as_millis()), (vec![(1010, 590), (4750, 250)], 590));
    }
}
