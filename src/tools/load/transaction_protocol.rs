//! The two transaction protocols of producers, and builders for the requests to the coordinator.

use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use crate::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::record::Producer as Identity;
use crate::types::{ProducerEpoch, ProducerId};

/// A transaction protocol, numbered like the levels of the `transaction.version` feature.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ProducerProtocol {
    /// The producer adds each partition with AddPartitionsToTxn.
    V1 = 1,
    /// Produce requests add partitions implicitly, and each transaction has a new epoch (KIP-890).
    V2 = 2,
}

impl ProducerProtocol {
    /// Returns the highest version of a request that this protocol may use. Brokers infer the
    /// protocol from the request version.
    pub fn version_max(self, api: ApiKey) -> i16 {
        match (self, api) {
            // AddPartitionsToTxn versions above 3 are only for requests between brokers.
            (_, ApiKey::AddPartitionsToTxn) => 3,
            (Self::V1, ApiKey::Produce) => 11,
            (Self::V1, ApiKey::EndTxn) => 4,
            _ => i16::MAX,
        }
    }
}

pub fn add_partitions_request<'a>(
    id: &'a str,
    identity: Identity,
    topics: &'a [AddPartitionsToTxnTopic<'a>],
) -> AddPartitionsToTxnRequest<'a> {
    AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id,
        v3_and_below_producer_id: identity.id.get(),
        v3_and_below_producer_epoch: identity.epoch.get(),
        v3_and_below_topics: Array::new(topics),
        ..Default::default()
    }
}

/// Returns the error code of the partition that caused the request to fail, or 0 on success.
pub fn add_partitions_error(response: &AddPartitionsToTxnResponse<'_>) -> i16 {
    let topics = response.results_by_topic_v3_and_below.iter();
    let codes = topics.flat_map(|it| it.results_by_partition).map(|it| it.partition_error_code);
    let is_consequence = |code: &i16| *code == ErrorCode::OperationNotAttempted.code();
    codes.filter(|code| *code != 0).min_by_key(is_consequence).unwrap_or(0)
}

pub fn end_request(id: &str, identity: Identity, committed: bool) -> EndTxnRequest<'_> {
    let (producer_id, producer_epoch) = (identity.id.get(), identity.epoch.get());
    EndTxnRequest { transactional_id: id, producer_id, producer_epoch, committed }
}

/// Returns the producer id and epoch that an EndTxn response assigns for the next transaction, with
/// sequence numbers starting at zero. Returns `None` in protocol version 1, where they do not
/// change.
pub fn next_identity(response: &EndTxnResponse) -> Option<Identity> {
    (response.producer_id >= 0).then(|| Identity {
        id: ProducerId::new(response.producer_id),
        epoch: ProducerEpoch::new(response.producer_epoch),
        base_sequence: 0,
    })
}
