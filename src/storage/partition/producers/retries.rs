//! Tells a retry from other records with the same sequence numbers.
//!
//! Sequence numbers alone are enough within a transaction, and without transactions. A retry may
//! differ from its original there: KafkaJS gives it new timestamps.
//!
//! They are not enough across an abort that keeps the epoch. If librdkafka has not seen the response
//! to a batch when it aborts, it numbers the next transaction's records from that batch again. A
//! delayed retry of the aborted batch may arrive as well. So a batch that begins where a batch of an
//! ended transaction began is judged by its content:
//!
//! | content | condition | the batch is |
//! |---|---|---|
//! | other | it could come next | appended |
//! | the same, as far as is known | the earlier batch is known to be committed | a duplicate |
//! | any | otherwise | refused |
//!
//! Equal bytes prove no retry of an aborted batch: a job that copies records with their timestamps
//! builds the same batch again. Appending a retry would commit aborted records, and acknowledging
//! new records would lose them. A refusal is safe for both, since no client waits for the retry.

use core::num::NonZeroU32;

use super::{ProducerBatch, ProducerEntry, SequenceCheck, follows};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, TimestampType};

impl ProducerBatch {
    fn has_sequences_of(&self, header: &BatchHeader) -> bool {
        (self.first_sequence, self.last_sequence) == (header.base_sequence, header.last_sequence())
    }

    /// Whether `header` may belong to a copy of this batch. After a restart, only the sequence
    /// numbers and the timestamp are left to compare. With `has_append_time`, the stored timestamp
    /// is the broker's.
    fn may_equal(&self, header: &BatchHeader, has_append_time: bool) -> bool {
        let stored = match has_append_time {
            true => header.with_max_timestamp(TimestampType::LogAppendTime, self.timestamp),
            false => *header,
        };
        self.has_sequences_of(header)
            && self.timestamp.known().is_none_or(|it| it == stored.max_timestamp)
            && self.checksum.is_none_or(|it| Some(it) == NonZeroU32::new(stored.crc))
    }
}

impl ProducerEntry {
    /// Checks a batch of this entry's epoch. `None` if the entry has no batch to compare it with.
    #[inline]
    pub(super) fn check_against_batches(
        &self,
        header: &BatchHeader,
        has_append_time: bool,
    ) -> Option<SequenceCheck> {
        let is_next = follows(self.batches.last()?.last_sequence, header.base_sequence);
        if self.batches.iter().any(|it| it.first_sequence == header.base_sequence) {
            return Some(self.check_repeated_sequence(header, is_next, has_append_time));
        }
        Some(if is_next { SequenceCheck::Append } else { SequenceCheck::OutOfOrder })
    }

