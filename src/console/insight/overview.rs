//! Collects the state of nodes, partitions and moves.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;

use super::copy_meter::CopyMeter;
use super::stalls;
use crate::client::configs::in_sync_minimums;
use crate::client::groups::NamedPartition;
use crate::client::log_directories::LogDirectory;
use crate::client::nodes::{self, ClusterStatus, MissingEvidence, NodeStatus};
use crate::client::quorum::QuorumReplica;
use crate::client::reassignments::{self, ReplicaMove};
use crate::client::visibility::{self, ListGap};
use crate::client::{
    ClientError, Cluster, OWN_ADDRESS, PartitionInfo, TopicInfo, shared_addresses,
};
use crate::migration::Obstacle;
use crate::types::ColdSort as _;

pub const FREE_SPACE: &str =
    "free space on its disk, lower the retention of topics, or move partitions away";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// A partition's health problem, ordered from most to least severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ailment {
    Offline,
    BelowMinInSync,
    UnderReplicated,
}

impl Ailment {
    pub fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinInSync => "below min.insync.replicas",
            Self::UnderReplicated => "under-replicated",
        }
    }
}

pub struct NodeProblem {
    /// The name of the check in `cluster doctor`.
    pub subject: &'static str,
    pub problem: String,
    pub remedy: Remedy,
}

pub enum Remedy {
    /// Start this node, which is down.
    Start(i32),
    Steps(String),
}

impl NodeProblem {
    fn new(subject: &'static str, problem: String, remedy: &str) -> Self {
        Self { subject, problem, remedy: Remedy::Steps(remedy.to_owned()) }
    }
}

/// Snapshot of a cluster's state.
#[derive(Default)]
pub struct Overview {
    pub status: ClusterStatus,
    pub partitions: BTreeMap<NamedPartition, PartitionInfo>,
    /// Set if ACLs may have filtered the nodes or the partitions. No verdict is then good.
    pub gap: Option<ListGap>,
    internal_topics: BTreeSet<String>,
    /// `min.insync.replicas` by topic.
    pub minimums: BTreeMap<String, usize>,
    /// Unhealthy partitions, the most severe first.
    pub ailing: Vec<(Ailment, NamedPartition)>,
    pub moves: Vec<ReplicaMove>,
    /// The error if the controller has not listed the moves.
    pub unlisted_moves: Option<String>,
    /// Copied and total bytes of each entry in `moves`. Empty if a broker did not report sizes.
    pub sizes: Vec<(u64, u64)>,
    pub meter: CopyMeter,
    /// The reasons why some of the moves cannot end.
    pub stalls: Vec<Obstacle>,
}

impl Overview {
    /// The state of a cluster without moves.
    pub fn new(
        status: ClusterStatus,
        topics: Vec<TopicInfo>,
        minimums: BTreeMap<String, usize>,
    ) -> Self {
        let internal = topics.iter().filter(|topic| topic.is_internal);
        Self {
            status,
            internal_topics: internal.map(|topic| topic.name.clone()).collect(),
            partitions: by_name(topics),
            minimums,
            ..Self::default()
        }
    }

    /// # Errors
    ///
    /// Fails if no broker responds.
    pub fn gather(cluster: &mut Cluster, meter: CopyMeter) -> Result<Self, ClientError> {
        // `node_problems` reports shared addresses, so suppress the client's own warning.
        cluster.set_warns_of_shared_address(false);
        let status = nodes::status(cluster)?;
        let (topics, gap) = (cluster.topics()?, visibility::topic_gap(cluster)?);
        let (minimums, moves) = nodes::briefly(cluster, |cluster| {
            let minimums = in_sync_minimums(cluster, &topics).unwrap_or_default();
            (minimums, status.controller.map_or(Ok(Vec::new()), |_| reassignments::list(cluster)))
        });
        let error =
            moves.as_ref().err().filter(|it| !matches!(it, ClientError::Unsupported { .. }));
        let (unlisted_moves, moves) = (error.map(ClientError::cause), moves.unwrap_or_default());
        let mut overview =
            Self { gap, moves, unlisted_moves, meter, ..Self::new(status, topics, minimums) };
        let internal = &overview.internal_topics;
        overview.moves.cold_sort_by_key(|it| internal.contains(&it.partition.0));
        overview.ailing = overview.ailing_among(&overview.partitions);
        overview.measure(cluster);
        Ok(overview)
    }

