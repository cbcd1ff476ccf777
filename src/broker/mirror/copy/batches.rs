//! Judges the source's batches, whose bytes are outside input.

use core::ops::Range;

use super::proof::{GapProof, ProofPhase};
use crate::config::StopCause;
use crate::record::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, BatchesEnd, Record, is_producer_reset,
};
use crate::store::COPIED_OFFSETS_BELOW;
use crate::types::{Offset, Timestamp};

/// Batches with more uncompressed bytes are not compared. Compaction has the same limit.
const COMPARED_BYTES_MAX: usize = 64 << 20;
/// A few batches of a compacted source can span much of the copy.
const PROOF_READ_BYTES_MIN: usize = 1 << 20;

pub(super) fn valid_offset(offset: i64) -> Option<Offset> {
    Some(Offset::new(offset)).filter(|it| (Offset::ZERO..COPIED_OFFSETS_BELOW).contains(it))
}

/// The conditions under which fetched batches continue a log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Continuation {
    pub(super) log_end: Offset,
    /// The offset of the fetch. Only that of an empty log is above `log_end`.
    pub(super) position: Offset,
    pub(super) source_end: Offset,
    pub(super) is_empty: bool,
    pub(super) allows_gaps: bool,
}

impl Continuation {
    /// Finds the batches that continue the log, and the offset after them. Reads only headers.
    /// Fails if the first new batch is unfit; a later one is first in the next response.
    pub(super) fn scan(&self, records: &[u8]) -> Result<(Range<usize>, Offset), StopCause> {
        let (mut batches, mut fit, mut end) = (Batches::new(records), 0..0, self.log_end);
        let fault = loop {
            let Some(batch) = batches.next() else { break fault_of(batches.end()) };
            let header = batch.header();
            if fit.is_empty() && header.next_offset() <= self.position {
                fit = batches.position()..batches.position();
                continue;
            }
            if let Some(fault) = self.fault(header, end) {
                break Some(if batch.checksum_holds() { fault } else { StopCause::Damaged });
            }
            (fit.end, end) = (batches.position(), header.next_offset());
        };
        fault.filter(|_| fit.is_empty()).map_or(Ok((fit, end)), Err)
    }

    fn fault(&self, header: &BatchHeader, end: Offset) -> Option<StopCause> {
        let (base, next) = (header.base_offset, header.next_offset());
        let is_valid = base >= Offset::ZERO && next > base && valid_offset(next.get()).is_some();
        // The checksum does not cover the base offset. Without a gap, a batch may lie above the high
        // watermark, which Kafka notes before it reads.
        if !is_valid || (base > end.max(self.position) && next > self.source_end) {
            return Some(StopCause::Damaged);
        }
        // A source begins anew only while it is empty, so this batch never follows records.
        let is_misplaced = marks_new_beginning(header) && (end > self.log_end || !self.is_empty);
        if base < end || is_misplaced {
            return Some(StopCause::Diverged);
        }
        (!self.allows_gaps && (base > end || lacks_records(header))).then_some(StopCause::Compacted)
    }
}

pub(super) fn fault_of(end: Option<BatchesEnd>) -> Option<StopCause> {
    match end? {
        BatchesEnd::OldFormat(_) => Some(StopCause::OldFormat),
        BatchesEnd::Garbage(_) => Some(StopCause::Damaged),
        BatchesEnd::Exact | BatchesEnd::Partial { .. } => None,
    }
}

/// Whether this is the reset with which [`CopyHost::begin_at`](super::CopyHost::begin_at) moves the
/// end of an empty log.
pub(super) fn marks_new_beginning(header: &BatchHeader) -> bool {
    is_producer_reset(header) && header.max_timestamp == Timestamp::NONE
}

/// Whether a compaction has removed records from the batch.
pub fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta && !is_producer_reset(header)
}

/// The length of the intact batches that begin within `bytes_max`, and the last one's header.
pub(super) fn intact_slice(batches: &[u8], bytes_max: usize) -> Option<(usize, BatchHeader)> {
    let (mut batches, mut slice) = (Batches::new(batches), None);
    while batches.position() < bytes_max
        && let Some(batch) = batches.next().filter(Batch::checksum_holds)
    {
        slice = Some((batches.position(), *batch.header()));
    }
    slice
}

