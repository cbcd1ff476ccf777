//! Which partitions a generator writes, and how often each.

use core::str::FromStr;

use serde::{Deserialize, Serialize};

use super::sizes::evenly_spread;

/// One of several generators that run a load together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GeneratorPart {
    /// From 1 to `of`.
    pub number: usize,
    pub of: usize,
}

impl Default for GeneratorPart {
    fn default() -> Self {
        Self { number: 1, of: 1 }
    }
}

impl GeneratorPart {
    pub const MAX: usize = 1_000;

    pub fn owns(self, index: usize) -> bool {
        index % self.of == self.number - 1
    }

    /// Returns this part's number of `count` clients or partitions: at least one, if there are any.
    pub fn share_of(self, count: usize) -> usize {
        (self.number - 1..count).step_by(self.of).len().max(count.min(1))
    }
}

impl FromStr for GeneratorPart {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let part = text.split_once('/').and_then(|(number, of)| {
            Some(Self { number: number.trim().parse().ok()?, of: of.trim().parse().ok()? })
        });
        let part = part.filter(|it| (1..=it.of).contains(&it.number) && it.of <= Self::MAX);
        part.ok_or_else(|| format!("write 1/3, 2/3 or 3/3 for three parts; at most {}", Self::MAX))
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct PartitionChoice {
    /// The relative rate of each partition. Empty if all are equal.
    pub weights: Vec<f64>,
    /// Generators that share a topic divide its partitions, so that each record is written and read
    /// by one machine, on one clock.
    pub part: GeneratorPart,
}

impl PartitionChoice {
    pub(super) fn weight(&self, partition: usize) -> f64 {
        let weight = self.weights.get(partition).copied().unwrap_or(1.0);
        if self.part.owns(partition) { weight } else { 0.0 }
    }

    /// Returns the partitions in the order of their turns. A heavy partition has many turns.
    pub(super) fn turns(&self, partitions: usize) -> Vec<u32> {
        if self.weights.is_empty() {
            return (0..partitions as u32).filter(|it| self.part.owns(*it as usize)).collect();
        }
        let mut total = 0.0;
        let cumulative = (0..partitions).map(|partition| {
            total += self.weight(partition);
            total
        });
        let cumulative: Vec<f64> = cumulative.collect();
        let partition = |share| cumulative.partition_point(|end| *end <= share * total);
        let turns = (0..4_096.max(8 * partitions)).map(evenly_spread).map(partition);
        turns.map(|it| it.min(partitions - 1) as u32).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_stretch_of_turns_has_the_weights() {
        let choice = PartitionChoice { weights: vec![7.0, 0.0, 2.0, 1.0], ..Default::default() };
        for turns in choice.turns(4).as_chunks::<100>().0 {
            for (partition, expected) in [(0, 68..=72), (1, 0..=0), (2, 18..=22), (3, 8..=12)] {
                assert!(expected.contains(&turns.iter().filter(|it| **it == partition).count()));
            }
        }
    }

    #[test]
    fn parts_divide_partitions_and_clients() {
        let parts = ["1/2", "2/2"].map(|it| it.parse::<GeneratorPart>().unwrap());
        let turns = parts.map(|part| PartitionChoice { part, ..Default::default() }.turns(3));
        assert_eq!(turns, [vec![0, 2], vec![1]]);
        assert_eq!([5, 1, 0].map(|all| parts.map(|it| it.share_of(all))), [[3, 2], [1, 1], [0, 0]]);
        assert!(["0/2", "3/2", "1", "1/0"].iter().all(|it| it.parse::<GeneratorPart>().is_err()));
    }
}
