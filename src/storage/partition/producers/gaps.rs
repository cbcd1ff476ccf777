//! Distinguishes a gap in a producer's sequence that a retry will close from a permanent one.
//!
//! librdkafka responds to `OUT_OF_ORDER_SEQUENCE_NUMBER` by bumping its epoch and resending all
//! unacknowledged batches of all partitions. Batches that were already appended are then
//! duplicated. The error is therefore reserved for gaps that no retry can close.

use core::time::Duration;

use super::is_after;
use crate::record::BatchHeader;
use crate::types::{Instant, Map, ProducerEpoch, ProducerId};

/// How long a producer's sequence gap is expected to close after one of its batches was refused.
/// Batches in flight after the refused one arrive within the client's `request.timeout.ms`.
const AWAITS_RETRY_FOR: Duration = Duration::from_secs(30);
/// How long a new leader waits for a batch that its predecessor may have refused or lost.
const AWAITS_REDIRECTED_FOR: Duration = Duration::from_secs(5);
/// Maximum producers with a tracked gap, per partition.
const GAPS_MAX: usize = 1024;

/// The batches that one producer is expected to send again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Gap {
    epoch: ProducerEpoch,
    /// Base sequence of the first expected batch; `last` is the base sequence of the last one.
    first: i32,
    last: i32,
    until: Instant,
    /// When a new leader first noticed a missing batch that this broker had not refused.
    missed_at: Option<Instant>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Gaps {
    by_producer: Map<ProducerId, Gap>,
    /// Set when a refusal could not be tracked because `by_producer` was full. Until this instant,
    /// every sequence gap is assumed to be closed by a retry.
    overflows_until: Instant,
}

impl Gaps {
    /// Widens the producer's gap to include `sequence`. Returns `None` for an outdated epoch, or if
    /// the table is full.
    fn include(
        &mut self,
        (id, epoch): (ProducerId, ProducerEpoch),
        sequence: i32,
        now: Instant,
    ) -> Option<&mut Gap> {
        if self.by_producer.len() >= GAPS_MAX && !self.by_producer.contains_key(&id) {
            return None;
        }
        let new = Gap { epoch, first: sequence, last: sequence, until: now, missed_at: None };
        let gap = self.by_producer.entry(id).or_insert(new);
        if gap.epoch > epoch {
            return None;
        } else if gap.epoch < epoch {
            *gap = new;
        } else if is_after(gap.first, sequence) {
            gap.first = sequence;
        } else if is_after(sequence, gap.last) {
            gap.last = sequence;
        }
        Some(gap)
    }

    /// Notes a batch that got a retriable error, or that a truncation removed.
    pub(super) fn refused(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        sequence: i32,
        now: Instant,
    ) {
        if self.by_producer.len() >= GAPS_MAX && self.overflows_until <= now {
            self.expire(now);
        }
        let until = now.after(AWAITS_RETRY_FOR);
        if let Some(gap) = self.include(producer, sequence, now) {
            gap.until = until;
        } else if !self.by_producer.contains_key(&producer.0) {
            self.overflows_until = until;
        }
    }

    /// Whether the batches missing before this one may still arrive. `elected_at` is this leader's
    /// election time. It is given only if the producer may have sent the missing batches to an
    /// earlier leader.
    pub(super) fn may_close(
        &mut self,
        header: &BatchHeader,
        elected_at: Option<Instant>,
        now: Instant,
    ) -> bool {
        let (producer, sequence) =
            ((header.producer_id, header.producer_epoch), header.base_sequence);
        let follows_refusal = self.by_producer.get(&producer.0).is_some_and(|gap| {
            gap.epoch == producer.1 && now < gap.until && is_after(sequence, gap.first)
        });
        if follows_refusal {
            self.include(producer, sequence, now);
        }
        if follows_refusal || now < self.overflows_until {
            return true;
        }
        let Some(elected_at) = elected_at else { return false };
        let Some(gap) = self.include(producer, sequence, now) else {
            return now < elected_at.after(AWAITS_REDIRECTED_FOR);
        };
        gap.missed_at.take_if(|at| *at < elected_at);
        let until = gap.missed_at.get_or_insert(now).after(AWAITS_REDIRECTED_FOR);
        gap.until = gap.until.max(until);
        now < until
    }

    /// Updates a producer's sequence gap after one of its batches is appended. Removes the gap once
    /// no more batches are missing.
    #[inline]
    pub(super) fn appended(&mut self, header: &BatchHeader) {
        if self.by_producer.is_empty() {
            return;
        }
        let gap = self.by_producer.get_mut(&header.producer_id);
        let Some(gap) = gap.filter(|gap| gap.epoch <= header.producer_epoch) else { return };
        gap.first = header.last_sequence().wrapping_add(1) & i32::MAX;
        if gap.epoch < header.producer_epoch || is_after(gap.first, gap.last) {
            self.by_producer.remove(&header.producer_id);
        }
    }

    /// Whether the producer has a gap. If it were forgotten now, its next batch would be accepted
    /// with any sequence, and would overtake the refused one.
    pub(super) fn has(&self, id: ProducerId) -> bool {
        self.by_producer.contains_key(&id)
    }

    /// Drops old gaps. A gap is kept for a while after its deadline, or the producer's next retry
    /// would open a new gap and restart the wait.
    pub(super) fn expire(&mut self, now: Instant) {
        self.by_producer.retain(|_, gap| now < gap.until.after(AWAITS_RETRY_FOR));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, header};
    use super::super::{LeaderTerms, PRODUCERS_MAX, Producers, SequenceCheck};
    use super::*;
    use crate::types::Offset;

