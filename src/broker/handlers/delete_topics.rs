//! DeleteTopics: asks the controller, and responds once every shard has dropped the topics.
//!
//! A topic needs DELETE on the cluster or on itself. A client without DESCRIBE learns neither
//! whether a name exists nor which name an id has.

use super::audit_trail::ChangeAuthor;
use super::names::refuse_too_many;
use super::refusals::Reason;
use super::screening::{Screening, submit};
use crate::acl::{AclOperation, AclResource};
use crate::controller::{Answer, Command, DeleteTopicError, TopicReference};
use crate::protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::Mutations;
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::delete_topic_error_code;
use crate::types::{Requester, Uuid};

/// The first version that supports THROTTLING_QUOTA_EXCEEDED.
const THROTTLED_FROM: i16 = 5;

const DENIED: Reason<'static> = (
    ErrorCode::TopicAuthorizationFailed,
    "Topic authorization failed: this needs DELETE on the topic or on the cluster",
);
const DISABLED: Reason<'static> = (
    ErrorCode::TopicDeletionDisabled,
    "topics cannot be deleted while delete.topic.enable is false",
);
const UNKNOWN_NAME: Reason<'static> =
    (ErrorCode::UnknownTopicOrPartition, "there is no topic of this name");
const UNKNOWN_ID: Reason<'static> = (ErrorCode::UnknownTopicId, "there is no topic of this id");

/// A request that waits for the controller's result.
#[derive(Debug)]
struct DeleteTopics {
    /// The name and the id that each topic has in the response, if it is not deleted.
    topics: Vec<(Option<String>, Uuid)>,
    screening: Screening,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DeleteTopicsRequest, "a DeleteTopics");
    if let Some(refusal) = refuse_too_many(ctx, request.topic_names.len() + request.topics.len()) {
        return refusal;
    }
    let names = request.topic_names.iter().map(|name| TopicReference::Name(name.to_owned()));
    let states = request.topics.iter().map(|state| match state.name {
        Some(name) if state.topic_id == Uuid::ZERO => TopicReference::Name(name.to_owned()),
        None if state.topic_id != Uuid::ZERO => TopicReference::Id(state.topic_id),
        _ => TopicReference::Unclear,
    });
    let mut permitted: Vec<TopicReference> = names.chain(states).collect();
    let (who, image, mut topics) =
        (frame.requester, ctx.image, Vec::from_iter(permitted.iter().map(named)));
    let may_delete_all = ctx.holds_on_cluster(who, AclOperation::Delete);
    let screening = Screening::apply(ctx, &mut permitted, named, |ctx, topic| {
        let reason = if may_delete_all { None } else { objection(ctx, who, topic) };
        reason.map(|it| if ctx.view.settings.topic_creation.deletion { it } else { DISABLED })
    });
    for index in screening.refused_with(DENIED) {
        let (name, id) = &mut topics[index];
        if let Some(topic) = image.topic(*id)
            && ctx.sees(who, AclOperation::Describe, AclResource::Topic, &topic.name)
        {
            *name = Some(topic.name.to_string());
        }
    }
    let author = ChangeAuthor::of(ctx, frame);
    let allowance = ctx.allowance_from(THROTTLED_FROM);
    let command = Command::DeleteTopics { topics: permitted, allowance };
    let unasked = screening.refuses_all().then(|| Answer::Deleted(Vec::new()));
    let request = DeleteTopics { topics, screening, author };
    submit(ctx, command, unasked, request)
}

/// Why a client without DELETE on the cluster cannot delete a topic.
fn objection(
    ctx: &mut Context<'_>,
    who: &Requester,
    topic: &TopicReference,
) -> Option<Reason<'static>> {
    use AclOperation::{Delete, Describe};
    use AclResource::Topic;
    let image = ctx.image;
    match topic {
        TopicReference::Unclear => None,
        TopicReference::Id(id) => match image.topic(*id) {
            Some(topic) => (!ctx.may(who, Delete, Topic, &topic.name)).then_some(DENIED),
            // The controller may already know the id, and would delete the topic unchecked.
            None => Some(UNKNOWN_ID),
        },
        TopicReference::Name(name) if ctx.may(who, Delete, Topic, name) => {
            (!ctx.may(who, Describe, Topic, name)).then_some(DENIED)
        }
        TopicReference::Name(name) => {
            let is_missing =
                image.topic_named(name).is_none() && ctx.sees(who, Describe, Topic, name);
            Some(if is_missing { UNKNOWN_NAME } else { DENIED })
        }
    }
}

impl Pending for DeleteTopics {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::Deleted);
        let exhausted =
            results.iter().any(|result| matches!(result, Err(DeleteTopicError::Exhausted(_))));
        let deleted = results.iter().flatten().map(|deleted| deleted.partitions);
        let waits = exhausted || ctx.version < THROTTLED_FROM;
        ctx.state.mutations = Mutations { partitions: deleted.sum(), waits };
        for deleted in results.iter().flatten() {
            let description = || format!("deleted topic {}", deleted.name);
            self.author.record(ctx, ErrorCode::None.code(), description);
        }
        let results = self.screening.merge(results, |error| delete_topic_error_code(*error));
        let responses: Vec<DeletableTopicResult<'_>> = results
            .iter()
            .zip(&self.topics)
            .map(|(result, (name, topic_id))| match result {
                Ok(deleted) => DeletableTopicResult {
                    name: Some(&deleted.name),
                    topic_id: deleted.id,
                    ..Default::default()
                },
                Err((code, message)) => DeletableTopicResult {
                    name: name.as_deref(),
                    topic_id: *topic_id,
                    error_code: code.code(),
                    error_message: Some(message),
                },
            })
            .collect();
        let responses = Array::new(&responses);
        ctx.write(&DeleteTopicsResponse { responses, ..Default::default() });
        Step::Responded
    }
}

fn named(reference: &TopicReference) -> (Option<String>, Uuid) {
    match reference {
        TopicReference::Name(name) => (Some(name.clone()), Uuid::ZERO),
        TopicReference::Id(id) => (None, *id),
        TopicReference::Unclear => (None, Uuid::ZERO),
    }
}
