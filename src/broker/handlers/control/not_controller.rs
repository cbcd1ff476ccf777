//! Responses of a standby controller to clients: NOT_CONTROLLER in the response's error fields. The
//! client then looks for the active controller.

// For some result types `refused!` sets every field, so its `..Default::default()` is redundant.
#![allow(clippy::needless_update)]

use crate::controller::{Answer, ControlError, NOT_CONTROLLER, SecurityRefusal};
use crate::handlers::{acls, alter_user_scram_credentials, delegation_tokens, elect_leaders};
use crate::protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsResponse;
use crate::protocol::messages::list_partition_reassignments::ListPartitionReassignmentsResponse;
use crate::protocol::messages::update_features::UpdateFeaturesResponse;
use crate::protocol::messages::{
    alter_client_quotas as quotas, alter_configs as configs, create_partitions, create_topics,
    delete_topics, incremental_alter_configs as incremental,
};
use crate::protocol::{ApiKey, Array, DecodeError, ErrorCode, Message as _};
use crate::request::context::{BoxedHandler, Context, Frame, Handled};
use crate::types::Uuid;

/// Builds a response or result with NOT_CONTROLLER and the given fields.
macro_rules! refused {
    ($($path:ident)::+ $(, $field:ident: $value:expr)*) => {
        $($path)::+ {
            error_code: ErrorCode::NotController.code(),
            error_message: Some(NOT_CONTROLLER),
            $($field: $value,)*
            ..Default::default()
        }
    };
}

pub(super) fn respond(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    api: ApiKey,
) -> Result<Handled, DecodeError> {
    let (body, version, throttle_time_ms) = (frame.body, frame.version, 0);
    Ok(match api {
        ApiKey::CreateTopics => {
            let topics = create_topics::CreateTopicsRequest::decode(body, version)?.topics.iter();
            let all = topics.map(|it| refused!(create_topics::CreatableTopicResult, name: it.name));
            let all: Vec<_> = all.collect();
            let topics = Array::new(&all);
            ctx.respond(frame, &create_topics::CreateTopicsResponse { throttle_time_ms, topics })
        }
        ApiKey::DeleteTopics => {
            use delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
            let request = DeleteTopicsRequest::decode(body, version)?;
            let named = request.topic_names.iter().map(|name| (Some(name), Uuid::ZERO));
            let topics = named.chain(request.topics.iter().map(|it| (it.name, it.topic_id)));
            let all = topics.map(|it| refused!(DeletableTopicResult, name: it.0, topic_id: it.1));
            let all: Vec<_> = all.collect();
            ctx.respond(
                frame,
                &DeleteTopicsResponse { throttle_time_ms, responses: Array::new(&all) },
            )
        }
        ApiKey::CreatePartitions => {
            use create_partitions::{CreatePartitionsResponse, CreatePartitionsTopicResult};
            let topics = create_partitions::CreatePartitionsRequest::decode(body, version)?.topics;
            let all = topics.iter().map(|it| refused!(CreatePartitionsTopicResult, name: it.name));
            let all: Vec<_> = all.collect();
            let results = Array::new(&all);
            ctx.respond(frame, &CreatePartitionsResponse { throttle_time_ms, results })
        }
        ApiKey::ElectLeaders => {
            elect_leaders::serve(ctx, frame, |_, _| Err(ControlError::NotController))
        }
        ApiKey::AlterPartitionReassignments => {
            ctx.respond(frame, &refused!(AlterPartitionReassignmentsResponse))
        }
        ApiKey::ListPartitionReassignments => {
            ctx.respond(frame, &refused!(ListPartitionReassignmentsResponse))
        }
        ApiKey::UpdateFeatures => ctx.respond(frame, &refused!(UpdateFeaturesResponse)),
        ApiKey::CreateAcls => refuse_command(ctx, frame, acls::create),
        ApiKey::DeleteAcls => refuse_command(ctx, frame, acls::delete),
        ApiKey::AlterUserScramCredentials => {
            refuse_command(ctx, frame, alter_user_scram_credentials::handle)
        }
        ApiKey::CreateDelegationToken => refuse_command(ctx, frame, delegation_tokens::create),
        ApiKey::RenewDelegationToken => refuse_command(ctx, frame, delegation_tokens::renew),
        ApiKey::ExpireDelegationToken => refuse_command(ctx, frame, delegation_tokens::expire),
        _ => respond_to_alteration(ctx, frame, api)?,
    })
}

/// Runs a handler that issues a security command, so that its permission checks come first as in
/// Kafka, and answers the command with NOT_CONTROLLER.
fn refuse_command(ctx: &mut Context<'_>, frame: &Frame<'_>, handler: BoxedHandler) -> Handled {
    let mut pending = match handler(ctx, frame) {
        Handled::Pending(pending) => pending,
        other => return other,
    };
    ctx.outbound.commands.pop().expect("the handler waits for its command");
    let refusal = SecurityRefusal::new(ErrorCode::NotController, NOT_CONTROLLER);
    pending.commanded(ctx, Answer::Security(Err(refusal)), frame.correlation_id);
    Handled::Responded
}

fn respond_to_alteration(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    api: ApiKey,
) -> Result<Handled, DecodeError> {
    let (body, version, throttle_time_ms) = (frame.body, frame.version, 0);
    Ok(match api {
        ApiKey::AlterConfigs => {
            use configs::{AlterConfigsResourceResponse as Row, AlterConfigsResponse};
            let request = configs::AlterConfigsRequest::decode(body, version)?;
            let all = Vec::from_iter(request.resources.iter().map(|it| {
                refused!(Row, resource_type: it.resource_type, resource_name: it.resource_name)
            }));
            let responses = Array::new(&all);
            ctx.respond(frame, &AlterConfigsResponse { throttle_time_ms, responses })
        }
        ApiKey::IncrementalAlterConfigs => {
            use incremental::{
                AlterConfigsResourceResponse as Row, IncrementalAlterConfigsResponse,
            };
            let request = incremental::IncrementalAlterConfigsRequest::decode(body, version)?;
            let all = Vec::from_iter(request.resources.iter().map(|it| {
                refused!(Row, resource_type: it.resource_type, resource_name: it.resource_name)
            }));
            let responses = Array::new(&all);
            ctx.respond(frame, &IncrementalAlterConfigsResponse { throttle_time_ms, responses })
        }
        ApiKey::AlterClientQuotas => {
            let entries = quotas::AlterClientQuotasRequest::decode(body, version)?.entries;
            let all = entries.iter().map(|it| refused!(quotas::AlteredEntry, entity: it.entity));
            let all: Vec<_> = all.collect();
            let entries = Array::new(&all);
            ctx.respond(frame, &quotas::AlterClientQuotasResponse { throttle_time_ms, entries })
        }
        other => unreachable!("{other} does not need the active controller"),
    })
}
