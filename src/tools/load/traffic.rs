//! Sums up the batches that a capture has read. Only sizes and counts are kept.

use std::collections::{BTreeMap, BTreeSet};

use super::keys::KEY_BYTES;
use super::payload::{Payload, PayloadWriter};
use super::sizes::Sizes;
use super::template::{Due, RecordShape, Template};
use crate::prng::Prng;
use crate::record::{Batch, Codec, Compression, Producer};
use crate::types::Instant;

const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
const PRODUCERS_MAX: usize = 256;
/// Classes of value sizes for each doubling.
const CLASSES_PER_OCTAVE: f64 = 2.0;

/// Estimated totals of a topic's traffic. Each batch that was read stands for several that were not.
#[derive(Clone, Debug, Default)]
pub struct RecordSample {
    records: f64,
    batches: f64,
    markers: f64,
    stored_bytes: f64,
    keys: f64,
    key_bytes: f64,
    headers: f64,
    header_bytes: f64,
    /// The number and the bytes of the values in each class of sizes.
    values: BTreeMap<u32, (f64, f64)>,
    /// Records by the position of their codec in [`Codec::ALL`].
    codecs: [f64; Codec::ALL.len()],
    idempotent: f64,
    transactional: f64,
    producers: BTreeSet<i64>,
}

