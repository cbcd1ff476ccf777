//! OffsetFetch: reads the committed offsets of groups.

use super::names::{PARTITIONS_PER_NAME, drop_repeated_offsets, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{
    FetchGroup, FetchRequest, FetchTopic, FetchedGroup, FetchedPartition, Request, Response,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use crate::protocol::{ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, in_order};
use crate::request::error::group_error_code;
use crate::types::{PartitionIndex, Requester, Uuid};

/// The first version whose response has an error for the whole group.
const GROUP_ERROR_FROM: i16 = 2;
/// The first version that asks about many groups.
const BATCHED_FROM: i16 = 8;
/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

/// A topic that is not passed to the coordinator, and the error of its partitions.
type RefusedTopic = (FetchTopic, ErrorCode);

#[derive(Debug)]
struct OffsetFetch {
    /// The index of each group in the request.
    places: Vec<usize>,
    requester: Requester,
    /// The refused topics of each group, in request order.
    refused: Vec<Vec<RefusedTopic>>,
    /// The requested topics. Kept only for versions before [`GROUP_ERROR_FROM`], whose responses
    /// repeat the group's error in each partition.
    topics: Vec<FetchTopic>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, OffsetFetchRequest, "an OffsetFetch");
    if let Some(refusal) = refuse_too_many(ctx, count_names(&request)) {
        return refusal;
    }
    let mut groups: Vec<FetchGroup> = match frame.version {
        ..BATCHED_FROM => vec![only_group(&request)],
        _ => request.groups.iter().map(|group| look_up(ctx, frame.version, &group)).collect(),
    };
    drop_repeated_offsets(&mut groups);
    let topics = match (&groups[..], frame.version) {
        ([only], ..GROUP_ERROR_FROM) => only.topics.clone().unwrap_or_default(),
        _ => Vec::new(),
    };
    let refused = groups.iter_mut().map(|group| take_refused(ctx, frame, group)).collect();
    let (requester, require_stable) = (frame.requester.clone(), request.require_stable);
    ctx.ask_about_groups(
        frame,
        AclOperation::Describe,
        (groups.into_iter(), |group: &FetchGroup| group.group.as_str()),
        |groups| Request::Fetch(FetchRequest { groups, require_stable }),
        |places| OffsetFetch { places, requester, refused, topics },
    )
}

fn count_names(request: &OffsetFetchRequest<'_>) -> usize {
    let of_one = request.topics.into_iter().flatten().map(|topic| topic.partition_indexes.len());
    let of_many = request.groups.iter().flat_map(|group| group.topics).flatten();
    let partitions = of_one.chain(of_many.map(|topic| topic.partition_indexes.len()));
    request.groups.len() + partitions.map(|count| 1 + count / PARTITIONS_PER_NAME).sum::<usize>()
}

/// Removes and returns the topics that have unknown ids or that the client may not describe.
fn take_refused(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    group: &mut FetchGroup,
) -> Vec<RefusedTopic> {
    let mut refused = Vec::new();
    let Some(topics) = &mut group.topics else { return refused };
    for topic in core::mem::take(topics) {
        let error = match frame.version >= TOPIC_IDS_FROM && topic.name.is_empty() {
            true => Some(ErrorCode::UnknownTopicId),
            false => {
                ctx.denial(frame.requester, AclOperation::Describe, AclResource::Topic, &topic.name)
            }
        };
        match error {
            Some(error) => refused.push((topic, error)),
            None => topics.push(topic),
        }
    }
    refused
}

fn only_group(request: &OffsetFetchRequest<'_>) -> FetchGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.iter().map(|topic| FetchTopic {
            name: topic.name.to_owned(),
            id: Uuid::ZERO,
            partitions: topic.partition_indexes.iter().map(PartitionIndex::new).collect(),
        });
        topics.collect()
    });
    FetchGroup { group: request.group_id.to_owned(), member_id: None, member_epoch: -1, topics }
}

/// Resolves a group's topics. A topic with an unknown id gets an empty name.
fn look_up(ctx: &Context<'_>, version: i16, group: &OffsetFetchRequestGroup<'_>) -> FetchGroup {
    let topics = group.topics.map(|topics| {
        let topics = topics.iter().map(|topic| {
            let name = match version {
                ..TOPIC_IDS_FROM => topic.name,
                _ => ctx.view.topics.by_id(topic.topic_id).map_or("", |entry| &entry.topic.name),
            };
            let partitions = topic.partition_indexes.iter().map(PartitionIndex::new).collect();
            FetchTopic { name: name.to_owned(), id: topic.topic_id, partitions }
        });
        topics.collect()
    });
    FetchGroup {
        group: group.group_id.to_owned(),
        member_id: group.member_id.map(str::to_owned),
        member_epoch: group.member_epoch,
        topics,
    }
}

