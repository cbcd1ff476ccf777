//! Generates the contents of record values.

use core::fmt;
use std::sync::Arc;

use rand::Rng as _;

use crate::prng::Prng;

/// The source of the bytes in record values.
#[derive(Clone, PartialEq, Debug)]
pub enum Payload {
    /// The given fraction (0 to 1) of random bytes, followed by zeros. A value compresses to about
    /// that fraction.
    Random(f64),
    /// Consecutive slices of the given bytes, such as a file, wrapping around at the end.
    Bytes(Arc<[u8]>),
}

/// Generates values from a [`Payload`].
#[derive(Clone, Debug)]
pub(super) struct PayloadWriter {
    payload: Payload,
    at: usize,
}

impl PayloadWriter {
    pub(super) fn new(payload: Payload) -> Self {
        Self { payload, at: 0 }
    }

    pub(super) fn value(&mut self, bytes: usize, prng: &mut Prng) -> Vec<u8> {
        match &self.payload {
            Payload::Random(share) => {
                let mut value = vec![0; bytes];
                let random = (bytes as f64 * share.clamp(0.0, 1.0)) as usize;
                prng.fill_bytes(&mut value[..random]);
                value
            }
            Payload::Bytes(source) => {
                let from = self.at;
                self.at = (from + bytes) % source.len().max(1);
                source.iter().cycle().skip(from).take(bytes).copied().collect()
            }
        }
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Random(1.0) => f.write_str("random"),
            Self::Random(0.0) => f.write_str("zero"),
            Self::Random(share) => write!(f, "{share} of random bytes"),
            Self::Bytes(source) => write!(f, "a file of {} bytes", source.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_as_random_as_asked_for_or_pieces_of_a_file() {
        let mut prng = Prng::new(1);
        let value = PayloadWriter::new(Payload::Random(0.25)).value(1_000, &mut prng);
        let zeros = value.iter().filter(|byte| **byte == 0).count();
        assert!((750..765).contains(&zeros), "{zeros}");
        let mut writer = PayloadWriter::new(Payload::Bytes(b"abcde".as_slice().into()));
        assert_eq!(writer.value(3, &mut prng), b"abc");
        assert_eq!(writer.value(9, &mut prng), b"deabcdeab");
        assert_eq!(writer.value(1, &mut prng), b"c");
    }
}
