//! Names the permission that a denied request lacks. Brokers report only the type of resource.

use crate::acl::{AclOperation, AclResource};
use crate::protocol::{ApiKey, ErrorCode};

/// The type of resource that an error code denies; `None` for other codes.
pub(super) fn denied_resource(code: ErrorCode) -> Option<AclResource> {
    match code {
        ErrorCode::TopicAuthorizationFailed => Some(AclResource::Topic),
        ErrorCode::GroupAuthorizationFailed => Some(AclResource::Group),
        ErrorCode::ClusterAuthorizationFailed => Some(AclResource::Cluster),
        ErrorCode::TransactionalIdAuthorizationFailed => Some(AclResource::TransactionalId),
        _ => None,
    }
}

/// The operation that a request of this client needs on a type of resource.
fn operation(api: ApiKey, resource: AclResource) -> AclOperation {
    use ApiKey::*;
    match api {
        Produce | InitProducerId | AddPartitionsToTxn | EndTxn => AclOperation::Write,
        OffsetDelete | DeleteShareGroupOffsets if resource == AclResource::Group => {
            AclOperation::Delete
        }
        ShareGroupHeartbeat if resource == AclResource::Group => AclOperation::Read,
        ShareFetch | ShareAcknowledge | AlterShareGroupOffsets | DeleteShareGroupOffsets => {
            AclOperation::Read
        }
        Fetch | DescribeProducers | OffsetCommit | OffsetDelete | JoinGroup | SyncGroup
        | Heartbeat | LeaveGroup => AclOperation::Read,
        CreateTopics => AclOperation::Create,
        DeleteTopics | DeleteRecords | DeleteGroups => AclOperation::Delete,
        DescribeConfigs | DescribeClientQuotas | ListConfigResources => {
            AclOperation::DescribeConfigs
        }
        IncrementalAlterConfigs | AlterClientQuotas => AclOperation::AlterConfigs,
        CreatePartitions
        | CreateAcls
        | DeleteAcls
        | AlterUserScramCredentials
        | ElectLeaders
        | AlterPartitionReassignments
        | AlterReplicaLogDirs
        | UnregisterBroker
        | UnregisterController
        | WriteTxnMarkers
        | AddRaftVoter
        | RemoveRaftVoter
        | DescribeCluster => AclOperation::Alter,
        _ => AclOperation::Describe,
    }
}

/// Whether the broker's message names a permission that does not follow from the API.
pub(super) fn is_explained(message: &str) -> bool {
    message.contains("errors.deadletterqueue.topic.name")
}

/// Describes the missing permission; `None` if `code` is not a denial.
pub(super) fn explain(api: ApiKey, code: ErrorCode) -> Option<String> {
    let resource = denied_resource(code)?;
    let needed = match (api, resource) {
        (ApiKey::InitProducerId, AclResource::Cluster) => "WRITE on a topic".to_owned(),
        (ApiKey::Metadata, _) => {
            "DESCRIBE on the topic, which READ and WRITE include, or CREATE for a new topic"
                .to_owned()
        }
        _ => {
            let noun = resource.name().to_lowercase().replace('_', " ");
            format!("{} on the {noun}", operation(api, resource).name())
        }
    };
    Some(format!("not allowed without {needed}; `millstream acls create` grants it"))
}
