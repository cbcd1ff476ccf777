//! The `.meta` object of an uploaded segment: all that is needed to read it, or to continue after it.

use flatbuffers::FlatBufferBuilder;

use super::envelope::{self, DAMAGED};
use super::manifest::{NUMBERS_BELOW, SEGMENT_BYTES_BELOW, decode_epochs, encode_epochs};
use super::{BucketDone, BucketResult, RemoteSegment, SegmentName};
use crate::formats::tier as format;
use crate::log::{AbortedTransaction, LeaderEpochs};
use crate::types::{Offset, Timestamp};

const MAGIC: u64 = u64::from_le_bytes(*b"MILLMETA");
/// An entry of the time index is a timestamp and a relative offset.
const TIME_ENTRY_BYTES: usize = 12;
const OFFSET_ENTRY_BYTES: usize = 8;
/// The size of the pieces in which a segment is checked, downloaded and cached. A read downloads
/// less than one of them in vain at each of its ends.
pub const CHUNK_BYTES: u32 = 1 << 20;
/// Each segment records its own size of chunks. Every release reads sizes up to this one.
const CHUNK_BYTES_MAX: u32 = 4 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentMeta {
    pub base_offset: Offset,
    /// The offset after the last batch.
    pub end_offset: Offset,
    pub bytes: u64,
    pub chunk_bytes: u32,
    pub chunk_crcs: Vec<u32>,
    /// The offset index and the time index.
    pub indexes: [Vec<u8>; 2],
    /// All aborted transactions with records in the segment.
    pub aborted: Vec<AbortedTransaction>,
    /// The producers at `end_offset`; empty if they are not known.
    pub producer_snapshot: Vec<u8>,
    /// The epochs of the records; empty before format 16.
    pub epochs: LeaderEpochs,
}

impl SegmentMeta {
    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let aborted = AbortedTransaction::encode_index(&self.aborted);
        let [offset_index, time_index, transaction_index, producer_snapshot] =
            [&self.indexes[0], &self.indexes[1], &aborted, &self.producer_snapshot]
                .map(|bytes| Some(builder.create_vector(bytes)));
        let arguments = format::SegmentMetaArgs {
            base_offset: self.base_offset.get(),
            end_offset: self.end_offset.get(),
            bytes: self.bytes,
            chunk_bytes: self.chunk_bytes,
            chunk_crcs: Some(builder.create_vector(&self.chunk_crcs)),
            offset_index,
            time_index,
            transaction_index,
            producer_snapshot,
            epochs: Some(builder.create_vector(&encode_epochs(&self.epochs))),
        };
        let table = format::SegmentMeta::create(&mut builder, &arguments);
        builder.finish(table, None);
        envelope::seal(MAGIC, builder.finished_data())
    }

    /// Decodes the metadata of `segment`.
    ///
    /// # Errors
    ///
    /// The object is damaged, is another segment's, or has an unknown version. The text continues a
    /// sentence about it.
    pub fn decode(bytes: &[u8], segment: &RemoteSegment) -> Result<Self, String> {
        let body = envelope::open(MAGIC, bytes)?;
        let table = flatbuffers::root::<format::SegmentMeta<'_>>(body).map_err(|_| DAMAGED)?;
        let [offsets, times, aborted, producer_snapshot] = [
            table.offset_index(),
            table.time_index(),
            table.transaction_index(),
            table.producer_snapshot(),
        ]
        .map(|bytes| bytes.map(|it| it.bytes().to_vec()).unwrap_or_default());
        let meta = Self {
            base_offset: Offset::new(table.base_offset()),
            end_offset: Offset::new(table.end_offset()),
            bytes: table.bytes(),
            chunk_bytes: table.chunk_bytes(),
            chunk_crcs: table.chunk_crcs().into_iter().flatten().collect(),
            indexes: [offsets, times],
            aborted: AbortedTransaction::parse_index(&aborted).ok_or(DAMAGED)?,
            producer_snapshot,
            epochs: decode_epochs(table.epochs().into_iter().flatten()),
        };
        let fits = (meta.base_offset, meta.bytes) == (segment.name.base_offset, segment.bytes)
            && (segment.end_offset.get()..NUMBERS_BELOW as i64).contains(&meta.end_offset.get())
            && (1..=CHUNK_BYTES_MAX).contains(&meta.chunk_bytes)
            && meta.chunk_crcs.len() as u64 == meta.bytes.div_ceil(meta.chunk_bytes.into());
        if fits { Ok(meta) } else { Err(DAMAGED.to_owned()) }
    }

    /// Keeps evenly spaced entries of the indexes, and the last of each. Returns their distance.
    pub(super) fn thin(&mut self, entries_max: usize) -> usize {
        let stride = self.indexes[0].len().div_ceil(OFFSET_ENTRY_BYTES * entries_max).max(1);
        for (index, bytes) in self.indexes.iter_mut().zip([OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES]) {
            let step = index.len().div_ceil(bytes * entries_max).max(1);
            *index =
                index.chunks_exact(bytes).rev().step_by(step).rev().flatten().copied().collect();
        }
        stride
    }

    /// Rebuilds the manifest's entry for a segment from its metadata. The first entry of the time
    /// index stands in for the first timestamp, which only estimates use.
    pub(super) fn describe(
        bytes: &[u8],
        name: SegmentName,
        now: Timestamp,
    ) -> Option<(RemoteSegment, LeaderEpochs)> {
        let body = envelope::open(MAGIC, bytes).ok()?;
        let table = flatbuffers::root::<format::SegmentMeta<'_>>(body).ok()?;
        let (entries, _) = table.time_index()?.bytes().as_chunks::<TIME_ENTRY_BYTES>();
        let [first_timestamp, largest_timestamp] = [entries.first(), entries.last()].map(|entry| {
            let millis = entry.and_then(|it| it.first_chunk().copied()).map(i64::from_be_bytes);
            millis.map_or(Timestamp::NONE, Timestamp::new)
        });
        let segment = RemoteSegment {
            name,
            end_offset: Offset::new(table.end_offset()),
            bytes: table.bytes(),
            first_timestamp,
            largest_timestamp,
            uploaded_at: now,
        };
        let fits = name.base_offset < segment.end_offset && segment.bytes < SEGMENT_BYTES_BELOW;
        fits.then_some(())?;
        Some((segment, Self::decode(bytes, &segment).ok()?.epochs))
    }

    /// Decodes the result of reading the object `key`.
    ///
    /// # Errors
    ///
    /// The store has failed, or the object is missing or damaged.
    pub fn of_result(
        result: BucketResult,
        key: &str,
        segment: &RemoteSegment,
    ) -> Result<Self, String> {
        match result.map_err(|error| error.to_string())? {
            BucketDone::Object(Some((bytes, _))) => {
                Self::decode(&bytes, segment).map_err(|what| format!("the object {key} {what}"))
            }
            _ => Err(format!("the object {key} is missing")),
        }
    }
}
