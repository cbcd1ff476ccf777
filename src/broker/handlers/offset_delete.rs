//! OffsetDelete: deletes a group's offsets for topics that it no longer consumes (KIP-496).

use super::audit_trail::{ChangeAuthor, short_name};
use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::nest;
use crate::coordinator::group::{DeleteOffsetsRequest, Request, Response};
use crate::protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_error_code;
use crate::types::PartitionIndex;

/// The request's topics, kept for the response.
#[derive(Debug)]
struct OffsetDelete {
    group: String,
    topics: Vec<Topic>,
    author: ChangeAuthor,
}

#[derive(Debug)]
struct Topic {
    name: String,
    /// Each partition's index, with an error code if it is rejected without asking the coordinator.
    partitions: Vec<(i32, Option<ErrorCode>)>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, OffsetDeleteRequest, "an OffsetDelete");
    let who = frame.requester;
    if let Some(error) = ctx.denial(who, AclOperation::Delete, AclResource::Group, request.group_id)
    {
        return ctx
            .respond(&OffsetDeleteResponse { error_code: error.code(), ..Default::default() });
    }
    let mut outline = Vec::new();
    let mut topics = Vec::new();
    for topic in request.topics {
        let denial = ctx.denial(who, AclOperation::Read, AclResource::Topic, topic.name);
        let indexes = || topic.partitions.iter().map(|partition| partition.partition_index);
        let exists = |index: i32| ctx.view.topics.partition(topic.name, index).is_some();
        let refused =
            |index| denial.or((!exists(index)).then_some(ErrorCode::UnknownTopicOrPartition));
        let partitions = indexes().map(|index| (index, refused(index))).collect();
        outline.push(Topic { name: topic.name.to_owned(), partitions });
        let known: Vec<PartitionIndex> =
            indexes().filter(|index| refused(*index).is_none()).map(PartitionIndex::new).collect();
        if !known.is_empty() {
            topics.push((topic.name.to_owned(), known));
        }
    }
    let delete = DeleteOffsetsRequest { group: request.group_id.to_owned(), topics };
    let question = Request::DeleteOffsets(delete);
    let (group, author) = (short_name(request.group_id).to_owned(), ChangeAuthor::of(ctx, frame));
    ctx.ask_group(request.group_id, question, OffsetDelete { group, topics: outline, author })
        .into()
}

impl Respond for OffsetDelete {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let result = answer_of!(only(answers), Response::DeleteOffsets);
        let deleted = match result {
            Ok(deleted) => deleted,
            Err(error) => {
                let error_code = group_error_code(error).code();
                self.author
                    .record(ctx, error_code, || format!("deleted offsets of group {}", self.group));
                return ctx.write(&OffsetDeleteResponse { error_code, ..Default::default() });
            }
        };
        let mut results = deleted.iter().flat_map(|topic| &topic.partitions);
        let mut partition = |(partition_index, refused): (i32, Option<ErrorCode>)| {
            let error_code = refused.map(ErrorCode::code).unwrap_or_else(|| {
                let (_, result) = results.next().expect("each partition is answered");
                result.err().map_or(0, |error| group_error_code(error).code())
            });
            OffsetDeleteResponsePartition { partition_index, error_code }
        };
        let partitions: Vec<Vec<OffsetDeleteResponsePartition>> = self
            .topics
            .iter()
            .map(|topic| topic.partitions.iter().copied().map(&mut partition).collect())
            .collect();
        for (Topic { name, .. }, results) in self.topics.iter().zip(&partitions) {
            for OffsetDeleteResponsePartition { partition_index, error_code } in results {
                self.author.record(ctx, *error_code, || {
                    format!(
                        "deleted the offset of group {} for {name}-{partition_index}",
                        self.group
                    )
                });
            }
        }
        let topics = nest(&self.topics, &partitions, |topic, partitions| {
            OffsetDeleteResponseTopic { name: &topic.name, partitions }
        });
        ctx.write(&OffsetDeleteResponse { topics: Array::new(&topics), ..Default::default() });
    }
}
