//! Which APIs are served, in which versions, by whom, and what they do to other requests of their
//! connection. What is not here is not advertised.

use core::ops::RangeInclusive;

use super::access::Access::{self, Changes, Neither, Reads, Writes};
use super::access::Subject::{Groups, Records};
use super::context::{Context, Frame, Handled};
use super::{
    acls, add_offsets_to_txn, add_partitions_to_txn, alter_client_quotas, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs, api_versions, consumer_group_describe,
    consumer_group_heartbeat, create_partitions, create_topics, delegation_tokens, delete_groups,
    delete_records, delete_topics, describe_client_quotas, describe_cluster, describe_configs,
    describe_groups, describe_log_dirs, describe_producers, describe_quorum,
    describe_topic_partitions, describe_transactions, describe_user_scram_credentials,
    elect_leaders, end_txn, fetch, find_coordinator, heartbeat, init_producer_id, join_group,
    leave_group, list_config_resources, list_groups, list_offsets, list_partition_reassignments,
    list_transactions, metadata, offset_commit, offset_delete, offset_fetch,
    offset_for_leader_epoch, produce, raft_voters, streams_group_describe, streams_group_heartbeat,
    sync_group, telemetry, txn_offset_commit, unregister_broker, update_features,
    write_txn_markers,
};
use crate::protocol::ApiKey;

/// Handles one API's requests.
pub(super) type Handler = fn(&mut Context<'_>, &Frame<'_>) -> Handled;

struct Row {
    api: ApiKey,
    versions: RangeInclusive<i16>,
    handler: Handler,
    access: Access,
}

const fn row(api: ApiKey, versions: RangeInclusive<i16>, handler: Handler, access: Access) -> Row {
    Row { api, versions, handler, access }
}

