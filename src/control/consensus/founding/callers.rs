//! Finds out that another cluster expects this node, as it does after the node's disk was emptied.
//!
//! A node that names no other controller has nobody to ask before it founds a cluster. But the nodes
//! of its earlier cluster keep calling its address, so it listens for a while, and refuses to found
//! if one does. If they were all away meanwhile, it has founded a second cluster. It then stops when
//! their quorum first calls it, and stores a file that keeps it from serving again.
//!
//! Only a node that is the only voter stops. A stray node must not end a quorum of several.

use crate::consensus::QuorumAction;
use crate::consensus::clock::QuorumClock;
use crate::consensus::layout::{EXPECTED_FILE, METADATA_DIRECTORY};
use crate::consensus::local::LocalReplica;
use crate::consensus::voters::ReplicaKey;
use crate::types::{Address, ClusterId, Instant};

use super::FoundingStep;

/// A request that only a node with a metadata log sends.
#[derive(Debug)]
pub(in crate::consensus) struct ClusterCall<'a> {
    pub(in crate::consensus) cluster_id: Option<&'a str>,
    pub(in crate::consensus) sender: i32,
    pub(in crate::consensus) kind: CallKind,
}

#[derive(Debug)]
pub(in crate::consensus) enum CallKind {
    /// A leader announces itself to this voter, with its address if it tells that.
    Leader(ReplicaKey, Option<Address>),
    /// A candidate asks for the vote of this voter.
    Candidate(ReplicaKey),
    /// A node fetches the continuation of its metadata log.
    Fetch,
}

impl ClusterCall<'_> {
    /// Whether the request is meant for a node with this id. Old versions name no voter.
    fn is_for(&self, own: ReplicaKey) -> bool {
        match self.kind {
            CallKind::Leader(voter, _) | CallKind::Candidate(voter) => {
                voter.node == own.node || voter.node.get() < 0
            }
            CallKind::Fetch => true,
        }
    }

    fn describe(&self) -> String {
        let cluster = self.cluster_id.and_then(ClusterId::parse);
        let cluster =
            cluster.map_or("an existing cluster".to_owned(), |id| format!("cluster {id}"));
        format!("node {} of {cluster} expects a controller at this address", self.sender)
    }

    fn join_option(&self) -> String {
        match &self.kind {
            CallKind::Leader(_, Some(address)) => format!("--join {address}"),
            _ => "--join and the address of another controller".to_owned(),
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::consensus) struct CallerWatch {
    listens_until: Option<Instant>,
    /// Why this node must not found a cluster alone.
    objection: Option<String>,
    /// Why this node must stop, once [`EXPECTED_FILE`] is durable.
    pub(in crate::consensus) stop_reason: Option<String>,
}

impl CallerWatch {
    /// Notes a request that arrives while this node has no metadata log.
    pub(in crate::consensus) fn called_while_empty(
        &mut self,
        own: &LocalReplica,
        call: &ClusterCall<'_>,
    ) {
        if call.is_for(own.key) {
            self.objection = Some(format!(
                "{} is empty, but {}, so this node founds no second cluster. To rejoin, start it \
                 with {}. If it was the only controller, restore its directory, or run `millstream \
                 cluster recover` on a broker. To found a new cluster, stop the old one's nodes first",
                own.root,
                call.describe(),
                call.join_option()
            ));
        }
    }

    /// Decides for a node that would found a cluster without having asked any other node.
    pub(super) fn found_alone(
        &mut self,
        own: &LocalReplica,
        clock: &mut QuorumClock,
    ) -> FoundingStep {
        if let Some(objection) = self.objection.take() {
            return FoundingStep::Fail(objection);
        }
        // No node can know a port that the system has just chosen.
        let listeners = &own.settings.controller_listeners;
        let is_unknown = !listeners.is_empty() && listeners.iter().all(|it| it.endpoint.port == 0);
        let (wait, is_first) = (own.settings.founding_wait, self.listens_until.is_none());
        if is_unknown || clock.is_due(*self.listens_until.get_or_insert(clock.now().after(wait))) {
            return FoundingStep::Found;
        }
        FoundingStep::Ask(Vec::from_iter(is_first.then(|| {
            QuorumAction::Inform(format!(
                "{} is empty: this node founds a cluster unless an existing one calls it within \
                 {wait:?}",
                own.root
            ))
        })))
    }

    /// Judges a request that arrives while this node leads as the only voter.
    pub(in crate::consensus) fn called_while_alone(
        &mut self,
        own: &LocalReplica,
        is_recovered: bool,
        call: &ClusterCall<'_>,
    ) -> Option<QuorumAction> {
        let is_stranger = call.cluster_id.is_some_and(|id| ClusterId::parse(id) != own.cluster_id);
        let is_expected = match call.kind {
            // With `CLUSTER_ID`, both clusters have one id, and only the directory ids differ. The
            // leader of a quorum that a recovery has replaced stops by itself.
            CallKind::Leader(voter, _) => {
                voter.node == own.key.node
                    && (is_stranger || !voter.names(own.key) && !is_recovered)
            }
            CallKind::Candidate(voter) => voter.node == own.key.node && is_stranger,
            CallKind::Fetch => false,
        };
        if !is_expected || self.stop_reason.is_some() {
            return None;
        }
        self.stop_reason = Some(second_cluster(own, &call.describe(), &call.join_option()));
        Some(QuorumAction::SetFlag(EXPECTED_FILE, true))
    }
}

/// The error message of a node that starts with [`EXPECTED_FILE`].
pub(in crate::consensus) fn was_expected(own: &LocalReplica) -> String {
    second_cluster(own, "another quorum has called this node as one of its voters", "--join")
}

fn second_cluster(own: &LocalReplica, evidence: &str, join_option: &str) -> String {
    format!(
        "{evidence}, but {} holds a cluster of its own, so this node does not serve. To rejoin, \
         start it with an empty directory and {join_option}; the records written here are not in \
         that cluster. To keep this cluster, stop the other one's nodes and delete {}",
        own.root,
        own.root.join(METADATA_DIRECTORY).join(EXPECTED_FILE)
    )
}
