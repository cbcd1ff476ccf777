//! Copies a sealed segment to the bucket. It checks each batch and builds the indexes on the way, so
//! it trusts no local file. It blocks, and runs on a thread of the driver.

use core::ops::Range;

use super::meta::CHUNK_BYTES;
use super::segment_walk::SegmentWalk;
use super::{
    BucketError, ObjectStore, ObjectWriter, PartitionKeys, Precondition, RemoteSegment,
    SegmentMeta, SegmentName,
};
use crate::io::FileName;
use crate::log::{AbortedTransaction, LeaderEpochs, RemoteIndexer};
use crate::record::{Batch, BatchHeader, BatchTime, Crc32c, SECTION_BYTES_MAX, Skimmer};
use crate::types::{LeaderEpoch, Offset, Position, Timestamp};

#[derive(Debug)]
pub struct SegmentUpload {
    pub keys: PartitionKeys,
    pub leader_epoch: LeaderEpoch,
    pub random: u64,
    pub log_file: FileName,
    pub log_file_bytes: u64,
    /// The producers at the segment's end. The file may be missing.
    pub snapshot_file: FileName,
    /// From the manifest's end to the segment's. Replicas roll at different offsets, so the segment
    /// may begin earlier: those batches are left out.
    pub offsets: Range<Offset>,
    pub aborted: Vec<AbortedTransaction>,
    pub bytes_per_second: u64,
}

#[derive(Debug)]
pub struct UploadedSegment {
    /// The offsets that were asked for begin here.
    pub from: Offset,
    pub end: Offset,
    /// `None` if those offsets have no batches.
    pub segment: Option<RemoteSegment>,
    pub epochs: LeaderEpochs,
}

/// The local files of an upload.
#[expect(clippy::missing_errors_doc, reason = "a read fails if the disk does")]
pub trait SegmentSource {
    /// Appends exactly the bytes `range` of the log file to `out`.
    fn read(&mut self, range: Range<u64>, out: &mut Vec<u8>) -> Result<(), String>;

    fn snapshot(&mut self) -> Option<Vec<u8>>;
}

/// The object that is being written, and the facts gathered about its batches.
struct GrowingObject<'a> {
    writer: Box<dyn ObjectWriter + 'a>,
    segment: RemoteSegment,
    indexer: RemoteIndexer,
    epochs: LeaderEpochs,
    /// The last one belongs to the chunk that is being filled.
    crcs: Vec<Crc32c>,
}

impl<'a> GrowingObject<'a> {
    fn begin(
        store: &'a dyn ObjectStore,
        order: &SegmentUpload,
        first: &Batch<'_>,
    ) -> Result<Self, BucketError> {
        let base_offset = first.header().base_offset;
        let name =
            SegmentName { base_offset, leader_epoch: order.leader_epoch, random: order.random };
        let segment = RemoteSegment {
            name,
            end_offset: base_offset,
            bytes: 0,
            first_timestamp: first.header().first_timestamp(),
            largest_timestamp: Timestamp::NONE,
            uploaded_at: Timestamp::NONE,
        };
        let writer = store.create(&order.keys.segment(name)[0])?;
        let (indexer, epochs) = Default::default();
        Ok(Self { writer, segment, indexer, epochs, crcs: Vec::new() })
    }

    fn add(&mut self, batch: &Batch<'_>) -> Result<(), BucketError> {
        let (header, segment) = (&with_stated_time(batch), &mut self.segment);
        if header.time() != BatchTime::Stated {
            segment.first_timestamp = Timestamp::NONE;
        }
        self.indexer.add(header, segment.name.base_offset);
        self.epochs.assign(header.leader_epoch, header.base_offset);
        segment.end_offset = header.next_offset();
        segment.largest_timestamp = segment.largest_timestamp.max(header.max_timestamp);
        let mut rest = batch.bytes();
        while !rest.is_empty() {
            let filled = (segment.bytes % u64::from(CHUNK_BYTES)) as usize;
            self.crcs.extend((filled == 0).then(Crc32c::new));
            let (piece, later) = rest.split_at(rest.len().min(CHUNK_BYTES as usize - filled));
            self.crcs.last_mut().expect("one for each chunk begun").update(piece);
            (segment.bytes, rest) = (segment.bytes + piece.len() as u64, later);
        }
        self.writer.write(batch.bytes())
    }

    fn finish(
        self,
        store: &dyn ObjectStore,
        order: &SegmentUpload,
        producer_snapshot: Vec<u8>,
    ) -> Result<(RemoteSegment, LeaderEpochs), BucketError> {
        self.writer.finish()?;
        let RemoteSegment { name, end_offset, bytes, .. } = self.segment;
        let meta = SegmentMeta {
            base_offset: name.base_offset,
            end_offset,
            bytes,
            chunk_bytes: CHUNK_BYTES,
            chunk_crcs: self.crcs.into_iter().map(Crc32c::value).collect(),
            indexes: self.indexer.finish(name.base_offset, end_offset, Position::new(bytes)),
            aborted: order.aborted.clone(),
            producer_snapshot,
            epochs: self.epochs,
        };
        store.put(&order.keys.segment(name)[1], meta.encode(), Precondition::None)?;
        Ok((self.segment, meta.epochs))
    }
}

/// A batch's header, with the largest timestamp of its records if it understates that.
fn with_stated_time(batch: &Batch<'_>) -> BatchHeader {
    let header = *batch.header();
    if header.time() != BatchTime::Understated {
        return header;
    }
    let records = Skimmer::new(&header, batch.stored_section(), SECTION_BYTES_MAX);
    let timestamps = records.into_iter().flatten().flatten().map(|record| record.timestamp);
    BatchHeader { max_timestamp: timestamps.fold(header.max_timestamp, Ord::max), ..header }
}

/// Writes a segment's two objects.
///
/// # Errors
///
/// The segment cannot be read or is damaged, or the store fails.
pub fn upload(
    store: &dyn ObjectStore,
    source: &mut dyn SegmentSource,
    order: &SegmentUpload,
) -> Result<UploadedSegment, BucketError> {
    let mut object = None;
    let walk = SegmentWalk::new(&order.log_file, order.log_file_bytes, order.offsets.clone());
    walk.run(source, &mut |batch| match &mut object {
        None => object.insert(GrowingObject::begin(store, order, batch)?).add(batch),
        Some(object) => object.add(batch),
    })?;
    let finish =
        |it: GrowingObject<'_>| it.finish(store, order, source.snapshot().unwrap_or_default());
    let (segment, epochs) = object.map(finish).transpose()?.unzip();
    let (from, end) = (order.offsets.start, order.offsets.end);
    Ok(UploadedSegment { from, end, segment, epochs: epochs.unwrap_or_default() })
}
