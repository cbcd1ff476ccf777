//! Finds and reads the segments in one of Kafka's partition directories.

use std::collections::{BTreeMap, BTreeSet};

use crate::disk::Change;
use crate::io::{EntryKind, FileName};
use crate::log::{FileKind, OffsetIndex, file_name, parse_file_name};
use crate::record::{Batch, BatchHeader, Batches, BatchesEnd, HEADER_BYTES, HeaderError};
use crate::types::{Offset, Position};
use crate::{Disk, Obstacle};

const WINDOW_BYTES: usize = 1 << 20;
/// The bytes of a message of format 0 or 1 from its magic byte on. They are all zero if a power cut
/// has torn a batch of today's format after its length.
const OLD_MESSAGE_START: core::ops::Range<usize> = 16..26;

#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub(super) base: Offset,
    pub(super) bytes: u64,
    /// The log file's path before any change. It may end in `.swap`.
    pub(super) path: FileName,
}

/// Why a walk through a segment has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WalkEnd {
    Whole,
    OldFormat(u8),
    /// The next bytes are torn or damaged.
    Invalid,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Walked {
    /// The end of the last valid batch.
    pub(super) position: u64,
    pub(super) next_offset: Offset,
    pub(super) end: WalkEnd,
}

/// A partition's files as they will be once an interrupted compaction is finished.
#[derive(Debug)]
pub(super) struct PartitionFiles {
    pub(super) directory: FileName,
    pub(super) names: BTreeSet<String>,
    pub(super) segments: Vec<Segment>,
    /// The offsets of the producer snapshots, ascending.
    pub(super) snapshots: Vec<Offset>,
    /// The offset from which `.swap` files are incomplete.
    unfinished: Option<Offset>,
    /// The segments that have abort markers, but no usable transaction index.
    pub(super) with_lost_aborts: Vec<Offset>,
    /// The changes that finish the compaction.
    pub(super) changes: Vec<Change>,
}

impl PartitionFiles {
    pub(super) fn read(disk: Disk<'_>, directory: &FileName) -> Result<Self, Obstacle> {
        let entries = disk.list(directory)?;
        let with_suffix = |suffix: &'static str| {
            entries.iter().filter_map(move |entry| {
                let (base, kind) = parse_file_name(entry.name.strip_suffix(suffix)?)?;
                (base.get() < 1 << 62).then_some((base, kind, entry))
            })
        };
        // Recovery would pass over a link.
        if let Some((.., link)) = with_suffix("").find(|it| it.2.kind != EntryKind::File) {
            let problem = format!("{} is not a regular file", directory.join(&link.name));
            return Err(Obstacle::directory(problem, "put the file itself in its place"));
        }
        let logs = |suffix| {
            with_suffix(suffix).filter(|it| it.1 == FileKind::Log).map(|(base, _, entry)| {
                (base, Segment { base, bytes: entry.len, path: directory.join(&entry.name) })
            })
        };
        let mut segments: BTreeMap<Offset, Segment> = BTreeMap::new();
        segments.extend(logs(""));
        // As in Kafka's `LogLoader`: a `.swap` file is complete unless a `.cleaned` file precedes it.
        let unfinished = with_suffix(".cleaned").map(|it| it.0).min();
        let is_complete = |base: Offset| unfinished.is_none_or(|first| base < first);
        let remove = |name: &str| Change::Remove(directory.join(name));
        let incomplete = with_suffix(".swap").filter(|it| !is_complete(it.0));
        let mut steps: Vec<Vec<Change>> = vec![incomplete.map(|it| remove(&it.2.name)).collect()];
        let mut removals: Vec<_> = with_suffix(".cleaned").map(|it| remove(&it.2.name)).collect();
        for (base, swap) in logs(".swap").filter(|it| is_complete(it.0)) {
            let walked = swap.walk(disk, 0, |_| {})?;
            if walked.end == WalkEnd::Invalid {
                return Err(super::replica::damaged(&swap, walked.position));
            }
            let replaced = base..walked.next_offset.max(base.plus(1));
            segments.retain(|base, _| !replaced.contains(base));
            segments.insert(base, swap);
            let old = with_suffix("").filter(|(base, kind, _)| {
                replaced.contains(base) && *kind != FileKind::ProducerSnapshot
            });
            removals.extend(old.map(|it| remove(&it.2.name)));
        }
        steps.push(removals);
        // The log files go first: as long as one has its `.swap` name, a repeated import removes
        // the indexes of its offsets.
        for is_log in [true, false] {
            let swaps = with_suffix(".swap")
                .filter(|(base, kind, _)| is_complete(*base) && (*kind == FileKind::Log) == is_log);
            let renames = swaps.map(|(base, kind, entry)| {
                Change::Rename(directory.join(&entry.name), directory.join(&file_name(base, kind)))
            });
            steps.push(renames.collect());
        }
        steps.retain(|step| !step.is_empty());
        steps.iter_mut().for_each(|step| step.push(Change::SyncDirectory(directory.clone())));
        let snapshots = with_suffix("").filter(|it| it.1 == FileKind::ProducerSnapshot);
        let mut names = BTreeSet::new();
        names.extend(entries.iter().map(|entry| entry.name.clone()));
        Ok(Self {
            directory: directory.clone(),
            names,
            segments: segments.into_values().collect(),
            snapshots: snapshots.map(|it| it.0).collect(),
            unfinished,
            with_lost_aborts: Vec::new(),
            changes: steps.concat(),
        })
    }

    pub(super) fn path(&self, base: Offset, kind: FileKind) -> FileName {
        self.directory.join(&file_name(base, kind))
    }

    /// The present path of the file that will be this index of the segment; `None` if it is missing.
    pub(super) fn index_of(&self, segment: &Segment, kind: FileKind) -> Option<FileName> {
        let name = file_name(segment.base, kind);
        let is_complete = self.unfinished.is_none_or(|first| segment.base < first);
        let swap = is_complete.then(|| format!("{name}.swap"));
        let plain = (!segment.path.ends_with(".swap")).then_some(name);
        let found = swap.into_iter().chain(plain).find(|name| self.names.contains(name))?;
        Some(self.directory.join(&found))
    }

    /// Whether an index is missing that the segment must have. A missing transaction index then
    /// proves nothing about aborted transactions.
    pub(super) fn lacks_index(&self, segment: &Segment) -> bool {
        let kinds = [FileKind::OffsetIndex, FileKind::TimeIndex];
        let lacks_one = kinds.into_iter().any(|kind| self.index_of(segment, kind).is_none());
        (segment.bytes > 0 && lacks_one) || self.with_lost_aborts.contains(&segment.base)
    }

    /// The index of the last segment that begins at or before `offset`, or else 0.
    pub(super) fn floor(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }

    /// Walks the batches from the last entry of the segment's offset index. Returns `None` if the
    /// index does not fit the segment, or if the segment does not end with a valid batch.
    pub(super) fn walk_tail(
        &self,
        disk: Disk<'_>,
        segment: &Segment,
        mut visit: impl FnMut(&BatchHeader),
    ) -> Result<Option<Walked>, Obstacle> {
        let (base, size, any) = (segment.base, Position::new(segment.bytes), Offset::new(i64::MAX));
        let index = disk.read_file(&self.path(base, FileKind::OffsetIndex))?.unwrap_or_default();
        let (position, mut named) = OffsetIndex::parse(&index, base, size, any).floor(base, any);
        let walked = segment.walk(disk, position.get(), |batch| {
            named.take_if(|offset| *offset == batch.header().last_offset());
            visit(batch.header());
        })?;
        Ok((walked.end == WalkEnd::Whole && named.is_none()).then_some(walked))
    }
}

