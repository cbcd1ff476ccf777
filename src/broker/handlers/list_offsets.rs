//! ListOffsets: the offset for a timestamp, or one of the special offsets.
//!
//! The latest offset is the high watermark, the last stable offset with `read_committed`, or the
//! log end offset for a follower. A timestamp later than all visible records gives offset -1 and
//! timestamp -1. A follower's earliest offset is the local log start, since it copies only that log.

use std::collections::BTreeSet;

use super::fetch::READ_COMMITTED;
use super::names::{names_of_topics, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::log::TimestampTarget;
use crate::partitions::{Answer, Ask, Bounds, FoundRecord, TierBoundary};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::ask_error_code;
use crate::request::partition_call::{ByTopic, PartitionApi, PartitionCall};
use crate::types::{LeaderEpoch, Offset, Timestamp};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The first version whose clients know OFFSET_NOT_AVAILABLE (KIP-207).
const NOT_AVAILABLE_FROM: i16 = 5;

/// The special timestamps, each with the first version that supports it.
const SPECIAL: [(i64, i16); 6] = [
    (LATEST, 1),
    (EARLIEST, 1),
    (MAX_TIMESTAMP, 7),
    (EARLIEST_LOCAL, 8),
    (LATEST_TIERED, 9),
    (EARLIEST_PENDING_UPLOAD, 11),
];

#[derive(Debug)]
struct ListOffsets {
    read_committed: bool,
    is_replica: bool,
}

#[derive(Debug)]
struct OffsetItem {
    partition: i32,
    timestamp: i64,
    result: Option<Result<FoundRecord, ErrorCode>>,
    /// The last stable offset, set for a `read_committed` search by timestamp. Records at or after
    /// this offset are not reported.
    last_stable: Option<Offset>,
}

const NONE: FoundRecord = FoundRecord {
    offset: Offset::new(-1),
    timestamp: Timestamp::new(-1),
    leader_epoch: LeaderEpoch::new(-1),
};

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ListOffsetsRequest, "a ListOffsets");
    if let Some(refusal) =
        refuse_too_many(ctx, names_of_topics(request.topics, |it| it.partitions.len()))
    {
        return refusal;
    }
    let mut call = PartitionCall::new(ListOffsets {
        read_committed: request.isolation_level == READ_COMMITTED,
        is_replica: ctx.is_replica(request.replica_id),
    });
    let misplaced = ctx
        .is_misplaced_replica(request.replica_id, frame)
        .then_some(ErrorCode::ClusterAuthorizationFailed);
    // Followers and mirrors list offsets too. Unlike in Kafka, they need only CLUSTER_ACTION.
    let who = frame.requester;
    let is_broker = (call.api.is_replica || !ctx.view.settings.mirrors.is_empty())
        && ctx.holds_on_cluster(who, AclOperation::ClusterAction);
    let (mut seen, mut ids) = (BTreeSet::new(), request.millstream_topic_ids.iter());
    for topic in request.topics {
        call.begin_topic(topic.name);
        let denial = match is_broker {
            true => None,
            false => ctx.denial(who, AclOperation::Describe, AclResource::Topic, topic.name),
        };
        let is_other = |id| ctx.image.topic_named(topic.name).is_some_and(|it| it.id != id);
        let other = ids.next().is_some_and(is_other).then_some(ErrorCode::UnknownTopicOrPartition);
        for wanted in topic.partitions {
            let (partition, timestamp) = (wanted.partition_index, wanted.timestamp);
            let twice = !seen.insert((topic.name, partition));
            let refusal =
                denial.or(misplaced).or(other).or(twice.then_some(ErrorCode::InvalidRequest));
            let mut item = OffsetItem { partition, timestamp, result: None, last_stable: None };
            item.result = refusal
                .map(Err)
                .or_else(|| call.api.ask(ctx, topic.name, &wanted, (call.next_index(), &mut item)));
            match item.result {
                Some(_) => call.add_done(item),
                None => call.add_asked(ctx, item, None),
            }
        }
    }
    call.finish(ctx)
}

