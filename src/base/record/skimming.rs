//! Scans the records of a compressed batch while skipping keys and values, for validation and
//! timestamp lookups. Decompression is streamed, so no record has to fit in memory.

use super::compression::Decompressor;
use super::schema_ids::{ID_HEADERS, PREFIX_BYTES, SchemaMark, SchemaRules};
use super::varint::{I32_BYTES_MAX, I64_BYTES_MAX, from_bits_32, from_bits_64};
use super::walk::Walk;
use super::{BatchHeader, Codec, DecompressError, Invalid, RecordError, Rules};
use crate::types::{Offset, Timestamp};

/// The metadata of a record that was read without its key and value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Skimmed {
    /// The record's offset. Meaningful only once the batch has been appended to a log.
    pub offset: Offset,
    /// The record's own timestamp, even under `LogAppendTime`.
    pub timestamp: Timestamp,
    /// Whether the key is non-null.
    pub has_key: bool,
}

/// Why skimming failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SkimError {
    /// The compressed data is corrupt, or its output exceeds the limit.
    Decompress(DecompressError),
    /// A record is malformed.
    Record(RecordError),
}

impl From<DecompressError> for SkimError {
    fn from(error: DecompressError) -> Self {
        Self::Decompress(error)
    }
}

impl From<RecordError> for SkimError {
    fn from(error: RecordError) -> Self {
        Self::Record(error)
    }
}

impl From<SkimError> for Invalid {
    fn from(error: SkimError) -> Self {
        match error {
            SkimError::Decompress(error) => error.into(),
            SkimError::Record(error) => Self::Record(error),
        }
    }
}

/// Yields the metadata of each record, and stops after the first error.
#[derive(Debug)]
pub struct Skimmer<'a> {
    source: Decompressor<'a>,
    base_offset: i64,
    base_timestamp: i64,
    /// The number of iterations left: one per remaining record, plus one that checks for trailing
    /// bytes.
    turns: u32,
    /// Unread bytes of the current record.
    left: usize,
    /// The announced size of the current record.
    length: usize,
    /// If set, each record leaves the marks of its key and its value here.
    pub(super) marks: Option<[Option<SchemaMark>; 2]>,
}

impl<'a> Skimmer<'a> {
    /// Creates an iterator over the records in `stored_section`, which is a batch's bytes after its
    /// header. `bytes_max` limits their decompressed size.
    ///
    /// # Errors
    ///
    /// Fails if the codec is unknown or the start of the data is corrupt.
    pub fn new(
        header: &BatchHeader,
        stored_section: &'a [u8],
        bytes_max: usize,
    ) -> Result<Self, SkimError> {
        let codec: Codec = header.attributes.codec().map_err(|_| DecompressError::Corrupt)?;
        Ok(Self {
            source: Decompressor::new(codec, stored_section, bytes_max)?,
            base_offset: header.base_offset.get(),
            base_timestamp: header.base_timestamp.get(),
            turns: header.record_count.max(0).unsigned_abs() + 1,
            left: 0,
            length: 0,
            marks: None,
        })
    }

    fn record(&mut self) -> Result<Skimmed, SkimError> {
        if self.source.fill()?.is_empty() {
            return Err(RecordError::Missing.into());
        }
        // The record's length is not known yet, so read the length prefix without a limit.
        self.left = usize::MAX;
        let length = self.read_i32(RecordError::Length)?;
        self.left = usize::try_from(length).map_err(|_| RecordError::Length)?;
        self.length = self.left;
        // Skip the unused attributes byte.
        self.byte(RecordError::Field)?;
        let timestamp_delta = from_bits_64(self.bits(I64_BYTES_MAX, RecordError::Field)?);
        let offset_delta = self.read_i32(RecordError::Field)?;
        let has_key = if self.marks.is_some() { self.read_marks()? } else { self.skip_fields()? };
        if self.left > 0 {
            return Err(RecordError::LongerThanContent.into());
        }
        Ok(Skimmed {
            offset: Offset::new(self.base_offset.wrapping_add(i64::from(offset_delta))),
            timestamp: Timestamp::new(self.base_timestamp.wrapping_add(timestamp_delta)),
            has_key,
        })
    }

    #[inline]
    fn byte(&mut self, missing: RecordError) -> Result<u8, SkimError> {
        self.left = self.left.checked_sub(1).ok_or(missing)?;
        let byte = *self.source.fill()?.first().ok_or(RecordError::Length)?;
        self.source.consume(1);
        Ok(byte)
    }

