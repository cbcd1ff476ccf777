//! The records that an operator has given up with `bucket continue`.
//!
//! They may have the same leader epochs as those that replace them, and a manifest that is put back
//! knows nothing of the choice. So each of their segments gets an empty object, `SEGMENT.OFFSET.cut`.
//! Every listing of the folder shows these, and they stay as long as the topic.

use std::collections::BTreeMap;

use super::{
    BucketError, Manifest, ObjectStore, PartitionKeys, Precondition, RemoteSegment, SegmentName,
};
use crate::types::Offset;

/// For each segment, the offset from which its records are given up.
#[derive(Debug, Default)]
pub struct GivenUpRecords(BTreeMap<SegmentName, Offset>);

fn parse(object: &str) -> Option<(SegmentName, Offset)> {
    let (segment, offset) = object.strip_suffix(".cut")?.split_once('.')?;
    Some((SegmentName::parse(segment)?, Offset::new(offset.parse().ok()?)))
}

impl GivenUpRecords {
    pub(super) fn of_listing(listing: &[String]) -> Self {
        let mut all = BTreeMap::new();
        for (name, offset) in listing.iter().filter_map(|object| parse(object)) {
            let lowest = all.entry(name).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
        Self(all)
    }

    /// The records that a cut of a whole manifest at `offset` gives up.
    pub fn by_cut(manifest: &Manifest, offset: Offset, listing: &[String]) -> Self {
        let served = manifest.segments_after(offset).iter().filter(|it| !it.is_placeholder());
        // The manifest's leader may have stopped before it could name its last upload. After an
        // earlier cut, such a segment could also be of the history that stays.
        let is_first_cut = offset < manifest.end && Self::of_listing(listing).is_empty();
        let last = listing.iter().filter_map(|it| SegmentName::of_object(it)).filter(|name| {
            is_first_cut
                && (name.base_offset, name.leader_epoch) == (manifest.end, manifest.leader_epoch)
        });
        Self(served.map(|it| it.name).chain(last).map(|name| (name, offset)).collect())
    }

    /// # Errors
    ///
    /// The store fails.
    pub fn write(&self, store: &dyn ObjectStore, keys: &PartitionKeys) -> Result<(), BucketError> {
        self.0.iter().try_for_each(|(name, offset)| {
            let key = format!("{}{name}.{offset}.cut", keys.folder());
            store.put(&key, Vec::new(), Precondition::None).map(drop)
        })
    }

    /// Takes the choice back for the records of `segment` that `manifest` serves again. The offsets of
    /// its later records are reused, so they stay given up.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn revoke(
        store: &dyn ObjectStore,
        keys: &PartitionKeys,
        listing: &[String],
        segment: &RemoteSegment,
        manifest: &Manifest,
    ) -> Result<(), BucketError> {
        let served = manifest.segments.iter().find(|served| served.name == segment.name);
        let Some(end) = served.map(|served| served.end_offset) else { return Ok(()) };
        let is_revoked = |(name, offset)| name == segment.name && offset < end;
        let revoked = listing.iter().filter(|object| parse(object).is_some_and(is_revoked));
        let revoked = Vec::from_iter(revoked.map(|object| format!("{}{object}", keys.folder())));
        if revoked.is_empty() {
            return Ok(());
        }
        if end < segment.end_offset {
            Self(BTreeMap::from([(segment.name, end)])).write(store, keys)?;
        }
        store.delete(&revoked)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The part of a segment that may be served. It can be empty.
    pub(super) fn kept(&self, segment: &RemoteSegment) -> RemoteSegment {
        let end = self.0.get(&segment.name).map_or(segment.end_offset, |offset| *offset);
        let end_offset = end.max(segment.name.base_offset).min(segment.end_offset);
        RemoteSegment { end_offset, ..*segment }
    }

    /// The offset of the cut that has given up records of `manifest`, and the index of the first
    /// segment with such records.
    pub(super) fn cut_of(&self, manifest: &Manifest) -> Option<(Offset, usize)> {
        let index = manifest.segments.iter().position(|segment| self.kept(segment) != *segment)?;
        Some((self.0[&manifest.segments[index].name], index))
    }

    /// The first offset at which `manifest` serves a record that is given up. If its pages were
    /// rebuilt, a placeholder stands for the first of them.
    pub(super) fn first_in(&self, manifest: &Manifest) -> Option<Offset> {
        let (cut, index) = self.cut_of(manifest)?;
        let lost = manifest.segments[..index].iter().rev().take_while(|it| it.is_placeholder());
        let first = lost.last().unwrap_or(&manifest.segments[index]);
        Some(first.name.base_offset.max(cut).max(manifest.start))
    }
}
