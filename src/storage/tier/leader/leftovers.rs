//! Decides about the segments that a claimed manifest does not name. The manifest may be an earlier
//! version, so a missing name alone is no reason to delete a segment.

use std::collections::BTreeSet;

use crate::tier::{FolderSurvey, Manifest, PageName, RemoteSegment, SegmentName};
use crate::types::{Instant, Offset};

#[derive(Debug, Default)]
pub(in crate::tier) struct Leftovers {
    /// Segments whose offsets are all below the log start or in served segments. They are deleted
    /// only after a successful write, which shows that the manifest was current.
    pub(in crate::tier) garbage: BTreeSet<SegmentName>,
    /// Pages to which the intact manifest does not lead. They are deleted with `garbage`.
    pub(in crate::tier) garbage_pages: BTreeSet<PageName>,
    garbage_due: Instant,
    /// Segments that may have the only copy of a record. The next write sets them aside.
    pub(in crate::tier) unique: Vec<RemoteSegment>,
    /// Once uploads reach this offset, they cover all other segments.
    undecided_end: Option<Offset>,
}

impl Leftovers {
    /// The leader's log has the records from the manifest's end to `log_end`.
    pub(in crate::tier) fn sort(
        survey: &FolderSurvey,
        manifest: &Manifest,
        log_end: Offset,
        garbage_due: Instant,
    ) -> Self {
        let mut sorted = Self { garbage_due, ..Self::default() };
        if survey.is_partial {
            return sorted;
        }
        sorted.garbage_pages.clone_from(&survey.unnamed_pages);
        let complete = survey.complete.iter().map(|it| (it.name, it.end_offset, Some(*it)));
        // An unfinished upload is judged by its first record.
        let after = |name: &SegmentName| Offset::new(name.base_offset.get().saturating_add(1));
        let incomplete = survey.incomplete.iter().map(|name| (*name, after(name), None));
        for (name, end, segment) in complete.chain(incomplete) {
            let is_in_log =
                end <= log_end && survey.covers(manifest, name.base_offset, end.min(manifest.end));
            let is_covered = end <= manifest.end && survey.covers(manifest, name.base_offset, end);
            let may_differ =
                |it| survey.may_supersede(manifest, &it) || survey.contradicts(manifest, &it);
            if segment.is_some_and(may_differ) {
                sorted.unique.extend(segment);
            } else if is_covered || (manifest.is_closed && is_in_log) {
                sorted.garbage.insert(name);
            } else if is_in_log {
                sorted.undecided_end = sorted.undecided_end.max(Some(end));
            } else if !manifest.is_closed {
                sorted.unique.extend(segment);
            }
        }
        sorted
    }

    pub(in crate::tier) fn has_due_garbage(&self, now: Instant) -> bool {
        !(self.garbage.is_empty() && self.garbage_pages.is_empty()) && self.garbage_due <= now
    }

    /// Whether another survey would decide more, now that the manifest ends at `end`.
    pub(in crate::tier) fn take_decidable(&mut self, end: Offset) -> bool {
        self.undecided_end.take_if(|it| *it <= end).is_some()
    }

    /// Drops the decisions, because their manifest is out of date, and asks for another survey.
    pub(in crate::tier) fn forget(&mut self) {
        *self = Self { undecided_end: Some(Offset::ZERO), ..Self::default() };
    }
}
