//! Keeps `__share_group_state` short. The topic is not compacted: its log start moves up to the
//! oldest snapshot that is still needed, and idle share partitions get new snapshots so that they
//! do not hold it back.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::appends::Restart;
use super::records::ShareRecord;
use super::request::ShareKey;
use super::{ShareEffect, ShareStates};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Now, Offset, Uuid};

/// Maximum number of share partitions that one tick reviews.
const REVIEWS_PER_TURN: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// For each committed share partition, an offset at or before its last snapshot.
    snapshots: BTreeMap<ShareKey, Offset>,
    /// An offset at or before the last committed record.
    newest: Offset,
    /// Set if the log has grown since the last review, other than by that review's records.
    pub(super) has_grown: bool,
    to_review: BTreeSet<ShareKey>,
    pub(super) review_at: Instant,
    pub(super) prune_at: Instant,
}

impl Upkeep {
    /// Notes a committed record of `key` at or after `offset`.
    pub(super) fn committed(&mut self, key: ShareKey, restart: Option<Restart>, offset: Offset) {
        self.newest = offset;
        match restart {
            Some(Restart::Snapshot) => _ = self.snapshots.insert(key, offset),
            Some(Restart::Tombstone) => _ = self.snapshots.remove(&key),
            None => _ = self.snapshots.entry(key).or_insert(offset),
        }
    }

    fn first_needed(&self) -> Offset {
        if planted(Bug::PruneLiveShareState) {
            return self.newest;
        }
        self.snapshots.values().min().copied().unwrap_or(self.newest)
    }
}

impl ShareStates {
    /// Deletes the states of a deleted topic, beginning with the next tick.
    pub fn topic_deleted(&mut self, topic: Uuid) {
        let keys = self.entries.keys().filter(|key| key.partition.topic == topic);
        self.upkeep.to_review.extend(keys.cloned());
    }

    pub(super) fn upkeep_deadline(&self) -> Instant {
        if !self.upkeep.to_review.is_empty() && self.appends.has_room_to_spare() {
            return Instant::new(0);
        }
        self.upkeep.review_at.min(self.upkeep.prune_at)
    }

    pub(super) fn tick_upkeep(&mut self, now: Now, out: &mut Vec<ShareEffect>) {
        if self.upkeep.review_at <= now.instant {
            self.upkeep.review_at = now.instant.after(self.settings.cold_snapshot_interval);
            // New snapshots in a quiet log would free nothing but the previous ones.
            if core::mem::take(&mut self.upkeep.has_grown) {
                self.upkeep.to_review.extend(self.entries.keys().cloned());
            }
            self.upkeep.to_review.extend(self.in_doubt.iter().cloned());
        }
        for _ in 0..REVIEWS_PER_TURN {
            if !self.appends.has_room_to_spare() {
                break;
            }
            let Some(key) = self.upkeep.to_review.pop_first() else { break };
            if let Some(record) = self.review(now, &key) {
                let entry = self.entry_after(&key, &record);
                self.write(&key, &record, entry);
            }
        }
        if self.upkeep.prune_at <= now.instant {
            self.upkeep.prune_at = now.instant.after(self.settings.prune_interval);
            let before = self.upkeep.first_needed();
            if before > Offset::ZERO {
                out.push(ShareEffect::Prune { before });
            }
        }
    }

    /// Returns the record that a share partition needs without a request, if any.
    fn review(&self, now: Now, key: &ShareKey) -> Option<ShareRecord> {
        let is_in_doubt = self.in_doubt.contains(key);
        let Some(entry) = self.entries.get(key) else {
            return is_in_doubt.then_some(ShareRecord::Tombstone);
        };
        if self.image.partition(key.partition).is_none() {
            return Some(ShareRecord::Tombstone);
        }
        // A snapshot from the future is as suspect as an old one: the clock was set back.
        let age = Duration::from_millis(now.timestamp.get().abs_diff(entry.written.get()));
        (is_in_doubt || age >= self.settings.cold_snapshot_interval)
            .then(|| entry.cold_snapshot(now.timestamp))
    }
}
