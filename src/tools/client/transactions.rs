//! Inspects and aborts transactions, at their coordinators and in partitions (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use super::coordinator::{Coordinated, find_coordinator};
use super::groups::{NamedPartition, named};
use super::transactor::Transactor;
use super::{ClientError, Cluster, TopicInfo, TransactionOptions, grouped, visibility};
use crate::acl::AclResource;
use crate::protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use crate::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use crate::protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse,
};
use crate::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::record::coordinator_partition;
use crate::types::{ColdSort as _, CollectTree as _, Offset, Timestamp};

const STATE_TOPIC: &str = "__transaction_state";
/// Maximum number of ids per DescribeTransactions request. This keeps a request within about 4 MiB
/// even if every id has the maximum length.
const DESCRIBED_MAX: usize = 128;

/// A transactional id as its coordinator describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionInfo {
    pub id: String,
    /// The coordinator's node id.
    pub coordinator: i32,
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    /// Start time of the transaction, or `None` unless one is open or being completed.
    pub open_since: Option<Timestamp>,
    pub partitions: Vec<NamedPartition>,
}

/// An open transaction as the leader of one of its partitions describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionTransaction {
    pub partition: NamedPartition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub start_offset: Offset,
    pub last_timestamp: Timestamp,
}

impl TransactionInfo {
    /// Returns true if `open` is part of this transaction, so that the coordinator will end it.
    pub fn covers(&self, open: &PartitionTransaction) -> bool {
        self.producer_id == open.producer_id && self.partitions.contains(&open.partition)
    }
}

/// Lists the transactional ids of all brokers, filtered by state and by producer id. An empty
/// filter matches every id.
///
/// # Errors
///
/// Fails if a broker does not respond.
pub fn list(
    cluster: &mut Cluster,
    states: &[&str],
    producer_ids: &[i64],
) -> Result<Vec<TransactionInfo>, ClientError> {
    let mut all = cluster.through_failover(|cluster| {
        let mut all = Vec::new();
        for broker in cluster.brokers()?.clone() {
            all.extend(list_at(cluster, &broker, states, producer_ids)?);
        }
        Ok(all)
    })?;
    all.retain(|info| states.is_empty() || states.contains(&info.state.as_str()));
    all.cold_sort_by(|one, other| one.id.cmp(&other.id));
    Ok(all)
}

fn list_at(
    cluster: &mut Cluster,
    broker: &(i32, String),
    states: &[&str],
    producer_ids: &[i64],
) -> Result<Vec<TransactionInfo>, ClientError> {
    let request = ListTransactionsRequest {
        state_filters: Array::new(states),
        producer_id_filters: Array::new(producer_ids),
        duration_filter: -1,
        transactional_id_pattern: None,
    };
    let answer = cluster.ask_at_most(&broker.1, i16::MAX, &request)?;
    let response: ListTransactionsResponse<'_> = answer.decode()?;
    let what = || format!("could not list the transactions of broker {}", broker.0);
    answer.check(response.error_code, what)?;
    let ids = response.transaction_states.iter().map(|it| it.transactional_id);
    describe_at(cluster, broker, &ids.collect::<Vec<_>>())
}

/// Like [`list`], but fails if the result may be incomplete because a partition of
/// `__transaction_state` has no active coordinator.
///
/// ListTransactions does not report such a partition. To detect one, a probe id that hashes to each
/// partition is described at the partition's leader, before and after that broker's listing.
fn list_completely(
    cluster: &mut Cluster,
    producer_ids: &[i64],
) -> Result<Vec<TransactionInfo>, ClientError> {
    let partitions = match cluster.topic(STATE_TOPIC, false) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Vec::new(),
        topic => topic?.partitions,
    };
    let count = partitions.len();
    let (mut missing, mut names) = (BTreeMap::new(), (0u64..).map(|it| format!("probe-{it}")));
    while missing.len() < count {
        let name = names.next().expect("they never end");
        missing.insert(coordinator_partition(&name, count as i32).get(), name);
    }
    let mut all = Vec::new();
    for broker in cluster.brokers()?.clone() {
        // Probe each partition only at its leader. A broker that lacks the topic responds "not
        // found" for every id, which would count as a successful probe.
        let led = partitions.iter().filter(|it| it.leader == broker.0);
        let probes: Vec<&str> = led.filter_map(|it| Some(&**missing.get(&it.index)?)).collect();
        let before = coordinated(cluster, &broker.1, &probes)?;
        all.extend(list_at(cluster, &broker, &[], producer_ids)?);
        let after = coordinated(cluster, &broker.1, &probes)?;
        missing.retain(|_, name| !(before.contains(name) && after.contains(name)));
    }
    let Some(partition) = missing.keys().next() else { return Ok(all) };
    let detail = format!("partition {partition} of {STATE_TOPIC} has no coordinator");
    let code = ErrorCode::CoordinatorNotAvailable.code();
    Err(ClientError::refused("could not tell which transactions hang", code, Some(&detail)))
}

