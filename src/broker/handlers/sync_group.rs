//! SyncGroup: the leader submits the group's assignment, and each member receives its share.

use crate::coordinator::group::{Request, Response, SyncRequest};
use crate::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_error_code;

#[derive(Debug)]
struct SyncGroup;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, SyncGroupRequest, "a SyncGroup");
    let assignments = request
        .assignments
        .iter()
        .map(|assigned| (assigned.member_id.to_owned(), assigned.assignment.into()));
    let sync = SyncRequest {
        group: request.group_id.to_owned(),
        generation: request.generation_id,
        member_id: request.member_id.to_owned(),
        instance_id: request.group_instance_id.map(str::to_owned),
        protocol_type: request.protocol_type.map(str::to_owned),
        protocol: request.protocol_name.map(str::to_owned),
        assignments: assignments.collect(),
    };
    ctx.ask_as_member(frame, request.group_id, Request::Sync(sync), SyncGroup)
}

impl Respond for SyncGroup {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let result = answer_of!(only(answers), Response::Sync);
        let response = match &result {
            Ok(synced) => SyncGroupResponse {
                protocol_type: synced.protocol_type.as_deref(),
                protocol_name: synced.protocol.as_deref(),
                assignment: &synced.assignment,
                ..Default::default()
            },
            Err(error) => SyncGroupResponse {
                error_code: group_error_code(*error).code(),
                ..Default::default()
            },
        };
        ctx.write(&response);
    }
}
