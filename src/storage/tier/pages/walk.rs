//! Reads the segments in pages in ascending order, and loads only the pages that it needs.

use core::ops::Range;

use super::page::{Page, PageLink, PageName, PagedSegments, latest};
use crate::tier::envelope::DAMAGED;
use crate::tier::{
    BucketError, Manifest, ObjectStore, ObjectVersion, PartitionKeys, RemoteSegment,
};
use crate::types::{Offset, Timestamp};

/// The most segments that one lookup returns.
const FOUND_MAX: usize = 32;

/// Selects the segments that end after `offset` and have a timestamp of at least `since`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentSeek {
    pub since: Option<Timestamp>,
    /// Also selects the segments without a largest timestamp.
    pub with_untimed: bool,
    pub offset: Offset,
}

impl SegmentSeek {
    pub fn after(offset: Offset) -> Self {
        Self::since(None, offset)
    }

    pub fn since(since: Option<Timestamp>, offset: Offset) -> Self {
        Self { since, with_untimed: false, offset }
    }

    pub(super) fn selects(self, end: Offset, largest_timestamp: Timestamp) -> bool {
        let is_untimed = self.with_untimed && largest_timestamp.known().is_none();
        end > self.offset && (is_untimed || Some(largest_timestamp) >= self.since)
    }

    pub(super) fn first_in(self, segments: &[RemoteSegment]) -> Option<RemoteSegment> {
        segments.iter().copied().find(|it| self.selects(it.end_offset, it.largest_timestamp))
    }
}

#[derive(Debug)]
pub(super) enum PageError {
    /// A page is missing or damaged.
    Broken(String),
    Store(BucketError),
}

impl From<BucketError> for PageError {
    fn from(error: BucketError) -> Self {
        Self::Store(error)
    }
}

/// Everything in a manifest's pages.
#[derive(Debug, Default)]
pub(super) struct PagedContent {
    pub(super) segments: Vec<RemoteSegment>,
    pub(super) pages: Vec<PageName>,
    /// The offsets that missing or damaged pages stand for, with their largest timestamp.
    pub(super) lost: Vec<(Range<Offset>, Timestamp)>,
}

#[derive(Clone, Copy)]
pub(super) struct PageFolder<'a> {
    pub(super) store: &'a dyn ObjectStore,
    pub(super) keys: &'a PartitionKeys,
}

impl<'a> PageFolder<'a> {
    pub(super) fn root(self) -> Result<Option<(Manifest, ObjectVersion)>, BucketError> {
        let key = self.keys.manifest();
        let Some((bytes, version)) = self.store.get(&key)? else { return Ok(None) };
        let root = Manifest::decode(&bytes)
            .map_err(|what| BucketError::Failed(format!("the object {key} {what}")))?;
        Ok(Some((root, version)))
    }

    pub(super) fn page(self, name: PageName) -> Result<Page, PageError> {
        let key = name.key(self.keys);
        let about = |what: &str| format!("the object {key} {what}");
        match self.store.get(&key)?.map(|(bytes, _)| Page::decode(&bytes)) {
            Some(Ok(page)) if page.end() == name.end => Ok(page),
            // A page of a later release must not be replaced.
            Some(Err(what)) if what != DAMAGED => Err(BucketError::Failed(about(&what)).into()),
            Some(_) => Err(PageError::Broken(about(DAMAGED))),
            None => Err(PageError::Broken(about("is missing"))),
        }
    }

    /// The segments that a folded manifest has left in its object.
    fn folded_segments(self, name: PageName) -> Result<Vec<RemoteSegment>, BucketError> {
        let root = self.root()?.filter(|(it, _)| it.paged.is_none() && it.id_as_page() == name.id);
        let mut segments = root.ok_or(BucketError::Conflict)?.0.segments;
        segments.retain(|it| it.end_offset <= name.end);
        Ok(segments)
    }

