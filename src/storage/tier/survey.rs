//! Finds the segments in a partition's folder that its manifest does not name.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    BucketDone, BucketError, BucketOp, Manifest, ObjectStore, PartitionKeys, RemoteSegment,
    SegmentMeta, SegmentName, perform,
};
use crate::types::Timestamp;

/// Reads the metadata of each unnamed segment, with one request at a time.
#[derive(Debug, Default)]
pub struct FolderSurvey {
    unread: Vec<SegmentName>,
    pub complete: Vec<RemoteSegment>,
    /// Segments that lack an object or have unreadable metadata. Their end offsets are unknown.
    pub incomplete: Vec<SegmentName>,
}

impl FolderSurvey {
    /// `listing` has the names of the folder's objects.
    pub(super) fn new(listing: &[String], manifest: &Manifest) -> Self {
        let (named, mut counts) = (manifest.names(), BTreeMap::<_, usize>::new());
        let objects = BTreeSet::from_iter(listing).into_iter();
        for name in objects.filter_map(|it| SegmentName::of_object(it)) {
            *counts.entry(name).or_default() += 1;
        }
        let unnamed = counts.keys().filter(|name| !named.contains(name));
        let (unread, incomplete) = unnamed.partition(|name| counts[*name] == 2);
        Self { unread, complete: Vec::new(), incomplete }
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
            Some(segment) => self.complete.push(segment),
            None => self.incomplete.push(name),
        }
    }
}
