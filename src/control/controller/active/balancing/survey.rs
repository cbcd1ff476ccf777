//! A view of the cluster for one round of balancing, and the plans that follow from it.

use std::collections::{BTreeMap, BTreeSet};

use super::usage::Usage;
use crate::config::{BalancingMeasure, BalancingSettings};
use crate::controller::active::election::{ElectionSettings, PartitionRules, without};
use crate::controller::maintenance::is_in_maintenance;
use crate::controller::striping::Striping;
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::spread::{Duty, SpreadTerms, WeighedReplicas, is_within, rack_mates};
use crate::types::{ColdSort as _, CollectTree as _, NodeId, TopicPartition, Uuid};

/// Limits on one plan, which is made on a core that also serves clients. A large cluster needs
/// several plans.
const PLANNED_PARTITIONS_MAX: usize = 1000;
const STEPS_MAX: usize = 64;
/// A plan waits while more than 1/20 of the partitions are not measured.
const UNMEASURED_DIVISOR: usize = 20;

/// The number of replicas by topic and broker.
pub(super) type TopicCounts = BTreeMap<Uuid, BTreeMap<NodeId, usize>>;

#[derive(Clone, Debug)]
pub(super) struct PlannedMove {
    pub(super) id: TopicPartition,
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
}

pub(super) struct Survey<'a> {
    pub(super) image: &'a Image,
    pub(super) usage: &'a Usage,
    pub(super) settings: &'a BalancingSettings,
    /// The brokers that may get replicas.
    pub(super) open: BTreeSet<NodeId>,
    racks: BTreeMap<i32, String>,
    /// The number of pending moves, whoever has started them.
    pub(super) moves: usize,
    /// The bytes that those moves bring to each broker.
    pub(super) incoming: BTreeMap<NodeId, u64>,
}

/// The replicas that a partition has once its move has ended.
fn target_of(state: &PartitionState) -> Vec<NodeId> {
    without(&state.replicas, &state.removing_replicas)
}

/// Whether all replicas are in sync, and none is moving.
pub(super) fn is_whole(state: &PartitionState) -> bool {
    !state.is_reassigning()
        && state.leader != NO_LEADER
        && state.in_sync_replicas.len() == state.replicas.len()
}

/// A partition with fewer replicas than `min.insync.replicas` stays: a move raises its effective
/// minimum, so it would refuse `acks=all` until the copy has ended.
fn may_move(state: &PartitionState, in_sync_min: usize) -> bool {
    is_whole(state) && state.replicas.len() >= in_sync_min
}

impl<'a> Survey<'a> {
    pub(super) fn new(image: &'a Image, usage: &'a Usage, settings: &'a BalancingSettings) -> Self {
        let open = Striping::new(image).only_active().broker_ids();
        let open = open.into_iter().filter(|id| !is_in_maintenance(image, *id)).collect_tree();
        let racks = image.brokers.values().filter_map(|it| Some((it.id.get(), it.rack.clone()?)));
        let (racks, incoming) = (racks.collect_tree(), BTreeMap::new());
        let mut survey = Self { image, usage, settings, open, racks, moves: 0, incoming };
        for (id, state) in survey.partitions().filter(|(_, state)| state.is_reassigning()) {
            survey.count_move(id, &state.adding_replicas);
        }
        survey
    }

