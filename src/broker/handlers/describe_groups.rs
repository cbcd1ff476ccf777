//! DescribeGroups: state, members and assignments.

use super::names::{distinct, names_of_groups, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{DescribedGroup, GroupError, Request, Response};
use crate::protocol::ArrayWriter;
use crate::protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup as Described,
    DescribedGroupMember,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, in_order};
use crate::request::error::group_error_code;
use crate::types::Requester;

/// The first version in which an unknown group is an error (KIP-1043).
const NOT_FOUND_FROM: i16 = 6;

#[derive(Debug)]
struct DescribeGroups {
    places: Vec<usize>,
    requester: Requester,
    has_operations: bool,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeGroupsRequest, "a DescribeGroups");
    if let Some(refusal) = refuse_too_many(ctx, names_of_groups(request.groups)) {
        return refusal;
    }
    let (requester, has_operations) =
        (frame.requester.clone(), request.include_authorized_operations);
    let api = |places| DescribeGroups { places, requester, has_operations };
    let groups = (distinct(request.groups).map(str::to_owned), String::as_str);
    let question = |groups| Request::Describe { groups };
    ctx.ask_about_groups(frame, AclOperation::Describe, groups, question, api)
}

impl Respond for DescribeGroups {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let described = answers.into_iter().flat_map(|it| answer_of!(it, Response::Describe));
        let mut groups = ArrayWriter::of::<DescribeGroupsResponse<'_>>(ctx.version);
        for group in in_order(&self.places, described) {
            let mut members = groups.inner();
            members.extend(group.members.iter().map(|member| DescribedGroupMember {
                member_id: &member.member_id,
                group_instance_id: member.instance_id.as_deref(),
                client_id: &member.client_id,
                client_host: &member.client_host,
                member_metadata: &member.metadata,
                member_assignment: &member.assignment,
            }));
            groups.push_around(members, |members| Described {
                error_code: error_code(&group, ctx.version),
                error_message: group.message.as_deref(),
                group_id: &group.group,
                group_state: match group.error {
                    Some(GroupError::GroupAuthorizationFailed) => "",
                    _ => group.state.name(),
                },
                protocol_type: &group.protocol_type,
                protocol_data: &group.protocol,
                members,
                authorized_operations: ctx.authorized_operations(
                    &self.requester,
                    self.has_operations && error_code(&group, ctx.version) == 0,
                    AclResource::Group,
                    &group.group,
                ),
            });
        }
        ctx.write_around(groups, |groups| DescribeGroupsResponse { groups, ..Default::default() });
    }
}

fn error_code(group: &DescribedGroup, version: i16) -> i16 {
    let known =
        |error: &GroupError| version >= NOT_FOUND_FROM || *error != GroupError::GroupIdNotFound;
    group.error.filter(known).map_or(0, |error| group_error_code(error).code())
}
