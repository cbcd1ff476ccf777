//! When records are due, whatever the broker does meanwhile: an open loop.

use core::time::Duration;

use rand_distr::{Distribution as _, Exp1};

use crate::prng::Prng;
use crate::types::Instant;

/// How fast records come.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// As fast as they are acknowledged: a closed loop.
    Unlimited,
    /// So many a second.
    Rate(Rate),
}

/// Records per second, possibly growing or shrinking at first.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Rate {
    /// At the beginning.
    pub from: f64,
    /// After the ramp.
    pub to: f64,
    /// How long the ramp is.
    pub ramp: Duration,
    /// How records lie in time.
    pub spacing: Spacing,
}

/// How records lie in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spacing {
    /// Equally far from each other.
    Even,
    /// Independent of each other, as those of many users are: a Poisson process.
    Poisson,
}

impl Rate {
    /// The same number all the time.
    pub fn constant(per_second: f64, spacing: Spacing) -> Self {
        Self { from: per_second, to: per_second, ramp: Duration::ZERO, spacing }
    }

    /// The same curve with a part of the records, from 0 to 1.
    #[must_use]
    pub fn scaled(self, part: f64) -> Self {
        Self { from: self.from * part, to: self.to * part, ..self }
    }

    /// Seconds until so many records are due: the inverse of the rate's integral.
    fn seconds_until(&self, count: f64) -> f64 {
        let ramp = self.ramp.as_secs_f64();
        let in_ramp = (self.from + self.to) / 2.0 * ramp;
        if count >= in_ramp {
            return ramp + (count - in_ramp) / self.to;
        }
        let slope = (self.to - self.from) / ramp;
        // The form of the quadratic's root that also holds for a slope near zero.
        2.0 * count / (self.from + (self.from * self.from + 2.0 * slope * count).sqrt())
    }
}

/// The times at which records are due, one after the other.
#[derive(Clone, Debug)]
pub struct Arrivals {
    rate: Rate,
    start: Instant,
    /// Records due before the next one; with a fraction where they are spread at random.
    count: f64,
    next: Instant,
    prng: Prng,
}

impl Arrivals {
    /// Records from `start` on. `phase`, from 0 to 1, shifts the even ones of several generators
    /// against each other.
    pub fn new(rate: Rate, start: Instant, phase: f64, prng: Prng) -> Self {
        let mut arrivals = Self { rate, start, count: phase, next: start, prng };
        if rate.spacing == Spacing::Poisson {
            arrivals.count = 0.0;
            arrivals.advance();
        } else {
            arrivals.next = arrivals.due();
        }
        arrivals
    }

    /// When the next record is due.
    pub fn next(&self) -> Instant {
        self.next
    }

    /// Goes on to the record behind.
    pub fn advance(&mut self) {
        self.count += match self.rate.spacing {
            Spacing::Even => 1.0,
            Spacing::Poisson => Exp1.sample(&mut self.prng),
        };
        self.next = self.due();
    }

    fn due(&self) -> Instant {
        let nanos = self.rate.seconds_until(self.count) * 1e9;
        // A rate of zero is due never, which the conversion saturates to.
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
        // An exponential distribution's deviation is its mean.
        assert!((variance.sqrt() / mean - 1.0).abs() < 0.05);
    }

    #[test]
    fn a_rate_of_zero_is_never_due() {
        let arrivals =
            Arrivals::new(Rate::constant(0.0, Spacing::Poisson), START, 0.0, Prng::new(1));
        assert_eq!(arrivals.next(), Instant::new(u64::MAX));
    }
}
