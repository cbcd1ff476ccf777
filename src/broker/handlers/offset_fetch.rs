//! OffsetFetch: reads the committed offsets of groups.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{
    FetchGroup, FetchRequest, FetchTopic, FetchedGroup, FetchedPartition, FetchedTopic, Request,
    Response,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use crate::protocol::{Array, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond, in_order};
use crate::request::error::group_error_code;
use crate::types::{LeaderEpoch, PartitionIndex, Requester, Uuid};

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
    let Ok(request) = OffsetFetchRequest::decode(frame.body, frame.version) else {
        return Handled::Close("an OffsetFetch request that cannot be decoded");
    };
    let mut groups: Vec<FetchGroup> = match frame.version {
        ..BATCHED_FROM => vec![only_group(&request)],
        _ => request.groups.iter().map(|group| look_up(ctx, frame.version, &group)).collect(),
    };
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
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let fetched = answers.into_iter().flat_map(|answer| match answer {
            Response::Fetch(groups) => groups,
            other => unreachable!("a fetch was answered by {other:?}"),
        });
        let mut groups = in_order(&self.places, fetched);
        // A request for all topics has not named the topics that the coordinator found.
        for topics in groups.iter_mut().filter_map(|group| group.topics.as_mut().ok()) {
            topics.retain(|it| {
                ctx.sees(&self.requester, AclOperation::Describe, AclResource::Topic, &it.name)
            });
        }
        if to.version < BATCHED_FROM {
            let group = groups.pop().expect("one group was asked about");
            return self.respond_one(ctx, &group, to);
        }
        if to.version >= TOPIC_IDS_FROM {
            for topics in groups.iter_mut().filter_map(|group| group.topics.as_mut().ok()) {
                for topic in topics.iter_mut().filter(|topic| topic.id == Uuid::ZERO) {
                    topic.id =
                        ctx.view.topics.by_name(&topic.name).map_or(Uuid::ZERO, |e| e.topic.id);
                }
                // These versions name topics by id only, so omit deleted topics, which have no id.
                topics.retain(|topic| topic.id != Uuid::ZERO);
            }
        }
        self.respond_all(ctx, &groups, to);
    }
}

impl OffsetFetch {
    fn respond_one(&self, ctx: &mut Context<'_>, group: &FetchedGroup, to: Caller) {
        let code = group.topics.as_ref().err().map_or(0, |error| group_error_code(*error).code());
        let per_partition = code != 0 && to.version < GROUP_ERROR_FROM;
        let refused: Vec<(FetchedTopic, i16)> = match &group.topics {
            Ok(_) => self.refused[0]
                .iter()
                .map(|(it, error)| (without_offsets(it), error.code()))
                .collect(),
            Err(_) => self.topics.iter().map(|it| (without_offsets(it), code)).collect(),
        };
        let fetched = group.topics.iter().flatten().map(|topic| (topic, None));
        let topics: Vec<_> =
            fetched.chain(refused.iter().map(|(it, code)| (it, Some(*code)))).collect();
        let partitions: Vec<Vec<OffsetFetchResponsePartition<'_>>> = topics
            .iter()
            .map(|(topic, refusal)| {
                let partitions = topic.partitions.iter().map(|partition| {
                    let error_code = refusal.unwrap_or_else(|| error_code(partition));
                    OffsetFetchResponsePartition {
                        partition_index: partition.partition.get(),
                        committed_offset: partition.offset.map_or(-1, |offset| offset.get()),
                        committed_leader_epoch: partition.leader_epoch.get(),
                        metadata: Some(&partition.metadata),
                        error_code,
                    }
                });
                partitions.collect()
            })
            .collect();
        let topics: Vec<OffsetFetchResponseTopic<'_>> = topics
            .iter()
            .zip(&partitions)
            .map(|((topic, _), partitions)| OffsetFetchResponseTopic {
                name: &topic.name,
                partitions: Array::new(partitions),
            })
            .collect();
        let response = OffsetFetchResponse {
            topics: Array::new(&topics),
            error_code: if per_partition { 0 } else { code },
            ..Default::default()
        };
        ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
    }

    fn respond_all(&self, ctx: &mut Context<'_>, groups: &[FetchedGroup], to: Caller) {
        let partitions: Vec<Vec<Vec<OffsetFetchResponsePartitions<'_>>>> = groups
            .iter()
            .zip(&self.refused)
            .map(|(group, refused)| {
                let known = group.topics.iter().flatten().map(|topic| fetched(&topic.partitions));
                known.chain(refused.iter().map(refused_partitions)).collect()
            })
            .collect();
        let topics: Vec<Vec<OffsetFetchResponseTopics<'_>>> = groups
            .iter()
            .zip(&self.refused)
            .zip(&partitions)
            .map(|((group, refused), partitions)| {
                let known = group.topics.iter().flatten().map(|topic| (&topic.name, topic.id));
                let names = known.chain(refused.iter().map(|(topic, _)| (&topic.name, topic.id)));
                let topics = names.zip(partitions).map(|((name, topic_id), partitions)| {
                    OffsetFetchResponseTopics { name, topic_id, partitions: Array::new(partitions) }
                });
                topics.collect()
            })
            .collect();
        let groups: Vec<OffsetFetchResponseGroup<'_>> = groups
            .iter()
            .zip(&topics)
            .map(|(group, topics)| {
                let error = group.topics.as_ref().err();
                OffsetFetchResponseGroup {
                    group_id: &group.group,
                    topics: if error.is_some() { Array::EMPTY } else { Array::new(topics) },
                    error_code: error.map_or(0, |error| group_error_code(*error).code()),
                }
            })
            .collect();
        let response = OffsetFetchResponse { groups: Array::new(&groups), ..Default::default() };
        ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
    }
}

/// Returns a partition's error code. With `require_stable`, an offset that an open transaction may
/// change gets UNSTABLE_OFFSET_COMMIT (KIP-447).
fn error_code(partition: &FetchedPartition) -> i16 {
    if partition.is_unstable { ErrorCode::UnstableOffsetCommit.code() } else { 0 }
}

fn fetched(partitions: &[FetchedPartition]) -> Vec<OffsetFetchResponsePartitions<'_>> {
    partitions
        .iter()
        .map(|partition| OffsetFetchResponsePartitions {
            partition_index: partition.partition.get(),
            committed_offset: partition.offset.map_or(-1, |offset| offset.get()),
            committed_leader_epoch: partition.leader_epoch.get(),
            metadata: Some(&partition.metadata),
            error_code: error_code(partition),
        })
        .collect()
}

fn refused_partitions((topic, error): &RefusedTopic) -> Vec<OffsetFetchResponsePartitions<'_>> {
    topic
        .partitions
        .iter()
        .map(|partition| OffsetFetchResponsePartitions {
            partition_index: partition.get(),
            committed_offset: -1,
            committed_leader_epoch: -1,
            metadata: Some(""),
            error_code: error.code(),
        })
        .collect()
}

fn without_offsets(topic: &FetchTopic) -> FetchedTopic {
    let partition = |partition: &PartitionIndex| FetchedPartition {
        partition: *partition,
        offset: None,
        leader_epoch: LeaderEpoch::UNKNOWN,
        metadata: String::new(),
        is_unstable: false,
    };
    let partitions = topic.partitions.iter().map(partition).collect();
    FetchedTopic { name: topic.name.clone(), id: topic.id, partitions }
}