impl Respond for OffsetFetch {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let fetched = answers.into_iter().flat_map(|it| answer_of!(it, Response::Fetch));
        let mut groups = in_order(&self.places, fetched);
        // A request for all topics has not named the topics that the coordinator found.
        for topics in groups.iter_mut().filter_map(|group| group.topics.as_mut().ok()) {
            topics.retain(|it| {
                ctx.sees(&self.requester, AclOperation::Describe, AclResource::Topic, &it.name)
            });
        }
        if ctx.version < BATCHED_FROM {
            let group = groups.pop().expect("one group was asked about");
            return self.respond_one(ctx, &group);
        }
        if ctx.version >= TOPIC_IDS_FROM {
            for topics in groups.iter_mut().filter_map(|group| group.topics.as_mut().ok()) {
                for topic in topics.iter_mut().filter(|topic| topic.id == Uuid::ZERO) {
                    topic.id =
                        ctx.view.topics.by_name(&topic.name).map_or(Uuid::ZERO, |e| e.topic.id);
                }
                // These versions name topics by id only, so omit deleted topics, which have no id.
                topics.retain(|topic| topic.id != Uuid::ZERO);
            }
        }
        self.respond_all(ctx, &groups);
    }
}

/// Encodes the topics that the coordinator has found, and then the refused ones. Old and new
/// versions have different types with the same fields.
macro_rules! push_topics {
    ($topics:ident, $row:ident, $group:expr, $refused:expr,
     |$name:ident, $id:pat_param, $rows:ident| $topic:expr) => {
        for topic in $group.topics.iter().flatten() {
            let (mut rows, $name, $id) = ($topics.inner(), &topic.name, topic.id);
            rows.extend(topic.partitions.iter().map(|partition| $row {
                partition_index: partition.partition.get(),
                committed_offset: partition.offset.map_or(-1, |offset| offset.get()),
                committed_leader_epoch: partition.leader_epoch.get(),
                metadata: Some(&partition.metadata),
                error_code: error_code(partition),
            }));
            $topics.push_around(rows, |$rows| $topic);
        }
        for (topic, error) in $refused {
            let (mut rows, $name, $id) = ($topics.inner(), &topic.name, topic.id);
            rows.extend(topic.partitions.iter().map(|partition| $row {
                partition_index: partition.get(),
                committed_offset: -1,
                committed_leader_epoch: -1,
                metadata: Some(""),
                error_code: error.code(),
            }));
            $topics.push_around(rows, |$rows| $topic);
        }
    };
}

impl OffsetFetch {
    fn respond_one(&self, ctx: &mut Context<'_>, group: &FetchedGroup) {
        let code = group.topics.as_ref().err().map_or(0, |error| group_error_code(*error).code());
        let per_partition = code != 0 && ctx.version < GROUP_ERROR_FROM;
        let refused: Vec<_> = match &group.topics {
            Ok(_) => self.refused[0].iter().map(|(topic, error)| (topic, *error)).collect(),
            Err(error) => self.topics.iter().map(|it| (it, group_error_code(*error))).collect(),
        };
        let mut topics = ArrayWriter::of::<OffsetFetchResponse<'_>>(ctx.version);
        push_topics!(
            topics,
            OffsetFetchResponsePartition,
            group,
            refused,
            |name, _, partitions| { OffsetFetchResponseTopic { name, partitions } }
        );
        ctx.write_around(topics, |topics| OffsetFetchResponse {
            topics,
            error_code: if per_partition { 0 } else { code },
            ..Default::default()
        });
    }

    fn respond_all(&self, ctx: &mut Context<'_>, groups: &[FetchedGroup]) {
        let mut results = ArrayWriter::of::<OffsetFetchResponse<'_>>(ctx.version);
        for (group, refused) in groups.iter().zip(&self.refused) {
            let mut topics = results.inner();
            let refused = refused.iter().filter(|_| group.topics.is_ok());
            push_topics!(
                topics,
                OffsetFetchResponsePartitions,
                group,
                refused,
                |name, id, rows| {
                    OffsetFetchResponseTopics { name, topic_id: id, partitions: rows }
                }
            );
            let error = group.topics.as_ref().err();
            results.push_around(topics, |topics| OffsetFetchResponseGroup {
                group_id: &group.group,
                topics,
                error_code: error.map_or(0, |it| group_error_code(*it).code()),
            });
        }
        ctx.write_around(results, |groups| OffsetFetchResponse { groups, ..Default::default() });
    }
}

/// Returns a partition's error code. With `require_stable`, an offset that an open transaction may
/// change gets UNSTABLE_OFFSET_COMMIT (KIP-447).
fn error_code(partition: &FetchedPartition) -> i16 {
    if partition.is_unstable { ErrorCode::UnstableOffsetCommit.code() } else { 0 }
}
