//! Partition changes, either requested or caused by a change of brokers or settings.

use super::election::PartitionRules;
use super::{ActiveController, ControlError};
use crate::controller::maintenance::is_in_maintenance;
use crate::metadata::{DiskQuorumChange, NO_LEADER, PartitionState};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{BrokerEpoch, LeaderEpoch, NodeId, TopicPartition};

/// Maximum preferred leader elections per round, as in Kafka. Limits the number of partitions whose
/// clients must find a new leader at the same time.
const PREFERRED_ELECTIONS_MAX: usize = 1000;

/// A partition leader's request to change the in-sync replicas. A leader may leave itself out, to
/// hand the partition over to one of the others; Kafka's own controller rejects that.
#[derive(Clone, Debug)]
pub struct InSyncProposal {
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// The proposed replicas, each with the broker epoch of its last fetch, or -1 (KIP-903).
    pub members: Vec<(NodeId, BrokerEpoch)>,
    pub is_recovering: bool,
    pub disk_quorum: DiskQuorumChange,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionKind {
    Preferred,
    Unclean,
}

impl InSyncProposal {
    fn check(&self, state: &PartitionState, members: &[NodeId]) -> Result<(), ControlError> {
        let replicas = state.replicas.iter().filter(|replica| members.contains(replica));
        let may_succeed =
            !members.is_empty() && members.iter().all(|it| state.in_sync_replicas.contains(it));
        let is_valid = replicas.count() == members.len()
            && (members.contains(&self.leader) || may_succeed)
            && (members.contains(&self.leader) || self.disk_quorum != DiskQuorumChange::Open)
            && (!self.is_recovering || state.is_recovering && members.len() == 1);
        let is_stale = self.partition_epoch < state.partition_epoch;
        if self.leader_epoch > state.leader_epoch || self.partition_epoch > state.partition_epoch {
            Err(ControlError::NotController)
        } else if self.leader_epoch < state.leader_epoch {
            Err(ControlError::StaleLeaderEpoch)
        } else if self.leader != state.leader {
            Err(ControlError::InvalidRequest("the sender does not lead the partition"))
        } else if is_stale && !planted(Bug::ControllerIgnoresPartitionEpoch) {
            Err(ControlError::StalePartitionEpoch)
        } else if !is_valid {
            Err(ControlError::InvalidRequest("the partition cannot have these in-sync replicas"))
        } else {
            Ok(())
        }
    }
}

impl ActiveController {
    pub(super) fn partition(
        &self,
        id: TopicPartition,
    ) -> Result<(PartitionRules<'_>, &PartitionState), ControlError> {
        let image = self.head();
        let topic = image.topic(id.topic).ok_or(ControlError::UnknownTopicId)?;
        let state = image.partition(id).ok_or(ControlError::UnknownPartition)?;
        Ok((PartitionRules::new(image, topic, self.defaults), state))
    }

    pub(super) fn name_of(&self, id: TopicPartition) -> String {
        format!("{}-{}", self.head().topic(id.topic).map_or("", |it| &it.name), id.partition)
    }

    /// Writes a state produced by `settle`, unless it equals the current state.
    pub(super) fn write_partition(&mut self, id: TopicPartition, next: &PartitionState) {
        let before = self.head.image().partition(id).expect("the state was made from it");
        if [before, next].iter().any(|it| it.leader == NO_LEADER) {
            self.comparison.review_soon();
        }
        if before == next {
            return;
        }
        if next.is_recovering && !before.is_recovering && next.replicas.len() > 1 {
            self.events.push(Event::ClusterProblem(format!(
                "unclean election: broker {} leads {} and may lack acknowledged records",
                next.leader,
                self.name_of(id)
            )));
        }
        let change = self.encoder().partition_change(id, before, next);
        self.write(self.cut_of_election(id, before, next).into_iter().chain([change]).collect());
    }

    /// Updates the leaders and in-sync replicas of all partitions to match the current brokers and
    /// settings. `lossy` names a broker that may have lost committed records.
    pub(super) fn settle_partitions(&mut self, lossy: Option<NodeId>) {
        let image = self.head();
        let (mut changes, mut offline) = (Vec::new(), Vec::new());
        for topic in image.topics() {
            let mut rules = PartitionRules::new(image, topic, self.defaults);
            rules.lossy = lossy;
            for (id, state) in topic.states().filter(|(_, state)| rules.may_change(state)) {
                let next = rules.settle(state, state.clone());
                if next.leader == NO_LEADER && state.leader != NO_LEADER {
                    offline.push(id);
                }
                changes.push((id, next));
            }
        }
        for (id, next) in changes {
            self.write_partition(id, &next);
        }
        if let Some(first) = offline.first() {
            self.events.push(Event::Cluster(format!(
                "{} partition(s), such as {}, have no leader until an in-sync replica is back",
                offline.len(),
                self.name_of(*first)
            )));
        }
    }

