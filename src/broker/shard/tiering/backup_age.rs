//! Measures the age of a shard's backup, for monitoring.

use core::time::Duration;

use crate::tier::BackupRound;
use crate::types::Instant;

/// The end of the last complete round, or before that, the beginning of the first one. `None` while
/// the shard has nothing to back up.
#[derive(Debug, Default)]
pub(in crate::shard) struct BackupClock {
    metadata_and_offsets: Option<Instant>,
    schemas: Option<Instant>,
}

impl BackupClock {
    pub(super) fn round_begun(&mut self, round: &BackupRound, now: Instant) {
        let has_content = round.metadata.is_some() || !round.offsets.is_empty();
        self.metadata_and_offsets = has_content.then_some(self.metadata_and_offsets.unwrap_or(now));
    }

    /// A round that finds nothing changed is complete too.
    pub(super) fn round_completed(&mut self, now: Instant) {
        self.metadata_and_offsets = self.metadata_and_offsets.and(Some(now));
    }

    pub(super) fn schemas_begun(&mut self, has_schemas: bool, now: Instant) {
        self.schemas = has_schemas.then_some(self.schemas.unwrap_or(now));
    }

    pub(super) fn schemas_completed(&mut self, now: Instant) {
        self.schemas = self.schemas.and(Some(now));
    }

    /// The age of the older backup.
    pub(in crate::shard) fn age(&self, now: Instant) -> Option<Duration> {
        self.metadata_and_offsets
            .into_iter()
            .chain(self.schemas)
            .min()
            .map(|since| now.since(since))
    }
}
