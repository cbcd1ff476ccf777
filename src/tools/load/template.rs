//! Batch templates, built before the load starts. Each batch sent is a copy of a template,
//! truncated to the needed number of records and patched with their due times and keys. That costs
//! a few nanoseconds per record and one checksum per batch.

use core::iter::Peekable;
use core::num::NonZeroU32;

use super::keys::{KEY_BYTES, key_bytes};
use super::payload::{Payload, PayloadWriter};
use super::sizes::Sizes;
use crate::prng::Prng;
use crate::record::{
    Attributes, Batch, BatchBuilder, BatchHeader, BatchOptions, Codec, Compression, HEADER_BYTES,
    Header, NewRecord, Producer, compress, seal,
};
use crate::types::{Instant, LeaderEpoch, Offset, Timestamp};

/// Size of the due time stored at the start of a value.
pub(super) const STAMP_BYTES: usize = 8;

/// The parameters from which templates are built.
#[derive(Clone, PartialEq, Debug)]
pub struct RecordShape {
    /// Size distribution of the values.
    pub sizes: Sizes,
    pub payload: Payload,
    /// Whether records have keys.
    pub keyed: bool,
    /// At least [`KEY_BYTES`]. A longer key is padded.
    pub key_bytes: usize,
    pub headers: Vec<(String, String)>,
    /// Maximum batch size. A batch always holds at least one record.
    pub batch_bytes: usize,
    pub compression: Compression,
}

impl Default for RecordShape {
    fn default() -> Self {
        Self {
            sizes: Sizes::Fixed(1 << 10),
            payload: Payload::Random(1.0),
            keyed: false,
            key_bytes: KEY_BYTES,
            headers: Vec::new(),
            batch_bytes: 16 << 10,
            compression: Compression::default(),
        }
    }
}

impl RecordShape {
    /// Returns the average size of a record's key and value.
    pub fn record_bytes(&self) -> f64 {
        self.sizes.mean() + if self.keyed { self.key_bytes as f64 } else { 0.0 }
    }

    /// The room that a record needs beside its value: key, headers, lengths and deltas.
    pub(super) fn overhead_bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len() + 6);
        self.key_bytes + 16 + headers.sum::<usize>()
    }
}

/// A prebuilt batch with placeholders for due times and keys.
#[derive(Clone, Debug)]
pub(super) struct Template {
    /// The uncompressed batch: space for the header, followed by the records.
    bytes: Vec<u8>,
    records: Vec<Place>,
    compression: Compression,
    /// The full batch with its records compressed, or empty without compression.
    compressed: Vec<u8>,
    pub(super) is_transactional: bool,
}

/// The byte positions of one record's parts within the batch.
#[derive(Clone, Copy, Debug)]
struct Place {
    key_at: Option<NonZeroU32>,
    /// Position of the due time, or `None` if the value is too small to hold it.
    stamp_at: Option<NonZeroU32>,
    /// Position of the key's length. The bytes from here on do not depend on the record's offset.
    body_at: u32,
    end: u32,
    /// Cumulative bytes of keys and values, up to and including this record.
    payload_end: u32,
}

/// A record to be sent: its due time and its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Due {
    pub(super) at: Instant,
    pub(super) key: u32,
}

impl Template {
    /// Takes as many of `sizes` as fit into a batch.
    pub(super) fn new(
        shape: &RecordShape,
        sizes: &mut Peekable<impl Iterator<Item = usize>>,
        values: &mut PayloadWriter,
        prng: &mut Prng,
    ) -> Self {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let mut ends = Vec::new();
        let key = vec![b'0'; shape.key_bytes];
        let headers =
            Vec::from_iter(shape.headers.iter().map(|(name, value)| Header {
                key: name.as_bytes(),
                value: Some(value.as_bytes()),
            }));
        let room = shape.batch_bytes.saturating_sub(shape.overhead_bytes());
        while let Some(size) =
            sizes.next_if(|it| ends.is_empty() || builder.total_bytes() + it <= room)
        {
            let value = values.value(size, prng);
            let key = shape.keyed.then_some(&key[..]);
            let timestamp = Timestamp::new(0);
            let record = NewRecord { timestamp, key, value: Some(&value), headers: &headers };
            builder.append(&record).expect("sizes are far below a batch's limit");
            ends.push(builder.total_bytes() as u32);
        }
        let mut bytes = Vec::new();
        builder.finish(&mut bytes).expect("sizes are far below a batch's limit");
        let records = places(&bytes, &ends);
        let mut compressed = Vec::new();
        if shape.compression.codec() != Codec::None {
            compress_section(shape.compression, &bytes, &mut compressed);
        }
        Self { bytes, records, compression: shape.compression, compressed, is_transactional: false }
    }

