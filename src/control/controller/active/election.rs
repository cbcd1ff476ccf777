//! Derives a partition's next state: in-sync replicas, completion of a reassignment, eligible
//! leaders, the leader and its epoch. Every partition change goes through this module.

use super::disk_quorum::{self, close_by_election, complete_member, strike_member};
use super::replica_log::{ReportedLogs, longest_extension, most_complete};
use crate::controller::maintenance::{choose_leader, is_in_maintenance};
use crate::controller::placement::first_directory;
use crate::metadata::{
    ELIGIBLE_LEADERS_VERSION, IN_SYNC_MIN_SETTING, Image, METADATA_VERSION, MILLSTREAM_CRASHED,
    MILLSTREAM_LOG_REPORTS, NO_LEADER, PartitionState, Topic, metadata_level, resource_type,
};
use crate::planted::{Bug, planted};
use crate::types::{LeaderEpoch, NodeId};

const UNCLEAN_SETTING: &str = "unclean.leader.election.enable";

/// The settings of a topic that elections depend on.
#[derive(Clone, Copy, Debug)]
pub(super) struct ElectionSettings {
    pub(super) in_sync_min: usize,
    pub(super) allows_unclean: bool,
    /// False while a voter is Kafka or an earlier release, which would take a witness for the last
    /// leader.
    pub(super) has_witnesses: bool,
}

/// Decides changes of the partitions of one topic.
#[derive(Clone, Copy)]
pub(super) struct PartitionRules<'a> {
    pub(super) image: &'a Image,
    pub(super) settings: ElectionSettings,
    tracks_eligible: bool,
    /// A broker that has restarted and may have lost committed records.
    pub(super) lossy: Option<NodeId>,
    /// Set for a change that the leader has proposed, which shows that it has begun to lead.
    pub(super) is_proposed: bool,
    /// The logs to elect by. Without them, an election that needs them leaves the partition without
    /// a leader, for `comparison.rs` to finish.
    pub(super) logs: Option<&'a ReportedLogs<'a>>,
}

/// Why replicas may lead a partition that has no running in-sync replica. The best reason is first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CandidateGroup {
    /// Between them, these members of an open disk quorum have all committed records.
    DiskQuorum,
    /// By the metadata, they have all committed records.
    Complete,
    /// It led last, but has registered as having lost records.
    LastLeader,
    /// The operator allows an unclean election.
    Any,
}

