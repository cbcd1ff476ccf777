//! Looks up a partition's start offset, end offset, or offset for a timestamp (ListOffsets).

use std::collections::BTreeMap;

use super::cluster::PARTITIONS_PER_REQUEST;
use super::{ClientError, Cluster, IndexedPartition, Patience, TopicInfo, grouped};
use crate::protocol::Array;
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::types::{CollectTree as _, Offset, Timestamp};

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
    patience: Patience,
) -> Result<BTreeMap<i32, Offset>, ClientError> {
    let partitions = Vec::from_iter(partitions.iter().map(|index| (0, *index)));
    let found =
        offsets_of_topics(cluster, core::slice::from_mut(topic), &partitions, at, patience)?;
    Ok(found.into_iter().map(|((_, index), offset)| (index, offset)).collect_tree())
}

/// Like [`offsets`], and asks each leader about all topics at once.
///
/// # Errors
///
/// As for [`offsets`].
pub fn offsets_of_topics(
    cluster: &mut Cluster,
    topics: &mut [TopicInfo],
    partitions: &[IndexedPartition],
    at: OffsetAt,
    mut patience: Patience,
) -> Result<BTreeMap<IndexedPartition, Offset>, ClientError> {
    let mut found = BTreeMap::new();
    loop {
        let missing = partitions.iter().filter(|partition| !found.contains_key(*partition));
        let by_leader = grouped(missing.map(|it| (topics[it.0].leader(it.1), *it)));
        let (before, mut failure) = (found.len(), None);
        for (leader, led) in by_leader {
            let mut requests = led.chunks(PARTITIONS_PER_REQUEST);
            let asked =
                requests.try_for_each(|it| ask(cluster, leader, topics, it, at, &mut found));
            if let Err(error) = asked {
                if matches!(error, ClientError::Disconnected { .. }) {
                    cluster.disconnect(leader);
                }
                failure = Some(error);
            }
        }
        let Some(error) = failure else { break };
        if found.len() > before {
            patience.progressed();
        }
        patience.after(error)?;
        cluster.refresh_all(topics);
    }
    let unknown = Vec::from_iter(found.iter().filter(|it| it.1.get() < 0).map(|it| *it.0));
    if !matches!(at, OffsetAt::End | OffsetAt::LastUploaded) && !unknown.is_empty() {
        found.extend(offsets_of_topics(cluster, topics, &unknown, OffsetAt::End, patience)?);
    }
    Ok(found)
}

fn ask(
    cluster: &mut Cluster,
    leader: i32,
    topics: &[TopicInfo],
    partitions: &[IndexedPartition],
    at: OffsetAt,
    found: &mut BTreeMap<IndexedPartition, Offset>,
) -> Result<(), ClientError> {
    let (current_leader_epoch, timestamp) = (-1, at.wire());
    let items = grouped(partitions.iter().map(|&(topic, partition_index)| {
        (topic, ListOffsetsPartition { partition_index, current_leader_epoch, timestamp })
    }));
    let asked = Vec::from_iter(items.iter().map(|(topic, items)| ListOffsetsTopic {
        name: &topics[*topic].name,
        partitions: Array::new(items),
    }));
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: cluster.reads_committed().into(),
        topics: Array::new(&asked),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let answer = cluster.node(leader)?.call(&request)?;
    let response: ListOffsetsResponse<'_> = answer.decode()?;
    let places: BTreeMap<_, _> = items.keys().map(|it| (&*topics[*it].name, *it)).collect_tree();
    let mut failure = None;
    for topic in response.topics {
        let Some(place) = places.get(topic.name) else { continue };
        for partition in topic.partitions {
            let index = partition.partition_index;
            if partition.error_code == 0 {
                found.insert((*place, index), Offset::new(partition.offset));
            } else {
                let what = format!("offsets of {} partition {index}", topic.name);
                failure = Some(answer.refused(what, partition.error_code, None));
            }
        }
    }
    failure.map_or(Ok(()), Err)
}
