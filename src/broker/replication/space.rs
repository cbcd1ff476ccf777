//! Tracks which log directories reject appends for lack of space. Each shard detects this
//! independently and the first shard tells all, so that all replicas in a directory react together.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::types::{Instant, Uuid};

/// A directory counts as full for this long after it was last found full. Without the delay, the
/// replicas on a nearly full disk would rejoin and leave the ISR with each deleted segment.
const FULL_FOR: Duration = Duration::from_secs(2);
/// Delay before a leader on a full disk hands its leadership over, so that followers whose disks
/// fill up at the same time can report that first.
const HAND_OVER_AFTER: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
struct Shortage {
    /// The number of shards that report the directory as full.
    shards: i32,
    /// When this shard first reacted to the full directory, in [`SpaceWatch::begin_review`].
    since: Option<Instant>,
}

/// Tracks full log directories. It needs no timer: the store checks the free space twice a second,
/// and each check wakes the shard's event loop.
#[derive(Debug, Default)]
pub struct SpaceWatch {
    /// The directories that this shard has reported, and when it last found them full.
    reported: BTreeMap<Uuid, Instant>,
    shortages: BTreeMap<Uuid, Shortage>,
    review_at: Option<Instant>,
}

impl SpaceWatch {
    /// Records that this shard found a directory full. Returns whether to report it.
    pub fn found_full(&mut self, now: Instant, id: Uuid) -> bool {
        self.reported.insert(id, now).is_none()
    }

    /// Takes a reported directory that has not been full for `FULL_FOR`. The caller must report it.
    pub fn next_recovered(&mut self, now: Instant) -> Option<Uuid> {
        let (&id, _) = self.reported.iter().find(|(_, at)| now.since(**at) >= FULL_FOR)?;
        self.reported.remove(&id);
        Some(id)
    }

    /// Applies a report: any shard's on the first shard, and the first shard's on the others.
    pub fn count(&mut self, id: Uuid, is_full: bool) {
        self.shortages.entry(id).or_default().shards += if is_full { 1 } else { -1 };
        self.shortages.retain(|_, shortage| shortage.shards > 0);
        self.review_at = Some(Instant::new(0));
    }

    pub fn is_full(&self, id: Uuid) -> bool {
        self.shortages.contains_key(&id)
    }

    /// Whether a log directory has been full for so long that the leaders stored in it should hand
    /// over their leadership.
    pub fn hands_over(&self, now: Instant, id: Uuid) -> bool {
        let since = self.shortages.get(&id).and_then(|shortage| shortage.since);
        since.is_some_and(|since| now.since(since) >= HAND_OVER_AFTER)
    }

    /// Returns whether the shard must now check which of its replicas are in full directories. That
    /// is due after each report, and periodically while a directory is full.
    pub fn begin_review(&mut self, now: Instant) -> bool {
        if self.review_at.is_none_or(|due| now < due) {
            return false;
        }
        self.shortages.values_mut().for_each(|shortage| _ = shortage.since.get_or_insert(now));
        self.review_at = (!self.shortages.is_empty()).then(|| now.after(REVIEW_INTERVAL));
        true
    }
}
