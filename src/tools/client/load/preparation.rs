//! The cluster lookups that a run needs before it starts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::driver::{Addresses, BrokerAddress};
use crate::client::coordinator::{Coordinated, find_coordinator};
use crate::client::producer::obtain_identity;
use crate::client::transactor::Transactor;
use crate::client::{
    ClientError, Cluster, OffsetAt, Patience, TopicInfo, TransactionOptions, offsets,
};
use crate::load::{Topic, Topology, TransactionCoordinators, Workload};
use crate::protocol::ApiKey;
use crate::record::Producer as Identity;
use crate::types::{Offset, Uuid};

/// Time limit for each lookup.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// Last version of Produce and Fetch that identifies topics by name rather than by id.
const LAST_VERSION_WITH_NAMES: i16 = 12;

/// A consumer's assigned partitions of one topic, with their start offsets.
#[derive(Debug)]
pub(super) struct PreparedMember {
    pub(super) group: usize,
    pub(super) topic: usize,
    pub(super) partitions: Vec<(i32, Offset)>,
}

/// Returns the partitions that this generator writes and reads.
pub(super) fn own_partitions(topic: &TopicInfo, workload: &Workload) -> Vec<i32> {
    let all = topic.partitions.iter().map(|info| info.index);
    all.filter(|index| workload.partitions.part.owns(*index as usize)).collect()
}

/// Assigns each topic's partitions to the consumers of each group. Returns the consumers and the
/// total number of pre-existing records that they will read.
pub(super) fn members(
    cluster: &mut Cluster,
    topics: &mut [TopicInfo],
    workload: &Workload,
) -> Result<(Vec<PreparedMember>, i64), ClientError> {
    let (mut members, mut records) = (Vec::new(), 0);
    if workload.groups * workload.consumers == 0 || workload.share_records.is_some() {
        return Ok((members, records));
    }
    let topics_len = topics.len();
    for (topic, info) in topics.iter_mut().enumerate() {
        let partitions = own_partitions(info, workload);
        let mut at = |at| offsets(cluster, info, &partitions, at, Patience::new(PATIENCE));
        let ends = at(OffsetAt::End)?;
        let positions = if workload.from_beginning { at(OffsetAt::Start)? } else { ends.clone() };
        let sum = |offsets: &BTreeMap<i32, Offset>| {
            offsets.values().map(|offset| offset.get()).sum::<i64>()
        };
        records += (sum(&ends) - sum(&positions)) * workload.groups as i64;
        // Each topic gets at least one consumer, and each consumer at least one partition.
        let share = (topic..workload.consumers).step_by(topics_len).len();
        let count = share.clamp(1, partitions.len());
        for (group, member) in (0..workload.groups * count).map(|it| (it / count, it % count)) {
            let own = positions.iter().skip(member).step_by(count);
            let partitions = own.map(|(partition, offset)| (*partition, *offset)).collect();
            members.push(PreparedMember { group, topic, partitions });
        }
    }
    Ok((members, records))
}

/// Returns one transactional id per producer, or an empty list without transactions.
pub(super) fn transactional_ids(workload: &Workload, seed: u64) -> Vec<String> {
    let count = workload.transactions.map_or(0, |_| workload.producers);
    (0..count).map(|number| format!("millstream-bench-{seed:x}-{number}")).collect()
}

/// Obtains a producer's id and epoch. Returns `Identity::NONE` without idempotence.
pub(super) fn identity(
    cluster: &mut Cluster,
    workload: &Workload,
    transactional_id: Option<&String>,
    patience: Duration,
) -> Result<Identity, ClientError> {
    if let Some(id) = transactional_id {
        let options = TransactionOptions::new(id);
        return Ok(Transactor::take_over(cluster, &options, Patience::new(patience))?.identity);
    }
    if !workload.idempotent {
        return Ok(Identity::NONE);
    }
    let (id, epoch) = obtain_identity(cluster, patience)?;
    Ok(Identity { id, epoch, base_sequence: 0 })
}

/// Looks up partition leaders, transaction coordinators, broker addresses and the API versions that
/// all brokers support.
pub(super) fn learn(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    workload: &Workload,
    transactional_ids: &[String],
) -> Result<(Topology, Addresses), ClientError> {
    let mut addresses = Addresses::new();
    let is_named = topics.iter().any(|topic| topic.id == Uuid::ZERO);
    let version_max = if is_named { LAST_VERSION_WITH_NAMES } else { i16::MAX };
    let limit = |api| workload.transactions.map_or(i16::MAX, |it| it.protocol.version_max(api));
    let (mut produce_version, mut fetch_version) =
        (version_max.min(limit(ApiKey::Produce)), version_max);
    let mut add_partitions_version = limit(ApiKey::AddPartitionsToTxn);
    let mut end_version = limit(ApiKey::EndTxn);
    let mut share_fetch_version = i16::MAX;
    for (node, address) in cluster.brokers()?.clone() {
        let connection = cluster.node(node)?;
        produce_version = connection.version(ApiKey::Produce, produce_version)?;
        fetch_version = connection.version(ApiKey::Fetch, fetch_version)?;
        if workload.share_records.is_some() {
            share_fetch_version = connection.version(ApiKey::ShareFetch, share_fetch_version)?;
        }
        if workload.transactions.is_some() {
            add_partitions_version =
                connection.version(ApiKey::AddPartitionsToTxn, add_partitions_version)?;
            end_version = connection.version(ApiKey::EndTxn, end_version)?;
        }
        let unreachable = |error| ClientError::Unreachable { address: address.clone(), error };
        let socket = connection.peer().map_err(unreachable)?;
        addresses.insert(node, BrokerAddress { socket, advertised: address });
    }
    let mut nodes = BTreeMap::new();
    for id in transactional_ids {
        nodes.insert(id.clone(), find_coordinator(cluster, Coordinated::TransactionalId(id))?.0);
    }
    let coordinators = TransactionCoordinators { nodes, add_partitions_version, end_version };
    let topics = topics.iter().map(|info| Topic {
        name: info.name.clone(),
        id: info.id,
        leaders: info.partitions.iter().map(|partition| partition.leader).collect(),
    });
    let topics = topics.collect();
    let topology =
        Topology { topics, produce_version, fetch_version, share_fetch_version, coordinators };
    Ok((topology, addresses))
}
