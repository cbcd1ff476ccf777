//! ShareGroupHeartbeat: lets a member join a share group, stay in it, receive its assignment and
//! leave.

use crate::acl::AclOperation;
use crate::coordinator::group::{
    ConsumerHeartbeat, GroupError, Refused, Request, Response, ShareHeartbeatRequest,
};
use crate::protocol::Message as _;
use crate::protocol::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond, only};
use crate::request::error::group_error_code;
use crate::types::Uuid;

/// The length of a UUID in its longest notation.
const MEMBER_ID_CHARACTERS_MAX: usize = 36;

#[derive(Debug)]
struct ShareGroupHeartbeat;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = ShareGroupHeartbeatRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a ShareGroupHeartbeat request that cannot be decoded");
    };
    if let Err(refused) = admit(ctx, frame, &request) {
        respond(ctx, &Err(refused), Caller::of(frame));
        return Handled::Responded;
    }
    let beat = ShareHeartbeatRequest {
        group: request.group_id.to_owned(),
        member_id: request.member_id.to_owned(),
        epoch: request.member_epoch,
        rack_id: request.rack_id.map(str::to_owned),
        client_id: frame.client_id.unwrap_or_default().to_owned(),
        client_host: format!("/{}", frame.peer.ip()),
        topics: request.subscribed_topic_names.map(|it| it.iter().map(str::to_owned).collect()),
    };
    let id = ctx.partition_of_group(request.group_id);
    ctx.ask_groups(frame, vec![(id, Request::ShareHeartbeat(beat))], ShareGroupHeartbeat)
}

fn admit(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &ShareGroupHeartbeatRequest<'_>,
) -> Result<(), Refused> {
    super::admit(ctx, frame, AclOperation::Read, request.group_id)?;
    if !(1..=MEMBER_ID_CHARACTERS_MAX).contains(&request.member_id.encode_utf16().count()) {
        let message = format!("MemberId must have 1 to {MEMBER_ID_CHARACTERS_MAX} characters.");
        return Err(Refused { error: GroupError::InvalidRequest, message });
    }
    let topics = request.subscribed_topic_names.into_iter().flatten();
    Ok(ctx.check_group_topics(frame.requester, topics)?)
}

impl Respond for ShareGroupHeartbeat {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let Response::ShareHeartbeat(result) = only(answers) else {
            unreachable!("a heartbeat was asked for")
        };
        respond(ctx, &result, to);
    }
}

fn respond(ctx: &mut Context<'_>, result: &Result<ConsumerHeartbeat, Refused>, to: Caller) {
    let beat = match result {
        Ok(beat) => beat,
        Err(Refused { error, message }) => {
            let response = ShareGroupHeartbeatResponse {
                error_code: group_error_code(*error).code(),
                error_message: Some(message.as_str()).filter(|message| !message.is_empty()),
                ..Default::default()
            };
            return ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
        }
    };
    let topics = beat.assignment.as_deref().unwrap_or_default().chunk_by(|a, b| a.topic == b.topic);
    let topics: Vec<(Uuid, Vec<i32>)> = topics
        .map(|all| (all[0].topic, all.iter().map(|it| it.partition.get()).collect()))
        .collect();
    let topics: Vec<TopicPartitions<'_>> = topics
        .iter()
        .map(|(id, partitions)| TopicPartitions { topic_id: *id, partitions: partitions.into() })
        .collect();
    let interval = i32::try_from(beat.heartbeat_interval.as_millis());
    let assignment = Assignment { topic_partitions: (&topics).into() };
    let response = ShareGroupHeartbeatResponse {
        member_id: Some(&beat.member_id),
        member_epoch: beat.epoch,
        heartbeat_interval_ms: interval.unwrap_or(i32::MAX),
        assignment: beat.assignment.as_ref().map(|_| assignment),
        ..Default::default()
    };
    ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
}
