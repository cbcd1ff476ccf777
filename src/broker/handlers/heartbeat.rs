//! Heartbeat: keeps a member in its group, and notifies it of a rebalance.

use crate::coordinator::group::{HeartbeatRequest as Beat, Request, Response};
use crate::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_error_code;

#[derive(Debug)]
struct Heartbeat;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, HeartbeatRequest, "a Heartbeat");
    let beat = Beat {
        group: request.group_id.to_owned(),
        generation: request.generation_id,
        member_id: request.member_id.to_owned(),
        instance_id: request.group_instance_id.map(str::to_owned),
    };
    ctx.ask_as_member(frame, request.group_id, Request::Heartbeat(beat), Heartbeat)
}

impl Respond for Heartbeat {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let result = answer_of!(only(answers), Response::Heartbeat);
        let error_code = result.err().map_or(0, |error| group_error_code(error).code());
        ctx.write(&HeartbeatResponse { error_code, ..Default::default() });
    }
}
