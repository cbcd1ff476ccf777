//! A shard's cache of the segments that it has looked up in pages.

use std::collections::{BTreeMap, VecDeque};

use super::{ManifestTask, PageName, SegmentSeek};
use crate::tier::{BucketOp, Manifest, PartitionKeys, RemoteSegment};
use crate::types::{Offset, Timestamp, TopicPartition};

/// The most results that are kept, and the most lookups in flight. A result takes up to 2 KiB.
pub(super) const LOOKUPS_MAX: usize = 1024;

/// Pages never change, so the result of a lookup stays valid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PageLookup {
    pub id: TopicPartition,
    newest: PageName,
    /// Set in a lookup of the largest timestamp before this offset.
    largest_before: Option<Offset>,
    seek: SegmentSeek,
}

impl PageLookup {
    /// Whether `root` still needs the pages that this lookup reads.
    pub fn is_current(&self, root: &Manifest) -> bool {
        root.paged.is_some_and(|it| it.newest == self.newest) && root.start <= self.seek.offset
    }

    /// `root` is the manifest for which [`PageCache::find`] has returned this lookup.
    pub fn request(&self, keys: &PartitionKeys, root: &Manifest) -> BucketOp {
        let paged = root.paged.expect("it has pages");
        match self.largest_before {
            Some(end) => ManifestTask::Largest(paged, self.seek.offset..end).on(keys),
            None => ManifestTask::Seek(paged, self.seek).on(keys),
        }
    }
}

#[derive(Debug, Default)]
pub struct PageCache {
    found: BTreeMap<PageLookup, Vec<RemoteSegment>>,
    /// The keys of `found`, oldest first.
    order: VecDeque<PageLookup>,
    /// The questions that wait for each lookup in flight.
    waiting: BTreeMap<PageLookup, Vec<u64>>,
}

impl PageCache {
    /// The first segment that `seek` selects.
    ///
    /// # Errors
    ///
    /// The returned lookup has to be made first.
    pub fn find(
        &self,
        id: TopicPartition,
        root: &Manifest,
        seek: SegmentSeek,
    ) -> Result<Option<RemoteSegment>, PageLookup> {
        let seek = SegmentSeek { offset: seek.offset.max(root.start), ..seek };
        if let Some(paged) =
            root.paged.filter(|it| seek.selects(it.newest.end, it.largest_timestamp))
        {
            let lookup = PageLookup { id, newest: paged.newest, largest_before: None, seek };
            let first = PageLookup { seek: SegmentSeek { offset: Offset::ZERO, ..seek }, ..lookup };
            let (_, found) = self.found.range(first..=lookup).next_back().ok_or(lookup)?;
            if !found.is_empty() {
                return seek.first_in(found).map(Some).ok_or(lookup);
            }
        }
        Ok(seek.first_in(root.segments_after(seek.offset)))
    }

    /// The largest timestamp of the segments that begin before `end`.
    ///
    /// # Errors
    ///
    /// The returned lookup has to be made first.
    pub fn largest_before(
        &self,
        id: TopicPartition,
        root: &Manifest,
        end: Offset,
    ) -> Result<Option<Timestamp>, PageLookup> {
        let paged = match root.paged.filter(|it| it.oldest.name.base_offset < end) {
            Some(paged) if paged.newest.end > end => {
                let seek = SegmentSeek::after(root.start);
                let lookup =
                    PageLookup { id, newest: paged.newest, largest_before: Some(end), seek };
                self.found.get(&lookup).ok_or(lookup)?.first().map(|it| it.largest_timestamp)
            }
            paged => paged.map(|it| it.largest_timestamp),
        };
        let newer = root.segments.iter().filter(|it| it.name.base_offset < end);
        Ok(newer.map(|it| it.largest_timestamp).chain(paged).max())
    }

    /// Lets a question wait for a lookup. Returns whether the request has to be sent, or `None` if
    /// too many are in flight.
    pub fn wait(&mut self, lookup: PageLookup, question: u64) -> Option<bool> {
        let is_new = !self.waiting.contains_key(&lookup);
        (!is_new || self.waiting.len() < LOOKUPS_MAX).then_some(())?;
        self.waiting.entry(lookup).or_default().push(question);
        Some(is_new)
    }

    /// Ends a lookup, with `None` if it has failed. Returns the questions that waited for it.
    pub fn completed(&mut self, lookup: PageLookup, found: Option<Vec<RemoteSegment>>) -> Vec<u64> {
        if found.is_some_and(|found| self.found.insert(lookup, found).is_none()) {
            self.order.push_back(lookup);
        }
        for oldest in self.order.drain(..self.order.len().saturating_sub(LOOKUPS_MAX)) {
            self.found.remove(&oldest);
        }
        self.waiting.remove(&lookup).unwrap_or_default()
    }
}
