//! ShareGroupDescribe: describes share groups and their members' assignments.

use crate::calls::arrays::{lists_of, nest};
use crate::coordinator::group::{
    DescribedShareGroup, DescribedShareMember, GroupError, Refused, Request, Response,
};
use crate::handlers::group_description::{DescribeApi, GroupResults, describe, described_group};
use crate::protocol::messages::share_group_describe::{
    Assignment, DescribedGroup, Member, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    TopicPartitions,
};
use crate::request::context::{Context, Frame, Handled};

/// The name of the only assignor for share groups.
const ASSIGNOR: &str = "simple";

#[derive(Debug)]
struct ShareGroupDescribe;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ShareGroupDescribeRequest, "a ShareGroupDescribe");
    let asked = (request.group_ids, request.include_authorized_operations);
    describe(ctx, frame, asked, super::check_enabled(ctx).is_ok(), ShareGroupDescribe)
}

impl DescribeApi for ShareGroupDescribe {
    type Group = DescribedShareGroup;
    const QUESTION: fn(Vec<String>) -> Request = |groups| Request::DescribeShares { groups };

    fn results(answer: Response) -> GroupResults<Self::Group> {
        let mut groups = answer_of!(answer, Response::DescribeShares);
        for (_, group) in groups.iter_mut().filter(|(id, _)| id.is_empty()) {
            if !matches!(group, Err(Refused { error: GroupError::GroupAuthorizationFailed, .. })) {
                *group = Err(GroupError::InvalidGroupId.into());
            }
        }
        groups
    }

    fn topics(group: &Self::Group) -> impl Iterator<Item = &String> {
        group.members.iter().flat_map(|member| &member.assigned).map(|topic| &topic.name)
    }

    fn write(&self, ctx: &mut Context<'_>, groups: GroupResults<(Self::Group, i32)>) {
        let members = groups.iter().map(|(_, group)| group.iter().flat_map(|(it, _)| &it.members));
        let lists = lists_of(members, |it| it.map(ShareMemberLists::of));
        let members = lists_of(&lists, |it| it.iter().map(ShareMemberLists::message));
        let groups = nest(&groups, &members, |it, members| {
            described_group!(it, members, |group| assignor_name = ASSIGNOR)
        });
        ctx.write(&ShareGroupDescribeResponse { groups: (&groups).into(), ..Default::default() });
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
