//! Describes groups. Each type of group has its own API for that.

use std::collections::BTreeMap;

use super::coordinator::{ByKey, ask_about_groups, sole_group};
use super::groups::{Group, Member, NAMES_UNTIL, NamedPartition, named};
use super::{Answer, ClientError, Cluster};
use crate::protocol::ErrorCode::{GroupIdNotFound, UnsupportedVersion};
use crate::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use crate::protocol::messages::consumer_protocol::ConsumerProtocolAssignment;
use crate::protocol::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use crate::protocol::messages::share_group_describe::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use crate::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, Subtopology, TaskIds,
};
use crate::protocol::{Array, Message as _};
use crate::types::{ColdSort as _, CollectTree as _};

type Descriptions = Result<ByKey<Group>, ClientError>;

/// Returns the state and members of a group of any type.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn describe(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    describe_all(cluster, &[id]).map(sole_group)
}

/// Like [`describe`], for many groups.
///
/// # Errors
///
/// Fails if it fails for any group.
pub fn describe_all(
    cluster: &mut Cluster,
    ids: &[&str],
) -> Result<BTreeMap<String, Group>, ClientError> {
    ask_about_groups(cluster, ids, |cluster, address, ids| {
        let (mut found, mut rest) = (ByKey::new(), ids.to_vec());
        for describe in [consumer_groups, streams_groups, share_groups] {
            match describe(cluster, address, &rest) {
                Err(error) if is_of_other_type(&error) => continue,
                described => found.extend(described?),
            }
            found.retain(|_, it| !it.as_ref().is_err_and(is_of_other_type));
            rest.retain(|id| !found.contains_key(*id));
            if rest.is_empty() {
                return Ok(found);
            }
        }
        found.extend(classic_groups(cluster, address, &rest)?);
        Ok(found)
    })
}

/// Describes a share group (KIP-932). Fails for a group of another type.
pub(super) fn share_group(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    ask_about_groups(cluster, &[id], share_groups).map(sole_group)
}

/// Returns true if a request for one type of group failed because the group has another type, or
/// the broker does not support that type.
pub(super) fn is_of_other_type(error: &ClientError) -> bool {
    matches!(error, ClientError::Unsupported { .. })
        || matches!(error.code(), Some(GroupIdNotFound | UnsupportedVersion))
}

fn result_of(
    answer: &Answer,
    id: &str,
    error: (i16, Option<&str>),
    group: Group,
) -> (String, Result<Group, ClientError>) {
    (id.to_owned(), answer.check_all([error], || format!("group {id}")).map(|()| group))
}

fn classic_groups(cluster: &mut Cluster, address: &str, ids: &[&str]) -> Descriptions {
    let request =
        DescribeGroupsRequest { groups: Array::new(ids), include_authorized_operations: false };
    let answer = cluster.ask_at_most(address, NAMES_UNTIL, &request)?;
    let groups = answer.decode::<DescribeGroupsResponse<'_>>()?.groups.iter().map(|it| {
        let members = it.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.group_instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: assigned(member.member_assignment),
        });
        let (state, assignor) = (it.group_state.to_owned(), it.protocol_data.to_owned());
        let group = Group { state, assignor, members: members.collect(), is_share: false };
        result_of(&answer, it.group_id, (it.error_code, it.error_message), group)
    });
    Ok(groups.collect_tree())
}

/// The groups of KIP-848.
fn consumer_groups(cluster: &mut Cluster, address: &str, ids: &[&str]) -> Descriptions {
    let group_ids = Array::new(ids);
    let request = ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: false };
    let answer = cluster.ask_at_most(address, NAMES_UNTIL, &request)?;
    let groups = answer.decode::<ConsumerGroupDescribeResponse<'_>>()?.groups.iter().map(|it| {
        let members = it.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: named(member.assignment.topic_partitions, |it| {
                (it.topic_name, it.partitions)
            }),
        });
        let (state, assignor) = (it.group_state.to_owned(), it.assignor_name.to_owned());
        let group = Group { state, assignor, members: members.collect(), is_share: false };
        result_of(&answer, it.group_id, (it.error_code, it.error_message), group)
    });
    Ok(groups.collect_tree())
}

/// The groups of KIP-1071.
fn streams_groups(cluster: &mut Cluster, address: &str, ids: &[&str]) -> Descriptions {
    let request = StreamsGroupDescribeRequest { group_ids: Array::new(ids), ..Default::default() };
    let answer = cluster.ask_at_most(address, NAMES_UNTIL, &request)?;
    let groups = answer.decode::<StreamsGroupDescribeResponse<'_>>()?.groups.iter().map(|it| {
        let topology = it.topology.and_then(|topology| topology.subtopologies);
        let members = it.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: partitions(member.assignment.active_tasks, topology.unwrap_or_default()),
        });
        // The response does not name the assignor, and `sticky` is the only one.
        let (state, assignor) = (it.group_state.to_owned(), "sticky".to_owned());
        let group = Group { state, assignor, members: members.collect(), is_share: false };
        result_of(&answer, it.group_id, (it.error_code, it.error_message), group)
    });
    Ok(groups.collect_tree())
}

fn share_groups(cluster: &mut Cluster, address: &str, ids: &[&str]) -> Descriptions {
    let group_ids = Array::new(ids);
    let request = ShareGroupDescribeRequest { group_ids, include_authorized_operations: false };
    let answer = cluster.ask_at_most(address, NAMES_UNTIL, &request)?;
    let groups = answer.decode::<ShareGroupDescribeResponse<'_>>()?.groups.iter().map(|it| {
        let members = it.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: None,
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: named(member.assignment.topic_partitions, |it| {
                (it.topic_name, it.partitions)
            }),
        });
        let (state, assignor) = (it.group_state.to_owned(), it.assignor_name.to_owned());
        let group = Group { state, assignor, members: members.collect(), is_share: true };
        result_of(&answer, it.group_id, (it.error_code, it.error_message), group)
    });
    Ok(groups.collect_tree())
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
