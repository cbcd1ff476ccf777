//! Derives a partition's next state: in-sync replicas, completion of a reassignment, eligible
//! leaders, the leader and its epoch. Every partition change goes through this module.

use crate::controller::maintenance::{choose_leader, is_in_maintenance};
use crate::controller::placement::first_directory;
use crate::metadata::{
    ELIGIBLE_LEADERS_VERSION, IN_SYNC_MIN_SETTING, Image, METADATA_VERSION, NO_LEADER,
    PartitionState, Topic, metadata_level, resource_type,
};
use crate::planted::{Bug, planted};
use crate::types::{LeaderEpoch, NodeId};

const UNCLEAN_SETTING: &str = "unclean.leader.election.enable";

/// The settings of a topic that elections depend on.
#[derive(Clone, Copy, Debug)]
pub(super) struct ElectionSettings {
    pub(super) in_sync_min: usize,
    pub(super) allows_unclean: bool,
}

/// Decides changes of the partitions of one topic.
#[derive(Clone, Copy)]
pub(super) struct PartitionRules<'a> {
    image: &'a Image,
    pub(super) settings: ElectionSettings,
    tracks_eligible: bool,
    /// A broker that has restarted and may have lost committed records.
    pub(super) lossy: Option<NodeId>,
}

pub(super) fn without(nodes: &[NodeId], gone: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !gone.contains(node)).collect()
}

fn contains_all(nodes: &[NodeId], wanted: &[NodeId]) -> bool {
    wanted.iter().all(|node| nodes.contains(node))
}

impl<'a> PartitionRules<'a> {
    /// Topic settings override cluster settings, which override the `defaults` from this node's
    /// configuration file.
    pub(super) fn new(image: &'a Image, topic: &Topic, defaults: ElectionSettings) -> Self {
        let cluster = image.settings(resource_type::BROKER, "");
        let value =
            |name: &str| Some(topic.settings.get(name).or_else(|| cluster?.get(name))?.trim());
        let in_sync_min = value(IN_SYNC_MIN_SETTING).and_then(|text| text.parse().ok());
        let allows_unclean = value(UNCLEAN_SETTING).map(|text| text.eq_ignore_ascii_case("true"));
        let settings = ElectionSettings {
            in_sync_min: in_sync_min.unwrap_or(defaults.in_sync_min).max(1),
            allows_unclean: allows_unclean.unwrap_or(defaults.allows_unclean),
        };
        let tracks_eligible = image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0;
        Self { image, settings, tracks_eligible, lossy: None }
    }

    /// Whether a replica may lead and be in sync.
    pub(super) fn is_online(&self, state: &PartitionState, replica: NodeId) -> bool {
        let broker = self.image.brokers.get(&replica);
        broker.is_some_and(|it| {
            it.is_active() && it.has_online_directory(state.directory_of(replica))
        })
    }

    /// Whether [`Self::settle`] might change the partition. A cheap check that saves cloning the
    /// state of healthy partitions.
    pub(super) fn may_change(&self, state: &PartitionState) -> bool {
        state.leader == NO_LEADER
            || state.is_reassigning()
            || !state.eligible_leaders.is_empty()
            || !state.in_sync_replicas.iter().all(|replica| self.is_online(state, *replica))
    }

    /// Replaces the replicas, and removes the dropped ones from all other lists.
    pub(super) fn set_replicas(&self, state: &mut PartitionState, replicas: Vec<NodeId>) {
        let directory = |replica: &NodeId| {
            let is_known = state.replicas.contains(replica);
            if is_known {
                state.directory_of(*replica)
            } else {
                first_directory(self.image, *replica)
            }
        };
        state.directories = replicas.iter().map(directory).collect();
        for list in [
            &mut state.in_sync_replicas,
            &mut state.eligible_leaders,
            &mut state.last_known_eligible,
            &mut state.adding_replicas,
            &mut state.removing_replicas,
        ] {
            list.retain(|replica| replicas.contains(replica));
        }
        state.replicas = replicas;
    }

    /// Turns the requested state `next` into a valid successor of `before`: drops offline replicas
    /// from the ISR, elects a leader if needed, and sets the leader epoch. Keeps `next.leader` if
    /// possible.
    pub(super) fn settle(
        &self,
        before: &PartitionState,
        mut next: PartitionState,
    ) -> PartitionState {
        let is_kept = |replica: &NodeId| {
            let is_follower = *replica != before.leader;
            self.is_online(&next, *replica)
                || planted(Bug::ControllerKeepsFencedInSync) && is_follower
                || planted(Bug::ControllerAdmitsFenced)
                    && !before.in_sync_replicas.contains(replica)
        };
        next.in_sync_replicas = next.in_sync_replicas.iter().copied().filter(is_kept).collect();
        self.end_reassignment(&mut next);
        self.note_eligible(before, &mut next);
        self.elect(&mut next);
        if next.leader == NO_LEADER {
            self.remember_last_leader(before, &mut next);
        } else {
            next.last_known_eligible.clear();
        }
        let is_safe = next.in_sync_replicas.len() >= self.in_sync_min(&next.replicas);
        if !self.tracks_eligible || is_safe && !planted(Bug::ControllerKeepsEligibleLeaders) {
            next.eligible_leaders.clear();
        }
        // A new epoch fences the fetches of a dropped replica.
        let needs_epoch = next.leader != before.leader
            || !contains_all(&next.replicas, &before.replicas)
            || self.image.feature_level(METADATA_VERSION) < metadata_level::SHRINK_KEEPS_EPOCH
                && !contains_all(&next.in_sync_replicas, &before.in_sync_replicas);
        let epoch = before.leader_epoch.get().saturating_add(needs_epoch.into());
        next.leader_epoch = LeaderEpoch::new(epoch);
        next
    }

