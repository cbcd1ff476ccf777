//! Writes the manifest, and deletes the objects that a write has dropped.

use std::collections::{BTreeSet, VecDeque};

use super::{PendingStep, Standing, TierFacts, TierLeader, TierStep};
use crate::tier::pages::{Expiry, ManifestTask, ManifestWrite, PageRelease, WrittenManifest};
use crate::tier::purge::DELETIONS_MAX;
use crate::tier::{BucketOp, Manifest, PageName, Precondition, SegmentName};
use crate::types::Instant;

/// Objects that no manifest can name any more.
#[derive(Debug, Default)]
pub(super) struct DoomedObjects {
    segments: BTreeSet<SegmentName>,
    pages: BTreeSet<PageName>,
    /// Oldest first, because a release deletes pages that earlier ones read.
    releases: VecDeque<PageRelease>,
}

impl TierLeader {
    /// A folded manifest cannot be written without its older segments, so it has no pause.
    pub(super) fn may_touch_pages(&self, root: &Manifest, facts: &TierFacts<'_>) -> bool {
        self.pages_paused_until <= facts.now.instant || root.paged.is_some_and(|it| it.is_in_root)
    }

    pub(super) fn write(
        &mut self,
        mut next: Manifest,
        expiry: Option<Expiry>,
        facts: &TierFacts<'_>,
    ) -> Option<TierStep> {
        self.survey = None;
        (next.number, next.leader_epoch, next.writer) =
            (next.number + 1, self.leader_epoch, self.writer);
        next.activation = facts.activation;
        if facts.has_untiered_replicas {
            next.untiered_end = Some(facts.partition.end().offset);
        }
        let may_touch_pages = self.may_touch_pages(&next, facts);
        let write = ManifestWrite {
            next: next.clone(),
            precondition: self
                .version
                .clone()
                .map_or(Precondition::Absent, Precondition::Unchanged),
            page_entries: facts.page_entries,
            expiry,
            // If the check fails, uploads go on, and the next sweep or read asks for it again.
            checks_pages: may_touch_pages && core::mem::take(&mut self.doubts_pages),
            random: self.prng.next_u64(),
        };
        let op = if may_touch_pages && write.touches_pages() {
            ManifestTask::Write(write).on(&self.keys)
        } else {
            let (key, precondition) = (self.keys.manifest(), write.precondition);
            BucketOp::Put { key, bytes: next.encode(), precondition }
        };
        self.ask(PendingStep::Write(Box::new(next)), op)
    }

    /// `sent` is the manifest before any of its segments moved to pages.
    pub(super) fn written(&mut self, sent: &Manifest, written: WrittenManifest, now: Instant) {
        let WrittenManifest { root, version, release, is_rebuilt } = written;
        let (before, folder) = (self.manifest.take().unwrap_or_default(), self.keys.folder());
        let count = core::mem::take(&mut self.leftovers.unique).len();
        if count > 0 {
            self.problems.push(format!(
                "{count} segment(s) in {folder} have records that the manifest and the leader's log \
                 lack: `millstream bucket set-aside` lists them"
            ));
        }
        let mut dropped = before.names();
        if self.leftovers.has_due_garbage(now) {
            dropped.append(&mut self.leftovers.garbage);
            self.doomed.pages.append(&mut self.leftovers.garbage_pages);
        }
        self.doomed.segments.extend(dropped.difference(&sent.names()));
        let emptied = before.paged.filter(|it| sent.paged.is_none() && !it.is_in_root);
        let emptied = emptied.map(|paged| PageRelease { paged, offsets: before.start..before.end });
        match release.or(emptied) {
            Some(release) => self.doomed.releases.push_back(release),
            None if before.paged.is_some() && root.paged.is_none() => self.leftovers.forget(),
            None => {}
        }
        if is_rebuilt {
            self.note_rebuild();
            // The new pages may name another copy of a segment than the old ones did.
            self.doomed = DoomedObjects::default();
            self.leftovers.forget();
        }
        (self.has_agreed, self.agreed_end, self.read_at) = (true, Some(root.end), now);
        self.must_close &= !root.is_closed;
        self.is_doubted = false;
        (self.manifest, self.version) = (Some(root), Some(version));
        (self.standing, self.has_claimed) = (Standing::Claimed, true);
    }

    pub(super) fn note_rebuild(&mut self) {
        self.problems.push(format!(
            "a page of the manifest in {} was missing or damaged, and was rebuilt from the folder's \
             segments",
            self.keys.folder()
        ));
    }

    /// If the request fails, the next sweep finds its objects again.
    pub(super) fn delete_doomed(&mut self) -> Option<TierStep> {
        let DoomedObjects { segments, pages, releases } = &mut self.doomed;
        if let Some(release) = releases.pop_front() {
            let kept = self.manifest.as_ref().expect("it is claimed").names();
            return self
                .ask(PendingStep::Delete, ManifestTask::Release(release, kept).on(&self.keys));
        }
        let names = core::iter::from_fn(|| segments.pop_first()).take(DELETIONS_MAX / 2);
        let mut keys: Vec<_> = names.flat_map(|name| self.keys.segment(name)).collect();
        let pages = core::iter::from_fn(|| pages.pop_first()).take(DELETIONS_MAX - keys.len());
        keys.extend(pages.map(|name| name.key(&self.keys)));
        (!keys.is_empty()).then_some(())?;
        self.ask(PendingStep::Delete, BucketOp::Delete { keys })
    }
}
