//! The open-loop schedule: records become due at set times, regardless of the broker's speed.

use core::time::Duration;

use rand_distr::{Distribution as _, Exp1};

use crate::prng::Prng;
use crate::types::Instant;

/// The speed at which records are generated.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// Closed loop: records are sent as fast as they are acknowledged.
    Unlimited,
    /// Open loop at the given rate.
    Rate(Rate),
}

/// A rate in records per second, with an optional linear ramp at the start.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Rate {
    /// The rate at the start of the ramp.
    pub from: f64,
    /// The rate after the ramp.
    pub to: f64,
    /// Duration of the ramp.
    pub ramp: Duration,
    pub spacing: Spacing,
}

/// The distribution of the intervals between records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spacing {
    /// Constant intervals.
    Even,
    /// A Poisson process, which models many independent users.
    Poisson,
}

impl Rate {
    /// Creates a rate without a ramp.
    pub fn constant(per_second: f64, spacing: Spacing) -> Self {
        Self { from: per_second, to: per_second, ramp: Duration::ZERO, spacing }
    }

    /// Returns the rate multiplied by `part`, a fraction from 0 to 1.
    #[must_use]
    pub fn scaled(self, part: f64) -> Self {
        Self { from: self.from * part, to: self.to * part, ..self }
    }

    /// Returns the number of records that are due within `time` from the start.
    pub fn records_within(&self, time: Duration) -> f64 {
        let in_ramp = time.min(self.ramp).as_secs_f64();
        let slope = (self.to - self.from) / self.ramp.as_secs_f64().max(1e-9);
        let after_ramp = time.saturating_sub(self.ramp).as_secs_f64();
        (self.from + slope * in_ramp / 2.0) * in_ramp + self.to * after_ramp
    }

    /// Returns the time in seconds from the start until `count` records are due. This is the
    /// inverse of the rate's integral over time. The result is infinite if the final rate is zero
    /// and the count is never passed, and is never NaN.
    fn seconds_until(&self, count: f64) -> f64 {
        if self.ramp.is_zero() && self.to > 0.0 {
            return count / self.to;
        }
        let ramp = self.ramp.as_secs_f64();
        let in_ramp = (self.from + self.to) / 2.0 * ramp;
        if count >= in_ramp {
            return if self.to > 0.0 { ramp + (count - in_ramp) / self.to } else { f64::INFINITY };
        }
        if count == 0.0 {
            return 0.0;
        }
        let slope = (self.to - self.from) / ramp;
        // Rounding can make the discriminant negative at the end of a ramp down to zero.
        let discriminant = (self.from * self.from + 2.0 * slope * count).max(0.0);
        // This form of the quadratic formula stays accurate for a slope near zero.
        2.0 * count / (self.from + discriminant.sqrt())
    }
}

/// Generates the due times of successive records.
#[derive(Clone, Debug)]
pub struct Arrivals {
    rate: Rate,
    start: Instant,
    /// Position of the next record in the schedule, counted in records. It can be fractional,
    /// because of the initial phase shift or the random steps of Poisson spacing.
    count: f64,
    next: Instant,
    prng: Prng,
    /// The later rates with their start times, the next one last.
    later: Vec<(Instant, Rate)>,
    /// The value of `count` at which the next rate begins.
    count_end: f64,
    /// The average number of records that are due together, and how many of them are left.
    together: f64,
    left: f64,
}

impl Arrivals {
    /// Creates a schedule from `start`. With even spacing, `phase` (0 to 1) shifts it by that
    /// fraction of an interval, so that several generators interleave.
    pub fn new(rate: Rate, start: Instant, phase: f64, prng: Prng) -> Self {
        Self::in_steps(vec![(start, rate)], 1.0, phase, prng)
    }

    /// Like [`Arrivals::new`], with a rate from each of several times on. On average, `together`
    /// records are due at once.
    pub fn in_steps(
        mut steps: Vec<(Instant, Rate)>,
        together: f64,
        phase: f64,
        prng: Prng,
    ) -> Self {
        let (start, rate) = steps[0];
        steps.reverse();
        let (count, count_end, left) = (phase * together, 0.0, together);
        let mut arrivals =
            Self { rate, start, count, next: start, prng, later: steps, count_end, together, left };
        if rate.spacing == Spacing::Poisson {
            arrivals.count = arrivals.gap();
        }
        arrivals.next = arrivals.due();
        arrivals
    }

    /// Returns the due time of the next record.
    pub fn next(&self) -> Instant {
        self.next
    }

    /// Advances to the following record. Returns false if it is due together with this one.
    #[inline]
    pub fn advance(&mut self) -> bool {
        if self.together > 1.0 {
            self.left -= 1.0;
            if self.left > 0.0 {
                return false;
            }
            self.left += self.together;
        }
        self.count += self.gap();
        self.next = self.due();
        true
    }

