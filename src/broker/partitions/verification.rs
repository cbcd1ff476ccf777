//! Requests to verify, before a transactional write is appended, that its partition is part of the
//! transaction. `shard/coordinators/verification.rs` handles them.

use std::sync::Arc;

use super::Partitions;
use super::host_questions::CoordinatorRequest;
use crate::coordinator::TransactionalProducer;
use crate::coordinator::transaction::TransactionProtocol;
use crate::record::{BatchHeader, BatchOptions, Producer};
use crate::store::{Destination, Reply, Store};
use crate::types::{ConnectionId, TopicPartition};

/// The transaction that a request writes in.
#[derive(Clone, Debug)]
pub struct TransactionalWrite {
    pub transactional_id: Arc<str>,
    pub protocol: TransactionProtocol,
}

#[derive(Debug)]
pub struct VerificationRequest {
    pub transaction: TransactionalWrite,
    /// The header of the batch that is to be appended.
    pub header: BatchHeader,
}

impl VerificationRequest {
    pub fn producer(&self) -> TransactionalProducer {
        TransactionalProducer { id: self.header.producer_id, epoch: self.header.producer_epoch }
    }
}

/// Returns the batch options for transactional offset commits: the producer's id and epoch, without
/// sequence numbers.
pub fn offsets_batch_options(producer: TransactionalProducer) -> BatchOptions {
    let producer = Producer { id: producer.id, epoch: producer.epoch, base_sequence: -1 };
    BatchOptions { producer, transactional: true, ..Default::default() }
}

/// Whether a batch may need to be verified with the transaction coordinator. If another shard owns
/// the partition, its producer state is not available here, so every transactional batch counts.
pub(crate) fn may_need_verification(
    store: &Store,
    id: TopicPartition,
    header: BatchHeader,
) -> bool {
    let partition = store.slot(id).map(|slot| store.partition(slot));
    header.attributes.is_transactional()
        && partition.is_none_or(|partition| partition.producers.needs_verification(&header))
}

impl Partitions<'_> {
    /// Starts the transaction verification of a batch that waits in [`super::AppendOrder`]. `reply`
    /// identifies the batch.
    pub fn verify_batch(
        &mut self,
        route: (ConnectionId, TopicPartition),
        reply: Reply,
        request: VerificationRequest,
    ) {
        let key = self.append_order.begin_verification(route, reply);
        let reply = Reply::new(self.view.shard, Destination::Verification, key);
        self.outbound.ask_host(route.1, CoordinatorRequest::Verify(Box::new(request)), reply);
    }
}
