//! Spreads each topic over the brokers, and evens out the brokers' weights within that, by moving and
//! exchanging replicas or leaderships. The commands and the controller both plan with it.
//!
//! A step of `topics` lowers the sum of the squares of a topic's counts. A step of `weights` lowers that
//! of the brokers' weights, and raises the first sum only to relieve a full broker, which receives
//! nothing. So planning ends, and the plan for its result is empty.

#[cfg(test)]
mod tests;
mod topics;
mod weights;

use std::collections::BTreeMap;

use self::topics::TopicSpreader;
use self::weights::WeightBalancer;

/// The brokers are even if they differ by at most this part of the lightest one's weight. A step
/// must also narrow a gap by this part to be worth its copying.
pub const TOLERANCE_DIVISOR: u64 = 10;

/// Whether a plan moves replicas or leaderships.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Duty {
    Replica,
    Leadership,
}

impl Duty {
    /// The brokers among a partition's replicas that carry its weight.
    pub fn holders<T>(self, replicas: &[T]) -> &[T] {
        match self {
            Self::Replica => replicas,
            Self::Leadership => &replicas[..replicas.len().min(1)],
        }
    }
}

/// A partition in a plan. The partitions of a topic must be adjacent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WeighedReplicas {
    /// Any number that tells the topics apart.
    pub topic: usize,
    pub weight: u64,
    /// The room that a new replica needs.
    pub size_bytes: u64,
    /// Set if the partition counts, but must not move.
    pub is_pinned: bool,
    /// The preferred leader is first.
    pub nodes: Vec<i32>,
}

impl WeighedReplicas {
    fn hand_over(&mut self, from: i32, to: i32) {
        for node in &mut self.nodes {
            if *node == from {
                *node = to;
            } else if *node == to {
                *node = from;
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct SpreadTerms<'a> {
    pub duty: Duty,
    pub racks: &'a BTreeMap<i32, String>,
    /// The bytes that each broker can still take. A broker without an entry has no limit.
    pub room_bytes: &'a BTreeMap<i32, u64>,
    /// The size of all its replicas up to which a broker takes more to spread a topic. It is well
    /// below the size at which the broker gives replicas away, or they would move back and forth.
    pub spreading_bytes_max: &'a BTreeMap<i32, u64>,
    /// Set if the partitions are a sample of those that may move. Steps with a small gain are then
    /// taken too, since further samples follow.
    pub is_sample: bool,
    pub steps_max: usize,
}

impl SpreadTerms<'_> {
    /// Changes the replicas of `partitions`. `fixed` names the brokers that take part, each with the
    /// weight that it carries apart from `partitions`.
    pub fn even_out(self, fixed: BTreeMap<i32, u64>, partitions: &mut [WeighedReplicas]) {
        let (mut totals, mut steps_left) = (self.totals(fixed, partitions), self.steps_max);
        // With racks, any move may make way for one that was not possible before.
        loop {
            while self.spread_once(&mut totals, partitions, usize::MAX) > 0 {}
            if steps_left == 0 || is_within(&totals, TOLERANCE_DIVISOR) {
                return;
            }
            let mut balancer = WeightBalancer::new(self, &mut totals, partitions);
            match (0..steps_left).take_while(|_| balancer.step()).count() {
                0 => return,
                steps => steps_left -= steps,
            }
        }
    }

    /// Makes only the first moves of [`Self::even_out`] that spread topics. Returns their number.
    pub fn spread_topics(
        self,
        fixed: BTreeMap<i32, u64>,
        partitions: &mut [WeighedReplicas],
        moves_max: usize,
    ) -> usize {
        self.spread_once(&mut self.totals(fixed, partitions), partitions, moves_max)
    }

    fn spread_once(
        self,
        totals: &mut BTreeMap<i32, u64>,
        partitions: &mut [WeighedReplicas],
        moves_max: usize,
    ) -> usize {
        let (mut moves, mut rooms) = (0, self.spreading_bytes_max.clone());
        for it in partitions.iter() {
            for node in &it.nodes {
                rooms.entry(*node).and_modify(|room| *room = room.saturating_sub(it.size_bytes));
            }
        }
        for topic in partitions.chunk_by_mut(|one, other| one.topic == other.topic) {
            if topic.len() > 1 && moves < moves_max {
                moves += TopicSpreader::new(self, totals, topic, &mut rooms)
                    .spread(totals, moves_max - moves);
            }
        }
        moves
    }

    fn totals(self, mut fixed: BTreeMap<i32, u64>, all: &[WeighedReplicas]) -> BTreeMap<i32, u64> {
        for partition in all {
            for node in self.duty.holders(&partition.nodes) {
                fixed.entry(*node).and_modify(|total| *total += partition.weight);
            }
        }
        fixed
    }

    fn fits(self, node: i32, bytes: u64) -> bool {
        self.duty == Duty::Leadership || self.room_bytes.get(&node).is_none_or(|room| bytes < *room)
    }

    /// Whether the partition stays in as many racks. The result is the same for all brokers of a rack.
    fn keeps_racks(self, partition: &WeighedReplicas, from: i32, to: i32) -> bool {
        let (old, new) = (self.racks.get(&from), self.racks.get(&to));
        if self.duty == Duty::Leadership || new.is_none() || new == old {
            return true;
        }
        let others =
            partition.nodes.iter().filter(|it| **it != from).filter_map(|it| self.racks.get(it));
        others.map(|it| i32::from(Some(it) == new) - i32::from(Some(it) == old)).sum::<i32>() <= 0
    }

    fn may_move(self, partition: &WeighedReplicas, from: i32, to: i32) -> bool {
        self.duty.holders(&partition.nodes).contains(&from)
            && partition.nodes.contains(&to) == (self.duty == Duty::Leadership)
            && self.fits(to, partition.size_bytes)
            && self.keeps_racks(partition, from, to)
    }
}

/// Whether the heaviest broker exceeds the lightest by at most 1/`divisor` of the lightest's weight.
pub fn is_within(totals: &BTreeMap<i32, u64>, divisor: u64) -> bool {
    let extremes = totals.values().min().zip(totals.values().max());
    extremes.is_none_or(|(least, most)| most - least <= least / divisor)
}

/// Counts the other replicas in the same rack as `node`.
pub fn rack_mates<'a>(
    racks: &BTreeMap<i32, String>,
    node: i32,
    replicas: impl IntoIterator<Item = &'a i32>,
) -> usize {
    let Some(rack) = racks.get(&node) else { return 0 };
    replicas.into_iter().filter(|it| **it != node && racks.get(it) == Some(rack)).count()
}
