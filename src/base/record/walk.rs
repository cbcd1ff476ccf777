//! The validation pass over all records of an uncompressed batch.
//!
//! Apart from the checksum, this pass is the main cost of validation. It therefore has a fast path
//! for "usual" records: those with no headers, varints of at most two bytes, and the expected
//! offset delta. The fast path is three times as fast as the general one. It never rejects a
//! record; any other record is parsed by [`RawRecord::read`].

use core::ops::Range;

use super::iteration::RawRecord;
use super::{Header, RecordError};
use crate::types::Timestamp;

/// Bound of the values that fit a two-byte zigzag varint: `-TWO_BYTES_BELOW..TWO_BYTES_BELOW`.
const TWO_BYTES_BELOW: i32 = 1 << 13;
/// Base timestamps for which adding a two-byte delta can neither overflow nor give -1 (no
/// timestamp).
const USUAL_BASE_TIMESTAMPS: Range<i64> = TWO_BYTES_BELOW as i64..i64::MAX - TWO_BYTES_BELOW as i64;
/// Number of bytes that the fast path loads from the start of a record: enough for all fields
/// before the key.
const WINDOW_BYTES: usize = 16;

/// The number of records to parse on the slow path after a record fails the fast path. Neighbouring
/// records tend to be alike, so retrying the fast path at once would probably fail too.
const UNUSUAL_RUN: i32 = 16;

/// The summary of a pass over a batch's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Walk {
    /// The earliest timestamp other than -1, or -1 if no record has one.
    pub(super) min_timestamp: i64,
    /// The latest timestamp, at least -1.
    pub(super) max_timestamp: i64,
    /// Whether any record lacks a key.
    pub(super) keyless: bool,
}

impl Walk {
    /// The state before the first record.
    pub(super) const EMPTY: Self =
        Self { min_timestamp: i64::MAX, max_timestamp: Timestamp::NONE.get(), keyless: false };

    /// Finalizes the summary after the last record.
    pub(super) fn ended(mut self) -> Self {
        self.min_timestamp = self.min_timestamp.min(self.max_timestamp);
        self
    }

    pub(super) fn see(&mut self, timestamp: i64) {
        self.max_timestamp = self.max_timestamp.max(timestamp);
        if timestamp != Timestamp::NONE.get() {
            self.min_timestamp = self.min_timestamp.min(timestamp);
        }
    }
}

/// A further check within the pass. `()` checks nothing and costs nothing.
pub(super) trait RecordScreen<'a> {
    /// Sees a record of the fast path, which has a value and no headers.
    fn usual_record(&mut self, _key: Option<&[u8]>, _value: &[u8]) {}

    fn header(&mut self, _header: Header<'a>) {}

    /// Sees any other record, after its headers.
    fn record(&mut self, _key: Option<&[u8]>, _value: Option<&[u8]>) {}
}

impl RecordScreen<'_> for () {}

/// Reads all records. Checks that their count matches the header, that offset deltas count up from
/// 0, and that no bytes are left.
pub(super) fn walk<'a>(
    section: &'a [u8],
    record_count: i32,
    base_timestamp: Timestamp,
    screen: &mut impl RecordScreen<'a>,
) -> Result<Walk, RecordError> {
    let mut walk = Walk::EMPTY;
    let base_timestamp = base_timestamp.get();
    let usual = USUAL_BASE_TIMESTAMPS.contains(&base_timestamp);
    let (mut at, mut index) = (0, 0);
    let mut usual_from = if usual { 0 } else { record_count };
    while index < record_count {
        if index >= usual_from {
            let mut run = UsualRun::new(at, index);
            run.pass(section, record_count, screen);
            if run.index == index {
                usual_from = index + UNUSUAL_RUN;
            } else {
                walk.see(base_timestamp + i64::from(run.min_delta));
                walk.see(base_timestamp + i64::from(run.max_delta));
                walk.keyless |= run.keyless;
                (at, index) = (run.at, run.index);
                continue;
            }
        }
        let record = RawRecord::read(section, &mut at, |header| screen.header(header))?;
        screen.record(record.key, record.value);
        if record.offset_delta != index {
            return Err(RecordError::OffsetDelta);
        }
        walk.see(base_timestamp.wrapping_add(record.timestamp_delta));
        walk.keyless |= record.key.is_none();
        index += 1;
    }
    if at != section.len() {
        return Err(RecordError::TrailingBytes);
    }
    Ok(walk.ended())
}

