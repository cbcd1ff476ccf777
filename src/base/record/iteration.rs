//! Iterates over the records of a batch, borrowing from its uncompressed bytes.

use super::{BatchHeader, TimestampType, varint};
use crate::types::{Offset, Timestamp};

/// An encoding error in a batch's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordError {
    /// The batch has fewer records than its header declares.
    Missing,
    /// A record's length is negative or extends past the end of the batch.
    Length,
    /// A field extends past its record, or a varint is too long for its type.
    Field,
    /// A key, value or header value has a length below -1 (null).
    NegativeLength,
    /// The number of headers is negative or larger than the record has room for.
    HeaderCount,
    HeaderKey,
    /// A record has bytes after its last header.
    LongerThanContent,
    /// The batch has bytes after its last record.
    TrailingBytes,
    /// The offset deltas are not 0, 1, 2 and so on. Only validation checks this.
    OffsetDelta,
}

/// A record of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    /// The record's offset. Meaningful only once the batch has been appended to a log.
    pub offset: Offset,
    /// The record's own timestamp, or the append time under `LogAppendTime`.
    pub timestamp: Timestamp,
    /// The key, `None` for null.
    pub key: Option<&'a [u8]>,
    /// The value, `None` for null: a tombstone in compacted topics.
    pub value: Option<&'a [u8]>,
    /// The headers (KIP-82).
    pub headers: Headers<'a>,
}

/// A record's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header<'a> {
    /// The header's name. UTF-8 by convention, but Kafka does not check that.
    pub key: &'a [u8],
    /// The value, `None` for null.
    pub value: Option<&'a [u8]>,
}

/// The headers of a record, validated when the record was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Headers<'a> {
    count: usize,
    bytes: &'a [u8],
}

impl<'a> Headers<'a> {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over the headers in order. Keys may repeat.
    pub fn iter(&self) -> impl Iterator<Item = Header<'a>> + use<'a> {
        let (bytes, mut at) = (self.bytes, 0);
        (0..self.count)
            .map(move |_| read_header(bytes, &mut at).expect("checked when the record was read"))
    }

    /// The encoded headers, without the count.
    pub(super) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }
}

/// Yields a batch's records, and stops after the first error.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    section: &'a [u8],
    at: usize,
    left: u32,
    base_offset: i64,
    base_timestamp: i64,
    log_append_time: Option<Timestamp>,
}

impl<'a> Records<'a> {
    /// Creates an iterator over `section`, the uncompressed records of the batch that `header`
    /// describes.
    pub fn new(header: &BatchHeader, section: &'a [u8]) -> Self {
        let append_time = header.attributes.timestamp_type() == TimestampType::LogAppendTime;
        Self {
            section,
            at: 0,
            // One iteration per record, plus a last one that checks for trailing bytes.
            left: header.record_count.max(0).unsigned_abs() + 1,
            base_offset: header.base_offset.get(),
            base_timestamp: header.base_timestamp.get(),
            log_append_time: append_time.then_some(header.max_timestamp),
        }
    }

    fn read(&mut self) -> Result<Record<'a>, RecordError> {
        let raw = RawRecord::read(self.section, &mut self.at, |_| {})?;
        let create_time = Timestamp::new(self.base_timestamp.wrapping_add(raw.timestamp_delta));
        Ok(Record {
            offset: Offset::new(self.base_offset.wrapping_add(i64::from(raw.offset_delta))),
            timestamp: self.log_append_time.unwrap_or(create_time),
            key: raw.key,
            value: raw.value,
            headers: raw.headers,
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.left {
            0 => return None,
            1 if self.at == self.section.len() => {
                self.left = 0;
                return None;
            }
            1 => {
                self.left = 0;
                return Some(Err(RecordError::TrailingBytes));
            }
            _ => self.left -= 1,
        }
        let record = self.read();
        if record.is_err() {
            self.left = 0;
        }
        Some(record)
    }
}

/// A record as encoded, with its offset and timestamp relative to the batch.
pub(super) struct RawRecord<'a> {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: Headers<'a>,
}

impl<'a> RawRecord<'a> {
    /// Reads the record at `at` and advances `at` past it. The attributes byte is unused and is
    /// ignored, as in Kafka. `see` gets each header.
    #[inline(always)]
    pub(super) fn read(
        section: &'a [u8],
        at: &mut usize,
        see: impl FnMut(Header<'a>),
    ) -> Result<Self, RecordError> {
        if *at == section.len() {
            return Err(RecordError::Missing);
        }
        let length = varint::read_i32(section, at).ok_or(RecordError::Length)?;
        let length = usize::try_from(length).map_err(|_| RecordError::Length)?;
        let body = section[*at..].get(..length).ok_or(RecordError::Length)?;
        *at += length;
        let mut at = 1;
        let timestamp_delta = varint::read_i64(body, &mut at).ok_or(RecordError::Field)?;
        let offset_delta = varint::read_i32(body, &mut at).ok_or(RecordError::Field)?;
        let key = read_nullable(body, &mut at)?;
        let value = read_nullable(body, &mut at)?;
        let headers = read_headers(body, at, see)?;
        Ok(Self { timestamp_delta, offset_delta, key, value, headers })
    }
}

#[inline(always)]
fn read_nullable<'a>(body: &'a [u8], at: &mut usize) -> Result<Option<&'a [u8]>, RecordError> {
    let length = varint::read_i32(body, at).ok_or(RecordError::Field)?;
    let Ok(length) = usize::try_from(length) else {
        return if length == -1 { Ok(None) } else { Err(RecordError::NegativeLength) };
    };
    let bytes = body[*at..].get(..length).ok_or(RecordError::Field)?;
    *at += length;
    Ok(Some(bytes))
}

/// Reads the headers, which must fill the rest of the record.
#[inline(always)]
fn read_headers<'a>(
    body: &'a [u8],
    mut at: usize,
    see: impl FnMut(Header<'a>),
) -> Result<Headers<'a>, RecordError> {
    let count = varint::read_i32(body, &mut at).ok_or(RecordError::Field)?;
    let bytes = &body[at..];
    if count != 0 {
        return check_headers(count, bytes, see);
    }
    if !bytes.is_empty() {
        return Err(RecordError::LongerThanContent);
    }
    Ok(Headers::default())
}

fn check_headers<'a>(
    count: i32,
    bytes: &'a [u8],
    mut see: impl FnMut(Header<'a>),
) -> Result<Headers<'a>, RecordError> {
    let count = usize::try_from(count).map_err(|_| RecordError::HeaderCount)?;
    if count > bytes.len() {
        return Err(RecordError::HeaderCount);
    }
    let mut at = 0;
    for _ in 0..count {
        see(read_header(bytes, &mut at)?);
    }
    if at != bytes.len() {
        return Err(RecordError::LongerThanContent);
    }
    Ok(Headers { count, bytes })
}

#[inline(always)]
fn read_header<'a>(bytes: &'a [u8], at: &mut usize) -> Result<Header<'a>, RecordError> {
    let key = read_nullable(bytes, at)?.ok_or(RecordError::HeaderKey)?;
    Ok(Header { key, value: read_nullable(bytes, at)? })
}
