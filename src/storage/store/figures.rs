//! The store's metrics.

use core::time::Duration;

use crate::metrics::Histogram;
use crate::types::{Instant, Now, Timestamp};

/// Metrics of a store, cumulative since startup.
#[derive(Clone, Debug, Default)]
pub struct StoreFigures {
    /// Truncations that removed records.
    pub truncations: u64,
    pub appended_bytes: u64,
    pub scrubbed_bytes: u64,
    /// Number of damaged ranges that were overwritten with another replica's batches.
    pub repairs: u64,
    /// How often appends had to wait for a checkpoint to free memory or files.
    pub shortages: u64,
    pub last_commit_time: Duration,
    /// Time from submitting a commit until it is durable.
    pub commit_time: Histogram,
    /// Time from starting a checkpoint until it is durable. The histogram's count is the number of
    /// checkpoints.
    pub checkpoint_time: Histogram,
    /// Duration of completed compactions.
    pub compaction_time: Histogram,
    /// When the last compaction completed.
    pub last_compaction: Option<Timestamp>,
    /// When the last retention check began.
    pub last_retention: Option<Timestamp>,
    /// Time during which a commit was in flight on any of the write-ahead logs.
    pub committing_nanos: u64,
    last_commit: Instant,
}

impl StoreFigures {
    /// Notes that a commit is durable.
    pub(super) fn committed(&mut self, begun: Instant, now: Instant) {
        self.last_commit_time = now.since(begun);
        self.commit_time.record(nanos_between(begun, now));
        self.committing_nanos += nanos_between(begun.max(self.last_commit), now);
        self.last_commit = now;
    }

    /// Notes that a checkpoint is durable.
    pub(super) fn checkpointed(&mut self, begun: Instant, now: Instant) {
        self.checkpoint_time.record(nanos_between(begun, now));
    }

    /// Notes that a compaction has completed.
    pub(super) fn compacted(&mut self, begun: Instant, now: Now) {
        self.compaction_time.record(nanos_between(begun, now.instant));
        self.last_compaction = Some(now.timestamp);
    }
}

fn nanos_between(begun: Instant, now: Instant) -> u64 {
    now.get().saturating_sub(begun.get())
}
