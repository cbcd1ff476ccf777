//! Describes the brokers' log directories and moves replicas between them (KIP-113).

use super::{ClientError, Cluster};
use crate::protocol::Array;
use crate::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use crate::protocol::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use crate::types::ColdSort as _;

/// KAFKA_STORAGE_ERROR: the directory is missing or has failed.
const OFFLINE: i16 = 56;

/// A data directory of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDirectory {
    /// The broker's node id.
    pub node: i32,
    /// The path on the broker's machine.
    pub path: String,
    /// Size of the device, if the broker reports it.
    pub total_bytes: Option<i64>,
    /// Free space on the device, if the broker reports it.
    pub usable_bytes: Option<i64>,
    /// False if the directory is missing or has failed.
    pub is_online: bool,
    /// True if the directory is excluded from the placement of new partitions.
    pub is_cordoned: bool,
    /// The directory's replicas, sorted by topic and partition.
    pub replicas: Vec<Replica>,
}

impl LogDirectory {
    /// Returns true if the directory is online and has no usable space left.
    pub fn is_full(&self) -> bool {
        self.is_online && self.usable_bytes == Some(0)
    }
}

/// A partition's replica in a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Replica {
    pub topic: String,
    pub partition: i32,
    /// Total size of the replica's segments.
    pub size_bytes: i64,
    /// Number of offsets by which the replica lags.
    pub lag: i64,
    /// True for a future replica: the copy that a move between directories creates. It replaces the
    /// current replica once it has caught up.
    pub is_future: bool,
}

/// Describes the directories of all brokers. Calls `asked(done, total)` before each broker, to
/// report progress.
///
/// # Errors
///
/// Fails if a broker does not respond or reports an error for a directory.
pub fn describe(
    cluster: &mut Cluster,
    mut asked: impl FnMut(usize, usize),
) -> Result<Vec<LogDirectory>, ClientError> {
    cluster.through_failover(|cluster| {
        let brokers = cluster.brokers()?.clone();
        let mut directories = Vec::new();
        for (at, (node, address)) in brokers.iter().enumerate() {
            asked(at, brokers.len());
            directories.extend(with_replicas(cluster, *node, address)?);
        }
        Ok(directories)
    })
}

/// Describes the directories of one broker.
///
/// # Errors
///
/// Fails if the broker does not respond or reports an error for a directory.
pub fn with_replicas(
    cluster: &mut Cluster,
    node: i32,
    address: &str,
) -> Result<Vec<LogDirectory>, ClientError> {
    ask(cluster, node, address, &DescribeLogDirsRequest { topics: None })
}

/// Describes the directories of one broker, without their replicas.
pub(super) fn of_broker(
    cluster: &mut Cluster,
    node: i32,
    address: &str,
) -> Result<Vec<LogDirectory>, ClientError> {
    let all =
        ask(cluster, node, address, &DescribeLogDirsRequest { topics: Some(Array::new(&[])) })?;
    // Before version 3 the response has no error code, and a denial is an empty list.
    let none =
        || format!("broker {node} names no log directory, as without DESCRIBE on the cluster");
    if all.is_empty() { Err(ClientError::Invalid(none())) } else { Ok(all) }
}

fn ask(
    cluster: &mut Cluster,
    node: i32,
    address: &str,
    request: &DescribeLogDirsRequest<'_>,
) -> Result<Vec<LogDirectory>, ClientError> {
    let answer = cluster.ask_at_most(address, i16::MAX, request)?;
    let response: DescribeLogDirsResponse<'_> = answer.decode()?;
    answer.check(response.error_code, || format!("directories of broker {node}"))?;
    let mut directories = Vec::new();
    for result in response.results {
        if result.error_code != OFFLINE {
            let what = || format!("{} of broker {node}", result.log_dir);
            answer.check(result.error_code, what)?;
        }
        let known = |bytes: i64| (bytes >= 0).then_some(bytes);
        let replicas = result.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |partition| Replica {
                topic: topic.name.to_owned(),
                partition: partition.partition_index,
                size_bytes: partition.partition_size,
                lag: partition.offset_lag,
                is_future: partition.is_future_key,
            })
        });
        let mut replicas: Vec<Replica> = replicas.collect();
        replicas.cold_sort();
        directories.push(LogDirectory {
            node,
            path: result.log_dir.to_owned(),
            total_bytes: known(result.total_bytes),
            usable_bytes: known(result.usable_bytes),
            is_online: result.error_code != OFFLINE,
            is_cordoned: result.is_cordoned,
            replicas,
        });
    }
    Ok(directories)
}

/// Asks broker `node` to move its replicas of these partitions to the directory `path`. The
/// replicas stay available during the copy, and [`describe`] reports the progress.
///
/// # Errors
///
/// Fails if the broker does not respond or rejects a partition. The other partitions may still
/// move.
pub fn begin_move(
    cluster: &mut Cluster,
    node: i32,
    (topic, partitions): (&str, &[i32]),
    path: &str,
) -> Result<(), ClientError> {
    let topics = [AlterReplicaLogDirTopic { name: topic, partitions: Array::new(partitions) }];
    let dirs = [AlterReplicaLogDir { path, topics: Array::new(&topics) }];
    let request = AlterReplicaLogDirsRequest { dirs: Array::new(&dirs) };
    let answer = cluster.node(node)?.call(&request)?;
    let response: AlterReplicaLogDirsResponse<'_> = answer.decode()?;
    let mut results = response.results.iter().flat_map(|topic| topic.partitions);
    results.try_for_each(|it| {
        answer.check(it.error_code, || format!("moving {topic}-{} to {path}", it.partition_index))
    })
}
