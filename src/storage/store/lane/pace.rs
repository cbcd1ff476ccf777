//! Delays commits that no client waits for. The fixed cost of a write far exceeds that of its
//! bytes, so appends acknowledged from memory are batched and written a little later.

use core::time::Duration;

use crate::types::Instant;
use crate::wal::Wal;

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

    /// Whether to commit the staged write-ahead log entries now. A commit is delayed only if all
    /// its entries are appends that were already acknowledged from memory.
    #[inline]
    pub(super) fn is_due(&self, wal: &Wal, now: Instant) -> bool {
        let Some(due) = self.deadline() else { return true };
        let (entries, bytes) = wal.staged();
        entries > self.unawaited || bytes >= STAGED_BYTES_MAX || now >= due
    }

    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.unawaited > 0).then(|| self.since.after(DELAY))
    }
}
