//! A transactional producer's requests to its coordinator (KIP-98, KIP-890).

use core::time::Duration;
use std::collections::BTreeSet;

use super::coordinator::{Coordinated, find_coordinator};
use super::{Answer, ClientError, Cluster, Patience};
use crate::load::transaction_protocol::{
    ProducerProtocol, add_partitions_error, add_partitions_request, end_request, next_identity,
};
use crate::protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use crate::protocol::messages::end_txn::EndTxnResponse;
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use crate::protocol::{Array, Request};
use crate::record::Producer as Identity;
use crate::types::{ProducerEpoch, ProducerId};

/// The transaction settings of a producer.
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    pub id: String,
    /// The coordinator aborts a transaction that stays open longer than this.
    pub timeout: Duration,
    /// Newest protocol to use. The cluster's `transaction.version` may force the older one.
    pub protocol_max: ProducerProtocol,
}

impl TransactionOptions {
    /// Creates options with the defaults of Kafka's Java client.
    pub fn new(id: impl Into<String>) -> Self {
        let (timeout, protocol_max) = (Duration::from_secs(60), ProducerProtocol::V2);
        Self { id: id.into(), timeout, protocol_max }
    }
}

/// The transaction state of a producer that owns a transactional id and writes to one topic.
#[derive(Debug)]
pub(super) struct Transactor {
    pub(super) id: String,
    pub(super) identity: Identity,
    pub(super) protocol: ProducerProtocol,
    /// The coordinator's cached address, cleared when a request fails.
    coordinator: Option<String>,
    /// The partitions of the open transaction.
    partitions: BTreeSet<i32>,
}

impl Transactor {
    /// Takes over the id: fences its previous producer, and waits for that producer's transaction
    /// to end.
    pub(super) fn take_over(
        cluster: &mut Cluster,
        options: &TransactionOptions,
        patience: Patience,
    ) -> Result<Self, ClientError> {
        let (id, protocol) = (options.id.clone(), options.protocol_max);
        let (identity, partitions) = (Identity::NONE, BTreeSet::new());
        let mut own = Self { id, identity, protocol, coordinator: None, partitions };
        let request = InitProducerIdRequest {
            transactional_id: Some(&options.id),
            transaction_timeout_ms: i32::try_from(options.timeout.as_millis()).unwrap_or(i32::MAX),
            producer_id: -1,
            producer_epoch: -1,
        };
        own.identity = own.ask(cluster, patience, "initialize", &request, |answer| {
            let response: InitProducerIdResponse = answer.decode()?;
            let id = ProducerId::new(response.producer_id);
            let epoch = ProducerEpoch::new(response.producer_epoch);
            Ok((response.error_code, Identity { id, epoch, base_sequence: 0 }))
        })?;
        own.protocol = protocol.min(cluster.transaction_protocol());
        Ok(own)
    }

    /// Adds partitions to the transaction. Must be called before batches are sent to them.
    pub(super) fn add(
        &mut self,
        cluster: &mut Cluster,
        name: &str,
        partitions: impl Iterator<Item = i32>,
    ) -> Result<(), ClientError> {
        let new: Vec<i32> = partitions.filter(|index| !self.partitions.contains(index)).collect();
        if self.protocol == ProducerProtocol::V1 && !new.is_empty() {
            let (id, patience) = (self.id.clone(), cluster.patience());
            let topics = [AddPartitionsToTxnTopic { name, partitions: Array::new(&new) }];
            let request = add_partitions_request(&id, self.identity, &topics);
            self.ask(cluster, patience, "add partitions to the transaction of", &request, |it| {
                Ok((add_partitions_error(&it.decode()?), ()))
            })?;
        }
        self.partitions.extend(new);
        Ok(())
    }

    /// Commits or aborts the open transaction, if any. This may change the producer id or epoch.
    pub(super) fn end(&mut self, cluster: &mut Cluster, commits: bool) -> Result<(), ClientError> {
        if self.partitions.is_empty() {
            return Ok(());
        }
        let (id, patience) = (self.id.clone(), cluster.patience());
        let request = end_request(&id, self.identity, commits);
        let verb = if commits { "commit the transaction of" } else { "abort the transaction of" };
        let next = self.ask(cluster, patience, verb, &request, |answer| {
            let response: EndTxnResponse = answer.decode()?;
            Ok((response.error_code, next_identity(&response)))
        })?;
        self.identity = next.unwrap_or(self.identity);
        self.partitions.clear();
        Ok(())
    }

    /// Retries a request until the coordinator accepts it. `read` extracts the error code and the
    /// result from the response.
    fn ask<'a, R: Request<'a>, T>(
        &mut self,
        cluster: &mut Cluster,
        mut patience: Patience,
        verb: &str,
        request: &R,
        read: impl Fn(&Answer) -> Result<(i16, T), ClientError>,
    ) -> Result<T, ClientError> {
        patience.retry(|| {
            let address = match self.coordinator.take() {
                Some(address) => address,
                None => {
                    cluster.ask_elsewhere();
                    find_coordinator(cluster, Coordinated::TransactionalId(&self.id))?.1
                }
            };
            let version_max = self.protocol.version_max(R::API);
            let answer = cluster.ask_at_most(&address, version_max, request)?;
            let (code, result) = read(&answer)?;
            answer.check(code, || format!("could not {verb} transactional id {}", self.id))?;
            self.coordinator = Some(address);
            Ok(result)
        })
    }
}
