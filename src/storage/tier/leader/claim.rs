//! Reads the manifest, compares it with the leader's log, and claims it.

use core::ops::ControlFlow;

use super::lineage::writer_in;
use super::{
    BACKOFF_MIN, DoomedObjects, HURRIED_BACKOFF_MAX, PendingStep, Standing, TierConflict,
    TierFacts, TierLeader, TierStep,
};
use crate::tier::pages::ManifestTask;
use crate::tier::repair::NO_WRITER;
use crate::tier::{BucketError, Manifest, ObjectVersion, SegmentName};
use crate::types::Offset;

impl TierLeader {
    pub(super) fn manifest_read(
        &mut self,
        read: Option<(Manifest, ObjectVersion)>,
        facts: &TierFacts<'_>,
    ) {
        self.survey = None;
        let Some((mut manifest, version)) = read else {
            self.give_up_claim();
            (self.standing, self.is_doubted) = (Standing::Absent, false);
            return;
        };
        if manifest.has_ended(facts.incarnation, facts.activation)
            || (facts.may_write && manifest.may_have_ended(facts))
        {
            // It may have been put back after later uploads, so only the sweep deletes its segments.
            manifest.restart(manifest.start, true);
            self.give_up_claim();
        }
        let is_put_back = self.manifest.as_ref().is_some_and(|it| manifest.number < it.number);
        if is_put_back || manifest.writer == NO_WRITER {
            self.give_up_claim();
        }
        if self.manifest.as_ref() != Some(&manifest) {
            // A rebuilt page may name a segment that was garbage.
            self.doomed = DoomedObjects::default();
            self.leftovers.forget();
        }
        let is_own = (manifest.leader_epoch, manifest.writer) == (self.leader_epoch, self.writer);
        // An earlier run may have claimed it in this epoch, but not after this machine.
        let is_taken = manifest.leader_epoch > self.leader_epoch
            || (manifest.leader_epoch == self.leader_epoch && self.has_claimed);
        self.standing = match (is_own, is_taken) {
            (true, _) => Standing::Claimed,
            (false, true) => Standing::Fenced,
            (false, false) => Standing::Unclaimed,
        };
        let conflict = self.is_fenced().then(|| {
            let (from, end) = (self.divergence(&manifest, facts), manifest.end);
            let behind =
                from.filter(|_| !self.has_agreed).map(|from| TierConflict::Behind { from, end });
            // A copy writes other records in the same epoch, so its uploads must not pass for ours.
            let end = self.agreed_end.unwrap_or(end).min(end);
            behind.unwrap_or(TierConflict::Taken { end })
        });
        self.conflict.take_if(|_| is_own);
        self.has_claimed |= is_own;
        self.has_agreed |= is_own;
        if self.version.as_ref() != Some(&version) || manifest.is_closed {
            self.is_doubted = (!is_own && manifest.is_inherited(facts.incarnation))
                || (self.standing == Standing::Unclaimed
                    && self.may_be_superseded(&manifest, facts));
        }
        self.agreed_end = is_own.then_some(manifest.end).or(self.agreed_end);
        (self.manifest, self.version) = (Some(manifest), Some(version));
        self.read_at = facts.now.instant;
        if let Some(conflict) = conflict {
            self.refuse(conflict, facts);
        }
    }

    /// Makes the manifest count as another writer's, so that it is compared with the log again.
    pub(super) fn give_up_claim(&mut self) {
        if core::mem::take(&mut self.has_claimed) {
            self.writer = self.prng.next_u64();
        }
        (self.standing, self.uploaded, self.survey) = (Standing::Unread, None, None);
        self.leftovers.forget();
        self.doomed = DoomedObjects::default();
    }