    /// Returns the unhealthy partitions among `partitions`, the most severe first. A replica on a
    /// node that is down counts as neither leader nor in sync, even if the controller has not
    /// updated the metadata yet.
    pub fn ailing_among(
        &self,
        partitions: &BTreeMap<NamedPartition, PartitionInfo>,
    ) -> Vec<(Ailment, NamedPartition)> {
        let down = self.down_nodes();
        let moves: BTreeMap<_, _> = self.moves.iter().map(|it| (&it.partition, it)).collect();
        let ailing = partitions.iter().filter_map(|(name, info)| {
            // As in Kafka, a new replica that a reassignment is still filling is not counted as
            // missing.
            let replicas = moves.get(name).map_or(info.replicas.len(), |it| it.from.len());
            let minimum = self.minimums.get(&name.0).copied().unwrap_or(1);
            let ailment = match info.in_sync_replicas.iter().filter(|it| !down.contains(it)).count()
            {
                _ if info.leader < 0 || down.contains(&info.leader) => Ailment::Offline,
                in_sync if in_sync < minimum.min(info.replicas.len()) => Ailment::BelowMinInSync,
                in_sync if in_sync >= replicas => return None,
                _ => Ailment::UnderReplicated,
            };
            Some((ailment, name.clone()))
        });
        let mut ailing: Vec<_> = ailing.collect();
        ailing.cold_sort();
        ailing
    }

    pub fn down_nodes(&self) -> BTreeSet<i32> {
        self.status.nodes.iter().filter(|node| node.details.is_err()).map(|node| node.id).collect()
    }

    pub fn is_internal(&self, topic: &str) -> bool {
        self.internal_topics.contains(topic)
    }

    /// The reasons why this snapshot cannot show that the cluster is well.
    pub fn doubts(&self) -> Vec<MissingEvidence> {
        let doubt = |reason, is_denial| MissingEvidence { reason, is_denial };
        let gap = self.gap.map(|gap| doubt(format!("the whole cluster, since {gap}"), true));
        // That gap names the permission which all of these denials lack.
        let is_explained = self.gap == Some(ListGap::NoClusterAccess);
        let withheld = self.status.doubts.iter().filter(|it| !(it.is_denial && is_explained));
        let forming = self.missing_member().filter(|_| self.is_new());
        let forming = forming.map(|it| doubt(format!("the cluster is still forming: {it}"), false));
        gap.into_iter().chain(withheld.cloned()).chain(forming).collect()
    }

