//! The sparse offset index of a segment, in Kafka's format. An entry is 8 bytes, big-endian: a
//! batch's last offset relative to the segment's base offset, then the batch's position.

use core::ops::Range;

use crate::types::{Offset, Position};

pub(super) const ENTRY_BYTES: usize = 8;

/// The offset index of one segment. Entries ascend in both offset and position.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetIndex {
    entries: Vec<(u32, u32)>,
}

impl OffsetIndex {
    /// Parses an index file up to the first invalid entry. Entries must lie before `end_position`
    /// and `end_offset`, and must ascend: a power cut may have left zeros or stale bytes.
    pub fn parse(bytes: &[u8], base: Offset, end_position: Position, end_offset: Offset) -> Self {
        let mut entries: Vec<(u32, u32)> = Vec::with_capacity(bytes.len() / ENTRY_BYTES);
        for entry in bytes.as_chunks::<ENTRY_BYTES>().0 {
            let (relative, position) = entry.split_at(4);
            let relative = u32::from_be_bytes(relative.try_into().expect("four bytes"));
            let position = u32::from_be_bytes(position.try_into().expect("four bytes"));
            let ascends = entries
                .last()
                .is_none_or(|(offset, place)| relative > *offset && position > *place);
            let inside = base.plus(i64::from(relative)) < end_offset
                && u64::from(position) < end_position.get();
            if !ascends || !inside {
                break;
            }
            entries.push((relative, position));
        }
        Self { entries }
    }

    /// Adds a batch.
    ///
    /// # Panics
    /// When the offset is too far from the base, or not above the last entry's.
    pub fn push(&mut self, base: Offset, last_offset: Offset, position: Position) {
        let relative = u32::try_from(last_offset.get() - base.get()).expect("rolled before");
        let position = u32::try_from(position.get()).expect("segments stay below 2 GiB");
        assert!(self.entries.last().is_none_or(|entry| *entry < (relative, position)));
        self.entries.push((relative, position));
    }

    /// The entries, as last offset relative to the base, and position.
    pub fn entries(&self) -> &[(u32, u32)] {
        &self.entries
    }

    /// Size of the index file.
    pub fn bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES
    }

    /// Number of entries for batches that start before `position`.
    pub fn count_before(&self, position: Position) -> usize {
        self.entries.partition_point(|entry| u64::from(entry.1) < position.get())
    }

    /// The entries of the batches that start before `position`.
    pub(super) fn before(&self, position: Position) -> Self {
        Self { entries: self.entries[..self.count_before(position)].to_vec() }
    }

    /// Encodes a range of entries in the file format.
    pub fn encode(&self, entries: Range<usize>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for (relative, position) in &self.entries[entries] {
            bytes.extend_from_slice(&relative.to_be_bytes());
            bytes.extend_from_slice(&position.to_be_bytes());
        }
        bytes
    }

    /// Where to start scanning for `offset`. Returns the position and last offset of the last
    /// indexed batch that ends at or below `offset`, or the start of the segment if there is no
    /// such batch.
    pub fn floor(&self, base: Offset, offset: Offset) -> (Position, Option<Offset>) {
        let relative = offset.get() - base.get();
        let behind = self.entries.partition_point(|entry| i64::from(entry.0) <= relative);
        let Some(at) = behind.checked_sub(1) else { return (Position::ZERO, None) };
        let entry = self.entries[at];
        (position_of(entry), Some(base.plus(i64::from(entry.0))))
    }

    /// The last indexed batch that starts after `start` and at or before `limit`.
    pub fn last_start(&self, start: Position, limit: Position) -> Option<Position> {
        let behind = self.entries.partition_point(|entry| u64::from(entry.1) <= limit.get());
        let position = position_of(self.entries[behind.checked_sub(1)?]);
        (position > start).then_some(position)
    }

    /// The first indexed batch that starts after `position`.
    pub fn next_start(&self, position: Position) -> Option<Position> {
        let behind = self.entries.partition_point(|entry| u64::from(entry.1) <= position.get());
        self.entries.get(behind).map(|entry| position_of(*entry))
    }
}

fn position_of(entry: (u32, u32)) -> Position {
    Position::new(u64::from(entry.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Offset = Offset::new(1000);

    fn index() -> OffsetIndex {
        let mut index = OffsetIndex::default();
        index.push(BASE, Offset::new(1009), Position::new(500));
        index.push(BASE, Offset::new(1019), Position::new(5000));
        index
    }

    #[test]
    fn finds_where_to_look_for_an_offset() {
        let index = index();
        let (first, second) = ((500, Some(1009)), (5000, Some(1019)));
        for (offset, expected) in [
            (1000, (0, None)),
            (1008, (0, None)),
            (1009, first),
            (1018, first),
            (1019, second),
            (2000, second),
        ] {
            let (position, last) = index.floor(BASE, Offset::new(offset));
            assert_eq!((position.get(), last.map(Offset::get)), expected, "{offset}");
        }
        let limit = |start, limit| index.last_start(Position::new(start), Position::new(limit));
        assert_eq!(limit(0, 4999), Some(Position::new(500)));
        assert_eq!(limit(500, 4999), None);
        assert_eq!(index.next_start(Position::new(500)), Some(Position::new(5000)));
    }

    #[test]
    fn believes_only_what_ascends_within_the_segment() {
        let bytes = index().encode(0..2);
        let parse = |bytes: &[u8], position, offset| {
            OffsetIndex::parse(bytes, BASE, Position::new(position), Offset::new(offset))
        };
        assert_eq!(parse(&bytes, 6000, 1020), index());
        assert_eq!(parse(&bytes, 5000, 1020).entries().len(), 1);
        assert_eq!(parse(&bytes, 6000, 1019).entries().len(), 1);
        let mut padded = bytes.clone();
        padded.extend_from_slice(&[0; 80]);
        assert_eq!(parse(&padded, 6000, 1020), index());
        assert_eq!(parse(&bytes[..bytes.len() - 3], 6000, 1020).entries().len(), 1);
    }
}
