//! Moves partitions between brokers (KIP-455), throttles the moves (KIP-73), and elects leaders.

use std::collections::{BTreeMap, BTreeSet};

use super::admin::{outcome, timeout_ms};
use super::configs::{self, Resource};
use super::groups::NamedPartition;
use super::{ClientError, Cluster, grouped, log_directories};
use crate::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use crate::protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, TopicPartitions,
};
use crate::protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::ColdSort as _;

/// Maximum number of partitions per request, because controllers limit the records in one metadata
/// change.
const PARTITIONS_MAX: usize = 1000;
pub const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
pub const THROTTLED: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// A change of a partition's replicas, planned or in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaMove {
    pub partition: NamedPartition,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}

impl ReplicaMove {
    pub fn adding(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|node| !self.from.contains(node))
    }
}

/// Lists the reassignments in progress.
///
/// # Errors
///
/// Fails if the controller does not respond.
pub fn list(cluster: &mut Cluster) -> Result<Vec<ReplicaMove>, ClientError> {
    let request =
        ListPartitionReassignmentsRequest { timeout_ms: timeout_ms(cluster), topics: None };
    cluster.through_failover(|cluster| {
        let answer = cluster.ask_controller(&request)?;
        let response: ListPartitionReassignmentsResponse<'_> = answer.decode()?;
        let what = "could not list the reassignments".to_owned();
        outcome(cluster, &answer, what, response.error_code, response.error_message)?;
        let mut moves = Vec::new();
        for topic in response.topics {
            for it in topic.partitions {
                let without = |others: Array<'_, i32>| {
                    it.replicas.iter().filter(|node| others.iter().all(|it| it != *node)).collect()
                };
                let (from, to) = (without(it.adding_replicas), without(it.removing_replicas));
                moves.push(ReplicaMove {
                    partition: (topic.name.to_owned(), it.partition_index),
                    from,
                    to,
                });
            }
        }
        moves.cold_sort_by(|one, other| one.partition.cmp(&other.partition));
        Ok(moves)
    })
}

/// Starts the moves.
///
/// # Errors
///
/// Fails if the controller rejects a move. Other moves may have started.
pub fn begin(cluster: &mut Cluster, moves: &[ReplicaMove]) -> Result<(), ClientError> {
    moves.chunks(PARTITIONS_MAX).try_for_each(|moves| alter(cluster, moves, false))
}

/// Cancels the moves.
///
/// # Errors
///
/// Fails if the controller refuses to cancel a move. Other moves may have been cancelled.
pub fn cancel(cluster: &mut Cluster, moves: &[ReplicaMove]) -> Result<(), ClientError> {
    moves.chunks(PARTITIONS_MAX).try_for_each(|moves| alter(cluster, moves, true))
}

fn alter(cluster: &mut Cluster, moves: &[ReplicaMove], cancels: bool) -> Result<(), ClientError> {
    let partitions =
        grouped(moves.iter().map(|ReplicaMove { partition: (topic, index), to, .. }| {
            let replicas = (!cancels).then(|| Array::new(to));
            (topic, ReassignablePartition { partition_index: *index, replicas })
        }));
    let topics = partitions.iter();
    let topics: Vec<_> =
        topics.map(|(name, all)| ReassignableTopic { name, partitions: Array::new(all) }).collect();
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: timeout_ms(cluster),
        allow_replication_factor_change: true,
        topics: Array::new(&topics),
    };
    let what = if cancels { "could not cancel the move of" } else { "could not move" };
    cluster.through_failover(|cluster| {
        let answer = cluster.ask_controller(&request)?;
        let response: AlterPartitionReassignmentsResponse<'_> = answer.decode()?;
        let failure = format!("{what} partitions");
        outcome(cluster, &answer, failure, response.error_code, response.error_message)?;
        for topic in response.responses {
            let over = ErrorCode::NoReassignmentInProgress.code();
            for it in topic.partitions.iter().filter(|it| it.error_code != over) {
                let what = format!("{what} {}-{}", topic.name, it.partition_index);
                outcome(cluster, &answer, what, it.error_code, it.error_message)?;
            }
        }
        Ok(())
    })
}

/// Returns, for each move, the bytes already copied to its new replicas and the total bytes to
/// copy.
///
/// # Errors
///
/// Fails if a broker does not respond.
pub fn copied_bytes(
    cluster: &mut Cluster,
    moves: &[ReplicaMove],
) -> Result<Vec<(u64, u64)>, ClientError> {
    let mut sizes: BTreeMap<NamedPartition, BTreeMap<i32, u64>> = BTreeMap::new();
    for directory in log_directories::describe(cluster, |_, _| ())? {
        for replica in directory.replicas.into_iter().filter(|replica| !replica.is_future) {
            let by_node = sizes.entry((replica.topic, replica.partition)).or_default();
            by_node.insert(directory.node, replica.size_bytes.max(0).unsigned_abs());
        }
    }
    let of_move = |it: &ReplicaMove| {
        let Some(by_node) = sizes.get(&it.partition) else { return (0, 0) };
        let whole = by_node.values().max().copied().unwrap_or(0);
        (
            it.adding().filter_map(|node| by_node.get(&node)).sum(),
            whole * it.adding().count() as u64,
        )
    };
    Ok(moves.iter().map(of_move).collect())
}

