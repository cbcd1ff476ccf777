//! Validation of a client's batch before the leader appends it.
//!
//! Records that are inspected are checked as strictly as in Kafka 4.3. The following are also
//! rejected, because they trip up readers although Kafka appends them:
//!
//! - bytes after the batch (Kafka drops a partial batch there)
//! - undefined attribute bits, or a delete horizon
//! - the `LogAppendTime` flag (Kafka rejects it only in `LogAppendTime` topics)
//! - offset deltas out of order
//! - wrong record lengths in compressed batches, and lengths below -1
//! - a producer id below -1 or with a negative epoch

use super::compression::has_linked_blocks;
use super::header::HEADER_BYTES;
use super::schema_ids::{SchemaRules, SchemaScreen};
use super::walk::{self, Walk};
use super::{
    Batch, BatchHeader, BatchTime, Codec, DecompressError, HeaderError, RecordError, Skimmer,
    TimestampType, decompress, skimming,
};
use crate::types::Timestamp;

/// The size of the smallest record: length, attributes, two deltas, and no key, value or headers.
const RECORD_BYTES_MIN: usize = 7;

/// Maximum uncompressed size of a batch's records. Consumers could not hold more in memory.
pub const SECTION_BYTES_MAX: usize = 1 << 30;

/// Records up to this size are decompressed in one piece. That needs no window and no copy, and they
/// then take the fast pass of uncompressed batches. It covers librdkafka's default batches of 1 MB.
const WHOLE_BYTES_MAX: usize = 1 << 20;

/// The validation rules that follow from the topic's settings and the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// `max.message.bytes`: the largest batch, header included.
    pub bytes_max: usize,
    /// Maximum decompressed size of the records; checked only if validation decompresses the batch.
    /// Large batches are streamed, so this is not the amount of memory used.
    pub section_bytes_max: usize,
    /// `max.decompressed.message.bytes`: the largest record of a compressed batch. As in Kafka, it
    /// does not limit uncompressed batches.
    pub record_bytes_max: usize,
    /// Whether zstd may be used: Produce version 7 and later (KIP-110).
    pub zstd_allowed: bool,
    /// Whether the batch may be transactional: the request has a transactional id that it may write
    /// to.
    pub transactional_allowed: bool,
    /// Whether each record must have a key: `cleanup.policy` contains `compact`.
    pub keys_required: bool,
    pub timestamps: TimestampRule,
    pub validation: Validation,
    /// The leader's clock.
    pub now: Timestamp,
}

impl Rules {
    /// Whether validation decompresses a compressed batch: for full validation, to find its time, or
    /// to check that every record has a key or is small enough.
    pub fn looks_into(&self, header: &BatchHeader) -> bool {
        self.validation == Validation::Full
            || header.time() != BatchTime::Stated
            || self.keys_required
            || self.record_bytes_max < SECTION_BYTES_MAX
    }
}

/// A topic's `message.timestamp.type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampRule {
    /// Producer timestamps are kept and must lie in a window around now. The value -1 is always
    /// allowed.
    CreateTime {
        /// `message.timestamp.before.max.ms`.
        before_max_ms: i64,
        /// `message.timestamp.after.max.ms`.
        after_max_ms: i64,
    },
    /// Timestamps are replaced by the time of the append.
    LogAppendTime,
}

impl TimestampRule {
    pub(super) fn allows(self, timestamp: i64, now: Timestamp) -> bool {
        let Self::CreateTime { before_max_ms, after_max_ms } = self else { return true };
        let age = now.get().saturating_sub(timestamp);
        timestamp == Timestamp::NONE.get()
            || (age <= before_max_ms && age.saturating_neg() <= after_max_ms)
    }
}

/// How thoroughly compressed batches are validated. Uncompressed batches are always checked record
/// by record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validation {
    /// Checks only the header, unless that states no time or the topic has rules for single records.
    HeaderOnly,
    /// Decompresses the batch and checks every record.
    Full,
}

