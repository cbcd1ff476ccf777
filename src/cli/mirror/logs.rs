//! Reads offsets and single batches of many partitions, with few requests to each leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::groups::NamedPartition;
use crate::client::{Answer, ClientError, Cluster, TopicInfo, grouped};
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::protocol::{Array, ErrorCode, Request};
use crate::record::{Batch, Batches};

const PARTITIONS_MAX: usize = 5000;
/// The last version of Fetch with the names of topics.
const FETCH_VERSION_MAX: i16 = 12;
const RESPONSE_BYTES: i32 = 8 << 20;
/// Only the first partition of a response gets a batch above its limit. The others are asked again
/// with the next limit, and finally alone.
const PARTITION_BYTES: [i32; 5] = [2 << 10, 20 << 10, 128 << 10, 1 << 20, RESPONSE_BYTES];

pub(super) type PartitionOffsets = BTreeMap<NamedPartition, i64>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LogBound {
    Start,
    LastStable,
    End,
}

pub(super) fn partitions_of<'a>(
    topics: impl IntoIterator<Item = &'a TopicInfo>,
) -> BTreeSet<NamedPartition> {
    let of =
        |topic: &'a TopicInfo| topic.partitions.iter().map(|it| (topic.name.clone(), it.index));
    topics.into_iter().flat_map(of).collect()
}

pub(super) fn label((topic, index): &NamedPartition) -> String {
    format!("{topic}-{index}")
}

pub(super) fn topics_by_name(
    cluster: &mut Cluster,
) -> Result<BTreeMap<String, TopicInfo>, ClientError> {
    Ok(cluster
        .through_failover(Cluster::topics)?
        .into_iter()
        .map(|it| (it.name.clone(), it))
        .collect())
}

fn by_leader<'a>(
    cluster: &mut Cluster,
    partitions: impl Iterator<Item = &'a NamedPartition>,
) -> Result<BTreeMap<i32, Vec<&'a NamedPartition>>, ClientError> {
    let topics = topics_by_name(cluster)?;
    let leader = |(topic, index): &NamedPartition| {
        let all = &topics.get(topic)?.partitions;
        Some(all[all.binary_search_by_key(index, |it| it.index).ok()?].leader)
    };
    Ok(grouped(partitions.map(|it| (leader(it).unwrap_or(-1), it))))
}

fn ask<'a>(
    cluster: &mut Cluster,
    node: i32,
    version_max: i16,
    request: &impl Request<'a>,
) -> Result<Answer, ClientError> {
    cluster.node(node)?.call_at_most(version_max, request).inspect_err(|_| cluster.disconnect(node))
}

/// The result has exactly the keys `partitions`, and no negative offset.
pub(super) fn bounds(
    cluster: &mut Cluster,
    partitions: &BTreeSet<NamedPartition>,
    bound: LogBound,
) -> Result<PartitionOffsets, ClientError> {
    let mut found = PartitionOffsets::new();
    cluster.through_failover(|cluster| {
        let missing = partitions.iter().filter(|it| !found.contains_key(*it));
        for (leader, led) in by_leader(cluster, missing)?.into_iter().filter(|it| it.0 >= 0) {
            for some in led.chunks(PARTITIONS_MAX) {
                list_offsets(cluster, leader, some, bound, &mut found)?;
            }
        }
        found.retain(|partition, offset| partitions.contains(partition) && *offset >= 0);
        let Some(missing) = partitions.iter().find(|it| !found.contains_key(*it)) else {
            return Ok(());
        };
        let what = format!("offsets of {}", label(missing));
        Err(ClientError::refused(what, ErrorCode::LeaderNotAvailable.code(), None))
    })?;
    Ok(found)
}

fn list_offsets(
    cluster: &mut Cluster,
    leader: i32,
    partitions: &[&NamedPartition],
    bound: LogBound,
    found: &mut PartitionOffsets,
) -> Result<(), ClientError> {
    let timestamp = if bound == LogBound::Start { -2 } else { -1 };
    let item = |partition_index| ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp,
    };
    let topics = grouped(partitions.iter().map(|(topic, index)| (topic, item(*index))));
    let topics = Vec::from_iter(
        topics.iter().map(|(name, all)| ListOffsetsTopic { name, partitions: Array::new(all) }),
    );
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: (bound == LogBound::LastStable).into(),
        topics: Array::new(&topics),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let answer = ask(cluster, leader, i16::MAX, &request)?;
    for topic in answer.decode::<ListOffsetsResponse<'_>>()?.topics {
        for it in topic.partitions {
            let partition = (topic.name.to_owned(), it.partition_index);
            answer.check(it.error_code, || format!("offsets of {}", label(&partition)))?;
            found.insert(partition, it.offset);
        }
    }
    Ok(())
}

