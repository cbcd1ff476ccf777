//! ShareGroupHeartbeat: lets a member join a share group, stay in it, receive its assignment and
//! leave.

use crate::acl::AclOperation;
use crate::calls::arrays::nest;
use crate::coordinator::group::{GroupError, Refused, Request, Response, ShareHeartbeatRequest};
use crate::handlers::consumer_group_heartbeat::write_heartbeat;
use crate::protocol::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};

/// The length of a UUID in its longest notation.
const MEMBER_ID_CHARACTERS_MAX: usize = 36;

#[derive(Debug)]
struct ShareGroupHeartbeat;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ShareGroupHeartbeatRequest, "a ShareGroupHeartbeat");
    if let Err(refused) = admit(ctx, frame, &request) {
        return ShareGroupHeartbeat.go_on(ctx, vec![Response::ShareHeartbeat(Err(refused))]).into();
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
    ctx.ask_group(request.group_id, Request::ShareHeartbeat(beat), ShareGroupHeartbeat).into()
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
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let result = answer_of!(only(answers), Response::ShareHeartbeat);
        write_heartbeat!(ctx, &result, ShareGroupHeartbeatResponse);
    }
}
