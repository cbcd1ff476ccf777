//! Notices that producers wait for memory, for the log and for `cluster doctor`.

use core::time::Duration;

use crate::types::Instant;

/// Shorter waits are the normal back-pressure of a burst.
const REPORTED_FROM: Duration = Duration::from_secs(1);

/// The time for which every sample has found a producer waiting for memory. The scan of the
/// connections takes the samples, so appends pay nothing for them.
#[derive(Debug, Default)]
pub(super) struct MemoryWait {
    since: Option<Instant>,
    reported: Option<Duration>,
}

impl MemoryWait {
    /// Takes a sample. Returns whether a wait has just become long enough to be reported.
    pub(super) fn sample(&mut self, now: Instant, is_waiting: bool) -> bool {
        self.since = is_waiting.then(|| self.since.unwrap_or(now));
        let length = self.since.map(|since| now.since(since)).filter(|it| *it >= REPORTED_FROM);
        core::mem::replace(&mut self.reported, length).is_none() && length.is_some()
    }

    /// The length of the present wait; zero until it is reported.
    pub(super) fn length(&self) -> Duration {
        self.reported.unwrap_or_default()
    }
}
