//! LeaveGroup: members leave their group or are removed from it. Both are audited, because
//! the request does not show reliably whether the member itself has sent it.

use super::audit_trail::{ChangeAuthor, short_name};
use crate::coordinator::group::{GroupError, LeaveRequest, LeavingMember, Request, Response};
use crate::protocol::Array;
use crate::protocol::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberResponse,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_error_code;

/// The first version that names many members.
const BATCHED_FROM: i16 = 3;

#[derive(Debug)]
struct LeaveGroup {
    group: String,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, LeaveGroupRequest, "a LeaveGroup");
    let members = if frame.version < BATCHED_FROM {
        let member_id = request.member_id.to_owned();
        vec![LeavingMember { member_id, instance_id: None, reason: None }]
    } else {
        let members = request.members.iter().map(|member| LeavingMember {
            member_id: member.member_id.to_owned(),
            instance_id: member.group_instance_id.map(str::to_owned),
            reason: member.reason.map(str::to_owned),
        });
        members.collect()
    };
    let leave = LeaveRequest { group: request.group_id.to_owned(), members };
    let (group, author) = (short_name(request.group_id).to_owned(), ChangeAuthor::of(ctx, frame));
    ctx.ask_as_member(frame, request.group_id, Request::Leave(leave), LeaveGroup { group, author })
}

impl Respond for LeaveGroup {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let result = answer_of!(only(answers), Response::Leave);
        let code = |result: Result<(), GroupError>| {
            result.err().map_or(0, |error| group_error_code(error).code())
        };
        let (left, mut error_code) = match result {
            Ok(left) => (left, 0),
            Err(error) => (Vec::new(), group_error_code(error).code()),
        };
        let Self { group, author } = self;
        if error_code != 0 {
            author.record(ctx, error_code, || format!("removed members from group {group}"));
        }
        for member in &left {
            let name = short_name(member.instance_id.as_ref().unwrap_or(&member.member_id));
            author.record(ctx, code(member.result), || {
                format!("removed member {name} from group {group}")
            });
        }
        if let ([only], ..BATCHED_FROM) = (&left[..], ctx.version) {
            error_code = code(only.result);
        }
        let members: Vec<MemberResponse<'_>> = left
            .iter()
            .map(|left| MemberResponse {
                member_id: &left.member_id,
                group_instance_id: left.instance_id.as_deref(),
                error_code: code(left.result),
            })
            .collect();
        let members = if ctx.version < BATCHED_FROM { &[][..] } else { &members };
        let members = Array::new(members);
        ctx.write(&LeaveGroupResponse { error_code, members, ..Default::default() });
    }
}
