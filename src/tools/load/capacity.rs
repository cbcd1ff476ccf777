//! Searches for the highest rate at which a cluster meets its objectives.

/// The bisection stops once its bounds differ by no more than this fraction.
const PRECISION: f64 = 0.05;
/// The search gives up if the rate falls below this fraction of the full-speed rate.
const FLOOR: f64 = 1.0 / 256.0;
const PASSES_DOUBTED: u32 = 4;

/// The next step of the search.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Step {
    /// Run at this rate, in records per second.
    Try(f64),
    /// The search is over. Holds the highest rate that passed, or `None` if all failed.
    Found(Option<f64>),
}

/// A bisection between the highest passing and the lowest failing rate. The final rate must pass
/// twice, because a single pass may be luck.
#[derive(Clone, Debug)]
pub struct CapacitySearch {
    ceiling: f64,
    held: f64,
    failed: f64,
    trying: f64,
    /// True once the highest passing rate has passed a second time.
    is_confirmed: bool,
    /// The passes since the last failure. Many in a row suggest that the failure was bad luck.
    passes: u32,
    /// The lowest failing rate before the last failure, until that failure has been tried again.
    failed_before: Option<f64>,
}

impl CapacitySearch {
    /// Starts a search below `ceiling`, the rate that the cluster reached at full speed.
    pub fn new(ceiling: f64) -> Self {
        let trying = ceiling / 2.0;
        Self {
            ceiling,
            held: 0.0,
            failed: ceiling,
            trying,
            is_confirmed: false,
            passes: 0,
            failed_before: None,
        }
    }

    /// Starts a search without a known ceiling: the rate doubles from `first` until it fails.
    pub fn upwards(first: f64) -> Self {
        Self { trying: first, failed: f64::INFINITY, ..Self::new(first) }
    }

    pub fn next(&self) -> Step {
        if self.trying > 0.0 {
            return Step::Try(self.trying);
        }
        Step::Found((self.held > 0.0).then_some(self.held))
    }

    /// Records whether the last rate met the objectives.
    pub fn tried(&mut self, holds: bool) {
        let tried = core::mem::take(&mut self.trying);
        if holds {
            self.is_confirmed = tried == self.held;
            (self.held, self.passes) = (tried, self.passes + u32::from(!self.is_confirmed));
            if tried == self.failed {
                self.failed = self.failed_before.take().unwrap_or(tried);
            }
        } else {
            (self.passes, self.failed_before) = (0, Some(self.failed).filter(|it| *it != tried));
            self.failed = tried;
            if tried == self.held {
                // The rate passed once but failed its confirmation run, so search below it.
                (self.held, self.is_confirmed) = (0.0, false);
            }
        }
        self.trying = if self.held == 0.0 {
            let lower = self.failed / 2.0;
            if lower < self.ceiling * FLOOR { 0.0 } else { lower }
        } else if self.failed.is_infinite() {
            self.held * 2.0
        } else if self.failed - self.held > self.held * PRECISION {
            f64::midpoint(self.held, self.failed)
        } else if self.passes >= PASSES_DOUBTED && self.failed_before.is_some() {
            self.failed
        } else if self.is_confirmed {
            0.0
        } else {
            self.held
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(ceiling: f64, holds: impl FnMut(f64) -> bool) -> (Option<f64>, usize) {
        finish(CapacitySearch::new(ceiling), holds)
    }

    #[test]
    fn a_search_without_a_ceiling_goes_up_or_down() {
        for limit in [0.3, 1.0, 37.0] {
            let found = finish(CapacitySearch::upwards(1.0), |scale| scale <= limit).0.unwrap();
            assert!(found <= limit && found > limit * 0.94, "{found} of {limit}");
        }
    }

    fn finish(
        mut search: CapacitySearch,
        mut holds: impl FnMut(f64) -> bool,
    ) -> (Option<f64>, usize) {
        for tries in 0..100 {
            match search.next() {
                Step::Try(rate) => search.tried(holds(rate)),
                Step::Found(rate) => return (rate, tries),
            }
        }
        panic!("it does not end");
    }

    #[test]
    fn finds_the_limit_in_few_tries() {
        for limit in [1_000.0, 30_000.0, 49_999.0, 77_000.0, 99_000.0] {
            let (found, tries) = search(100_000.0, |rate| rate <= limit);
            let found = found.unwrap();
            assert!(found <= limit && found > limit * 0.94, "{found} of {limit}");
            assert!(tries <= 14, "{tries}");
        }
        assert_eq!(search(100_000.0, |_| false).0, None);
    }

    #[test]
    fn one_unlucky_run_does_not_cap_the_search() {
        let mut is_unlucky = true;
        let holds = |scale| scale <= 9.0 && !(scale == 2.0 && core::mem::take(&mut is_unlucky));
        assert!(finish(CapacitySearch::upwards(1.0), holds).0 > Some(8.5));
    }

    #[test]
    fn luck_is_not_believed() {
        // The first rate above the limit passes once, by luck.
        let mut lucky = true;
        let (found, _) = search(100_000.0, |rate| rate <= 40_000.0 || core::mem::take(&mut lucky));
        let found = found.unwrap();
        assert!((37_000.0..=40_000.0).contains(&found), "{found}");
    }
}