impl Segment {
    /// Reads only the header of the first batch.
    pub(super) fn first_header(
        &self,
        disk: Disk<'_>,
    ) -> Result<Result<BatchHeader, WalkEnd>, Obstacle> {
        let file = disk.open(&self.path)?;
        if file.len == 0 {
            return Ok(Err(WalkEnd::Whole));
        }
        let bytes = disk.read(&file, 0, HEADER_BYTES)?;
        Ok(BatchHeader::decode(&bytes).map_err(|error| match error {
            HeaderError::OldFormat(format) => old_format(format, &bytes),
            _ => WalkEnd::Invalid,
        }))
    }

    /// Calls `visit` for each batch from `position` on, up to the first one that is not valid.
    pub(super) fn walk(
        &self,
        disk: Disk<'_>,
        position: u64,
        mut visit: impl FnMut(&Batch<'_>),
    ) -> Result<Walked, Obstacle> {
        let file = disk.open(&self.path)?;
        let mut walked = Walked { position, next_offset: self.base, end: WalkEnd::Invalid };
        let mut window = WINDOW_BYTES;
        while walked.position < file.len {
            let bytes = disk.read(&file, walked.position, window)?;
            let mut batches = Batches::new(&bytes);
            for batch in batches.by_ref() {
                if !self.may_follow(&walked, batch.header()) || !batch.checksum_holds() {
                    return Ok(walked);
                }
                visit(&batch);
                walked.position += batch.bytes().len() as u64;
                walked.next_offset = batch.header().next_offset();
            }
            if batches.position() > 0 {
                window = WINDOW_BYTES;
                continue;
            }
            // The checksum is unknown until the batch is read, so a plausible header must justify
            // the memory.
            let is_plausible = BatchHeader::decode(&bytes).is_ok_and(|it| {
                self.may_follow(&walked, &it)
                    && it.total_bytes() as u64 <= file.len - walked.position
            });
            match batches.end() {
                Some(BatchesEnd::Partial { bytes_needed })
                    if is_plausible && bytes_needed > window =>
                {
                    window = bytes_needed;
                }
                Some(BatchesEnd::OldFormat(format)) => {
                    return Ok(Walked { end: old_format(format, &bytes), ..walked });
                }
                _ => return Ok(walked),
            }
        }
        Ok(Walked { end: WalkEnd::Whole, ..walked })
    }

    /// Checks the offsets, which the checksum does not cover, and that the indexes can hold them.
    fn may_follow(&self, walked: &Walked, header: &BatchHeader) -> bool {
        let offsets = walked.next_offset..=self.base.plus(i64::from(i32::MAX));
        offsets.contains(&header.base_offset)
            && header.last_offset_delta >= 0
            && offsets.contains(&header.last_offset())
            && walked.position <= i32::MAX as u64
    }
}

fn old_format(format: u8, bytes: &[u8]) -> WalkEnd {
    let is_message = bytes.get(OLD_MESSAGE_START).is_some_and(|it| it.iter().any(|it| *it != 0));
    if is_message { WalkEnd::OldFormat(format) } else { WalkEnd::Invalid }
}
