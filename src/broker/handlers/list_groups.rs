//! ListGroups: collects the groups of every `__consumer_offsets` partition that this broker leads.
//! Without DESCRIBE on the cluster, a client gets only the groups that it may describe.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{ListRequest, Request, Response};
use crate::protocol::messages::list_groups::{
    ListGroupsRequest, ListGroupsResponse, ListedGroup as Listed,
};
use crate::protocol::{Array, Message as _};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond};
use crate::request::coordinator_topics::CoordinatorKind;
use crate::request::error::group_error_code;
use crate::types::Requester;

#[derive(Debug)]
struct ListGroups(Requester);

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = ListGroupsRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a ListGroups request that cannot be decoded");
    };
    let list = ListRequest {
        states: request.states_filter.iter().map(str::to_owned).collect(),
        types: request.types_filter.iter().map(str::to_owned).collect(),
    };
    let ids = CoordinatorKind::Groups.partitions(ctx);
    let questions = ids.map(|id| (Some(id), Request::List(list.clone()))).collect();
    ctx.ask_groups(frame, questions, ListGroups(frame.requester.clone()))
}

impl Respond for ListGroups {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let mut error_code = 0;
        let mut groups = Vec::new();
        for answer in answers {
            let Response::List(result) = answer else { unreachable!("a list was asked for") };
            match result {
                Ok(listed) => groups.extend(listed),
                // As in Kafka, the groups of the other partitions are still listed.
                Err(error) => error_code = group_error_code(error).code(),
            }
        }
        if !ctx.holds_on_cluster(&self.0, AclOperation::Describe) {
            groups.retain(|it| {
                ctx.sees(&self.0, AclOperation::Describe, AclResource::Group, &it.group)
            });
        }
        let listed: Vec<Listed<'_>> = groups
            .iter()
            .map(|group| Listed {
                group_id: &group.group,
                protocol_type: &group.protocol_type,
                group_state: group.state.name(),
                group_type: group.kind,
            })
            .collect();
        let groups = Array::new(&listed);
        let response = ListGroupsResponse { error_code, groups, ..Default::default() };
        ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
    }
}
