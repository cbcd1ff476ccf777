//! ShareGroupDescribe: describes share groups and their members' assignments.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{
    DescribedShareGroup, DescribedShareMember, GroupError, Refused, Request, Response,
};
use crate::protocol::Message as _;
use crate::protocol::messages::share_group_describe::{
    Assignment, DescribedGroup, Member, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    TopicPartitions,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond, in_order};
use crate::request::error::group_error_code;
use crate::types::Requester;

/// The name of the only assignor for share groups.
const ASSIGNOR: &str = "simple";

type ShareDescription = (String, Result<DescribedShareGroup, Refused>);

#[derive(Debug)]
struct ShareGroupDescribe {
    places: Vec<usize>,
    requester: Requester,
    has_operations: bool,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = ShareGroupDescribeRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a ShareGroupDescribe request that cannot be decoded");
    };
    let (requester, has_operations) =
        (frame.requester.clone(), request.include_authorized_operations);
    let api = |places| ShareGroupDescribe { places, requester, has_operations };
    let groups = request.group_ids.iter().map(str::to_owned);
    if let Err(refused) = super::check_enabled(ctx) {
        // The message is not repeated for each of the groups, which may be millions.
        let groups: Vec<_> = groups.map(|group| (group, Err(refused.error.into()))).collect();
        api(Vec::new()).write(ctx, &groups, Caller::of(frame));
        return Handled::Responded;
    }
    let question = |groups| Request::DescribeShares { groups };
    ctx.ask_about_groups(frame, AclOperation::Describe, (groups, String::as_str), question, api)
}

impl Respond for ShareGroupDescribe {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let described = answers.into_iter().flat_map(|answer| match answer {
            Response::DescribeShares(groups) => groups,
            other => unreachable!("a description was answered by {other:?}"),
        });
        let mut groups = in_order(&self.places, described);
        for (id, group) in &mut groups {
            match group {
                Err(Refused { error: GroupError::GroupAuthorizationFailed, .. }) => {}
                _ if id.is_empty() => *group = Err(GroupError::InvalidGroupId.into()),
                Err(_) => {}
                Ok(described) => {
                    let assigned = described.members.iter().flat_map(|member| &member.assigned);
                    let topics = assigned.map(|topic| topic.name.as_str());
                    if let Err(error) = ctx.check_group_topics(&self.requester, topics) {
                        let message = "the client may not describe all topics of the group";
                        *group = Err(Refused { error, message: message.to_owned() });
                    }
                }
            }
        }
        self.write(ctx, &groups, to);
    }
}

/// Owns the lists that a member's part of the response borrows.
struct ShareMemberLists<'a> {
    member: &'a DescribedShareMember,
    topics: Vec<&'a str>,
    assigned: Vec<TopicPartitions<'a>>,
}

impl<'a> ShareMemberLists<'a> {
    fn of(member: &'a DescribedShareMember) -> Self {
        let assigned = member.assigned.iter().map(|topic| TopicPartitions {
            topic_id: topic.id,
            topic_name: &topic.name,
            partitions: (&topic.partitions).into(),
        });
        let topics = member.topics.iter().map(String::as_str).collect();
        Self { member, topics, assigned: assigned.collect() }
    }

    fn message(&self) -> Member<'_> {
        let Self { member, topics, assigned } = self;
        Member {
            member_id: &member.member_id,
            rack_id: member.rack_id.as_deref(),
            member_epoch: member.epoch,
            client_id: &member.client_id,
            client_host: &member.client_host,
            subscribed_topic_names: topics.into(),
            assignment: Assignment { topic_partitions: assigned.into() },
        }
    }
}

impl ShareGroupDescribe {
    fn write(&self, ctx: &mut Context<'_>, groups: &[ShareDescription], to: Caller) {
        let lists = groups.iter().map(|(_, group)| {
            group.iter().flat_map(|group| &group.members).map(ShareMemberLists::of).collect()
        });
        let lists: Vec<Vec<_>> = lists.collect();
        let members = lists.iter().map(|it| it.iter().map(ShareMemberLists::message).collect());
        let members: Vec<Vec<_>> = members.collect();
        let groups = groups.iter().zip(&members).map(|((id, group), members)| match group {
            Ok(group) => DescribedGroup {
                group_id: id,
                group_state: group.state.name(),
                group_epoch: group.epoch,
                assignment_epoch: group.target_epoch,
                assignor_name: ASSIGNOR,
                members: members.into(),
                authorized_operations: ctx.authorized_operations(
                    &self.requester,
                    self.has_operations,
                    AclResource::Group,
                    id,
                ),
                ..Default::default()
            },
            Err(Refused { error, message }) => DescribedGroup {
                group_id: id,
                error_code: group_error_code(*error).code(),
                error_message: Some(message.as_str()).filter(|message| !message.is_empty()),
                ..Default::default()
            },
        });
        let groups: Vec<_> = groups.collect();
        let response =
            ShareGroupDescribeResponse { groups: (&groups).into(), ..Default::default() };
        ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
    }
}
