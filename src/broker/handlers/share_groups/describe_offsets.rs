//! DescribeShareGroupOffsets: the start offsets of share partitions, and their lag (KIP-1226).
//!
//! If the request names no topics for a group, the group's coordinator lists them. Then each
//! partition's share coordinator is asked for its state, and its leader for its end offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{admit, code_fields};
use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::{lists_of, nest};
use crate::coordinator::group::{AssignedTopic, Request, Response};
use crate::coordinator::share::{ShareCall, ShareKey, ShareRequest};
use crate::partitions::{Answer, CoordinatorRequest};
use crate::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::coordinator_call::QUESTIONS_MAX;
use crate::request::error::group_error_code;
use crate::types::{PartitionIndex, Requester, TopicPartition, Uuid};

const LAG_FROM: i16 = 1;
/// The start offset or the lag of a partition without one.
const UNKNOWN: i64 = -1;

#[derive(Debug)]
struct DescribeShareOffsets {
    requester: Requester,
    groups: Vec<ShareOffsetsGroup>,
    /// The partitions of all groups. Their indexes are the items of their questions.
    partitions: Vec<ShareOffsetsPartition>,
    /// The index of each share partition's first mention, by group id. Only that one is asked for,
    /// so that repetitions cannot crowd out the partition's acknowledgements.
    asked: BTreeMap<Arc<str>, BTreeMap<TopicPartition, usize>>,
    /// The number of topics and partitions that the response may still take.
    room: usize,
    waiting: usize,
}

#[derive(Debug)]
struct ShareOffsetsGroup {
    id: Arc<str>,
    code: ErrorCode,
    /// Each topic's name and id, and the range of its partitions.
    topics: Vec<(String, Uuid, core::ops::Range<usize>)>,
}

#[derive(Debug)]
struct ShareOffsetsPartition {
    id: TopicPartition,
    /// The index of the entry that has the result: this one, or an earlier mention.
    source: usize,
    /// The number of offsets from the start offset on whose delivery has ended.
    completed: i32,
    result: DescribeShareGroupOffsetsResponsePartition<'static>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeShareGroupOffsetsRequest, "a DescribeShareGroupOffsets");
    if request.groups.len() > QUESTIONS_MAX {
        return Handled::Close("a DescribeShareGroupOffsets request with too many groups");
    }
    let mut call = DescribeShareOffsets {
        requester: frame.requester.clone(),
        groups: Vec::new(),
        partitions: Vec::new(),
        asked: BTreeMap::new(),
        room: QUESTIONS_MAX,
        waiting: 0,
    };
    for (index, asked) in request.groups.iter().enumerate() {
        let refused = admit(ctx, frame, AclOperation::Describe, asked.group_id).err();
        let code = refused.map_or(ErrorCode::None, |refused| group_error_code(refused.error));
        call.groups.push(ShareOffsetsGroup { id: asked.group_id.into(), code, topics: Vec::new() });
        match (asked.topics, ctx.partition_of_group(asked.group_id)) {
            _ if code.is_error() => {}
            (Some(topics), _) => call.add_named(ctx, index, topics),
            (None, None) => call.groups[index].code = ErrorCode::NotCoordinator,
            (None, Some(id)) => {
                let request = Request::SharePartitions { group: asked.group_id.to_owned() };
                ctx.ask_host(id, CoordinatorRequest::Groups(Box::new(request)), index);
                call.waiting += 1;
            }
        }
    }
    if call.waiting > 0 {
        return Handled::wait_for(call);
    }
    call.respond(ctx);
    Handled::Responded
}

impl DescribeShareOffsets {
    /// Adds the topics that the request names for a group.
    fn add_named(
        &mut self,
        ctx: &mut Context<'_>,
        group: usize,
        topics: Array<'_, DescribeShareGroupOffsetsRequestTopic<'_>>,
    ) {
        if !self.reserve(group, topics.iter().map(|topic| 1 + topic.partitions.len()).sum()) {
            return;
        }
        for topic in topics {
            let name = topic.topic_name;
            let denial =
                ctx.denial(&self.requester, AclOperation::Describe, AclResource::Topic, name);
            let known = ctx.image.topic_named(name).filter(|_| denial.is_none());
            let id = known.map_or(Uuid::ZERO, |topic| topic.id);
            let partitions = topic.partitions.iter().collect();
            let topic = AssignedTopic { id, name: name.to_owned(), partitions };
            self.add(ctx, group, topic, denial.unwrap_or(ErrorCode::None));
        }
    }

    /// Adds the topics that a group's coordinator has listed, if the client may describe them.
    fn add_listed(&mut self, ctx: &mut Context<'_>, group: usize, mut topics: Vec<AssignedTopic>) {
        let who = &self.requester;
        topics.retain(|it| ctx.sees(who, AclOperation::Describe, AclResource::Topic, &it.name));
        if self.reserve(group, topics.iter().map(|topic| 1 + topic.partitions.len()).sum()) {
            topics.into_iter().for_each(|topic| self.add(ctx, group, topic, ErrorCode::None));
        }
    }