    pub(super) fn walk(self, paged: &PagedSegments, seek: SegmentSeek) -> PageWalk<'a> {
        let PagedSegments { newest: name, largest_timestamp, .. } = *paged;
        let ahead = vec![PageEntry::Link(PageLink { name, largest_timestamp, level: 0 })];
        PageWalk { folder: self, seek, ahead, pages: Vec::new(), largest_linked: largest_timestamp }
    }

    pub(super) fn seek(
        self,
        paged: &PagedSegments,
        seek: SegmentSeek,
    ) -> Result<Vec<RemoteSegment>, PageError> {
        let selects = |it: &&RemoteSegment| seek.selects(it.end_offset, it.largest_timestamp);
        if paged.is_in_root {
            let all = self.folded_segments(paged.newest)?;
            return Ok(all.iter().filter(selects).take(FOUND_MAX).copied().collect());
        }
        let mut walk = self.walk(paged, seek);
        let first = walk.next_segment()?;
        let loaded = walk.ahead.iter().rev().map_while(|entry| match entry {
            PageEntry::Segment(segment) => Some(segment),
            PageEntry::Link(_) => None,
        });
        Ok(first.iter().chain(loaded.filter(selects)).take(FOUND_MAX).copied().collect())
    }

    /// The segment with the largest timestamp among those with records in `offsets`, if any.
    pub(super) fn largest(
        self,
        paged: &PagedSegments,
        offsets: Range<Offset>,
    ) -> Result<Vec<RemoteSegment>, PageError> {
        let counts = |it: &RemoteSegment| it.name.base_offset < offsets.end;
        if paged.is_in_root {
            let all = self.folded_segments(paged.newest)?.into_iter();
            return Ok(Vec::from_iter(all.filter(counts).max_by_key(|it| it.largest_timestamp)));
        }
        let (mut walk, mut largest) = (self.walk(paged, SegmentSeek::after(offsets.start)), None);
        while let Some(segment) = walk.next_segment()?.filter(counts) {
            (walk.seek.since, largest) = (Some(segment.largest_timestamp), Some(segment));
        }
        Ok(Vec::from_iter(largest))
    }

    pub(super) fn content(self, root: &Manifest) -> Result<PagedContent, BucketError> {
        let mut content = PagedContent::default();
        let Some(paged) = &root.paged else { return Ok(content) };
        if paged.is_in_root {
            return Ok(PagedContent { segments: self.folded_segments(paged.newest)?, ..content });
        }
        let mut walk = self.walk(paged, SegmentSeek::after(root.start));
        loop {
            let from = walk.seek.offset;
            match walk.next_segment() {
                Ok(Some(segment)) => content.segments.push(segment),
                Ok(None) => {
                    return Ok(PagedContent { pages: walk.pages_until(root.end), ..content });
                }
                Err(PageError::Broken(_)) => {
                    content.lost.push((from..walk.seek.offset, walk.largest_linked))
                }
                Err(PageError::Store(error)) => return Err(error),
            }
        }
    }
}

enum PageEntry {
    Segment(RemoteSegment),
    Link(PageLink),
}

impl PageEntry {
    /// The end offset and the largest timestamp.
    fn bounds(&self) -> (Offset, Timestamp) {
        match self {
            Self::Segment(it) => (it.end_offset, it.largest_timestamp),
            Self::Link(it) => (it.name.end, it.largest_timestamp),
        }
    }
}

pub(super) struct PageWalk<'a> {
    folder: PageFolder<'a>,
    /// Its offset is the end of the last entry that was passed.
    seek: SegmentSeek,
    /// Descending.
    ahead: Vec<PageEntry>,
    /// The pages met so far, each with the log start offset from which it is garbage.
    pages: Vec<(Offset, PageName)>,
    /// The largest timestamp of the link that was followed last.
    largest_linked: Timestamp,
}

impl PageWalk<'_> {
    /// After an error, the walk continues after the offsets that the page stands for.
    pub(super) fn next_segment(&mut self) -> Result<Option<RemoteSegment>, PageError> {
        while let Some(entry) = self.ahead.pop() {
            let (end, largest_timestamp) = entry.bounds();
            match entry {
                _ if !self.seek.selects(end, largest_timestamp) => {
                    self.seek.offset = self.seek.offset.max(end);
                }
                PageEntry::Segment(segment) => {
                    self.seek.offset = end;
                    return Ok(Some(segment));
                }
                PageEntry::Link(PageLink { name, .. }) => {
                    self.pages.push((end, name));
                    self.largest_linked = largest_timestamp;
                    let page = self.folder.page(name).inspect_err(|_| self.seek.offset = end)?;
                    self.pages.extend(page.absorbed.into_iter().map(|it| (end, it)));
                    self.ahead.extend(page.segments.into_iter().rev().map(PageEntry::Segment));
                    self.ahead.extend(page.earlier.into_iter().rev().map(PageEntry::Link));
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp after the segment that was returned last.
    pub(super) fn largest_ahead(&self) -> Timestamp {
        latest(self.ahead.iter().map(|it| it.bounds().1))
    }

    /// The pages met so far that no segment after `offset` needs.
    pub(super) fn pages_until(&self, offset: Offset) -> Vec<PageName> {
        self.pages.iter().filter(|(end, _)| *end <= offset).map(|(_, name)| *name).collect()
    }
}
