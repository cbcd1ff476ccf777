//! When a commit begins that nobody waits for. A write costs a disk, and the machine before it, far more
//! than the bytes in it: appends that were acknowledged from memory are written together, a little later.

use core::time::Duration;

use super::Store;
use crate::types::{Instant, Now};

/// What was acknowledged from memory is given to the disk after this long.
const DELAY: Duration = Duration::from_millis(5);
/// Or when this much has come.
const STAGED_BYTES_MAX: usize = 256 << 10;

/// What has come since the last commit began.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Entries that nobody waits for.
    unawaited: u32,
    /// When the first of them came.
    since: Instant,
}

impl Pace {
    /// Notes that an entry was logged that nobody waits for.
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
    /// Whether what is logged is to be committed now. Whoever logs anything else than an append that is
    /// answered already has it committed at once.
    pub(super) fn commit_is_due(&self, now: Now) -> bool {
        let (entries, bytes) = self.wal.staged();
        self.pace.unawaited == 0
            || entries > self.pace.unawaited
            || bytes >= STAGED_BYTES_MAX
            || now.instant >= self.pace.since.after(DELAY)
            || self.stopping
            || self.room_wanted.is_some()
    }

    /// When a commit begins although nothing else happens.
    pub(super) fn commit_deadline(&self) -> Option<Instant> {
        // The end of the one under way begins the next.
        let waits = self.pace.unawaited > 0 && !self.wal.is_committing();
        waits.then(|| self.pace.since.after(DELAY))
    }
}
