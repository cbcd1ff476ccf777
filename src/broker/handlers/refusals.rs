//! Responses that refuse a whole request with one error, in the fields where Kafka puts it. Standby
//! controllers, denied permissions and refused Envelopes use them.

// For some types `refused!` sets every field, so its `..Default::default()` is redundant.
#![allow(clippy::needless_update)]

use std::collections::BTreeSet;

use crate::acl::AclOperation;
use crate::calls::arrays::{lists_of, nest};
use crate::protocol::messages::{
    add_raft_voter, allocate_producer_ids, alter_client_quotas, alter_configs, alter_partition,
    alter_partition_reassignments, alter_replica_log_dirs, alter_user_scram_credentials,
    assign_replicas_to_dirs, begin_quorum_epoch, broker_heartbeat, broker_registration,
    controller_registration, create_acls, create_delegation_token, create_partitions,
    create_topics, delete_acls, delete_topics, describe_client_quotas, describe_cluster,
    describe_log_dirs, describe_quorum, elect_leaders, end_quorum_epoch, envelope,
    expire_delegation_token, fetch, fetch_snapshot, incremental_alter_configs,
    list_config_resources, list_partition_reassignments, remove_raft_voter, renew_delegation_token,
    unregister_broker, unregister_controller, update_features, update_raft_voter, vote,
};
use crate::protocol::{ApiKey, Array, DecodeError, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled};
use crate::types::{CollectTree as _, Uuid};

/// An error code and its message.
pub(crate) type Reason<'a> = (ErrorCode, &'a str);

/// Builds a response or a result from a [`Reason`] and the given fields.
macro_rules! refused {
    ($reason:expr, $($path:ident)::+ $(, $field:ident: $value:expr)*) => {
        $($path)::+ {
            error_code: $reason.0.code(),
            error_message: Some($reason.1),
            $($field: $value,)*
            ..Default::default()
        }
    };
}

/// Like `refused!`, for a type without a message.
macro_rules! coded {
    ($reason:expr, $($path:ident)::+ $(, $field:ident: $value:expr)*) => {
        $($path)::+ { error_code: $reason.0.code(), $($field: $value,)* ..Default::default() }
    };
}

/// Responds with the given rows in one array, and with no error outside of them.
macro_rules! itemized {
    ($ctx:ident, $response:ident, $field:ident, $rows:expr) => {{
        let rows = Vec::from_iter($rows);
        $ctx.respond(&$response { throttle_time_ms: 0, $field: Array::new(&rows) })
    }};
}

/// Refuses a request whose sender lacks `operation` on the cluster.
#[cold]
pub(crate) fn deny(ctx: &mut Context<'_>, frame: &Frame<'_>, operation: AclOperation) -> Handled {
    let (api, operation) = (frame.api, operation.name());
    let message = format!("Cluster authorization failed: {api} needs {operation} on the cluster");
    refuse(ctx, frame, (ErrorCode::ClusterAuthorizationFailed, &message))
}

