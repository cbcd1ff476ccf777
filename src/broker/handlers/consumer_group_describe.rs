//! ConsumerGroupDescribe: describes consumer-protocol groups and their members' current and target
//! assignments.

use crate::coordinator::group::{AssignedTopic, DescribedConsumerGroup, Request, Response};
use crate::handlers::group_description::{DescribeApi, GroupResults, describe, described_group};
use crate::protocol::ArrayWriter;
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
        let mut described = ArrayWriter::of::<ConsumerGroupDescribeResponse<'_>>(ctx.version);
        for result in &groups {
            let mut members = described.inner();
            for member in result.1.iter().flat_map(|(group, _)| &group.members) {
                let topics = Vec::from_iter(member.topics.iter().map(String::as_str));
                let (assigned, target) = (partitions(&member.assigned), partitions(&member.target));
                members.push(&Member {
                    member_id: &member.member_id,
                    instance_id: member.instance_id.as_deref(),
                    rack_id: member.rack_id.as_deref(),
                    member_epoch: member.epoch,
                    client_id: &member.client_id,
                    client_host: &member.client_host,
                    subscribed_topic_names: (&topics).into(),
                    subscribed_topic_regex: Some(&member.expression),
                    assignment: Assignment { topic_partitions: (&assigned).into() },
                    target_assignment: Assignment { topic_partitions: (&target).into() },
                    member_type: if member.is_classic { CLASSIC } else { CONSUMER },
                });
            }
            described.push_around(members, |members| {
                described_group!(result, members, |group| assignor_name = group.assignor.name())
            });
        }
        ctx.write_around(described, |groups| ConsumerGroupDescribeResponse {
            groups,
            ..Default::default()
        });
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
