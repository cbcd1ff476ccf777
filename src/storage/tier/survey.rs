//! Finds the segments in a partition's folder that its manifest does not name.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

use super::given_up::GivenUpRecords;
use super::{
    BucketDone, BucketError, BucketOp, Manifest, ObjectStore, PageName, PartitionKeys,
    RemoteSegment, SegmentMeta, SegmentName, perform,
};
use crate::log::LeaderEpochs;
use crate::planted::{Bug, planted};
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// Reads the metadata of each unnamed segment, with one request at a time.
#[derive(Debug, Default)]
pub struct FolderSurvey {
    unread: Vec<SegmentName>,
    pub complete: Vec<RemoteSegment>,
    /// The epochs of their records.
    pub(super) epochs: BTreeMap<SegmentName, LeaderEpochs>,
    /// Segments that lack an object or have unreadable metadata. Their end offsets are unknown.
    pub incomplete: Vec<SegmentName>,
    pub(super) given_up: GivenUpRecords,
    /// The first offset at which the manifest serves such records. It is then an earlier version.
    pub(super) given_up_from: Option<Offset>,
    pub(super) unnamed_pages: BTreeSet<PageName>,
    /// Set if the pages were not all read. The survey then has only the segments after them.
    pub(super) is_partial: bool,
    /// The offsets that the segments in pages serve. No two ranges touch.
    paged_offsets: Vec<Range<Offset>>,
    /// The same offsets, with the epoch of the leader that uploaded them.
    paged_uploads: Vec<(Range<Offset>, LeaderEpoch)>,
}

/// The offsets of each run of segments that one leader has uploaded.
fn uploads(segments: &[RemoteSegment]) -> impl Iterator<Item = (Range<Offset>, LeaderEpoch)> {
    let runs = segments.chunk_by(|a, b| a.name.leader_epoch == b.name.leader_epoch);
    runs.map(|run| {
        (run[0].name.base_offset..run[run.len() - 1].end_offset, run[0].name.leader_epoch)
    })
}

impl FolderSurvey {
    /// `listing` has the names of the folder's objects.
    pub(super) fn new(listing: &[String], manifest: &Manifest) -> Self {
        let (named, mut objects) = (manifest.names(), BTreeMap::<_, BTreeSet<_>>::new());
        let is_unnamed =
            |it: &SegmentName| it.base_offset >= manifest.paged_end() && !named.contains(it);
        for object in listing {
            if let Some(name) = SegmentName::of_object(object).filter(is_unnamed) {
                objects.entry(name).or_default().insert(object);
            }
        }
        let (unread, incomplete) = objects.keys().partition(|name| objects[*name].len() == 2);
        let is_partial = manifest.paged.is_some();
        let pages = listing.iter().filter_map(|it| PageName::of_object(it)).filter(|_| !is_partial);
        let given_up = GivenUpRecords::of_listing(listing);
        Self {
            unread,
            incomplete,
            given_up_from: given_up.first_in(manifest),
            given_up,
            unnamed_pages: pages.collect(),
            is_partial,
            ..Self::default()
        }
    }

    /// The survey of a root whose `pages` are intact and have these `segments`.
    pub(super) fn of_paged(
        listing: &[String],
        mut root: Manifest,
        segments: &[RemoteSegment],
        pages: &[PageName],
    ) -> Self {
        root.paged = None;
        if !planted(Bug::SweepPagedSegments) {
            root.segments = [segments, &root.segments].concat();
        }
        let mut survey = Self::new(listing, &root);
        pages.iter().for_each(|name| _ = survey.unnamed_pages.remove(name));
        for it in segments.iter().filter(|it| !it.is_placeholder()) {
            match survey.paged_offsets.last_mut() {
                Some(last) if last.end >= it.name.base_offset => last.end = it.end_offset,
                _ => survey.paged_offsets.push(it.name.base_offset..it.end_offset),
            }
        }
        survey.paged_uploads = uploads(segments).collect();
        survey
    }

    /// Like [`Manifest::covers`], with the segments in pages.
    pub(super) fn covers(&self, root: &Manifest, from: Offset, end: Offset) -> bool {
        let paged = self.paged_offsets.iter().find(|it| it.contains(&from.max(root.start)));
        root.covers(paged.map_or(from, |it| it.end), end)
    }

    /// Whether an earlier leader's upload serves offsets of an unnamed segment. The manifest is
    /// then an earlier version, and the later leader may have replaced those records.
    pub(super) fn may_supersede(&self, root: &Manifest, segment: &RemoteSegment) -> bool {
        let from = segment.name.base_offset.max(root.start);
        self.paged_uploads.iter().cloned().chain(uploads(&root.segments)).any(|(offsets, epoch)| {
            epoch < segment.name.leader_epoch
                && from.max(offsets.start) < segment.end_offset.min(offsets.end)
        })
    }

    /// Whether an unnamed segment has records of another history than the manifest's, after the log
    /// start.
    pub(super) fn contradicts(&self, root: &Manifest, segment: &RemoteSegment) -> bool {
        let offsets = segment.name.base_offset.max(root.start)..segment.end_offset.min(root.end);
        let has_other_epoch = |own: &LeaderEpochs| {
            let changes = own.entries().iter().chain(root.epochs.entries());
            changes.map(|it| it.1.max(offsets.start)).filter(|it| *it < offsets.end).any(|offset| {
                own.epoch_at(offset).zip(root.epochs.epoch_at(offset)).is_some_and(|(a, b)| a != b)
            })
        };
        !offsets.is_empty()
            && (self.given_up.kept(segment) != *segment
                || self.epochs.get(&segment.name).is_some_and(has_other_epoch))
    }

    /// The complete segments, without the records that were given up.
    pub(super) fn adoptable(&self) -> Vec<RemoteSegment> {
        let kept = self.complete.iter().map(|segment| self.given_up.kept(segment));
        kept.filter(RemoteSegment::is_possible).collect()
    }

    /// Makes all requests, and blocks meanwhile.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn run(
        store: &dyn ObjectStore,
        keys: &PartitionKeys,
        listing: &[String],
        manifest: &Manifest,
        now: Timestamp,
    ) -> Result<Self, BucketError> {
        let mut survey = Self::new(listing, manifest);
        while let Some(op) = survey.request(keys) {
            survey.answered(perform(store, op)?, now);
        }
        Ok(survey)
    }

    /// `None` once the survey is complete.
    pub(super) fn request(&self, keys: &PartitionKeys) -> Option<BucketOp> {
        let [_, key] = keys.segment(*self.unread.last()?);
        Some(BucketOp::Get { key })
    }

    pub(super) fn answered(&mut self, done: BucketDone, now: Timestamp) {
        let name = self.unread.pop().expect("a request was made");
        let BucketDone::Object(Some((bytes, _))) = done else { return self.incomplete.push(name) };
        match SegmentMeta::describe(&bytes, name, now) {
            Some((segment, epochs)) => {
                self.complete.push(segment);
                self.epochs.insert(name, epochs);
            }
            None => self.incomplete.push(name),
        }
    }
}