    /// Leaves the folder alone, and reads the manifest again after an interval.
    pub(super) fn refuse(&mut self, conflict: TierConflict, facts: &TierFacts<'_>) {
        (self.conflict, self.has_looked) = (Some(conflict), true);
        self.problems.extend(self.describe_conflict());
        // The order to delete may come from an old disk. Turning tiering on takes it back.
        self.must_close &= !facts.partition.settings.tiering.is_on();
        self.due = facts.now.instant.after(facts.settings.interval);
        if !self.is_fenced() {
            self.standing = Standing::Unread;
        }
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
                 have it rebuilt with `millstream bucket continue {} --at 0`",
                self.keys.manifest(),
                self.keys.folder()
            )));
        }
        let is_on = facts.partition.settings.tiering.is_on();
        let (mut manifest, start) = (Manifest::default(), facts.partition.log.start_offset());
        if is_on && start > facts.partition.tier.untiered_start {
            (self.manifest, self.version) = (None, None);
            self.refuse(TierConflict::NoFolder { start }, facts);
            return Ok(());
        }
        (self.conflict, self.has_looked) = (None, true);
        manifest.restart(start, !is_on);
        (self.manifest, self.version, self.must_close) = (Some(manifest), None, false);
        self.standing = if is_on { Standing::Unclaimed } else { Standing::Unused };
        Ok(())
    }

    /// The first uploaded offset that the log lacks or contradicts. Records that this leader appended
    /// before its first claim cannot be the uploaded ones, even if their epoch is the same.
    pub(super) fn divergence(&self, manifest: &Manifest, facts: &TierFacts<'_>) -> Option<Offset> {
        let (start, end) = (facts.partition.log.start_offset(), facts.partition.end().offset);
        let end = if self.has_agreed { end } else { end.min(self.inherited_end.max(start)) };
        manifest.divergence((start, end), &facts.partition.epochs).filter(|_| !manifest.is_closed)
    }

    pub(super) fn claim(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let (partition, mut next) = (facts.partition, self.manifest.clone().expect("it is read"));
        let (start, mut notes) = (partition.log.start_offset(), Vec::new());
        let closes = self.must_close || !partition.settings.tiering.is_on();
        self.awaits_permission = self.awaits_ownership;
        if self.awaits_ownership {
            self.has_looked = true;
            return facts.may_write.then(|| self.read(facts)).flatten();
        }
        if next.writer == NO_WRITER && !next.is_closed {
            // An operator's hole must not cover local records, which would be deleted as uploaded.
            let uploaded_end = next.segments.last().map_or(next.start, |it| it.end_offset);
            next.end = next.end.min(uploaded_end.max(start));
        }
        // Producers of a log that diverges wait for the verdict.
        self.has_looked |= self.divergence(&next, facts).is_none();
        if !closes
            && let ControlFlow::Break(step) = self.bring_up_to_date(&mut next, facts, &mut notes)
        {
            return step;
        }
        self.has_looked = true;
        if let Some(from) = self.divergence(&next, facts) {
            // Records of a later epoch were acknowledged after the last claim, and must stay.
            if facts.is_held && !closes && partition.epochs.latest() <= Some(next.leader_epoch) {
                self.due = self.due.min(facts.now.instant.after(HURRIED_BACKOFF_MAX));
                (self.awaits_permission, self.has_matched) = (!facts.may_write, facts.permits.cut);
                return self.may_claim(facts).then_some(TierStep::BeginAfterUploaded);
            }
            let end = next.end;
            if !next.segments_after(from).is_empty() && (closes || !facts.permits.cut) {
                self.refuse(TierConflict::Behind { from, end }, facts);
                return None;
            }
            if next.cut_needs_pages(from) {
                return self.ask(PendingStep::Read, ManifestTask::ReadWhole.on(&self.keys));
            }
            next.cut(from);
            notes.push(format!(
                "the leader's log lacks or contradicts the uploaded records from offset {from} to \
                 {end}, which are no longer served: `millstream bucket set-aside` lists them"
            ));
        }
        if !closes && let ControlFlow::Break(step) = self.compare_records(&next, facts) {
            return step;
        }
        if closes {
            next.restart(start, true);
        }
        (self.conflict, self.has_matched) = (None, true);
        self.may_claim(facts).then_some(())?;
        self.problems.append(&mut notes);
        self.keep_inherited_uploads(&mut next, facts);
        self.writer = writer_in(facts.incarnation, self.writer);
        self.write(next, None, facts)
    }

    /// Whether the bucket may be changed now. If not, sets the time of the next attempt.
    pub(super) fn may_claim(&mut self, facts: &TierFacts<'_>) -> bool {
        let now = facts.now.instant;
        if now < self.quiet_until || facts.is_starting {
            self.due = self.quiet_until.max(now.after(BACKOFF_MIN));
            return false;
        }
        facts.may_write && (self.version.is_some() || facts.permits.new_folder)
    }
}
