//! AlterPartitionReassignments: starts and cancels moves of partitions between brokers (KIP-455).

use crate::calls::arrays::{lists_of, nest};
use crate::controller::{ControlError, InvalidAssignment, check_reassignment};
use crate::protocol::Array;
use crate::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::control_error::code_and_message;
use crate::types::{NodeId, TopicPartition};

/// Handles the request on a standalone broker, where only the current assignment is valid.
pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let image = ctx.image;
    serve(ctx, frame, |id, target, may_change_factor| {
        let state = image.partition(id).ok_or(ControlError::UnknownPartition)?;
        check_reassignment(image, state, target, may_change_factor)?;
        let stays = target == Some(&state.replicas);
        stays.then_some(()).ok_or(ControlError::Assignment(InvalidAssignment::AllOffline))
    })
}

pub(super) fn serve(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    mut reassign: impl FnMut(TopicPartition, Option<&[NodeId]>, bool) -> Result<(), ControlError>,
) -> Handled {
    let request =
        decode!(frame, AlterPartitionReassignmentsRequest, "an AlterPartitionReassignments");
    let may_grow = request.allow_replication_factor_change;
    let results = lists_of(request.topics, |topic| {
        let judge = |partition: ReassignablePartition<'_>| {
            let index = partition.partition_index;
            let target = partition.replicas.map(|it| Vec::from_iter(it.iter().map(NodeId::new)));
            let result = match ctx.image.partition_named(topic.name, index) {
                Some((id, _)) => reassign(id, target.as_deref(), may_grow),
                None => Err(ControlError::UnknownPartition),
            };
            if result.is_ok() {
                ctx.audit_change(frame, || describe(topic.name, index, target.as_deref()));
            }
            (index, code_and_message(&result))
        };
        Vec::from_iter(topic.partitions.iter().map(judge))
    });
    let partitions = lists_of(&results, |results| {
        results.iter().map(|(index, (code, message))| ReassignablePartitionResponse {
            partition_index: *index,
            error_code: *code,
            error_message: message.as_deref(),
        })
    });
    let responses = nest(request.topics, &partitions, |topic, partitions| {
        ReassignableTopicResponse { name: topic.name, partitions }
    });
    ctx.respond(&AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_grow,
        responses: Array::new(&responses),
        ..Default::default()
    })
}

fn describe(topic: &str, index: i32, target: Option<&[NodeId]>) -> String {
    let Some(target) = target else {
        return format!("cancelled the reassignment of {topic}-{index}");
    };
    let brokers = Vec::from_iter(target.iter().map(NodeId::to_string));
    format!("reassigned {topic}-{index} to the brokers {}", brokers.join(", "))
}