    /// Returns the number of records.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the total size of the keys and values of the first `count` records.
    pub(super) fn payload_bytes(&self, count: usize) -> u64 {
        count.checked_sub(1).map_or(0, |last| u64::from(self.records[last].payload_end))
    }

    /// Writes a batch with the due times and keys of `records` to `out`. There must be no more
    /// records than the template has.
    ///
    /// `held` is the number of this template's records that `out` already contains. If that is
    /// enough, `out` is patched in place instead of being copied again. Returns the `held` value
    /// for the next call, or `None` if the batch is compressed.
    ///
    /// For compressed batches, consumers take the due time from the header's millisecond timestamp.
    pub(super) fn write(
        &self,
        records: impl ExactSizeIterator<Item = Due> + Clone,
        producer: Producer,
        held: usize,
        out: &mut Vec<u8>,
    ) -> Option<usize> {
        let count = records.len();
        let is_plain = self.compression.codec() == Codec::None;
        let keyed = self.records[0].key_at.is_some();
        if !is_plain && count == self.len() && !keyed {
            out.clear();
            out.extend_from_slice(&self.compressed);
            self.write_header(records, producer, out);
            return None;
        }
        let end = self.records[count - 1].end as usize;
        if held < count {
            out.clear();
            out.extend_from_slice(&self.bytes[..end]);
        }
        out.truncate(end);
        for (record, place) in records.clone().zip(&self.records) {
            place.patch(record, 0, out);
        }
        self.finish(records, producer, out);
        is_plain.then_some(count)
    }

    /// Returns the size of a record at any offset of a batch.
    pub(super) fn encoded_bytes_max(&self, record: usize) -> usize {
        let body = (self.records[record].end - self.records[record].body_at) as usize;
        body + 6 + varint(body + 6).count()
    }

    /// Appends one record to another batch, at the offset `delta`. Returns the size of its key and
    /// value.
    pub(super) fn append(&self, record: usize, delta: usize, due: Due, out: &mut Vec<u8>) -> u64 {
        let place = &self.records[record];
        let body = &self.bytes[place.body_at as usize..place.end as usize];
        // The zeros are the attributes and the timestamp's delta.
        out.extend(
            varint(2 + varint(delta).count() + body.len()).chain([0, 0]).chain(varint(delta)),
        );
        let at = out.len();
        out.extend_from_slice(body);
        place.patch(due, place.body_at, &mut out[at..]);
        self.payload_bytes(record + 1) - self.payload_bytes(record)
    }

    /// Compresses the records in `out`, and writes the header before them.
    pub(super) fn finish(
        &self,
        records: impl ExactSizeIterator<Item = Due>,
        producer: Producer,
        out: &mut Vec<u8>,
    ) {
        if self.compression.codec() != Codec::None {
            let plain = core::mem::take(out);
            compress_section(self.compression, &plain, out);
        }
        self.write_header(records, producer, out);
    }

    fn write_header(
        &self,
        mut records: impl ExactSizeIterator<Item = Due>,
        producer: Producer,
        out: &mut [u8],
    ) {
        let count = records.len();
        let first = records.next().map_or(Instant::new(0), |record| record.at);
        let timestamp = Timestamp::new((first.get() / 1_000_000) as i64);
        let header = BatchHeader {
            base_offset: Offset::ZERO,
            batch_length: 0,
            leader_epoch: LeaderEpoch::UNKNOWN,
            crc: 0,
            attributes: Attributes::default()
                .with_codec(self.compression.codec())
                .with_transactional(self.is_transactional),
            last_offset_delta: count as i32 - 1,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: producer.base_sequence,
            record_count: count as i32,
        };
        seal(header, out);
    }
}

impl Place {
    /// Writes a record's key and due time. `out` begins at the position `from` of the template.
    #[inline]
    fn patch(&self, record: Due, from: u32, out: &mut [u8]) {
        if let Some(at) = self.key_at {
            out[(at.get() - from) as usize..][..KEY_BYTES].copy_from_slice(&key_bytes(record.key));
        }
        if let Some(at) = self.stamp_at {
            let stamp = record.at.get().to_be_bytes();
            out[(at.get() - from) as usize..][..STAMP_BYTES].copy_from_slice(&stamp);
        }
    }
}

/// The bytes of a number in the zigzag encoding of records.
fn varint(number: usize) -> impl Iterator<Item = u8> {
    let rests =
        core::iter::successors(Some(number << 1), |rest| (*rest > 0x7f).then_some(rest >> 7));
    rests.map(|rest| if rest > 0x7f { rest as u8 | 0x80 } else { rest as u8 })
}

