//! Decides whether the records that are both in the bucket and in the local log are the same.
//!
//! Within one incarnation of the owner, equal leader epochs prove that. An old disk or a copy has used
//! the same epochs for other records, but it becomes the owner only by a claim, which begins an
//! incarnation. So each claim of a manifest names its incarnation, and the first leader of another one
//! compares the records themselves. So does a leader that may be on an old disk, to stop its producers.

use core::ops::ControlFlow::{self, Break, Continue};

use super::{HURRIED_BACKOFF_MAX, PendingStep, TierConflict, TierFacts, TierLeader, TierStep};
use crate::log::FileKind;
use crate::tier::repair::NO_WRITER;
use crate::tier::{BucketOp, Likeness, Manifest, SegmentComparison};

/// The bits of a manifest's `writer` that are those of the incarnation. The others are random.
const INCARNATION_BITS: u64 = u64::MAX << 32;

pub(super) fn writer_in(incarnation: u64, writer: u64) -> u64 {
    (incarnation & INCARNATION_BITS) | (writer & !INCARNATION_BITS)
}

impl Manifest {
    /// Whether a leader of this incarnation of the owner has claimed it.
    pub(super) fn is_of(&self, incarnation: u64) -> bool {
        self.writer != NO_WRITER && self.writer == writer_in(incarnation, self.writer)
    }

    /// Whether another incarnation or an operator has written it, so that its folder may have two
    /// histories with the same epochs. Releases before format 16 name no incarnation.
    pub(super) fn is_inherited(&self, incarnation: u64) -> bool {
        self.activation != 0 && !self.is_closed && !self.is_of(incarnation)
    }

    /// Whether its records are deleted, provided that this cluster owns the prefix. No incarnation
    /// returns, so another one's manifest is then older than any order of this one.
    pub(super) fn may_have_ended(&self, facts: &TierFacts<'_>) -> bool {
        facts.was_turned_off && self.writer != NO_WRITER && self.is_inherited(facts.incarnation)
    }

    /// Whether tiering was turned off since it was written, which has deleted its records. Another
    /// incarnation's metadata may have counted differently, so its count proves nothing.
    pub(in crate::tier) fn has_ended(&self, incarnation: u64, activation: u64) -> bool {
        self.is_of(incarnation) && (1..activation).contains(&self.activation)
    }
}

impl TierLeader {
    /// Continues if a claim of `manifest` lets no local record pass for an uploaded one that differs.
    pub(super) fn compare_records(
        &mut self,
        manifest: &Manifest,
        facts: &TierFacts<'_>,
    ) -> ControlFlow<Option<TierStep>> {
        let log = &facts.partition.log;
        let is_known = manifest.is_of(facts.incarnation) && !facts.is_outrun;
        let (from, end) = (log.start_offset().max(manifest.start), manifest.end);
        let last = manifest.segments.last().filter(|last| !is_known && last.end_offset > from);
        let Some(&uploaded) = last else { return Continue(()) };
        let conflict = match self.compared.filter(|(segment, _)| *segment == uploaded) {
            Some((_, Likeness::Same)) => return Continue(()),
            Some((_, Likeness::Different)) => Some(TierConflict::Behind { from, end }),
            Some((_, Likeness::Unknown)) => {
                self.compared = None;
                Some(TierConflict::Unproven { from })
            }
            None => None,
        };
        if let Some(conflict) = conflict {
            self.refuse(conflict, facts);
            return Break(None);
        }
        let Some(local) = log.sealed_after(uploaded.end_offset.plus(-1)) else {
            // Only a sealed segment is sure to have its batches in its file.
            self.due = self.due.min(facts.now.instant.after(HURRIED_BACKOFF_MAX));
            return Break(Some(TierStep::Roll));
        };
        let order = SegmentComparison {
            keys: self.keys.clone(),
            uploaded,
            log_file: local.path(log.directory(), FileKind::Log),
            log_file_bytes: local.size.get(),
            base_offset: local.base_offset,
            index_file: local.path(log.directory(), FileKind::OffsetIndex),
        };
        Break(self.ask(PendingStep::Compare(uploaded), BucketOp::Compare(Box::new(order))))
    }
}
