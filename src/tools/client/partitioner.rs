//! Chooses a record's partition by Kafka's rules.

use crate::prng::Prng;
use crate::record::murmur2;

/// Chooses the partition for each record. Keys are hashed as in Kafka's clients, so that all
/// clients put a key in the same partition. Records without a key stick to one random partition
/// until the batch ends (KIP-480).
#[derive(Debug)]
pub struct Partitioner {
    partitions: u32,
    sticky: u32,
    prng: Prng,
}

impl Partitioner {
    /// Creates a partitioner for the given number of partitions.
    ///
    /// # Panics
    ///
    /// Panics if `partitions` is 0.
    pub fn new(partitions: usize, seed: u64) -> Self {
        let partitions = u32::try_from(partitions).expect("partitions are counted in 31 bits");
        assert!(partitions > 0, "a topic has partitions");
        let mut partitioner = Self { partitions, sticky: 0, prng: Prng::new(seed) };
        partitioner.batch_ended();
        partitioner
    }

    /// Returns the partition index for a record with this key.
    pub fn place(&self, key: Option<&[u8]>) -> usize {
        let place = match key {
            Some(key) => (murmur2(key) & 0x7fff_ffff) % self.partitions,
            None => self.sticky,
        };
        place as usize
    }

    /// Picks a new random partition for records without a key.
    pub fn batch_ended(&mut self) {
        let choices = u64::from(self.partitions);
        // The cast is lossless, since the value is below `partitions`.
        self.sticky = self.prng.below(choices) as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_always_goes_to_one_partition_and_no_key_stays_for_a_batch() {
        let mut partitioner = Partitioner::new(7, 1);
        let key = Some(&b"21"[..]);
        assert_eq!(partitioner.place(key), ((-973_932_308i32 & 0x7fff_ffff) % 7) as usize);
        let mut seen = [false; 7];
        for _ in 0..200 {
            let place = partitioner.place(None);
            assert_eq!(place, partitioner.place(None));
            seen[place] = true;
            partitioner.batch_ended();
        }
        assert_eq!(seen, [true; 7]);
    }
}