    /// Reads a varint of at most `bytes_max` bytes, without zigzag decoding.
    fn bits(&mut self, bytes_max: usize, missing: RecordError) -> Result<u64, SkimError> {
        let mut bits = 0;
        for index in 0..bytes_max {
            let byte = self.byte(missing)?;
            bits |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(bits);
            }
        }
        Err(missing.into())
    }

    fn read_i32(&mut self, missing: RecordError) -> Result<i32, SkimError> {
        Ok(from_bits_32(self.bits(I32_BYTES_MAX, missing)?))
    }

    /// Skips a key or value. Returns `false` if it is null.
    fn skip_nullable(&mut self) -> Result<bool, SkimError> {
        self.pass_nullable(|_| {})
    }

    /// Skips a key or value, and returns the result of `read` for its first bytes.
    fn read_prefix<T>(&mut self, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, SkimError> {
        let (mut prefix, mut length) = ([0; PREFIX_BYTES], 0);
        let is_present = self.pass_nullable(|piece| {
            let count = piece.len().min(PREFIX_BYTES - length);
            prefix[length..][..count].copy_from_slice(&piece[..count]);
            length += count;
        })?;
        Ok(is_present.then(|| read(&prefix[..length])))
    }

    fn pass_nullable(&mut self, mut see: impl FnMut(&[u8])) -> Result<bool, SkimError> {
        let length = self.read_i32(RecordError::Field)?;
        let Ok(mut count) = usize::try_from(length) else {
            let null = length == -1;
            return if null { Ok(false) } else { Err(RecordError::NegativeLength.into()) };
        };
        self.left = self.left.checked_sub(count).ok_or(RecordError::Field)?;
        while count > 0 {
            let piece = self.source.fill()?;
            let step = piece.len().min(count);
            if step == 0 {
                return Err(RecordError::Length.into());
            }
            see(&piece[..step]);
            self.source.consume(step);
            count -= step;
        }
        Ok(true)
    }

    #[inline(always)]
    fn header_count(&mut self) -> Result<usize, SkimError> {
        let count = self.read_i32(RecordError::Field)?;
        let count = usize::try_from(count).map_err(|_| RecordError::HeaderCount)?;
        if count > self.left {
            return Err(RecordError::HeaderCount.into());
        }
        Ok(count)
    }

    /// Like [`Self::skip_fields`], but sets `marks`.
    #[inline(never)]
    fn read_marks(&mut self) -> Result<bool, SkimError> {
        let of_data = [self.read_prefix(SchemaMark::read)?, self.read_prefix(SchemaMark::read)?];
        let mut marks = of_data;
        for _ in 0..self.header_count()? {
            let part = self.read_prefix(|name| ID_HEADERS.iter().position(|it| *it == name))?;
            let part = part.ok_or(RecordError::HeaderKey)?;
            let of_header = self.read_prefix(SchemaMark::read)?;
            if let Some(part) = part {
                marks[part] = of_data[part].map(|mark| of_header.unwrap_or(mark));
            }
        }
        self.marks = Some(marks);
        Ok(marks[0].is_some())
    }

    /// Skips the key, the value and the headers. Returns whether there is a key.
    fn skip_fields(&mut self) -> Result<bool, SkimError> {
        let has_key = self.skip_nullable()?;
        self.skip_nullable()?;
        for _ in 0..self.header_count()? {
            if !self.skip_nullable()? {
                return Err(RecordError::HeaderKey.into());
            }
            self.skip_nullable()?;
        }
        Ok(has_key)
    }

    fn end(&mut self) -> Option<SkimError> {
        match self.source.fill() {
            Ok([]) => None,
            Ok(_) => Some(RecordError::TrailingBytes.into()),
            Err(error) => Some(error.into()),
        }
    }
}

impl Iterator for Skimmer<'_> {
    type Item = Result<Skimmed, SkimError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.turns = self.turns.checked_sub(1)?;
        if self.turns == 0 {
            return self.end().map(Err);
        }
        let record = self.record();
        if record.is_err() {
            self.turns = 0;
        }
        Some(record)
    }
}

/// Checks all records of a compressed batch and summarizes their timestamps and keys, as
/// [`super::walk::walk`] does for an uncompressed batch.
pub(super) fn walk(
    header: &BatchHeader,
    stored_section: &[u8],
    rules: &Rules,
    schemas: Option<&SchemaRules<'_>>,
) -> Result<Walk, Invalid> {
    let mut walk = Walk::EMPTY;
    let mut records = Skimmer::new(header, stored_section, rules.section_bytes_max)?;
    records.marks = schemas.map(|_| [None; 2]);
    for offset in header.base_offset.get().. {
        let Some(record) = records.next().transpose()? else { break };
        if records.length > rules.record_bytes_max {
            return Err(Invalid::RecordTooLarge);
        }
        if record.offset.get() != offset {
            return Err(Invalid::Record(RecordError::OffsetDelta));
        }
        if schemas.is_some_and(|it| it.fault(0, records.marks.unwrap_or_default()).is_some()) {
            return Err(Invalid::SchemaId);
        }
        walk.see(record.timestamp.get());
        walk.keyless |= !record.has_key;
    }
    Ok(walk.ended())
}
