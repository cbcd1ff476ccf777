//! The requests by which the nodes' schema registries create `_schemas` and append to it.

use std::borrow::Cow;

use super::refusals::Reason;
use crate::acl::AclOperation;
use crate::controller::{Allowance, Answer, Command, schemas_topic};
use crate::metadata::SCHEMAS_TOPIC;
use crate::partitions::{Ask, TopicEntry};
use crate::protocol::messages::describe_node::DescribeNodeResponse;
use crate::protocol::messages::produce::PartitionProduceData;
use crate::protocol::{ErrorCode, Records};
use crate::record::{BatchHeader, Rules, TimestampRule, validate};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::{append_error_code, create_topic_error_code, invalid_batch_code};
use crate::store::AppendError;
use crate::types::{Offset, TopicPartition};

const REPLICAS_MAX: usize = 3;
const DENIED: Reason<'static> = (
    ErrorCode::ClusterAuthorizationFailed,
    "a node's schema registry needs the inter-broker listener and CLUSTER_ACTION",
);

fn inter_broker_listener<'a>(ctx: &Context<'a>) -> Option<&'a str> {
    ctx.view.settings.cluster.as_ref().map(|it| it.inter_broker_listener.as_str())
}

fn is_from_registry(ctx: &mut Context<'_>, frame: &Frame<'_>) -> bool {
    frame.requester.is_own_registry()
        || inter_broker_listener(ctx) == Some(frame.listener)
            && ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction)
}

fn respond(ctx: &mut Context<'_>, result: Result<&str, Reason<'_>>) -> Handled {
    let (code, error_message) = result.err().unzip();
    ctx.respond(&DescribeNodeResponse {
        error_code: code.map_or(0, ErrorCode::code),
        error_message,
        document: result.unwrap_or_default().as_bytes(),
        ..Default::default()
    })
}

pub(super) fn greet(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    match inter_broker_listener(ctx) {
        Some(name) if ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction) => {
            respond(ctx, Ok(&format!("{name:?}")))
        }
        _ => respond(ctx, Err(DENIED)),
    }
}

pub(super) fn create_topic(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    if !is_from_registry(ctx, frame) {
        return respond(ctx, Err(DENIED));
    }
    let replicas = ctx.image.brokers.len().clamp(1, REPLICAS_MAX) as i16;
    let creation = SchemasTopicCreation { replicas };
    creation.submit(ctx);
    Handled::wait_for(creation)
}

#[derive(Debug)]
struct SchemasTopicCreation {
    replicas: i16,
}

impl SchemasTopicCreation {
    fn submit(&self, ctx: &mut Context<'_>) {
        let (topics, allowance) =
            (vec![schemas_topic::new_topic(self.replicas)], Allowance::UNLIMITED);
        ctx.command(Command::CreateTopics { topics, validate_only: false, allowance });
    }
}

impl Pending for SchemasTopicCreation {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let error = answer_of!(answer, Answer::Created).into_iter().find_map(Result::err);
        match error.map(|it| (create_topic_error_code(&it), it.to_string())) {
            None | Some((ErrorCode::TopicAlreadyExists, _)) => respond(ctx, Ok("{}")),
            // A registered broker may take no new replicas.
            Some((ErrorCode::InvalidReplicationFactor, _)) if self.replicas > 1 => {
                self.replicas -= 1;
                self.submit(ctx);
                return Step::Waiting;
            }
            Some((code, message)) => respond(ctx, Err((code, &message))),
        };
        Step::Responded
    }
}

/// Whether a Produce to `_schemas` is subject to [`conditional_append`].
#[cold]
pub(super) fn decides_on_append(ctx: &Context<'_>, log_end: i64) -> bool {
    log_end >= 0 || schemas_topic::is_guarded(ctx.image, &ctx.view.settings, SCHEMAS_TOPIC)
}

/// Checks a batch for `_schemas`, and returns the question that appends it at `log_end`.
pub(super) fn conditional_append(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    entry: &TopicEntry,
    (data, log_end): (&PartitionProduceData<'_>, i64),
) -> Result<(TopicPartition, Ask), (ErrorCode, Cow<'static, str>)> {
    if log_end < 0 {
        let reason = "only the schema registry writes to this topic: use its REST API";
        return Err((ErrorCode::InvalidTopicException, reason.into()));
    }
    if !is_from_registry(ctx, frame) {
        return Err((DENIED.0, DENIED.1.into()));
    }
    let unknown = (ErrorCode::UnknownTopicOrPartition, "the partition does not exist".into());
    let id = entry.partition(data.index).ok_or(unknown)?;
    if let Some(reason) = entry.read_only_reason() {
        return Err((ErrorCode::PolicyViolation, reason.into()));
    }
    if let Some(remedy) = unfitness(entry) {
        return Err((ErrorCode::PolicyViolation, remedy.into()));
    }
    if entry.lacks_replicas(data.index) {
        return Err(append_error_code(AppendError::NotEnoughReplicas));
    }
    // Any clock of another node is accepted. A registry does not compress its batches.
    let rules = Rules {
        timestamps: TimestampRule::LogAppendTime,
        section_bytes_max: 0,
        ..entry.rules(&ctx.view.settings, ctx.now.timestamp, false)
    };
    let bytes = data.records.as_ref().map_or(&[][..], Records::bytes);
    let validated = validate(bytes, &rules).map_err(invalid_batch_code)?;
    let header = Box::new(BatchHeader { base_offset: Offset::new(log_end), ..validated.header });
    let body = ctx.service.outbound().lending.of(false).copy(validated.stored_section);
    Ok((id, Ask::AppendConditionally { header, body }))
}

fn unfitness(entry: &TopicEntry) -> Option<&'static str> {
    if entry.topic.partitions.len() > 1 {
        return Some(
            "the topic has several partitions: restart the nodes without schema.registry.listen, \
             and create it again with one partition and the records of partition 0",
        );
    }
    if entry.settings.unclean_election
        && entry.topic.partitions.iter().any(|it| it.replicas.len() > 1)
    {
        return Some(
            "an unclean election could give an id to two schemas: run `millstream configs set \
             --topic _schemas unclean.leader.election.enable=false`",
        );
    }
    (entry.settings.cleanup.delete || !entry.settings.cleanup.compact).then_some(
        "the topic's records could expire: run `millstream configs set --topic _schemas \
         cleanup.policy=compact`",
    )
}
