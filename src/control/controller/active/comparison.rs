//! Elects by the replicas' logs where the metadata cannot tell which of them is complete.
//!
//! A snapshot of a running broker looks like a crash, so an eligible replica that has crashed may
//! lack committed records. An unclean election knows no complete replica at all. In both cases
//! [`PartitionRules::settle`] leaves the partition without a leader, and this machine goes on:
//!
//! 1. Each broker reports its logs of leaderless partitions. They cannot change in that leader epoch.
//! 2. The controller waits for the reports of all online replicas. If the candidate has not been in
//!    sync since its start, it also waits for a majority of all replicas. Either wait ends after one
//!    session timeout.
//! 3. It elects. Where doubt remains, the other replicas become *witnesses* until they are in sync
//!    ([`PartitionState::witnesses`]).
//! 4. A witness that would have to cut records that may be committed reports its log instead. The
//!    controller then takes the leadership away, which leads back to step 1. If the witness loses
//!    and knows its records as committed, the logs conflict: both stay, and the operator chooses.
//!
//! A partition with an open disk quorum takes the same steps, but waits for enough of its members
//! without a time limit (`disk_quorum.rs`).
//!
//! Only the witnesses are stored. Brokers repeat their reports, so a new controller starts over.

use std::collections::BTreeMap;

use super::disk_quorum::are_enough;
use super::election::{CandidateGroup, PartitionRules};
use super::replica_log::{ReplicaLog, ReportedLogs};
use super::{ActiveController, ControlError};
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::trace::Event;
use crate::types::{BrokerEpoch, Instant, LeaderEpoch, NodeId, TopicPartition};

#[derive(Debug, Default)]
pub(super) struct LogComparison {
    /// Each log with the partition's leader epoch and the broker's epoch for which it holds.
    reports: BTreeMap<(TopicPartition, NodeId), (LeaderEpoch, BrokerEpoch, ReplicaLog)>,
    waiting_since: BTreeMap<TopicPartition, Instant>,
    /// The witnesses whose logs have lost against that of this leader epoch.
    overruled: BTreeMap<(TopicPartition, NodeId), LeaderEpoch>,
    due: Option<Instant>,
}

impl LogComparison {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Call when something has changed that the election of a leaderless partition depends on.
    pub(super) fn review_soon(&mut self) {
        self.due = Some(Instant::new(0));
    }

    /// The logs of the partition's online replicas, as far as they are reported.
    pub(super) fn logs_of(
        &self,
        rules: &PartitionRules<'_>,
        id: TopicPartition,
        state: &PartitionState,
    ) -> Vec<(NodeId, &ReplicaLog)> {
        let log_of = |replica: NodeId| {
            let (leader_epoch, broker_epoch, log) = self.reports.get(&(id, replica))?;
            let is_current = *leader_epoch == state.leader_epoch
                && rules.image.brokers.get(&replica)?.epoch == *broker_epoch;
            is_current.then_some((replica, log))
        };
        rules.online(state, &state.replicas).into_iter().filter_map(log_of).collect()
    }

    fn forget_outdated(&mut self, image: &Image) {
        let holds = |id, epoch| image.partition(id).is_some_and(|it| it.leader_epoch == epoch);
        self.reports.retain(|(id, _), (epoch, ..)| holds(*id, *epoch));
        self.overruled.retain(|(id, _), epoch| holds(*id, *epoch));
    }
}

impl PartitionRules<'_> {
    /// An online replica whose report is still to come.
    fn unreported(&self, state: &PartitionState, logs: &ReportedLogs<'_>) -> Option<NodeId> {
        let mut online = self.online(state, &state.replicas).into_iter();
        online.find(|it| self.reports_logs(*it) && logs.iter().all(|(replica, _)| replica != it))
    }

    /// Whether the election has the reports that it waits for. `None` if it waits for none.
    fn has_enough_logs(&self, state: &PartitionState, logs: &ReportedLogs<'_>) -> Option<bool> {
        let candidates = self.candidates(state).filter(|it| self.needs_logs(state, it))?;
        if candidates.group == CandidateGroup::DiskQuorum {
            return Some(self.unreported(state, logs).is_none() && are_enough(state, logs));
        }
        // A clean stop does not end an earlier doubt, which the witnesses stand for.
        let is_trusted = |replica: &NodeId| match state.witnesses() {
            [] => self.is_beyond_doubt(*replica, logs),
            _ => logs.iter().any(|(sender, log)| sender == replica && log.was_in_sync),
        };
        let needs_no_majority = self.settings.allows_unclean
            || candidates.group != CandidateGroup::LastLeader
                && candidates.replicas.iter().any(is_trusted);
        let has_majority = 2 * logs.len() > state.replicas.len();
        Some(self.unreported(state, logs).is_none() && (needs_no_majority || has_majority))
    }

    /// Elects an online replica of a leaderless partition on the operator's request.
    pub(super) fn elect_uncleanly(
        &self,
        state: &PartitionState,
        logs: &ReportedLogs<'_>,
    ) -> Result<PartitionState, ControlError> {
        let mut rules: PartitionRules<'_> = *self;
        rules.settings.allows_unclean = true;
        if rules.has_enough_logs(state, logs) == Some(false)
            && let Some(replica) = rules.unreported(state, logs)
        {
            return Err(ControlError::LogUnreported(replica));
        }
        rules.logs = Some(logs);
        Ok(rules.settle(state, state.clone()))
    }
}

