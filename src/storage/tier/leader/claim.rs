//! Reads the manifest, compares it with the leader's log, and claims it.

use super::{HURRIED_BACKOFF_MAX, Standing, TierFacts, TierLeader, TierStep};
use crate::tier::{BucketError, Manifest, ObjectVersion, SegmentName};
use crate::types::Offset;

impl TierLeader {
    pub(super) fn manifest_read(
        &mut self,
        object: Option<(Vec<u8>, ObjectVersion)>,
    ) -> Result<(), BucketError> {
        let Some((bytes, version)) = object else {
            self.standing = Standing::Absent;
            return Ok(());
        };
        let key = self.keys.manifest();
        let manifest = Manifest::decode(&bytes)
            .map_err(|what| BucketError::Failed(format!("the object {key} {what}")))?;
        let is_own = (manifest.leader_epoch, manifest.writer) == (self.leader_epoch, self.writer);
        // An earlier run may have claimed it in this epoch, but not after this machine.
        let is_taken = manifest.leader_epoch > self.leader_epoch
            || (manifest.leader_epoch == self.leader_epoch && self.has_claimed);
        self.standing = match (is_own, is_taken) {
            (true, _) => Standing::Claimed,
            (false, true) => Standing::Fenced,
            (false, false) => Standing::Unclaimed,
        };
        if self.is_fenced() {
            self.problems.push(format!(
                "another leader has claimed the manifest, so this broker stops uploading. If that \
                 lasts, a copy of this cluster uses the same remote.log.storage.url, or this \
                 cluster was restored from a backup (leader epoch {} here, {} there)",
                self.leader_epoch, manifest.leader_epoch
            ));
        }
        self.has_claimed |= is_own;
        (self.manifest, self.version) = (Some(manifest), Some(version));
        Ok(())
    }

    /// Handles the listing of a folder without a manifest. The manifest is written before any
    /// segment, so segments mean that it was deleted.
    pub(super) fn folder_checked(
        &mut self,
        names: &[String],
        facts: &TierFacts<'_>,
    ) -> Result<(), BucketError> {
        if names.iter().any(|name| SegmentName::of_object(name).is_some()) {
            self.standing = Standing::Unread;
            return Err(BucketError::Failed(format!(
                "the object {} is missing, although its folder has segments: put it back, or \
                 delete the folder to give up their records",
                self.keys.manifest()
            )));
        }
        let is_on = facts.partition.settings.tiering.is_on();
        let (mut manifest, start) = (Manifest::default(), facts.partition.log.start_offset());
        if is_on && start > Offset::ZERO {
            self.problems.push(
                "the bucket has no manifest, so the log begins with its local segments. If the \
                 topic was tiered before, check remote.log.storage.url on this broker"
                    .to_owned(),
            );
        }
        manifest.restart(start, !is_on);
        (self.manifest, self.version, self.must_close) = (Some(manifest), None, false);
        self.standing = if is_on { Standing::Unclaimed } else { Standing::Unused };
        Ok(())
    }

    pub(super) fn claim(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let (partition, mut next) = (facts.partition, self.manifest.clone().expect("it is read"));
        let (start, end) = (partition.log.start_offset(), partition.end().offset);
        if self.must_close || next.is_closed {
            next.restart(start, self.must_close || !partition.settings.tiering.is_on());
        } else if let Some(offset) = next.divergence((start, end), &partition.epochs) {
            // Records of a later epoch were acknowledged after the last claim, and must stay.
            if facts.is_held && partition.epochs.latest() <= Some(next.leader_epoch) {
                self.due = self.due.min(facts.now.instant.after(HURRIED_BACKOFF_MAX));
                return Some(TierStep::BeginAfterUploaded);
            }
            let (uploaded_end, count) = (next.end, next.cut(offset));
            self.problems.push(format!(
                "the leader's log lacks or contradicts the uploaded records from offset {offset} \
                 to {uploaded_end}, which are no longer served; {count} segment(s) stay in {}",
                self.keys.folder()
            ));
        }
        self.write(next)
    }
}
