//! Plans replica placement with as little copying as possible. Performs no I/O.

mod weights;

use std::collections::{BTreeMap, BTreeSet};

pub use self::weights::PartitionWeights;
use super::TopicInfo;
use super::reassignments::ReplicaMove;
use crate::types::ColdSort as _;

/// The constraints that a placement plan must satisfy.
#[derive(Clone, Debug, Default)]
pub struct PlacementGoal {
    /// The brokers that may get replicas.
    pub targets: BTreeSet<i32>,
    /// The brokers whose replicas must move away.
    pub leaving: BTreeSet<i32>,
    pub racks: BTreeMap<i32, String>,
    /// Target number of replicas, or `None` to keep each partition's current number.
    pub replication_factor: Option<usize>,
    /// Whether replicas and preferred leaders are evened out over the targets.
    pub balances: bool,
    /// Evens out these weights instead of the numbers of replicas.
    pub weights: Option<PartitionWeights>,
}

/// Error: a topic needs more brokers than are available.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TooFewBrokers {
    pub topic: String,
    pub needed: usize,
    pub available: usize,
}

/// A count for each broker, such as its replicas or leaderships.
#[derive(Default)]
struct BrokerCounts(BTreeMap<i32, i64>);

impl BrokerCounts {
    fn of<'a>(nodes: impl Iterator<Item = &'a i32>) -> Self {
        let mut counts = Self::default();
        nodes.for_each(|node| counts.add(*node, 1));
        counts
    }

    fn get(&self, node: i32) -> i64 {
        self.0.get(&node).copied().unwrap_or(0)
    }

    fn add(&mut self, node: i32, change: i64) {
        *self.0.entry(node).or_default() += change;
    }

    fn shift(&mut self, from: i32, to: i32) {
        self.add(from, -1);
        self.add(to, 1);
    }
}

impl PlacementGoal {
    /// Returns the moves that make these topics satisfy the goal.
    ///
    /// # Errors
    ///
    /// Fails for the first topic that has too few brokers to choose from.
    pub fn plan(&self, topics: &[TopicInfo]) -> Result<Vec<ReplicaMove>, TooFewBrokers> {
        let all = topics.iter().flat_map(|topic| &topic.partitions);
        let mut load = BrokerCounts::of(all.flat_map(|info| &info.replicas));
        let mut moves = Vec::new();
        for topic in topics {
            for info in &topic.partitions {
                let needed = self.replication_factor.unwrap_or(info.replicas.len());
                let mut to = info.replicas.clone();
                to.retain(|node| !self.leaving.contains(node));
                while to.len() > needed {
                    let dispensable = |at: &usize| {
                        let node = to[*at];
                        let lags = !info.in_sync_replicas.contains(&node);
                        (lags, node != info.leader, self.rack_mates(node, &to), load.get(node))
                    };
                    let at = (0..to.len()).max_by_key(dispensable).expect("it is not empty");
                    load.add(to.remove(at), -1);
                }
                while to.len() < needed {
                    let Some(node) = self.best_addition(&to, &load) else {
                        let (topic, available) = (topic.name.clone(), to.len());
                        return Err(TooFewBrokers { topic, needed, available });
                    };
                    // Insert where a leaving replica was, so preferred leaders stay spread.
                    let is_vacant = |at: &usize| {
                        let old = info.replicas.get(*at);
                        old.is_some_and(|old| self.leaving.contains(old))
                            && info.replicas.contains(&to[*at])
                    };
                    to.insert((0..to.len()).find(is_vacant).unwrap_or(to.len()), node);
                    load.add(node, 1);
                }
                let partition = (topic.name.clone(), info.index);
                moves.push(ReplicaMove { partition, from: info.replicas.clone(), to });
            }
        }
        if let Some(weights) = &self.weights {
            weights.balance(self, &mut moves);
        } else if self.balances {
            // Topics differ in traffic, so balance each topic before balancing the totals.
            let of_topics = moves.chunk_by_mut(|one, other| one.partition.0 == other.partition.0);
            of_topics.for_each(|moves| self.balance(moves));
            self.balance(&mut moves);
        }
        moves.retain(|it| it.from != it.to);
        Ok(moves)
    }

    fn rack_mates(&self, node: i32, replicas: &[i32]) -> usize {
        crate::spread::rack_mates(&self.racks, node, replicas)
    }

    fn best_addition(&self, replicas: &[i32], load: &BrokerCounts) -> Option<i32> {
        let free = self.targets.iter().copied().filter(|node| !replicas.contains(node));
        free.min_by_key(|node| (self.rack_mates(*node, replicas), load.get(*node)))
    }

    fn balance(&self, moves: &mut [ReplicaMove]) {
        while self.shift_replicas(moves) {}
        while self.shift_leaders(moves) {}
    }

    /// Makes one pass of replica moves that improve rack diversity, or else broker balance. Returns
    /// true if anything changed.
    fn shift_replicas(&self, moves: &mut [ReplicaMove]) -> bool {
        let mut load = BrokerCounts::of(moves.iter().flat_map(|it| &it.to));
        let mut has_changed = false;
        for moves in moves.chunk_by_mut(|one, other| one.partition.0 == other.partition.0) {
            let mut own = BrokerCounts::of(moves.iter().flat_map(|it| &it.to));
            for ReplicaMove { to, .. } in moves {
                let mut places: Vec<usize> = (0..to.len()).collect();
                places.cold_sort_by_key(|at| -load.get(to[*at]));
                for at in places {
                    let mut others = to.clone();
                    let old = others.remove(at);
                    let Some(new) = self.best_addition(&others, &load) else { continue };
                    let (after, before) =
                        (self.rack_mates(new, &others), self.rack_mates(old, &others));
                    let is_more_even =
                        own.get(old) > own.get(new) && load.get(old) > load.get(new) + 1;
                    if after < before || (after == before && is_more_even) {
                        load.shift(old, new);
                        own.shift(old, new);
                        (to[at], has_changed) = (new, true);
                    }
                }
            }
        }
        has_changed
    }

