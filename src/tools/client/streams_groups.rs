//! Describes streams groups (KIP-1071), which have their own describe API.

use super::groups::{Group, Member, NamedPartition, ask};
use super::{ClientError, Cluster};
use crate::protocol::Array;
use crate::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, Subtopology, TaskIds,
};

/// Returns a group's state and members.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or the group is not of this type.
pub(super) fn describe(cluster: &mut Cluster, id: &str) -> Result<Group, ClientError> {
    let ids = [id];
    let group_ids = Array::new(&ids);
    let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
    ask(cluster, id, &request, |answer| {
        let response: StreamsGroupDescribeResponse<'_> = answer.decode()?;
        let refused = |code, message| answer.refused(format!("group {id}"), code, message);
        let group = response.groups.iter().next().ok_or_else(|| refused(-1, None))?;
        if group.error_code != 0 {
            return Err(refused(group.error_code, group.error_message));
        }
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
    partitions.sort();
    partitions
}
