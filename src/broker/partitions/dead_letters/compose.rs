//! Builds one batch of dead letters. This runs on a worker thread, because it decompresses the
//! original records and compresses the letters.

use super::topic::LetterTopic;
use crate::coordinator::share::ShareKey;
use crate::io::MemoryRange;
use crate::partitions::delivery::{DeadCause, DeadRange};
use crate::record::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, Decompressor, HEADER_BYTES, Header,
    NewRecord, Record, Records, SECTION_BYTES_MAX,
};
use crate::types::{Offset, Timestamp};

/// Upper bound on the bytes of a letter's lengths, deltas and attributes.
const FRAMING_BYTES_MAX: usize = 36;
/// The same for each header that stands for a part of the record in a compacted topic.
const HEADER_FRAMING_BYTES_MAX: usize = 6;
/// The number of headers that every letter has.
const USUAL_HEADERS: usize = 6;
/// Limit on a record that is copied out of a compressed batch, even if the topic allows more.
const UNPACKED_BYTES_MAX: usize = 16 << 20;

/// The source of the keys and values of letters.
#[derive(Debug)]
pub enum Originals {
    /// Batches of the source partition, from the first letter's offset on. The last may be cut off.
    Batches(Vec<u8>),
    /// The letters before this offset are written without their records.
    NoneBefore(Offset),
}

/// The input of the job that builds a batch.
#[derive(Debug)]
pub struct LetterOrder {
    pub key: ShareKey,
    pub topic: LetterTopic,
    /// Sorted by offset. The batch takes as many of their first offsets as it can.
    pub ranges: Vec<DeadRange>,
    pub originals: Originals,
    /// The letters before this offset are written without their records.
    pub copies_from: Offset,
    /// The batch takes no letter beyond this size, except its first.
    pub fill_bytes: usize,
    pub now: Timestamp,
}

/// A batch of letters, and the part of its order that it covers.
#[derive(Debug)]
pub struct LetterBatch {
    pub header: BatchHeader,
    /// The whole batch, with its header.
    pub bytes: MemoryRange,
    /// The last source offset that needs no further letter. The batch is empty if all offsets up
    /// to this one are transaction markers.
    pub through: Offset,
    /// Number of letters that have their record's key and value.
    pub copies: usize,
}

impl LetterOrder {
    /// Returns `None` if the batch of the first record is damaged.
    pub fn compose(&self) -> Option<LetterBatch> {
        let options = BatchOptions { compression: self.topic.compression, ..Default::default() };
        let mut composer = Composer {
            order: self,
            builder: BatchBuilder::new(options),
            ranges: &self.ranges,
            next: self.ranges.first()?.first,
            through: None,
            has_letters: false,
            copies: 0,
        };
        match &self.originals {
            Originals::NoneBefore(end) => composer.add_bare_before(*end),
            Originals::Batches(bytes) => {
                for batch in Batches::new(bytes) {
                    let end = batch.header().last_offset().plus(1);
                    if !composer.wants_before(end) {
                        continue;
                    }
                    if !batch.checksum_holds() {
                        break;
                    }
                    if batch.header().attributes.is_control() {
                        composer.add_bare_before(batch.header().base_offset);
                        composer.skip_before(end);
                    } else if self.topic.copies {
                        composer.add_bare_before(self.copies_from.min(end));
                        composer.add_copies(&batch);
                    }
                    composer.add_bare_before(end);
                }
            }
        }
        let (through, mut out) = (composer.through?, Vec::new());
        let header = composer.builder.finish(&mut out).ok()?;
        let bytes = MemoryRange::copy_of(&out);
        Some(LetterBatch { header, bytes, through, copies: composer.copies })
    }
}

struct Composer<'a> {
    order: &'a LetterOrder,
    builder: BatchBuilder,
    /// The ranges that have offsets without a letter. Empty once the batch is full.
    ranges: &'a [DeadRange],
    /// The offset of the next letter, which lies in the first of `ranges`.
    next: Offset,
    through: Option<Offset>,
    has_letters: bool,
    copies: usize,
}

