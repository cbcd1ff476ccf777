//! The endless sequence of records from which each partition's batches are cut.
//!
//! Records of mixed sizes must be sent in sequence: a batch ends before a large record more often
//! than before a small one, so the first records of templates are no fair sample.

use super::link::Outgoing;
use super::payload::PayloadWriter;
use super::sizes::Sizes;
use super::template::{Due, RecordShape, Template};
use crate::prng::Prng;
use crate::record::{HEADER_BYTES, Producer};

/// Approximate total size of all templates: large enough for varied data, and small enough for the
/// CPU cache.
const POOL_BYTES: usize = 2 << 20;
/// The pool grows up to this size, so that rare sizes occur in it.
const MIXED_POOL_BYTES_MAX: f64 = 64e6;
const TEMPLATES_MIN: usize = 8;
const TEMPLATES_MAX: usize = 256;

/// A place at which a batch can begin.
#[derive(Clone, Copy, Debug)]
struct BatchStart {
    template: u32,
    record: u32,
    /// Number of records in a full batch that begins here.
    full: u32,
}

/// A ring of templates. A position is an index into `starts`.
#[derive(Debug)]
pub(super) struct RecordStream {
    pub(super) templates: Vec<Template>,
    /// One entry for each record if sizes are mixed, and otherwise one for each template.
    starts: Vec<BatchStart>,
    is_mixed: bool,
}

impl RecordStream {
    pub(super) fn new(shape: &RecordShape, prng: &mut Prng) -> Self {
        let mut values = PayloadWriter::new(shape.payload.clone());
        let count = (POOL_BYTES / shape.batch_bytes.max(1)).clamp(TEMPLATES_MIN, TEMPLATES_MAX);
        if let Sizes::Fixed(size) = shape.sizes {
            let mut sizes = core::iter::repeat(size).peekable();
            let templates: Vec<_> =
                (0..count).map(|_| Template::new(shape, &mut sizes, &mut values, prng)).collect();
            let full = templates[0].len() as u32;
            let starts = (0..count as u32).map(|template| BatchStart { template, record: 0, full });
            return Self { templates, starts: starts.collect(), is_mixed: false };
        }
        let record_bytes = shape.sizes.mean() + shape.overhead_bytes() as f64;
        let fair = shape.sizes.fair_count().min(MIXED_POOL_BYTES_MAX / record_bytes);
        let records = fair.max((count * shape.batch_bytes) as f64 / record_bytes) as usize;
        let mut sizes = shape.sizes.sample(records.max(TEMPLATES_MIN), prng).into_iter().peekable();
        let mut templates = Vec::new();
        while sizes.peek().is_some() {
            templates.push(Template::new(shape, &mut sizes, &mut values, prng));
        }
        Self { starts: mixed_starts(&templates, shape.batch_bytes), templates, is_mixed: true }
    }

    /// Returns a different position for each `number`. A producer that sends only full batches
    /// starts at a template, and so never has to encode a record.
    pub(super) fn first_position(&self, number: usize, only_full: bool) -> usize {
        if self.is_mixed && only_full {
            let template = (number % self.templates.len()) as u32;
            return self.starts.partition_point(|it| it.template < template);
        }
        number * 7_919 % self.starts.len()
    }

    /// Returns the number of records in a full batch.
    pub(super) fn full(&self, position: usize) -> usize {
        self.starts[position].full as usize
    }

    /// Returns the average size of a record's key and value.
    pub(super) fn record_bytes(&self) -> f64 {
        let records: usize = self.templates.iter().map(Template::len).sum();
        let bytes: u64 = self.templates.iter().map(|it| it.payload_bytes(it.len())).sum();
        bytes as f64 / records as f64
    }

