//! Describes the metadata quorum and changes its voters (KIP-853).

use core::time::Duration;
use std::collections::BTreeMap;

use super::admin::{change, timeout_ms};
use super::{ClientError, Cluster};
use crate::protocol::Array;
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionData, ReplicaState, TopicData,
};
use crate::protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use crate::types::{Address, CollectTree as _, Uuid};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// A node that has not fetched for this long counts as down. A running node fetches twice a second.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The `endpoint_type` of DescribeCluster that asks for controllers.
const CONTROLLERS: i8 = 2;

/// The quorum as its leader describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumInfo {
    pub leader: i32,
    pub epoch: i32,
    pub high_watermark: i64,
    /// The leader's clock, in milliseconds since 1970; negative if the leader does not report it.
    pub now_ms: i64,
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
    /// The name and address of each voter's first controller listener.
    pub listeners: BTreeMap<i32, (String, Address)>,
}

/// A node that has a copy of the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumReplica {
    pub node: i32,
    pub directory: Uuid,
    /// Number of committed records that the node lacks, or `None` if the leader does not know.
    pub lag: Option<i64>,
    /// Time since the node's last fetch, or `None` if it has not fetched from this leader.
    pub silence: Option<Duration>,
    /// The last time, on the leader's clock, at which this node had all of the leader's records.
    pub caught_up_ms: i64,
}

impl QuorumReplica {
    pub fn is_running(&self) -> bool {
        self.silence.is_some_and(|silence| silence <= SILENCE_MAX)
    }
}

impl QuorumInfo {
    pub fn voter(&self, node: i32) -> Option<&QuorumReplica> {
        self.voters.iter().find(|voter| voter.node == node)
    }

    /// Returns the running observer with this node id. Entries that have stopped fetching are
    /// ignored: the leader may still list one for each disk that the node had before.
    pub fn observer(&self, node: i32) -> Option<&QuorumReplica> {
        let running = self.observers.iter().filter(|it| it.node == node && it.is_running());
        running.min_by_key(|observer| observer.silence)
    }

    /// Returns true if the node has been fully caught up at or after `since_ms` on the leader's
    /// clock.
    pub fn has_caught_up(&self, node: i32, since_ms: i64) -> bool {
        let mut all = self.voters.iter().chain(&self.observers);
        all.any(|it| it.node == node && it.caught_up_ms >= since_ms)
    }
}

/// Describes the quorum.
///
/// # Errors
///
/// Fails if no broker responds or the quorum has no leader.
pub fn describe(cluster: &mut Cluster) -> Result<QuorumInfo, ClientError> {
    let partitions = [PartitionData { partition_index: 0 }];
    let topics = [TopicData { topic_name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
    let answer = cluster.ask_any(&DescribeQuorumRequest { topics: Array::new(&topics) })?;
    let response: DescribeQuorumResponse<'_> = answer.decode()?;
    let what = || "could not describe the quorum, which needs a majority of its voters".to_owned();
    answer.check(response.error_code, what)?;
    let partition = response.topics.iter().flat_map(|topic| topic.partitions).next();
    let partition = partition.ok_or_else(|| answer.refused(what(), -1, None))?;
    answer.check(partition.error_code, what)?;
    // Take "now" from the leader's clock to avoid skew. The leader reports its current time as its
    // own last fetch timestamp, which is therefore the largest.
    let now = partition.current_voters.iter().map(|it| it.last_fetch_timestamp).max().unwrap_or(0);
    let high_watermark = partition.high_watermark;
    let replica = |state: ReplicaState| {
        let (end, fetched) = (state.log_end_offset, state.last_fetch_timestamp);
        let silence = Duration::from_millis(now.saturating_sub(fetched).max(0).unsigned_abs());
        QuorumReplica {
            node: state.replica_id,
            directory: state.replica_directory_id,
            lag: (end >= 0).then(|| high_watermark.saturating_sub(end).max(0)),
            // Version 0 has no timestamps.
            silence: (fetched >= 0 || now < 0).then_some(silence),
            caught_up_ms: state.last_caught_up_timestamp,
        }
    };
    let listeners = response.nodes.iter().filter_map(|node| {
        let first = node.listeners.iter().next()?;
        let address = Address { host: first.host.to_owned(), port: first.port };
        Some((node.node_id, (first.name.to_owned(), address)))
    });
    Ok(QuorumInfo {
        leader: partition.leader_id,
        epoch: partition.leader_epoch,
        high_watermark,
        now_ms: now,
        voters: partition.current_voters.iter().map(replica).collect(),
        observers: partition.observers.iter().map(replica).collect(),
        listeners: listeners.collect_tree(),
    })
}

/// Asks the controller listener at `asked` for the address that controller `node` has registered.
/// Broker listeners do not provide this information.
///
/// # Errors
///
/// Fails if the controller at `asked` does not respond.
pub fn controller_address(
    cluster: &mut Cluster,
    asked: &Address,
    node: i32,
) -> Result<Option<Address>, ClientError> {
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let answer = cluster.ask_at_most(&asked.to_string(), i16::MAX, &request)?;
    let response: DescribeClusterResponse<'_> = answer.decode()?;
    let found = response.brokers.iter().find(|controller| controller.broker_id == node);
    Ok(found
        .and_then(|it| Some(Address { host: it.host.to_owned(), port: it.port.try_into().ok()? })))
}

/// Promotes an observer to a voter.
///
/// # Errors
///
/// Fails if the leader rejects the request or does not respond.
pub fn add_voter(
    cluster: &mut Cluster,
    observer: &QuorumReplica,
    (name, address): (&str, &Address),
) -> Result<(), ClientError> {
    let listeners = [Listener { name, host: &address.host, port: address.port }];
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: timeout_ms(cluster) / 2,
        voter_id: observer.node,
        voter_directory_id: observer.directory,
        listeners: Array::new(&listeners),
        ack_when_committed: true,
    };
    change(cluster, &request, |answer, response| {
        let what = || format!("could not add voter {}", observer.node);
        answer.check_all([(response.error_code, response.error_message)], what)
    })
}

/// Removes a voter from the quorum.
///
/// # Errors
///
/// Fails if the leader rejects the request or does not respond.
pub fn remove_voter(cluster: &mut Cluster, voter: &QuorumReplica) -> Result<(), ClientError> {
    let (voter_id, voter_directory_id) = (voter.node, voter.directory);
    let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
    change(cluster, &request, |answer, response| {
        let what = || format!("could not remove voter {voter_id}");
        answer.check_all([(response.error_code, response.error_message)], what)
    })
}