impl ActiveController {
    /// Takes a replica's report of its log in `leader_epoch`. The caller must check the sender's
    /// broker epoch first.
    pub fn take_log(
        &mut self,
        id: TopicPartition,
        broker: NodeId,
        leader_epoch: LeaderEpoch,
        log: ReplicaLog,
    ) {
        let Ok((rules, state)) = self.partition(id) else { return };
        let Some(sender) = self.head().brokers.get(&broker) else { return };
        if state.leader_epoch != leader_epoch || !state.replicas.contains(&broker) {
            return;
        }
        if state.leader == NO_LEADER {
            let report = (leader_epoch, sender.epoch, log);
            if self.comparison.reports.get(&(id, broker)) != Some(&report) {
                self.comparison.reports.insert((id, broker), report);
                self.comparison.review_soon();
            }
            return;
        }
        if !state.witnesses().contains(&broker)
            || !rules.is_online(state, broker)
            || self.comparison.overruled.get(&(id, broker)) == Some(&leader_epoch)
        {
            return;
        }
        let deposed = PartitionState { in_sync_replicas: Vec::new(), ..state.clone() };
        let (leader, next) = (state.leader, rules.settle(state, deposed));
        if next.leader == NO_LEADER {
            self.events.push(Event::ClusterProblem(format!(
                "broker {leader} gives up {}: broker {broker} has records that it lacks",
                self.name_of(id)
            )));
            self.write_partition(id, &next);
        }
    }

    /// Stores the doubt about a broker that shuts down before its logs are compared. Its next
    /// registration does not show that this run began after a crash.
    pub(super) fn keep_doubts(&mut self, broker: NodeId) {
        let mut doubted = Vec::new();
        for topic in self.head().topics().filter(|_| self.defaults.has_witnesses) {
            let rules = PartitionRules::new(self.head(), topic, self.defaults);
            let waiting = topic.states().filter(|(_, state)| {
                state.leader == NO_LEADER
                    && state.eligible_leaders.contains(&broker)
                    && !rules.is_beyond_doubt(broker, &[])
            });
            doubted.extend(waiting.map(|(id, state)| (id, state.clone())));
        }
        for (id, mut state) in doubted {
            state.doubt_all_replicas();
            self.write_partition(id, &state);
        }
    }

    /// Runs the elections that have their reports, or have waited long enough.
    pub(super) fn tick_comparison(&mut self, now: Instant) {
        if self.comparison.due.is_none_or(|due| now < due) {
            return;
        }
        let (image, timeout) = (self.head.image(), self.settings.session_timeout);
        let (mut waiting, mut elected, mut overruled) = (BTreeMap::new(), Vec::new(), Vec::new());
        for topic in image.topics() {
            for (id, state) in topic.states().filter(|(_, it)| it.leader == NO_LEADER) {
                let mut rules = PartitionRules::new(image, topic, self.defaults);
                let logs = self.comparison.logs_of(&rules, id, state);
                let Some(has_enough) = rules.has_enough_logs(state, &logs) else { continue };
                let since = self.comparison.waiting_since.get(&id).copied().unwrap_or(now);
                if !has_enough && now < since.after(timeout) {
                    waiting.insert(id, since);
                    continue;
                }
                rules.logs = Some(&logs);
                let next = rules.settle(state, state.clone());
                let losers = logs.iter().filter(|(it, _)| next.witnesses().contains(it));
                overruled.extend(losers.map(|(replica, _)| ((id, *replica), next.leader_epoch)));
                elected.push((id, next));
            }
        }
        let begun = waiting.keys().filter(|id| !self.comparison.waiting_since.contains_key(id));
        let count = begun.count();
        if count > 0 {
            let text = format!("{count} partition(s) elect a leader once their logs are compared");
            self.events.push(Event::Cluster(text));
        }
        for (id, next) in elected {
            self.write_partition(id, &next);
        }
        self.comparison.overruled.extend(overruled);
        self.comparison.forget_outdated(self.head.image());
        self.comparison.due = waiting.values().min().map(|since| since.after(timeout));
        self.comparison.waiting_since = waiting;
    }
}
