//! CreateTopics: asks the controller, and responds once every shard knows the topics.

use crate::controller::{Answer, Command, CreateTopicError, CreatedTopic, NewTopic};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse,
};
use crate::protocol::{Array, Message as _};
use crate::request::context::{Context, Frame, Handled, Mutations, Pending, Step};
use crate::request::error::create_topic_error_code;
use crate::types::NodeId;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED.
const THROTTLED_FROM: i16 = 6;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct CreateTopics {
    version: i16,
    validate_only: bool,
    names: Vec<String>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = CreateTopicsRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a CreateTopics request that cannot be decoded");
    };
    let topics: Vec<NewTopic> = request.topics.iter().map(|topic| new_topic(&topic)).collect();
    let names = topics.iter().map(|topic| topic.name.clone()).collect();
    let (version, validate_only) = (frame.version, request.validate_only);
    let allowance = ctx.allowance_from(THROTTLED_FROM, frame);
    ctx.command(Command::CreateTopics { topics, validate_only, allowance });
    Handled::wait_for(CreateTopics { version, validate_only, names })
}

fn new_topic(topic: &CreatableTopic<'_>) -> NewTopic {
    let assignments = topic.assignments.iter().map(|assignment| {
        let brokers = assignment.broker_ids.iter().map(NodeId::new).collect();
        (assignment.partition_index, brokers)
    });
    let settings = topic
        .configs
        .iter()
        .map(|setting| (setting.name.to_owned(), setting.value.map(str::to_owned)));
    NewTopic {
        name: topic.name.to_owned(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments.collect(),
        settings: settings.collect(),
    }
}

impl Pending for CreateTopics {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer, correlation_id: i32) -> Step {
        let Answer::Created(results) = answer else {
            unreachable!("a creation was answered by {answer:?}")
        };
        let exhausted =
            results.iter().any(|result| matches!(result, Err(CreateTopicError::Exhausted(_))));
        let created = results.iter().flatten().filter(|_| !self.validate_only);
        let partitions = created.map(|created| created.partitions as usize).sum();
        let waits = exhausted || self.version < THROTTLED_FROM;
        *ctx.mutations = Mutations { partitions, waits };
        let messages: Vec<Option<String>> = results
            .iter()
            .map(|result| result.as_ref().err().map(CreateTopicError::to_string))
            .collect();
        let rows: Vec<_> = results
            .iter()
            .map(|result| match result {
                Ok(created) => ctx.topics.describe(ctx.settings, &created.settings, |_| true),
                Err(_) => Vec::new(),
            })
            .collect();
        let configs: Vec<Vec<CreatableTopicConfigs<'_>>> = rows
            .iter()
            .map(|rows| {
                let row = |row| super::describe_configs::creatable(row);
                rows.iter().map(row).collect()
            })
            .collect();
        let topics: Vec<CreatableTopicResult<'_>> = results
            .iter()
            .zip(&self.names)
            .zip(messages.iter().zip(&configs))
            .map(|((result, name), (message, configs))| match result {
                Ok(created) => success(created, configs),
                Err(error) => CreatableTopicResult {
                    name,
                    error_code: create_topic_error_code(error).code(),
                    error_message: message.as_deref(),
                    ..Default::default()
                },
            })
            .collect();
        let topics = Array::new(&topics);
        let response = CreateTopicsResponse { topics, ..Default::default() };
        ctx.responder.respond(correlation_id, self.version, &response, []);
        Step::Responded
    }
}

fn success<'a>(
    created: &'a CreatedTopic,
    configs: &'a [CreatableTopicConfigs<'a>],
) -> CreatableTopicResult<'a> {
    CreatableTopicResult {
        name: &created.name,
        topic_id: created.id,
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: Some(Array::new(configs)),
        ..Default::default()
    }
}
