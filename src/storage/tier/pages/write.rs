//! Changes the pages of a manifest. New pages come first, then the root, then the deletions.

use core::ops::Range;
use std::collections::BTreeSet;

use super::page::{Page, PageLink, PageName, PagedSegments, latest};
use super::rebuild;
use super::walk::{PageError, PageFolder, SegmentSeek};
use crate::tier::manifest::RetentionScan;
use crate::tier::purge::DELETIONS_MAX;
use crate::tier::{BucketError, Manifest, ObjectVersion, Precondition, SegmentName};
use crate::types::Offset;

/// Raises the log start offset, at most to the end of the pages.
#[derive(Clone, Copy, Debug)]
pub(in crate::tier) struct Expiry {
    pub(in crate::tier) wanted_start: Offset,
    pub(in crate::tier) retention: RetentionScan,
}

#[derive(Debug)]
pub(in crate::tier) struct ManifestWrite {
    pub(in crate::tier) next: Manifest,
    pub(in crate::tier) precondition: Precondition,
    /// The segments in a small page, and the small pages in a full one: at least 2. `None` writes a
    /// flat manifest.
    pub(in crate::tier) page_entries: Option<usize>,
    pub(in crate::tier) expiry: Option<Expiry>,
    /// Reads all pages, and replaces them if one is missing or damaged.
    pub(in crate::tier) checks_pages: bool,
    /// The id of the new pages.
    pub(in crate::tier) random: u64,
}

#[derive(Debug)]
pub struct WrittenManifest {
    pub(in crate::tier) root: Manifest,
    pub(in crate::tier) version: ObjectVersion,
    pub(in crate::tier) release: Option<PageRelease>,
    /// Set if a missing or damaged page was rebuilt.
    pub(in crate::tier) is_rebuilt: bool,
}

impl ManifestWrite {
    pub(super) fn needs_whole(&self) -> bool {
        let is_outdated = |it: PagedSegments| it.is_in_root || self.page_entries.is_none();
        self.checks_pages || self.next.paged.is_some_and(is_outdated)
    }

    /// Whether it does more than to put `next` as it is.
    pub(in crate::tier) fn touches_pages(&self) -> bool {
        self.checks_pages || self.expiry.is_some() || self.next.needs_paging(self.page_entries)
    }

    pub(super) fn run(self, folder: PageFolder<'_>) -> Result<WrittenManifest, PageError> {
        // A deposed leader must not take the pages that its successor has deleted for lost.
        let stored = folder.store.get(&folder.keys.manifest())?.map(|(_, version)| version);
        if stored.map_or(Precondition::Absent, Precondition::Unchanged) != self.precondition {
            return Err(BucketError::Conflict.into());
        }
        let (mut root, mut is_rebuilt) = (self.next.clone(), false);
        if let Some(paged) = root.paged.filter(|_| self.needs_whole()) {
            let content = folder.content(&root)?;
            is_rebuilt = !content.lost.is_empty();
            if is_rebuilt || paged.is_in_root || self.page_entries.is_none() {
                root = rebuild::join(folder, root, content)?;
            }
        }
        if let Some(entries) = self.page_entries.filter(|it| root.segments.len() > *it) {
            move_to_pages(folder, &mut root, entries, self.random)?;
        }
        let expiry = self.expiry.filter(|_| !is_rebuilt).zip(root.paged);
        let release = expiry.map(|(it, paged)| it.apply(folder, &mut root, paged)).transpose()?;
        let key = folder.keys.manifest();
        let version = folder.store.put(&key, root.encode(), self.precondition.clone())?;
        Ok(WrittenManifest { root, version, release, is_rebuilt })
    }
}

impl Manifest {
    /// Whether a write would move segments into pages, or out of them.
    pub(in crate::tier) fn needs_paging(&self, page_entries: Option<usize>) -> bool {
        match page_entries {
            Some(max) => self.segments.len() > max || self.paged.is_some_and(|it| it.is_in_root),
            None => self.paged.is_some(),
        }
    }
}