pub(super) struct Candidates {
    pub(super) group: CandidateGroup,
    /// Online, at least one, and in the order of the partition's replicas.
    pub(super) replicas: Vec<NodeId>,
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
            ..defaults
        };
        let tracks_eligible = image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0;
        Self { image, settings, tracks_eligible, lossy: None, is_proposed: false, logs: None }
    }

    /// Whether a replica may lead and be in sync.
    pub(super) fn is_online(&self, state: &PartitionState, replica: NodeId) -> bool {
        let broker = self.image.brokers.get(&replica);
        broker.is_some_and(|it| {
            it.is_active() && it.has_online_directory(state.directory_of(replica))
        })
    }

    /// The online replicas `among`, in the order of the partition's replicas.
    pub(super) fn online(&self, state: &PartitionState, among: &[NodeId]) -> Vec<NodeId> {
        let replicas = state.replicas.iter().copied();
        replicas.filter(|it| among.contains(it) && self.is_online(state, *it)).collect()
    }

    fn lists(&self, replica: NodeId, feature: &str) -> bool {
        self.image.brokers.get(&replica).is_some_and(|it| it.features.contains_key(feature))
    }

    /// Kafka's brokers and earlier releases do not.
    pub(super) fn reports_logs(&self, replica: NodeId) -> bool {
        self.lists(replica, MILLSTREAM_LOG_REPORTS)
    }

    /// Whether a replica that the metadata calls complete cannot be from an old snapshot.
    pub(super) fn is_beyond_doubt(&self, replica: NodeId, logs: &ReportedLogs<'_>) -> bool {
        !self.lists(replica, MILLSTREAM_CRASHED)
            || logs.iter().any(|(sender, log)| *sender == replica && log.was_in_sync)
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
        // A witness must not take the place of the last leader.
        if state.last_known_eligible.first().is_some_and(|last| !replicas.contains(last)) {
            state.last_known_eligible.clear();
        }
        without(&state.disk_quorum, &replicas).into_iter().for_each(|it| strike_member(state, it));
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
        self.end_reassignment(before, &mut next);
        self.note_eligible(before, &mut next);
        // The leader speaks only for the disks of the in-sync replicas.
        if before.has_open_disk_quorum() && !next.has_open_disk_quorum() {
            next.eligible_leaders.clear();
        }
        let mut witnesses = before.witnesses().to_vec();
        self.elect(before, &mut next, &mut witnesses);
        if next.leader == NO_LEADER {
            self.remember_last_leader(before, &mut next);
        }
        self.list_witnesses(&mut next, witnesses);
        self.order_disk_quorum(&mut next);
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

    /// Whether the new replicas of a reassignment are in sync. Unlike Kafka, also waits until
    /// `min.insync.replicas` of the remaining replicas are in sync, and until their disks have all
    /// committed records.
    pub(super) fn may_end_reassignment(&self, state: &PartitionState) -> bool {
        let is_open = state.has_open_disk_quorum() && !planted(Bug::ControllerMovesDiskQuorum);
        if !state.is_reassigning() || is_open {
            return false;
        }
        let target = without(&state.replicas, &state.removing_replicas);
        let in_sync = without(&state.in_sync_replicas, &state.removing_replicas);
        let shrinks = state.adding_replicas.len() < state.removing_replicas.len();
        let awaited = if shrinks { &target } else { &state.adding_replicas };
        let is_ready =
            contains_all(&in_sync, awaited) && in_sync.len() >= self.in_sync_min(&target);
        !target.is_empty() && (is_ready || planted(Bug::ControllerEndsReassignmentEarly))
    }

    /// Drops the old replicas once the new ones are in sync.
    ///
    /// A leader among them first loses only its leadership, so that its successor can still copy
    /// records of `acks=1` from it. The successor's first proposal then ends the reassignment.
    fn end_reassignment(&self, before: &PartitionState, state: &mut PartitionState) {
        if !self.may_end_reassignment(state) {
            return;
        }
        let target = without(&state.replicas, &state.removing_replicas);
        let in_sync = without(&state.in_sync_replicas, &state.removing_replicas);
        let has_leader = state.in_sync_replicas.contains(&state.leader);
        if has_leader && !target.contains(&state.leader) {
            let successor = choose_leader(self.image, self.online(state, &in_sync).into_iter());
            if let Some(successor) = successor.filter(|it| self.reports_logs(*it)) {
                state.leader = successor;
                return;
            }
        }
        let has_predecessor = in_sync.len() < state.in_sync_replicas.len();
        let awaits_successor = has_leader
            && has_predecessor
            && !self.is_proposed
            && self.reports_logs(state.leader)
            && self.may_end_reassignment(before);
        if !awaits_successor {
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

    /// The best group of replicas that can lead a partition without a running in-sync replica.
    pub(super) fn candidates(&self, state: &PartitionState) -> Option<Candidates> {
        let may_lose = self.settings.allows_unclean || planted(Bug::ControllerElectsOutOfSync);
        let last_leader = state.last_known_eligible.get(..1);
        let is_open = state.has_open_disk_quorum();
        let will_report = |it| self.is_online(state, it) && self.reports_logs(it);
        let members = (is_open && disk_quorum::suffice(state, will_report))
            .then(|| [&state.eligible_leaders[..], &state.disk_quorum].concat());
        let has_others = is_open || !state.eligible_leaders.is_empty();
        let groups = [
            (CandidateGroup::DiskQuorum, members.as_deref()),
            // Without KIP-966, the last in-sync replica stays listed while it is offline.
            (CandidateGroup::Complete, (!is_open).then_some(&state.in_sync_replicas[..])),
            (CandidateGroup::Complete, Some(&state.eligible_leaders[..])),
            (CandidateGroup::LastLeader, last_leader.filter(|_| !has_others)),
            (CandidateGroup::Any, may_lose.then_some(&state.replicas[..])),
        ];
        groups.into_iter().find_map(|(group, among)| {
            let replicas = self.online(state, among?);
            (!replicas.is_empty()).then_some(Candidates { group, replicas })
        })
    }

    /// Whether the choice among the candidates has to wait for the replicas' logs.
    pub(super) fn needs_logs(&self, state: &PartitionState, candidates: &Candidates) -> bool {
        let Candidates { group, replicas } = candidates;
        let is_open = match group {
            CandidateGroup::Complete => {
                let is_doubted = !replicas.iter().any(|it| self.is_beyond_doubt(*it, &[]));
                !state.witnesses().is_empty() || is_doubted && state.replicas.len() > 1
            }
            CandidateGroup::DiskQuorum => return true,
            // Even a single candidate's log is needed: groups go back to its end.
            CandidateGroup::LastLeader | CandidateGroup::Any => true,
        };
        is_open && self.reports_logs(replicas[0])
    }

    /// Chooses the leader, and says whether it may lack committed records that the operator has not
    /// given up. `None` if the choice needs logs that are not there.
    fn choose(&self, state: &PartitionState, candidates: &Candidates) -> Option<(NodeId, bool)> {
        let Candidates { group, replicas } = candidates;
        if !self.needs_logs(state, candidates) {
            let sure = replicas.iter().find(|it| self.is_beyond_doubt(**it, &[]));
            let sure = sure.filter(|_| *group == CandidateGroup::Complete);
            return Some((*sure.unwrap_or(&replicas[0]), false));
        }
        let logs = self.logs?;
        let may_doubt = !self.settings.allows_unclean && self.settings.has_witnesses;
        let best = most_complete(logs, replicas).unwrap_or(replicas[0]);
        let is_doubted = match group {
            // An earlier doubt lasts until all replicas have agreed with a leader.
            CandidateGroup::Complete => {
                !self.is_beyond_doubt(best, logs) || !state.witnesses().is_empty()
            }
            CandidateGroup::DiskQuorum => {
                let is_doubted = !state.witnesses().is_empty()
                    || logs.iter().any(|(replica, _)| !self.is_beyond_doubt(*replica, logs));
                return Some((complete_member(state, logs)?, is_doubted && may_doubt));
            }
            CandidateGroup::LastLeader => true,
            CandidateGroup::Any => return Some((best, false)),
        };
        let leader = longest_extension(logs, best).unwrap_or(best);
        Some((leader, is_doubted && may_doubt))
    }

    /// Whether the logs show that `replica` lacks records which `leader` knows as committed, and so
    /// shows to consumers.
    fn lacks_committed(&self, replica: NodeId, leader: NodeId) -> bool {
        let log_of = |node| Some(self.logs?.iter().find(|(sender, _)| *sender == node)?.1);
        log_of(replica).zip(log_of(leader)).is_some_and(|(own, led)| own.end < led.high_watermark)
    }

    fn elect(
        &self,
        before: &PartitionState,
        state: &mut PartitionState,
        witnesses: &mut Vec<NodeId>,
    ) {
        if state.in_sync_replicas.contains(&state.leader) {
            return;
        }
        let is_running = before.leader != NO_LEADER || state.in_sync_replicas.len() > 1;
        if is_running && let Some(leader) = self.best_in_sync(state) {
            state.leader = leader;
            return;
        }
        let candidates = self.candidates(state);
        let choice = candidates.and_then(|it| Some((it.group, self.choose(state, &it)?)));
        let Some((group, (leader, is_doubted))) = choice else {
            (state.leader, state.in_sync_replicas) = (NO_LEADER, Vec::new());
            return;
        };
        (state.leader, state.in_sync_replicas) = (leader, vec![leader]);
        state.eligible_leaders.retain(|it| *it != leader && !self.lacks_committed(*it, leader));
        if matches!(group, CandidateGroup::LastLeader | CandidateGroup::Any) {
            state.eligible_leaders.clear();
            state.is_recovering = true;
            witnesses.clear();
        }
        if state.has_open_disk_quorum() {
            close_by_election(state, self.logs.unwrap_or_default());
        }
        if is_doubted {
            witnesses.clone_from(&state.replicas);
        }
    }

    /// Stores the witnesses that remain behind the last leader. Their list exists only with KIP-966.
    fn list_witnesses(&self, next: &mut PartitionState, mut witnesses: Vec<NodeId>) {
        let has_leader = next.leader != NO_LEADER;
        let last = has_leader.then_some(next.leader).or(next.last_known_eligible.first().copied());
        witnesses.retain(|it| {
            next.replicas.contains(it) && !next.in_sync_replicas.contains(it) && Some(*it) != last
        });
        next.last_known_eligible = match last {
            Some(last) if self.tracks_eligible && !(has_leader && witnesses.is_empty()) => {
                [vec![last], witnesses].concat()
            }
            _ => Vec::new(),
        };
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