/// The state of the fast path over consecutive "usual" records: no headers, and varints of at most
/// two bytes.
struct UsualRun {
    /// The position of the next record.
    at: usize,
    /// The index of the next record.
    index: i32,
    /// The smallest timestamp delta in the run.
    min_delta: i32,
    max_delta: i32,
    keyless: bool,
}

impl UsualRun {
    fn new(at: usize, index: i32) -> Self {
        Self { at, index, min_delta: i32::MAX, max_delta: i32::MIN, keyless: false }
    }

    /// Advances over records until one does not qualify for the fast path or the index reaches
    /// `count`.
    fn pass<'a>(&mut self, section: &[u8], count: i32, screen: &mut impl RecordScreen<'a>) {
        while self.index < count.min(1 << 6) {
            let offset_delta = (self.index << 1) as u8;
            if self.step(section, [offset_delta], screen).is_none() {
                return;
            }
        }
        while self.index < count.min(TWO_BYTES_BELOW) {
            let zigzag = self.index << 1;
            let offset_delta = [zigzag as u8 | 0x80, (zigzag >> 7) as u8];
            if self.step(section, offset_delta, screen).is_none() {
                return;
            }
        }
    }

    /// Advances past one record. Returns `None` instead if the record does not qualify for the fast
    /// path or its encoded offset delta differs from `offset_delta`.
    #[inline(always)]
    fn step<'a, const N: usize>(
        &mut self,
        section: &[u8],
        offset_delta: [u8; N],
        screen: &mut impl RecordScreen<'a>,
    ) -> Option<()> {
        let rest = section.get(self.at..)?;
        let window = rest.first_chunk::<WINDOW_BYTES>()?;
        let (length, body_at) = short(window, 0)?;
        let (timestamp_delta, offset_at) = short(window, body_at + 1)?;
        if window[offset_at..offset_at + N] != offset_delta {
            return None;
        }
        let (key_length, key_at) = short(window, offset_at + N)?;
        let record = rest.get(..body_at + (length >> 1) as usize)?;
        let value = record.get(key_at + (key_length >> 1) as usize..)?;
        let (value_length, content_at) = short(value.first_chunk::<2>()?, 0)?;
        let (header_count, content) = value.split_last()?;
        // Odd zigzag values are negative; 1 encodes -1, a null key.
        if key_length & 1 != 0 {
            if key_length != 1 {
                return None;
            }
            self.keyless = true;
        }
        let usual = content_at + (value_length >> 1) as usize == content.len();
        if !usual || (value_length | length) & 1 != 0 || *header_count != 0 {
            return None;
        }
        let delta = (timestamp_delta >> 1) as i32 ^ -((timestamp_delta & 1) as i32);
        self.min_delta = self.min_delta.min(delta);
        self.max_delta = self.max_delta.max(delta);
        self.at += record.len();
        self.index += 1;
        let key = record.get(key_at..key_at + (key_length >> 1) as usize);
        let content = content.get(content_at..).unwrap_or_default();
        screen.usual_record(key.filter(|_| key_length != 1), content);
        Some(())
    }
}

/// Reads a one- or two-byte varint at `at`, without zigzag decoding. Also returns the position
/// after it.
#[inline(always)]
fn short<const N: usize>(bytes: &[u8; N], at: usize) -> Option<(u32, usize)> {
    let first = u32::from(bytes[at]);
    if first < 0x80 {
        return Some((first, at + 1));
    }
    let second = u32::from(bytes[at + 1]);
    if second < 0x80 { Some((first & 0x7f | second << 7, at + 2)) } else { None }
}