/// Limits each broker's replication traffic for these moves, with the same settings as
/// `kafka-reassign-partitions.sh --throttle`.
///
/// # Errors
///
/// Fails if the controller rejects a change or does not respond.
pub fn throttle(
    cluster: &mut Cluster,
    moves: &[ReplicaMove],
    bytes_per_second: u64,
) -> Result<(), ClientError> {
    set_rates(cluster, Some(bytes_per_second))?;
    for (topic, moves) in grouped(moves.iter().map(|it| (&it.partition.0, (it.partition.1, it)))) {
        let (mut sources, mut targets) = (Vec::new(), Vec::new());
        for (index, it) in moves {
            sources.extend(it.from.iter().map(|node| format!("{index}:{node}")));
            targets.extend(it.adding().map(|node| format!("{index}:{node}")));
        }
        let changes = [(THROTTLED[0], sources), (THROTTLED[1], targets)];
        let changes = changes.map(|(name, replicas)| (name.to_owned(), Some(replicas.join(","))));
        let topic = Resource::Topic(topic.clone());
        cluster.through_failover(|cluster| configs::alter(cluster, &topic, &changes, false))?;
    }
    Ok(())
}

/// Removes the replication throttle from each given topic that has no pending move. If no throttled
/// topic remains, also removes the brokers' rate limits. Returns the topics whose throttle was
/// removed.
///
/// # Errors
///
/// Fails if the controller rejects a change or does not respond.
pub fn unthrottle(
    cluster: &mut Cluster,
    topics: &BTreeSet<String>,
) -> Result<Vec<String>, ClientError> {
    let mut removed = Vec::new();
    let (moving, all) = (list(cluster)?, cluster.topics()?);
    let mut throttled = configs::readable_topic_values(cluster, &all, THROTTLED[0])?;
    // The list of moves also has the topics that ACLs hide. Their throttles need the rates too.
    let knows_all_moves = moving.iter().all(|it| throttled.contains_key(&it.partition.0));
    throttled.retain(|_, replicas| !replicas.is_empty());
    let is_done = |name: &&String| moving.iter().all(|it| it.partition.0 != **name);
    let exists = |name: &&String| all.iter().any(|topic| topic.name == **name);
    for name in topics.iter().filter(is_done).filter(exists) {
        let (topic, changes) =
            (Resource::Topic(name.clone()), THROTTLED.map(|it| (it.into(), None)));
        cluster.through_failover(|cluster| configs::alter(cluster, &topic, &changes, false))?;
        removed.extend(throttled.remove(name).map(|_| name.clone()));
    }
    if throttled.is_empty() && knows_all_moves {
        set_rates(cluster, None)?;
    }
    Ok(removed)
}

fn set_rates(cluster: &mut Cluster, rate: Option<u64>) -> Result<(), ClientError> {
    let changes = RATES.map(|name| (name.to_owned(), rate.map(|rate| rate.to_string())));
    cluster.through_failover(|cluster| {
        let mut nodes = cluster.brokers()?.clone().into_keys();
        nodes.try_for_each(|node| configs::alter(cluster, &Resource::Broker(node), &changes, false))
    })
}

/// Elects the preferred replicas as leaders or, with `is_unclean`, any running replica. Returns the
/// errors of the partitions whose election failed.
///
/// # Errors
///
/// Fails if the controller does not respond.
pub fn elect_leaders(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    is_unclean: bool,
) -> Result<Vec<ClientError>, ClientError> {
    let mut failures = Vec::new();
    let of_topics = partitions.chunk_by(|one, other| one.0 == other.0);
    for some in of_topics.flat_map(|all| all.chunks(PARTITIONS_MAX)) {
        let (topic, indexes): (_, Vec<i32>) = (&some[0].0, some.iter().map(|it| it.1).collect());
        let topics = [TopicPartitions { topic, partitions: Array::new(&indexes) }];
        let request = ElectLeadersRequest {
            election_type: is_unclean.into(),
            topic_partitions: Some(Array::new(&topics)),
            timeout_ms: timeout_ms(cluster),
        };
        cluster.through_failover(|cluster| {
            let answer = cluster.ask_controller(&request)?;
            let response: ElectLeadersResponse<'_> = answer.decode()?;
            let failure = "could not elect leaders".to_owned();
            outcome(cluster, &answer, failure, response.error_code, None)?;
            let results =
                response.replica_election_results.iter().flat_map(|it| it.partition_result);
            let mut refused = Vec::new();
            for it in results.filter(|it| it.error_code != ErrorCode::ElectionNotNeeded.code()) {
                let what = format!("could not elect a leader of {topic}-{}", it.partition_id);
                match outcome(cluster, &answer, what, it.error_code, it.error_message) {
                    // A broker that has just started is about to report its log.
                    Err(error) if error.code() == Some(ErrorCode::LeaderNotAvailable) => {
                        return Err(error);
                    }
                    result => refused.extend(result.err()),
                }
            }
            failures.append(&mut refused);
            Ok(())
        })?;
    }
    Ok(failures)
}
