//! Size distributions for record values.

use core::fmt;
use core::str::FromStr;

use rand_distr::{Distribution as _, Exp1, StandardNormal};

use super::amount;
use crate::prng::Prng;

/// A distribution of sizes in bytes.
#[derive(Clone, PartialEq, Debug)]
pub enum Sizes {
    /// Every value has this size.
    Fixed(usize),
    /// Uniform between the two sizes, inclusive.
    Uniform(usize, usize),
    /// Normal distribution with the given mean and standard deviation.
    Normal(usize, usize),
    /// Exponential distribution with the given mean: many small values and few large ones.
    Exponential(usize),
    /// A weighted choice among (size, weight) pairs.
    Mix(Vec<(usize, f64)>),
}

impl Sizes {
    pub fn draw(&self, prng: &mut Prng) -> usize {
        // Cap sizes at ten times the mean, so that a value still fits into a batch.
        let bounded = |size: f64, mean: usize| size.clamp(0.0, 10.0 * mean as f64) as usize;
        match self {
            Self::Fixed(size) => *size,
            Self::Uniform(min, max) => min + prng.below((max - min) as u64 + 1) as usize,
            Self::Normal(mean, deviation) => {
                let normal: f64 = StandardNormal.sample(prng);
                bounded(*mean as f64 + normal * *deviation as f64, *mean)
            }
            Self::Exponential(mean) => {
                let exponential: f64 = Exp1.sample(prng);
                bounded(exponential * *mean as f64, *mean)
            }
            Self::Mix(parts) => size_at(parts, prng.below(1 << 53) as f64 / (1_u64 << 53) as f64),
        }
    }

    /// Returns the size of a sample in which even the rarest size is within a few percent of its share.
    pub(super) fn fair_count(&self) -> f64 {
        let Self::Mix(parts) = self else { return 1_000.0 };
        let weights = || parts.iter().map(|(_, weight)| *weight);
        40.0 * weights().sum::<f64>() / weights().fold(f64::MAX, f64::min)
    }

    /// Returns sizes in an order in which every stretch has nearly the whole distribution.
    pub(super) fn sample(&self, count: usize, prng: &mut Prng) -> Vec<usize> {
        const DRAWS: usize = 32 << 10;
        let shares = (0..count).map(evenly_spread);
        if let Self::Mix(parts) = self {
            return shares.map(|share| size_at(parts, share)).collect();
        }
        let mut drawn: Vec<usize> = (0..DRAWS).map(|_| self.draw(prng)).collect();
        drawn.sort_unstable();
        shares.map(|share| drawn[(share * DRAWS as f64) as usize]).collect()
    }

    pub fn mean(&self) -> f64 {
        match self {
            Self::Fixed(size) | Self::Normal(size, _) | Self::Exponential(size) => *size as f64,
            Self::Uniform(min, max) => f64::midpoint(*min as f64, *max as f64),
            Self::Mix(parts) => {
                let weights: f64 = parts.iter().map(|(_, weight)| weight).sum();
                parts.iter().map(|(size, weight)| *size as f64 * weight / weights).sum()
            }
        }
    }
}

fn size_at(parts: &[(usize, f64)], share: f64) -> usize {
    let mut left = share * parts.iter().map(|(_, weight)| weight).sum::<f64>();
    let found = parts.iter().find(|(_, weight)| {
        left -= weight;
        left < 0.0
    });
    found.or(parts.last()).map_or(0, |(size, _)| *size)
}

/// The golden ratio sequence: any stretch of it covers the range from 0 to 1 evenly.
pub(super) fn evenly_spread(index: usize) -> f64 {
    (0.5 + index as f64 * 0.618_033_988_749_895).fract()
}

impl FromStr for Sizes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((min, max)) = text.split_once("..") {
            let (min, max) = (amount::bytes(min)?, amount::bytes(max)?);
            return if min <= max { Ok(Self::Uniform(min, max)) } else { Err("min..max".into()) };
        }
        if let Some(parts) = text.strip_prefix("normal:") {
            let (mean, deviation) = parts.split_once(':').ok_or("normal:MEAN:DEVIATION")?;
            return Ok(Self::Normal(amount::bytes(mean)?, amount::bytes(deviation)?));
        }
        if let Some(mean) = text.strip_prefix("exponential:") {
            return Ok(Self::Exponential(amount::bytes(mean)?));
        }
        if !text.contains('=') {
            return Ok(Self::Fixed(amount::bytes(text)?));
        }
        let part = |part: &str| {
            let (size, weight) = part.split_once('=').ok_or("SIZE=SHARE,SIZE=SHARE")?;
            let weight = weight.trim_end_matches('%').parse::<f64>();
            let weight = weight.ok().filter(|weight| weight.is_finite() && *weight > 0.0);
            Ok((amount::bytes(size)?, weight.ok_or("a share is a number above 0")?))
        };
        text.split(',').map(part).collect::<Result<_, String>>().map(Self::Mix)
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(size) => write!(f, "{size}"),
            Self::Uniform(min, max) => write!(f, "{min}..{max}"),
            Self::Normal(mean, deviation) => write!(f, "normal:{mean}:{deviation}"),
            Self::Exponential(mean) => write!(f, "exponential:{mean}"),
            Self::Mix(parts) => {
                for (at, (size, weight)) in parts.iter().enumerate() {
                    write!(f, "{}{size}={weight}", if at > 0 { "," } else { "" })?;
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mean(text: &str) -> f64 {
        let sizes: Sizes = text.parse().unwrap();
        assert_eq!(sizes.to_string().parse(), Ok(sizes.clone()));
        let mut prng = Prng::new(3);
        (0..100_000).map(|_| sizes.draw(&mut prng) as f64).sum::<f64>() / 100_000.0
    }

    #[test]
    fn sizes_have_the_mean_that_was_asked_for() {
        for (text, expected) in [
            ("1k", 1_000.0),
            ("100..300", 200.0),
            ("normal:1000:100", 1_000.0),
            ("exponential:1000", 1_000.0),
            ("100=80%,10k=20%", 2_080.0),
        ] {
            let drawn = mean(text);
            assert!((drawn / expected - 1.0).abs() < 0.02, "{text}: {drawn}");
            assert!((text.parse::<Sizes>().unwrap().mean() - expected).abs() < 1e-6, "{text}");
        }
        for text in ["", "3..1", "normal:5", "100=0", "100=x", "1=1,2"] {
            assert!(text.parse::<Sizes>().is_err(), "{text}");
        }
    }
}
