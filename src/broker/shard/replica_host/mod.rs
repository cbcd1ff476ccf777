//! Runs replication on a shard: leading, following, health checks and repair.

mod following;
mod health;
mod leading;
mod repair;
mod roles;
mod space;

pub(super) use self::following::Following;
pub(super) use self::health::ShardHealth;
use super::Shard;
use crate::peers::Lane;
use crate::protocol::CallResult;
use crate::replication::{FollowerId, ReplicationFigures};
use crate::types::{BrokerEpoch, Instant, Now, Offset, TopicPartition};

/// A simulated event from the other replicas of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicationInput {
    /// All other in-sync replicas have the batches before this offset.
    Replicated(Offset),
    /// Another leader was elected, whose log lacks the batches from this offset on.
    Diverged(Offset),
}

impl Shard {
    /// Advances replication. Runs at the end of each event loop iteration, before the write-ahead
    /// log commit begins, so that followers write in parallel with the leader.
    pub(super) fn tick_replication(&mut self, now: Now) {
        if self.serving && !self.stopping {
            self.parts.store.set_session(self.parts.cluster.session_until.unwrap_or_default());
            self.watch_session(now);
            self.review_space(now);
            self.tick_leading(now);
            self.tick_following(now);
            self.parts.store.tick_scrubbing(now.instant);
        }
    }

    pub(super) fn replication_deadline(&self) -> Option<Instant> {
        let others = [self.following.deadline(), self.parts.store.scrubbing_deadline()];
        let due = self.leading_deadline().min(self.health_deadline());
        (self.serving && !self.stopping)
            .then(|| others.into_iter().flatten().fold(due, Instant::min))
    }

    pub(super) fn replication_answered(
        &mut self,
        now: Now,
        lane: Lane,
        token: u64,
        result: CallResult<'_>,
    ) {
        match lane {
            // The final checkpoint may already be taken.
            _ if self.stopping => {}
            Lane::Fetcher(leader) => self.leader_answered(now, leader, token, result),
            Lane::Repair => self.copy_answered(result),
            _ => self.in_sync_answered(now, result),
        }
    }

    fn own_follower_id(&self) -> FollowerId {
        let node = self.parts.identity.node;
        let registered = self.parts.image.brokers.get(&node);
        FollowerId { node, broker_epoch: registered.map_or(BrokerEpoch::new(-1), |it| it.epoch) }
    }

    /// Resumes leading or following a partition after its truncation has finished.
    pub(super) fn truncated(&mut self, now: Now, id: TopicPartition) {
        // Refresh the disk-full flag, which is not updated during a truncation.
        if let Some(slot) = self.parts.store.slot(id) {
            self.note_space(slot);
        }
        self.take_role(now, id);
        if let Some(leader) = self.following.leader_of(id) {
            return self.following.follow(now.instant, id, leader);
        }
        self.coordinate_all();
    }

    pub fn replication_figures(&self) -> ReplicationFigures {
        let (store, leading) = (&self.parts.store, &self.parts.leading);
        let count = |is_leader| store.partitions().filter(|it| it.is_leader() == is_leader).count();
        ReplicationFigures {
            leaders: count(true) as u64,
            followers: count(false) as u64,
            bytes_in: self.following.bytes_in,
            bytes_out: leading.bytes_out,
            follower_lag_max: self.following.lag_max(store),
            truncations: store.figures().truncations,
            scrubbed_bytes: store.figures().scrubbed_bytes,
            repairs: store.figures().repairs,
            damaged_places: store.damaged_places() as u64,
            ..leading.leaderships.figures(&self.parts.image)
        }
    }

    pub(super) fn replication(&mut self, now: Now, id: TopicPartition, input: ReplicationInput) {
        let Some(slot) = self.parts.store.slot(id) else { return };
        match input {
            ReplicationInput::Replicated(end) => self.parts.store.set_replicated(slot, Some(end)),
            ReplicationInput::Diverged(end) => {
                self.parts.store.truncate(slot, end, now);
                // A coordinator cannot tell which of its pending records survive, so reload it.
                self.uncoordinate_lost(now);
            }
        }
    }
}