/// Appends a copy of `batch` with its records compressed.
fn compress_section(compression: Compression, batch: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&batch[..HEADER_BYTES]);
    compress(compression, &batch[HEADER_BYTES..], out);
}

fn places(bytes: &[u8], ends: &[u32]) -> Vec<Place> {
    let batch = Batch::first(bytes).expect("built here");
    let mut scratch = Vec::new();
    let records = batch.records(usize::MAX, &mut scratch).expect("not compressed");
    let (mut payload_end, mut start) = (0, HEADER_BYTES as u32);
    let at = |part: &[u8]| NonZeroU32::new((part.as_ptr().addr() - bytes.as_ptr().addr()) as u32);
    records
        .zip(ends)
        .map(|(record, end)| {
            let record = record.expect("built here");
            let value = record.value.unwrap_or_default();
            payload_end += (record.key.map_or(0, <[u8]>::len) + value.len()) as u32;
            let stamp_at = at(value).filter(|_| value.len() >= STAMP_BYTES);
            // Four varints come first: the length, the attributes and two deltas.
            let mut varint_ends = (start..*end).filter(|at| bytes[*at as usize] < 0x80);
            let body_at = varint_ends.nth(3).expect("built here") + 1;
            start = *end;
            Place { key_at: record.key.and_then(at), stamp_at, body_at, end: *end, payload_end }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ProducerEpoch, ProducerId};

    fn shape(sizes: &str, keyed: bool, codec: Codec) -> RecordShape {
        RecordShape {
            sizes: sizes.parse().unwrap(),
            payload: Payload::Random(0.5),
            keyed,
            compression: Compression::new(codec),
            ..RecordShape::default()
        }
    }

    fn templates_of(shape: &RecordShape, prng: &mut Prng) -> Vec<Template> {
        crate::load::stream::RecordStream::new(shape, prng).templates
    }

    fn due(count: u64) -> Vec<Due> {
        let at = |at: u64| Instant::new(1_700_000_000_000_000_000 + at);
        (0..count).map(|n| Due { at: at(n * 1_000), key: n as u32 }).collect()
    }

    #[test]
    fn a_part_of_a_template_is_a_valid_batch_with_its_own_times_and_keys() {
        let templates = templates_of(&shape("0..2000", true, Codec::None), &mut Prng::new(1));
        let producer =
            Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(1), base_sequence: 40 };
        let (mut out, mut scratch) = (Vec::new(), Vec::new());
        for template in &templates {
            assert!(template.bytes.len() <= 16 << 10);
            let mut held = 0;
            for count in [template.len(), template.len().div_ceil(2), 1, template.len()] {
                let due = due(count as u64);
                held = template.write(due.iter().copied(), producer, held, &mut out).unwrap();
                let batch = Batch::first(&out).unwrap();
                assert!(batch.checksum_holds());
                assert_eq!(batch.bytes().len(), out.len());
                assert_eq!(
                    (batch.header().base_sequence, batch.header().last_sequence()),
                    (40, 39 + count as i32)
                );
                let mut payload_bytes = 0;
                let records = batch.records(0, &mut scratch).unwrap();
                for (record, due) in records.map(Result::unwrap).zip(&due) {
                    assert_eq!(record.key, Some(&key_bytes(due.key)[..]));
                    assert_eq!(record.timestamp, Timestamp::new(1_700_000_000_000));
                    let value = record.value.unwrap();
                    payload_bytes += (KEY_BYTES + value.len()) as u64;
                    if let Some(stamp) = value.first_chunk() {
                        assert_eq!(u64::from_be_bytes(*stamp), due.at.get());
                    }
                }
                assert_eq!(payload_bytes, template.payload_bytes(count));
            }
        }
    }

    #[test]
    fn every_codec_gives_valid_batches_whole_or_in_part() {
        let mut scratch = Vec::new();
        for codec in Codec::ALL {
            for keyed in [false, true] {
                let pool = templates_of(&shape("1000", keyed, codec), &mut Prng::new(1));
                for count in [1, pool[0].len()] {
                    let mut out = Vec::new();
                    let due = due(count as u64);
                    pool[0].write(due.iter().copied(), Producer::NONE, 0, &mut out);
                    let batch = Batch::first(&out).unwrap();
                    assert!(batch.checksum_holds());
                    let records = batch.records(1 << 20, &mut scratch).unwrap();
                    assert_eq!(records.map(Result::unwrap).count(), count);
                }
            }
        }
    }

    #[test]
    fn a_record_larger_than_a_batch_is_a_batch() {
        let templates = templates_of(&shape("100k", false, Codec::None), &mut Prng::new(1));
        assert!(templates.iter().all(|template| template.len() == 1));
    }
}