    /// Takes room for a group's topics and partitions, or fails the group.
    fn reserve(&mut self, group: usize, items: usize) -> bool {
        let room = self.room.checked_sub(items);
        match room {
            Some(room) => self.room = room,
            None => self.groups[group].code = ErrorCode::InvalidRequest,
        }
        room.is_some()
    }

    /// Adds a topic, and asks for the state of its partitions. As in Kafka, a partition that does
    /// not exist has no start offset and no error.
    fn add(&mut self, ctx: &mut Context<'_>, group: usize, topic: AssignedTopic, code: ErrorCode) {
        let (group, first) = (&mut self.groups[group], self.partitions.len());
        let asked = self.asked.entry(Arc::clone(&group.id)).or_default();
        for index in topic.partitions {
            let id = TopicPartition { topic: topic.id, partition: PartitionIndex::new(index) };
            let (item, exists) = (self.partitions.len(), ctx.image.partition(id).is_some());
            let source = if exists { *asked.entry(id).or_insert(item) } else { item };
            if exists && source == item {
                let key = ShareKey { group: Arc::clone(&group.id), partition: id };
                let reply = ctx.reply(item);
                ctx.service
                    .outbound()
                    .ask_share_state(ShareRequest { key, call: ShareCall::Summary }, reply);
                self.waiting += 1;
            }
            let result = without_offset(index, code);
            self.partitions.push(ShareOffsetsPartition { id, source, completed: 0, result });
        }
        group.topics.push((topic.name, topic.id, first..self.partitions.len()));
    }

    fn respond(&self, ctx: &mut Context<'_>) {
        let partitions: Vec<_> =
            self.partitions.iter().map(|it| self.partitions[it.source].result).collect();
        let topics = lists_of(self.groups.iter(), |group| {
            group.topics.iter().map(|(topic_name, topic_id, range)| {
                let (topic_id, partitions) = (*topic_id, Array::new(&partitions[range.clone()]));
                DescribeShareGroupOffsetsResponseTopic { topic_name, topic_id, partitions }
            })
        });
        let groups = nest(&self.groups, &topics, |group, topics| {
            let (error_code, mut error_message) = code_fields(group.code);
            if group.code == ErrorCode::InvalidRequest {
                error_message = Some("The request is about too many partitions: split it.");
            }
            DescribeShareGroupOffsetsResponseGroup {
                group_id: &group.id,
                topics,
                error_code,
                error_message,
            }
        });
        let response =
            DescribeShareGroupOffsetsResponse { groups: (&groups).into(), ..Default::default() };
        ctx.write(&response);
    }
}

impl Pending for DescribeShareOffsets {
    fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Step {
        let item = item as usize;
        match answer {
            Answer::Group(response) => match *response {
                Response::SharePartitions(Ok(topics)) => self.add_listed(ctx, item, topics),
                Response::SharePartitions(Err(error)) => {
                    self.groups[item].code = group_error_code(error);
                }
                other => unreachable!("a list of partitions was answered by {other:?}"),
            },
            // As in Kafka, state that cannot be read is reported like missing state.
            Answer::ShareState(response) => {
                if let Ok(Some(state)) = *response {
                    let partition = &mut self.partitions[item];
                    partition.result.start_offset = state.start_offset.get();
                    partition.result.leader_epoch = state.leader_epoch.get();
                    partition.completed = state.delivery_complete_count;
                    let has_lag = state.start_offset.get() != UNKNOWN && partition.completed >= 0;
                    if has_lag && ctx.version >= LAG_FROM {
                        ctx.ask_host(partition.id, CoordinatorRequest::EndOffset, item);
                        self.waiting += 1;
                    }
                }
            }
            Answer::EndOffset(end) => {
                let ShareOffsetsPartition { completed, result, .. } = &mut self.partitions[item];
                match end {
                    Ok(end) => {
                        let ahead = end.get().saturating_sub(result.start_offset);
                        result.lag = ahead.saturating_sub((*completed).into());
                    }
                    Err(code) => *result = without_offset(result.partition_index, code),
                }
            }
            other => unreachable!("a share partition's offset was answered by {other:?}"),
        }
        self.waiting -= 1;
        if self.waiting > 0 {
            return Step::Waiting;
        }
        self.respond(ctx);
        Step::Responded
    }
}

fn without_offset(
    partition_index: i32,
    code: ErrorCode,
) -> DescribeShareGroupOffsetsResponsePartition<'static> {
    let (error_code, error_message) = code_fields(code);
    DescribeShareGroupOffsetsResponsePartition {
        partition_index,
        start_offset: UNKNOWN,
        leader_epoch: 0,
        lag: UNKNOWN,
        error_code,
        error_message,
    }
}
