//! Tracks which log directories reject appends for lack of space. Each shard detects this
//! independently and reports it to all shards, so that all replicas in a directory react together.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::types::{Instant, Uuid};

/// A directory counts as full for this long after it was last found full. Otherwise a disk at its
/// limit would join and leave the ISR with each deleted segment.
const FULL_FOR: Duration = Duration::from_secs(2);
/// Delay before a leader on a full disk hands over, so that followers whose disks fill up at the
/// same time can report it first.
const HAND_OVER_AFTER: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
struct Shortage {
    /// The number of shards that report the directory as full.
    shards: i32,
    /// Time of the first review during this shortage.
    since: Option<Instant>,
}

/// Tracks full directories. Needs no timer: the store checks the free space twice a second, and
/// each check causes a turn.
#[derive(Debug, Default)]
pub struct SpaceWatch {
    /// The directories that this shard has reported, and when it last found them full.
    reported: BTreeMap<Uuid, Instant>,
    shortages: BTreeMap<Uuid, Shortage>,
    review_at: Option<Instant>,
}

impl SpaceWatch {
    /// Records that this shard found a directory full. Returns whether to notify all shards.
    pub fn found_full(&mut self, now: Instant, id: Uuid) -> bool {
        self.reported.insert(id, now).is_none()
    }

    /// Takes a reported directory that has not been full for `FULL_FOR`. The caller must notify all
    /// shards.
    pub fn next_recovered(&mut self, now: Instant) -> Option<Uuid> {
        let (&id, _) = self.reported.iter().find(|(_, at)| now.since(**at) >= FULL_FOR)?;
        self.reported.remove(&id);
        Some(id)
    }

    /// Applies a report from any shard, including this one.
    pub fn count(&mut self, id: Uuid, is_full: bool) {
        self.shortages.entry(id).or_default().shards += if is_full { 1 } else { -1 };
        self.shortages.retain(|_, shortage| shortage.shards > 0);
        self.review_at = Some(Instant::new(0));
    }

    pub fn is_full(&self, id: Uuid) -> bool {
        self.shortages.contains_key(&id)
    }

    /// Whether the leaders in a directory hand their partitions over.
    pub fn hands_over(&self, now: Instant, id: Uuid) -> bool {
        let since = self.shortages.get(&id).and_then(|shortage| shortage.since);
        since.is_some_and(|since| now.since(since) >= HAND_OVER_AFTER)
    }

    /// Whether the shard must review its replicas: after each report, and periodically during a
    /// shortage.
    pub fn begin_review(&mut self, now: Instant) -> bool {
        if self.review_at.is_none_or(|due| now < due) {
            return false;
        }
        self.shortages.values_mut().for_each(|shortage| _ = shortage.since.get_or_insert(now));
        self.review_at = (!self.shortages.is_empty()).then(|| now.after(REVIEW_INTERVAL));
        true
    }
}
