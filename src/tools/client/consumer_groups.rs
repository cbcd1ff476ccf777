//! Describes groups that use the consumer protocol (KIP-848), which has its own describe API.

use super::groups::{Group, Member, NamedPartition, ask};
use super::{ClientError, Cluster};
use crate::protocol::Array;
use crate::protocol::messages::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};

/// Returns a group's state and members.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or the group is not of this type.
pub(super) fn describe(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    let ids = [id];
    let group_ids = Array::new(&ids);
    let request = ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: false };
    ask(cluster, id, &request, |answer| {
        let response: ConsumerGroupDescribeResponse<'_> = answer.decode()?;
        let refused = |code, message| answer.refused(format!("group {id}"), code, message);
        let group = response.groups.iter().next().ok_or_else(|| refused(-1, None))?;
        if group.error_code != 0 {
            return Err(refused(group.error_code, group.error_message));
        }
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_owned(),
            instance_id: member.instance_id.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            host: member.client_host.to_owned(),
            partitions: partitions(&member.assignment),
        });
        Ok(Group {
            state: group.group_state.to_owned(),
            assignor: group.assignor_name.to_owned(),
            members: members.collect(),
            is_share: false,
        })
    })
}

fn partitions(assignment: &Assignment<'_>) -> Vec<NamedPartition> {
    let topics = assignment.topic_partitions.iter();
    let mut partitions: Vec<NamedPartition> = topics
        .flat_map(|of| of.partitions.iter().map(move |index| (of.topic_name.to_owned(), index)))
        .collect();
    partitions.sort();
    partitions
}
