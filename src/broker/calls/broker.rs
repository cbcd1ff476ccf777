//! Builds the inter-broker requests of transactions: WriteTxnMarkers for partition leaders, and
//! AddPartitionsToTxn for coordinators, which verify that a partition is part of a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::calls::arrays::lists_of;
use crate::calls::{PAYLOAD_KIND, REGISTRY_GREETING_KIND};
use crate::config::BrokerSettings;
use crate::coordinator::TransactionalProducer;
use crate::coordinator::transaction::TransactionError;
use crate::metadata::{Broker, Image, MILLSTREAM_REPLICATION};
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use crate::protocol::messages::describe_node::DescribeNodeRequest;
use crate::protocol::messages::fetch::FetchRequest;
use crate::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use crate::protocol::{ApiKey, Array, Call, CallResponse, ErrorCode, Message as _};
use crate::replication::DISK_REPORT_KIND;
use crate::store::Marker;

/// An operation to run on a partition of another broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RemoteSubject {
    Marker(Marker),
    Verification { transactional_id: Arc<str>, producer: TransactionalProducer, verify_only: bool },
}

/// Matches a [`RemoteSubject`] to its results in the response. A key occurs at most once per
/// request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SubjectKey {
    Producer(i64),
    Transaction(Arc<str>),
}

impl RemoteSubject {
    pub(crate) fn key(&self) -> SubjectKey {
        match self {
            Self::Marker(marker) => SubjectKey::Producer(marker.producer_id.get()),
            Self::Verification { transactional_id, .. } => {
                SubjectKey::Transaction(Arc::clone(transactional_id))
            }
        }
    }
}

/// The operations of one request, either all markers or all verifications, each with its partitions
/// grouped by topic.
pub(crate) type Subjects = BTreeMap<SubjectKey, (RemoteSubject, BTreeMap<Arc<str>, Vec<i32>>)>;

/// The error codes of a response, by operation, topic name and partition index.
pub(crate) type SubjectCodes<'a> = BTreeMap<(SubjectKey, &'a str, i32), i16>;

pub(crate) fn write_markers(subjects: &Subjects) -> Call {
    let topics = lists_of(subjects.values(), |(_, topics)| {
        topics
            .iter()
            .map(|(name, it)| WritableTxnMarkerTopic { name, partition_indexes: Array::new(it) })
    });
    let markers = subjects.values().zip(&topics).filter_map(|((subject, _), topics)| {
        let RemoteSubject::Marker(marker) = subject else { return None };
        Some(WritableTxnMarker {
            producer_id: marker.producer_id.get(),
            producer_epoch: marker.producer_epoch.get(),
            transaction_result: marker.committed,
            topics: Array::new(topics),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: marker.transaction_version,
        })
    });
    Call::new(1..=2, &WriteTxnMarkersRequest { markers: Array::new(&markers.collect::<Vec<_>>()) })
}

pub(crate) fn marker_codes(response: CallResponse<'_>) -> SubjectCodes<'_> {
    let mut codes = SubjectCodes::new();
    for marker in response.decode::<WriteTxnMarkersResponse<'_>>().unwrap_or_default().markers {
        let key = SubjectKey::Producer(marker.producer_id);
        for topic in marker.topics {
            codes.extend(
                topic
                    .partitions
                    .iter()
                    .map(|it| ((key.clone(), topic.name, it.partition_index), it.error_code)),
            );
        }
    }
    codes
}

pub(crate) fn add_partitions(subjects: &Subjects) -> Call {
    let topics = lists_of(subjects.values(), |(_, topics)| {
        topics.iter().map(|(name, it)| AddPartitionsToTxnTopic { name, partitions: Array::new(it) })
    });
    let all = subjects.values().zip(&topics).filter_map(|((subject, _), topics)| {
        let RemoteSubject::Verification { transactional_id, producer, verify_only } = subject
        else {
            return None;
        };
        Some(AddPartitionsToTxnTransaction {
            transactional_id,
            producer_id: producer.id.get(),
            producer_epoch: producer.epoch.get(),
            verify_only: *verify_only,
            topics: Array::new(topics),
        })
    });
    let all: Vec<_> = all.collect();
    Call::new(
        4..=5,
        &AddPartitionsToTxnRequest { transactions: Array::new(&all), ..Default::default() },
    )
}

