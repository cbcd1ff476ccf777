//! AlterShareGroupOffsets: sets the start offsets of an empty share group, which also resets its
//! delivery counts. A group that does not exist is created.

use std::collections::BTreeMap;

use super::{admit_change, code_fields, refusal_fields};
use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::nest;
use crate::coordinator::group::{Refused, Request, Response, ShareStateChange};
use crate::handlers::audit_trail::{ChangeAuthor, short_name};
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{QUESTIONS_MAX, Respond, only};
use crate::types::{Offset, PartitionIndex, TopicPartition, Uuid};

#[derive(Debug)]
struct AlterShareOffsets {
    group: String,
    topics: Vec<AlteredShareTopic>,
    author: ChangeAuthor,
}

#[derive(Debug)]
struct AlteredShareTopic {
    name: String,
    /// Zero if the topic is unknown or the client may not read it.
    id: Uuid,
    /// Each partition and its offset, with the reason if it did not reach the coordinator.
    partitions: Vec<(PartitionIndex, i64, ErrorCode)>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AlterShareGroupOffsetsRequest, "an AlterShareGroupOffsets");
    if request.topics.iter().map(|topic| 1 + topic.partitions.len()).sum::<usize>() > QUESTIONS_MAX
    {
        return Handled::Close("an AlterShareGroupOffsets request with too many partitions");
    }
    if let Err(refused) = admit_change(ctx, frame, AclOperation::Read, request.group_id) {
        refuse(ctx, &refused);
        return Handled::Responded;
    }
    let (mut topics, mut offsets) = (Vec::new(), BTreeMap::new());
    for asked in request.topics {
        let name = asked.topic_name;
        let denial = ctx.denial(frame.requester, AclOperation::Read, AclResource::Topic, name);
        let topic = ctx.image.topic_named(name).filter(|_| denial.is_none());
        let id = topic.map_or(Uuid::ZERO, |topic| topic.id);
        let partitions = asked.partitions.iter().map(|wanted| {
            let partition = PartitionIndex::new(wanted.partition_index);
            let key = TopicPartition { topic: id, partition };
            let code = match topic {
                None => denial.unwrap_or(ErrorCode::UnknownTopicOrPartition),
                Some(_) if wanted.partition_index < 0 => ErrorCode::InvalidRequest,
                Some(_) if ctx.image.partition(key).is_none() => ErrorCode::UnknownTopicOrPartition,
                Some(_) => {
                    offsets.insert(key, Offset::new(wanted.start_offset));
                    ErrorCode::None
                }
            };
            (partition, wanted.start_offset, code)
        });
        topics.push(AlteredShareTopic {
            name: name.to_owned(),
            id,
            partitions: partitions.collect(),
        });
    }
    let (group, change) = (request.group_id.to_owned(), ShareStateChange::SetOffsets(offsets));
    let question = Request::ChangeShareState { group, change };
    let (group, author) = (short_name(request.group_id).to_owned(), ChangeAuthor::of(ctx, frame));
    ctx.ask_group(request.group_id, question, AlterShareOffsets { group, topics, author }).into()
}

impl Respond for AlterShareOffsets {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let failures = match only(answers) {
            Response::ChangeShareState(Ok(outcome)) => outcome.failures,
            Response::ChangeShareState(Err(refused)) => {
                let description = || format!("set offsets of share group {}", self.group);
                self.author.record(ctx, refusal_fields(&refused).0, description);
                return refuse(ctx, &refused);
            }
            other => unreachable!("a change of offsets was answered by {other:?}"),
        };
        let partitions = self.topics.iter().map(|topic| {
            let results = topic.partitions.iter().map(|&(partition, offset, code)| {
                let failure = failures.get(&TopicPartition { topic: topic.id, partition });
                let (error_code, error_message) =
                    failure.map_or(code_fields(code), |it| (it.code.code(), Some(&*it.message)));
                self.author.record(ctx, error_code, || {
                    let (group, topic) = (&self.group, &topic.name);
                    format!(
                        "set the offset of share group {group} for {topic}-{partition} to {offset}"
                    )
                });
                let partition_index = partition.get();
                AlterShareGroupOffsetsResponsePartition {
                    partition_index,
                    error_code,
                    error_message,
                }
            });
            results.collect()
        });
        let partitions: Vec<Vec<_>> = partitions.collect();
        let topics = nest(&self.topics, &partitions, |topic, partitions| {
            AlterShareGroupOffsetsResponseTopic {
                topic_name: &topic.name,
                topic_id: topic.id,
                partitions,
            }
        });
        let response =
            AlterShareGroupOffsetsResponse { responses: (&topics).into(), ..Default::default() };
        ctx.write(&response);
    }
}

fn refuse(ctx: &mut Context<'_>, refused: &Refused) {
    let (error_code, error_message) = refusal_fields(refused);
    ctx.write(&AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() });
}
