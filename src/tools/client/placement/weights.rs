//! Evens out the bytes or the load of brokers by moving and exchanging replicas.
//!
//! Each step narrows the gap between two brokers, so the sum of the squares of the brokers' weights
//! falls and planning ends. The plan for a balanced cluster is empty.

use std::collections::{BTreeMap, BTreeSet};

use super::PlacementGoal;
use crate::client::groups::NamedPartition;
use crate::client::reassignments::ReplicaMove;

/// The brokers are even if they differ by at most this part of the lightest one's weight. A step
/// must also narrow a gap by this part to be worth its copying.
const TOLERANCE_DIVISOR: u64 = 10;
/// The finer tolerance between two brokers while the whole is uneven. The heaviest broker may reach
/// the lightest only through a third one, as with leaderships within a rack.
const PAIR_TOLERANCE_DIVISOR: u64 = 25;

/// The cost of each partition to a broker that holds a replica of it.
#[derive(Clone, Debug, Default)]
pub struct PartitionWeights {
    /// A partition without an entry weighs nothing.
    pub of_partitions: BTreeMap<NamedPartition, u64>,
    /// The weight of each broker's replicas that are not part of the plan.
    pub fixed: BTreeMap<i32, u64>,
    /// Whether leaderships are evened out by weight too. Otherwise they are evened out by number.
    pub weighs_leaders: bool,
}

/// Whether a step moves replicas or leaderships.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Replica,
    Leadership,
}

/// A partition's weight, and its index in the plan.
type WeighedPartition = (u64, usize);

struct WeightBalancer<'a> {
    goal: &'a PlacementGoal,
    duty: Duty,
    moves: &'a mut [ReplicaMove],
    totals: BTreeMap<i32, u64>,
    held: BTreeMap<i32, BTreeSet<WeighedPartition>>,
}

impl PartitionWeights {
    pub fn of(&self, partition: &NamedPartition) -> u64 {
        self.of_partitions.get(partition).copied().unwrap_or(0)
    }

    pub(super) fn balance(&self, goal: &PlacementGoal, moves: &mut [ReplicaMove]) {
        WeightBalancer::new(goal, self, Duty::Replica, moves).run();
        if self.weighs_leaders {
            WeightBalancer::new(goal, self, Duty::Leadership, moves).run();
        } else {
            while goal.shift_leaders(moves) {}
        }
    }
}

impl<'a> WeightBalancer<'a> {
    fn new(
        goal: &'a PlacementGoal,
        weights: &PartitionWeights,
        duty: Duty,
        moves: &'a mut [ReplicaMove],
    ) -> Self {
        let (mut totals, mut held) = (BTreeMap::new(), BTreeMap::new());
        for &node in &goal.targets {
            let fixed = weights.fixed.get(&node).filter(|_| duty == Duty::Replica);
            totals.insert(node, fixed.copied().unwrap_or(0));
            held.insert(node, BTreeSet::new());
        }
        let mut balancer = Self { goal, duty, moves, totals, held };
        for at in 0..balancer.moves.len() {
            let ReplicaMove { partition, to, .. } = &balancer.moves[at];
            let (weight, mut holders) = (weights.of(partition), to.clone());
            holders.retain(|node| weight > 0 && goal.targets.contains(node));
            holders.retain(|node| duty == Duty::Replica || to.first() == Some(node));
            for node in holders {
                balancer.give(node, (weight, at));
            }
        }
        balancer
    }

    fn run(&mut self) {
        while self.step() {}
    }

    /// Narrows the gap of one uneven pair of brokers, the widest first. Returns false if all are
    /// even, or no gap can be narrowed.
    fn step(&mut self) -> bool {
        let mut order: Vec<(u64, i32)> = self.totals.iter().map(|(id, sum)| (*sum, *id)).collect();
        order.sort_unstable();
        let spread = order.first().zip(order.last());
        if spread.is_none_or(|(least, most)| most.0 - least.0 <= least.0 / TOLERANCE_DIVISOR) {
            return false;
        }
        for &(more, heavy) in order.iter().rev() {
            for &(less, light) in &order {
                let gap = more.saturating_sub(less);
                if gap > less / PAIR_TOLERANCE_DIVISOR
                    && (self.fill(heavy, light, gap) || self.exchange(heavy, light, gap))
                {
                    return true;
                }
            }
        }
        false
    }

