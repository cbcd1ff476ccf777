//! Requests to the transaction coordinator, and its responses.

use std::sync::Arc;

use super::listing::{ListedTransaction, TransactionFilter};
use super::metadata::TransactionMetadata;
use super::shortage::IdShortage;
use crate::config::TransactionSettings;
use crate::coordinator::TransactionalProducer;
use crate::types::TopicPartition;

/// Maximum length of a transactional id: the longest string that a record's key can hold.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// The transaction protocol of a request. It depends on the request's version, not on the cluster's
/// feature level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionProtocol {
    /// The client adds partitions before it writes, and keeps its epoch across transactions.
    V1,
    /// Writing to a partition adds it to the transaction, and each transaction has its own producer
    /// epoch (KIP-890).
    V2,
}

impl TransactionProtocol {
    /// Returns the protocol that a request of `version` uses. `v2_from` is the first version of
    /// that API that uses [`Self::V2`].
    pub fn of_version(version: i16, v2_from: i16) -> Self {
        if version >= v2_from { Self::V2 } else { Self::V1 }
    }

    /// The number that identifies this protocol in Kafka's transaction records and in
    /// `WriteTxnMarkers`.
    pub fn level(self) -> i8 {
        match self {
            Self::V1 => 0,
            Self::V2 => 2,
        }
    }
}

/// A request about one transactional id, sent by its producer or by a partition leader on the
/// producer's behalf.
#[derive(Clone, Debug)]
pub enum ProducerRequest {
    /// InitProducerId: fences earlier producers and aborts their transaction.
    Init {
        timeout_ms: i32,
        /// The id and epoch of a producer that recovers from an error (KIP-360).
        expected: Option<TransactionalProducer>,
    },
    /// Adds partitions, and begins a transaction if none is open.
    Add {
        producer: TransactionalProducer,
        partitions: Vec<TopicPartition>,
        protocol: TransactionProtocol,
    },
    /// Checks that the open transaction includes a partition.
    Verify { producer: TransactionalProducer, partition: TopicPartition },
    /// EndTxn.
    End { producer: TransactionalProducer, commit: bool, protocol: TransactionProtocol },
}

#[derive(Clone, Debug)]
pub enum TransactionRequest {
    /// A request about the given transactional id. On success, the response is
    /// [`TransactionResponse::Granted`].
    Producer(Arc<str>, ProducerRequest),
    Describe(Arc<str>),
    List(Arc<TransactionFilter>),
    Shortage,
}

impl TransactionRequest {
    /// The transactional id that selects the coordinator; `None` if the request goes to all
    /// coordinators.
    pub fn transactional_id(&self) -> Option<&str> {
        match self {
            Self::Producer(id, _) | Self::Describe(id) => Some(id),
            Self::List(_) | Self::Shortage => None,
        }
    }

    /// Validates the fields that do not depend on the coordinator's state.
    ///
    /// # Errors
    ///
    /// The id or the timeout is invalid.
    pub fn check(&self, settings: &TransactionSettings) -> Result<(), TransactionError> {
        if self.transactional_id().is_some_and(|id| id.is_empty() || id.len() > ID_BYTES_MAX) {
            return Err(TransactionError::InvalidId);
        }
        match self {
            Self::Producer(_, ProducerRequest::Init { timeout_ms, .. })
                if !(1..=settings.timeout_ms_max).contains(timeout_ms) =>
            {
                Err(TransactionError::InvalidTimeout)
            }
            _ => Ok(()),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionResponse {
    /// The request succeeded; the producer continues with this id and epoch.
    Granted(TransactionalProducer),
    Described(Box<TransactionMetadata>),
    Listed(Vec<ListedTransaction>),
    Shortage(IdShortage),
    /// The response to any request that fails.
    Refused(TransactionError),
}

impl TransactionResponse {
    /// The result of a [`ProducerRequest`].
    ///
    /// # Errors
    ///
    /// The request was rejected.
    ///
    /// # Panics
    ///
    /// If this is the response to another kind of request.
    pub fn granted(self) -> Result<TransactionalProducer, TransactionError> {
        match self {
            Self::Granted(producer) => Ok(producer),
            Self::Refused(error) => Err(error),
            other => unreachable!("a producer's request was answered by {other:?}"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionError {
    Loading,
    NotCoordinator,
    /// This broker does not lead the partition that is to be verified.
    NotLeader,
    /// The state cannot be stored now. The request may still take effect.
    Unavailable,
    /// The previous transaction has not ended in time.
    Concurrent,
    /// The transactional id is empty, or too long for a record's key.
    InvalidId,
    /// The timeout is not positive, or above `transaction.max.timeout.ms`.
    InvalidTimeout,
    /// The transactional id to describe does not exist.
    NotFound,
    /// The transactional id is unknown, has expired, or belongs to another producer id.
    UnknownProducer,
    /// The epoch is not the current one.
    Fenced,
    /// No transaction is open, or the request asks to commit an aborted transaction or to abort a
    /// committed one.
    InvalidState,
    /// The partition is not in the open transaction.
    NotAdded,
    /// The transaction's partitions would not fit one record.
    TooLarge,
}

impl TransactionError {
    /// Whether the same request may succeed later.
    pub fn is_transient(self) -> bool {
        use TransactionError::{Concurrent, Loading, NotCoordinator, NotLeader, Unavailable};
        matches!(self, Loading | NotCoordinator | NotLeader | Unavailable | Concurrent)
    }
}