/// Why a client's batch is rejected. Each variant names the Kafka error code for the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invalid {
    /// The batch is missing or truncated. `INVALID_RECORD`.
    Incomplete,
    /// Bytes follow the first batch, but only one batch is allowed. `INVALID_RECORD`.
    MoreThanOneBatch,
    /// The messages have format 0 or 1. `INVALID_RECORD`.
    OldFormat,
    /// The magic byte is unknown. `CORRUPT_MESSAGE`.
    UnknownFormat,
    /// The length field is out of range. `CORRUPT_MESSAGE`.
    Length,
    /// The batch uses zstd, but the Produce version does not support it.
    /// `UNSUPPORTED_COMPRESSION_TYPE`.
    CodecNotAllowed,
    /// The codec is unknown. `UNSUPPORTED_COMPRESSION_TYPE`.
    UnknownCodec,
    /// The base offset is not 0; only the leader assigns offsets. `INVALID_RECORD`.
    BaseOffset,
    /// The batch exceeds the size limit. `MESSAGE_TOO_LARGE`, which makes producers split the
    /// batch.
    TooLarge,
    /// The decompressed records exceed the size limit. `MESSAGE_TOO_LARGE`.
    SectionTooLarge,
    /// A decompressed record exceeds the size limit. `INVALID_RECORD`.
    RecordTooLarge,
    /// The checksum does not match. `CORRUPT_MESSAGE`, which makes producers retry.
    Checksum,
    /// An attribute bit is set that is undefined or reserved for compaction. `INVALID_RECORD`.
    Attributes,
    /// The batch holds control records, which only brokers write. `INVALID_RECORD`.
    Control,
    /// The batch is transactional, but the request has no transactional id.
    /// `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
    Transactional,
    /// The record count is not positive or is impossibly large. `INVALID_RECORD`.
    RecordCount,
    /// The last offset delta is not the record count minus one. `INVALID_RECORD`.
    LastOffsetDelta,
    /// The producer id is below -1, or is missing in a transactional batch. `INVALID_RECORD`.
    ProducerId,
    /// The batch has a producer id but a negative epoch. `INVALID_PRODUCER_EPOCH`.
    ProducerEpoch,
    /// The batch has a producer id but a negative sequence number. `INVALID_RECORD`.
    Sequence,
    /// The timestamp type is `LogAppendTime`, which only the leader may set. `INVALID_TIMESTAMP`.
    TimestampType,
    /// A timestamp is too far from now; see [`record_faults`]. `INVALID_TIMESTAMP`.
    Timestamp,
    /// A record for a compacted topic has no key; see [`record_faults`]. `INVALID_RECORD`.
    KeyMissing,
    /// A record is malformed. `INVALID_RECORD`.
    Record(RecordError),
    /// The compressed data is corrupt. `INVALID_RECORD`.
    Corrupt,
    /// The LZ4 frame has linked blocks, which Kafka's consumers cannot read and its brokers reject.
    /// `INVALID_RECORD`.
    LinkedBlocks,
    /// A key or value has no schema id of its subject; see [`SchemaRules::faults`].
    /// `INVALID_RECORD`.
    SchemaId,
}

impl From<HeaderError> for Invalid {
    fn from(error: HeaderError) -> Self {
        match error {
            HeaderError::Partial { .. } => Self::Incomplete,
            HeaderError::Length(_) => Self::Length,
            HeaderError::OldFormat(_) => Self::OldFormat,
            HeaderError::UnknownFormat(_) => Self::UnknownFormat,
        }
    }
}

impl From<DecompressError> for Invalid {
    fn from(error: DecompressError) -> Self {
        match error {
            DecompressError::TooLarge => Self::SectionTooLarge,
            DecompressError::Corrupt => Self::Corrupt,
        }
    }
}

/// A batch that may be appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validated<'a> {
    /// The header to stamp and append. If the client's maximum timestamp did not match the records,
    /// it is corrected here, as in Kafka.
    pub header: BatchHeader,
    /// The records as received, to be appended after the header.
    pub stored_section: &'a [u8],
}

/// Validates the bytes that a client sent for one partition.
///
/// # Errors
///
/// Returns the first fault, checking in the same order as Kafka.
pub fn validate<'a>(bytes: &'a [u8], rules: &Rules) -> Result<Validated<'a>, Invalid> {
    validate_batch(bytes, rules, None)
}

/// Like [`validate`], but also checks the schema ids of all records.
///
/// # Errors
///
/// Returns the first fault.
pub fn validate_with_schemas<'a>(
    bytes: &'a [u8],
    rules: &Rules,
    schemas: &SchemaRules<'_>,
) -> Result<Validated<'a>, Invalid> {
    validate_batch(bytes, &Rules { validation: Validation::Full, ..*rules }, Some(schemas))
}