    /// Hands over partitions, the heaviest first, while neither broker passes the mean. If that
    /// gains too little, the two brokers meet in their middle.
    fn fill(&mut self, heavy: i32, light: i32, gap: u64) -> bool {
        let mean = self.totals.values().sum::<u64>() / self.totals.len() as u64;
        let (above, below) =
            (self.totals[&heavy].saturating_sub(mean), mean.saturating_sub(self.totals[&light]));
        let movable = self.movable(heavy, light);
        for room in [above.min(below), gap / 2] {
            let (mut chosen, mut moved) = (Vec::new(), 0);
            for partition in movable.iter().rev() {
                // The last hundredth would be filled with partitions that hardly count.
                if moved + partition.0 <= room && moved < room - room / 100 {
                    moved += partition.0;
                    chosen.push(*partition);
                }
            }
            if 2 * moved > gap / TOLERANCE_DIVISOR {
                chosen.into_iter().for_each(|partition| self.hand_over(partition, heavy, light));
                return true;
            }
        }
        false
    }

    /// Hands over the one partition, alone or for a lighter one, that comes closest to closing the
    /// gap.
    fn exchange(&mut self, heavy: i32, light: i32, gap: u64) -> bool {
        let returnable = self.movable(light, heavy);
        let pairs = self.movable(heavy, light).into_iter().flat_map(|given| {
            let ideal = given.0.saturating_sub(gap / 2);
            let next = returnable.partition_point(|it| it.0 < ideal);
            let previous = next.checked_sub(1).map(|at| returnable[at]);
            [None, previous, returnable.get(next).copied()].map(|taken| (given, taken))
        });
        let gap_after = |(given, taken): &(WeighedPartition, Option<WeighedPartition>)| {
            (gap + 2 * taken.map_or(0, |it| it.0)).abs_diff(2 * given.0)
        };
        let best = pairs.min_by_key(|pair| (gap_after(pair), pair.1.is_some()));
        let Some((given, taken)) = best.filter(|it| gap_after(it) < gap - gap / TOLERANCE_DIVISOR)
        else {
            return false;
        };
        self.hand_over(given, heavy, light);
        taken.into_iter().for_each(|taken| self.hand_over(taken, light, heavy));
        true
    }

    /// The partitions that broker `from` may hand to broker `to`, the lightest first.
    fn movable(&self, from: i32, to: i32) -> Vec<WeighedPartition> {
        let may_move = |(_, at): &WeighedPartition| {
            let replicas = &self.moves[*at].to;
            if self.duty == Duty::Leadership {
                return replicas.contains(&to);
            }
            let others: Vec<i32> = replicas.iter().copied().filter(|it| *it != from).collect();
            !others.contains(&to)
                && self.goal.rack_mates(to, &others) <= self.goal.rack_mates(from, &others)
        };
        self.held[&from].iter().copied().filter(may_move).collect()
    }

    fn give(&mut self, node: i32, partition: WeighedPartition) {
        *self.totals.entry(node).or_default() += partition.0;
        self.held.entry(node).or_default().insert(partition);
    }