/// The first batches of a fetch from `position` whose offsets are plausible, by the rule of
/// [`Continuation`]: they ascend, and one after a gap ends at the high watermark at the latest.
pub(super) fn plausible_slice(records: &[u8], position: Offset, high_watermark: Offset) -> &[u8] {
    let (mut batches, mut bytes, mut end) = (Batches::new(records), 0, None);
    while let Some(batch) = batches.next() {
        let (base, next) = (batch.header().base_offset, batch.header().next_offset());
        let follows_gap = base > end.unwrap_or(position).max(position);
        if Some(base) < end || (follows_gap && next > high_watermark) {
            break;
        }
        (bytes, end) = (batches.position(), Some(next));
    }
    &records[..bytes]
}

/// Whether the source still has the last copied batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Likeness {
    Same,
    Different,
    /// The two sides have no record in common, or one cannot be decompressed.
    Unknown,
}

impl Likeness {
    /// Returns `None` if only the records can tell. Checksums, attributes, producers and the bounds of
    /// batches belong to the source's storage, which may rewrite them when it compacts.
    pub(super) fn of_headers(ours: &BatchHeader, theirs: &BatchHeader) -> Option<Self> {
        let is_marker = |it: &BatchHeader| it.attributes.is_control() && it.record_count > 0;
        let ends_other_transaction =
            is_marker(ours) && is_marker(theirs) && ours.producer_id != theirs.producer_id;
        if theirs.base_offset >= ours.next_offset() {
            Some(Self::Unknown)
        } else if (ours.base_offset, ours.crc) == (theirs.base_offset, theirs.crc) {
            Some(Self::Same)
        } else {
            // A marker's producer is its content, and no compaction makes or replaces a reset.
            (ends_other_transaction || is_producer_reset(ours) || is_producer_reset(theirs))
                .then_some(Self::Different)
        }
    }

    /// Compares the records that both batches still have.
    pub(super) fn of_records(ours: &[u8], theirs: &[u8]) -> Self {
        // Redpanda shifts the timestamps in a batch that loses its first records.
        let may_be_shifted = BatchHeader::decode(theirs).is_ok_and(|it| lacks_records(&it));
        let (mut our_section, mut their_section) = (Vec::new(), Vec::new());
        let mut theirs = records_of(theirs, &mut their_section).peekable();
        let mut likeness = Self::Unknown;
        for record in records_of(ours, &mut our_section) {
            while theirs.next_if(|it| it.offset < record.offset).is_some() {}
            match theirs.next_if(|it| it.offset == record.offset) {
                Some(other) if !has_same_content(&record, &other) => return Self::Different,
                Some(other) if record.timestamp == other.timestamp => likeness = Self::Same,
                Some(_) if !may_be_shifted => return Self::Different,
                _ => {}
            }
        }
        likeness
    }
}

/// The source's side of a comparison.
#[derive(Debug)]
pub struct SourceBatches {
    pub bytes: Vec<u8>,
    pub question: BatchQuestion,
}

#[derive(Debug)]
pub enum BatchQuestion {
    /// About the batch at the last copied offset.
    LastBatch,
    Range(Range<Offset>),
    Proof(Box<GapProof>),
}

impl SourceBatches {
    /// The bytes to read of the copy. Its first batch is read whole.
    pub fn local_bytes_max(&self) -> usize {
        match &self.question {
            BatchQuestion::Range(_) => self.bytes.len(),
            BatchQuestion::Proof(proof) if proof.phase == ProofPhase::Comparing => {
                self.bytes.len().max(PROOF_READ_BYTES_MIN)
            }
            BatchQuestion::LastBatch | BatchQuestion::Proof(_) => 1,
        }
    }
}

/// The answer to each [`BatchQuestion`].
#[derive(Clone, Debug)]
pub enum BatchComparison {
    LastBatch(Likeness),
    /// The source has merged the last batch with later records. This is a batch of those, since no
    /// fetch returns them without the copied ones.
    Uncopied(Vec<u8>),
    /// With the offset up to which the batches of both sides reach.
    Range(Likeness, Offset),
    /// Without a likeness if the copy's batches were of no use.
    Proof(Option<Likeness>, Box<GapProof>),
}

impl BatchComparison {
    /// It decompresses and compresses, so it runs in a job.
    pub fn of(ours: &[u8], SourceBatches { bytes: theirs, question }: SourceBatches) -> Self {
        match question {
            BatchQuestion::LastBatch => match Likeness::of_records(ours, &theirs) {
                Likeness::Same => uncopied_part(ours, &theirs)
                    .map_or(Self::LastBatch(Likeness::Same), Self::Uncopied),
                // Without an equal record, a merge looks like a log that was cut and written again.
                likeness => Self::LastBatch(likeness),
            },
            BatchQuestion::Range(offsets) => {
                let paired = PairedBatches::new(ours, &theirs, offsets);
                Self::Range(paired.likeness(), paired.offsets.end)
            }
            BatchQuestion::Proof(mut proof) => Self::Proof(proof.read(ours, &theirs), proof),
        }
    }
}