    fn in_sync_min(&self, replicas: &[NodeId]) -> usize {
        self.settings.in_sync_min.min(replicas.len())
    }

    /// Drops the old replicas once the new ones are in sync. Unlike Kafka, also waits until
    /// `min.insync.replicas` of the remaining replicas are in sync.
    fn end_reassignment(&self, state: &mut PartitionState) {
        if !state.is_reassigning() {
            return;
        }
        let target = without(&state.replicas, &state.removing_replicas);
        let in_sync = without(&state.in_sync_replicas, &state.removing_replicas);
        let shrinks = state.adding_replicas.len() < state.removing_replicas.len();
        let awaited = if shrinks { &target } else { &state.adding_replicas };
        let is_ready =
            contains_all(&in_sync, awaited) && in_sync.len() >= self.in_sync_min(&target);
        if !target.is_empty() && (is_ready || planted(Bug::ControllerEndsReassignmentEarly)) {
            self.set_replicas(state, target);
            state.adding_replicas.clear();
        }
    }

    /// Updates the eligible leader replicas (KIP-966). While the ISR is smaller than
    /// `min.insync.replicas`, the high watermark cannot advance, so a replica that leaves the ISR
    /// still has every committed record and may be elected. [`Self::settle`] clears the list if the
    /// ISR is large enough.
    fn note_eligible(&self, before: &PartitionState, next: &mut PartitionState) {
        let lossy = self.lossy.filter(|_| self.tracks_eligible);
        let mut eligible = without(&next.replicas, &next.in_sync_replicas);
        eligible.retain(|replica| {
            let was_complete = before.in_sync_replicas.contains(replica)
                || before.eligible_leaders.contains(replica);
            was_complete && Some(*replica) != lossy
        });
        eligible.sort_unstable();
        next.eligible_leaders = eligible;
    }

    /// The replica that a preferred election aims at: the first one, unless it or the leader is in
    /// maintenance.
    pub(super) fn preferred(&self, state: &PartitionState) -> NodeId {
        let first = state.replicas.first().copied().unwrap_or(NO_LEADER);
        let has_maintenance =
            [first, state.leader].iter().any(|it| is_in_maintenance(self.image, *it));
        has_maintenance.then(|| self.best_in_sync(state)).flatten().unwrap_or(first)
    }

    fn best_in_sync(&self, state: &PartitionState) -> Option<NodeId> {
        let in_sync = state.replicas.iter().filter(|it| state.in_sync_replicas.contains(it));
        choose_leader(self.image, in_sync.copied().filter(|it| self.is_online(state, *it)))
    }

    fn elect(&self, state: &mut PartitionState) {
        if state.in_sync_replicas.contains(&state.leader) {
            return;
        }
        let first_online = |among: &[NodeId]| {
            let mut replicas = state.replicas.iter().copied();
            replicas.find(|replica| among.contains(replica) && self.is_online(state, *replica))
        };
        let may_lose = self.settings.allows_unclean || planted(Bug::ControllerElectsOutOfSync);
        let last_leader = match state.last_known_eligible[..] {
            [last] if state.eligible_leaders.is_empty() => first_online(&[last]),
            _ => None,
        };
        let unclean = last_leader.or_else(|| first_online(&state.replicas).filter(|_| may_lose));
        if let Some(leader) = self.best_in_sync(state) {
            state.leader = leader;
        } else if let Some(leader) = first_online(&state.eligible_leaders) {
            (state.leader, state.in_sync_replicas) = (leader, vec![leader]);
            state.eligible_leaders.retain(|replica| *replica != leader);
        } else if let Some(leader) = unclean {
            (state.leader, state.in_sync_replicas) = (leader, vec![leader]);
            state.eligible_leaders.clear();
            state.is_recovering = true;
        } else {
            state.leader = NO_LEADER;
        }
    }

    /// For a partition that has lost its leader, records the replica to elect when it returns.
    fn remember_last_leader(&self, before: &PartitionState, next: &mut PartitionState) {
        if next.last_known_eligible.is_empty() {
            let mut candidates = [&before.leader].into_iter().chain(&before.in_sync_replicas);
            next.last_known_eligible.extend(candidates.find(|it| next.replicas.contains(it)));
        }
        if !self.tracks_eligible {
            // Without KIP-966, the last replica with all committed records stays in the ISR while
            // offline.
            let last = core::mem::take(&mut next.last_known_eligible);
            next.in_sync_replicas = next.eligible_leaders.first().map_or(last, |it| vec![*it]);
        }
    }
}