#[inline(always)]
fn validate_batch<'a>(
    bytes: &'a [u8],
    rules: &Rules,
    schemas: Option<&SchemaRules<'_>>,
) -> Result<Validated<'a>, Invalid> {
    let batch = Batch::first(bytes)?;
    let header = batch.header();
    check_frame(header, bytes, rules)?;
    if !batch.checksum_holds() {
        return Err(Invalid::Checksum);
    }
    let codec = check_header(header)?;
    let stored_section = batch.stored_section();
    if codec == Codec::Lz4 && has_linked_blocks(stored_section) {
        return Err(Invalid::LinkedBlocks);
    }
    let walk = match codec {
        Codec::None => walk_plain(header, stored_section, schemas)?,
        _ if rules.looks_into(header) => walk_compressed(&batch, codec, rules, schemas)?,
        _ if rules.timestamps.allows(header.max_timestamp.get(), rules.now) => {
            return Ok(Validated { header: *header, stored_section });
        }
        _ => return Err(Invalid::Timestamp),
    };
    check_walk(&walk, rules)?;
    let max = Timestamp::new(walk.max_timestamp);
    let header = match rules.timestamps {
        TimestampRule::CreateTime { .. } if max != header.max_timestamp => corrected(*header, max),
        _ => *header,
    };
    Ok(Validated { header, stored_section })
}

#[inline(always)]
fn walk_plain(
    header: &BatchHeader,
    section: &[u8],
    schemas: Option<&SchemaRules<'_>>,
) -> Result<Walk, Invalid> {
    let (count, base) = (header.record_count, header.base_timestamp);
    let Some(schemas) = schemas else {
        return walk::walk(section, count, base, &mut ()).map_err(Invalid::Record);
    };
    match schemas.0 {
        [None, None] => screened::<false, false>(section, count, base, schemas),
        [None, Some(_)] => screened::<false, true>(section, count, base, schemas),
        [Some(_), None] => screened::<true, false>(section, count, base, schemas),
        [Some(_), Some(_)] => screened::<true, true>(section, count, base, schemas),
    }
}

#[inline(never)]
fn walk_compressed(
    batch: &Batch<'_>,
    codec: Codec,
    rules: &Rules,
    schemas: Option<&SchemaRules<'_>>,
) -> Result<Walk, Invalid> {
    let (header, stored) = (batch.header(), batch.stored_section());
    // The fast pass does not measure records, but none is larger than all of them.
    let bytes_max = WHOLE_BYTES_MAX.min(rules.section_bytes_max).min(rules.record_bytes_max);
    if stored.len() <= bytes_max {
        let mut section = Vec::new();
        match decompress(codec, stored, bytes_max, &mut section) {
            Ok(()) => return walk_plain(header, &section, schemas),
            Err(DecompressError::TooLarge) if bytes_max < rules.section_bytes_max => {}
            Err(error) => return Err(error.into()),
        }
    }
    skimming::walk(header, stored, rules, schemas)
}

#[inline(never)]
fn screened<const KEYS: bool, const VALUES: bool>(
    section: &[u8],
    record_count: i32,
    base_timestamp: Timestamp,
    schemas: &SchemaRules<'_>,
) -> Result<Walk, Invalid> {
    let mut screen = SchemaScreen::<KEYS, VALUES>::new(*schemas);
    let walk =
        walk::walk(section, record_count, base_timestamp, &mut screen).map_err(Invalid::Record)?;
    if screen.has_fault() { Err(Invalid::SchemaId) } else { Ok(walk) }
}

/// Returns the header with its maximum timestamp corrected to `max`. Takes the header by value for
/// speed: a reference would force the caller to store the header on the stack instead of in
/// registers.
#[cold]
fn corrected(header: BatchHeader, max: Timestamp) -> BatchHeader {
    header.with_max_timestamp(TimestampType::CreateTime, max)
}

/// The checks that Kafka makes before it verifies the checksum.
#[inline(always)]
fn check_frame(header: &BatchHeader, bytes: &[u8], rules: &Rules) -> Result<(), Invalid> {
    if header.attributes.codec() == Ok(Codec::Zstd) && !rules.zstd_allowed {
        return Err(Invalid::CodecNotAllowed);
    }
    if bytes.len() != header.total_bytes() {
        return Err(Invalid::MoreThanOneBatch);
    }
    if header.attributes.is_transactional() && !rules.transactional_allowed {
        return Err(Invalid::Transactional);
    }
    if header.base_offset.get() != 0 {
        return Err(Invalid::BaseOffset);
    }
    if bytes.len() > rules.bytes_max {
        return Err(Invalid::TooLarge);
    }
    Ok(())
}

