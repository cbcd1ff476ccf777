//! DeleteShareGroupOffsets: deletes an empty share group's state for whole topics.

use std::collections::BTreeMap;

use super::{admit_change, code_fields, refusal_fields};
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{Refused, Request, Response, ShareStateChange};
use crate::handlers::audit_trail::{ChangeAuthor, short_name};
use crate::protocol::ErrorCode;
use crate::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{QUESTIONS_MAX, Respond, only};
use crate::types::{CollectTree as _, Uuid};

#[derive(Debug)]
struct DeleteShareOffsets {
    /// Each topic's name, and its id or the reason why it did not reach the coordinator.
    topics: Vec<(String, Result<Uuid, ErrorCode>)>,
    group: String,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DeleteShareGroupOffsetsRequest, "a DeleteShareGroupOffsets");
    if request.topics.len() > QUESTIONS_MAX {
        return Handled::Close("a DeleteShareGroupOffsets request with too many topics");
    }
    if let Err(refused) = admit_change(ctx, frame, AclOperation::Delete, request.group_id) {
        refuse(ctx, &refused);
        return Handled::Responded;
    }
    let topics = request.topics.iter().map(|topic| {
        let name = topic.topic_name;
        let denial = ctx.denial(frame.requester, AclOperation::Read, AclResource::Topic, name);
        let id = ctx.image.topic_named(name).map(|topic| topic.id);
        (name.to_owned(), denial.map_or(id.ok_or(ErrorCode::UnknownTopicOrPartition), Err))
    });
    let topics: Vec<_> = topics.collect();
    let ids = topics.iter().filter_map(|(_, id)| id.ok()).collect_tree();
    let (group, change) = (request.group_id.to_owned(), ShareStateChange::DeleteTopics(ids));
    let question = Request::ChangeShareState { group, change };
    let (group, author) = (short_name(request.group_id).to_owned(), ChangeAuthor::of(ctx, frame));
    ctx.ask_group(request.group_id, question, DeleteShareOffsets { topics, group, author }).into()
}

impl Respond for DeleteShareOffsets {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let outcome = match only(answers) {
            Response::ChangeShareState(Ok(outcome)) => outcome,
            Response::ChangeShareState(Err(refused)) => {
                let description = || format!("deleted offsets of share group {}", self.group);
                self.author.record(ctx, refusal_fields(&refused).0, description);
                return refuse(ctx, &refused);
            }
            other => unreachable!("a deletion of offsets was answered by {other:?}"),
        };
        let failures: BTreeMap<_, _> =
            outcome.failures.iter().map(|(id, failure)| (id.topic, failure)).collect_tree();
        let topics = self.topics.iter().filter_map(|(topic_name, id)| {
            let (topic_id, (error_code, error_message)) = match (*id, &outcome.topics) {
                (Err(code @ ErrorCode::TopicAuthorizationFailed), _) => {
                    (Uuid::ZERO, code_fields(code))
                }
                // As in Kafka, a group that has never had state reports no topics.
                (_, None) => return None,
                (Err(code), _) => (Uuid::ZERO, code_fields(code)),
                (Ok(id), Some(deleted)) if deleted.contains(&id) => {
                    let failure = failures.get(&id);
                    (id, failure.map_or((0, None), |it| (it.code.code(), Some(&*it.message))))
                }
                (Ok(_), Some(_)) => {
                    let message = "There is no offset information to delete.";
                    (Uuid::ZERO, (ErrorCode::UnknownTopicOrPartition.code(), Some(message)))
                }
            };
            self.author.record(ctx, error_code, || {
                format!("deleted the offsets of share group {} for topic {topic_name}", self.group)
            });
            Some(DeleteShareGroupOffsetsResponseTopic {
                topic_name,
                topic_id,
                error_code,
                error_message,
            })
        });
        let topics: Vec<_> = topics.collect();
        let response =
            DeleteShareGroupOffsetsResponse { responses: (&topics).into(), ..Default::default() };
        ctx.write(&response);
    }
}

fn refuse(ctx: &mut Context<'_>, refused: &Refused) {
    let (error_code, error_message) = refusal_fields(refused);
    ctx.write(&DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() });
}
