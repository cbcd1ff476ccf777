//! CreateTopics: asks the controller, and responds once every shard knows the topics.
//!
//! A topic needs CREATE on the cluster or on itself. The response describes a new topic only to a
//! client with DESCRIBE_CONFIGS on it.

use super::audit_trail::{AuditTrail, setting_name, setting_value, short_name};
use super::describe_configs::{creatable, topic_rows};
use super::refusals::Reason;
use super::screening::{Screening, submit};
use crate::acl::{AclOperation, AclResource};
use crate::controller::{Answer, Command, CreateTopicError, METADATA_LOG, NewTopic};
use crate::metadata::complete_defaults;
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::{Array, ArrayWriter, ErrorCode};
use crate::request::Mutations;
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::create_topic_error_code;
use crate::types::NodeId;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED.
const THROTTLED_FROM: i16 = 6;

const DENIED: Reason<'static> = (
    ErrorCode::TopicAuthorizationFailed,
    "Authorization failed: this needs CREATE on the topic or on the cluster",
);
const RESERVED: Reason<'static> =
    (ErrorCode::InvalidRequest, "this name belongs to the metadata log");

/// A request that waits for the controller's result.
#[derive(Debug)]
struct CreateTopics {
    validate_only: bool,
    /// Each topic's name, and whether the client may see the topic's settings.
    names: Vec<(String, bool)>,
    screening: Screening,
    audit: AuditTrail,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, CreateTopicsRequest, "a CreateTopics");
    let mut topics: Vec<NewTopic> = request.topics.iter().map(|topic| new_topic(&topic)).collect();
    let who = frame.requester;
    let names = topics.iter().map(|NewTopic { name, .. }| {
        (name.clone(), ctx.sees(who, AclOperation::DescribeConfigs, AclResource::Topic, name))
    });
    let names = names.collect();
    let may_create_all = ctx.holds_on_cluster(who, AclOperation::Create);
    let objection = |ctx: &mut Context<'_>, NewTopic { name, .. }: &NewTopic| {
        let may = may_create_all || ctx.may(who, AclOperation::Create, AclResource::Topic, name);
        (!may).then_some(if name == METADATA_LOG { RESERVED } else { DENIED })
    };
    let screening = Screening::apply(ctx, &mut topics, |it| it.name.clone(), objection);
    let validate_only = request.validate_only;
    let audit = AuditTrail::of_parts(ctx, frame, validate_only, topics.iter().map(describe));
    let allowance = ctx.allowance_from(THROTTLED_FROM);
    let command = Command::CreateTopics { topics, validate_only, allowance };
    let unasked = screening.refuses_all().then(|| Answer::Created(Vec::new()));
    let request = CreateTopics { validate_only, names, screening, audit };
    submit(ctx, command, unasked, request)
}

/// Describes a creation for the audit log.
fn describe(topic: &NewTopic) -> impl Iterator<Item = String> {
    let topic_name = short_name(&topic.name);
    let settings = topic.settings.iter().map(move |(name, value)| {
        let value = setting_value(name, value.as_deref().unwrap_or_default());
        format!("gave the new topic {topic_name} the setting {}={value}", setting_name(name))
    });
    [format!("created topic {topic_name}")].into_iter().chain(settings)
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
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::Created);
        let exhausted =
            results.iter().any(|result| matches!(result, Err(CreateTopicError::Exhausted(_))));
        let created = results.iter().flatten().filter(|_| !self.validate_only);
        let partitions = created.map(|created| created.partitions as usize).sum();
        let waits = exhausted || ctx.version < THROTTLED_FROM;
        ctx.state.mutations = Mutations { partitions, waits };
        self.audit.record(ctx, &results);
        let results = self.screening.merge(results, create_topic_error_code);
        let mut topics = ArrayWriter::of::<CreateTopicsResponse<'_>>(ctx.version);
        let settings = complete_defaults(ctx.image, &ctx.view.settings);
        for (result, (name, is_shown)) in results.iter().zip(&self.names) {
            match result {
                Ok(created) if *is_shown => {
                    let rows = topic_rows(&settings, &created.settings, |_| true);
                    let configs = Vec::from_iter(rows.iter().map(creatable));
                    topics.push(&CreatableTopicResult {
                        name: &created.name,
                        topic_id: created.id,
                        num_partitions: created.partitions,
                        replication_factor: created.replication_factor,
                        configs: Some(Array::new(&configs)),
                        ..Default::default()
                    });
                }
                Ok(created) => topics.push(&CreatableTopicResult {
                    name,
                    topic_id: created.id,
                    topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
                    ..Default::default()
                }),
                Err((code, message)) => topics.push(&CreatableTopicResult {
                    name,
                    error_code: code.code(),
                    error_message: Some(message),
                    ..Default::default()
                }),
            }
        }
        ctx.write_around(topics, |topics| CreateTopicsResponse { topics, ..Default::default() });
        Step::Responded
    }
}
