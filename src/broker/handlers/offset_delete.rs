//! OffsetDelete: deletes a group's offsets for topics that it no longer consumes (KIP-496).

use super::audit_trail::{ChangeAuthor, short_name};
use super::offset_commit::{CommitOutline, OutlinedTopic};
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
use crate::types::{PartitionIndex, Uuid};

/// The request's topics, kept for the response.
#[derive(Debug)]
struct OffsetDelete {
    group: String,
    outline: CommitOutline,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, OffsetDeleteRequest, "an OffsetDelete");
    let who = frame.requester;
    if let Some(error) = ctx.denial(who, AclOperation::Delete, AclResource::Group, request.group_id)
    {
        return ctx
            .respond(&OffsetDeleteResponse { error_code: error.code(), ..Default::default() });
    }
    let mut outline = CommitOutline::new(None);
    let mut topics = Vec::new();
    for topic in request.topics {
        let denial = ctx.denial(who, AclOperation::Read, AclResource::Topic, topic.name);
        let indexes = || topic.partitions.iter().map(|partition| partition.partition_index);
        let exists = |index: i32| ctx.view.topics.partition(topic.name, index).is_some();
        let refused =
            |index| denial.or((!exists(index)).then_some(ErrorCode::UnknownTopicOrPartition));
        let partitions = indexes().map(|index| (index, refused(index))).collect();
        let name = topic.name.to_owned();
        outline.topics.push(OutlinedTopic { name, id: Uuid::ZERO, partitions });
        let known: Vec<PartitionIndex> =
            indexes().filter(|index| refused(*index).is_none()).map(PartitionIndex::new).collect();
        if !known.is_empty() {
            topics.push((topic.name.to_owned(), known));
        }
    }
    let delete = DeleteOffsetsRequest { group: request.group_id.to_owned(), topics };
    let question = Request::DeleteOffsets(delete);
    let (group, author) = (short_name(request.group_id).to_owned(), ChangeAuthor::of(ctx, frame));
    ctx.ask_group(request.group_id, question, OffsetDelete { group, outline, author }).into()
}

impl Respond for OffsetDelete {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let deleted = match answer_of!(only(answers), Response::DeleteOffsets) {
            Ok(deleted) => deleted,
            Err(error) => {
                let error_code = group_error_code(error).code();
                self.author
                    .record(ctx, error_code, || format!("deleted offsets of group {}", self.group));
                return ctx.write(&OffsetDeleteResponse { error_code, ..Default::default() });
            }
        };
        let results = deleted.iter().flat_map(|topic| &topic.partitions);
        let codes = results.map(|(_, it)| it.err().map_or(ErrorCode::None, group_error_code));
        let partitions = self.outline.results(codes, |partition_index, error_code| {
            OffsetDeleteResponsePartition { partition_index, error_code }
        });
        for (OutlinedTopic { name, .. }, results) in self.outline.topics.iter().zip(&partitions) {
            for OffsetDeleteResponsePartition { partition_index, error_code } in results {
                self.author.record(ctx, *error_code, || {
                    format!(
                        "deleted the offset of group {} for {name}-{partition_index}",
                        self.group
                    )
                });
            }
        }
        let topics = nest(&self.outline.topics, &partitions, |topic, partitions| {
            OffsetDeleteResponseTopic { name: &topic.name, partitions }
        });
        ctx.write(&OffsetDeleteResponse { topics: Array::new(&topics), ..Default::default() });
    }
}
