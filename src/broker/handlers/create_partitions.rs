//! CreatePartitions: adds partitions to topics, and responds once every shard knows them.
//!
//! Unlike in Kafka, a topic that is named twice gets two results.

use crate::controller::{Answer, Command, CreatePartitionsError, NewPartitions};
use crate::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use crate::protocol::{Array, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled, Mutations, Pending, Step};
use crate::request::error::create_partitions_error_code;
use crate::types::NodeId;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED.
const THROTTLED_FROM: i16 = 3;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct CreatePartitions {
    version: i16,
    validate_only: bool,
    names: Vec<String>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = CreatePartitionsRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a CreatePartitions request that cannot be decoded");
    };
    let topics = request.topics.iter().map(|topic| NewPartitions {
        topic: topic.name.to_owned(),
        count: topic.count,
        assignments: topic.assignments.map(|assignments| {
            let brokers = assignments.iter().map(|assignment| assignment.broker_ids);
            brokers.map(|brokers| brokers.iter().map(NodeId::new).collect()).collect()
        }),
    });
    let topics: Vec<NewPartitions> = topics.collect();
    let names = topics.iter().map(|topic| topic.topic.clone()).collect();
    let (version, validate_only) = (frame.version, request.validate_only);
    let allowance = ctx.allowance_from(THROTTLED_FROM, frame);
    ctx.command(Command::CreatePartitions { topics, validate_only, allowance });
    let operation = CreatePartitions { version, validate_only, names };
    Handled::wait_for(operation)
}

impl Pending for CreatePartitions {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer, correlation_id: i32) -> Step {
        let Answer::PartitionsCreated(results) = answer else {
            unreachable!("new partitions were answered by {answer:?}")
        };
        let exhausted =
            results.iter().any(|result| matches!(result, Err(CreatePartitionsError::Exhausted(_))));
        let created = results.iter().flatten().filter(|_| !self.validate_only);
        let waits = exhausted || self.version < THROTTLED_FROM;
        *ctx.mutations = Mutations { partitions: created.sum(), waits };
        let messages: Vec<Option<String>> =
            results.iter().map(|result| result.as_ref().err().map(ToString::to_string)).collect();
        let rows = self.names.iter().zip(results.iter().zip(&messages));
        let results: Vec<CreatePartitionsTopicResult<'_>> = rows
            .map(|(name, (result, message))| CreatePartitionsTopicResult {
                name,
                error_code: match result {
                    Ok(_) => ErrorCode::None.code(),
                    Err(error) => create_partitions_error_code(error).code(),
                },
                error_message: message.as_deref(),
            })
            .collect();
        let results = Array::new(&results);
        let response = CreatePartitionsResponse { results, ..Default::default() };
        ctx.responder.respond(correlation_id, self.version, &response, []);
        Step::Responded
    }
}