/// Refuses a request of an API that is forwarded, or that the table guards.
pub(crate) fn refuse(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Handled {
    macro_rules! respond {
        ($form:ident, $($response:tt)+) => { ctx.respond(&$form!(why, $($response)+)) };
    }
    use ApiKey as Api;
    match frame.api {
        Api::Fetch => respond!(coded, fetch::FetchResponse),
        Api::FetchSnapshot => respond!(coded, fetch_snapshot::FetchSnapshotResponse),
        Api::Vote => respond!(coded, vote::VoteResponse),
        Api::BeginQuorumEpoch => respond!(coded, begin_quorum_epoch::BeginQuorumEpochResponse),
        Api::EndQuorumEpoch => respond!(coded, end_quorum_epoch::EndQuorumEpochResponse),
        Api::UpdateRaftVoter => respond!(coded, update_raft_voter::UpdateRaftVoterResponse),
        Api::AddRaftVoter => respond!(refused, add_raft_voter::AddRaftVoterResponse),
        Api::RemoveRaftVoter => respond!(refused, remove_raft_voter::RemoveRaftVoterResponse),
        Api::DescribeQuorum => respond!(refused, describe_quorum::DescribeQuorumResponse),
        Api::DescribeCluster => respond!(refused, describe_cluster::DescribeClusterResponse),
        Api::Envelope => respond!(coded, envelope::EnvelopeResponse),
        Api::AlterPartition => respond!(coded, alter_partition::AlterPartitionResponse),
        Api::BrokerRegistration => respond!(coded, broker_registration::BrokerRegistrationResponse),
        Api::BrokerHeartbeat => respond!(coded, broker_heartbeat::BrokerHeartbeatResponse),
        Api::AllocateProducerIds => {
            respond!(coded, allocate_producer_ids::AllocateProducerIdsResponse)
        }
        Api::ControllerRegistration => {
            respond!(refused, controller_registration::ControllerRegistrationResponse)
        }
        Api::AssignReplicasToDirs => {
            respond!(coded, assign_replicas_to_dirs::AssignReplicasToDirsResponse)
        }
        Api::UnregisterBroker => respond!(refused, unregister_broker::UnregisterBrokerResponse),
        Api::UnregisterController => {
            respond!(refused, unregister_controller::UnregisterControllerResponse)
        }
        Api::UpdateFeatures => respond!(refused, update_features::UpdateFeaturesResponse),
        Api::DescribeLogDirs => respond!(coded, describe_log_dirs::DescribeLogDirsResponse),
        Api::ListConfigResources => {
            respond!(coded, list_config_resources::ListConfigResourcesResponse)
        }
        Api::DescribeClientQuotas => {
            respond!(refused, describe_client_quotas::DescribeClientQuotasResponse, entries: None)
        }
        Api::CreateDelegationToken => respond!(
            coded, create_delegation_token::CreateDelegationTokenResponse,
            issue_timestamp_ms: -1, expiry_timestamp_ms: -1, max_timestamp_ms: -1
        ),
        Api::RenewDelegationToken => respond!(
            coded, renew_delegation_token::RenewDelegationTokenResponse, expiry_timestamp_ms: -1
        ),
        Api::ExpireDelegationToken => respond!(
            coded, expire_delegation_token::ExpireDelegationTokenResponse, expiry_timestamp_ms: -1
        ),
        _ => refuse_items(ctx, frame, why)
            .unwrap_or(Handled::Close("an administrative request that cannot be decoded")),
    }
}

/// The response, or the error of decoding the request for the items that the response repeats.
type Itemized = Result<Handled, DecodeError>;

fn refuse_items(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    match frame.api {
        ApiKey::CreateTopics | ApiKey::DeleteTopics | ApiKey::CreatePartitions => {
            refuse_topics(ctx, frame, why)
        }
        ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs | ApiKey::AlterClientQuotas => {
            refuse_settings(ctx, frame, why)
        }
        ApiKey::CreateAcls | ApiKey::DeleteAcls | ApiKey::AlterUserScramCredentials => {
            refuse_access_changes(ctx, frame, why)
        }
        ApiKey::ElectLeaders => refuse_elections(ctx, frame, why),
        ApiKey::AlterPartitionReassignments => refuse_reassignments(ctx, frame, why),
        ApiKey::ListPartitionReassignments => refuse_reassignment_list(ctx, frame, why),
        ApiKey::AlterReplicaLogDirs => refuse_moves(ctx, frame, why),
        ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => Ok(super::share_state::refuse(ctx, frame, why)),
        other => unreachable!("{other} is neither forwarded nor guarded"),
    }
}

fn refuse_topics(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    let (body, version) = (frame.body, frame.version);
    Ok(match frame.api {
        ApiKey::CreateTopics => {
            use create_topics::{CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};
            let topics = CreateTopicsRequest::decode(body, version)?.topics.iter();
            let rows = topics.map(|it| refused!(why, CreatableTopicResult, name: it.name));
            itemized!(ctx, CreateTopicsResponse, topics, rows)
        }
        ApiKey::DeleteTopics => {
            use delete_topics::{
                DeletableTopicResult as Row, DeleteTopicsRequest, DeleteTopicsResponse,
            };
            let request = DeleteTopicsRequest::decode(body, version)?;
            let named = request.topic_names.iter().map(|name| (Some(name), Uuid::ZERO));
            let topics = named.chain(request.topics.iter().map(|it| (it.name, it.topic_id)));
            let rows = topics.map(|it| refused!(why, Row, name: it.0, topic_id: it.1));
            itemized!(ctx, DeleteTopicsResponse, responses, rows)
        }
        _ => {
            use create_partitions::{CreatePartitionsResponse, CreatePartitionsTopicResult as Row};
            let topics = create_partitions::CreatePartitionsRequest::decode(body, version)?.topics;
            let rows = topics.iter().map(|it| refused!(why, Row, name: it.name));
            itemized!(ctx, CreatePartitionsResponse, results, rows)
        }
    })
}

fn refuse_settings(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    let (body, version) = (frame.body, frame.version);
    Ok(match frame.api {
        ApiKey::AlterConfigs => {
            use alter_configs::{AlterConfigsResourceResponse as Row, AlterConfigsResponse};
            let request = alter_configs::AlterConfigsRequest::decode(body, version)?;
            let rows = request.resources.iter().map(|it| {
                refused!(why, Row, resource_type: it.resource_type, resource_name: it.resource_name)
            });
            itemized!(ctx, AlterConfigsResponse, responses, rows)
        }
        ApiKey::IncrementalAlterConfigs => {
            use incremental_alter_configs::{
                AlterConfigsResourceResponse as Row, IncrementalAlterConfigsRequest,
                IncrementalAlterConfigsResponse,
            };
            let request = IncrementalAlterConfigsRequest::decode(body, version)?;
            let rows = request.resources.iter().map(|it| {
                refused!(why, Row, resource_type: it.resource_type, resource_name: it.resource_name)
            });
            itemized!(ctx, IncrementalAlterConfigsResponse, responses, rows)
        }
        _ => {
            use alter_client_quotas::{
                AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredEntry,
            };
            let entries = AlterClientQuotasRequest::decode(body, version)?.entries.iter();
            let rows = entries.map(|it| refused!(why, AlteredEntry, entity: it.entity));
            itemized!(ctx, AlterClientQuotasResponse, entries, rows)
        }
    })
}

fn refuse_access_changes(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    let (body, version) = (frame.body, frame.version);
    Ok(match frame.api {
        ApiKey::CreateAcls => {
            use create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
            let count = CreateAclsRequest::decode(body, version)?.creations.len();
            let rows = vec![refused!(why, AclCreationResult); count];
            itemized!(ctx, CreateAclsResponse, results, rows)
        }
        ApiKey::DeleteAcls => {
            use delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};
            let count = DeleteAclsRequest::decode(body, version)?.filters.len();
            let rows = vec![refused!(why, DeleteAclsFilterResult); count];
            itemized!(ctx, DeleteAclsResponse, filter_results, rows)
        }
        _ => {
            use alter_user_scram_credentials::{
                AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
                AlterUserScramCredentialsResult as Row,
            };
            let request = AlterUserScramCredentialsRequest::decode(body, version)?;
            let deleted = request.deletions.iter().map(|it| it.name);
            let users: BTreeSet<_> =
                deleted.chain(request.upsertions.iter().map(|it| it.name)).collect_tree();
            let rows = users.into_iter().map(|it| refused!(why, Row, user: it));
            itemized!(ctx, AlterUserScramCredentialsResponse, results, rows)
        }
    })
}

