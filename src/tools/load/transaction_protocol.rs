//! The two protocols in which a producer runs transactions, and the requests to its coordinator.

use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use crate::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::record::Producer as Identity;
use crate::types::{ProducerEpoch, ProducerId};

/// Numbered as the levels of the feature `transaction.version`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ProducerProtocol {
    /// The producer adds each partition with AddPartitionsToTxn.
    V1 = 1,
    /// Produce adds partitions, and each transaction has a new epoch (KIP-890).
    V2 = 2,
}

impl ProducerProtocol {
    /// The highest version of a request in this protocol: brokers choose the rules by the version.
    pub fn version_max(self, api: ApiKey) -> i16 {
        match (self, api) {
            // Later versions are for brokers.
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

/// The error code of the partition that made the request fail, or 0.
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

/// The identity for the next transaction, whose sequences start at zero; none in the older protocol.
pub fn next_identity(response: &EndTxnResponse) -> Option<Identity> {
    (response.producer_id >= 0).then(|| Identity {
        id: ProducerId::new(response.producer_id),
        epoch: ProducerEpoch::new(response.producer_epoch),
        base_sequence: 0,
    })
}
