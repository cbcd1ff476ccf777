//! Aborted transactions, and Kafka's `.txnindex` file for them. An entry belongs to the segment
//! that contains its abort marker. The file is written when that segment is sealed; until then the
//! entries are stored in checkpoints.

use super::Log;
use super::read::{Load, Step};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{Offset, ProducerId};

/// Size of an entry: a 16-bit version, which is 0, and four 64-bit numbers, big-endian.
const ENTRY_BYTES: usize = 34;
/// Maximum aborted transactions per segment. The segment rolls at this number, which bounds the
/// size of a checkpoint.
const SEGMENT_ENTRIES_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    pub marker_offset: Offset,
    /// Transactions that are aborted later begin at or after this offset.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    /// Whether a batch has records of this transaction.
    pub fn contains(&self, header: &BatchHeader) -> bool {
        header.attributes.is_transactional()
            && !header.attributes.is_control()
            && header.producer_id == self.producer_id
            && (self.first_offset..self.marker_offset).contains(&header.last_offset())
    }

    /// Parses an index file; `None` if it is damaged. Unlike the other indexes it is not a cache:
    /// without an entry, consumers would treat aborted records as committed.
    pub fn parse_index(bytes: &[u8]) -> Option<Vec<Self>> {
        let (entries, []) = bytes.as_chunks::<ENTRY_BYTES>() else { return None };
        let mut entries: Vec<Self> = entries.iter().map(Self::parse).collect::<Option<_>>()?;
        // Early releases of Kafka also listed aborted transactions that had no records. Zeros are
        // damage, though: a marker never has the last stable offset 0.
        entries.retain(|it| {
            it.first_offset != it.marker_offset || it.last_stable_offset == Offset::ZERO
        });
        Self::are_possible(&entries).then_some(entries)
    }

    fn parse(entry: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let (numbers, _) = entry.strip_prefix(&[0, 0])?.as_chunks();
        let number = |at: usize| i64::from_be_bytes(numbers[at]);
        Some(Self {
            producer_id: ProducerId::new(number(0)),
            first_offset: Offset::new(number(1)),
            marker_offset: Offset::new(number(2)),
            last_stable_offset: Offset::new(number(3)),
        })
    }

    /// Whether the markers ascend, each after the first record of its transaction.
    pub fn are_possible(entries: &[Self]) -> bool {
        entries.is_sorted_by(|a, b| a.marker_offset < b.marker_offset)
            && entries.iter().all(|it| (Offset::ZERO..it.marker_offset).contains(&it.first_offset))
    }

    pub fn encode_index(entries: &[Self]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for entry in entries {
            bytes.extend_from_slice(&[0, 0]);
            bytes.extend_from_slice(&entry.producer_id.get().to_be_bytes());
            for offset in [entry.first_offset, entry.marker_offset, entry.last_stable_offset] {
                bytes.extend_from_slice(&offset.get().to_be_bytes());
            }
        }
        bytes
    }
}

/// The entries whose markers are at or after `offset`.
pub(super) fn from(entries: &[AbortedTransaction], offset: Offset) -> &[AbortedTransaction] {
    &entries[entries.partition_point(|entry| entry.marker_offset < offset)..]
}

/// Collects the aborted transactions that overlap a range of offsets, one index at a time.
#[derive(Debug, Default)]
pub(super) struct AbortedSearch {
    /// Markers before this offset have been searched.
    searched: Offset,
    pub(super) found: Vec<AbortedTransaction>,
}

impl AbortedSearch {
    /// Advances the search for aborted transactions that overlap `start..end`.
    ///
    /// Transactions whose marker precedes `start` must be left out. A consumer drops a listed
    /// producer's records until it sees the abort marker. It would never see an earlier marker, and
    /// so would drop committed records.
    pub(super) fn step(&mut self, log: &Log, start: Offset, end: Offset) -> Step<()> {
        self.searched = self.searched.max(start.plus(-i64::from(planted(Bug::AbortedOffByOne))));
        let first = log.sealed.partition_point(|segment| segment.end_offset <= self.searched);
        for segment in log.sealed.range(first..) {
            let Some(entries) = &segment.aborted else {
                return Step::Load(Load::Aborted(segment.base_offset));
            };
            if self.take(entries, end) || planted(Bug::AbortedOfOneSegment) {
                return Step::Done(());
            }
            self.searched = segment.end_offset;
        }
        self.take(&log.aborted, end);
        Step::Done(())
    }

