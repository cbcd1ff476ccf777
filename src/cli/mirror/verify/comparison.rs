//! Compares the records of one partition, as they arrive from both sides.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState};

use crate::mirror::copy::lacks_records;
use crate::record::{BatchHeader, Record};

/// The indexes of the two sides.
pub(super) const SOURCE: usize = 0;
pub(super) const TARGET: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordDigest {
    offset: i64,
    key: Option<u64>,
    content: u64,
    is_tombstone: bool,
    timestamp: i64,
    /// Set if its batch has lost records.
    is_beside_gap: bool,
}

impl RecordDigest {
    pub(super) fn of(header: &BatchHeader, record: &Record<'_>, seed: &RandomState) -> Self {
        let mut content = seed.build_hasher();
        record.value.hash(&mut content);
        record.headers.iter().for_each(|it| (it.key, it.value).hash(&mut content));
        let (offset, key) = (record.offset.get(), record.key.map(|it| seed.hash_one(it)));
        Self {
            offset,
            key,
            content: content.finish(),
            is_tombstone: record.value.is_none(),
            timestamp: record.timestamp.get(),
            is_beside_gap: lacks_records(header),
        }
    }

    fn has_content_of(&self, other: &Self) -> bool {
        (self.key, self.content) == (other.key, other.content)
    }
}

/// The number of differing records, and the offsets of the first and the last one.
pub(super) type DifferingRange = (u64, i64, i64);

fn widened(range: Option<DifferingRange>, offset: i64) -> Option<DifferingRange> {
    let (count, first, last) = range.unwrap_or((0, offset, offset));
    Some((count + 1, first.min(offset), last.max(offset)))
}

#[derive(Debug, Default)]
pub(super) struct PartitionComparison {
    is_compacted: bool,
    /// The records that the other side has not reached yet.
    waiting: [VecDeque<RecordDigest>; 2],
    /// For a compacted topic: the offset of each key's last value on each side.
    latest: BTreeMap<u64, [Option<i64>; 2]>,
    /// Offsets at which both sides have a record, but not the same.
    changed: Option<DifferingRange>,
    /// Offsets that only one side has.
    unmatched: Option<DifferingRange>,
    pub(super) equal: u64,
    /// Those of `equal` whose timestamps the source's compaction has changed.
    pub(super) shifted: u64,
}

impl PartitionComparison {
    pub(super) fn new(is_compacted: bool) -> Self {
        Self { is_compacted, ..Self::default() }
    }

    pub(super) fn push(&mut self, side: usize, record: RecordDigest) {
        self.waiting[side].push_back(record);
    }

    /// Compares the records before `end`, up to which both sides have been read.
    pub(super) fn advance(&mut self, end: i64) {
        while let Some(offset) = self.waiting.iter().filter_map(|it| Some(it.front()?.offset)).min()
            && offset < end
        {
            let pair = self.waiting.each_mut().map(|it| it.pop_front_if(|it| it.offset == offset));
            match pair {
                [Some(original), Some(copy)] => self.compare(&original, &copy),
                _ if self.is_compacted => {}
                _ => self.unmatched = widened(self.unmatched, offset),
            }
            for (side, record) in pair.into_iter().enumerate().filter(|_| self.is_compacted) {
                if let Some(RecordDigest { key: Some(key), is_tombstone, .. }) = record {
                    self.latest.entry(key).or_default()[side] = (!is_tombstone).then_some(offset);
                }
            }
        }
    }

    /// Redpanda's compaction shifts the timestamps in a batch that loses records. The copy has those
    /// that were written.
    fn compare(&mut self, original: &RecordDigest, copy: &RecordDigest) {
        let is_shifted = original.timestamp != copy.timestamp;
        if original.has_content_of(copy) && (!is_shifted || original.is_beside_gap) {
            self.equal += 1;
            self.shifted += u64::from(is_shifted);
        } else {
            self.changed = widened(self.changed, copy.offset);
        }
    }

    /// Ends the common range. Returns whether some keys have different last values in it.
    pub(super) fn close_range(&mut self) -> bool {
        self.latest.retain(|_, [one, other]| one != other);
        !self.latest.is_empty()
    }