// The rows of partitions carry no message: four bytes of a request would yield a line of text.

fn refuse_elections(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    use elect_leaders::{
        ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
    };
    let request = ElectLeadersRequest::decode(frame.body, frame.version)?;
    let asked = request.topic_partitions.unwrap_or(Array::EMPTY);
    let row = |index| coded!(why, PartitionResult, partition_id: index);
    let rows = lists_of(asked.iter(), |it| it.partitions.iter().map(row));
    let topics = nest(asked, &rows, |it, partition_result| ReplicaElectionResult {
        topic: it.topic,
        partition_result,
    });
    let topics = Array::new(&topics);
    Ok(ctx.respond(&coded!(why, ElectLeadersResponse, replica_election_results: topics)))
}

fn refuse_reassignments(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    use alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse as Response,
        ReassignablePartitionResponse as Row, ReassignableTopicResponse,
    };
    let asked = AlterPartitionReassignmentsRequest::decode(frame.body, frame.version)?.topics;
    let rows = lists_of(asked, |topic| {
        topic.partitions.iter().map(|it| coded!(why, Row, partition_index: it.partition_index))
    });
    let topics = nest(asked, &rows, |it, partitions| ReassignableTopicResponse {
        name: it.name,
        partitions,
    });
    Ok(ctx.respond(&refused!(why, Response, responses: Array::new(&topics))))
}

fn refuse_reassignment_list(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    use list_partition_reassignments::{
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse as Response,
        OngoingPartitionReassignment, OngoingTopicReassignment,
    };
    let request = ListPartitionReassignmentsRequest::decode(frame.body, frame.version)?;
    let asked = request.topics.unwrap_or(Array::EMPTY);
    let row =
        |partition_index| OngoingPartitionReassignment { partition_index, ..Default::default() };
    let rows = lists_of(asked.iter(), |it| it.partition_indexes.iter().map(row));
    let topics =
        nest(asked, &rows, |it, partitions| OngoingTopicReassignment { name: it.name, partitions });
    Ok(ctx.respond(&refused!(why, Response, topics: Array::new(&topics))))
}

fn refuse_moves(ctx: &mut Context<'_>, frame: &Frame<'_>, why: Reason<'_>) -> Itemized {
    use alter_replica_log_dirs::{
        AlterReplicaLogDirPartitionResult as Row, AlterReplicaLogDirTopicResult,
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    };
    let request = AlterReplicaLogDirsRequest::decode(frame.body, frame.version)?;
    let asked = Vec::from_iter(request.dirs.iter().flat_map(|it| it.topics));
    let row = |index| coded!(why, Row, partition_index: index);
    let rows = lists_of(asked.iter(), |it| it.partitions.iter().map(row));
    let topics = nest(&asked, &rows, |it, partitions| AlterReplicaLogDirTopicResult {
        topic_name: it.name,
        partitions,
    });
    Ok(itemized!(ctx, AlterReplicaLogDirsResponse, results, topics))
}
