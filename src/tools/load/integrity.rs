//! Finds lost and doubled records in constant memory.
//!
//! The offset ranges of a partition's acknowledged batches must cover the offsets that the
//! partition has gained, each exactly once. A lost batch leaves its offsets to another batch, and
//! a doubled batch takes offsets that no acknowledgement names.

use core::ops::Range;

use serde::{Deserialize, Serialize};

/// The acknowledgements of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OffsetTally {
    records: u64,
    /// The sum of `hash(end) - hash(start)` of all ranges. The terms of adjacent ranges cancel.
    digest: u64,
    /// The offset after the highest acknowledged one.
    end: i64,
    /// Set if an acknowledgement named no offset, which leaves only the count.
    lacks_offsets: bool,
}

fn digest(range: &Range<i64>) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let hash = |offset: i64| {
        let spread = (offset as u64).wrapping_mul(ODD);
        (spread ^ (spread >> 29)).wrapping_mul(ODD)
    };
    hash(range.end).wrapping_sub(hash(range.start))
}

impl OffsetTally {
    pub(super) fn acknowledge(&mut self, base_offset: i64, records: u64) {
        let end = base_offset.saturating_add_unsigned(records);
        let (digest, lacks_offsets) = (digest(&(base_offset..end)), base_offset < 0);
        self.add(Self { records, digest, end, lacks_offsets });
    }

    pub fn add(&mut self, other: Self) {
        self.records += other.records;
        self.digest = self.digest.wrapping_add(other.digest);
        self.end = self.end.max(other.end);
        self.lacks_offsets |= other.lacks_offsets;
    }
}

/// Whether the cluster holds each acknowledged record once. The counts are lower bounds.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Integrity {
    pub checked: u64,
    pub lost: u64,
    pub doubled: u64,
    /// Offsets that may belong to transaction markers, other producers or abandoned batches. A
    /// doubled record could hide among them, and so could a lost one.
    pub unexplained: u64,
    /// The first partitions with a lost or doubled record.
    pub partitions: Vec<String>,
}

impl Integrity {
    const PARTITIONS_MAX: usize = 5;

    /// Checks a partition that has gained the offsets `gained`. `is_alone` says that only the
    /// acknowledged batches can have taken offsets.
    pub fn of(
        name: impl FnOnce() -> String,
        tally: OffsetTally,
        gained: &Range<i64>,
        is_alone: bool,
    ) -> Self {
        let stored = gained.end.saturating_sub(gained.start).max(0) as u64;
        let beyond_end = tally.end.saturating_sub(gained.end).max(0) as u64;
        let is_misplaced =
            stored == tally.records && !tally.lacks_offsets && tally.digest != digest(gained);
        let lost = tally.records.saturating_sub(stored).max(beyond_end).max(is_misplaced.into());
        let lost = lost.min(tally.records);
        let surplus = (stored + lost).saturating_sub(tally.records);
        let (doubled, unexplained) = if is_alone { (surplus, 0) } else { (0, surplus) };
        let partitions = Vec::from_iter((lost + doubled > 0).then(name));
        Self { checked: tally.records, lost, doubled, unexplained, partitions }
    }

    pub fn add(&mut self, other: &Self) {
        self.checked = self.checked.saturating_add(other.checked);
        self.lost = self.lost.saturating_add(other.lost);
        self.doubled = self.doubled.saturating_add(other.doubled);
        self.unexplained = self.unexplained.saturating_add(other.unexplained);
        self.partitions.extend_from_slice(&other.partitions);
        self.partitions.truncate(Self::PARTITIONS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(bases: &[i64], end: i64, is_alone: bool) -> (u64, u64) {
        let mut tally = OffsetTally::default();
        bases.iter().for_each(|base| tally.acknowledge(*base, 10));
        let found = Integrity::of(String::new, tally, &(100..end), is_alone);
        (found.lost, found.doubled)
    }

    #[test]
    fn acknowledged_ranges_must_cover_the_new_offsets_once() {
        assert_eq!(found(&[110, 100, 120], 130, true), (0, 0));
        assert_eq!(found(&[100, 110, 110], 120, true), (10, 0), "a truncation reuses offsets");
        assert_eq!(found(&[100, 120], 130, true), (0, 10), "a retry was stored twice");
        assert_eq!(found(&[100, 100, 120], 130, true), (1, 1), "the counts alone would agree");
        assert_eq!(found(&[100, 120], 130, false), (0, 0), "another producer wrote");
        assert_eq!(found(&[100, 150], 150, false), (10, 0), "the end is gone");
        assert_eq!(found(&[100, -1], 120, true), (0, 0));
    }
}
