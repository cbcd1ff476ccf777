//! Finds the high watermark of any partition of the cluster, for share groups and mirrors.

use std::sync::Arc;

use super::CoordinatorHost;
use super::remote::RemoteItem;
use crate::partitions::{Answer, Ask};
use crate::protocol::ErrorCode;
use crate::request::error::ask_error_code;
use crate::store::Reply;
use crate::types::{LeaderEpoch, Now, TopicPartition};

/// A question for the broker that leads a partition.
#[derive(Debug)]
pub(in crate::shard) struct EndOffsetItem {
    pub(super) topic: Arc<str>,
    pub(super) id: TopicPartition,
    pub(super) reply: Reply,
}

impl CoordinatorHost<'_> {
    pub(super) fn find_end_offset(&mut self, now: Now, id: TopicPartition, reply: Reply) {
        let result = match (self.view.image.topic(id.topic), self.remote_leader(id)) {
            (None, _) => Err(ErrorCode::UnknownTopicOrPartition),
            (Some(topic), Some(leader)) => {
                let topic = Arc::clone(&topic.name);
                let item = RemoteItem::EndOffset(EndOffsetItem { topic, id, reply });
                return self.coordinators.remote.push(leader, item);
            }
            (Some(_), None) => {
                let ask =
                    Ask::Latest { current_leader_epoch: LeaderEpoch::UNKNOWN, is_replica: false };
                let answer = self.service.at(now, self.view).serve(id, ask, reply);
                let Some(Answer::Bounds(bounds)) = answer else {
                    unreachable!("the latest offset was answered by {answer:?}")
                };
                bounds.map(|bounds| bounds.high_watermark).map_err(ask_error_code)
            }
        };
        self.deliver(reply, Answer::EndOffset(result));
    }
}
