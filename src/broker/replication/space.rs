//! Which log directories of a broker refuse appends for lack of space. Each shard finds that out by itself
//! and reports it to all shards, so that a directory's replicas give way together.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::types::{Instant, Uuid};

/// A directory counts as full for this long after the last sign of it. A disk at its limit would otherwise
/// enter and leave the in-sync replicas with each deleted segment.
const FULL_FOR: Duration = Duration::from_secs(2);
/// A leader waits this long before it hands over. Followers whose disks fill up at the same time have said
/// so by then.
const HAND_OVER_AFTER: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
struct Shortage {
    /// The number of shards that report it.
    shards: i32,
    /// The first review that saw it.
    since: Option<Instant>,
}

/// Needs no timer: the store looks at the free space twice a second, and each look is a turn.
#[derive(Debug, Default)]
pub struct SpaceWatch {
    /// The directories that this shard has reported, and when it last found them full.
    reported: BTreeMap<Uuid, Instant>,
    shortages: BTreeMap<Uuid, Shortage>,
    review_at: Option<Instant>,
}

impl SpaceWatch {
    /// This shard finds a directory full. Returns whether all shards have to be told.
    pub fn found_full(&mut self, now: Instant, id: Uuid) -> bool {
        self.reported.insert(id, now).is_none()
    }

    /// A reported directory that has had space for a while. All shards have to be told.
    pub fn next_recovered(&mut self, now: Instant) -> Option<Uuid> {
        let (&id, _) = self.reported.iter().find(|(_, at)| now.since(**at) >= FULL_FOR)?;
        self.reported.remove(&id);
        Some(id)
    }

    /// Takes the report of a shard, which may be this one.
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

    /// Whether the shard has to look at its replicas: after each report, and regularly during a shortage.
    pub fn begin_review(&mut self, now: Instant) -> bool {
        if self.review_at.is_none_or(|due| now < due) {
            return false;
        }
        self.shortages.values_mut().for_each(|shortage| _ = shortage.since.get_or_insert(now));
        self.review_at = (!self.shortages.is_empty()).then(|| now.after(REVIEW_INTERVAL));
        true
    }
}
