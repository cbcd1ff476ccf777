//! CreatePartitions: adds partitions to topics, and responds once every shard knows them.
//!
//! Unlike in Kafka, a topic that is named twice gets two results.

use super::audit_trail::AuditTrail;
use super::refusals::Reason;
use super::screening::{Screening, submit};
use crate::acl::{AclOperation, AclResource};
use crate::controller::{Answer, Command, CreatePartitionsError, NewPartitions};
use crate::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::Mutations;
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::create_partitions_error_code;
use crate::types::NodeId;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED.
const THROTTLED_FROM: i16 = 3;

const DENIED: Reason<'static> = (
    ErrorCode::TopicAuthorizationFailed,
    "Topic authorization failed: this needs ALTER on the topic",
);

/// A request that waits for the controller's result.
#[derive(Debug)]
struct CreatePartitions {
    validate_only: bool,
    names: Vec<String>,
    screening: Screening,
    audit: AuditTrail,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, CreatePartitionsRequest, "a CreatePartitions");
    let topics = request.topics.iter().map(|topic| NewPartitions {
        topic: topic.name.to_owned(),
        count: topic.count,
        assignments: topic.assignments.map(|assignments| {
            let brokers = assignments.iter().map(|assignment| assignment.broker_ids);
            brokers.map(|brokers| brokers.iter().map(NodeId::new).collect()).collect()
        }),
    });
    let mut topics: Vec<NewPartitions> = topics.collect();
    let names = topics.iter().map(|topic| topic.topic.clone()).collect();
    let validate_only = request.validate_only;
    let allowance = ctx.allowance_from(THROTTLED_FROM);
    let objection = |ctx: &mut Context<'_>, it: &NewPartitions| {
        let may = ctx.may(frame.requester, AclOperation::Alter, AclResource::Topic, &it.topic);
        (!may).then_some(DENIED)
    };
    let screening = Screening::apply(ctx, &mut topics, |it| it.topic.clone(), objection);
    let changes =
        topics.iter().map(|it| format!("grew topic {} to {} partitions", it.topic, it.count));
    let audit = AuditTrail::new(ctx, frame, validate_only, changes);
    let command = Command::CreatePartitions { topics, validate_only, allowance };
    let unasked = screening.refuses_all().then(|| Answer::PartitionsCreated(Vec::new()));
    let request = CreatePartitions { validate_only, names, screening, audit };
    submit(ctx, command, unasked, request)
}

impl Pending for CreatePartitions {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::PartitionsCreated);
        let exhausted =
            results.iter().any(|result| matches!(result, Err(CreatePartitionsError::Exhausted(_))));
        let created = results.iter().flatten().filter(|_| !self.validate_only);
        let waits = exhausted || ctx.version < THROTTLED_FROM;
        ctx.state.mutations = Mutations { partitions: created.sum(), waits };
        self.audit.record(ctx, &results);
        let results = self.screening.merge(results, create_partitions_error_code);
        let rows = self.names.iter().zip(results.iter().map(|result| result.as_ref().err()));
        let results: Vec<CreatePartitionsTopicResult<'_>> = rows
            .map(|(name, error)| CreatePartitionsTopicResult {
                name,
                error_code: error.map_or(ErrorCode::None, |(code, _)| *code).code(),
                error_message: error.map(|(_, message)| &**message),
            })
            .collect();
        let results = Array::new(&results);
        ctx.write(&CreatePartitionsResponse { results, ..Default::default() });
        Step::Responded
    }
}