    /// Makes one pass that balances preferred leaders by reordering replicas. Returns true if
    /// anything changed.
    fn shift_leaders(&self, moves: &mut [ReplicaMove]) -> bool {
        let mut leaders = BrokerCounts::of(moves.iter().filter_map(|it| it.to.first()));
        let mut has_changed = false;
        for moves in moves.chunk_by_mut(|one, other| one.partition.0 == other.partition.0) {
            let mut own = BrokerCounts::of(moves.iter().filter_map(|it| it.to.first()));
            for ReplicaMove { to, .. } in moves {
                let fits = |at: &usize| {
                    self.targets.contains(&to[*at]) && own.get(to[0]) > own.get(to[*at])
                };
                let best = (1..to.len()).filter(fits).min_by_key(|at| leaders.get(to[*at]));
                if let Some(at) = best.filter(|at| leaders.get(to[0]) > leaders.get(to[*at]) + 1) {
                    leaders.shift(to[0], to[at]);
                    own.shift(to[0], to[at]);
                    to.swap(0, at);
                    has_changed = true;
                }
            }
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::PartitionInfo;
    use crate::types::Uuid;

    pub(super) fn topic(name: &str, replicas: &[&[i32]]) -> TopicInfo {
        let info = |(index, replicas): (i32, &&[i32])| PartitionInfo {
            leader_epoch: 0,
            index,
            leader: replicas[0],
            replicas: replicas.to_vec(),
            in_sync_replicas: replicas.to_vec(),
        };
        let partitions = (0..).zip(replicas).map(info).collect();
        TopicInfo { name: name.to_owned(), id: Uuid::ZERO, is_internal: false, partitions }
    }

    pub(super) fn goal(targets: &[i32]) -> PlacementGoal {
        PlacementGoal { targets: targets.iter().copied().collect(), ..PlacementGoal::default() }
    }

    fn targets(goal: &PlacementGoal, topics: &[TopicInfo]) -> Vec<Vec<i32>> {
        goal.plan(topics).unwrap().into_iter().map(|it| it.to).collect()
    }

    #[test]
    fn a_drain_replaces_only_the_leaving_broker() {
        let goal = PlacementGoal { leaving: [1].into(), ..goal(&[2, 3, 4]) };
        let topics = [topic("t", &[&[1, 2], &[2, 3], &[3, 1]])];
        assert_eq!(targets(&goal, &topics), [[4, 2], [3, 4]]);
        let refused = goal.plan(&[topic("t", &[&[1, 2, 3, 4]])]).unwrap_err();
        assert_eq!((refused.needed, refused.available), (4, 3));
    }

    #[test]
    fn replicas_are_added_in_other_racks_and_lagging_ones_go_first() {
        let racks = [(1, "a"), (2, "a"), (3, "b")].map(|(node, rack)| (node, rack.into())).into();
        let goal = PlacementGoal { racks, replication_factor: Some(2), ..goal(&[1, 2, 3]) };
        let mut topic = topic("t", &[&[1], &[1], &[1, 2, 3], &[1, 2, 3]]);
        topic.partitions[3].in_sync_replicas = vec![1, 2];
        assert_eq!(targets(&goal, &[topic]), [[1, 3], [1, 3], [1, 3], [1, 2]]);
    }

    #[test]
    fn replicas_that_share_a_rack_are_spread_although_the_load_is_even() {
        let racks = [1, 2, 3, 4].map(|node| (node, (node <= 2).to_string())).into();
        let goal = PlacementGoal { racks, balances: true, ..goal(&[1, 2, 3, 4]) };
        let placed = targets(&goal, &[topic("t", &[&[1, 2], &[2, 1], &[3, 4], &[4, 3]])]);
        assert!(placed.iter().all(|to| goal.rack_mates(to[0], to) == 0));
        let load = BrokerCounts::of(placed.iter().flatten());
        assert_eq!([1, 2, 3, 4].map(|node| load.get(node)), [2; 4]);
    }

    #[test]
    fn a_new_broker_gets_its_share_and_no_more() {
        let goal = PlacementGoal { balances: true, ..goal(&[1, 2, 3, 4]) };
        let mut topics = [topic("t", &[&[1, 2, 3][..]; 8])];
        let moves = goal.plan(&topics).unwrap();
        assert_eq!(moves.iter().flat_map(ReplicaMove::adding).collect::<Vec<_>>(), [4; 6]);
        for it in moves {
            topics[0].partitions[it.partition.1 as usize].replicas = it.to;
        }
        let leaders = BrokerCounts::of(topics[0].partitions.iter().map(|it| &it.replicas[0]));
        assert_eq!([1, 2, 3, 4].map(|node| leaders.get(node)), [2; 4]);
        assert_eq!(goal.plan(&topics).unwrap(), []);
        let small = ["a", "b", "c", "d"].map(|name| topic(name, &[&[1]]));
        assert_eq!(targets(&goal, &small), [[2], [3], [4]]);
    }
}
