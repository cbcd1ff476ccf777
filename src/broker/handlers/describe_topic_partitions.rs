//! DescribeTopicPartitions: topics and their partitions, page by page (KIP-966).
//!
//! Topics are sorted by name, and the cursor names the first partition of the next page. If the
//! cursor's topic is deleted or not requested, the page starts at the next topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::names::refuse_too_many;
use crate::acl::{AclOperation, AclResource};
use crate::metadata::{PartitionState, Topic, validate_topic_name};
use crate::partitions::is_internal;
use crate::protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use crate::protocol::{Array, ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::replicas::Replicas;
use crate::types::CollectTree as _;

/// A topic on a page: its name, its metadata if it exists, and the range of its partitions.
struct Shown<'a> {
    name: &'a str,
    topic: Option<&'a Arc<Topic>>,
    first: usize,
    end: usize,
}

impl Shown<'_> {
    fn states(&self) -> &[PartitionState] {
        self.topic.map_or(&[], |topic| &topic.partitions[self.first..self.end])
    }
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeTopicPartitionsRequest, "a DescribeTopicPartitions");
    if let Some(refusal) = refuse_too_many(ctx, request.topics.len()) {
        return refusal;
    }
    if request.cursor.is_some_and(|cursor| cursor.partition_index < 0) {
        let names = request.topics.iter().map(|topic| topic.name);
        let mut topics = ArrayWriter::of::<DescribeTopicPartitionsResponse<'_>>(ctx.version);
        topics.extend(names.map(|name| failed(name, ErrorCode::InvalidRequest)));
        return write(ctx, topics, None);
    }
    let image = Arc::clone(ctx.image);
    let from = request.cursor.map_or("", |cursor| cursor.topic_name);
    let is_ahead = |name: &&str| *name >= from;
    let names: BTreeSet<&str> = match request.topics.is_empty() {
        true => image.topics().map(|topic| &*topic.name).filter(is_ahead).collect_tree(),
        false => request.topics.iter().map(|topic| topic.name).filter(is_ahead).collect_tree(),
    };
    let (who, describe) = (frame.requester, AclOperation::Describe);
    let (names, denied): (Vec<&str>, Vec<&str>) = match request.topics.is_empty() {
        true => (names.into_iter().collect(), Vec::new()),
        false => names.into_iter().partition(|it| ctx.may(who, describe, AclResource::Topic, it)),
    };
    let most = ctx.view.settings.network.partitions_described_max;
    let asked = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let mut left = asked.min(most).max(1);
    let mut shown = Vec::new();
    let mut next_cursor = None;
    for name in names.into_iter().filter(|it| ctx.sees(who, describe, AclResource::Topic, it)) {
        let first = request.cursor.filter(|cursor| cursor.topic_name == name);
        let first = first.map_or(0, |cursor| cursor.partition_index as usize);
        let topic = image.topic_named(name);
        let count = topic.map_or(0, |topic| topic.partitions.len());
        if left == 0 && topic.is_some() {
            next_cursor = Some(Cursor { topic_name: name, partition_index: 0 });
            break;
        }
        let first = first.min(count);
        let end = count.min(first + left);
        left -= end - first;
        shown.push(Shown { name, topic, first, end });
        if end < count {
            next_cursor = Some(Cursor { topic_name: name, partition_index: end as i32 });
            break;
        }
    }
    respond(ctx, frame, (&shown, &denied), next_cursor)
}

fn respond(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    (shown, denied): (&[Shown<'_>], &[&str]),
    next_cursor: Option<Cursor<'_>>,
) -> Handled {
    let mut topics = ArrayWriter::of::<DescribeTopicPartitionsResponse<'_>>(ctx.version);
    for shown in shown {
        let mut partitions = topics.inner();
        for (index, state) in (shown.first as i32..).zip(shown.states()) {
            let replicas = Replicas::of(ctx.image, frame.listener, state);
            partitions.push(&partition(index, state, &replicas));
        }
        let operations =
            ctx.authorized_operations(frame.requester, true, AclResource::Topic, shown.name);
        topics.push_around(partitions, |partitions| DescribeTopicPartitionsResponseTopic {
            topic_authorized_operations: operations,
            ..topic(shown, partitions)
        });
    }
    topics.extend(denied.iter().map(|name| failed(name, ErrorCode::TopicAuthorizationFailed)));
    write(ctx, topics, next_cursor)
}

fn write(ctx: &mut Context<'_>, topics: ArrayWriter, next_cursor: Option<Cursor<'_>>) -> Handled {
    ctx.write_around(topics, |topics| DescribeTopicPartitionsResponse {
        topics,
        next_cursor,
        ..Default::default()
    });
    Handled::Responded
}

fn partition<'a>(
    partition_index: i32,
    state: &PartitionState,
    replicas: &'a Replicas,
) -> DescribeTopicPartitionsResponsePartition<'a> {
    DescribeTopicPartitionsResponsePartition {
        error_code: replicas.error.code(),
        partition_index,
        leader_id: replicas.leader,
        leader_epoch: state.leader_epoch.get(),
        replica_nodes: Array::new(&replicas.all),
        isr_nodes: Array::new(&replicas.in_sync),
        eligible_leader_replicas: Some(Array::new(&replicas.eligible)),
        last_known_elr: Some(Array::new(&replicas.last_known_eligible)),
        offline_replicas: Array::new(&replicas.offline),
    }
}

fn topic<'a>(
    shown: &Shown<'a>,
    partitions: Array<'a, DescribeTopicPartitionsResponsePartition<'a>>,
) -> DescribeTopicPartitionsResponseTopic<'a> {
    let Some(topic) = shown.topic else {
        let error = match validate_topic_name(shown.name) {
            Ok(()) => ErrorCode::UnknownTopicOrPartition,
            Err(_) => ErrorCode::InvalidTopicException,
        };
        return failed(shown.name, error);
    };
    DescribeTopicPartitionsResponseTopic {
        name: Some(shown.name),
        topic_id: topic.id,
        is_internal: is_internal(&topic.name),
        partitions,
        ..Default::default()
    }
}

fn failed(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic<'_> {
    let (error_code, name) = (error.code(), Some(name));
    DescribeTopicPartitionsResponseTopic { error_code, name, ..Default::default() }
}
