//! The log's side of tiered storage: the segments to upload, their indexes, and a view through which
//! the reads of a local log work on an uploaded segment.

use core::any::Any;
use core::time::Duration;
use std::sync::Arc;

use super::indexer::SegmentIndexer;
use super::{
    AbortedTransaction, Log, LogDirectory, LogSettings, OffsetIndex, SealedSegment, TimeIndex,
};
use crate::io::{FileHandle, FileName, OpenFile};
use crate::record::BatchHeader;
use crate::types::{Offset, Position, Uuid};

/// Bytes between two index entries of an uploaded segment. Its indexes are downloaded whole, so they
/// are sparser than local ones.
pub const REMOTE_INDEX_INTERVAL_BYTES: u64 = 16 << 10;

/// Builds the indexes of a segment while it is uploaded.
#[derive(Debug, Default)]
pub struct RemoteIndexer(SegmentIndexer);

impl RemoteIndexer {
    pub fn add(&mut self, header: &BatchHeader, base: Offset) {
        let settings = LogSettings {
            segment_bytes: u64::MAX,
            segment_age_max: Duration::MAX,
            index_interval_bytes: REMOTE_INDEX_INTERVAL_BYTES,
            index_bytes_max: u64::MAX,
        };
        self.0.add(header, base, &settings);
    }

    /// The offset index and the time index.
    pub fn finish(self, base: Offset, end: Offset, size: Position) -> [Vec<u8>; 2] {
        self.0.finish(base, end, size).1
    }
}

/// Stands for an object in the ranges that reads of a view return.
#[derive(Debug)]
struct RemoteFile;

impl OpenFile for RemoteFile {
    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl Log {
    /// A log of one uploaded segment. Its reads ask only for [`Load::Bytes`](super::Load::Bytes), and
    /// their file ranges are ranges of the object.
    pub fn remote_view(
        mut segment: SealedSegment,
        [offsets, times]: [&[u8]; 2],
        aborted: Vec<AbortedTransaction>,
    ) -> Self {
        let SealedSegment { base_offset, end_offset, size, .. } = segment;
        let times = TimeIndex::parse(times, base_offset, end_offset);
        segment.offsets =
            Some(Arc::new(OffsetIndex::parse(offsets, base_offset, size, end_offset)));
        segment.largest = Some(times.last(base_offset));
        (segment.times, segment.aborted) = (Some(Arc::new(times)), Some(aborted));
        segment.file = Some(FileHandle::new(RemoteFile));
        let nowhere = LogDirectory { index: 0, id: Uuid::ZERO, path: FileName::new("") };
        Self { end_offset, sealed: [segment].into(), ..Self::new(&nowhere, "", Vec::new()) }
    }

    /// Sets the offset below which searches of a view find no records.
    pub fn set_view_start(&mut self, start: Offset) {
        self.start_offset = start.min(self.end_offset);
    }

    /// The first sealed segment that ends after `offset`.
    pub fn sealed_after(&self, offset: Offset) -> Option<&SealedSegment> {
        self.sealed.get(self.sealed.partition_point(|segment| segment.end_offset <= offset))
    }

    /// Total size of the segments that begin at or after `offset`.
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let sealed = self.sealed.iter().map(|segment| (segment.base_offset, segment.size));
        let sealing = self.sealing.iter().map(|segment| (segment.base(), segment.size));
        let active = self.active.iter().map(|active| (active.base(), active.size));
        sealed.chain(sealing).chain(active).filter(|it| it.0 >= offset).map(|it| it.1.get()).sum()
    }
}
