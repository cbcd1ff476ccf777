//! Builds the ListOffsets request that asks another broker for the high watermarks of partitions.

use std::collections::{BTreeMap, BTreeSet};

use crate::calls::arrays::{lists_of, nest};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::protocol::{Array, Call, CallResponse, ErrorCode};
use crate::types::{Offset, TopicPartition, Uuid};

/// The replica id of a consumer. A follower would get the log end offset.
const CONSUMER: i32 = -1;
const LATEST: i64 = -1;

/// `partitions` come with their topics' names, and may repeat. The request has the ids too, since
/// the leader may still have a deleted topic of that name.
pub(crate) fn call<'a>(partitions: impl Iterator<Item = (&'a str, TopicPartition)>) -> Call {
    let mut by_topic = BTreeMap::<&str, (Uuid, BTreeSet<i32>)>::new();
    for (name, id) in partitions {
        let (newest, indexes) = by_topic.entry(name).or_default();
        *newest = id.topic;
        indexes.insert(id.partition.get());
    }
    let latest = |&partition_index: &i32| ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp: LATEST,
    };
    let lists = lists_of(by_topic.values(), |(_, it)| it.iter().map(latest));
    let topics =
        nest(by_topic.keys(), &lists, |name, partitions| ListOffsetsTopic { name, partitions });
    let ids = Vec::from_iter(by_topic.values().map(|(id, _)| *id));
    let request = ListOffsetsRequest {
        replica_id: CONSUMER,
        topics: Array::new(&topics),
        millstream_topic_ids: Array::new(&ids),
        ..Default::default()
    };
    Call::new(6..=9, &request)
}

/// The results of a response, by topic name and partition index.
pub(crate) fn results(
    response: CallResponse<'_>,
) -> BTreeMap<(&str, i32), Result<Offset, ErrorCode>> {
    let mut results = BTreeMap::new();
    for topic in response.decode::<ListOffsetsResponse<'_>>().unwrap_or_default().topics {
        for partition in topic.partitions {
            let result = match ErrorCode::from_code(partition.error_code) {
                Some(ErrorCode::None) => Ok(Offset::new(partition.offset)),
                code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
            };
            results.insert((topic.name, partition.partition_index), result);
        }
    }
    results
}
