//! ConsumerGroupDescribe: describes consumer-protocol groups and their members' current and target
//! assignments.

use crate::calls::arrays::{lists_of, nest};
use crate::coordinator::group::{
    AssignedTopic, DescribedConsumer, DescribedConsumerGroup, Request, Response,
};
use crate::handlers::group_description::{DescribeApi, GroupResults, describe, described_group};
use crate::protocol::messages::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
    Member, TopicPartitions,
};
use crate::request::context::{Context, Frame, Handled};

/// Values of `member_type`.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

#[derive(Debug)]
struct ConsumerGroupDescribe;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ConsumerGroupDescribeRequest, "a ConsumerGroupDescribe");
    let asked = (request.group_ids, request.include_authorized_operations);
    describe(ctx, frame, asked, ctx.serves_consumer_groups(), ConsumerGroupDescribe)
}

impl DescribeApi for ConsumerGroupDescribe {
    type Group = DescribedConsumerGroup;
    const QUESTION: fn(Vec<String>) -> Request = |groups| Request::DescribeConsumers { groups };

    fn results(answer: Response) -> GroupResults<Self::Group> {
        answer_of!(answer, Response::DescribeConsumers)
    }

    fn topics(group: &Self::Group) -> impl Iterator<Item = &String> {
        group.members.iter().flat_map(|it| it.assigned.iter().chain(&it.target)).map(|it| &it.name)
    }

    fn write(&self, ctx: &mut Context<'_>, groups: GroupResults<(Self::Group, i32)>) {
        let members = groups.iter().map(|(_, group)| group.iter().flat_map(|(it, _)| &it.members));
        let lists = lists_of(members, |it| it.map(Lists::of));
        let members = lists_of(&lists, |it| it.iter().map(Member::from));
        let groups = nest(&groups, &members, |it, members| {
            described_group!(it, members, |group| assignor_name = group.assignor.name())
        });
        let response =
            ConsumerGroupDescribeResponse { groups: (&groups).into(), ..Default::default() };
        ctx.write(&response);
    }
}

/// Owns the lists that a member's part of the response borrows.
struct Lists<'a> {
    member: &'a DescribedConsumer,
    topics: Vec<&'a str>,
    assigned: Vec<TopicPartitions<'a>>,
    target: Vec<TopicPartitions<'a>>,
}

impl<'a> Lists<'a> {
    fn of(member: &'a DescribedConsumer) -> Self {
        let topics = member.topics.iter().map(String::as_str).collect();
        let (assigned, target) = (partitions(&member.assigned), partitions(&member.target));
        Self { member, topics, assigned, target }
    }
}

fn partitions(topics: &[AssignedTopic]) -> Vec<TopicPartitions<'_>> {
    let topics = topics.iter().map(|topic| TopicPartitions {
        topic_id: topic.id,
        topic_name: &topic.name,
        partitions: (&topic.partitions).into(),
    });
    topics.collect()
}

impl<'a> From<&'a Lists<'_>> for Member<'a> {
    fn from(Lists { member, topics, assigned, target }: &'a Lists<'_>) -> Self {
        Self {
            member_id: &member.member_id,
            instance_id: member.instance_id.as_deref(),
            rack_id: member.rack_id.as_deref(),
            member_epoch: member.epoch,
            client_id: &member.client_id,
            client_host: &member.client_host,
            subscribed_topic_names: topics.into(),
            subscribed_topic_regex: Some(&member.expression),
            assignment: Assignment { topic_partitions: assigned.into() },
            target_assignment: Assignment { topic_partitions: target.into() },
            member_type: if member.is_classic { CLASSIC } else { CONSUMER },
        }
    }
}
