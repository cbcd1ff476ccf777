//! The requests of a copier. They need only a consumer's rights.

use core::ops::{Range, RangeInclusive};
use core::time::Duration;
use std::collections::BTreeMap;

use super::lane::SourceSession;
use super::partition::PartitionCopy;
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use crate::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use crate::protocol::{Array, Call};
use crate::types::{Offset, TopicPartition};

/// The first Fetch version that names topics by id.
pub(super) const FETCH_BY_ID: i16 = 13;
pub(super) const EARLIEST: i64 = -2;
pub(super) const LATEST: i64 = -1;

pub(super) type AskedCopy<'a> = (TopicPartition, &'a PartitionCopy);

fn topics_of<'a>(
    asked: &'a [AskedCopy<'a>],
) -> impl Iterator<Item = (&'a PartitionCopy, Range<usize>)> {
    asked.chunk_by(|a, b| a.0.topic == b.0.topic).scan(0, |end, run| {
        *end += run.len();
        Some((run[0].1, *end - run.len()..*end))
    })
}

pub(super) fn fetch_versions(lacks_ids: bool) -> RangeInclusive<i16> {
    4..=FETCH_BY_ID - i16::from(lacks_ids)
}

/// Versions before 4 would create a missing topic.
pub(super) fn metadata(asked: &[AskedCopy<'_>]) -> Call {
    let topics = topics_of(asked).map(|(copy, _)| MetadataRequestTopic {
        name: Some(&copy.topic.name),
        ..Default::default()
    });
    let topics: Vec<_> = topics.collect();
    let topics = Some(Array::new(&topics));
    Call::new(
        4..=12,
        &MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() },
    )
}

pub(super) fn list_offsets(asked: &[AskedCopy<'_>], timestamp: i64) -> Call {
    let partitions = asked.iter().map(|(id, copy)| ListOffsetsPartition {
        partition_index: id.partition.get(),
        current_leader_epoch: copy.leader.1.get(),
        timestamp,
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = topics_of(asked).map(|(copy, run)| ListOffsetsTopic {
        name: &copy.topic.name,
        partitions: Array::new(&partitions[run]),
    });
    let topics: Vec<_> = topics.collect();
    Call::new(
        1..=6,
        &ListOffsetsRequest { replica_id: -1, topics: Array::new(&topics), ..Default::default() },
    )
}

#[derive(Debug)]
pub(super) struct SourceFetchShape<'a> {
    pub(super) versions: RangeInclusive<i16>,
    pub(super) wait: Duration,
    pub(super) bytes_max: usize,
    pub(super) session: Option<&'a SourceSession>,
}

/// `limits` gives a partition's offset and its maximum of bytes.
pub(super) fn fetch(
    asked: &[AskedCopy<'_>],
    shape: SourceFetchShape<'_>,
    limits: &dyn Fn(&AskedCopy<'_>) -> (Offset, usize),
) -> Call {
    let clamped = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    let partitions = asked.iter().map(|entry @ (id, copy)| {
        let (offset, bytes_max) = limits(entry);
        FetchPartition {
            partition: id.partition.get(),
            current_leader_epoch: copy.leader.1.get(),
            fetch_offset: offset.get(),
            partition_max_bytes: clamped(bytes_max),
            ..Default::default()
        }
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = topics_of(asked).map(|(copy, run)| FetchTopic {
        topic: &copy.topic.name,
        topic_id: copy.topic.source_id,
        partitions: Array::new(&partitions[run]),
    });
    let forgotten = shape.session.iter().flat_map(|it| &it.forgotten);
    let indexes: Vec<_> = forgotten.clone().map(|((_, index), _)| [index.get()]).collect();
    let forgotten = forgotten.zip(&indexes).map(|(((topic, _), id), index)| ForgottenTopic {
        topic,
        topic_id: *id,
        partitions: Array::new(index),
    });
    let (topics, forgotten): (Vec<_>, Vec<_>) = (topics.collect(), forgotten.collect());
    let (session_id, session_epoch) = shape.session.map_or((0, -1), |it| (it.id, it.epoch));
    let request = FetchRequest {
        max_wait_ms: clamped(shape.wait.as_millis() as usize),
        min_bytes: 1,
        max_bytes: clamped(shape.bytes_max),
        session_id,
        session_epoch,
        topics: Array::new(&topics),
        forgotten_topics_data: Array::new(&forgotten),
        ..Default::default()
    };
    Call::new(shape.versions, &request)
}

pub(super) fn asked<'a>(
    partitions: &'a BTreeMap<TopicPartition, PartitionCopy>,
    ids: &[TopicPartition],
) -> Vec<AskedCopy<'a>> {
    ids.iter().map(|id| (*id, &partitions[id])).collect()
}