static TABLE: [Row; 62] = [
    row(ApiKey::Produce, 3..=13, produce::handle, Writes(Records)),
    row(ApiKey::Fetch, 4..=18, fetch::handle, Reads(Records)),
    row(ApiKey::ListOffsets, 1..=11, list_offsets::handle, Reads(Records)),
    row(ApiKey::Metadata, 0..=13, metadata::handle, Neither),
    row(ApiKey::OffsetCommit, 2..=10, offset_commit::handle, Writes(Groups)),
    row(ApiKey::OffsetFetch, 1..=10, offset_fetch::handle, Reads(Groups)),
    row(ApiKey::FindCoordinator, 0..=6, find_coordinator::handle, Neither),
    row(ApiKey::JoinGroup, 0..=9, join_group::handle, Neither),
    row(ApiKey::Heartbeat, 0..=4, heartbeat::handle, Neither),
    row(ApiKey::LeaveGroup, 0..=5, leave_group::handle, Writes(Groups)),
    row(ApiKey::SyncGroup, 0..=5, sync_group::handle, Neither),
    row(ApiKey::DescribeGroups, 0..=6, describe_groups::handle, Reads(Groups)),
    row(ApiKey::ListGroups, 0..=5, list_groups::handle, Reads(Groups)),
    row(ApiKey::ApiVersions, 0..=5, api_versions::handle, Neither),
    row(ApiKey::CreateTopics, 2..=7, create_topics::handle, Changes),
    row(ApiKey::DeleteTopics, 1..=6, delete_topics::handle, Changes),
    row(ApiKey::DeleteRecords, 0..=2, delete_records::handle, Changes),
    row(ApiKey::InitProducerId, 0..=5, init_producer_id::handle, Changes),
    row(ApiKey::OffsetForLeaderEpoch, 2..=4, offset_for_leader_epoch::handle, Reads(Records)),
    row(ApiKey::AddPartitionsToTxn, 0..=5, add_partitions_to_txn::handle, Changes),
    row(ApiKey::AddOffsetsToTxn, 0..=4, add_offsets_to_txn::handle, Changes),
    row(ApiKey::EndTxn, 0..=5, end_txn::handle, Changes),
    row(ApiKey::WriteTxnMarkers, 1..=2, write_txn_markers::handle, Changes),
    row(ApiKey::TxnOffsetCommit, 0..=5, txn_offset_commit::handle, Changes),
    row(ApiKey::DescribeAcls, 1..=3, acls::describe, Neither),
    row(ApiKey::CreateAcls, 1..=3, acls::create, Changes),
    row(ApiKey::DeleteAcls, 1..=3, acls::delete, Changes),
    row(ApiKey::DescribeConfigs, 1..=4, describe_configs::handle, Neither),
    row(ApiKey::AlterConfigs, 0..=2, alter_configs::handle, Changes),
    row(ApiKey::AlterReplicaLogDirs, 1..=2, alter_replica_log_dirs::handle, Changes),
    row(ApiKey::DescribeLogDirs, 1..=5, describe_log_dirs::handle, Reads(Records)),
    row(ApiKey::CreatePartitions, 0..=3, create_partitions::handle, Changes),
    row(ApiKey::CreateDelegationToken, 1..=3, delegation_tokens::create, Changes),
    row(ApiKey::RenewDelegationToken, 1..=2, delegation_tokens::renew, Changes),
    row(ApiKey::ExpireDelegationToken, 1..=2, delegation_tokens::expire, Changes),
    row(ApiKey::DescribeDelegationToken, 1..=3, delegation_tokens::describe, Neither),
    row(ApiKey::DeleteGroups, 0..=3, delete_groups::handle, Changes),
    row(ApiKey::ElectLeaders, 0..=2, elect_leaders::handle, Changes),
    row(ApiKey::IncrementalAlterConfigs, 0..=1, alter_configs::handle_incremental, Changes),
    row(ApiKey::AlterPartitionReassignments, 0..=1, alter_partition_reassignments::handle, Changes),
    row(ApiKey::ListPartitionReassignments, 0..=0, list_partition_reassignments::handle, Neither),
    row(ApiKey::OffsetDelete, 0..=0, offset_delete::handle, Changes),
    row(ApiKey::DescribeClientQuotas, 0..=1, describe_client_quotas::handle, Neither),
    row(ApiKey::AlterClientQuotas, 0..=1, alter_client_quotas::handle, Changes),
    row(
        ApiKey::DescribeUserScramCredentials,
        0..=0,
        describe_user_scram_credentials::handle,
        Neither,
    ),
    row(ApiKey::DescribeQuorum, 0..=2, describe_quorum::handle, Neither),
    row(ApiKey::UpdateFeatures, 0..=2, update_features::handle, Changes),
    row(ApiKey::DescribeCluster, 0..=2, describe_cluster::handle, Neither),
    row(ApiKey::DescribeProducers, 0..=0, describe_producers::handle, Reads(Records)),
    row(ApiKey::UnregisterBroker, 0..=0, unregister_broker::handle, Changes),
    row(ApiKey::DescribeTransactions, 0..=0, describe_transactions::handle, Reads(Records)),
    row(ApiKey::ListTransactions, 0..=2, list_transactions::handle, Reads(Records)),
    row(ApiKey::ConsumerGroupHeartbeat, 0..=1, consumer_group_heartbeat::handle, Writes(Groups)),
    row(ApiKey::ConsumerGroupDescribe, 0..=1, consumer_group_describe::handle, Reads(Groups)),
    row(ApiKey::GetTelemetrySubscriptions, 0..=0, telemetry::subscriptions, Neither),
    row(ApiKey::PushTelemetry, 0..=0, telemetry::push, Neither),
    row(ApiKey::ListConfigResources, 0..=1, list_config_resources::handle, Neither),
    row(ApiKey::DescribeTopicPartitions, 0..=0, describe_topic_partitions::handle, Neither),
    row(ApiKey::AddRaftVoter, 0..=1, raft_voters::add, Changes),
    row(ApiKey::RemoveRaftVoter, 0..=0, raft_voters::remove, Changes),
    row(ApiKey::StreamsGroupHeartbeat, 0..=0, streams_group_heartbeat::handle, Writes(Groups)),
    row(ApiKey::StreamsGroupDescribe, 0..=0, streams_group_describe::handle, Reads(Groups)),
];

pub(super) fn served() -> impl Iterator<Item = (ApiKey, &'static RangeInclusive<i16>)> {
    TABLE.iter().map(|row| (row.api, &row.versions))
}

/// The versions of an API that clients may use; none if the API is not supported.
pub fn supported_versions(api: ApiKey) -> Option<&'static RangeInclusive<i16>> {
    served().find(|(served, _)| *served == api).map(|(_, versions)| versions)
}

/// Who handles an API in a version: `Err(true)` when the API is served, but not in this version.
pub(super) fn handler(api: ApiKey, version: i16) -> Result<Handler, bool> {
    let row = TABLE.iter().find(|row| row.api == api).ok_or(false)?;
    if row.versions.contains(&version) { Ok(row.handler) } else { Err(true) }
}

/// What an API does to other requests of its connection.
pub fn access(api: ApiKey) -> Access {
    TABLE.iter().find(|row| row.api == api).map_or(Neither, |row| row.access)
}

/// Whether producers and consumers send an API all the time, and administrative tools do not.
pub fn is_of_data_path(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::InitProducerId
            | ApiKey::EndTxn
    )
}