/// Checks the remaining header fields and returns the codec.
#[inline(always)]
fn check_header(header: &BatchHeader) -> Result<Codec, Invalid> {
    let attributes = header.attributes;
    let codec = attributes.codec().map_err(|_| Invalid::UnknownCodec)?;
    let section_bytes_max = match codec {
        Codec::None => header.section_bytes() as usize,
        _ => SECTION_BYTES_MAX,
    };
    let records_max = section_bytes_max / RECORD_BYTES_MIN;
    let count = usize::try_from(header.record_count).unwrap_or(0);
    if count == 0 || count > records_max {
        return Err(Invalid::RecordCount);
    }
    if header.last_offset_delta != header.record_count - 1 {
        return Err(Invalid::LastOffsetDelta);
    }
    if attributes.is_control() {
        return Err(Invalid::Control);
    }
    if attributes.unknown_bits() != 0 || attributes.has_delete_horizon() {
        return Err(Invalid::Attributes);
    }
    check_producer(header)?;
    if attributes.timestamp_type() == TimestampType::LogAppendTime {
        return Err(Invalid::TimestampType);
    }
    Ok(codec)
}

/// Checks the producer id, epoch and sequence. Epoch and sequence are ignored if there is no
/// producer id, because some clients then send 0 instead of -1.
#[inline(always)]
fn check_producer(header: &BatchHeader) -> Result<(), Invalid> {
    let id = header.producer_id.get();
    if id < -1 || (id == -1 && header.attributes.is_transactional()) {
        return Err(Invalid::ProducerId);
    }
    if id >= 0 && header.base_sequence < 0 {
        return Err(Invalid::Sequence);
    }
    if id >= 0 && header.producer_epoch.get() < 0 {
        return Err(Invalid::ProducerEpoch);
    }
    Ok(())
}

/// Checks keys and timestamps. If the smallest and the largest timestamp are in the allowed range,
/// all others are too.
#[inline(always)]
fn check_walk(walk: &Walk, rules: &Rules) -> Result<(), Invalid> {
    let ends = [walk.min_timestamp, walk.max_timestamp];
    if !ends.into_iter().all(|end| rules.timestamps.allows(end, rules.now)) {
        return Err(Invalid::Timestamp);
    }
    if walk.keyless && rules.keys_required {
        return Err(Invalid::KeyMissing);
    }
    Ok(())
}

/// An invalid record in a rejected batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordFault {
    /// The record's 0-based index in the batch.
    pub index: u32,
    pub kind: FaultKind,
}

/// The faults that are reported per record (KIP-467).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultKind {
    /// The record has no key, but the topic is compacted.
    KeyMissing,
    /// This timestamp is too far from now.
    Timestamp(Timestamp),
}

/// Lists the records that made [`validate`] return [`Invalid::Timestamp`] or
/// [`Invalid::KeyMissing`] under the same rules; Kafka reports all of them in its response. The
/// list is empty if only the header of a compressed batch was checked.
pub fn record_faults<'a>(
    bytes: &'a [u8],
    rules: &'a Rules,
) -> impl Iterator<Item = RecordFault> + 'a {
    let header = BatchHeader::decode(bytes).ok();
    let is_plain = |header: &BatchHeader| header.attributes.codec() == Ok(Codec::None);
    let section = bytes.get(HEADER_BYTES..).unwrap_or_default();
    let records = header.filter(|it| is_plain(it) || rules.looks_into(it)).and_then(|header| {
        Skimmer::new(&header, section, rules.section_bytes_max.max(section.len())).ok()
    });
    let records = records.into_iter().flatten();
    (0..).zip(records.map_while(Result::ok)).filter_map(|(index, record)| {
        if rules.keys_required && !record.has_key {
            return Some(RecordFault { index, kind: FaultKind::KeyMissing });
        }
        let allowed = rules.timestamps.allows(record.timestamp.get(), rules.now);
        (!allowed).then_some(RecordFault { index, kind: FaultKind::Timestamp(record.timestamp) })
    })
}
