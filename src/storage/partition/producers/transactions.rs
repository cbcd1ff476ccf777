//! The transactions of one partition (KIP-98, KIP-890): which are open, which markers may end them, and
//! which producers may open one.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::{ProducerEntry, Producers, SequenceCheck};
use crate::log::AbortedTransaction;
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, EndTransactionMarker, HEADER_BYTES, Producer, Records};
use crate::types::{Instant, Offset, ProducerEpoch, ProducerId, Timestamp};

/// Minimum time for which an unused verification is kept.
const VERIFICATION_AGE: Duration = Duration::from_secs(300);

/// A coordinator's request to end a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub committed: bool,
    pub coordinator_epoch: i32,
    /// From transaction version 2 on, a marker has the bumped epoch, which the producer uses for
    /// its next transaction.
    pub transaction_version: i8,
}

impl Marker {
    /// Builds the header and body of the marker's control batch.
    pub fn batch(&self, timestamp: Timestamp) -> (BatchHeader, Vec<u8>) {
        let Self { producer_id: id, producer_epoch: epoch, committed, coordinator_epoch, .. } =
            *self;
        let (record, mut bytes) =
            (EndTransactionMarker { committed, coordinator_epoch }, Vec::new());
        let header =
            record.write_batch(Producer { id, epoch, base_sequence: -1 }, timestamp, &mut bytes);
        bytes.drain(..HEADER_BYTES);
        (header.expect("one small record"), bytes)
    }

    /// Whether this marker ends a transaction of `epoch`.
    fn ends(&self, epoch: ProducerEpoch) -> bool {
        // Transaction version 2 bumps the epoch in the marker, unless the epoch is already at its
        // maximum (as in Kafka's `ProducerAppendInfo`).
        let is_raised = self.transaction_version >= 2 && self.producer_epoch.get() < i16::MAX;
        epoch < self.producer_epoch || (epoch == self.producer_epoch && !is_raised)
    }
}

/// Why a marker is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerFenced {
    /// Fenced by this producer epoch.
    Producer(ProducerEpoch),
    Coordinator,
}

/// An ended transaction whose marker is not yet durable and below the high watermark. Until then
/// the transaction holds back the last stable offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndedTransaction {
    pub first_offset: Offset,
    pub marker_offset: Offset,
}

