//! JoinGroup: a member joins its group or the group's next generation. The response is sent when
//! all members have joined or the rebalance times out.

use core::time::Duration;

use crate::coordinator::group::{JoinRefused, JoinRequest, Request, Response};
use crate::protocol::Array;
use crate::protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_error_code;

/// The first version in which clients obtain a member id before they join (KIP-394).
const MEMBER_ID_FROM: i16 = 4;
/// The first version in which the response's protocol name may be null.
const NO_PROTOCOL_FROM: i16 = 7;
/// The first version in which the leader can be told to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

#[derive(Debug)]
struct JoinGroup;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, JoinGroupRequest, "a JoinGroup");
    let protocols = request
        .protocols
        .iter()
        .map(|protocol| (protocol.name.to_owned(), protocol.metadata.into()));
    let session_timeout = millis(request.session_timeout_ms);
    let join = JoinRequest {
        group: request.group_id.to_owned(),
        member_id: request.member_id.to_owned(),
        instance_id: request.group_instance_id.map(str::to_owned),
        client_id: frame.client_id.unwrap_or_default().to_owned(),
        client_host: format!("/{}", frame.peer.ip()),
        session_timeout,
        rebalance_timeout: match frame.version {
            0 => session_timeout,
            _ => millis(request.rebalance_timeout_ms),
        },
        protocol_type: request.protocol_type.to_owned(),
        protocols: protocols.collect(),
        reason: request.reason.map(str::to_owned),
        takes_member_id: frame.version >= MEMBER_ID_FROM,
        can_skip_assignment: frame.version >= SKIP_ASSIGNMENT_FROM,
    };
    ctx.ask_as_member(frame, request.group_id, Request::Join(join), JoinGroup)
}

fn millis(millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

impl Respond for JoinGroup {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let no_protocol = (ctx.version < NO_PROTOCOL_FROM).then_some("");
        let joined = match answer_of!(only(answers), Response::Join) {
            Ok(joined) => joined,
            Err(JoinRefused { error, member_id }) => {
                return ctx.write(&JoinGroupResponse {
                    error_code: group_error_code(error).code(),
                    generation_id: -1,
                    protocol_name: no_protocol,
                    member_id: &member_id,
                    ..Default::default()
                });
            }
        };
        let members: Vec<JoinGroupResponseMember<'_>> = joined
            .members
            .iter()
            .map(|member| JoinGroupResponseMember {
                member_id: &member.member_id,
                group_instance_id: member.instance_id.as_deref(),
                metadata: &member.metadata,
            })
            .collect();
        ctx.write(&JoinGroupResponse {
            generation_id: joined.generation,
            protocol_type: joined.protocol_type.as_deref(),
            protocol_name: joined.protocol.as_deref().or(no_protocol),
            leader: &joined.leader,
            skip_assignment: joined.skip_assignment,
            member_id: &joined.member_id,
            members: Array::new(&members),
            ..Default::default()
        });
    }
}
