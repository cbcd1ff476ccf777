//! The periods in which records waited unusually long, and from them an event's time to recover.

use serde::{Deserialize, Serialize};

use crate::types::ColdSort as _;

/// A wait is unusual above this multiple of a calm second's longest wait, plus the margin.
const FACTOR: f64 = 3.0;
const MARGIN_SECONDS: f64 = 0.05;
/// Disturbances with a shorter gap are one. The longest wait is known once a second.
const GAP_SECONDS: f64 = 1.5;
/// Beyond this number the shortest disturbance is forgotten.
const KEPT_MAX: usize = 1_000;

/// From when a record was due until it arrived, in seconds since the end of the warm-up.
type Wait = (f64, f64);

#[derive(Debug, Default)]
pub struct Disturbances {
    usual_seconds: Option<f64>,
    pub periods: Vec<Wait>,
}

impl Disturbances {
    /// Learns the usual wait anew, as at a higher rate.
    pub fn forget_usual(&mut self) {
        self.usual_seconds = None;
    }

    /// Takes the longest wait that has ended in a second.
    pub fn observe(&mut self, wait: Wait) {
        let seconds = wait.1 - wait.0;
        // The first second may be disturbed itself.
        let usual = self.usual_seconds.get_or_insert(seconds.min(1.0));
        if seconds > *usual * FACTOR + MARGIN_SECONDS {
            return include(&mut self.periods, wait);
        }
        *usual += (seconds - *usual) * if seconds < *usual { 0.5 } else { 0.1 };
    }
}

/// Adds a period to disjoint ones.
pub(super) fn include(periods: &mut Vec<Wait>, mut new: Wait) {
    periods.retain(|old| {
        let is_apart = old.1 + GAP_SECONDS < new.0 || new.1 + GAP_SECONDS < old.0;
        if !is_apart {
            new = (new.0.min(old.0), new.1.max(old.1));
        }
        is_apart
    });
    if periods.len() >= KEPT_MAX {
        periods.cold_sort_by(|one, other| (other.1 - other.0).total_cmp(&(one.1 - one.0)));
        periods.pop();
    }
    periods.push(new);
}

/// An event of a scenario, as it took place.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct EventResult {
    pub name: String,
    /// In seconds since the end of the warm-up.
    pub began: f64,
    pub ended: f64,
    /// The reason why the event did not take place as planned.
    pub error: Option<String>,
    pub recover_within_seconds: Option<f64>,
    /// From the beginning until waits were usual again. `None` if they were not by the run's end.
    pub recovery_seconds: Option<f64>,
}

impl EventResult {
    pub(super) fn recovery(&self, periods: &[Wait], run_seconds: f64) -> Option<f64> {
        let caused = periods.iter().filter(|it| it.0 <= self.ended + GAP_SECONDS);
        let end = caused.map(|it| it.1).fold(self.began, f64::max);
        (end < run_seconds).then_some(end - self.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_ends_with_the_last_long_wait_that_an_event_caused() {
        let mut seen = Disturbances::default();
        // Other partitions stay calm until the stalled one answers.
        for wait in [(0.5, 0.51), (5.5, 5.52), (8.5, 8.51), (5.0, 9.5), (9.0, 10.25), (20.0, 21.0)]
        {
            seen.observe(wait);
        }
        let at = |began| EventResult { began, ended: began, ..Default::default() };
        assert_eq!(at(5.0).recovery(&seen.periods, 30.0), Some(5.25));
        assert_eq!(at(15.0).recovery(&seen.periods, 30.0), Some(0.0));
        assert_eq!(at(20.0).recovery(&seen.periods, 20.5), None);
        (0..5_000).map(|it| f64::from(it) * 9.0 + 30.0).for_each(|at| seen.observe((at, at + 1.0)));
        assert_eq!(seen.periods.len(), KEPT_MAX);
        assert_eq!(at(5.0).recovery(&seen.periods, 1e6), Some(5.25));
    }
}