    /// Producer 9 has written the sequences 0 to 9 in epoch 0.
    fn known() -> Producers {
        let mut producers = Producers::default();
        producers.appended(&header(0, 0, 10, 0), &[], at(0));
        producers
    }

    fn may_close(producers: &mut Producers, epoch: i16, sequence: i32, seconds: u64) -> bool {
        let header = header(epoch, sequence, 10, 0);
        assert_eq!(producers.check(&header, false), SequenceCheck::OutOfOrder);
        producers.awaits_earlier_batch(&header, None, at(seconds))
    }

    #[test]
    fn a_gap_is_open_until_all_refused_batches_are_appended() {
        let mut producers = known();
        assert!(!may_close(&mut producers, 0, 20, 1));
        producers.refused(&header(0, 10, 10, 0), at(1));
        assert!(may_close(&mut producers, 0, 20, 1));
        assert!(!may_close(&mut producers, 0, 5, 1), "it goes back");
        producers.appended(&header(0, 10, 10, 10), &[], at(2));
        assert!(may_close(&mut producers, 0, 30, 2), "the second batch was refused too");
        producers.appended(&header(0, 20, 10, 20), &[], at(2));
        producers.appended(&header(0, 30, 10, 30), &[], at(2));
        assert!(!may_close(&mut producers, 0, 50, 2));
    }

    #[test]
    fn a_gap_is_final_when_the_refused_batch_does_not_come_again() {
        let mut producers = known();
        producers.refused(&header(0, 10, 10, 0), at(1));
        assert!(may_close(&mut producers, 0, 20, 30) && !may_close(&mut producers, 0, 20, 31));
    }

    #[test]
    fn a_producer_does_not_expire_while_its_refused_batch_is_awaited() {
        let mut producers = known();
        producers.refused(&header(0, 10, 10, 0), at(100));
        for (seconds, later_batch) in
            [(101, SequenceCheck::OutOfOrder), (161, SequenceCheck::Append)]
        {
            producers.expire(at(seconds), Duration::from_secs(100));
            assert_eq!(
                producers.check(&header(0, 20, 10, 0), false),
                later_batch,
                "at {seconds} s"
            );
        }
    }

    #[test]
    fn a_producer_whose_refused_batch_is_awaited_is_evicted_last() {
        let mut producers = known();
        producers.refused(&header(0, 10, 10, 0), at(1));
        for id in 0..2 * PRODUCERS_MAX as i64 {
            let other =
                BatchHeader { producer_id: ProducerId::new(10 + id), ..header(0, 0, 1, id) };
            producers.appended(&other, &[], at(2));
        }
        assert!(may_close(&mut producers, 0, 20, 3));
    }

    #[test]
    fn a_gap_belongs_to_one_epoch() {
        let mut producers = known();
        producers.refused(&header(0, 10, 10, 0), at(1));
        assert!(!may_close(&mut producers, 1, 20, 1));
        producers.refused(&header(1, 0, 10, 0), at(1));
        producers.refused(&header(0, 10, 10, 0), at(1));
        assert!(may_close(&mut producers, 1, 10, 1));
    }

    #[test]
    fn truncated_batches_are_awaited() {
        let mut producers = known();
        producers.appended(&header(0, 10, 10, 10), &[], at(1));
        producers.truncate(Offset::new(10), known(), at(1));
        assert!(may_close(&mut producers, 0, 20, 1));
    }

    /// Another leader has taken the batch, and retention has deleted it before this replica could
    /// fetch it. The producer will never send it again.
    #[test]
    fn a_first_batch_that_was_refused_before_the_election_is_not_awaited_for_good() {
        let terms = Some(LeaderTerms { elected_at: at(2).instant, ..LeaderTerms::default() });
        let [first, second, third] = [0, 10, 20].map(|sequence| header(0, sequence, 10, 0));
        for (refused_at, second_again) in
            [(1, SequenceCheck::Append), (3, SequenceCheck::OutOfOrder)]
        {
            let mut producers = Producers::default();
            producers.refused(&first, at(refused_at));
            for in_flight in [&second, &third] {
                assert_eq!(producers.check(in_flight, false), SequenceCheck::OutOfOrder);
                assert!(producers.awaits_earlier_batch(in_flight, terms, at(8)));
            }
            assert_eq!(producers.check(&first, false), SequenceCheck::Append);
            assert_eq!(producers.check(&second, false), second_again);
            assert_eq!(producers.check(&third, false), SequenceCheck::OutOfOrder);
        }
    }

    #[test]
    fn more_refused_producers_than_are_remembered_all_retry() {
        let mut producers = known();
        for id in 100..100 + GAPS_MAX as i64 {
            let other = BatchHeader { producer_id: ProducerId::new(id), ..header(0, 0, 1, 0) };
            producers.refused(&other, at(1));
        }
        producers.refused(&header(0, 10, 10, 0), at(1));
        assert_eq!(producers.gaps.by_producer.len(), GAPS_MAX);
        assert!(may_close(&mut producers, 0, 20, 1) && !may_close(&mut producers, 0, 20, 31));
        producers.refused(&header(0, 10, 10, 0), at(61));
        assert_eq!(producers.gaps.by_producer.len(), 1);
    }
}
