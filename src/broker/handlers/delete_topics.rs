//! DeleteTopics: asks the controller, and responds once every shard has dropped the topics.

use crate::controller::{Answer, Command, DeleteTopicError, TopicReference};
use crate::protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use crate::protocol::{Array, Message as _};
use crate::request::context::{Context, Frame, Handled, Mutations, Pending, Step};
use crate::request::error::delete_topic_error_code;
use crate::types::Uuid;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED.
const THROTTLED_FROM: i16 = 5;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct DeleteTopics {
    version: i16,
    topics: Vec<TopicReference>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = DeleteTopicsRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a DeleteTopics request that cannot be decoded");
    };
    let names = request.topic_names.iter().map(|name| TopicReference::Name(name.to_owned()));
    let states = request.topics.iter().map(|state| match state.name {
        Some(name) if state.topic_id == Uuid::ZERO => TopicReference::Name(name.to_owned()),
        None if state.topic_id != Uuid::ZERO => TopicReference::Id(state.topic_id),
        _ => TopicReference::Unclear,
    });
    let topics: Vec<TopicReference> = names.chain(states).collect();
    let allowance = ctx.allowance_from(THROTTLED_FROM, frame);
    ctx.command(Command::DeleteTopics { topics: topics.clone(), allowance });
    Handled::wait_for(DeleteTopics { version: frame.version, topics })
}

impl Pending for DeleteTopics {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer, correlation_id: i32) -> Step {
        let Answer::Deleted(results) = answer else {
            unreachable!("a deletion was answered by {answer:?}")
        };
        let exhausted =
            results.iter().any(|result| matches!(result, Err(DeleteTopicError::Exhausted(_))));
        let deleted = results.iter().flatten().map(|deleted| deleted.partitions);
        let waits = exhausted || self.version < THROTTLED_FROM;
        *ctx.mutations = Mutations { partitions: deleted.sum(), waits };
        let messages: Vec<Option<String>> = results
            .iter()
            .map(|result| result.as_ref().err().map(DeleteTopicError::to_string))
            .collect();
        let responses: Vec<DeletableTopicResult<'_>> = results
            .iter()
            .zip(&self.topics)
            .zip(&messages)
            .map(|((result, reference), message)| match result {
                Ok(deleted) => DeletableTopicResult {
                    name: Some(&deleted.name),
                    topic_id: deleted.id,
                    ..Default::default()
                },
                Err(error) => DeletableTopicResult {
                    error_code: delete_topic_error_code(*error).code(),
                    error_message: message.as_deref(),
                    ..named(reference)
                },
            })
            .collect();
        let responses = Array::new(&responses);
        let response = DeleteTopicsResponse { responses, ..Default::default() };
        ctx.responder.respond(correlation_id, self.version, &response, []);
        Step::Responded
    }
}

fn named(reference: &TopicReference) -> DeletableTopicResult<'_> {
    match reference {
        TopicReference::Name(name) => {
            DeletableTopicResult { name: Some(name), topic_id: Uuid::ZERO, ..Default::default() }
        }
        TopicReference::Id(id) => {
            DeletableTopicResult { name: None, topic_id: *id, ..Default::default() }
        }
        TopicReference::Unclear => DeletableTopicResult { name: None, ..Default::default() },
    }
}
