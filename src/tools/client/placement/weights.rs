//! Plans by the bytes or the load of partitions, instead of their number.

use std::collections::BTreeMap;

use super::PlacementGoal;
use crate::client::groups::NamedPartition;
use crate::client::reassignments::ReplicaMove;
use crate::spread::{Duty, SpreadTerms, WeighedReplicas};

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

impl PartitionWeights {
    pub fn of(&self, partition: &NamedPartition) -> u64 {
        self.of_partitions.get(partition).copied().unwrap_or(0)
    }

    pub(super) fn balance(&self, goal: &PlacementGoal, moves: &mut [ReplicaMove]) {
        self.even_out(goal, Duty::Replica, moves);
        if self.weighs_leaders {
            self.even_out(goal, Duty::Leadership, moves);
        } else {
            loop {
                for topic in moves.chunk_by_mut(is_same_topic) {
                    while goal.shift_leaders(topic) {}
                }
                if !goal.shift_leaders(moves) {
                    break;
                }
            }
        }
    }

    fn even_out(&self, goal: &PlacementGoal, duty: Duty, moves: &mut [ReplicaMove]) {
        let fixed = |node: &i32| self.fixed.get(node).filter(|_| duty == Duty::Replica);
        let fixed = goal.targets.iter().map(|it| (*it, fixed(it).copied().unwrap_or(0))).collect();
        let mut partitions = Vec::new();
        for (topic, moves) in moves.chunk_by(is_same_topic).enumerate() {
            partitions.extend(moves.iter().map(|it| WeighedReplicas {
                topic,
                weight: self.of(&it.partition),
                nodes: it.to.clone(),
                ..WeighedReplicas::default()
            }));
        }
        let (racks, room_bytes) = (&goal.racks, &BTreeMap::new());
        let terms = SpreadTerms {
            duty,
            racks,
            room_bytes,
            spreading_bytes_max: room_bytes,
            is_sample: false,
            steps_max: usize::MAX,
        };
        terms.even_out(fixed, &mut partitions);
        moves.iter_mut().zip(partitions).for_each(|(it, planned)| it.to = planned.nodes);
    }
}

fn is_same_topic(one: &ReplicaMove, other: &ReplicaMove) -> bool {
    one.partition.0 == other.partition.0
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
        let goal = weighed(&[1, 2], &[10_000_000, 10, 10], false);
        assert_eq!(goal.plan(&[topic("t", &[&[1], &[1], &[2]])]).unwrap(), []);
    }

    #[test]
    fn replicas_outside_the_plan_count() {
        let mut goal = weighed(&[1, 2], &[10, 10, 10], false);
        goal.weights.as_mut().unwrap().fixed.insert(1, 20);
        let mut topic = topic("t", &[&[1], &[1], &[2]]);
        apply(&goal, &mut topic);
        assert_eq!(totals(&goal, &topic, 1), [10, 20]);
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