    fn hand_over(&mut self, partition: WeighedPartition, from: i32, to: i32) {
        *self.totals.entry(from).or_default() -= partition.0;
        self.held.entry(from).or_default().remove(&partition);
        self.give(to, partition);
        for node in &mut self.moves[partition.1].to {
            if *node == from {
                *node = to;
            } else if *node == to {
                *node = from;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{goal, topic};
    use super::*;
    use crate::client::TopicInfo;
    use crate::prng::Prng;

    fn weighed(targets: &[i32], weights: &[u64], weighs_leaders: bool) -> PlacementGoal {
        let of_partitions = (0..).zip(weights).map(|(at, it)| (("t".into(), at), *it)).collect();
        let weights = PartitionWeights { of_partitions, weighs_leaders, fixed: BTreeMap::new() };
        PlacementGoal { weights: Some(weights), ..goal(targets) }
    }

    /// Applies the plan, and returns the weight that was copied.
    fn apply(goal: &PlacementGoal, topic: &mut TopicInfo) -> u64 {
        let mut copied = 0;
        for it in goal.plan(std::slice::from_ref(topic)).unwrap() {
            copied += goal.weights.as_ref().unwrap().of(&it.partition) * it.adding().count() as u64;
            topic.partitions[it.partition.1 as usize].replicas = it.to;
        }
        copied
    }

    /// Each target's weight, counting the first `places` replicas of a partition.
    fn totals(goal: &PlacementGoal, topic: &TopicInfo, places: usize) -> Vec<u64> {
        let weight = |index| goal.weights.as_ref().unwrap().of(&("t".into(), index));
        let of = |node: &i32| {
            let all = topic.partitions.iter();
            let own = all.filter(|it| it.replicas.iter().take(places).any(|it| it == node));
            own.map(|it| weight(it.index)).sum()
        };
        goal.targets.iter().map(of).collect()
    }

    #[test]
    fn large_partitions_are_exchanged_for_small_ones_but_not_for_a_tiny_gain() {
        let goal = weighed(&[1, 2], &[60, 60, 40, 40], false);
        let mut uneven = topic("t", &[&[1], &[1], &[2], &[2]]);
        assert_eq!(apply(&goal, &mut uneven), 100);
        assert_eq!(totals(&goal, &uneven, 1), [100, 100]);
        let goal = weighed(&[1, 2], &[100, 101, 100], false);
        assert_eq!(goal.plan(&[topic("t", &[&[1], &[1], &[2]])]).unwrap(), []);
        let goal = weighed(&[1, 2], &[10_000_000, 10], false);
        assert_eq!(goal.plan(&[topic("t", &[&[1], &[1]])]).unwrap(), []);
    }

    #[test]
    fn replicas_outside_the_plan_count() {
        let mut goal = weighed(&[1, 2], &[10, 10], false);
        goal.weights.as_mut().unwrap().fixed.insert(1, 20);
        let mut topic = topic("t", &[&[1], &[2]]);
        apply(&goal, &mut topic);
        assert_eq!(totals(&goal, &topic, 1), [0, 20]);
    }

    #[test]
    fn new_brokers_fill_within_their_racks_and_the_next_plan_is_empty() {
        for seed in 0..60 {
            let mut prng = Prng::new(seed);
            let (racks, by_load) = (2 + prng.below(2) as i32, seed % 2 == 0);
            let (old, new) = (1 + prng.below(3) as i32, 1 + prng.below(2) as i32);
            let nodes: Vec<i32> = (0..racks * (old + new)).collect();
            let weights: Vec<u64> = (0..400).map(|_| 1 + prng.below(100).pow(3)).collect();
            let mut in_rack = |rack| rack + racks * prng.below(old as u64) as i32;
            let replicas: Vec<Vec<i32>> =
                weights.iter().map(|_| (0..racks).map(&mut in_rack).collect()).collect();
            let mut topic = topic("t", &replicas.iter().map(Vec::as_slice).collect::<Vec<_>>());
            let mut goal = weighed(&nodes, &weights, by_load);
            goal.racks = nodes.iter().map(|node| (*node, (node % racks).to_string())).collect();
            let copied = apply(&goal, &mut topic);
            let after = totals(&goal, &topic, usize::MAX);
            let is_even = |sums: &[u64]| {
                sums.iter().all(|one| sums.iter().all(|other| *one <= other + other / 10))
            };
            assert!(is_even(&after), "{seed}: {after:?}");
            assert!(!by_load || is_even(&totals(&goal, &topic, 1)), "{seed}");
            let needed: u64 = after[(racks * old) as usize..].iter().sum();
            assert!(copied <= needed + needed / 5, "{seed}: {copied} for {needed}");
            for it in &topic.partitions {
                let used: BTreeSet<i32> = it.replicas.iter().map(|node| node % racks).collect();
                assert_eq!(used.len(), racks as usize, "{seed}: {it:?}");
            }
            assert_eq!(goal.plan(&[topic]).unwrap(), [], "{seed}");
        }
    }
}
