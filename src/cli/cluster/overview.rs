//! Gathers what `cluster status` shows.

use std::collections::{BTreeMap, BTreeSet};

use crate::cli::moves::{CopyMeter, by_name};
use crate::client::configs::in_sync_minimums;
use crate::client::groups::NamedPartition;
use crate::client::nodes::{self, ClusterStatus, NodeStatus};
use crate::client::quorum::QuorumReplica;
use crate::client::reassignments::{self, ReplicaMove};
use crate::client::{ClientError, Cluster, PartitionInfo};

/// What is wrong with a partition, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Ailment {
    Offline,
    BelowMinInSync,
    UnderReplicated,
}

impl Ailment {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinInSync => "below min.insync.replicas",
            Self::UnderReplicated => "under-replicated",
        }
    }
}

/// A cluster at one moment.
pub(super) struct Overview {
    pub(super) status: ClusterStatus,
    pub(super) partitions: BTreeMap<NamedPartition, PartitionInfo>,
    /// Sorted.
    pub(super) ailing: Vec<(Ailment, NamedPartition)>,
    pub(super) moves: Vec<ReplicaMove>,
    /// The bytes that each move has copied and needs; empty if a broker did not tell.
    pub(super) sizes: Vec<(u64, u64)>,
    pub(super) meter: CopyMeter,
}

impl Overview {
    pub(super) fn gather(cluster: &mut Cluster, meter: CopyMeter) -> Result<Self, ClientError> {
        let status = nodes::status(cluster)?;
        let topics = cluster.topics()?;
        let cluster = &mut nodes::impatient(cluster);
        let minimums = in_sync_minimums(cluster, &topics).unwrap_or_default();
        let moves = status.controller.and_then(|_| reassignments::list(cluster).ok());
        let (moves, partitions) = (moves.unwrap_or_default(), by_name(topics));
        let before: BTreeMap<_, _> =
            moves.iter().map(|it| (&it.partition, it.from.len())).collect();
        let ailing = partitions.iter().filter_map(|(name, info)| {
            // As in Kafka, a replica that a move is still copying is not missing.
            let replicas = before.get(name).copied().unwrap_or(info.replicas.len());
            let minimum = minimums.get(&name.0).copied().unwrap_or(1);
            let ailment = match info.in_sync_replicas.len() {
                _ if info.leader < 0 => Ailment::Offline,
                in_sync if in_sync < minimum.min(info.replicas.len()) => Ailment::BelowMinInSync,
                in_sync if in_sync >= replicas => return None,
                _ => Ailment::UnderReplicated,
            };
            Some((ailment, name.clone()))
        });
        let mut ailing: Vec<_> = ailing.collect();
        ailing.sort();
        let mut overview = Self { status, partitions, ailing, moves, sizes: Vec::new(), meter };
        overview.measure(cluster);
        Ok(overview)
    }

    /// Asks how far the moves are.
    pub(super) fn measure(&mut self, cluster: &Cluster) {
        if !self.moves.is_empty() {
            let sizes = reassignments::copied_bytes(&mut nodes::impatient(cluster), &self.moves);
            self.sizes = sizes.unwrap_or_default();
        }
        self.meter.measure(&self.sizes);
    }

    /// The partitions with this ailment or a worse one.
    pub(super) fn count(&self, ailment: Ailment) -> usize {
        self.ailing.partition_point(|(worst, _)| *worst <= ailment)
    }

    pub(super) fn is_available(&self) -> bool {
        self.status.controller.is_some()
            && self.status.nodes.iter().all(|node| node.details.is_ok())
            && self.count(Ailment::Offline) == 0
            && self.lost_voters().next().is_none()
    }

    /// Nodes that run on another directory than the one that the quorum has among its voters.
    pub(super) fn lost_voters(&self) -> impl Iterator<Item = i32> {
        self.status.quorum.iter().flat_map(|quorum| {
            let silent = quorum.voters.iter().filter(|voter| !voter.is_running());
            silent.map(|voter| voter.node).filter(|node| quorum.observer(*node).is_some())
        })
    }

    /// Nodes that follow the metadata log, and are neither brokers nor voters.
    pub(super) fn bare_observers(&self) -> impl Iterator<Item = i32> {
        let observers = self.status.quorum.iter().flat_map(|quorum| &quorum.observers);
        let running = observers.filter(|it| it.is_running()).map(|it| it.node);
        running.filter(|id| self.status.nodes.iter().all(|node| node.id != *id))
    }

    pub(super) fn single_replica_topics(&self) -> BTreeSet<&str> {
        let single = self.partitions.iter().filter(|(_, info)| info.replicas.len() == 1);
        single.map(|((topic, _), _)| topic.as_str()).collect()
    }

    pub(super) fn leaders(&self, node: i32) -> usize {
        self.partitions.values().filter(|info| info.leader == node).count()
    }

    pub(super) fn replicas(&self, node: i32) -> usize {
        self.partitions.values().filter(|info| info.replicas.contains(&node)).count()
    }

    pub(super) fn voter(&self, node: i32) -> Option<&QuorumReplica> {
        self.status.quorum.as_ref()?.voter(node)
    }

    pub(super) fn roles(&self, node: &NodeStatus) -> Vec<&'static str> {
        let is_controller = self.voter(node.id).is_some()
            || node.details.as_ref().is_ok_and(|details| details.has_controller_role);
        let roles = [node.is_broker.then_some("broker"), is_controller.then_some("controller")];
        roles.into_iter().flatten().collect()
    }
}