pub(crate) fn verification_codes(response: CallResponse<'_>) -> SubjectCodes<'_> {
    let response: AddPartitionsToTxnResponse<'_> = response.decode().unwrap_or_default();
    let mut codes = SubjectCodes::new();
    for transaction in response.results_by_transaction {
        let key = SubjectKey::Transaction(transaction.transactional_id.into());
        for topic in transaction.topic_results {
            let results = topic.results_by_partition.iter();
            codes.extend(results.map(|it| {
                ((key.clone(), topic.name, it.partition_index), it.partition_error_code)
            }));
        }
    }
    codes
}

/// Maps a coordinator's error code to a verification error. `code` is `None` if the coordinator did
/// not respond.
pub(crate) fn verification_error(code: Option<ErrorCode>) -> Option<TransactionError> {
    Some(match code {
        Some(ErrorCode::None) => return None,
        Some(ErrorCode::ConcurrentTransactions) => TransactionError::Concurrent,
        Some(ErrorCode::InvalidProducerIdMapping) => TransactionError::UnknownProducer,
        Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => {
            TransactionError::Fenced
        }
        Some(ErrorCode::InvalidTxnState) => TransactionError::InvalidState,
        Some(ErrorCode::TransactionAbortable) => TransactionError::NotAdded,
        Some(ErrorCode::InvalidRequest) => TransactionError::InvalidId,
        _ => TransactionError::Unavailable,
    })
}

/// Whether this cluster node rejects inter-broker requests on `listener`.
///
/// Normally only the inter-broker listener accepts them; Millstream brokers learn its name from
/// ApiVersions. If the cluster has a Kafka broker, all listeners accept them. A Kafka broker picks
/// the listener from its own `inter.broker.listener.name`, which differs from this node's during a
/// rolling change of that setting.
pub(crate) fn refuses_brokers(settings: &BrokerSettings, image: &Image, listener: &str) -> bool {
    // A Kafka broker lists features, but not Millstream's. An empty list proves nothing: a
    // Millstream broker also has none if its record comes from the node's journal.
    let is_kafka = |it: &Broker| {
        !it.is_fenced
            && !it.features.is_empty()
            && !it.features.contains_key(MILLSTREAM_REPLICATION)
    };
    settings.cluster.as_ref().is_some_and(|it| it.inter_broker_listener != listener)
        && redirects_brokers(settings, listener)
        && !image.brokers.values().any(is_kafka)
}

/// Whether a broker that connects to `listener` can be sent on to the inter-broker listener. It
/// cannot if either is secured, because it may have credentials for only one of them. Where ACLs are
/// enforced, CLUSTER_ACTION decides instead of the listener.
pub(crate) fn redirects_brokers(settings: &BrokerSettings, listener: &str) -> bool {
    let security = &settings.security;
    let own = settings.cluster.as_ref().map_or("", |it| &it.inter_broker_listener);
    security.authorizer.as_ref().is_none_or(|it| !it.enforces)
        && [listener, own].iter().all(|name| !security.listeners.contains_key(*name))
}

/// Whether the node has an authorizer, or a listener with TLS or SASL.
pub(crate) fn is_secured(settings: &BrokerSettings) -> bool {
    settings.security.authorizer.is_some() || !settings.security.listeners.is_empty()
}

/// Whether a request is of a kind that brokers send to each other.
pub(crate) fn is_from_broker(api: ApiKey, version: i16, body: &[u8]) -> bool {
    match api {
        ApiKey::Fetch => FetchRequest::decode(body, version)
            .is_ok_and(|it| it.replica_id >= 0 || it.replica_state.replica_id >= 0),
        ApiKey::DescribeNode => DescribeNodeRequest::decode(body, version).is_ok_and(|it| {
            matches!(it.kind, DISK_REPORT_KIND | PAYLOAD_KIND | REGISTRY_GREETING_KIND)
        }),
        ApiKey::AddPartitionsToTxn => version >= 4,
        ApiKey::WriteTxnMarkers
        | ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => true,
        _ => false,
    }
}