    /// Changes the in-sync replicas and returns the new state. The caller must check the sender's
    /// broker epoch first.
    ///
    /// # Errors
    ///
    /// The proposal is stale or invalid, and the replicas are unchanged. The exception is
    /// [`ControlError::NewLeaderElected`], which means that the change was applied.
    pub fn alter_in_sync(
        &mut self,
        id: TopicPartition,
        proposal: &InSyncProposal,
    ) -> Result<&PartitionState, ControlError> {
        let (mut rules, state) = self.partition(id)?;
        let in_sync_replicas: Vec<NodeId> = proposal.members.iter().map(|(id, _)| *id).collect();
        proposal.check(state, &in_sync_replicas)?;
        for (member, epoch) in &proposal.members {
            let is_current = epoch.get() == -1
                || self.check_epoch(*member, *epoch).is_ok()
                || planted(Bug::ControllerIgnoresReplicaEpoch);
            let is_online = rules.is_online(state, *member) || planted(Bug::ControllerAdmitsFenced);
            if !is_current || !is_online {
                // The leader will stop waiting for a new member. An earlier copy of its request may
                // still be on the way, so raise the partition epoch to make that one stale.
                // Kafka's brokers get what their own controller would do.
                let adds = in_sync_replicas.iter().any(|it| !state.in_sync_replicas.contains(it));
                if adds && rules.reports_logs(proposal.leader) {
                    self.write(vec![self.encoder().partition_change(id, state, state)]);
                }
                return Err(ControlError::IneligibleReplica);
            }
        }
        let is_recovering = proposal.is_recovering;
        let disk_quorum = proposal.disk_quorum.applied(&state.disk_quorum, &in_sync_replicas);
        let mut next =
            PartitionState { in_sync_replicas, is_recovering, disk_quorum, ..state.clone() };
        let in_sync_min = rules.settings.in_sync_min.min(state.replicas.len());
        if !next.in_sync_replicas.contains(&state.leader)
            && next.in_sync_replicas.len() < in_sync_min
        {
            // Hand over, but keep the old ISR: the proposed one is too small for the high watermark
            // to advance.
            next.leader = next.in_sync_replicas[0];
            next.in_sync_replicas.clone_from(&state.in_sync_replicas);
        }
        rules.is_proposed = true;
        let next = rules.settle(state, next);
        self.write_partition(id, &next);
        let state = self.head().partition(id).filter(|state| state.leader == proposal.leader);
        state.ok_or(ControlError::NewLeaderElected)
    }

    /// Runs a requested leader election.
    ///
    /// # Errors
    ///
    /// The partition is unknown, needs no election, or has no suitable replica.
    pub fn elect(&mut self, id: TopicPartition, kind: ElectionKind) -> Result<(), ControlError> {
        let (rules, state) = self.partition(id)?;
        let preferred = rules.preferred(state);
        let next = match kind {
            ElectionKind::Preferred if state.leader != preferred => {
                if state.leader == NO_LEADER
                    || !state.in_sync_replicas.contains(&preferred)
                    || !rules.is_online(state, preferred)
                {
                    return Err(ControlError::PreferredUnavailable);
                }
                rules.settle(state, PartitionState { leader: preferred, ..state.clone() })
            }
            ElectionKind::Unclean if state.leader == NO_LEADER => {
                let next = self.with_empty_replicas(&rules, id, state);
                rules.elect_uncleanly(&next, &self.comparison.logs_of(&rules, id, &next))?
            }
            _ => return Err(ControlError::ElectionNotNeeded),
        };
        if next.leader == NO_LEADER {
            return Err(ControlError::NoReplicaAvailable);
        }
        self.write_partition(id, &next);
        Ok(())
    }

    /// Runs one round of preferred leader elections. Returns false if another round may be needed.
    pub(super) fn rebalance(&mut self) -> bool {
        let all = self.head().topics().flat_map(|topic| topic.states());
        let brokers = self.head().brokers.keys().copied();
        let in_maintenance: Vec<NodeId> =
            brokers.filter(|it| is_in_maintenance(self.head(), *it)).collect();
        let displaced = all.filter(|(_, state)| {
            state.replicas.first() != Some(&state.leader) || in_maintenance.contains(&state.leader)
        });
        let displaced: Vec<TopicPartition> = displaced.map(|(id, _)| id).collect();
        let elected =
            displaced.into_iter().filter(|id| self.elect(*id, ElectionKind::Preferred).is_ok());
        let count = elected.take(PREFERRED_ELECTIONS_MAX).count();
        if count > 0 {
            self.events.push(Event::Cluster(format!("elected {count} preferred leader(s)")));
        }
        count < PREFERRED_ELECTIONS_MAX
    }
}
