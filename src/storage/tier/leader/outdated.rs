//! Recognizes a manifest that is out of date, before its records are served or it is claimed.
//!
//! An operator may have put an earlier version back, or tiering was turned off and on again while the
//! bucket was away. A search of the folder is costly, so it precedes a claim only if the manifest does
//! not lead up to the local log, or is not this incarnation's.

use core::ops::ControlFlow::{self, Break, Continue};

use super::{HURRIED_BACKOFF_MAX, PendingStep, TierConflict, TierFacts, TierLeader, TierStep};
use crate::planted::{Bug, planted};
use crate::tier::adoption::{Adoption, LocalLog};
use crate::tier::pages::ManifestTask;
use crate::tier::repair::NO_WRITER;
use crate::tier::{BucketOp, FolderSurvey, Manifest, Precondition};
use crate::types::Offset;

/// Whether the plan needs segments that only the pages of the `stored` manifest have.
fn needs_whole(stored: &Manifest, survey: &FolderSurvey, adoption: &Adoption) -> bool {
    let is_folded = stored.paged.is_some_and(|paged| paged.is_in_root);
    (stored.paged.is_some() && survey.is_partial)
        || (adoption.changes(stored) && (is_folded || stored.cut_needs_pages(adoption.from)))
}

/// Opens a closed manifest at the first segment that was uploaded after it, or else at `start`.
fn reopen(closed: &mut Manifest, survey: &FolderSurvey, start: Offset) {
    let later = survey.complete.iter().filter(|segment| segment.end_offset > closed.end);
    let first = later.map(|it| it.name.base_offset.max(closed.end)).fold(start, Offset::min);
    closed.restart(first, false);
}

impl TierLeader {
    /// Whether the folder may have a later history than a manifest that reaches the local log.
    pub(super) fn may_be_superseded(&self, manifest: &Manifest, facts: &TierFacts<'_>) -> bool {
        if manifest.is_closed || manifest.writer == NO_WRITER {
            return false;
        }
        let has_successor = manifest.leader_epoch < self.leader_epoch;
        if self.divergence(manifest, facts).is_some() {
            return has_successor || facts.is_held;
        }
        // No record is in both tiers, so the log cannot vouch for the manifest.
        has_successor
            && !manifest.segments.is_empty()
            && manifest.end == facts.partition.log.start_offset()
            && (facts.permits.cut || facts.last_cut > Some(manifest.leader_epoch))
    }

    /// Continues once `next` is open, has the latest history, and reaches the local log.
    pub(super) fn bring_up_to_date(
        &mut self,
        next: &mut Manifest,
        facts: &TierFacts<'_>,
        notes: &mut Vec<String>,
    ) -> ControlFlow<Option<TierStep>> {
        let (partition, start) = (facts.partition, facts.partition.log.start_offset());
        if next.is_closed && start <= next.end.max(partition.tier.untiered_start) {
            next.restart(start, false);
        }
        if !self.is_doubted && next.end >= start && !next.is_inherited(facts.incarnation) {
            return Continue(());
        }
        let lacks_records = facts.is_held && self.divergence(next, facts).is_some();
        self.awaits_permission = lacks_records && self.failures.0 == 0;
        let Some(survey) = &self.survey else { return Break(self.begin_survey()) };
        if next.is_closed {
            reopen(next, survey, start);
        }
        if planted(Bug::TrustOldManifest) {
            next.end = next.end.max(start);
        }
        let (leader_epoch, offsets) = (self.leader_epoch, start..partition.end().offset);
        let local = LocalLog { leader_epoch, offsets, epochs: &partition.epochs };
        let adoption = match lacks_records {
            true => next.adoption_of_all(survey),
            false => next.adoption_before(survey, &local),
        };
        if needs_whole(next, survey, &adoption) {
            if survey.is_partial {
                self.note_rebuild();
            }
            return Break(self.ask(PendingStep::Read, ManifestTask::ReadWhole.on(&self.keys)));
        }
        let (is_changed, (unbroken, reached)) = (adoption.changes(next), adoption.unbroken());
        let has_lost_uploads = unbroken < adoption.segments.len() || !survey.incomplete.is_empty();
        let count = next.apply(&adoption, survey);
        self.is_doubted &= is_changed;
        if is_changed {
            notes
                .push(format!("the manifest was out of date: adopted {count} segment(s) after it"));
        }
        if lacks_records && is_changed {
            return Break(self.write_unclaimed(next, facts, notes));
        }
        self.awaits_permission = false;
        if reached < start {
            // Before tiering was turned on, each replica applied retention by itself.
            // That explains no gap which uploads have passed, as the metadata or the folder shows.
            let is_explained = next.is_of(facts.incarnation)
                && facts.noted_upload_end.is_some_and(|noted| noted <= reached)
                && !has_lost_uploads;
            let untiered_end = next.untiered_end.filter(|_| is_explained);
            if !facts.permits.hole
                && Some(start) > untiered_end.max(Some(partition.tier.untiered_start))
            {
                self.refuse(TierConflict::Hole { from: reached, end: start }, facts);
                return Break(None);
            }
            next.end = start;
            notes.push(format!(
                "offsets from {reached} to {start} are neither uploaded nor in the leader's log, so \
                 consumers skip them"
            ));
        }
        Continue(())
    }

    /// A fenced leader cannot correct the manifest, so it reads by it only if none of its records were
    /// given up.
    pub(super) fn search_while_fenced(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let Some(survey) = self.survey.take() else { return self.begin_survey() };
        self.is_doubted =
            survey.given_up_from.is_some() || (survey.is_partial && !survey.given_up.is_empty());
        self.read(facts)
    }

    /// Sets the unnamed segments of another incarnation aside. Their epochs cannot show that this log
    /// has the same records, and no later sweep knows whose they are.
    pub(super) fn keep_inherited_uploads(&mut self, next: &mut Manifest, facts: &TierFacts<'_>) {
        let Some(survey) = self.survey.as_ref().filter(|_| next.is_inherited(facts.incarnation))
        else {
            return;
        };
        let named = next.names();
        let unnamed = survey.complete.iter().filter(|it| !named.contains(&it.name));
        self.leftovers.unique = unnamed.filter(|it| it.end_offset > next.start).copied().collect();
        next.set_aside.extend_from_slice(&self.leftovers.unique);
    }

    /// Stores the latest history for a log that is to begin after it. A claim would say that this
    /// log has the records.
    fn write_unclaimed(
        &mut self,
        next: &mut Manifest,
        facts: &TierFacts<'_>,
        notes: &mut Vec<String>,
    ) -> Option<TierStep> {
        self.due = self.due.min(facts.now.instant.after(HURRIED_BACKOFF_MAX));
        self.awaits_permission |= !facts.may_write;
        self.has_matched = facts.permits.cut;
        self.may_claim(facts).then_some(())?;
        self.problems.append(notes);
        next.number += 1;
        let precondition = Precondition::Unchanged(self.version.clone()?);
        let op = BucketOp::Put { key: self.keys.manifest(), bytes: next.encode(), precondition };
        self.ask(PendingStep::WriteUnclaimed, op)
    }
}
