//! Handles replicas in a full log directory: followers report it to their leaders, and leaders hand
//! their partitions over.

use super::Roles;
use crate::planted::{Bug, planted};
use crate::shard::{Effects, Message, Parts};
use crate::trace::Event;
use crate::types::{Now, TopicPartition};

/// Reports to all shards which directories refuse this shard's appends.
#[inline]
pub(super) fn report_refusals(now: Now, parts: &mut Parts, effects: &mut Effects) {
    let (store, space) = (&parts.store, &mut parts.leading.space);
    let mut news = Vec::new();
    for id in store.refusing_directories(now.instant) {
        news.extend(space.found_full(now.instant, id).then_some((id, true)));
    }
    while let Some(id) = space.next_recovered(now.instant) {
        news.push((id, false));
    }
    for (id, is_full) in news {
        effects.send_to_all(|| Message::DirectoryFull { id, is_full });
    }
}

impl Roles<'_> {
    /// Updates the disk-full state of all replicas.
    pub(in crate::shard) fn review_space(&mut self, now: Now, effects: &mut Effects) {
        let all: Vec<TopicPartition> = self.parts.store.partitions().map(|it| it.id).collect();
        let count = all.into_iter().filter(|id| self.review_replica(now, *id)).count();
        if count > 0 {
            effects.log(Event::Cluster(format!(
                "a log directory is full: asking the controller to move the leadership of {count} \
                 partition(s) to other brokers"
            )));
        }
    }

    /// Updates a replica's `lacks_space` flag from its log directory. Returns whether the flag
    /// changed.
    pub(super) fn note_space(&mut self, slot: u32) -> bool {
        let partition = self.parts.store.partition_mut(slot);
        let is_full = self.parts.leading.space.is_full(partition.log.log_directory().id);
        partition.replica.has_refused_leader_only &= is_full;
        std::mem::replace(&mut partition.replica.lacks_space, is_full) != is_full
    }

    /// Updates a replica's disk-full state, and proposes to hand its leadership over if its
    /// directory has been full for long enough. Returns whether a handover was proposed.
    fn review_replica(&mut self, now: Now, id: TopicPartition) -> bool {
        let store = &self.parts.store;
        let Some(slot) = store.slot(id).filter(|slot| !store.is_truncating(*slot)) else {
            return false;
        };
        if self.note_space(slot) {
            // Trigger a fetch, or an idle partition's leader and followers would not act on the
            // changed flag.
            match self.following.leader_of(id) {
                Some(leader) => self.following.follow(now.instant, id, leader),
                None => self.parts.leading.wake_followers(id),
            }
        }
        let partition = self.parts.store.partition(slot);
        let directory = partition.log.log_directory().id;
        if !self.parts.leading.space.hands_over(now.instant, directory)
            || planted(Bug::LeadOnFullDisk)
        {
            return false;
        }
        // The new leader must have all records, or writes with `acks=1` would be lost. Internal
        // topics have no such writes and their log end keeps moving, so wait only for the high
        // watermark.
        let awaited_end = match partition.settings.is_internal {
            true => partition.high_watermark().offset,
            false => partition.end().offset,
        };
        let serves_leader_only = partition.replica.has_refused_leader_only;
        let is_proposed = self.parts.partitions(now).with_leadership(id, |leadership, facts| {
            leadership.hand_over(facts, awaited_end, serves_leader_only)
        });
        is_proposed == Some(true)
    }
}
