//! Serves a partition's new leader the records that it lacks: see `replication/succession.rs`.

use std::collections::BTreeMap;

use super::Partitions;
use super::questions::{Answer, AskError, FollowerRead};
use super::serving::{bounds, check_last_fetched};
use crate::store::Reply;
use crate::types::{LeaderEpoch, TopicPartition};

/// Tells a stopping shard when no new leader needs it any more.
#[derive(Debug, Default)]
pub struct AwaitedSuccessors {
    /// The partitions whose new leader has yet to copy records from here, with its epoch.
    pub partitions: BTreeMap<TopicPartition, LeaderEpoch>,
    pub has_reported: bool,
}

impl Partitions<'_> {
    /// Answers a follower's fetch that this replica does not serve as a leader. Only the new leader
    /// gets something other than `refusal`, and only while it lacks records.
    #[cold]
    pub(super) fn read_for_successor(
        &mut self,
        slot: u32,
        read: &FollowerRead,
        reply: Reply,
        refusal: AskError,
    ) -> Option<Answer> {
        let (partition, position) = (self.store.partition(slot), &read.position);
        let state = self.view.image.partition(partition.id);
        if state.is_none_or(|it| it.leader != read.follower.node) {
            return Some(Answer::Read(Err(refusal)));
        }
        let epochs_behind =
            partition.leader_epoch.get().saturating_sub(position.leader_epoch.get());
        let has_more = (0..=1).contains(&epochs_behind)
            && !partition.is_leader()
            && !self.store.is_truncating(slot)
            && (partition.log.start_offset()..partition.end().offset).contains(&position.offset)
            && check_last_fetched(partition, position.last_epoch, position.offset).is_ok();
        if !has_more {
            self.leading.successors.partitions.remove(&partition.id);
            return Some(Answer::Read(Err(refusal)));
        }
        match (epochs_behind, read.bytes_max) {
            (1, _) => Some(Answer::Read(Err(AskError::UnknownLeaderEpoch))),
            (_, 0) => Some(Answer::Unread { bounds: bounds(partition), is_idle: false }),
            _ => self.read_to_end(slot, read, reply),
        }
    }
}
