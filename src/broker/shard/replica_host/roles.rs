//! Makes each replica a leader or a follower according to the image.

use super::Following;
use crate::metadata::{NO_LEADER, PartitionState};
use crate::partitions::{PartitionService, ShardView};
use crate::planted::{Bug, planted};
use crate::replication::{Leadership, awaits_predecessor};
use crate::shard::images::partitions_of;
use crate::types::{LeaderEpoch, NodeId, Now, TopicPartition, Uuid};

/// The shard state needed to make a replica a leader or a follower.
pub(in crate::shard) struct Roles<'a> {
    pub(in crate::shard) following: &'a mut Following,
    pub(in crate::shard) view: &'a ShardView,
    pub(in crate::shard) service: &'a mut PartitionService,
}

impl Roles<'_> {
    /// Updates the roles of all replicas in `topics`.
    pub(in crate::shard) fn take_all(&mut self, now: Now, topics: &[Uuid]) {
        self.service.store_mut().set_session(self.view.cluster.session_until.unwrap_or_default());
        for topic in topics {
            let Some(topic) = self.view.image.topic(*topic) else { continue };
            for id in partitions_of(topic) {
                self.take(now, id);
            }
        }
        self.share_throttles(now);
    }

    /// Updates a replica's role. Does nothing during a truncation, even if this node is elected
    /// meanwhile.
    pub(in crate::shard) fn take(&mut self, now: Now, id: TopicPartition) {
        let store = self.service.store();
        let Some(slot) = store.slot(id).filter(|slot| !store.is_truncating(*slot)) else { return };
        if !self.view.cluster.is_member || !self.view.serving {
            return;
        }
        let Some(state) = self.view.image.partition(id) else { return };
        // Set the disk-full flag only for a replica that has no role yet. For the others,
        // `review_space` sets it and also informs the leader or the followers.
        if self.following.leader_of(id).is_none() && !self.service.store().leads(slot) {
            self.service.note_space(slot);
        }
        let replica = &mut self.service.partition_mut(slot).replica;
        replica.are_all_in_sync = state.in_sync_replicas.len() == state.replicas.len();
        let is_listed = state.in_sync_replicas.contains(&self.view.identity.node);
        replica.is_current |= is_listed;
        replica.was_in_sync |= is_listed && state.leader != NO_LEADER;
        replica.is_in_disk_quorum =
            is_listed && state.disk_quorum.contains(&self.view.identity.node);
        if state.leader != self.view.identity.node {
            self.follow(now, slot, id, state);
        } else if state.is_recovering && self.service.partition(slot).awaits_comparison() {
            // After an unclean election, the bucket may have records that this log lacks. The host
            // of tiered storage calls this method again.
            self.give_up(id);
            self.service.store_mut().resign(slot, now);
        } else if let Some(predecessor) = self.predecessor(slot, state) {
            self.following.succeed(now.instant, id, predecessor);
        } else {
            self.lead(now, slot, id, state);
            self.service.store_mut().renew_reset(slot, now);
        }
    }

    /// The running leader from which an elected replica still copies records of `acks=1`.
    fn predecessor(&self, slot: u32, state: &PartitionState) -> Option<(NodeId, LeaderEpoch)> {
        let partition = self.service.partition(slot);
        partition.replica.followed.filter(|followed| {
            !partition.settings.is_internal
                && !partition.replica.lacks_space
                && awaits_predecessor(&self.view.image, state, *followed)
        })
    }

    /// Lets the replicas lead that no longer wait for their predecessors. Returns their topics.
    pub(in crate::shard) fn end_successions(&mut self, now: Now) -> Vec<Uuid> {
        let mut topics = Vec::new();
        while let Some(id) = self.following.successions.next_ended(now.instant) {
            self.following.unfollow(id);
            let Some(slot) = self.service.store().slot(id) else { continue };
            self.service.partition_mut(slot).replica.followed = None;
            self.take(now, id);
            topics.push(id.topic);
        }
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    /// Stops leading or following a partition. Does not change the store.
    pub(in crate::shard) fn give_up(&mut self, id: TopicPartition) {
        self.service.leading_mut().resign(id);
        self.following.unfollow(id);
    }

    /// Resumes leading or following a partition after its truncation has finished. Returns whether
    /// the replica follows a leader.
    pub(in crate::shard) fn truncated(&mut self, now: Now, id: TopicPartition) -> bool {
        // Refresh the disk-full flag, which is not updated during a truncation.
        if let Some(slot) = self.service.store().slot(id) {
            self.service.note_space(slot);
        }
        self.take(now, id);
        let Some(leader) = self.following.leader_of(id) else { return false };
        self.following.follow(now.instant, id, leader);
        true
    }

    fn lead(&mut self, now: Now, slot: u32, id: TopicPartition, state: &PartitionState) {
        let leaderships = &mut self.service.leading_mut().leaderships;
        if leaderships.by_partition.get(&id).is_none_or(|it| it.epoch != state.leader_epoch) {
            self.give_up(id);
            self.service.partition_mut(slot).replica.followed = None;
            // If this broker is re-elected, its log is unchanged, so pending appends may go on. For
            // an internal topic, fail them anyway: the coordinator reloads, and would miss appends
            // that are still queued.
            let is_internal = self.view.topics.by_id(id.topic).is_some_and(|it| it.is_internal());
            if is_internal || !self.service.store().leads(slot) {
                self.service.store_mut().resign(slot, now);
            }
            let log_end = self.service.partition(slot).end().offset;
            let leadership = Leadership::new(now.instant, state, log_end);
            self.service.leading_mut().leaderships.by_partition.insert(id, leadership);
        } else if leaderships.update(now.instant, id, state) {
            self.service.leading_mut().wake_followers(id);
        }
        let mut partitions = self.service.at(now, self.view);
        partitions.review_policy(id);
        partitions.with_leadership(id, |leadership, facts| leadership.report_start(facts, state));
        if self.view.cluster.is_leaving {
            self.service.at(now, self.view).begin_leaving(id);
        }
        self.service.at(now, self.view).review_disks(id);
    }

    fn follow(&mut self, now: Now, slot: u32, id: TopicPartition, state: &PartitionState) {
        let own = self.view.identity.node;
        let is_leaving = !state.in_sync_replicas.contains(&own)
            && self.view.image.brokers.get(&own).is_some_and(|it| it.is_shutting_down);
        let leader =
            (state.leader.get() >= 0 && !is_leaving).then_some((state.leader, state.leader_epoch));
        if state.leader == NO_LEADER {
            self.following.reports.want(now.instant, id, state.leader_epoch);
        }
        if leader.is_some() && self.following.leader_of(id) == leader {
            return;
        }
        self.give_up(id);
        self.service.store_mut().resign(slot, now);
        self.service.partition_mut(slot).replica.followed = leader;
        let partition = self.service.partition(slot);
        let high_watermark = partition.high_watermark().offset;
        if planted(Bug::TruncateToHighWatermark) && high_watermark < partition.end().offset {
            return self.service.store_mut().truncate(slot, high_watermark, now);
        }
        if let Some(leader) = leader {
            self.following.follow(now.instant, id, leader);
        }
    }

    /// Sets this shard's share of the broker's replication throttle rates. Each shard enforces its
    /// share on its own. The share is proportional to the shard's number of throttled replicas that
    /// are catching up.
    pub(in crate::shard) fn share_throttles(&mut self, now: Now) {
        let (settings, own) = (&self.view.settings.replication, self.view.identity.node);
        let (mut led, mut followed) = ([0, 0], [0, 0]);
        let is_set = settings.leader_rate.or(settings.follower_rate).is_some();
        for topic in self.view.image.topics().take_while(|_| is_set) {
            let Some(entry) = self.view.topics.by_id(topic.id) else { continue };
            for (id, state) in partitions_of(topic).zip(&topic.partitions) {
                let mut lagging =
                    state.replicas.iter().filter(|it| !state.in_sync_replicas.contains(it));
                let (counts, throttled) = match state.leader == own {
                    true => (&mut led, &entry.settings.leader_throttled),
                    false => (&mut followed, &entry.settings.follower_throttled),
                };
                if lagging.any(|it| state.leader == own || *it == own)
                    && throttled.contains(id.partition, own)
                {
                    counts[0] += u64::from(self.view.placement.owner(id) == self.view.shard);
                    counts[1] += 1;
                }
            }
        }
        let share = |rate: Option<u64>, [here, all]: [u64; 2]| {
            Some(rate?.saturating_mul(here.max(1)) / all.max(1))
        };
        self.service.leading_mut().throttle.set_rate(now.instant, share(settings.leader_rate, led));
        self.following.throttle.set_rate(now.instant, share(settings.follower_rate, followed));
        self.share_move_rate();
    }

    /// Tells the throttles of moves which replicas this shard sends and receives.
    fn share_move_rate(&mut self) {
        let ShardView { image, settings, topics, placement, shard, identity, .. } = self.view;
        let leading = self.service.leading_mut();
        let may_throttle = settings.balancing.measure.is_some() || topics.has_objectives();
        let (mut sent, mut received) = (Vec::new(), Vec::new());
        for (id, state) in image.topics().take_while(|_| may_throttle).flat_map(|it| it.states()) {
            for node in
                state.adding_replicas.iter().filter(|it| !state.in_sync_replicas.contains(it))
            {
                sent.extend((state.leader == identity.node).then_some((id, *node)));
                received.extend((*node == identity.node).then_some((id, *node)));
            }
        }
        for (throttle, mut replicas) in
            [(&mut leading.moves, sent), (&mut self.following.moves, received)]
        {
            let all = replicas.len();
            replicas.retain(|(id, _)| placement.owner(*id) == *shard);
            replicas.sort_unstable();
            throttle.set_moves(&replicas, all);
        }
    }
}