    /// In an established cluster, a missing member may have been removed on purpose.
    pub fn is_new(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Describes a sign that a node has yet to join. The metadata has no trace of such a node.
    pub fn missing_member(&self) -> Option<String> {
        let voters = self.status.quorum.as_ref()?.voters.len();
        let brokers = self.status.nodes.iter().filter(|node| node.is_broker);
        let running = || brokers.clone().filter_map(|it| Some((it.id, it.details.as_ref().ok()?)));
        // Beside Kafka, or without `controller.quorum.auto.join.enable`, controllers stay observers.
        if running().any(|(_, it)| it.expected_voters.is_none()) {
            return None;
        }
        let controllers = running().filter(|(_, it)| it.has_controller_role == Some(true));
        let waiting = controllers.map(|(id, _)| id).filter(|id| self.voter(*id).is_none());
        if let Some(id) = waiting.chain(self.bare_observers()).next() {
            return Some(format!("node {id} runs, but has not joined in all its roles"));
        }
        let (listed, id) =
            running().filter_map(|(id, it)| Some((it.expected_voters?, id))).max()?;
        (listed > voters).then(|| {
            format!(
                "the settings of node {id} name {listed} controllers, but the quorum has {voters}; \
                 start the others, or correct the settings"
            )
        })
    }

    /// Describes each node problem and the gap, with the cause or remedy.
    pub fn node_problems(&self) -> Vec<String> {
        let line = |NodeProblem { problem, remedy, .. }| match remedy {
            Remedy::Steps(remedy) => format!("{problem}: {remedy}"),
            Remedy::Start(_) => problem,
        };
        let gap = self.gap.map(|gap| format!("the cluster cannot be judged, since {gap}"));
        gap.into_iter().chain(self.each_node_problem().into_iter().map(line)).collect()
    }

    pub fn each_node_problem(&self) -> Vec<NodeProblem> {
        let nodes = &self.status.nodes;
        let running = nodes.iter().filter(|node| node.is_broker && !node.is_fenced);
        let shared =
            shared_addresses(&running.map(|node| (node.id, node.address.clone())).collect());
        let shared = shared.into_iter().map(|it| NodeProblem::new("listeners", it, OWN_ADDRESS));
        let mut problems: Vec<NodeProblem> = shared.collect();
        for NodeStatus { id, details, .. } in nodes {
            match details {
                Ok(details) => problems.extend(details.directories.iter().filter_map(disk_problem)),
                Err(error) => {
                    let problem = format!("node {id} is down: {error}");
                    problems.push(NodeProblem {
                        subject: "nodes",
                        problem,
                        remedy: Remedy::Start(*id),
                    });
                }
            }
        }
        problems.extend(self.lost_voters().map(|node| {
            NodeProblem::new(
                "quorum",
                format!("node {node} cannot vote, since the voters have it with another disk"),
                &format!(
                    "run `millstream cluster remove-voter {node}`, then `millstream cluster \
                     add-voter {node}`"
                ),
            )
        }));
        let former = nodes.iter().filter(|node| self.is_former_controller(node));
        problems.extend(former.map(|NodeStatus { id, .. }| {
            NodeProblem::new(
                "quorum",
                format!(
                    "node {id} cannot vote, since its process.roles has no controller, but the \
                     quorum still counts it"
                ),
                &format!("run `millstream cluster remove-voter {id}`, or give it the role back"),
            )
        }));
        problems
    }

    /// Returns true if the node is still listed as a voter but runs without the controller role.
    fn is_former_controller(&self, node: &NodeStatus) -> bool {
        self.voter(node.id).is_some()
            && self.status.controller != Some(node.id)
            && node.details.as_ref().is_ok_and(|it| it.has_controller_role == Some(false))
    }

    /// Returns true if the node is listed as a voter and is able to vote while it runs.
    pub fn votes(&self, node: &NodeStatus) -> bool {
        self.voter(node.id).is_some()
            && !self.is_former_controller(node)
            && self.lost_voters().all(|lost| lost != node.id)
    }

    /// Returns the running brokers whose online log directories are all cordoned.
    pub fn cordoned_brokers(&self) -> impl Iterator<Item = i32> {
        let is_cordoned = |node: &&NodeStatus| {
            let all = node.details.iter().flat_map(|details| &details.directories);
            let mut online = all.filter(|it| it.is_online).peekable();
            online.peek().is_some() && online.all(|it| it.is_cordoned)
        };
        self.status.nodes.iter().filter(is_cordoned).map(|node| node.id)
    }

    pub fn brokers_in_maintenance(&self) -> impl Iterator<Item = i32> {
        let has_maintenance =
            |node: &&NodeStatus| node.details.as_ref().is_ok_and(|it| it.is_in_maintenance);
        self.status.nodes.iter().filter(has_maintenance).map(|node| node.id)
    }

    /// Updates the progress of the reassignments.
    pub fn measure(&mut self, cluster: &Cluster) {
        if !self.moves.is_empty() {
            let sizes = reassignments::copied_bytes(&mut nodes::impatient(cluster), &self.moves);
            self.sizes = sizes.unwrap_or_default();
        }
        self.meter.measure(&self.moves, &self.sizes);
        if !self.moves.is_empty() {
            let reasons = stalls::reasons(cluster, &self.status, &self.moves, &self.meter);
            self.stalls = reasons.unwrap_or_default();
        }
    }

    /// Takes a second sample of the reassignments, which their rate needs.
    pub fn measure_again(&mut self, cluster: &Cluster) {
        if !self.moves.is_empty() {
            thread::sleep(SAMPLE_INTERVAL);
            self.measure(cluster);
        }
    }

    /// Counts the partitions with this ailment or a more severe one.
    pub fn count(&self, ailment: Ailment) -> usize {
        self.ailing.partition_point(|(worst, _)| *worst <= ailment)
    }

    /// Formats the partition count of each ailment as one line.
    pub fn counts(&self) -> String {
        [Ailment::UnderReplicated, Ailment::BelowMinInSync, Ailment::Offline]
            .map(|ailment| format!("{} {}", self.count(ailment), ailment.name()))
            .join(", ")
    }

    pub fn is_available(&self) -> bool {
        self.status.controller.is_some()
            && self.status.nodes.iter().all(|node| node.details.is_ok())
            && self.count(Ailment::Offline) == 0
            && self.lost_voters().next().is_none()
    }

    /// Returns the voters that can no longer vote because their disk was replaced. Such a node has
    /// a new directory id, so the quorum lists it as an observer.
    pub fn lost_voters(&self) -> impl Iterator<Item = i32> {
        self.status.quorum.iter().flat_map(|quorum| {
            let silent = quorum.voters.iter().filter(|voter| !voter.is_running());
            silent.map(|voter| voter.node).filter(|node| quorum.observer(*node).is_some())
        })
    }

    /// Returns the nodes that follow the metadata log but are neither brokers nor voters.
    pub fn bare_observers(&self) -> impl Iterator<Item = i32> {
        let observers = self.status.quorum.iter().flat_map(|quorum| &quorum.observers);
        let running = observers.filter(|it| it.is_running()).map(|it| it.node);
        running.filter(|id| self.status.nodes.iter().all(|node| node.id != *id))
    }

    pub fn single_replica_topics(&self) -> BTreeSet<&str> {
        let single = self.partitions.iter().filter(|(_, info)| info.replicas.len() == 1);
        single.map(|((topic, _), _)| topic.as_str()).collect()
    }

    pub fn leaders(&self, node: i32) -> usize {
        self.partitions.values().filter(|info| info.leader == node).count()
    }

    pub fn replicas(&self, node: i32) -> usize {
        self.partitions.values().filter(|info| info.replicas.contains(&node)).count()
    }

    pub fn voter(&self, node: i32) -> Option<&QuorumReplica> {
        self.status.quorum.as_ref()?.voter(node)
    }

    pub fn roles(&self, node: &NodeStatus) -> Vec<&'static str> {
        let told = node.details.as_ref().ok().and_then(|details| details.has_controller_role);
        let is_controller =
            told == Some(true) || self.voter(node.id).is_some() && !self.is_former_controller(node);
        let roles = [node.is_broker.then_some("broker"), is_controller.then_some("controller")];
        roles.into_iter().flatten().collect()
    }
}

pub fn by_name(topics: Vec<TopicInfo>) -> BTreeMap<NamedPartition, PartitionInfo> {
    let named = |TopicInfo { name, partitions, .. }| {
        partitions.into_iter().map(move |info: PartitionInfo| ((name.clone(), info.index), info))
    };
    topics.into_iter().flat_map(named).collect()
}

fn disk_problem(directory: &LogDirectory) -> Option<NodeProblem> {
    let LogDirectory { node, path, .. } = directory;
    let (state, remedy) = if !directory.is_online {
        (
            "offline",
            "its disk is missing or has failed, and the node's log says how to bring it back",
        )
    } else if directory.is_full() {
        ("full and takes no records", FREE_SPACE)
    } else {
        return None;
    };
    let problem = format!("log directory {path} of node {node} is {state}");
    Some(NodeProblem::new("disks", problem, remedy))
}