/// Returns the subset of `ids` that the broker at `address` coordinates.
fn coordinated(
    cluster: &mut Cluster,
    address: &str,
    ids: &[&str],
) -> Result<BTreeSet<String>, ClientError> {
    let request = DescribeTransactionsRequest { transactional_ids: Array::new(ids) };
    let answer = cluster.ask_at_most(address, i16::MAX, &request)?;
    let response: DescribeTransactionsResponse<'_> = answer.decode()?;
    let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
    let is_denied = response.transaction_states.iter().any(|it| it.error_code == denied);
    let gap = visibility::ListGap::DeniedNames(AclResource::TransactionalId);
    visibility::require_complete(is_denied.then_some(gap))?;
    let served = [0, ErrorCode::TransactionalIdNotFound.code()];
    let states = response.transaction_states.iter().filter(|it| served.contains(&it.error_code));
    Ok(states.map(|it| it.transactional_id.to_owned()).collect_tree())
}

/// Describes a transactional id. Returns `None` if it does not exist.
///
/// # Errors
///
/// Fails if the coordinator does not respond.
pub fn describe(cluster: &mut Cluster, id: &str) -> Result<Option<TransactionInfo>, ClientError> {
    // Fail immediately, without retries, if no broker is reachable.
    cluster.brokers()?;
    cluster.patience().retry(|| {
        let coordinator = find_coordinator(cluster, Coordinated::TransactionalId(id))?;
        Ok(describe_at(cluster, &coordinator, &[id])?.pop())
    })
}

/// Describes the ids at one coordinator, omitting any that do not exist.
fn describe_at(
    cluster: &mut Cluster,
    (node, address): &(i32, String),
    ids: &[&str],
) -> Result<Vec<TransactionInfo>, ClientError> {
    let mut found = Vec::new();
    for ids in ids.chunks(DESCRIBED_MAX) {
        let request = DescribeTransactionsRequest { transactional_ids: Array::new(ids) };
        let answer = cluster.ask_at_most(address, i16::MAX, &request)?;
        let response: DescribeTransactionsResponse<'_> = answer.decode()?;
        for it in response.transaction_states {
            if it.error_code == ErrorCode::TransactionalIdNotFound.code() {
                continue;
            }
            let (id, state) = (it.transactional_id, it.transaction_state);
            let what = || format!("could not describe transactional id {id}");
            answer.check(it.error_code, what)?;
            let partitions = named(it.topics, |of| (of.topic, of.partitions));
            let is_open = state == "Ongoing" || state.starts_with("Prepare");
            let start = it.transaction_start_time_ms;
            found.push(TransactionInfo {
                id: id.to_owned(),
                coordinator: *node,
                state: state.to_owned(),
                producer_id: it.producer_id,
                producer_epoch: it.producer_epoch,
                timeout_ms: it.transaction_timeout_ms,
                open_since: (is_open && start >= 0).then(|| Timestamp::new(start)),
                partitions,
            });
        }
    }
    Ok(found)
}

/// Lists the open transactions in a topic's partitions. The list is empty if the topic does not
/// exist.
///
/// # Errors
///
/// Fails if a leader does not respond.
pub fn open_in(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Vec<PartitionTransaction>, ClientError> {
    cluster.patience().retry(|| {
        let partitions = match cluster.topic(name, false) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Vec::new(),
            topic => topic?.partitions,
        };
        let by_leader = grouped(partitions.iter().map(|info| (info.leader, info.index)));
        let mut open = Vec::new();
        for (leader, indexes) in by_leader {
            let topics = [TopicRequest { name, partition_indexes: Array::new(&indexes) }];
            let request = DescribeProducersRequest { topics: Array::new(&topics) };
            let answer = cluster.ask_node(leader, &request)?;
            let response: DescribeProducersResponse<'_> = answer.decode()?;
            for partition in response.topics.iter().flat_map(|topic| topic.partitions) {
                let index = partition.partition_index;
                let what = || format!("could not list the producers of {name} partition {index}");
                answer.check(partition.error_code, what)?;
                let producers = partition.active_producers.iter();
                let producers = producers.filter(|it| it.current_txn_start_offset >= 0);
                open.extend(producers.map(|it| PartitionTransaction {
                    partition: (name.to_owned(), index),
                    producer_id: it.producer_id,
                    producer_epoch: it.producer_epoch as i16,
                    coordinator_epoch: it.coordinator_epoch,
                    start_offset: Offset::new(it.current_txn_start_offset),
                    last_timestamp: Timestamp::new(it.last_timestamp),
                }));
            }
        }
        open.cold_sort_by_key(|it| (it.partition.1, it.start_offset));
        Ok(open)
    })
}