    /// Writes `records` as one batch, and returns the position after them.
    pub(super) fn write(
        &self,
        position: usize,
        records: impl ExactSizeIterator<Item = Due> + Clone,
        producer: Producer,
        batch: &mut Outgoing,
    ) -> usize {
        let (start, count) = (self.starts[position], records.len());
        if start.record == 0 {
            // A buffer that holds as many records of about the same size saves the copy.
            let own = start.template as usize;
            let held = batch.holds.filter(|(template, held)| {
                let bytes = |template: usize| self.templates[template].payload_bytes(*held);
                let is_alike =
                    || count == *held && bytes(*template).abs_diff(bytes(own)) <= bytes(own) / 20;
                *held == start.full as usize && (!self.is_mixed || is_alike())
            });
            let (template, held) = held.unwrap_or((own, 0));
            let of = &self.templates[template];
            batch.holds =
                of.write(records, producer, held, &mut batch.bytes).map(|it| (template, it));
            batch.payload_bytes = of.payload_bytes(count);
        } else {
            batch.bytes.resize(HEADER_BYTES, 0);
            (batch.holds, batch.payload_bytes) = (None, 0);
            let sources = self.starts[position..].iter().chain(&self.starts);
            for (delta, (due, source)) in records.clone().zip(sources).enumerate() {
                let of = &self.templates[source.template as usize];
                batch.payload_bytes +=
                    of.append(source.record as usize, delta, due, &mut batch.bytes);
            }
            self.templates[0].finish(records, producer, &mut batch.bytes);
        }
        (position + if self.is_mixed { count } else { 1 }) % self.starts.len()
    }
}

fn mixed_starts(templates: &[Template], batch_bytes: usize) -> Vec<BatchStart> {
    let mut starts = Vec::new();
    let mut sizes = Vec::new();
    for (template, of) in (0..).zip(templates) {
        let full = of.len() as u32;
        starts.extend((0..full).map(|record| BatchStart { template, record, full }));
        sizes.extend((0..of.len()).map(|record| of.encoded_bytes_max(record)));
    }
    let (mut end, mut bytes) = (0, HEADER_BYTES);
    for (at, start) in starts.iter_mut().enumerate() {
        while end == at
            || (end < at + sizes.len() && bytes + sizes[end % sizes.len()] <= batch_bytes)
        {
            bytes += sizes[end % sizes.len()];
            end += 1;
        }
        if start.record > 0 {
            start.full = (end - at) as u32;
        }
        bytes -= sizes[at];
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Batch, Codec, Compression};
    use crate::types::Instant;

    #[test]
    fn batches_of_any_length_keep_the_mix_of_sizes() {
        for (sizes, large, codec) in
            [("100=90%,20k=10%", 0.1, Codec::None), ("9=99.5%,12k=0.5%", 0.005, Codec::Lz4)]
        {
            let shape = RecordShape {
                sizes: sizes.parse().unwrap(),
                keyed: true,
                key_bytes: 12,
                headers: vec![("trace".to_owned(), "abc".to_owned())],
                compression: Compression::new(codec),
                ..RecordShape::default()
            };
            let stream = RecordStream::new(&shape, &mut Prng::new(1));
            for length_max in [1, 3, 150, usize::MAX] {
                let (mut position, mut batch, mut sent) = (0, Outgoing::default(), Vec::new());
                while sent.len() < 6_000 {
                    let count = stream.full(position).min(length_max);
                    let due = core::iter::repeat_n(Due { at: Instant::new(77), key: 0xab }, count);
                    position = stream.write(position, due, Producer::NONE, &mut batch);
                    let (written, mut scratch) = (Batch::first(&batch.bytes).unwrap(), Vec::new());
                    assert!(written.checksum_holds());
                    assert!(count == 1 || batch.bytes.len() <= shape.batch_bytes);
                    for (at, record) in written.records(1 << 20, &mut scratch).unwrap().enumerate()
                    {
                        let record = record.unwrap();
                        assert_eq!((record.offset.get(), record.headers.len()), (at as i64, 1));
                        assert_eq!(record.key.unwrap(), b"000000ab0000");
                        assert_eq!(record.value.unwrap()[..8], 77u64.to_be_bytes());
                        sent.push(record.value.unwrap().len());
                    }
                }
                let share =
                    sent.iter().filter(|it| **it > 10_000).count() as f64 / sent.len() as f64;
                assert!((share / large - 1.0).abs() < 0.1, "{sizes} by {length_max}: {share}");
            }
        }
    }
}
