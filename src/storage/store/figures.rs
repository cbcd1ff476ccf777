//! What a store counts for those who watch it.

use core::time::Duration;

use super::Store;
use crate::metrics::Histogram;
use crate::types::{Instant, Now, Timestamp};

/// What a store has counted since it began.
#[derive(Clone, Debug, Default)]
pub struct StoreFigures {
    /// Truncations that removed records.
    pub truncations: u64,
    pub scrubbed_bytes: u64,
    /// Damaged places that were overwritten with another replica's batches.
    pub repairs: u64,
    /// How often appends had to wait for a checkpoint to free memory or files.
    pub shortages: u64,
    pub last_commit_time: Duration,
    /// From a commit's being given to the disk until it was durable.
    pub commit_time: Histogram,
    /// From a checkpoint's beginning until it was durable. Its count is that of checkpoints.
    pub checkpoint_time: Histogram,
    /// How long compactions of partitions took that came to their end.
    pub compaction_time: Histogram,
    /// When the last of them ended.
    pub last_compaction: Option<Timestamp>,
    /// When retention last began to look at all partitions.
    pub last_retention: Option<Timestamp>,
    pub(super) commit_begun: Instant,
}

impl StoreFigures {
    /// Notes that the commit in flight is durable.
    pub(super) fn committed(&mut self, now: Instant) {
        self.last_commit_time = now.since(self.commit_begun);
        self.commit_time.record(nanos_between(self.commit_begun, now));
    }

    /// Notes that a checkpoint is durable.
    pub(super) fn checkpointed(&mut self, begun: Instant, now: Instant) {
        self.checkpoint_time.record(nanos_between(begun, now));
    }

    /// Notes that a partition is compacted.
    pub(super) fn compacted(&mut self, begun: Instant, now: Now) {
        self.compaction_time.record(nanos_between(begun, now.instant));
        self.last_compaction = Some(now.timestamp);
    }
}

fn nanos_between(begun: Instant, now: Instant) -> u64 {
    now.get().saturating_sub(begun.get())
}

impl Store {
    /// What was counted.
    pub fn figures(&self) -> &StoreFigures {
        &self.figures
    }

    /// Whether a commit is in flight on a device that has space for it.
    pub fn awaits_disk(&self) -> bool {
        (self.wal.is_committing() || !self.bypass.is_empty())
            && !self.log_lacks_space
            && !self.directories().any(|directory| directory.is_full)
    }

    /// Appends that are not durable yet, and those that wait for room.
    pub fn waiting_appends(&self) -> (usize, usize) {
        let (committing, without_room) = self.commits.waiting();
        (committing + self.bypass.waiting(), without_room)
    }
}
