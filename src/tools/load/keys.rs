//! Generates record keys. A key is a number written as eight hexadecimal digits.

use core::fmt;
use core::str::FromStr;

use rand_distr::{Distribution as _, Zipf};

use crate::prng::Prng;

pub const KEY_BYTES: usize = 8;

/// The distribution of record keys.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Keys {
    /// No keys. Batches go to the partitions round-robin.
    None,
    /// Cycles through the given number of keys.
    RoundRobin(u32),
    /// Draws uniformly from the given number of keys.
    Random(u32),
    /// Zipf distribution with the given key count and exponent `s`: the frequency of the key of
    /// rank `n` is proportional to `1 / n^s`.
    Zipf(u32, f64),
}

/// Draws keys from a [`Keys`] distribution.
#[derive(Clone, Debug)]
pub(super) struct KeyDrawer {
    keys: Keys,
    zipf: Option<Zipf<f64>>,
    next: u32,
}

impl KeyDrawer {
    /// Creates a drawer. For round-robin keys, `seed` selects the first key.
    pub(super) fn new(keys: Keys, seed: u64) -> Self {
        let zipf = match keys {
            Keys::Zipf(count, power) => Zipf::new(f64::from(count), power).ok(),
            _ => None,
        };
        let next = match keys {
            Keys::RoundRobin(count) => Prng::new(seed).below(u64::from(count)) as u32,
            _ => 0,
        };
        Self { keys, zipf, next }
    }

    /// Returns the next record's key, or `None` for [`Keys::None`].
    pub(super) fn draw(&mut self, prng: &mut Prng) -> Option<u32> {
        match self.keys {
            Keys::None => None,
            Keys::RoundRobin(count) => {
                let key = self.next;
                self.next = (key + 1) % count;
                Some(key)
            }
            Keys::Random(count) => Some(prng.below(u64::from(count)) as u32),
            // Ranks count from 1.
            Keys::Zipf(..) => self.zipf.map(|zipf| zipf.sample(prng) as u32 - 1),
        }
    }
}

pub(super) fn key_bytes(key: u32) -> [u8; KEY_BYTES] {
    const ONES: u64 = 0x0101_0101_0101_0101;
    // Gives each digit a byte, and then turns all eight into letters at once.
    let halves = (u64::from(key) | u64::from(key) << 16) & 0x0000_ffff_0000_ffff;
    let pairs = (halves | halves << 8) & 0x00ff_00ff_00ff_00ff;
    let digits = (pairs | pairs << 4) & (15 * ONES);
    let above_nine = (digits + 6 * ONES) >> 4 & ONES;
    (digits + u64::from(b'0') * ONES + above_nine * u64::from(b'a' - b'9' - 1)).to_be_bytes()
}

impl FromStr for Keys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const HELP: &str = "write none, round-robin:COUNT, random:COUNT or zipf:COUNT[:POWER]";
        let mut parts = text.split(':');
        let (kind, count, power) = (parts.next(), parts.next(), parts.next());
        if parts.next().is_some() || (power.is_some() && kind != Some("zipf")) {
            return Err(HELP.to_owned());
        }
        let count = match count {
            None if kind == Some("none") => return Ok(Self::None),
            Some(count) => count.parse::<u32>().ok().filter(|count| *count > 0),
            None => None,
        };
        let power = power.unwrap_or("1").parse::<f64>().ok();
        match (kind, count, power.filter(|power| power.is_finite() && *power >= 0.0)) {
            (Some("round-robin"), Some(count), _) => Ok(Self::RoundRobin(count)),
            (Some("random"), Some(count), _) => Ok(Self::Random(count)),
            (Some("zipf"), Some(count), Some(power)) => Ok(Self::Zipf(count, power)),
            _ => Err(HELP.to_owned()),
        }
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::RoundRobin(count) => write!(f, "round-robin:{count}"),
            Self::Random(count) => write!(f, "random:{count}"),
            Self::Zipf(count, power) => write!(f, "zipf:{count}:{power}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(text: &str) -> Vec<u32> {
        let keys: Keys = text.parse().unwrap();
        assert_eq!(keys.to_string().parse(), Ok(keys));
        let (mut drawer, mut prng) = (KeyDrawer::new(keys, 1), Prng::new(1));
        let mut counts = vec![0; 10];
        for _ in 0..100_000 {
            counts[drawer.draw(&mut prng).unwrap() as usize] += 1;
        }
        counts
    }

    #[test]
    fn keys_come_as_often_as_asked_for() {
        assert_eq!(counts("round-robin:10"), [10_000; 10]);
        assert!(counts("random:10").iter().all(|count| (9_500..10_500).contains(count)));
        let zipf = counts("zipf:10:1");
        // The top key's share is 1 / (1/1 + ... + 1/10) = 1 / 2.929, or 34,142 of 100,000 draws.
        assert!((f64::from(zipf[0]) / 34_142.0 - 1.0).abs() < 0.03, "{zipf:?}");
        assert!((f64::from(zipf[0]) / f64::from(zipf[9]) / 10.0 - 1.0).abs() < 0.1, "{zipf:?}");
        assert_eq!(KeyDrawer::new(Keys::None, 1).draw(&mut Prng::new(1)), None);
    }

    #[test]
    fn a_key_is_its_number_in_hexadecimal() {
        assert_eq!(&key_bytes(0x0012_abcd), b"0012abcd");
        assert_eq!(&key_bytes(0xfe98_7654), b"fe987654");
        for text in ["", "random", "random:0", "random:5:1", "zipf:5:x", "none:1"] {
            assert!(text.parse::<Keys>().is_err(), "{text}");
        }
    }
}