    /// Collects the entries that begin before `end`. Returns `true` if no later entry can do so.
    fn take(&mut self, entries: &[AbortedTransaction], end: Offset) -> bool {
        for entry in from(entries, self.searched) {
            if entry.first_offset < end {
                self.found.push(*entry);
            }
            if entry.last_stable_offset >= end {
                return true;
            }
        }
        false
    }
}

impl Log {
    /// Records the transaction whose abort marker has just been appended.
    pub fn index_aborted(&mut self, aborted: AbortedTransaction) {
        // The header of a copied marker may claim several offsets.
        assert!(aborted.marker_offset < self.end_offset);
        self.aborted.push(aborted);
    }

    /// The aborted transactions with markers from `base` on that are not yet in a sealed segment's
    /// index.
    pub fn recently_aborted(&self, base: Offset) -> &[AbortedTransaction] {
        from(&self.aborted, base)
    }

    /// Base offsets of the sealed segments that have a transaction index.
    pub fn transaction_indexes(&self) -> Vec<Offset> {
        let indexed = self.sealed.iter().filter(|segment| segment.has_aborted());
        indexed.map(|segment| segment.base_offset).collect()
    }

    /// Restores the aborted transactions from the checkpoint and the write-ahead log. Call it
    /// before the recovered log writes anything.
    pub fn restore_aborted(&mut self, aborted: Vec<AbortedTransaction>) {
        self.aborted = aborted;
        for sealing in &mut self.sealing {
            sealing.index_aborted(&self.aborted);
        }
    }

    pub(super) fn is_transaction_index_full(&self, base: Offset) -> bool {
        self.aborted.len() >= SEGMENT_ENTRIES_MAX
            && self.recently_aborted(base).len() >= SEGMENT_ENTRIES_MAX
    }

    /// Drops the aborted transactions that are in a sealed segment's index file, which checkpoints
    /// no longer need to store.
    pub(super) fn forget_sealed_aborted(&mut self) {
        let kept = self.recently_aborted(self.synced().segment_base_offset);
        if kept.len() < self.aborted.len() {
            self.aborted = kept.to_vec();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{LogDirectory, SealedSegment};
    use crate::types::Position;

    fn aborted(first: i64, marker: i64, stable: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: ProducerId::new(7),
            first_offset: Offset::new(first),
            marker_offset: Offset::new(marker),
            last_stable_offset: Offset::new(stable),
        }
    }

    #[test]
    fn a_damaged_index_is_refused_as_a_whole() {
        let entries = [aborted(0, 4, 2), aborted(2, 9, 10)];
        let bytes = AbortedTransaction::encode_index(&entries);
        assert_eq!(AbortedTransaction::parse_index(&bytes).unwrap(), entries);
        let (first, second) = bytes.split_at(ENTRY_BYTES);
        let zeroed = [first, &[0; ENTRY_BYTES]].concat();
        let later_version = [&[0, 1], &bytes[2..]].concat();
        for damaged in [&bytes[..40], &[second, first].concat(), &zeroed, &later_version] {
            assert_eq!(AbortedTransaction::parse_index(damaged), None);
        }
    }

    #[test]
    fn a_search_reads_later_indexes_only_while_they_can_overlap() {
        let mut log = Log::new(&LogDirectory::only("/data"), "a-0", Vec::new());
        let indexes = [Some(vec![aborted(0, 4, 2)]), Some(vec![aborted(2, 15, 12)]), None];
        for (base, entries) in [0, 10, 20].map(Offset::new).into_iter().zip(indexes) {
            let segment = SealedSegment::new(base, base.plus(10), Position::new(1));
            log.sealed.push_back(SealedSegment { aborted: entries, ..segment });
        }
        log.aborted = vec![aborted(12, 31, 32)];
        let firsts = |log: &Log, start, end| {
            let mut search = AbortedSearch::default();
            match search.step(log, Offset::new(start), Offset::new(end)) {
                Step::Done(()) => Ok(search.found.iter().map(|it| it.first_offset.get()).collect()),
                Step::Load(load) => Err(load),
            }
        };
        assert_eq!(firsts(&log, 4, 10), Ok(vec![0, 2]));
        assert_eq!(firsts(&log, 5, 10), Ok(vec![2]));
        assert_eq!(firsts(&log, 16, 20), Err(Load::Aborted(Offset::new(20))));
        log.sealed[2].aborted = Some(Vec::new());
        assert_eq!(firsts(&log, 16, 20), Ok(vec![12]));
    }
}