impl ListOffsets {
    /// Asks the partition's shard. Returns the result if it is known at once.
    fn ask(
        &self,
        ctx: &mut Context<'_>,
        topic: &str,
        wanted: &ListOffsetsPartition,
        (index, item): (usize, &mut OffsetItem),
    ) -> Option<Result<FoundRecord, ErrorCode>> {
        let timestamp = wanted.timestamp;
        let known = SPECIAL
            .iter()
            .any(|(special, version)| *special == timestamp && ctx.version >= *version);
        if timestamp < 0 && !known {
            return Some(Err(ErrorCode::UnsupportedVersion));
        }
        let Some(id) = ctx.view.topics.partition(topic, wanted.partition_index) else {
            return Some(Err(ErrorCode::UnknownTopicOrPartition));
        };
        let current_leader_epoch = LeaderEpoch::new(wanted.current_leader_epoch);
        let boundary = |boundary| Ask::Boundary { boundary, current_leader_epoch };
        let ask = match timestamp {
            LATEST => Ask::Latest { current_leader_epoch, is_replica: self.is_replica },
            EARLIEST if !self.is_replica => boundary(TierBoundary::LogStart),
            EARLIEST | EARLIEST_LOCAL => boundary(TierBoundary::LocalLogStart),
            LATEST_TIERED => boundary(TierBoundary::LastUploaded),
            EARLIEST_PENDING_UPLOAD => boundary(TierBoundary::FirstPendingUpload),
            MAX_TIMESTAMP => Ask::Find { target: TimestampTarget::Largest, current_leader_epoch },
            _ => {
                let target = TimestampTarget::since(Timestamp::new(timestamp));
                Ask::Find { target, current_leader_epoch }
            }
        };
        // A `read_committed` search also needs the last stable offset, so ask for the bounds first.
        // The partition's shard answers in order, so they arrive before the search result.
        if self.read_committed
            && matches!(ask, Ask::Find { .. })
            && let Some(bounds) = ctx.ask(id, Ask::Bounds { current_leader_epoch }, index)
        {
            item.take(bounds, true);
        }
        item.take(ctx.ask(id, ask, index)?, self.read_committed)
    }
}

impl PartitionApi for ListOffsets {
    type Item = OffsetItem;

    fn store(&mut self, item: &mut OffsetItem, answer: Answer) -> bool {
        item.result = item.take(answer, self.read_committed);
        item.result.is_some()
    }

    fn respond(&self, ctx: &mut Context<'_>, items: &ByTopic<OffsetItem>) {
        let partitions: Vec<_> =
            items.iter().map(|item| partition_response(item, ctx.version)).collect();
        let topics = items
            .group(&partitions, |name, partitions| ListOffsetsTopicResponse { name, partitions });
        ctx.write(&ListOffsetsResponse { topics: Array::new(&topics), ..Default::default() });
    }
}

impl OffsetItem {
    /// Converts an answer from the partition's shard into a result. A `read_committed` search by
    /// timestamp gets two answers. The first holds the partition's bounds: this method then stores
    /// the last stable offset and returns `None`.
    fn take(
        &mut self,
        answer: Answer,
        read_committed: bool,
    ) -> Option<Result<FoundRecord, ErrorCode>> {
        let is_stable = |found: &FoundRecord| self.last_stable.is_none_or(|end| found.offset < end);
        let result = match answer {
            Answer::Bounds(bounds) if self.timestamp >= 0 || self.timestamp == MAX_TIMESTAMP => {
                self.last_stable = Some(bounds.map_or(Offset::ZERO, |bounds| bounds.last_stable));
                return None;
            }
            Answer::Bounds(bounds) => bounds.map(|it| latest(&it, read_committed)),
            Answer::Found(found) => found.map(|found| found.filter(is_stable).unwrap_or(NONE)),
            Answer::Read(Err(error)) => Err(error),
            other => unreachable!("an offset was answered by {other:?}"),
        };
        Some(result.map_err(ask_error_code))
    }
}

fn latest(bounds: &Bounds, read_committed: bool) -> FoundRecord {
    let offset = if read_committed { bounds.last_stable } else { bounds.high_watermark };
    // The leader epoch lets the client detect a truncation later.
    FoundRecord::at(offset, Some(bounds.leader_epoch))
}

fn partition_response(item: &OffsetItem, version: i16) -> ListOffsetsPartitionResponse {
    let partition_index = item.partition;
    match item.result.as_ref().expect("every item was answered") {
        Ok(found) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: 0,
            timestamp: found.timestamp.get(),
            offset: found.offset.get(),
            leader_epoch: found.leader_epoch.get(),
        },
        Err(error) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: match error {
                ErrorCode::OffsetNotAvailable if version < NOT_AVAILABLE_FROM => {
                    ErrorCode::LeaderNotAvailable.code()
                }
                error => error.code(),
            },
            ..Default::default()
        },
    }
}
