//! ListGroups: collects the groups of every `__consumer_offsets` partition that this broker leads.
//! Without DESCRIBE on the cluster, a client gets only the groups that it may describe.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{ListRequest, Request, Response};
use crate::partitions::CoordinatorRequest;
use crate::protocol::ArrayWriter;
use crate::protocol::messages::list_groups::{
    ListGroupsRequest, ListGroupsResponse, ListedGroup as Listed,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{CallingApi, Respond};
use crate::request::coordinator_topics::CoordinatorKind;
use crate::request::error::group_error_code;
use crate::types::Requester;

#[derive(Debug)]
struct ListGroups(Requester);

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ListGroupsRequest, "a ListGroups");
    let list = ListRequest {
        states: request.states_filter.iter().map(str::to_owned).collect(),
        types: request.types_filter.iter().map(str::to_owned).collect(),
    };
    let ids = CoordinatorKind::Groups.partitions(ctx);
    let request = || CoordinatorRequest::Groups(Box::new(Request::List(list.clone())));
    let api = CallingApi::Groups(Box::new(ListGroups(frame.requester.clone())));
    ctx.call_coordinators(ids.map(|id| (Some(id), request())), api).into()
}

impl Respond for ListGroups {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let mut error_code = 0;
        let mut groups = ArrayWriter::of::<ListGroupsResponse<'_>>(ctx.version);
        let sees_all = ctx.holds_on_cluster(&self.0, AclOperation::Describe);
        for answer in answers {
            let listed = answer_of!(answer, Response::List).unwrap_or_else(|error| {
                // As in Kafka, the groups of the other partitions are still listed.
                error_code = group_error_code(error).code();
                Vec::new()
            });
            let seen = listed.iter().filter(|group| {
                sees_all
                    || ctx.sees(&self.0, AclOperation::Describe, AclResource::Group, &group.group)
            });
            groups.extend(seen.map(|group| Listed {
                group_id: &group.group,
                protocol_type: &group.protocol_type,
                group_state: group.state.name(),
                group_type: group.kind,
            }));
        }
        ctx.write_around(groups, |groups| ListGroupsResponse {
            error_code,
            groups,
            ..Default::default()
        });
    }
}