/// Lists a topic's hanging transactions: open ones that no coordinator will end.
///
/// # Errors
///
/// Fails if a broker or coordinator does not respond, or ACLs may hide transactional ids.
pub fn hanging_in(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<Vec<PartitionTransaction>, ClientError> {
    let mut suspects = open_in(cluster, topic)?;
    // A copied transaction has its coordinator at the mirror's source.
    if suspects.is_empty() || super::queries::is_mirror_copy(cluster, topic)? {
        return Ok(Vec::new());
    }
    let producer_ids: Vec<i64> = suspects.iter().map(|open| open.producer_id).collect();
    let known = cluster.through_failover(|cluster| list_completely(cluster, &producer_ids))?;
    suspects.retain(|open| !known.iter().any(|info| info.covers(open)));
    // Keep only suspects that are still open: the others ended normally while we were listing.
    let mut still_open = open_in(cluster, topic)?;
    let place = |open: &PartitionTransaction| (open.partition.1, open.start_offset);
    still_open.retain(|open| suspects.iter().any(|suspect| place(suspect) == place(open)));
    if !still_open.is_empty() {
        // A running transaction whose id is hidden looks the same, and must not be aborted.
        visibility::require_complete(cluster.through_failover(visibility::probe_transactions)?)?;
    }
    Ok(still_open)
}

/// Like [`hanging_in`] for many topics. One request to each leader finds those with open transactions.
///
/// # Errors
///
/// Fails if a broker or coordinator does not respond.
pub fn hanging_among(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
) -> Result<Vec<PartitionTransaction>, ClientError> {
    let mut led: BTreeMap<i32, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
    for (name, info) in
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (&topic.name, it)))
    {
        led.entry(info.leader).or_default().entry(name).or_default().push(info.index);
    }
    let mut suspects = BTreeSet::new();
    for (leader, partitions) in &led {
        let topics = partitions
            .iter()
            .map(|(name, all)| TopicRequest { name, partition_indexes: Array::new(all) });
        let topics: Vec<_> = topics.collect();
        let answer =
            cluster.ask_node(*leader, &DescribeProducersRequest { topics: Array::new(&topics) })?;
        for topic in answer.decode::<DescribeProducersResponse<'_>>()?.topics {
            // The closer look retries a partition that has failed, or reports its error.
            let needs_look = topic.partitions.iter().any(|partition| {
                partition.error_code != 0
                    || partition.active_producers.iter().any(|it| it.current_txn_start_offset >= 0)
            });
            suspects.extend(needs_look.then(|| topic.name.to_owned()));
        }
    }
    let hanging: Result<Vec<_>, _> =
        suspects.iter().map(|name| hanging_in(cluster, name)).collect();
    Ok(hanging?.concat())
}

/// Fences the producer of a transactional id, and waits for its transaction to end. An open
/// transaction is aborted, and a commit in progress is completed.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn fence(cluster: &mut Cluster, options: &TransactionOptions) -> Result<(), ClientError> {
    Transactor::take_over(cluster, options, cluster.patience()).map(drop)
}

/// Writes an abort marker to one partition, bypassing the coordinator. The request is not retried,
/// because a second marker could end the producer's next transaction.
///
/// # Errors
///
/// Fails if the leader rejects the request or does not respond.
pub fn abort_hanging(
    cluster: &mut Cluster,
    open: &PartitionTransaction,
) -> Result<(), ClientError> {
    let (name, index) = &open.partition;
    let partition_indexes = Array::new(core::slice::from_ref(index));
    let topics = [WritableTxnMarkerTopic { name, partition_indexes }];
    let markers = [WritableTxnMarker {
        producer_id: open.producer_id,
        producer_epoch: open.producer_epoch,
        transaction_result: false,
        topics: Array::new(&topics),
        // The epoch is -1 until a coordinator has written a marker for this producer.
        coordinator_epoch: open.coordinator_epoch.max(0),
        transaction_version: 0,
    }];
    let leader = cluster.topic(name, false)?.leader(*index);
    let request = WriteTxnMarkersRequest { markers: Array::new(&markers) };
    let answer = cluster.ask_node(leader, &request)?;
    let response: WriteTxnMarkersResponse<'_> = answer.decode()?;
    let topics = response.markers.iter().flat_map(|marker| marker.topics);
    let code = topics.flat_map(|topic| topic.partitions).next().map_or(-1, |it| it.error_code);
    answer.check(code, || format!("could not abort the transaction in {name} partition {index}"))
}
