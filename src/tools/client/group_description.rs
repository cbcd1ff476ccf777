//! Describes groups. Each type of group has its own API for that.

use super::groups::{Group, Member, NamedPartition, ask, named};
use super::{ClientError, Cluster};
use crate::protocol::ErrorCode::{GroupIdNotFound, UnsupportedVersion};
use crate::protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use crate::protocol::messages::consumer_protocol::ConsumerProtocolAssignment;
use crate::protocol::messages::describe_groups::DescribeGroupsRequest;
use crate::protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use crate::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, Subtopology, TaskIds,
};
use crate::protocol::{Array, Message as _};
use crate::types::ColdSort as _;

/// Returns the state and members of a group of any type.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn describe(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    for describe in [consumer_group, streams_group, share_group] {
        match describe(cluster, id) {
            Err(error) if is_of_other_type(&error) => {}
            described => return described,
        }
    }
    let ids = [id];
    let request =
        DescribeGroupsRequest { groups: Array::new(&ids), include_authorized_operations: false };
    ask(cluster, id, &request, |answer, response| {
        let what = format!("group {id}");
        let group = answer.sole(response.groups, |it| (it.error_code, it.error_message), &what)?;
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.group_instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: assigned(member.member_assignment),
        });
        Ok(Group {
            state: group.group_state.to_owned(),
            assignor: group.protocol_data.to_owned(),
            members: members.collect(),
            is_share: false,
        })
    })
}

/// Returns true if a request for one type of group failed because the group has another type, or
/// the broker does not support that type.
pub(super) fn is_of_other_type(error: &ClientError) -> bool {
    matches!(error, ClientError::Unsupported { .. })
        || matches!(error.code(), Some(GroupIdNotFound | UnsupportedVersion))
}

/// Describes a consumer group (KIP-848). Fails for a group of another type.
fn consumer_group(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    let group_ids = Array::new(core::slice::from_ref(&id));
    let request = ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: false };
    ask(cluster, id, &request, |answer, response| {
        let what = format!("group {id}");
        let group = answer.sole(response.groups, |it| (it.error_code, it.error_message), &what)?;
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: named(member.assignment.topic_partitions, |it| {
                (it.topic_name, it.partitions)
            }),
        });
        Ok(Group {
            state: group.group_state.to_owned(),
            assignor: group.assignor_name.to_owned(),
            members: members.collect(),
            is_share: false,
        })
    })
}

/// Describes a streams group (KIP-1071). Fails for a group of another type.
fn streams_group(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    let group_ids = Array::new(core::slice::from_ref(&id));
    let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
    ask(cluster, id, &request, |answer, response| {
        let what = format!("group {id}");
        let group = answer.sole(response.groups, |it| (it.error_code, it.error_message), &what)?;
        let topology = group.topology.and_then(|topology| topology.subtopologies);
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: partitions(member.assignment.active_tasks, topology.unwrap_or_default()),
        });
        Ok(Group {
            state: group.group_state.to_owned(),
            // The response does not name the assignor, and `sticky` is the only one.
            assignor: "sticky".to_owned(),
            members: members.collect(),
            is_share: false,
        })
    })
}

/// Describes a share group (KIP-932). Fails for a group of another type.
pub(super) fn share_group(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    let group_ids = Array::new(core::slice::from_ref(&id));
    let request = ShareGroupDescribeRequest { group_ids, include_authorized_operations: false };
    ask(cluster, id, &request, |answer, response| {
        let what = format!("group {id}");
        let group = answer.sole(response.groups, |it| (it.error_code, it.error_message), &what)?;
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: None,
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: named(member.assignment.topic_partitions, |it| {
                (it.topic_name, it.partitions)
            }),
        });
        Ok(Group {
            state: group.group_state.to_owned(),
            assignor: group.assignor_name.to_owned(),
            members: members.collect(),
            is_share: true,
        })
    })
}

/// Returns the partitions that the tasks read. Task N reads partition N of each source topic of its
/// subtopology.
fn partitions(
    tasks: Array<'_, TaskIds<'_>>,
    topology: Array<'_, Subtopology<'_>>,
) -> Vec<NamedPartition> {
    let mut partitions: Vec<NamedPartition> = Vec::new();
    for of in tasks {
        let mut parts = topology.iter();
        let Some(it) = parts.find(|it| it.subtopology_id == of.subtopology_id) else { continue };
        let internal = it.repartition_source_topics.iter().map(|topic| topic.name);
        for topic in it.source_topics.iter().chain(internal) {
            partitions.extend(of.partitions.iter().map(|index| (topic.to_owned(), index)));
        }
    }
    partitions.cold_sort();
    partitions
}

/// Decodes a member's assignment. Returns no partitions if the bytes are not in the consumer
/// format.
pub(super) fn assigned(bytes: &[u8]) -> Vec<NamedPartition> {
    let Some((version, body)) = bytes.split_first_chunk() else { return Vec::new() };
    let newest = *ConsumerProtocolAssignment::VERSIONS.end();
    let version = i16::from_be_bytes(*version).clamp(0, newest);
    let Ok(assignment) = ConsumerProtocolAssignment::decode(body, version) else {
        return Vec::new();
    };
    named(assignment.assigned_partitions, |it| (it.topic, it.partitions))
}