impl Composer<'_> {
    fn wants_before(&self, end: Offset) -> bool {
        !self.ranges.is_empty() && self.next < end
    }

    /// Adds letters that have only headers: for records that are gone, or that are not copied.
    fn add_bare_before(&mut self, end: Offset) {
        while self.wants_before(end) {
            self.add(None);
        }
    }

    /// Passes offsets that get no letter.
    fn skip_before(&mut self, end: Offset) {
        while self.wants_before(end) {
            self.advance();
        }
    }

    /// Adds the letters for a batch's records. It holds one record at a time, since a compressed
    /// batch can unpack to any size, and stops at a record that it cannot read.
    fn add_copies(&mut self, batch: &Batch<'_>) -> Option<()> {
        let (header, stored) = (batch.header(), batch.stored_section());
        let codec = header.attributes.codec().ok()?;
        let mut source = Decompressor::new(codec, stored, SECTION_BYTES_MAX).ok()?;
        let bytes_max = UNPACKED_BYTES_MAX.max(stored.len());
        let mut encoded = Vec::new();
        while self.wants_before(header.last_offset().plus(1)) {
            if !read_record(&mut source, bytes_max, &mut encoded)? {
                continue;
            }
            let record = Records::new(header, &encoded).next()?.ok()?;
            self.add_bare_before(record.offset);
            if self.next == record.offset {
                self.add(Some(&record));
            }
        }
        Some(())
    }

    /// Adds the next letter, or marks the batch as full.
    fn add(&mut self, original: Option<&Record<'_>>) {
        let [range, ..] = self.ranges else { return };
        let LetterOrder { key, topic, fill_bytes, now, .. } = self.order;
        let (partition, offset) = (key.partition.partition.to_string(), self.next.to_string());
        let deliveries = range.delivery_count.to_string();
        let headers: [_; USUAL_HEADERS] = [
            ("__dlq.errors.topic", &*topic.source),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &key.group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", message(range.cause)),
        ]
        .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
        // Groups may share the topic, and a source that is created again repeats its offsets.
        let origin = topic.needs_keys.then(|| {
            format!("{}:{partition}:{offset}:{}:{}", topic.source, key.group, key.partition.topic)
        });
        let origin = origin.as_deref().map(str::as_bytes);
        let no_value = topic.needs_keys.then_some(&[][..]);
        let bare = NewRecord { timestamp: *now, key: origin, value: no_value, headers: &headers };
        let extended =
            original.filter(|_| topic.needs_keys).map(|it| compacted_headers(&headers, it));
        let copy = original
            .map(|it| NewRecord {
                key: origin.or(it.key),
                value: it.value.or(no_value),
                headers: extended.as_deref().unwrap_or(&headers),
                ..bare
            })
            .filter(|it| HEADER_BYTES + size_of_letter(it) <= topic.bytes_max);
        let letter = copy.unwrap_or(bare);
        let total = self.builder.total_bytes() + size_of_letter(&letter);
        let is_full = self.has_letters && total > topic.bytes_max.min(*fill_bytes);
        if is_full || self.builder.append(&letter).is_err() {
            self.ranges = &[];
            return;
        }
        self.copies += usize::from(copy.is_some());
        self.has_letters = true;
        self.advance();
    }

    fn advance(&mut self) {
        let [range, later @ ..] = self.ranges else { return };
        self.through = Some(self.next);
        if self.next < range.last {
            self.next = self.next.plus(1);
        } else {
            self.ranges = later;
            self.next = later.first().map_or(self.next, |range| range.first);
        }
    }
}

/// The headers of a copy in a compacted topic. The record's key and a null value become headers,
/// since in their own places they would make compaction delete letters.
fn compacted_headers<'a>(usual: &[Header<'a>], original: &Record<'a>) -> Vec<Header<'a>> {
    let key = original.key.map(|key| Header { key: b"__dlq.errors.key", value: Some(key) });
    let tombstone = Header { key: b"__dlq.errors.tombstone", value: Some(b"true") };
    usual.iter().copied().chain(key).chain(original.value.is_none().then_some(tombstone)).collect()
}

/// The values of the header `__dlq.errors.message`. They are Kafka's, since readers match on them.
fn message(cause: DeadCause) -> &'static str {
    match cause {
        DeadCause::Rejected => "Offset rejected by client.",
        DeadCause::Exhausted => "Offset delivery count exceeded the threshold.",
    }
}

fn size_of_letter(letter: &NewRecord<'_>) -> usize {
    let headers = letter.headers.iter().flat_map(|header| [Some(header.key), header.value]);
    let fields = headers.chain([letter.key, letter.value]).flatten();
    let further = (letter.headers.len() - USUAL_HEADERS) * HEADER_FRAMING_BYTES_MAX;
    FRAMING_BYTES_MAX + further + fields.map(<[u8]>::len).sum::<usize>()
}

/// Replaces `out` with the next record of `source`, including its length. Returns `false` if the
/// record has more than `bytes_max` and was skipped, and `None` if there is no intact record.
fn read_record(source: &mut Decompressor<'_>, bytes_max: usize, out: &mut Vec<u8>) -> Option<bool> {
    const LENGTH_BYTES_MAX: usize = 5;
    out.clear();
    let mut zigzag = 0u64;
    while out.last().is_none_or(|byte| *byte >= 0x80) {
        let byte = *source.fill().ok()?.first().filter(|_| out.len() < LENGTH_BYTES_MAX)?;
        source.consume(1);
        zigzag |= u64::from(byte & 0x7f) << (7 * out.len());
        out.push(byte);
    }
    let mut left = usize::try_from(zigzag >> 1).ok().filter(|_| zigzag & 1 == 0)?;
    let is_kept = left <= bytes_max;
    while left > 0 {
        let piece = source.fill().ok().filter(|piece| !piece.is_empty())?;
        let count = piece.len().min(left);
        if is_kept {
            out.extend_from_slice(&piece[..count]);
        }
        source.consume(count);
        left -= count;
    }
    Some(is_kept)
}
