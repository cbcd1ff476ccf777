//! Measures the age of a shard's backup, for monitoring.

use core::time::Duration;

use crate::tier::BackupRound;
use crate::types::Instant;

/// The end of the last complete round, or before that, the beginning of the first one. `None` while
/// the shard has nothing to back up.
#[derive(Debug, Default)]
pub(in crate::shard) struct BackupClock(Option<Instant>);

impl BackupClock {
    pub(super) fn round_begun(&mut self, round: &BackupRound, now: Instant) {
        let has_content = round.metadata.is_some() || !round.offsets.is_empty();
        self.0 = has_content.then_some(self.0.unwrap_or(now));
    }

    /// A round that finds nothing changed is complete too.
    pub(super) fn round_completed(&mut self, now: Instant) {
        self.0 = self.0.and(Some(now));
    }

    pub(in crate::shard) fn age(&self, now: Instant) -> Option<Duration> {
        self.0.map(|since| now.since(since))
    }
}
