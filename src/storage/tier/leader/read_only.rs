//! The leader of a read-only copy. Its log begins where the source's uploads ended at the restore,
//! and never loses a segment. Reads go to the bucket only below that log, so they never meet the
//! source's later records.

use super::{HURRIED_BACKOFF_MAX, Standing, TierFacts, TierLeader, TierStep};
use crate::tier::{BucketError, Manifest};
use crate::types::Offset;

impl TierLeader {
    /// Reads the manifest in each task interval, because the source's retention deletes segments.
    pub(super) fn follow_source(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        facts.partition.settings.tiering.is_on().then_some(())?;
        if self.standing == Standing::Unclaimed && awaits_restart(facts) {
            self.due = facts.now.instant.after(HURRIED_BACKOFF_MAX);
            self.standing = Standing::Unread;
            return Some(TierStep::BeginAfterUploaded);
        }
        self.read(facts)
    }

    pub(super) fn source_read(
        &mut self,
        manifest: Option<Manifest>,
        facts: &TierFacts<'_>,
    ) -> Result<(), BucketError> {
        let manifest = manifest.filter(|it| !it.is_closed).unwrap_or_default();
        if manifest.end < facts.partition.log.start_offset() {
            self.manifest = None;
            return Err(BucketError::Failed(format!(
                "the object {} is missing, or lacks the restored records: check \
                 remote.log.storage.url. If the source has deleted them, turn tiering off for this topic",
                self.keys.manifest()
            )));
        }
        if manifest.end > Offset::ZERO && awaits_restart(facts) {
            self.standing = Standing::Unclaimed;
        } else {
            self.standing = Standing::Borrowed;
            self.due = facts.now.instant.after(facts.settings.interval);
        }
        (self.manifest, self.failures.0) = (Some(manifest), 0);
        Ok(())
    }
}

fn awaits_restart(facts: &TierFacts<'_>) -> bool {
    facts.is_held && facts.partition.end().offset == Offset::ZERO
}