/// The batches of both sides in a range of offsets.
pub(super) struct PairedBatches<'a> {
    ours: Vec<Batch<'a>>,
    theirs: Vec<Batch<'a>>,
    /// It ends where the batches of either side do.
    pub(super) offsets: Range<Offset>,
}

impl<'a> PairedBatches<'a> {
    pub(super) fn new(ours: &'a [u8], theirs: &'a [u8], offsets: Range<Offset>) -> Self {
        let [ours, theirs] = [ours, theirs].map(|bytes| Vec::from_iter(Batches::new(bytes)));
        let end_of = |side: &[Batch<'_>]| side.last().map(|batch| batch.header().next_offset());
        let end = end_of(&ours).min(end_of(&theirs)).unwrap_or(offsets.start).min(offsets.end);
        Self { ours, theirs, offsets: offsets.start..end }
    }

    /// Each batch of the copy, with the source's batches that overlap it.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&Batch<'a>, &[Batch<'a>])> {
        let ours = self.ours.iter().take_while(|it| it.header().base_offset < self.offsets.end);
        ours.map(|batch| {
            let (base, next) = (batch.header().base_offset, batch.header().next_offset());
            let first = self.theirs.partition_point(|it| it.header().next_offset() <= base);
            let others = &self.theirs[first..];
            (batch, &others[..others.partition_point(|it| it.header().base_offset < next)])
        })
    }

    pub(super) fn likeness(&self) -> Likeness {
        let mut likeness = Likeness::Unknown;
        for (batch, others) in self.pairs() {
            if is_identical(batch, others) && batch.header().record_count > 0 {
                likeness = Likeness::Same;
                continue;
            }
            for other in others {
                match Likeness::of_records(batch.bytes(), other.bytes()) {
                    Likeness::Different => return Likeness::Different,
                    Likeness::Same => likeness = Likeness::Same,
                    Likeness::Unknown => {}
                }
            }
        }
        likeness
    }
}

/// Whether the first of `theirs` is our batch.
pub(super) fn is_identical(ours: &Batch<'_>, theirs: &[Batch<'_>]) -> bool {
    let identity = |batch: &Batch<'_>| (batch.header().base_offset, batch.header().crc);
    theirs.first().map(identity) == Some(identity(ours))
}

fn uncopied_part(ours: &[u8], theirs: &[u8]) -> Option<Vec<u8>> {
    let (ours, batch) = (BatchHeader::decode(ours).ok()?, Batch::first(theirs).ok()?);
    let (header, end) = (batch.header(), ours.next_offset());
    // With the same checksum it is our batch, whose base offset is damaged.
    (header.next_offset() > end && header.crc != ours.crc).then_some(())?;
    let mut options = BatchOptions { base_offset: end, ..BatchOptions::like(header) };
    if header.base_sequence >= 0 {
        let skipped = i32::try_from(end.get() - header.base_offset.get()).ok()?;
        options.producer.base_sequence = header.base_sequence.wrapping_add(skipped) & i32::MAX;
    }
    let (mut builder, mut section, mut bytes) =
        (BatchBuilder::new(options), Vec::new(), Vec::new());
    for record in batch.records(COMPARED_BYTES_MAX, &mut section).ok()? {
        let record = record.ok()?;
        if record.offset >= end {
            builder.append_record(&record).ok()?;
        }
    }
    if builder.record_count() == 0 {
        builder.extend_max_timestamp(header.max_timestamp);
    }
    builder.extend_to(header.last_offset()).ok()?;
    builder.finish(&mut bytes).ok().map(|_| bytes)
}

pub(super) fn records_of<'a>(
    batch: &'a [u8],
    section: &'a mut Vec<u8>,
) -> impl Iterator<Item = Record<'a>> {
    let batch = Batch::first(batch).ok().filter(Batch::checksum_holds);
    let records = batch.and_then(|it| it.records(COMPARED_BYTES_MAX, section).ok());
    records.into_iter().flatten().map_while(Result::ok)
}

/// Kafka's cleaner encodes the names of headers again, which changes those that are not UTF-8.
fn has_same_content(one: &Record<'_>, other: &Record<'_>) -> bool {
    (one.key, one.value) == (other.key, other.value)
        && one.headers.iter().map(|it| it.value).eq(other.headers.iter().map(|it| it.value))
}
