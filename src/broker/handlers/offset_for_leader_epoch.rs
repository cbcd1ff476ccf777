//! OffsetForLeaderEpoch: returns the end offset of a leader epoch, which lets consumers detect log
//! truncation (KIP-320).

use super::names::{names_of_topics, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::partitions::{Answer, Ask};
use crate::protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::ask_error_code;
use crate::request::partition_call::{ByTopic, PartitionApi, PartitionCall};
use crate::types::{LeaderEpoch, Offset};

#[derive(Debug)]
struct OffsetForLeaderEpoch;

type EpochEnd = Option<(LeaderEpoch, Offset)>;

#[derive(Debug)]
struct EpochItem {
    partition: i32,
    result: Option<Result<EpochEnd, ErrorCode>>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, OffsetForLeaderEpochRequest, "an OffsetForLeaderEpoch");
    if let Some(refusal) =
        refuse_too_many(ctx, names_of_topics(request.topics, |it| it.partitions.len()))
    {
        return refusal;
    }
    let mut call = PartitionCall::new(OffsetForLeaderEpoch);
    let is_misplaced = ctx.is_misplaced_replica(request.replica_id, frame);
    let who = frame.requester;
    let is_broker = ctx.holds_on_cluster(who, AclOperation::ClusterAction);
    for topic in request.topics {
        call.begin_topic(topic.topic);
        let is_allowed =
            is_broker || ctx.may(who, AclOperation::Describe, AclResource::Topic, topic.topic);
        for wanted in topic.partitions {
            let partition = wanted.partition;
            let refused = |error| EpochItem { partition, result: Some(Err(error)) };
            match ctx.view.topics.partition(topic.topic, partition) {
                _ if !is_allowed => call.add_done(refused(ErrorCode::TopicAuthorizationFailed)),
                _ if is_misplaced => call.add_done(refused(ErrorCode::ClusterAuthorizationFailed)),
                None => call.add_done(refused(ErrorCode::UnknownTopicOrPartition)),
                Some(id) => {
                    let ask = Ask::EpochEnd {
                        epoch: LeaderEpoch::new(wanted.leader_epoch),
                        current_leader_epoch: LeaderEpoch::new(wanted.current_leader_epoch),
                    };
                    let answer = ctx.ask(id, ask, call.next_index());
                    call.add_asked(ctx, EpochItem { partition, result: None }, answer);
                }
            }
        }
    }
    call.finish(ctx)
}

impl PartitionApi for OffsetForLeaderEpoch {
    type Item = EpochItem;

    fn store(&mut self, item: &mut EpochItem, answer: Answer) -> bool {
        item.result = Some(answer_of!(answer, Answer::EpochEnd).map_err(ask_error_code));
        true
    }

    fn respond(&self, ctx: &mut Context<'_>, items: &ByTopic<EpochItem>) {
        let partitions: Vec<EpochEndOffset> = items.iter().map(epoch_end_offset).collect();
        let topics = items.group(&partitions, |topic, partitions| OffsetForLeaderTopicResult {
            topic,
            partitions,
        });
        let topics = Array::new(&topics);
        ctx.write(&OffsetForLeaderEpochResponse { topics, ..Default::default() });
    }
}

fn epoch_end_offset(item: &EpochItem) -> EpochEndOffset {
    let partition = item.partition;
    match item.result.as_ref().expect("every item was answered") {
        Ok(Some((epoch, offset))) => EpochEndOffset {
            error_code: 0,
            partition,
            leader_epoch: epoch.get(),
            end_offset: offset.get(),
        },
        Ok(None) => EpochEndOffset { partition, ..Default::default() },
        Err(error) => EpochEndOffset { partition, error_code: error.code(), ..Default::default() },
    }
}
