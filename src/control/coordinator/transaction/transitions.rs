//! The rules by which requests change the state of a transactional id (KIP-98, KIP-360, KIP-890).

use super::TransactionProtocol::{self, V1, V2};
use super::TransactionStatus::{
    CompleteAbort, CompleteCommit, Dead, Empty, Ongoing, PrepareAbort, PrepareCommit,
};
use super::entry::{TransactionEntry, TransactionTurn};
use super::metadata::{PartitionName, TransactionPartitions};
use super::{ProducerRequest, TransactionError, TransactionNotice};
use crate::coordinator::TransactionalProducer;
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::types::{ProducerEpoch, ProducerId, Timestamp, TopicPartition};

/// The highest epoch that a producer is given. `i16::MAX` is reserved for the markers that fence a
/// producer in this epoch.
const EPOCH_MAX: ProducerEpoch = ProducerEpoch::new(i16::MAX - 1);
/// Maximum encoded size of a transaction's partitions. Even with the longest id, the record then
/// fits into the smallest segment.
const PARTITIONS_BYTES_MAX: usize = 900 << 10;

/// The reason why a request cannot be granted now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Obstacle {
    Refused(TransactionError),
    /// The request must wait. It is tried again once the previous transaction's markers are written
    /// or a new producer id has been allocated.
    Busy,
}

impl From<TransactionError> for Obstacle {
    fn from(error: TransactionError) -> Self {
        Self::Refused(error)
    }
}

impl TransactionEntry {
    /// Applies a request to the state. Returns the id and epoch that the producer continues with.
    pub(super) fn decide(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        request: &ProducerRequest,
    ) -> Result<TransactionalProducer, Obstacle> {
        match *request {
            ProducerRequest::Verify { producer, partition } => {
                self.verify(producer, &name_of(turn.image, partition)?)?;
            }
            _ if self.metadata.status.is_ending() => return Err(Obstacle::Busy),
            ProducerRequest::Init { timeout_ms, expected } => {
                self.init(turn, timeout_ms, expected)?;
            }
            ProducerRequest::Add { producer, ref partitions, protocol } => {
                self.add(turn, producer, partitions, protocol)?;
            }
            ProducerRequest::End { producer, commit, protocol } => {
                self.end(turn, producer, commit, protocol)?;
            }
        }
        Ok(match self.metadata.next_producer_id {
            ProducerId::NONE => self.metadata.producer,
            id => first_epoch(id),
        })
    }

    fn check_producer(&self, producer: TransactionalProducer) -> Result<(), TransactionError> {
        let current = self.metadata.producer;
        if self.metadata.status == Dead || producer.id != current.id {
            return Err(TransactionError::UnknownProducer);
        }
        if producer.epoch != current.epoch || producer.epoch > EPOCH_MAX {
            return Err(TransactionError::Fenced);
        }
        Ok(())
    }

    /// Whether `producer` is the id and epoch that the latest transaction ran under, before ending
    /// it bumped the epoch (protocol V2 only).
    fn was_ended_for(&self, producer: TransactionalProducer) -> bool {
        let current = self.metadata.producer;
        let before = match current.epoch.get() {
            ..=0 => {
                TransactionalProducer { id: self.metadata.previous_producer_id, epoch: EPOCH_MAX }
            }
            epoch => TransactionalProducer { epoch: ProducerEpoch::new(epoch - 1), ..current },
        };
        matches!(self.metadata.status, CompleteCommit | CompleteAbort)
            && self.metadata.protocol == V2
            && producer == before
    }

    fn init(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        timeout_ms: i32,
        expected: Option<TransactionalProducer>,
    ) -> Result<(), Obstacle> {
        let (current, status) = (self.metadata.producer, self.metadata.status);
        // Detect a retry: the epoch was already bumped for this producer, but it missed the
        // response.
        let is_retry =
            expected.is_some_and(|it| self.renewed == Some(it) || self.was_ended_for(it));
        if status != Dead && !is_retry && expected.is_some_and(|expected| expected != current) {
            return Err(TransactionError::Fenced.into());
        }
        if status == Ongoing {
            self.prepare(turn, false, V2)?;
            return Err(Obstacle::Busy);
        }
        if status == Dead || (!is_retry && self.is_exhausted()) {
            self.metadata.producer = first_epoch(self.take_producer_id(turn)?);
            self.metadata.previous_producer_id = current.id;
            if status == Dead {
                self.metadata.producer.epoch =
                    ProducerEpoch::new(turn.settings.first_producer_epoch);
            }
        } else if !is_retry && !planted(Bug::InitKeepsEpoch) {
            self.raise_epoch();
        }
        self.renewed = expected;
        self.metadata.timeout_ms = timeout_ms;
        self.metadata.started = Timestamp::NONE;
        self.enter(turn, Empty);
        Ok(())
    }

    fn is_exhausted(&self) -> bool {
        self.metadata.producer.epoch >= EPOCH_MAX && !planted(Bug::KeepExhaustedId)
    }

    fn raise_epoch(&mut self) {
        let epoch = &mut self.metadata.producer.epoch;
        *epoch = ProducerEpoch::new(epoch.get().saturating_add(1));
    }

