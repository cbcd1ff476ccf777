//! DescribeQuorum, and DescribeCluster on the controller listener (KIP-919).

use super::layout::METADATA_TOPIC;
use super::leader::{OBSERVER_TIMEOUT, QuorumLeadership};
use super::requests::{QuorumRequest, metadata_partition};
use super::voters::{ReplicaKey, wire_endpoints};
use super::{Quorum, QuorumPhase};
use crate::config::Endpoint;
use crate::protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionQuorum, ReplicaState,
    TopicQuorum,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::{ColdSort as _, Instant, NodeId};

const BROKER_ENDPOINTS: i8 = 1;
pub(super) const CONTROLLER_ENDPOINTS: i8 = 2;

impl Quorum {
    fn replica_state(&self, leadership: &QuorumLeadership, key: ReplicaKey) -> ReplicaState {
        let now = self.clock.now();
        let (end, heard_at, caught_up_at) = match leadership.replicas.get(&key) {
            _ if key.names(self.own.key) => (Some(self.log.end()), Some(now), Some(now)),
            Some(replica) => (replica.end, Some(replica.heard_at), replica.caught_up_at),
            None => (None, None, None),
        };
        let timestamp =
            |at: Instant| self.clock.timestamp().get() - now.since(at).as_millis() as i64;
        ReplicaState {
            replica_id: key.node.get(),
            replica_directory_id: key.directory,
            log_end_offset: end.unwrap_or(-1),
            last_fetch_timestamp: heard_at.map_or(-1, timestamp),
            last_caught_up_timestamp: caught_up_at.map_or(-1, timestamp),
        }
    }

    /// The states of the voters and of the observers.
    fn replica_states(&self, leadership: &QuorumLeadership) -> [Vec<ReplicaState>; 2] {
        let observers = (leadership.replicas.iter())
            .filter(|(_, replica)| self.clock.now().since(replica.heard_at) < OBSERVER_TIMEOUT)
            .map(|(key, _)| *key)
            .chain([self.own.key])
            .filter(|key| !self.voters().contains(*key));
        let state = |key| self.replica_state(leadership, key);
        [self.voters().keys().map(state).collect(), observers.map(state).collect()]
    }

    pub(super) fn describe_quorum(
        &mut self,
        to: QuorumRequest,
        request: &DescribeQuorumRequest<'_>,
    ) {
        let leadership = (metadata_partition!(request).ok_or(ErrorCode::UnknownTopicOrPartition))
            .and(self.leadership().ok_or(ErrorCode::NotLeaderOrFollower));
        let [voters, observers] =
            leadership.map(|own| self.replica_states(own)).unwrap_or_default();
        let partitions = [PartitionQuorum {
            partition_index: 0,
            error_code: leadership.err().map_or(0, ErrorCode::code),
            error_message: leadership.err().map(ErrorCode::meaning),
            leader_id: self.leader_id(),
            leader_epoch: self.election.epoch,
            high_watermark: leadership.ok().and_then(|own| own.high_watermark).unwrap_or(-1),
            current_voters: Array::new(&voters),
            observers: Array::new(&observers),
        }];
        let topics = [TopicQuorum { topic_name: METADATA_TOPIC, partitions: (&partitions).into() }];
        let entries = self.voters().clone();
        let listeners: Vec<_> =
            entries.iter().map(|voter| wire_endpoints!(Listener, voter.endpoints)).collect();
        let nodes: Vec<_> = (entries.keys().zip(&listeners))
            .map(|(key, listeners)| Node { node_id: key.node.get(), listeners: listeners.into() })
            .collect();
        let (topics, nodes) = (Array::new(&topics), Array::new(&nodes));
        self.respond(to, &DescribeQuorumResponse { topics, nodes, ..Default::default() });
    }

    /// Sets the controllers that `DescribeCluster` lists in addition to the voters.
    pub fn set_registered_controllers<'a>(
        &mut self,
        controllers: impl Iterator<Item = (NodeId, &'a [Endpoint])>,
    ) {
        self.registered_controllers = controllers.map(|(node, at)| (node, at.to_vec())).collect();
    }

    /// Serves `DescribeCluster`.
    ///
    /// A node that has no cluster yet responds with an empty cluster id and lists only itself, with
    /// its directory id in the rack field, so that two nodes with the same node id can be told
    /// apart. If that node already has data, the response also carries an error, so that no other
    /// node founds the cluster.
    pub(super) fn describe_cluster(&mut self, to: QuorumRequest, request: DescribeClusterRequest) {
        let is_new = matches!(self.phase, QuorumPhase::Discovering(_));
        let admitted = match request.endpoint_type {
            CONTROLLER_ENDPOINTS if is_new => Ok(()),
            CONTROLLER_ENDPOINTS => self.admit(None),
            _ if to.version == 0 => Err(ErrorCode::InvalidRequest),
            BROKER_ENDPOINTS => Err(ErrorCode::MismatchedEndpointType),
            _ => Err(ErrorCode::UnsupportedEndpointType),
        };
        let empty =
            DescribeClusterResponse { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() };
        if let Err(error) = admitted {
            let (error_code, error_message) = (error.code(), Some(error.meaning()));
            return self
                .respond(to, &DescribeClusterResponse { error_code, error_message, ..empty });
        }
        let own = self.own.entry();
        let entries = self.voters().iter().filter(|_| !is_new).chain([&own]);
        let registered = self.registered_controllers.iter();
        let mut nodes: Vec<_> = entries
            .filter_map(|voter| Some((voter.key.node, self.own.address_for(to, &voter.endpoints)?)))
            .chain(self.leader_for(to))
            .chain(registered.filter_map(|(node, at)| Some((*node, self.own.address_for(to, at)?))))
            .collect();
        nodes.cold_sort_by_key(|(node, _)| *node);
        nodes.dedup_by_key(|(node, _)| *node);
        let directory = is_new.then(|| self.own.key.directory.to_string());
        let controllers: Vec<_> = (nodes.iter())
            .map(|(node, at)| DescribeClusterBroker {
                broker_id: node.get(),
                host: &at.host,
                port: at.port.into(),
                rack: directory.as_deref(),
                is_fenced: false,
            })
            .collect();
        let cluster_id = if is_new { String::new() } else { self.own.cluster_text() };
        // A node without configured peers founds alone, so nodes that name it must wait for it.
        let is_blank = self.founding.is_blank() && !self.own.configured_peers().is_empty();
        let response = DescribeClusterResponse {
            error_code: if is_new && !is_blank { ErrorCode::BrokerNotAvailable.code() } else { 0 },
            cluster_id: &cluster_id,
            controller_id: self.leader_id(),
            brokers: Array::new(&controllers),
            ..empty
        };
        self.respond(to, &response);
    }
}
