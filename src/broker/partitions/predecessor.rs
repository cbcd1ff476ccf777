//! Keeps records of `acks=1` when a running leader is replaced: it serves the new leader what that
//! lacks (`replication/succession.rs`), and before a stop it waits until its followers have them.

use super::Partitions;
use super::questions::{Answer, AskError, FollowerRead};
use super::serving::{bounds, check_last_fetched};
use crate::store::Reply;
use crate::types::TopicPartition;

/// How far a shard is with the wait for its followers before a stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StopDrain {
    #[default]
    Serving,
    Waiting,
    Reported,
}

impl Partitions<'_> {
    /// Call in each turn of a stopping broker. Makes its leaders refuse `acks=1`, and
    /// returns true once, when their followers have all such records. The new leaders could not be
    /// relied on to copy them: they may stop too, or be Kafka.
    #[cold]
    pub fn drain_for_stop(&mut self) -> bool {
        if self.leading.stop_drain == StopDrain::Serving {
            self.leading.stop_drain = StopDrain::Waiting;
            for id in Vec::from_iter(self.leading.leaderships.by_partition.keys().copied()) {
                self.begin_leaving(id);
            }
        }
        let is_drained = self.leading.stop_drain == StopDrain::Waiting
            && self.leading.leaderships.by_partition.values().all(|it| it.may_leave());
        if is_drained {
            self.leading.stop_drain = StopDrain::Reported;
        }
        is_drained
    }

    pub fn begin_leaving(&mut self, id: TopicPartition) {
        let Some(slot) = self.store.slot(id) else { return };
        let end = self.store.partition(slot).replica.acks_one_end;
        self.with_leadership(id, |leadership, facts| {
            leadership.begin_leaving(end.min(facts.log_end))
        });
    }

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
        // A slow disk delays the news of the election, and the successor need not wait for that.
        let leadership = self.leading.leaderships.by_partition.get(&partition.id);
        if position.leader_epoch > partition.leader_epoch
            && leadership.is_some_and(|it| {
                it.has_yielded_to(read.follower.node, partition.settings.is_internal)
            })
        {
            return Some(Answer::Read(Err(AskError::NotHere)));
        }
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
            return Some(Answer::Read(Err(refusal)));
        }
        match (epochs_behind, read.bytes_max) {
            (1, _) => Some(Answer::Read(Err(AskError::UnknownLeaderEpoch))),
            (_, 0) => Some(Answer::Unread { bounds: bounds(partition), is_idle: false }),
            _ => self.read_to_end(slot, read, reply),
        }
    }
}