    fn add(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        producer: TransactionalProducer,
        partitions: &[TopicPartition],
        protocol: TransactionProtocol,
    ) -> Result<(), TransactionError> {
        self.check_producer(producer)?;
        let known = &mut self.metadata.partitions;
        let names = partitions.iter().map(|partition| name_of(turn.image, *partition));
        let added = names.filter(|name| !name.as_ref().is_ok_and(|name| known.contains(name)));
        let added: TransactionPartitions = added.collect::<Result<_, _>>()?;
        if added.encoded_bytes() == 0 && self.metadata.status == Ongoing {
            return Ok(());
        }
        if known.encoded_bytes() + added.encoded_bytes() > PARTITIONS_BYTES_MAX {
            return Err(TransactionError::TooLarge);
        }
        if !turn.has_memory {
            turn.notice(TransactionNotice::MemoryFull);
            return Err(TransactionError::Unavailable);
        }
        added.iter().for_each(|name| known.insert(name));
        self.metadata.protocol = protocol;
        self.renewed = None;
        if self.metadata.status == Ongoing {
            self.changed(turn);
        } else {
            self.metadata.started = turn.now.timestamp;
            self.enter(turn, Ongoing);
        }
        Ok(())
    }

    /// Checks that the open transaction includes the partition. If the transaction is ending, this
    /// fails instead of waiting: after a wait, a late batch of the old transaction could be
    /// accepted into the next one.
    fn verify(
        &self,
        producer: TransactionalProducer,
        partition: &PartitionName,
    ) -> Result<(), TransactionError> {
        self.check_producer(producer)?;
        match self.metadata.status {
            PrepareCommit | PrepareAbort => Err(TransactionError::Concurrent),
            Ongoing if self.metadata.partitions.contains(partition) => Ok(()),
            _ => Err(TransactionError::NotAdded),
        }
    }

    fn end(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        producer: TransactionalProducer,
        commit: bool,
        protocol: TransactionProtocol,
    ) -> Result<(), Obstacle> {
        let status = self.metadata.status;
        let is_retry = protocol == V2 && self.was_ended_for(producer);
        if !is_retry {
            self.check_producer(producer)?;
        }
        let outcome = if commit { CompleteCommit } else { CompleteAbort };
        match protocol {
            _ if status == Ongoing => self.prepare(turn, commit, protocol),
            V1 if status == outcome => Ok(()),
            V2 if is_retry && status == outcome => Ok(()),
            // The coordinator aborted. Kafka Streams recovers only if this is reported as fencing
            // (KAFKA-20785).
            V2 if is_retry && status == CompleteAbort => Err(TransactionError::Fenced.into()),
            // Abort although no transaction is open: the epoch bump fences any write still in
            // flight.
            V2 if !is_retry && !commit => self.prepare(turn, commit, protocol),
            _ => Err(TransactionError::InvalidState.into()),
        }
    }

    /// Enters `PrepareCommit` or `PrepareAbort`. Protocol V2 also bumps the epoch; the coordinator
    /// uses V2 for its own aborts, in order to fence the producer.
    pub(super) fn prepare(
        &mut self,
        turn: &mut TransactionTurn<'_>,
        commit: bool,
        protocol: TransactionProtocol,
    ) -> Result<(), Obstacle> {
        if protocol == V2 {
            if self.is_exhausted() {
                self.metadata.next_producer_id = self.take_producer_id(turn)?;
            }
            self.raise_epoch();
        }
        if self.metadata.status != Ongoing {
            self.metadata.started = turn.now.timestamp;
        }
        self.metadata.protocol = protocol;
        self.renewed = None;
        self.enter(turn, if commit { PrepareCommit } else { PrepareAbort });
        Ok(())
    }

    /// Completes the transaction once every partition has its marker.
    pub(super) fn complete(&mut self, turn: &mut TransactionTurn<'_>) {
        let metadata = &mut self.metadata;
        let next = std::mem::replace(&mut metadata.next_producer_id, ProducerId::NONE);
        if next != ProducerId::NONE {
            metadata.previous_producer_id = metadata.producer.id;
            metadata.producer = first_epoch(next);
        }
        metadata.partitions = TransactionPartitions::default();
        let committed = metadata.status == PrepareCommit;
        turn.notice(TransactionNotice::Ended { committed });
        self.enter(turn, if committed { CompleteCommit } else { CompleteAbort });
    }
}

fn first_epoch(id: ProducerId) -> TransactionalProducer {
    TransactionalProducer { id, epoch: ProducerEpoch::new(0) }
}

/// Looks up a partition's topic name. An unknown partition is a retriable error, since the sender
/// may have newer metadata than this node.
///
/// Because only known partitions are added to a transaction, a name that is unknown when the
/// transaction ends must belong to a deleted topic.
fn name_of(image: &Image, id: TopicPartition) -> Result<PartitionName, TransactionError> {
    let topic = image.partition(id).and(image.topic(id.topic));
    topic.map(|topic| (topic.name.clone(), id.partition)).ok_or(TransactionError::Unavailable)
}