/// Returns the ends, and the partitions that have an open transaction before their end.
pub(super) fn ends_and_unstable(
    cluster: &mut Cluster,
    partitions: &BTreeSet<NamedPartition>,
) -> Result<(PartitionOffsets, Vec<NamedPartition>), ClientError> {
    let ends = bounds(cluster, partitions, LogBound::End)?;
    let stable = bounds(cluster, partitions, LogBound::LastStable)?;
    let unstable = partitions.iter().filter(|it| stable[*it] < ends[*it]).cloned().collect();
    Ok((ends, unstable))
}

pub(super) fn fetch<'a>(
    cluster: &mut Cluster,
    node: i32,
    positions: impl Iterator<Item = (&'a NamedPartition, i64)>,
    partition_max_bytes: i32,
) -> Result<Answer, ClientError> {
    let item = |partition, fetch_offset| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    let topics = grouped(positions.map(|((topic, index), offset)| (topic, item(*index, offset))));
    let topics = Vec::from_iter(topics.iter().map(|(topic, all)| FetchTopic {
        topic,
        partitions: Array::new(all),
        ..Default::default()
    }));
    let request = FetchRequest {
        // The last attempt leaves time for a read from tiered storage.
        max_wait_ms: if partition_max_bytes == RESPONSE_BYTES { 5000 } else { 0 },
        min_bytes: 1,
        max_bytes: RESPONSE_BYTES,
        topics: Array::new(&topics),
        ..Default::default()
    };
    ask(cluster, node, FETCH_VERSION_MAX, &request)
}

/// Applies `read` to the first batch at or after each position. Omits partitions that have none.
pub(super) fn batches_at<T>(
    cluster: &mut Cluster,
    positions: &PartitionOffsets,
    read: impl Fn(&Batch<'_>) -> T,
) -> Result<BTreeMap<NamedPartition, T>, ClientError> {
    let mut found = BTreeMap::new();
    for bytes in PARTITION_BYTES {
        if positions.keys().all(|it| found.contains_key(it)) {
            break;
        }
        cluster.through_failover(|cluster| {
            let missing = positions.keys().filter(|it| !found.contains_key(*it));
            for (leader, led) in by_leader(cluster, missing)? {
                for some in led.chunks((RESPONSE_BYTES / bytes) as usize) {
                    let answer =
                        fetch(cluster, leader, some.iter().map(|it| (*it, positions[*it])), bytes)?;
                    found.extend(
                        first_batches(&answer, positions)?
                            .into_iter()
                            .map(|(at, it)| (at, it.as_ref().map(&read))),
                    );
                }
            }
            Ok(())
        })?;
    }
    Ok(found.into_iter().filter_map(|(partition, it)| Some((partition, it?))).collect())
}

/// `None` stands for a position outside the log. Partitions without a whole batch are omitted.
fn first_batches<'a>(
    answer: &'a Answer,
    positions: &PartitionOffsets,
) -> Result<Vec<(NamedPartition, Option<Batch<'a>>)>, ClientError> {
    let response: FetchResponse<'_> = answer.decode()?;
    answer.check(response.error_code, || "could not fetch".to_owned())?;
    let mut found = Vec::new();
    for topic in response.responses {
        for it in topic.partitions {
            let partition = (topic.topic.to_owned(), it.partition_index);
            let Some(position) = positions.get(&partition) else { continue };
            let is_outside = it.error_code == ErrorCode::OffsetOutOfRange.code();
            if !is_outside {
                answer.check(it.error_code, || format!("could not read {}", label(&partition)))?;
            }
            let mut batches = Batches::new(it.records.map_or(&[][..], |it| it.bytes()));
            let batch = batches.find(|it| it.header().last_offset().get() >= *position);
            if batch.is_some() || is_outside || *position >= it.high_watermark {
                found.push((partition, batch));
            }
        }
    }
    Ok(found)
}
