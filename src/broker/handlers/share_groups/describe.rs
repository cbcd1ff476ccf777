//! ShareGroupDescribe: describes share groups and their members' assignments.

use crate::coordinator::group::{DescribedShareGroup, GroupError, Refused, Request, Response};
use crate::handlers::group_description::{DescribeApi, GroupResults, describe, described_group};
use crate::protocol::ArrayWriter;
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
    describe(ctx, frame, asked, ctx.has_feature(super::SHARE_VERSION), ShareGroupDescribe)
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
        let mut described = ArrayWriter::of::<ShareGroupDescribeResponse<'_>>(ctx.version);
        for result in &groups {
            let mut members = described.inner();
            for member in result.1.iter().flat_map(|(group, _)| &group.members) {
                let topics = Vec::from_iter(member.topics.iter().map(String::as_str));
                let assigned =
                    Vec::from_iter(member.assigned.iter().map(|topic| TopicPartitions {
                        topic_id: topic.id,
                        topic_name: &topic.name,
                        partitions: (&topic.partitions).into(),
                    }));
                members.push(&Member {
                    member_id: &member.member_id,
                    rack_id: member.rack_id.as_deref(),
                    member_epoch: member.epoch,
                    client_id: &member.client_id,
                    client_host: &member.client_host,
                    subscribed_topic_names: (&topics).into(),
                    assignment: Assignment { topic_partitions: (&assigned).into() },
                });
            }
            described.push_around(members, |members| {
                described_group!(result, members, |group| assignor_name = ASSIGNOR)
            });
        }
        ctx.write_around(described, |groups| ShareGroupDescribeResponse {
            groups,
            ..Default::default()
        });
    }
}