    #[cold]
    fn check_repeated_sequence(
        &self,
        header: &BatchHeader,
        is_next: bool,
        has_append_time: bool,
    ) -> SequenceCheck {
        let has_ended = |batch: &ProducerBatch| {
            header.attributes.is_transactional()
                && !planted(Bug::TakeNewRecordsForRetry)
                && self.transaction_first_offset.is_none_or(|first| batch.last_offset < first)
        };
        let (ended, current) = self.batches.split_at(self.batches.partition_point(has_ended));
        let begins_alike = |batch: &&ProducerBatch| batch.first_sequence == header.base_sequence;
        match current.iter().rfind(begins_alike) {
            Some(batch) if batch.has_sequences_of(header) => {
                return SequenceCheck::Duplicate(*batch);
            }
            Some(_) => return SequenceCheck::OutOfOrder,
            None => {}
        }
        let mut abandoned = ended.iter().rev().take_while(|it| !it.is_committed);
        let may_be_next =
            is_next || (current.is_empty() && abandoned.any(|batch| begins_alike(&batch)));
        match ended.iter().rfind(|it| it.may_equal(header, has_append_time)) {
            None if may_be_next => SequenceCheck::Append,
            Some(original) if original.is_committed => SequenceCheck::Duplicate(*original),
            _ => SequenceCheck::Reused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, header};
    use super::super::{Marker, Producers};
    use super::*;
    use crate::record::Stamp;
    use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

    /// A partition with one transactional producer, whose epoch stays 0.
    #[derive(Default)]
    struct Partition {
        producers: Producers,
        end: i64,
        append_time: Option<Timestamp>,
    }

    /// A batch whose records are named by `content`, which is also its checksum.
    fn batch(first: i32, count: i32, content: u32) -> BatchHeader {
        let plain = header(0, first, count, 0);
        BatchHeader { attributes: plain.attributes.with_transactional(true), crc: content, ..plain }
    }

    impl Partition {
        /// Sends a batch in a transaction that the coordinator confirms.
        fn send(&mut self, batch: BatchHeader) -> SequenceCheck {
            let guard = self.producers.begin_verification(batch.producer_id, batch.producer_epoch);
            self.producers.verified(guard, false);
            let check = self.producers.check(&batch, self.append_time.is_some());
            if check == SequenceCheck::Append {
                let stored = batch.stamped(Stamp {
                    base_offset: Offset::new(self.end),
                    leader_epoch: LeaderEpoch::new(0),
                    log_append_time: self.append_time,
                });
                self.producers.appended(&stored, &[], at(0));
                self.end = stored.next_offset().get();
            }
            check
        }

        fn end(&mut self, committed: bool) {
            let marker = Marker {
                producer_id: ProducerId::new(9),
                producer_epoch: ProducerEpoch::new(0),
                committed,
                coordinator_epoch: 0,
                transaction_version: 1,
            };
            self.producers.accept_marker(&marker).unwrap();
            let (header, body) = marker.batch(Timestamp::new(77));
            let header = BatchHeader { base_offset: Offset::new(self.end), ..header };
            self.producers.appended(&header, &body, at(0));
            self.end += 1;
        }

        /// Sequence 0 is committed at offset 0. Sequences 1 and 2 are aborted at offsets 2 and 3.
        fn after_abort(append_time: Option<Timestamp>) -> Self {
            let mut partition = Self { append_time, ..Self::default() };
            partition.send(batch(0, 1, 100));
            partition.end(true);
            partition.send(batch(1, 1, 101));
            partition.send(batch(2, 1, 102));
            partition.end(false);
            partition
        }

        fn duplicate_at(&mut self, batch: BatchHeader) -> Option<i64> {
            let SequenceCheck::Duplicate(original) = self.send(batch) else { return None };
            Some(original.base_offset().get())
        }
    }

    #[test]
    fn other_records_with_the_sequence_of_an_aborted_batch_are_stored() {
        for append_time in [None, Some(Timestamp::new(900))] {
            for (first, count) in [(1, 1), (1, 3), (2, 1), (3, 1)] {
                let mut partition = Partition::after_abort(append_time);
                assert_eq!(partition.send(batch(first, count, 200)), SequenceCheck::Append);
                assert_eq!(partition.send(batch(first + count, 1, 201)), SequenceCheck::Append);
                assert_eq!(partition.duplicate_at(batch(first, count, 200)), Some(5));
            }
        }
    }

    #[test]
    fn a_late_retry_of_an_aborted_batch_never_joins_the_next_transaction() {
        for append_time in [None, Some(Timestamp::new(900))] {
            let mut partition = Partition::after_abort(append_time);
            assert_eq!(partition.send(batch(1, 1, 101)), SequenceCheck::Reused);
            assert_eq!(partition.send(batch(1, 1, 200)), SequenceCheck::Append);
            assert!(partition.duplicate_at(batch(1, 1, 101)).is_some());
            assert_eq!(partition.send(batch(2, 1, 102)), SequenceCheck::Reused, "it follows");
            assert_eq!(partition.send(batch(2, 1, 201)), SequenceCheck::Append);
            partition.end(false);
            assert_eq!(partition.send(batch(1, 1, 200)), SequenceCheck::Reused);
            assert_eq!(partition.send(batch(1, 1, 300)), SequenceCheck::Append);
        }
    }

    #[test]
    fn other_records_that_cannot_come_next_are_not_acknowledged() {
        let mut partition = Partition::after_abort(None);
        assert_eq!(partition.duplicate_at(batch(0, 1, 100)), Some(0));
        assert_eq!(partition.send(batch(0, 1, 200)), SequenceCheck::Reused, "it was committed");
        // The second batch of the next transaction overtakes the first, which was refused.
        assert_eq!(partition.send(batch(3, 1, 201)), SequenceCheck::Append);
        assert_eq!(partition.send(batch(2, 1, 200)), SequenceCheck::Reused);
        assert_eq!(partition.send(batch(2, 1, 102)), SequenceCheck::Reused, "it was aborted");
    }

    #[test]
    fn a_retry_within_its_transaction_may_have_new_timestamps() {
        let mut partition = Partition::default();
        partition.send(batch(0, 1, 100));
        let retry = BatchHeader { max_timestamp: Timestamp::new(6), ..batch(0, 1, 200) };
        assert_eq!(partition.duplicate_at(retry), Some(0));
    }

    #[test]
    fn without_a_checksum_only_a_timestamp_or_a_count_proves_other_records() {
        let later = BatchHeader { max_timestamp: Timestamp::new(6), ..batch(2, 1, 200) };
        let mut restarted = Partition::after_abort(None);
        let entries = restarted.producers.entries.values_mut();
        entries.flat_map(|it| &mut it.batches).for_each(|it| it.checksum = None);
        assert_eq!(restarted.send(batch(2, 1, 200)), SequenceCheck::Reused);
        assert_eq!(restarted.send(later), SequenceCheck::Append);

        // A snapshot has the timestamp of the marker, which says nothing about the batch.
        let mut copied = Partition::after_abort(None);
        copied.producers = Producers::from_snapshot(&copied.producers.snapshot(), at(0)).unwrap();
        assert_eq!(copied.send(batch(2, 1, 102)), SequenceCheck::Reused);
        assert_eq!(copied.send(batch(2, 2, 200)), SequenceCheck::Append);
    }
}
