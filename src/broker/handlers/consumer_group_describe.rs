//! ConsumerGroupDescribe: describes consumer-protocol groups and their members' current and target
//! assignments.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{
    AssignedTopic, DescribedConsumer, DescribedConsumerGroup, GroupError, Refused, Request,
    Response,
};
use crate::protocol::messages::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
    Member, TopicPartitions,
};
use crate::protocol::{Array, Message as _};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond, in_order};
use crate::request::error::group_error_code;
use crate::types::Requester;

type Described = (String, Result<DescribedConsumerGroup, Refused>);

/// Values of `member_type`.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

#[derive(Debug)]
struct ConsumerGroupDescribe {
    places: Vec<usize>,
    requester: Requester,
    has_operations: bool,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = ConsumerGroupDescribeRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a ConsumerGroupDescribe request that cannot be decoded");
    };
    let (requester, has_operations) =
        (frame.requester.clone(), request.include_authorized_operations);
    let api = |places| ConsumerGroupDescribe { places, requester, has_operations };
    let groups = request.group_ids.iter().map(str::to_owned);
    if !ctx.serves_consumer_groups() {
        let refused = || Err(GroupError::UnsupportedVersion.into());
        let groups: Vec<Described> = groups.map(|group| (group, refused())).collect();
        respond(ctx, &groups, &api(Vec::new()), Caller::of(frame));
        return Handled::Responded;
    }
    let question = |groups| Request::DescribeConsumers { groups };
    ctx.ask_about_groups(frame, AclOperation::Describe, (groups, String::as_str), question, api)
}

impl Respond for ConsumerGroupDescribe {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let described = answers.into_iter().flat_map(|answer| match answer {
            Response::DescribeConsumers(groups) => groups,
            other => unreachable!("a description was answered by {other:?}"),
        });
        let mut groups = in_order(&self.places, described);
        for (_, group) in &mut groups {
            let checked = group.as_ref().map_or(Ok(()), |described| {
                let assigned =
                    described.members.iter().flat_map(|it| it.assigned.iter().chain(&it.target));
                let topics = assigned.map(|topic| topic.name.as_str());
                ctx.check_group_topics(&self.requester, topics)
            });
            if let Err(error) = checked {
                let message = "the client may not describe all topics of the group".to_owned();
                *group = Err(Refused { error, message });
            }
        }
        respond(ctx, &groups, self, to);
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

fn respond(ctx: &mut Context<'_>, groups: &[Described], api: &ConsumerGroupDescribe, to: Caller) {
    let lists = groups.iter().map(|(_, group)| {
        let members = group.as_ref().map_or(&[][..], |group| &group.members);
        members.iter().map(Lists::of).collect()
    });
    let lists: Vec<Vec<Lists<'_>>> = lists.collect();
    let members = lists.iter().map(|lists| lists.iter().map(Member::from).collect());
    let members: Vec<Vec<Member<'_>>> = members.collect();
    let groups: Vec<DescribedGroup<'_>> = groups
        .iter()
        .zip(&members)
        .map(|((id, group), members)| match group {
            Ok(group) => DescribedGroup {
                group_id: id,
                group_state: group.state.name(),
                group_epoch: group.epoch,
                assignment_epoch: group.target_epoch,
                assignor_name: group.assignor.name(),
                members: members.into(),
                authorized_operations: ctx.authorized_operations(
                    &api.requester,
                    api.has_operations,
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
        })
        .collect();
    let response =
        ConsumerGroupDescribeResponse { groups: Array::new(&groups), ..Default::default() };
    ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
}
