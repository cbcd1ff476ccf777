//! Looks up a partition's start offset, end offset, or offset for a timestamp (ListOffsets).

use std::collections::BTreeMap;

use super::{ClientError, Cluster, Patience, TopicInfo, grouped};
use crate::protocol::Array;
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::types::{Offset, Timestamp};

/// The offset to look up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetAt {
    /// The log start offset.
    Start,
    /// The high watermark, or the last stable offset if the client reads committed records only.
    End,
    /// The first record with this timestamp or a later one, or the end if there is none.
    Time(Timestamp),
    /// The first offset on the leader's disk.
    LocalStart,
    /// The last offset in tiered storage, or -1.
    LastUploaded,
}

impl OffsetAt {
    fn wire(self) -> i64 {
        match self {
            Self::Start => -2,
            Self::End => -1,
            Self::LocalStart => -4,
            Self::LastUploaded => -5,
            Self::Time(timestamp) => timestamp.get(),
        }
    }
}

/// Requests the offsets of a topic's partitions from their leaders. Refreshes `topic` if leaders
/// have moved.
///
/// # Errors
///
/// Fails if a partition does not exist or no leader responds in time.
pub fn offsets(
    cluster: &mut Cluster,
    topic: &mut TopicInfo,
    partitions: &[i32],
    at: OffsetAt,
    mut patience: Patience,
) -> Result<BTreeMap<i32, Offset>, ClientError> {
    let mut found = BTreeMap::new();
    loop {
        let missing = partitions.iter().filter(|partition| !found.contains_key(*partition));
        let by_leader = grouped(missing.map(|partition| (topic.leader(*partition), *partition)));
        let mut failure = None;
        for (leader, partitions) in by_leader {
            let asked = ask(cluster, leader, &topic.name, &partitions, at, &mut found);
            if let Err(error) = asked {
                if matches!(error, ClientError::Disconnected { .. }) {
                    cluster.disconnect(leader);
                }
                failure = Some(error);
            }
        }
        let Some(error) = failure else { break };
        patience.after(error)?;
        cluster.refresh(topic);
    }
    let unknown: Vec<i32> =
        found.iter().filter(|(_, offset)| offset.get() < 0).map(|(it, _)| *it).collect();
    if !matches!(at, OffsetAt::End | OffsetAt::LastUploaded) && !unknown.is_empty() {
        found.extend(offsets(cluster, topic, &unknown, OffsetAt::End, patience)?);
    }
    Ok(found)
}

fn ask(
    cluster: &mut Cluster,
    leader: i32,
    topic: &str,
    partitions: &[i32],
    at: OffsetAt,
    found: &mut BTreeMap<i32, Offset>,
) -> Result<(), ClientError> {
    let partitions: Vec<ListOffsetsPartition> = partitions
        .iter()
        .map(|partition| ListOffsetsPartition {
            partition_index: *partition,
            current_leader_epoch: -1,
            timestamp: at.wire(),
        })
        .collect();
    let topics = [ListOffsetsTopic { name: topic, partitions: Array::new(&partitions) }];
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: cluster.reads_committed().into(),
        topics: Array::new(&topics),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let answer = cluster.node(leader)?.call(&request)?;
    let response: ListOffsetsResponse<'_> = answer.decode()?;
    let mut failure = None;
    for partition in response.topics.iter().flat_map(|topic| topic.partitions) {
        let index = partition.partition_index;
        if partition.error_code == 0 {
            found.insert(index, Offset::new(partition.offset));
        } else {
            let what = format!("offsets of {topic} partition {index}");
            failure = Some(answer.refused(what, partition.error_code, None));
        }
    }
    failure.map_or(Ok(()), Err)
}
