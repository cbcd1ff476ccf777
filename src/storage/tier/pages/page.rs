//! The names and the format of pages.

use core::fmt;

use flatbuffers::FlatBufferBuilder;

use crate::formats::tier as format;
use crate::tier::envelope::{self, DAMAGED};
use crate::tier::manifest::{PAGED_VERSION, decode_segment, encode_segment};
use crate::tier::{PartitionKeys, RemoteSegment};
use crate::types::{Offset, Timestamp};

const MAGIC: u64 = u64::from_le_bytes(*b"MILLPAGE");

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PageName {
    /// The end offset of its last segment.
    pub end: Offset,
    /// Random, so that no two attempts to write a page share a key.
    pub id: u64,
}

impl PageName {
    /// `None` if the name is not one that a leader makes.
    pub fn of_object(name: &str) -> Option<Self> {
        let (end, id) = name.strip_suffix(".page")?.split_once('-')?;
        let (end, id) = (Offset::new(end.parse().ok()?), u64::from_str_radix(id, 16).ok()?);
        Some(Self { end, id }).filter(|parsed| parsed.to_string() == name)
    }

    pub fn key(self, keys: &PartitionKeys) -> String {
        format!("{}{self}", keys.folder())
    }

    fn encode(self) -> format::PageName {
        format::PageName::new(self.end.get(), self.id)
    }

    fn decode(name: &format::PageName) -> Self {
        Self { end: Offset::new(name.end_offset()), id: name.id() }
    }
}

impl fmt::Display for PageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:016x}.page", self.end.get(), self.id)
    }
}

/// The root's summary of the segments in pages that end after the log start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PagedSegments {
    /// This page leads to all others.
    pub newest: PageName,
    /// Shows without a request whether retention has work to do.
    pub oldest: RemoteSegment,
    pub bytes: u64,
    pub largest_timestamp: Timestamp,
    /// Set if the stored manifest is still flat, and has these segments itself. Never stored.
    pub is_in_root: bool,
}

impl PagedSegments {
    /// `segments` is not empty.
    pub(super) fn of(newest: PageName, segments: &[RemoteSegment]) -> Self {
        Self {
            newest,
            oldest: segments[0],
            bytes: segments.iter().map(|it| it.bytes).sum(),
            largest_timestamp: latest(segments.iter().map(|it| it.largest_timestamp)),
            is_in_root: false,
        }
    }

    pub(in crate::tier) fn encode(self) -> format::PagedSegments {
        assert!(!self.is_in_root, "a folded manifest is made whole before it is written");
        let (newest, oldest) = (self.newest.encode(), encode_segment(&self.oldest));
        format::PagedSegments::new(&newest, &oldest, self.bytes, self.largest_timestamp.get())
    }

    pub(in crate::tier) fn decode(paged: &format::PagedSegments) -> Self {
        Self {
            newest: PageName::decode(paged.newest()),
            oldest: decode_segment(paged.oldest()),
            bytes: paged.bytes(),
            largest_timestamp: Timestamp::new(paged.largest_timestamp()),
            is_in_root: false,
        }
    }
}

pub(super) fn latest(timestamps: impl Iterator<Item = Timestamp>) -> Timestamp {
    timestamps.max().unwrap_or(Timestamp::NONE)
}

/// Stands for the segments between the previous link's end and its own. They are in the named page,
/// or in pages to which that one links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PageLink {
    pub(super) name: PageName,
    pub(super) largest_timestamp: Timestamp,
    /// 0 for a small page, 1 for a full one. Merged links get the next level.
    pub(super) level: u8,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Ascending. Together they stand for all segments before this page's own.
    pub(super) earlier: Vec<PageLink>,
    /// Ascending, and not empty.
    pub(super) segments: Vec<RemoteSegment>,
    /// The small pages whose segments this one repeats. They stay as long as it does, because
    /// earlier versions of the root name them.
    pub(super) absorbed: Vec<PageName>,
}

impl Page {
    /// A page without links.
    pub fn of(segments: Vec<RemoteSegment>) -> Self {
        Self { segments, ..Self::default() }
    }

    pub(super) fn end(&self) -> Offset {
        self.segments.last().map_or(Offset::ZERO, |it| it.end_offset)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let earlier = self.earlier.iter().map(|PageLink { name, largest_timestamp, level }| {
            format::PageLink::new(name.end.get(), name.id, largest_timestamp.get(), *level)
        });
        let absorbed = self.absorbed.iter().map(|it| it.encode());
        let segments = self.segments.iter().map(encode_segment);
        let arguments = format::PageArgs {
            earlier: Some(builder.create_vector_from_iter(earlier)),
            segments: Some(builder.create_vector_from_iter(segments)),
            absorbed: Some(builder.create_vector_from_iter(absorbed)),
        };
        let table = format::Page::create(&mut builder, &arguments);
        builder.finish(table, None);
        envelope::seal_as(PAGED_VERSION, MAGIC, builder.finished_data())
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = envelope::open(MAGIC, bytes)?;
        let table = flatbuffers::root::<format::Page<'_>>(body).map_err(|_| DAMAGED)?;
        let link = |it: &format::PageLink| PageLink {
            name: PageName { end: Offset::new(it.end_offset()), id: it.id() },
            largest_timestamp: Timestamp::new(it.largest_timestamp()),
            level: it.level(),
        };
        let page = Self {
            earlier: table.earlier().into_iter().flatten().map(link).collect(),
            segments: table.segments().into_iter().flatten().map(decode_segment).collect(),
            absorbed: table.absorbed().into_iter().flatten().map(PageName::decode).collect(),
        };
        if page.is_possible() { Ok(page) } else { Err(DAMAGED.to_owned()) }
    }

    /// Links lead only to lower offsets, so every walk ends.
    fn is_possible(&self) -> bool {
        let linked = self.earlier.iter().map(|it| it.name.end);
        !self.segments.is_empty()
            && self.segments.iter().all(RemoteSegment::is_possible)
            && self.absorbed.iter().all(|it| it.end < self.end())
            && linked.chain(self.segments.iter().map(|it| it.end_offset)).is_sorted_by(|a, b| a < b)
    }
}