/// Ties a coordinator's response to its verification request. If a marker is appended between
/// request and response, the response is stale.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerificationGuard {
    producer: (ProducerId, ProducerEpoch),
    number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Verification {
    number: u64,
    /// Verification requests that await the coordinator's response.
    pending: u32,
    is_confirmed: bool,
    starts_at_zero: bool,
    /// When the verification expires. Set by the first expiry pass that sees it.
    expires: Option<Instant>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct PartitionTransactions {
    /// The open transactions, by first offset.
    pub(super) open: BTreeMap<Offset, ProducerId>,
    /// Ended transactions whose markers may still be lost, ascending in first offset and marker
    /// offset. One that is nested in another is dropped, since it cannot affect the last stable
    /// offset.
    ended: VecDeque<EndedTransaction>,
    verifications: BTreeMap<(ProducerId, ProducerEpoch), Verification>,
    guards: u64,
}

impl PartitionTransactions {
    /// Notes a transactional batch or a marker. Returns the transaction that it aborts, if any.
    pub(super) fn appended(
        &mut self,
        entry: &mut ProducerEntry,
        header: &BatchHeader,
        body: &[u8],
    ) -> Option<AbortedTransaction> {
        let (producer_id, offset) = (header.producer_id, header.base_offset);
        if !header.attributes.is_control() {
            if entry.transaction_first_offset.is_none() {
                entry.transaction_first_offset = Some(offset);
                self.open.insert(offset, producer_id);
            }
            return None;
        }
        // Ignore an empty control batch, which Kafka's compaction can leave: it has no marker.
        let marker = EndTransactionMarker::from_record(&Records::new(header, body).next()?.ok()?)?;
        entry.coordinator_epoch = marker.coordinator_epoch;
        entry.last_marker_offset = Some(offset);
        let first_offset = entry.transaction_first_offset.take()?;
        self.open.remove(&first_offset);
        for batch in entry.batches.iter_mut().filter(|it| it.last_offset >= first_offset) {
            batch.is_committed = marker.committed;
        }
        self.add_ended(EndedTransaction { first_offset, marker_offset: offset });
        let last_stable_offset = self.open.keys().next().copied().unwrap_or(offset.plus(1));
        let aborted = AbortedTransaction {
            producer_id,
            first_offset,
            marker_offset: offset,
            last_stable_offset,
        };
        (!marker.committed).then_some(aborted)
    }

    fn add_ended(&mut self, ended: EndedTransaction) {
        while self.ended.pop_back_if(|last| last.first_offset > ended.first_offset).is_some() {}
        if !planted(Bug::StableBeforeMarker) {
            self.ended.push_back(ended);
        }
    }

    /// Drops the ended transactions whose markers are at or after `offset`, and all open ones. The
    /// caller adds the open ones again as it restores the producers.
    pub(super) fn truncate(&mut self, offset: Offset) {
        self.open.clear();
        self.ended.retain(|ended| ended.marker_offset < offset);
    }

    /// Keeps the ended transactions, which hold back the last stable offset until their markers are
    /// final.
    pub(super) fn reset(&mut self) {
        self.open.clear();
        self.verifications.clear();
    }

    pub(super) fn expire_verifications(&mut self, now: Instant) {
        self.verifications
            .retain(|_, it| *it.expires.get_or_insert(now.after(VERIFICATION_AGE)) > now);
    }
}

impl Producers {
    /// The first offset of the oldest transaction that is open, or whose marker may still be lost.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let transactions = self.transactions.as_ref()?;
        let ended = transactions.ended.front().map(|ended| ended.first_offset);
        transactions.open.keys().next().copied().into_iter().chain(ended).min()
    }

    /// Notes that the markers before `offset` can no longer be lost, so the last stable offset may
    /// pass their transactions.
    #[inline]
    pub fn settle_markers(&mut self, offset: Offset) {
        if let Some(transactions) = &mut self.transactions {
            while transactions.ended.pop_front_if(|ended| ended.marker_offset < offset).is_some() {}
        }
    }

    /// The producers with an open transaction, the oldest transaction first.
    pub fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        let ids = self.transactions.iter().flat_map(|transactions| transactions.open.values());
        ids.filter_map(|id| Some((*id, self.entries.get(id)?)))
    }

    pub fn open_transaction_count(&self) -> usize {
        self.transactions.as_ref().map_or(0, |transactions| transactions.open.len())
    }

    pub fn has_open_transaction(&self, id: ProducerId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.transaction_first_offset.is_some())
    }

    pub fn ended_transactions(&self) -> impl Iterator<Item = EndedTransaction> {
        self.transactions.iter().flat_map(|transactions| transactions.ended.iter().copied())
    }

    /// Restores one of the [`Producers::ended_transactions`] from a checkpoint.
    pub fn restore_ended(&mut self, ended: EndedTransaction) {
        self.transactions.get_or_insert_default().add_ended(ended);
    }

    /// Checks a marker. If it is accepted, the verifications of the transaction that it ends are
    /// voided.
    ///
    /// # Errors
    ///
    /// The marker's producer epoch or coordinator epoch is outdated.
    pub fn accept_marker(&mut self, marker: &Marker) -> Result<(), MarkerFenced> {
        let id = marker.producer_id;
        if let Some(entry) = self.entries.get(&id) {
            // A coordinator resends markers after a restart. Accept these harmless repeats
            // (KAFKA-19999).
            let is_repeated =
                entry.epoch == marker.producer_epoch && entry.transaction_first_offset.is_none();
            if !marker.ends(entry.epoch) && !is_repeated && !planted(Bug::AcceptOldMarker) {
                return Err(MarkerFenced::Producer(entry.epoch));
            }
            if marker.coordinator_epoch < entry.coordinator_epoch {
                return Err(MarkerFenced::Coordinator);
            }
        }
        self.void_verifications(id, |epoch| marker.ends(epoch) && !planted(Bug::AcceptStaleGuard));
        Ok(())
    }

    /// Voids the producer's verifications for the epochs that a marker has ended.
    pub fn void_verifications(&mut self, id: ProducerId, is_ended: impl Fn(ProducerEpoch) -> bool) {
        let Some(transactions) = &mut self.transactions else { return };
        let epochs = (id, ProducerEpoch::new(i16::MIN))..=(id, ProducerEpoch::new(i16::MAX));
        transactions
            .verifications
            .extract_if(epochs, |(_, epoch), _| is_ended(*epoch))
            .for_each(drop);
    }

    /// Checks the transaction state of a transactional batch whose sequence is valid.
    pub(super) fn check_transactional(
        &self,
        header: &BatchHeader,
        entry: Option<&ProducerEntry>,
    ) -> SequenceCheck {
        let is_open = |it: &ProducerEntry| {
            it.epoch == header.producer_epoch && it.transaction_first_offset.is_some()
        };
        if entry.is_some_and(is_open) || planted(Bug::SkipVerification) {
            return SequenceCheck::Append;
        }
        let producer = (header.producer_id, header.producer_epoch);
        let verification =
            self.transactions.as_ref().and_then(|it| it.verifications.get(&producer));
        match verification.filter(|verification| verification.is_confirmed) {
            None => SequenceCheck::NotInTransaction,
            Some(it)
                if it.starts_at_zero
                    && entry.is_none_or(|it| it.batches.is_empty())
                    && header.base_sequence > 0 =>
            {
                SequenceCheck::OutOfOrder
            }
            Some(_) => SequenceCheck::Append,
        }
    }

    /// Whether the coordinator must confirm the transaction before the batch can be checked.
    pub fn needs_verification(&self, header: &BatchHeader) -> bool {
        if !header.attributes.is_transactional() {
            return false;
        }
        let entry = self.entries.get(&header.producer_id);
        // An append time can only make a batch look like other records here, which asks once too
        // often.
        matches!(
            self.check_sequence(header, entry, false),
            SequenceCheck::Append | SequenceCheck::OutOfOrder
        ) && self.check_transactional(header, entry) == SequenceCheck::NotInTransaction
    }

    /// Registers a verification. Call it before sending the request to the coordinator.
    pub fn begin_verification(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
    ) -> VerificationGuard {
        let transactions = self.transactions.get_or_insert_default();
        transactions.guards += 1;
        let new = Verification { number: transactions.guards, ..Verification::default() };
        let verification = transactions.verifications.entry((id, epoch)).or_insert(new);
        verification.pending += 1;
        verification.expires = None;
        VerificationGuard { producer: (id, epoch), number: verification.number }
    }

    /// Records the coordinator's confirmation that the partition is in the transaction. With
    /// `starts_at_zero`, an unknown producer must begin with sequence 0. Returns `false` if a
    /// marker has made the verification stale.
    pub fn verified(&mut self, guard: VerificationGuard, starts_at_zero: bool) -> bool {
        let Some(verification) = self.answered(guard) else { return false };
        (verification.is_confirmed, verification.starts_at_zero) = (true, starts_at_zero);
        true
    }

    /// Ends a verification that the coordinator refused or could not be asked for.
    pub fn abandon_verification(&mut self, guard: VerificationGuard) {
        if self.answered(guard).is_some_and(|it| it.pending == 0 && !it.is_confirmed) {
            self.transactions.get_or_insert_default().verifications.remove(&guard.producer);
        }
    }

    fn answered(&mut self, guard: VerificationGuard) -> Option<&mut Verification> {
        let verification = self.transactions.as_mut()?.verifications.get_mut(&guard.producer);
        let verification = verification.filter(|it| it.number == guard.number)?;
        verification.pending = verification.pending.saturating_sub(1);
        Some(verification)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, header};
    use super::*;

    fn data(id: i64, epoch: i16, sequence: i32, offset: i64) -> BatchHeader {
        let plain = header(epoch, sequence, 1, offset);
        let attributes = plain.attributes.with_transactional(true);
        BatchHeader { producer_id: ProducerId::new(id), attributes, ..plain }
    }

    fn abort(id: i64, epoch: i16, transaction_version: i8) -> Marker {
        let (producer_id, producer_epoch) = (ProducerId::new(id), ProducerEpoch::new(epoch));
        Marker {
            producer_id,
            producer_epoch,
            committed: false,
            coordinator_epoch: 3,
            transaction_version,
        }
    }

    fn end(producers: &mut Producers, marker: Marker, offset: i64) -> Option<AbortedTransaction> {
        producers.accept_marker(&marker).unwrap();
        let (header, body) = marker.batch(Timestamp::new(5));
        producers.appended(
            &BatchHeader { base_offset: Offset::new(offset), ..header },
            &body,
            at(0),
        )
    }

    #[test]
    fn a_transaction_is_unstable_until_its_marker_is_final() {
        let mut producers = Producers::default();
        producers.appended(&data(1, 0, 0, 10), &[], at(0));
        producers.appended(&data(2, 0, 0, 11), &[], at(0));
        producers.expire(at(1000), Duration::from_secs(1));
        let aborted = end(&mut producers, abort(1, 0, 1), 12).unwrap();
        assert_eq!((aborted.first_offset.get(), aborted.last_stable_offset.get()), (10, 11));
        assert_eq!(end(&mut producers, Marker { committed: true, ..abort(2, 0, 1) }, 13), None);
        for (settled, unstable) in [(12, Some(10)), (13, Some(11)), (14, None)] {
            producers.settle_markers(Offset::new(settled));
            assert_eq!(producers.first_unstable_offset().map(Offset::get), unstable);
        }
    }

    #[test]
    fn a_late_marker_does_not_end_the_next_transaction() {
        let mut producers = Producers::default();
        producers.appended(&data(9, 4, 0, 0), &[], at(0));
        assert_eq!(producers.check(&header(4, 1, 1, 1), false), SequenceCheck::TransactionOpen);
        assert!(end(&mut producers, abort(9, 5, 2), 1).is_some());
        assert!(end(&mut producers, abort(9, 5, 2), 2).is_none(), "repeated after a restart");
        assert_eq!(producers.check(&data(9, 4, 1, 3), false), SequenceCheck::OldEpoch);
        let guard = producers.begin_verification(ProducerId::new(9), ProducerEpoch::new(5));
        producers.verified(guard, false);
        assert_eq!(producers.check(&data(9, 5, 1, 3), false), SequenceCheck::OutOfOrder);
        producers.appended(&data(9, 5, 0, 3), &[], at(0));
        for late in [abort(9, 5, 2), abort(9, 4, 1)] {
            assert_eq!(
                producers.accept_marker(&late),
                Err(MarkerFenced::Producer(ProducerEpoch::new(5)))
            );
        }
        let deposed = Marker { coordinator_epoch: 2, ..abort(9, 6, 2) };
        assert_eq!(producers.accept_marker(&deposed), Err(MarkerFenced::Coordinator));
    }

    #[test]
    fn a_marker_voids_only_the_verification_of_its_own_transaction() {
        for (version, check) in [(1, SequenceCheck::NotInTransaction), (2, SequenceCheck::Append)] {
            let (mut producers, batch) = (Producers::default(), data(9, 5, 0, 1));
            assert!(producers.needs_verification(&batch));
            let guard = producers.begin_verification(batch.producer_id, batch.producer_epoch);
            end(&mut producers, abort(9, 5, version), 0);
            let later = producers.begin_verification(batch.producer_id, batch.producer_epoch);
            producers.verified(guard, version == 2);
            producers.abandon_verification(later);
            assert_eq!(producers.check(&batch, false), check);
        }
    }

    #[test]
    fn an_expired_producer_keeps_its_sequence_after_a_repeated_marker() {
        let (mut producers, batch) = (Producers::default(), data(9, 5, 24, 1));
        end(&mut producers, abort(9, 5, 1), 0);
        let guard = producers.begin_verification(batch.producer_id, batch.producer_epoch);
        producers.verified(guard, false);
        producers.refused(&batch, at(0));
        assert_eq!(producers.check(&data(9, 5, 25, 1), false), SequenceCheck::OutOfOrder);
        assert_eq!(producers.check(&batch, false), SequenceCheck::Append);
    }

    #[test]
    fn a_snapshot_has_open_transactions_and_producers_without_batches() {
        let mut producers = Producers::default();
        producers.appended(&data(1, 0, 7, 10), &[], at(0));
        end(&mut producers, abort(2, 6, 2), 11);
        let file = producers.snapshot();
        let read = Producers::from_snapshot(&file, at(0)).unwrap();
        assert_eq!((read.len(), read.first_unstable_offset()), (2, Some(Offset::new(10))));
        assert_eq!(read.sorted()[0], producers.sorted()[0]);
        assert_eq!(read.snapshot(), file);
        assert!((0..file.len()).all(|len| Producers::from_snapshot(&file[..len], at(0)).is_none()));
    }
}
