//! The time index of a segment, in Kafka's format. An entry has the largest timestamp so far and
//! the relative offset of its batch: 12 bytes, big-endian.

use core::ops::Range;

use crate::types::{Offset, Timestamp};

pub(super) const ENTRY_BYTES: usize = 12;

/// The time index of one segment. Entries ascend in both timestamp and offset.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TimeIndex {
    entries: Vec<(i64, u32)>,
}

impl TimeIndex {
    /// Parses an index file up to the first entry that does not ascend or is not before
    /// `end_offset`.
    pub fn parse(bytes: &[u8], base: Offset, end_offset: Offset) -> Self {
        let mut entries: Vec<(i64, u32)> = Vec::with_capacity(bytes.len() / ENTRY_BYTES);
        for entry in bytes.as_chunks::<ENTRY_BYTES>().0 {
            let (timestamp, relative) = entry.split_at(8);
            let timestamp = i64::from_be_bytes(timestamp.try_into().expect("eight bytes"));
            let relative = u32::from_be_bytes(relative.try_into().expect("four bytes"));
            let ascends =
                entries.last().is_none_or(|(time, offset)| timestamp > *time && relative > *offset);
            let inside = base.plus(i64::from(relative)) < end_offset;
            if !ascends || !inside || timestamp < 0 {
                break;
            }
            entries.push((timestamp, relative));
        }
        Self { entries }
    }

    /// Adds an entry for the largest timestamp so far, if it is above the last entry's.
    ///
    /// # Panics
    ///
    /// If the offset is too far from the base.
    pub fn push(&mut self, base: Offset, timestamp: Timestamp, offset: Offset) {
        let relative = u32::try_from(offset.get() - base.get()).expect("rolled before");
        let ascends = self
            .entries
            .last()
            .is_none_or(|(time, place)| timestamp.get() > *time && relative > *place);
        if ascends && timestamp.get() >= 0 {
            self.entries.push((timestamp.get(), relative));
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Size of the index file.
    pub fn bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES
    }

    /// Number of entries with a relative offset up to `relative`, inclusive.
    pub fn count_to(&self, relative: u32) -> usize {
        self.entries.partition_point(|entry| entry.1 <= relative)
    }

    /// Drops the entries after the offset `relative`, or all entries for `None`.
    pub fn keep_to(&mut self, relative: Option<u32>) {
        let kept = relative.map_or(0, |relative| self.count_to(relative));
        self.entries.truncate(kept);
    }

    pub(super) fn prefix(&self, entries: usize) -> Self {
        Self { entries: self.entries[..entries].to_vec() }
    }

    /// Encodes a range of entries in the file format.
    pub fn encode(&self, entries: Range<usize>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for (timestamp, relative) in &self.entries[entries] {
            bytes.extend_from_slice(&timestamp.to_be_bytes());
            bytes.extend_from_slice(&relative.to_be_bytes());
        }
        bytes
    }

    /// An offset before which no record has a timestamp of `timestamp` or later.
    pub fn floor(&self, base: Offset, timestamp: Timestamp) -> Offset {
        let behind = self.entries.partition_point(|entry| entry.0 < timestamp.get());
        behind.checked_sub(1).map_or(base, |at| base.plus(i64::from(self.entries[at].1)))
    }

    /// Whether sealing can end this index with the segment's `largest` timestamp. If not, the index
    /// belongs to another segment.
    pub fn leads_to(&self, base: Offset, largest: Option<(Timestamp, Offset)>) -> bool {
        self.last(base).is_none_or(|(last, last_at)| {
            largest.is_some_and(|(largest, at)| last == largest || (last < largest && last_at < at))
        })
    }

    /// The first entry's timestamp.
    pub fn first(&self) -> Option<Timestamp> {
        self.entries.first().map(|(timestamp, _)| Timestamp::new(*timestamp))
    }

    /// The largest timestamp, and the offset of the batch that has it.
    pub fn last(&self, base: Offset) -> Option<(Timestamp, Offset)> {
        let (timestamp, relative) = self.entries.last()?;
        Some((Timestamp::new(*timestamp), base.plus(i64::from(*relative))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Offset = Offset::new(50);

    fn index() -> TimeIndex {
        let mut index = TimeIndex::default();
        for (timestamp, offset) in [(100, 53), (90, 55), (100, 56), (200, 60)] {
            index.push(BASE, Timestamp::new(timestamp), Offset::new(offset));
        }
        index
    }

    #[test]
    fn only_growing_timestamps_make_entries() {
        let index = index();
        assert_eq!(index.len(), 2);
        assert_eq!(index.last(BASE), Some((Timestamp::new(200), Offset::new(60))));
        for (timestamp, offset) in [(0, 50), (100, 50), (101, 53), (200, 53), (201, 60)] {
            assert_eq!(index.floor(BASE, Timestamp::new(timestamp)).get(), offset, "{timestamp}");
        }
    }

    #[test]
    fn believes_only_what_ascends_within_the_segment() {
        let mut bytes = index().encode(0..index().len());
        bytes.extend_from_slice(&[0; 24]);
        assert_eq!(TimeIndex::parse(&bytes, BASE, Offset::new(61)), index());
        assert_eq!(TimeIndex::parse(&bytes, BASE, Offset::new(60)).len(), 1);
    }
}