/// Moves all segments but the newest from the root to new pages.
fn move_to_pages(
    folder: PageFolder<'_>,
    root: &mut Manifest,
    entries: usize,
    id: u64,
) -> Result<(), PageError> {
    let newest = root.segments.split_off(root.segments.len() - 1);
    let (moved, full) = (core::mem::replace(&mut root.segments, newest), entries * entries);
    let mut links = match root.paged {
        Some(paged) => links_after(paged.newest, folder.page(paged.newest)?, entries),
        None => Vec::new(),
    };
    links.retain(|link| link.name.end > root.start);
    for segments in moved.chunks(full) {
        let (mut page, small) = (Page::default(), trailing(&links, 0));
        if small + 1 >= entries || segments.len() == full {
            for link in links.split_off(links.len() - small) {
                page.segments.extend(folder.page(link.name)?.segments);
                page.absorbed.push(link.name);
            }
        }
        page.segments.extend_from_slice(segments);
        page.earlier = links;
        let name = PageName { end: page.end(), id };
        folder.store.put(&name.key(folder.keys), page.encode(), Precondition::None)?;
        links = links_after(name, page, entries);
        let added = PagedSegments::of(name, segments);
        root.paged = Some(root.paged.map_or(added, |before| PagedSegments {
            oldest: before.oldest,
            bytes: before.bytes + added.bytes,
            largest_timestamp: before.largest_timestamp.max(added.largest_timestamp),
            ..added
        }));
    }
    Ok(())
}

fn trailing(links: &[PageLink], level: u8) -> usize {
    links.iter().rev().take_while(|link| link.level == level).count()
}

/// The links of the page that follows `page`. Like the digits of a counter, `entries` links of one
/// level become one of the next, so their number grows with the logarithm of the pages.
fn links_after(name: PageName, page: Page, entries: usize) -> Vec<PageLink> {
    let Page { earlier: mut links, segments, absorbed } = page;
    let mut level = u8::from(!absorbed.is_empty() || segments.len() >= entries * entries);
    let mut largest_timestamp = latest(segments.iter().map(|it| it.largest_timestamp));
    while level > 0 && trailing(&links, level) + 1 >= entries {
        let merged = links.drain(links.len() + 1 - entries..).map(|it| it.largest_timestamp);
        (level, largest_timestamp) =
            (level.saturating_add(1), largest_timestamp.max(latest(merged)));
    }
    links.push(PageLink { name, largest_timestamp, level });
    links
}

impl Expiry {
    fn apply(
        mut self,
        folder: PageFolder<'_>,
        root: &mut Manifest,
        paged: PagedSegments,
    ) -> Result<PageRelease, PageError> {
        let (before, mut bytes) = (root.start, paged.bytes);
        let mut start = self.wanted_start.min(paged.newest.end).max(before);
        let mut walk = folder.walk(&paged, SegmentSeek::after(before));
        root.paged = loop {
            let Some(oldest) = walk.next_segment()? else { break None };
            if !self.retention.expires(&oldest) && oldest.end_offset > start {
                let largest_timestamp = oldest.largest_timestamp.max(walk.largest_ahead());
                break Some(PagedSegments { oldest, bytes, largest_timestamp, ..paged });
            }
            (start, bytes) = (start.max(oldest.end_offset), bytes.saturating_sub(oldest.bytes));
        };
        root.raise_start(start);
        Ok(PageRelease { paged, offsets: before..start })
    }
}

/// The segments and pages that a write has dropped. It stands for their names, which may be many.
#[derive(Debug)]
pub(in crate::tier) struct PageRelease {
    pub(in crate::tier) paged: PagedSegments,
    /// From the log start before the write to the one after it.
    pub(in crate::tier) offsets: Range<Offset>,
}

impl PageRelease {
    pub(super) fn run(
        &self,
        folder: PageFolder<'_>,
        kept: &BTreeSet<SegmentName>,
    ) -> Result<(), PageError> {
        let (Range { start, end }, mut keys) = (self.offsets.clone(), Vec::new());
        let mut walk = folder.walk(&self.paged, SegmentSeek::after(start));
        while let Some(segment) = walk.next_segment()?.filter(|it| it.end_offset <= end) {
            if !kept.contains(&segment.name) {
                keys.extend(folder.keys.segment(segment.name));
            }
            if keys.len() >= DELETIONS_MAX {
                folder.store.delete(&core::mem::take(&mut keys))?;
            }
        }
        keys.extend(walk.pages_until(end).iter().map(|name| name.key(folder.keys)));
        Ok(keys.chunks(DELETIONS_MAX).try_for_each(|keys| folder.store.delete(keys))?)
    }
}
