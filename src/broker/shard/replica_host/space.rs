//! Handles replicas in a full log directory: followers report it to their leaders, and leaders hand
//! their partitions over.

use super::Roles;
use crate::planted::{Bug, planted};
use crate::shard::Effects;
use crate::trace::Event;
use crate::types::{Now, TopicPartition};

impl Roles<'_> {
    /// Updates the disk-full state of all replicas.
    pub(in crate::shard) fn review_space(&mut self, now: Now, effects: &mut Effects) {
        let all: Vec<TopicPartition> = self.service.store().partitions().map(|it| it.id).collect();
        let count = all.into_iter().filter(|id| self.review_replica(now, *id)).count();
        if count > 0 {
            effects.log(Event::Cluster(format!(
                "a log directory is full: asking the controller to move the leadership of {count} \
                 partition(s) to other brokers"
            )));
        }
    }

    /// Updates a replica's disk-full state, and proposes to hand its leadership over if its
    /// directory has been full for long enough. Returns whether a handover was proposed.
    fn review_replica(&mut self, now: Now, id: TopicPartition) -> bool {
        let store = self.service.store();
        let Some(slot) = store.slot(id).filter(|slot| !store.is_truncating(*slot)) else {
            return false;
        };
        if self.service.note_space(slot) {
            // Trigger a fetch, or an idle partition's leader and followers would not act on the
            // changed flag.
            match self.following.leader_of(id) {
                Some(leader) => self.following.follow(now.instant, id, leader),
                None => self.service.leading_mut().wake_followers(id),
            }
        }
        let partition = self.service.partition(slot);
        let directory = partition.log.log_directory().id;
        if !self.service.leading().space.hands_over(now.instant, directory)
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
        let is_proposed =
            self.service.at(now, self.view).with_leadership(id, |leadership, facts| {
                leadership.hand_over(facts, awaited_end, serves_leader_only)
            });
        is_proposed == Some(true)
    }
}
