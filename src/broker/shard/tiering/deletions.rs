//! Hosts the purge of deleted topics, and keeps the state of their folders in the metadata.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Recipient, TieringHost};
use crate::metadata::{BUCKET_DELETED, Broker, BucketDeletion, MILLSTREAM_LOG_REPORTS};
use crate::tier::{BucketResult, DeletedFolder, PurgeFacts, TopicPurge};
use crate::trace::Event;
use crate::types::{Instant, ShardId, Uuid};

/// A broker has few requests to the controller in flight, and must have room to renew its stamp.
const SWAPS_PER_ROUND: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Deletions {
    purge: Option<TopicPurge>,
    /// The deletions in the metadata at the last review.
    folders: BTreeMap<Uuid, DeletedFolder>,
    /// When this run first saw each of them. That bounds the wait if the stored time is too late.
    seen: BTreeMap<Uuid, Instant>,
    /// The topics whose objects must stay, until the metadata says so.
    spared: BTreeSet<Uuid>,
    review_at: Instant,
}

impl Deletions {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.purge.as_ref()?.deadline()
    }
}

impl TieringHost<'_> {
    pub(super) fn begin_purge(&mut self) -> &mut TopicPurge {
        let (keys, due) = (self.keys(), self.tiering.quiet_until);
        // In a cluster, the removed topics include those that restored controllers have forgotten.
        let recalls = self.view.shard == ShardId::FIRST && !self.view.cluster.is_member;
        let deleted = self.view.image.removed.iter().copied().take_while(|_| recalls);
        let purge = &mut self.tiering.deletions.purge;
        purge.get_or_insert_with(|| TopicPurge::new(keys, deleted.collect(), due))
    }

    pub(in crate::shard) fn topic_deleted(&mut self, topic: Uuid) {
        if !self.tiering.ownership.uses_bucket() && self.view.serving {
            return;
        }
        self.tiering.history.iter_mut().for_each(|it| it.topic_deleted(topic));
        let (is_behind, due) = (
            self.tiering.trust.is_behind_in(topic),
            self.now.instant.after(self.settings.interval),
        );
        let purge = self.begin_purge();
        if !is_behind {
            // A member's image gets the stored deletion only after the topic's removal.
            return purge.topic_deleted(topic, due);
        }
        self.tiering.deletions.spared.insert(topic);
        let folder = self.keys().topic(topic);
        self.effects.log(Event::BucketProblem(format!(
            "a deleted topic's folder {folder} has records that this broker never had, so it is \
             not emptied: remove it once nobody needs them"
        )));
    }

    pub(super) fn run_purge(&mut self) {
        let (now, interval) = (self.now.instant, self.settings.interval);
        if self.tiering.deletions.deadline().is_none_or(|due| due > now) {
            return;
        }
        let empties = self.acts_for_cluster() && !self.tiering.trust.is_replaced();
        let may_change = self.may_change_bucket();
        if self.tiering.deletions.review_at <= now {
            self.tiering.deletions.review_at = now.after(interval);
            self.store_deletions(empties && may_change);
        }
        if !may_change {
            return self.begin_purge().pause(now.after(interval));
        }
        if let Some(op) = self.begin_purge().next(now, interval, empties) {
            self.ask_bucket(Recipient::Purge, op);
        }
    }

    pub(super) fn purge_answered(&mut self, result: BucketResult) {
        self.review_deletions();
        let (image, Deletions { purge, folders, .. }) =
            (&self.view.image, &mut self.tiering.deletions);
        let facts = PurgeFacts {
            now: self.now.instant,
            next_producer_id: image.producer_id_before_jumps(),
            deleted: folders,
        };
        let purge = purge.as_mut().expect("it has asked");
        if let Err(problem) = purge.completed(result, &facts, |id| image.topic(id).is_some()) {
            self.effects.log(Event::BucketProblem(problem));
        }
    }

    fn review_deletions(&mut self) {
        let (image, now, own) = (&self.view.image, self.now, &mut self.tiering.deletions);
        // A broker of an earlier release stops the backups at a folder that has no note.
        let is_earlier = |broker: &Broker| {
            let features = &broker.features;
            !(broker.is_fenced
                || features.is_empty()
                || features.contains_key(MILLSTREAM_LOG_REPORTS))
        };
        let is_mixed = image.is_member && image.brokers.values().any(is_earlier);
        let delay = if is_mixed { Duration::ZERO } else { self.settings.delete_delay };
        own.folders.clear();
        for (topic, deletion) in image.bucket_deletions() {
            let seen = now.instant.since(*own.seen.entry(topic).or_insert(now.instant));
            let waited = match deletion {
                _ if own.spared.contains(&topic) => None,
                BucketDeletion::Kept => None,
                BucketDeletion::Undated => Some(seen),
                BucketDeletion::WaitingSince(time) => {
                    let millis = now.trusted.get().saturating_sub(time.get()).max(0);
                    Some(seen.max(Duration::from_millis(millis.cast_unsigned())))
                }
            };
            let is_due = waited >= Some(delay);
            let folder = if is_due { DeletedFolder::Due } else { DeletedFolder::Waiting };
            own.folders.insert(topic, folder);
        }
        own.seen.retain(|topic, _| own.folders.contains_key(topic));
    }

    /// Asks the controller for the changes that the metadata lacks. The next round repeats them.
    fn store_deletions(&mut self, empties: bool) {
        let (image, gone) = (Arc::clone(&self.view.image), self.begin_purge().take_gone());
        let spared = &mut self.tiering.deletions.spared;
        spared.retain(|topic| image.bucket_deletion(*topic) != Some(BucketDeletion::Kept));
        let change = |(topic, deletion)| match deletion {
            _ if spared.contains(&topic) => Some((topic, BucketDeletion::Kept.to_string())),
            _ if gone.contains(&topic) => Some((topic, String::new())),
            BucketDeletion::Undated if empties => {
                Some((topic, BucketDeletion::WaitingSince(self.now.trusted).to_string()))
            }
            _ => None,
        };
        let changes = image.bucket_deletions().filter_map(change).take(SWAPS_PER_ROUND);
        for (topic, value) in Vec::from_iter(changes) {
            self.swap(format!("{BUCKET_DELETED}{topic}"), value);
        }
    }
}
