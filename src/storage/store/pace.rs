//! Delays commits that no client waits for. The fixed cost of a write far exceeds that of its
//! bytes, so appends acknowledged from memory are batched and written a little later.

use core::time::Duration;

use super::Store;
use crate::types::{Instant, Now};

/// Maximum delay before appends acknowledged from memory are committed.
const DELAY: Duration = Duration::from_millis(5);
/// A delayed commit begins at once when this many bytes are waiting for it.
const STAGED_BYTES_MAX: usize = 256 << 10;

/// Tracks the write-ahead log entries added since the last commit began, to decide whether the next
/// commit can be delayed.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Number of entries that no client waits for.
    unawaited: u32,
    /// When the first of those entries was staged.
    since: Instant,
}

impl Pace {
    /// Notes a staged entry that no client waits for.
    pub(super) fn unawaited(&mut self, now: Instant) {
        if self.unawaited == 0 {
            self.since = now;
        }
        self.unawaited += 1;
    }

    /// Notes that a commit has begun.
    pub(super) fn begun(&mut self) {
        self.unawaited = 0;
    }
}

impl Store {
    /// Whether to commit the staged write-ahead log entries now. A commit is delayed only if all
    /// its entries are appends that were already acknowledged from memory.
    pub(super) fn commit_is_due(&self, now: Now) -> bool {
        let (entries, bytes) = self.wal.staged();
        self.pace.unawaited == 0
            || entries > self.pace.unawaited
            || bytes >= STAGED_BYTES_MAX
            || now.instant >= self.pace.since.after(DELAY)
            || self.stopping
            || self.room_wanted.is_some()
    }

    /// When the delayed commit is due.
    pub(super) fn commit_deadline(&self) -> Option<Instant> {
        // No timer is needed during a commit: its completion starts the next one.
        let waits = self.pace.unawaited > 0 && !self.wal.is_committing();
        waits.then(|| self.pace.since.after(DELAY))
    }
}