    pub(super) fn partitions(
        &self,
    ) -> impl Iterator<Item = (TopicPartition, &'a PartitionState)> + use<'a> {
        self.image.topics().flat_map(|topic| topic.states())
    }

    pub(super) fn count_move(&mut self, id: TopicPartition, adding: &[NodeId]) {
        self.moves += 1;
        for node in adding {
            *self.incoming.entry(*node).or_default() += self.usage.size_bytes(id);
        }
    }

    /// The number and the bytes of the moves that replace `dead` brokers by running ones.
    pub(super) fn replacements(&self, dead: &BTreeSet<NodeId>) -> (usize, u64) {
        let all = self.partitions().filter(|(_, state)| {
            state.removing_replicas.iter().any(|node| dead.contains(node))
                && state.adding_replicas.iter().all(|node| self.image.is_active(*node))
                && state.leader != NO_LEADER
        });
        all.fold((0, 0), |(moves, bytes), (id, _)| {
            (moves + 1, bytes.saturating_add(self.usage.size_bytes(id)))
        })
    }

    /// Whether a broker may get a replica of this partition, beside those that are on their way.
    pub(super) fn takes(&self, node: NodeId, id: TopicPartition) -> bool {
        let bytes = self.incoming.get(&node).unwrap_or(&0) + self.usage.size_bytes(id);
        self.open.contains(&node) && self.usage.has_room(node, bytes)
    }

    fn weight(&self, id: TopicPartition, duty: Duty) -> u64 {
        let counts =
            duty == Duty::Leadership && self.settings.measure == Some(BalancingMeasure::Bytes);
        match counts || planted(Bug::BalanceByCount) {
            true => 1,
            false => self.usage.weight(id, self.settings).unwrap_or(0),
        }
    }

    /// The weight of each open broker once the pending moves have ended.
    pub(super) fn totals(&self, duty: Duty) -> BTreeMap<i32, u64> {
        let mut totals: BTreeMap<i32, u64> =
            self.open.iter().map(|id| (id.get(), 0)).collect_tree();
        for (id, state) in self.partitions() {
            let weight = self.weight(id, duty);
            let holders = duty.holders(&state.replicas).iter();
            for node in holders.filter(|node| !state.removing_replicas.contains(node)) {
                totals.entry(node.get()).and_modify(|total| *total += weight);
            }
        }
        totals
    }

    pub(super) fn is_measured(&self) -> bool {
        let led = || self.partitions().filter(|(_, state)| state.leader != NO_LEADER);
        let unmeasured = led().filter(|(id, _)| self.usage.weight(*id, self.settings).is_none());
        unmeasured.count() <= led().count() / UNMEASURED_DIVISOR
    }

    /// Returns a partition's replicas with open brokers in the places of `dead` ones, or `None` if
    /// there is no such broker. Adds the new replicas to `totals` and `counts`.
    pub(super) fn substitute(
        &self,
        (id, state): (TopicPartition, &PartitionState),
        dead: &BTreeSet<NodeId>,
        totals: &mut BTreeMap<i32, u64>,
        counts: &mut TopicCounts,
    ) -> Option<Vec<NodeId>> {
        let counts = counts.entry(id.topic).or_default();
        if counts.is_empty() {
            for node in self.image.topic(id.topic)?.states().flat_map(|(_, it)| target_of(it)) {
                *counts.entry(node).or_default() += 1;
            }
        }
        let mut target = target_of(state);
        for at in 0..target.len() {
            if !dead.contains(&target[at]) {
                continue;
            }
            let living: Vec<i32> =
                target.iter().filter(|it| !dead.contains(it)).map(|it| it.get()).collect();
            let free = self.open.iter().filter(|it| !target.contains(it) && self.takes(**it, id));
            let cost = |node: &&NodeId| {
                (
                    rack_mates(&self.racks, node.get(), &living),
                    counts.get(*node).copied(),
                    totals[&node.get()],
                )
            };
            let Some(&best) = free.min_by_key(cost) else { break };
            totals.entry(best.get()).and_modify(|it| *it += self.weight(id, Duty::Replica).max(1));
            *counts.entry(best).or_default() += 1;
            target[at] = best;
        }
        (target != target_of(state)).then_some(target)
    }

    /// Plans moves out of racks that have more of a partition's replicas than necessary, as after the
    /// outage of another rack.
    fn spread_over_racks(&self, defaults: ElectionSettings) -> Vec<PlannedMove> {
        let mut totals = self.totals(Duty::Replica);
        let moves = self.movable(defaults).into_iter().filter_map(|(id, state)| {
            let mut nodes: Vec<i32> = state.replicas.iter().map(|node| node.get()).collect();
            let (at, mates) = (0..nodes.len())
                .map(|at| (at, rack_mates(&self.racks, nodes[at], &nodes)))
                .filter(|(_, mates)| *mates > 0)
                .max_by_key(|(at, mates)| (*mates, totals.get(&nodes[*at]).copied()))?;
            let old = nodes.remove(at);
            let is_better = |node: &&NodeId| {
                self.racks.contains_key(&node.get())
                    && !state.replicas.contains(node)
                    && rack_mates(&self.racks, node.get(), &nodes) < mates
                    && self.takes(**node, id)
            };
            let new = *self.open.iter().filter(is_better).min_by_key(|it| totals[&it.get()])?;
            let weight = self.weight(id, Duty::Replica);
            totals.entry(old).and_modify(|total| *total -= weight);
            totals.entry(new.get()).and_modify(|total| *total += weight);
            let mut to = state.replicas.clone();
            to[at] = new;
            Some(PlannedMove { id, from: state.replicas.clone(), to })
        });
        moves.take(PLANNED_PARTITIONS_MAX).collect()
    }

    /// Plans the moves that spread replicas over racks, or else balance the replicas, or else the
    /// leaderships. `divisor` is the tolerance below which only topics are spread.
    pub(super) fn plan(
        &self,
        defaults: ElectionSettings,
        divisor: u64,
        prng: &mut Prng,
    ) -> Vec<PlannedMove> {
        if !self.racks.is_empty()
            && let moves = self.spread_over_racks(defaults)
            && !moves.is_empty()
        {
            return moves;
        }
        for duty in [Duty::Replica, Duty::Leadership] {
            let mut totals = self.totals(duty);
            let mean = totals.values().sum::<u64>() / totals.len().max(1) as u64;
            // A broker without room could only receive, so it takes no part.
            totals.retain(|node, total| {
                duty == Duty::Leadership
                    || *total > mean
                    || self.usage.has_room(NodeId::new(*node), 0)
            });
            let mut planned = self.weighed(duty, defaults);
            self.balance(duty, (&totals, divisor), &mut planned, prng);
            let moves = self.moves_to(planned);
            if !moves.is_empty() {
                return moves;
            }
        }
        Vec::new()
    }

    fn movable(&self, defaults: ElectionSettings) -> Vec<(TopicPartition, &'a PartitionState)> {
        let of_topics = self.image.topics().flat_map(|topic| {
            let in_sync_min = PartitionRules::new(self.image, topic, defaults).settings.in_sync_min;
            topic.states().filter(move |(_, state)| may_move(state, in_sync_min))
        });
        of_topics.filter(|(id, _)| self.usage.weight(*id, self.settings).is_some()).collect()
    }

    /// All partitions, in the order of [`Self::partitions`].
    fn weighed(&self, duty: Duty, defaults: ElectionSettings) -> Vec<WeighedReplicas> {
        let of_topics = self.image.topics().enumerate().flat_map(|(at, topic)| {
            let in_sync_min = PartitionRules::new(self.image, topic, defaults).settings.in_sync_min;
            topic.states().map(move |(id, state)| WeighedReplicas {
                topic: at,
                // A partition that falls idle must still count, or its topic would move again.
                weight: self.weight(id, duty).max(1),
                size_bytes: self.usage.size_bytes(id),
                is_pinned: !may_move(state, in_sync_min)
                    || self.usage.weight(id, self.settings).is_none(),
                nodes: state.replicas.iter().map(|node| node.get()).collect(),
            })
        });
        of_topics.collect()
    }

    fn balance(
        &self,
        duty: Duty,
        (totals, divisor): (&BTreeMap<i32, u64>, u64),
        planned: &mut [WeighedReplicas],
        prng: &mut Prng,
    ) {
        let mut movable: Vec<usize> =
            (0..planned.len()).filter(|at| !planned[*at].is_pinned).collect();
        let is_sample = movable.len() > PLANNED_PARTITIONS_MAX;
        let (racks, room_bytes) = (&self.racks, &self.usage.room_bytes().collect_tree());
        let limited = self.usage.spreading_room_bytes().filter(|_| duty == Duty::Replica);
        let spreading_bytes_max: &mut BTreeMap<i32, u64> = &mut limited.collect_tree();
        for it in planned.iter() {
            for node in &it.nodes {
                spreading_bytes_max
                    .entry(*node)
                    .and_modify(|max| *max = max.saturating_add(it.size_bytes));
            }
        }
        let terms = SpreadTerms {
            duty,
            racks,
            room_bytes,
            spreading_bytes_max,
            is_sample,
            steps_max: STEPS_MAX,
        };
        let brokers = || totals.keys().map(|node| (*node, 0)).collect_tree();
        let is_complete = match terms.spread_topics(brokers(), planned, PLANNED_PARTITIONS_MAX) {
            0 => is_within(totals, divisor),
            // The weights of a large cluster wait until further plans have spread all topics.
            _ => is_sample,
        };
        if is_complete {
            return;
        }
        if is_sample {
            // Half are the heaviest, which close a gap soonest. Chance picks the others.
            movable.cold_sort_by_key(|at| core::cmp::Reverse(planned[*at].weight));
            for at in PLANNED_PARTITIONS_MAX / 2..PLANNED_PARTITIONS_MAX {
                let chosen = at + prng.below((movable.len() - at) as u64) as usize;
                movable.swap(at, chosen);
            }
            movable[PLANNED_PARTITIONS_MAX..].iter().for_each(|at| planned[*at].is_pinned = true);
        }
        terms.even_out(brokers(), planned);
    }

    fn moves_to(&self, planned: Vec<WeighedReplicas>) -> Vec<PlannedMove> {
        let moves = self.partitions().zip(planned).filter_map(|((id, state), planned)| {
            let to: Vec<NodeId> = planned.nodes.into_iter().map(NodeId::new).collect();
            (to != state.replicas).then(|| PlannedMove { id, from: state.replicas.clone(), to })
        });
        moves.collect()
    }
}