impl RecordSample {
    /// Counts a batch `weight` times. A batch that cannot be decoded is left out.
    pub fn add(&mut self, batch: &Batch<'_>, weight: f64) {
        let (header, mut scratch) = (batch.header(), Vec::new());
        if header.attributes.is_control() {
            self.markers += weight;
            return;
        }
        let Ok(records) = batch.records(DECOMPRESSED_BYTES_MAX, &mut scratch) else { return };
        let (mut count, length) = (0.0, |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len) as f64);
        for record in records.map_while(Result::ok) {
            count += weight;
            let size = length(record.value);
            let class =
                self.values.entry(((size + 1.0).log2() * CLASSES_PER_OCTAVE) as u32).or_default();
            *class = (class.0 + weight, class.1 + weight * size);
            self.keys += record.key.map_or(0.0, |_| weight);
            self.key_bytes += weight * length(record.key);
            for it in record.headers.iter() {
                self.headers += weight;
                self.header_bytes += weight * (length(Some(it.key)) + length(it.value));
            }
        }
        self.records += count;
        self.batches += weight;
        self.stored_bytes += weight * batch.bytes().len() as f64;
        let codec = Codec::ALL.iter().position(|it| header.attributes.codec() == Ok(*it));
        self.codecs[codec.unwrap_or(0)] += count;
        self.transactional += if header.attributes.is_transactional() { count } else { 0.0 };
        self.idempotent += if header.has_producer() { count } else { 0.0 };
        if self.producers.len() < PRODUCERS_MAX {
            self.producers.insert(header.producer_id.get());
        }
    }

    /// Adds the traffic of another topic or time, `factor` times.
    pub fn merge(&mut self, other: &Self, factor: f64) {
        for (sum, more) in [
            (&mut self.records, other.records),
            (&mut self.batches, other.batches),
            (&mut self.markers, other.markers),
            (&mut self.stored_bytes, other.stored_bytes),
            (&mut self.keys, other.keys),
            (&mut self.key_bytes, other.key_bytes),
            (&mut self.headers, other.headers),
            (&mut self.header_bytes, other.header_bytes),
            (&mut self.idempotent, other.idempotent),
            (&mut self.transactional, other.transactional),
        ] {
            *sum += factor * more;
        }
        self.codecs.iter_mut().zip(other.codecs).for_each(|(sum, more)| *sum += factor * more);
        for (class, more) in &other.values {
            let sum = self.values.entry(*class).or_default();
            *sum = (sum.0 + factor * more.0, sum.1 + factor * more.1);
        }
        self.producers.extend(other.producers.iter().take(PRODUCERS_MAX - self.producers.len()));
    }

    pub fn is_empty(&self) -> bool {
        self.records == 0.0
    }

    /// The share of the offsets that records take, and not transaction markers.
    pub fn record_share(&self) -> f64 {
        if self.is_empty() { 1.0 } else { self.records / (self.records + self.markers) }
    }

    pub fn stored_bytes_per_record(&self) -> f64 {
        self.stored_bytes / self.records.max(1e-9)
    }

    pub fn batch_records(&self) -> f64 {
        (self.records / self.batches).max(1.0)
    }

    /// Producers without idempotence cannot be told apart, and count as one.
    pub fn producers(&self) -> usize {
        self.producers.len().max(1)
    }

    pub fn is_idempotent(&self) -> bool {
        self.idempotent >= self.records / 2.0
    }

    pub fn is_transactional(&self) -> bool {
        self.transactional > self.records / 2.0
    }

    /// Returns records of the same sizes, which take as much room when they are compressed.
    pub fn shape(&self) -> RecordShape {
        let keyed = self.keys > self.records / 2.0;
        let key_mean = self.key_bytes / self.records;
        let key_bytes = KEY_BYTES.max(key_mean.round() as usize);
        // The values make up for keys that are shorter than the generator's, or rare.
        let more = key_mean - if keyed { key_bytes as f64 } else { 0.0 };
        let classes = Vec::from_iter(self.values.values().map(|(count, bytes)| {
            let percent = (1e6 * count / self.records).ceil() / 1e4;
            ((bytes / count + more).round() as usize, percent)
        }));
        let largest = classes.last().map_or(0, |it| it.0);
        let count =
            (self.headers / self.records).round().clamp(self.headers.min(1.0), 32.0) as usize;
        let each = (self.header_bytes / self.records / count as f64).round() as usize;
        let header = |number| (format!("h{number}"), "x".repeat(each.saturating_sub(2)));
        let codec = Codec::ALL.into_iter().zip(self.codecs).max_by(|a, b| a.1.total_cmp(&b.1));
        let mut shape = RecordShape {
            sizes: if classes.len() > 1 { Sizes::Mix(classes) } else { Sizes::Fixed(largest) },
            keyed,
            key_bytes,
            headers: (0..count).map(header).collect(),
            compression: Compression::new(codec.map_or(Codec::None, |it| it.0)),
            ..RecordShape::default()
        };
        let record_bytes = shape.sizes.mean() + shape.overhead_bytes() as f64;
        let usual = (record_bytes * self.batch_records().ceil()) as usize + 100;
        // Room for a batch with large records, but not beyond Kafka's default limit.
        shape.batch_bytes = usual.max((2 * usual + largest).min(1_000_000)).max(shape.batch_bytes);
        if shape.compression.codec() != Codec::None {
            shape.payload = Payload::Random(self.random_share(&shape));
        }
        shape
    }

    /// Finds by bisection the share of random bytes with which batches compress like the sample's.
    fn random_share(&self, shape: &RecordShape) -> f64 {
        let count = self.batch_records().round() as usize;
        let batches = ((1 << 20) / shape.batch_bytes).clamp(1, 32);
        let sizes = shape.sizes.sample(count * batches, &mut Prng::new(1));
        let drawn_mean = sizes.iter().sum::<usize>() as f64 / sizes.len() as f64;
        let goal = self.stored_bytes_per_record() * (drawn_mean + 1.0) / (shape.sizes.mean() + 1.0);
        let (mut low, mut high) = (0.0, 1.0);
        for _ in 0..10 {
            let share = f64::midpoint(low, high);
            let (mut values, mut prng) = (PayloadWriter::new(Payload::Random(share)), Prng::new(1));
            let (mut records, mut bytes, mut out) = (0, 0, Vec::new());
            for batch in sizes.chunks(count) {
                // One more record makes the batch a part of its template, as it is in a replay.
                let sizes = &mut batch.iter().copied().chain([0]).peekable();
                let template = Template::new(shape, sizes, &mut values, &mut prng);
                let at = Instant::new(prng.next_u64() >> 3);
                let due = (0..count.min(template.len()))
                    .map(|_| Due { at, key: prng.below(100_000) as u32 });
                let due: Vec<Due> = due.collect();
                template.write(due.iter().copied(), Producer::NONE, 0, &mut out);
                (records, bytes) = (records + due.len(), bytes + out.len());
            }
            *if bytes as f64 > goal * records as f64 { &mut high } else { &mut low } = share;
        }
        (high * 1e3).round() / 1e3
    }
}