    /// Takes a record after the common range, for which its side may have compacted an older one.
    pub(super) fn supersede(&mut self, side: usize, record: RecordDigest) {
        let lacks_newer = |it: &[Option<i64>; 2]| it[side] < it[1 - side];
        if let Some(key) = record.key.filter(|key| self.latest.get(key).is_some_and(lacks_newer)) {
            self.latest.remove(&key);
        }
    }

    /// Retention has passed the offsets before `start` meanwhile, so one side may lack them.
    pub(super) fn differences(&self, start: i64) -> [(&'static str, Option<DifferingRange>); 3] {
        let keys = self.latest.values().filter_map(|[one, other]| *one.max(other));
        [
            ("records that differ", self.changed),
            ("records that only one side has", self.unmatched.filter(|it| it.2 >= start)),
            ("keys whose last values differ", keys.filter(|it| *it >= start).fold(None, widened)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: RecordDigest = RecordDigest {
        offset: 0,
        key: None,
        content: 0,
        is_tombstone: false,
        timestamp: 5,
        is_beside_gap: false,
    };

    /// A letter is a key at the offset of its place. Upper case is a tombstone, and `.` a gap.
    fn counts(is_compacted: bool, logs: [&str; 2], start: i64) -> [u64; 3] {
        let (mut comparison, end) =
            (PartitionComparison::new(is_compacted), logs[0].len().min(logs[1].len()) as i64);
        let mut records = Vec::new();
        for (side, log) in logs.into_iter().enumerate() {
            for (offset, letter) in (0..).zip(log.bytes()).filter(|it| it.1 != b'.') {
                let (key, is_tombstone) =
                    (Some(letter.to_ascii_lowercase().into()), letter.is_ascii_uppercase());
                records.push((side, RecordDigest { offset, key, is_tombstone, ..RECORD }));
            }
        }
        records.iter().for_each(|it| comparison.push(it.0, it.1));
        comparison.advance(end);
        comparison.close_range();
        records
            .iter()
            .filter(|it| it.1.offset >= end)
            .for_each(|it| comparison.supersede(it.0, it.1));
        comparison.differences(start).map(|it| it.1.map_or(0, |it| it.0))
    }

    #[test]
    fn only_a_batch_that_has_lost_records_at_the_source_excuses_another_timestamp() {
        let beside_gap = RecordDigest { is_beside_gap: true, ..RECORD };
        for (original, copy, expected) in [
            (RECORD, beside_gap, (1, 0)),
            (RecordDigest { timestamp: 6, ..beside_gap }, RECORD, (1, 1)),
            (RecordDigest { timestamp: 6, ..RECORD }, beside_gap, (0, 0)),
            (RecordDigest { timestamp: 6, content: 1, ..beside_gap }, RECORD, (0, 0)),
        ] {
            let mut comparison = PartitionComparison::new(true);
            comparison.push(SOURCE, original);
            comparison.push(TARGET, copy);
            comparison.advance(1);
            assert_eq!((comparison.equal, comparison.shifted), expected);
            assert_eq!(comparison.differences(0)[0].1.is_some(), expected.0 == 0);
        }
    }

    #[test]
    fn only_compaction_and_retention_excuse_a_missing_record() {
        for (is_compacted, logs, start, expected) in [
            (false, ["abcd", "abc"], 0, [0, 0, 0]),
            (false, ["abc", "axc"], 3, [1, 0, 0]),
            (false, ["aba", ".ba"], 0, [0, 1, 0]),
            (false, ["aba", ".ba"], 1, [0, 0, 0]),
            (true, ["aba", ".ba"], 0, [0, 0, 0]),
            (true, ["aba", "ab."], 0, [0, 0, 1]),
            (true, [".b.", "abA"], 0, [0, 0, 0]),
            (true, ["abA", "ab."], 0, [0, 0, 1]),
            (true, [".b.", "ab."], 0, [0, 0, 1]),
            (true, [".ba", "ab"], 0, [0, 0, 0]),
            (true, ["aba", ".b"], 0, [0, 0, 1]),
        ] {
            assert_eq!(counts(is_compacted, logs, start), expected, "{logs:?}");
        }
    }
}
