//! ElectLeaders: elects the preferred replica, or any replica for a leaderless partition (KIP-183,
//! KIP-460).
//!
//! If the request covers all partitions, the response omits partitions that need no election.

use crate::calls::arrays::{lists_of, nest};
use crate::controller::{ControlError, ElectionKind};
use crate::protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::control_error::{code_and_message, error_code};
use crate::types::TopicPartition;

/// Handles a request to a standalone broker, which leads all partitions.
pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    serve(ctx, frame, |_, _| Err(ControlError::ElectionNotNeeded))
}

pub(super) fn serve(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    mut elect: impl FnMut(TopicPartition, ElectionKind) -> Result<(), ControlError>,
) -> Handled {
    let request = decode!(frame, ElectLeadersRequest, "an ElectLeaders");
    let kind = match request.election_type {
        0 => Ok(ElectionKind::Preferred),
        1 => Ok(ElectionKind::Unclean),
        _ => Err(ControlError::InvalidRequest("there is no such kind of election")),
    };
    let image = ctx.image;
    let mut decide = |topic: &str, index: i32| {
        let id = image.partition_named(topic, index).ok_or(ControlError::UnknownPartition);
        (index, code_and_message(&kind.clone().and_then(|kind| elect(id?.0, kind))))
    };
    let mut decided: Vec<(&str, Vec<_>)> = Vec::new();
    if let Some(topics) = request.topic_partitions {
        for it in topics {
            decided.push((
                it.topic,
                it.partitions.iter().map(|index| decide(it.topic, index)).collect(),
            ));
        }
    } else if kind.is_ok() {
        for topic in image.topics() {
            let all = (0..topic.partitions.len() as i32).map(|index| decide(&topic.name, index));
            let needed = all.filter(|(_, (code, _))| *code != ErrorCode::ElectionNotNeeded.code());
            decided.push((&topic.name, needed.collect()));
        }
        decided.retain(|(_, results)| !results.is_empty());
    }
    let manner =
        if matches!(kind, Ok(ElectionKind::Unclean)) { " in an unclean election" } else { "" };
    for (topic, results) in &decided {
        for (index, _) in results.iter().filter(|(_, (code, _))| *code == 0) {
            ctx.audit_change(frame, || format!("elected a leader of {topic}-{index}{manner}"));
        }
    }
    let results = lists_of(decided.iter(), |it| it.1.iter().map(result));
    let topics = nest(&decided, &results, |(topic, _), partition_result| ReplicaElectionResult {
        topic,
        partition_result,
    });
    ctx.respond(&ElectLeadersResponse {
        error_code: error_code(&kind),
        replica_election_results: Array::new(&topics),
        ..Default::default()
    })
}

fn result((index, (code, message)): &(i32, (i16, Option<String>))) -> PartitionResult<'_> {
    PartitionResult { partition_id: *index, error_code: *code, error_message: message.as_deref() }
}