    fn gap(&mut self) -> f64 {
        let factor: f64 = match self.rate.spacing {
            Spacing::Even => return self.together,
            Spacing::Poisson => Exp1.sample(&mut self.prng),
        };
        factor * self.together
    }

    #[cold]
    fn next_step(&mut self) {
        self.count -= self.count_end;
        (self.start, self.rate) = self.later.pop().expect("the last step has no end");
        let length = self.later.last().map(|(next, _)| next.since(self.start));
        self.count_end = length.map_or(f64::INFINITY, |it| self.rate.records_within(it));
    }

    fn due(&mut self) -> Instant {
        while self.count >= self.count_end {
            self.next_step();
        }
        let nanos = self.rate.seconds_until(self.count) * 1e9;
        // A zero rate gives an infinite time, which the cast saturates to "never".
        Instant::new(self.start.get().saturating_add(nanos as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::new(5_000_000_000);

    fn due(rate: Rate, count: usize) -> Vec<f64> {
        let mut arrivals = Arrivals::new(rate, START, 0.0, Prng::new(1));
        let mut times = Vec::new();
        for _ in 0..count {
            times.push(arrivals.next().since(START).as_secs_f64());
            arrivals.advance();
        }
        times
    }

    #[test]
    fn even_records_do_not_drift() {
        let times = due(Rate::constant(3_000.0, Spacing::Even), 30_001);
        assert_eq!(times[0], 0.0);
        assert!((times[30_000] - 10.0).abs() < 1e-6);
        assert!((times[1] - 1.0 / 3_000.0).abs() < 1e-8);
    }

    #[test]
    fn a_ramp_comes_to_its_last_rate_and_stays_there() {
        let ramp = Duration::from_secs(10);
        let times = due(Rate { from: 0.0, to: 100.0, ramp, spacing: Spacing::Even }, 1_501);
        // 500 records in the ramp, a quarter of them in its first half.
        assert!((times[125] - 5.0).abs() < 1e-6);
        assert!((times[500] - 10.0).abs() < 1e-6);
        assert!((times[1_500] - 20.0).abs() < 1e-6);
        let down = due(Rate { from: 100.0, to: 50.0, ramp, spacing: Spacing::Even }, 801);
        assert!((down[750] - 10.0).abs() < 1e-6);
        assert!((down[800] - 11.0).abs() < 1e-6);
    }

    #[test]
    fn random_records_keep_the_rate_and_vary_as_a_poisson_process_does() {
        let times = due(Rate::constant(1_000.0, Spacing::Poisson), 100_000);
        let seconds = times[99_999];
        assert!((seconds - 100.0).abs() < 1.5, "{seconds}");
        let gaps: Vec<f64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        let variance = gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64;
        // The standard deviation of an exponential distribution equals its mean.
        assert!((variance.sqrt() / mean - 1.0).abs() < 0.05);
    }

    #[test]
    fn each_step_has_its_own_rate_also_if_records_come_together() {
        let at = |seconds| START.after(Duration::from_secs(seconds));
        let steps = [(0, 100.0), (2, 0.0), (3, 1_000.0)];
        let steps = steps.map(|(from, rate)| (at(from), Rate::constant(rate, Spacing::Even)));
        for together in [1.0, 2.5] {
            let mut arrivals = Arrivals::in_steps(steps.into(), together, 0.5, Prng::new(1));
            let (mut counts, mut times) = ([0; 4], 0);
            while arrivals.next() < at(4) {
                counts[arrivals.next().since(START).as_secs() as usize] += 1;
                times += u32::from(arrivals.advance());
            }
            assert_eq!((counts, f64::from(times) * together), ([100, 100, 0, 1_000], 1_200.0));
        }
    }

    #[test]
    fn a_rate_of_zero_is_never_due() {
        for spacing in [Spacing::Even, Spacing::Poisson] {
            for (phase, ramp) in [(0.0, 0), (0.5, 0), (0.0, 10), (0.5, 10)] {
                let rate = Rate { from: 0.0, to: 0.0, ramp: Duration::from_secs(ramp), spacing };
                let arrivals = Arrivals::new(rate, START, phase, Prng::new(1));
                assert_eq!(arrivals.next(), Instant::new(u64::MAX), "{rate:?}, phase {phase}");
            }
        }
    }

    #[test]
    fn a_ramp_may_start_or_end_at_zero() {
        let (ramp, spacing) = (Duration::from_secs(10), Spacing::Even);
        let up = Rate { from: 0.0, to: 100.0, ramp, spacing };
        assert_eq!(up.seconds_until(0.0), 0.0);
        let down = due(Rate { from: 100.0, to: 0.0, ramp, spacing }, 502);
        assert!(down.is_sorted(), "no record is due before an earlier one");
        assert!(down[499] < 10.0 && down[500] > 1e9);
    }
}
