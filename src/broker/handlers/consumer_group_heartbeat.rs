//! ConsumerGroupHeartbeat: lets a member join a consumer-protocol group, stay in it, receive its
//! assignment and leave (KIP-848).

use core::time::Duration;

use crate::acl::{AclOperation, AclResource};
use crate::controller::GROUP_VERSION;
use crate::coordinator::group::{
    ConsumerHeartbeat, ConsumerHeartbeatRequest as Beat, GroupError, Refused, Request, Response,
};
use crate::protocol::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use crate::protocol::{Array, Message as _};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond, only};
use crate::request::error::group_error_code;
use crate::types::{PartitionIndex, Requester, TopicPartition, Uuid};

/// The first version in which clients generate their own member ids.
const OWN_MEMBER_ID_FROM: i16 = 1;

#[derive(Debug)]
struct ConsumerGroupHeartbeat;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = ConsumerGroupHeartbeatRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a ConsumerGroupHeartbeat request that cannot be decoded");
    };
    if let Err(error) = admit(ctx, frame, &request) {
        respond(ctx, &Err(error.into()), frame.correlation_id, frame.version);
        return Handled::Responded;
    }
    let rebalance_timeout = u64::try_from(request.rebalance_timeout_ms).ok();
    let owned = request.topic_partitions.map(|topics| {
        let partitions = topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter().map(PartitionIndex::new);
            indexes.map(move |partition| TopicPartition { topic: topic.topic_id, partition })
        });
        partitions.collect()
    });
    let beat = Beat {
        group: request.group_id.to_owned(),
        member_id: request.member_id.to_owned(),
        epoch: request.member_epoch,
        instance_id: request.instance_id.map(str::to_owned),
        rack_id: request.rack_id.map(str::to_owned),
        client_id: frame.client_id.unwrap_or_default().to_owned(),
        client_host: format!("/{}", frame.peer.ip()),
        rebalance_timeout: rebalance_timeout.map(Duration::from_millis),
        topics: request.subscribed_topic_names.map(|it| it.iter().map(str::to_owned).collect()),
        expression: request.subscribed_topic_regex.map(str::to_owned),
        assignor: request.server_assignor.map(str::to_owned),
        owned,
        makes_member_id: frame.version >= OWN_MEMBER_ID_FROM,
    };
    let id = ctx.partition_of_group(request.group_id);
    let beat = match ctx.topic_screen(frame.requester) {
        Some(screen) => Request::ScreenedHeartbeat(beat, Box::new(screen)),
        None => Request::ConsumerHeartbeat(beat),
    };
    ctx.ask_groups(frame, vec![(id, beat)], ConsumerGroupHeartbeat)
}

fn admit(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<(), GroupError> {
    if !ctx.serves_consumer_groups() {
        return Err(GroupError::UnsupportedVersion);
    }
    if !ctx.may(frame.requester, AclOperation::Read, AclResource::Group, request.group_id) {
        return Err(GroupError::GroupAuthorizationFailed);
    }
    ctx.check_group_topics(frame.requester, request.subscribed_topic_names.into_iter().flatten())
}

impl Context<'_> {
    /// Whether both the broker's settings and the cluster's features enable the consumer protocol.
    pub(super) fn serves_consumer_groups(&self) -> bool {
        self.view.settings.consumer_groups.served && self.has_feature(GROUP_VERSION)
    }

    /// Checks that `who` may describe all of a group's `topics`.
    pub(super) fn check_group_topics<'a>(
        &mut self,
        who: &Requester,
        mut topics: impl Iterator<Item = &'a str>,
    ) -> Result<(), GroupError> {
        let is_allowed = !self.has_authorizer()
            || topics.all(|topic| self.may(who, AclOperation::Describe, AclResource::Topic, topic));
        if is_allowed { Ok(()) } else { Err(GroupError::TopicAuthorizationFailed) }
    }

    /// Whether a feature is enabled (level above 0).
    pub(super) fn has_feature(&self, name: &str) -> bool {
        self.image.features.get(name).is_some_and(|level| *level > 0)
    }
}

impl Respond for ConsumerGroupHeartbeat {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let Response::ConsumerHeartbeat(result) = only(answers) else {
            unreachable!("a heartbeat was asked for")
        };
        respond(ctx, &result, to.correlation_id, to.version);
    }
}

fn respond(
    ctx: &mut Context<'_>,
    result: &Result<ConsumerHeartbeat, Refused>,
    correlation_id: i32,
    version: i16,
) {
    let beat = match result {
        Ok(beat) => beat,
        Err(Refused { error, message }) => {
            let response = ConsumerGroupHeartbeatResponse {
                error_code: group_error_code(*error).code(),
                error_message: Some(message.as_str()).filter(|message| !message.is_empty()),
                ..Default::default()
            };
            return ctx.state.responder.respond(correlation_id, version, &response, []);
        }
    };
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for TopicPartition { topic, partition } in beat.assignment.iter().flatten() {
        if topics.last().is_none_or(|(last, _)| last != topic) {
            topics.push((*topic, Vec::new()));
        }
        topics.last_mut().expect("pushed above").1.push(partition.get());
    }
    let topics: Vec<TopicPartitions<'_>> = topics
        .iter()
        .map(|(topic_id, partitions)| TopicPartitions {
            topic_id: *topic_id,
            partitions: partitions.into(),
        })
        .collect();
    let assignment = Assignment { topic_partitions: Array::new(&topics) };
    let response = ConsumerGroupHeartbeatResponse {
        member_id: Some(&beat.member_id),
        member_epoch: beat.epoch,
        heartbeat_interval_ms: i32::try_from(beat.heartbeat_interval.as_millis())
            .unwrap_or(i32::MAX),
        assignment: beat.assignment.as_ref().map(|_| assignment),
        ..Default::default()
    };
    ctx.state.responder.respond(correlation_id, version, &response, []);
}
