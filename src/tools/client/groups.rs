//! Lists, describes and deletes consumer groups, and manages their committed offsets.

use std::collections::BTreeMap;

use super::coordinator::{Coordinated, ask_about_groups, find_coordinator, sole_group};
pub use super::group_description::{describe, describe_all};
use super::{ClientError, Cluster, grouped};
use crate::protocol::ErrorCode::UnstableOffsetCommit;
use crate::protocol::messages::delete_groups::DeleteGroupsRequest;
use crate::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponse, OffsetFetchResponseGroup,
};
use crate::protocol::{Array, Request};
use crate::types::{ColdSort as _, CollectTree as _, Offset};

/// The metadata of a commit whose leader epoch is that of the record before its offset.
const EPOCH_MARK: &str = "millstream";

/// Last version of the group APIs that identifies topics by name rather than by id.
pub(super) const NAMES_UNTIL: i16 = 9;

/// A topic name and a partition index.
pub type NamedPartition = (String, i32);

/// Lists the partitions of `topics` in order. `parts` returns a topic's name and indexes.
pub(super) fn named<'a, T>(
    topics: impl IntoIterator<Item = T>,
    parts: impl Fn(T) -> (&'a str, Array<'a, i32>),
) -> Vec<NamedPartition> {
    let mut partitions = Vec::new();
    for (name, indexes) in topics.into_iter().map(parts) {
        partitions.extend(indexes.iter().map(|index| (name.to_owned(), index)));
    }
    partitions.cold_sort();
    partitions
}

/// A committed offset with the leader epoch of the record before it, or with -1.
pub type EpochOffset = (Offset, i32);

/// A member's identity within its group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    /// The member id assigned by the coordinator, or empty before the first join.
    pub id: String,
    /// The group generation that the member has joined.
    pub generation: i32,
}

/// A group as reported by ListGroups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ListedGroup {
    pub id: String,
    /// The members' protocol type, which is `consumer` for consumers.
    pub protocol_type: String,
    /// The group's state, or empty if the broker does not report it.
    pub state: String,
    /// The group type, such as `classic` or `consumer`, or empty if the broker does not report it.
    pub kind: String,
}

/// A group's description.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    /// The group's state, such as `Stable` or `Empty`.
    pub state: String,
    /// Name of the partition assignor.
    pub assignor: String,
    pub members: Vec<Member>,
    /// True for a share group, which has start offsets instead of committed ones.
    pub is_share: bool,
}

impl Group {
    /// Returns true if the group has no members, so that a non-member may change its offsets.
    pub fn is_at_rest(&self) -> bool {
        matches!(self.state.as_str(), "Empty" | "Dead")
    }
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The partitions assigned to the member.
    pub partitions: Vec<NamedPartition>,
}

/// Lists the groups of all brokers.
///
/// # Errors
///
/// Fails if a broker does not respond, or cannot list all of its groups.
pub fn list(cluster: &mut Cluster) -> Result<Vec<ListedGroup>, ClientError> {
    let (groups, gap) = list_available(cluster);
    gap.map_or(Ok(groups), Err)
}

/// Lists the groups that the brokers can name, with the error if others may be missing. A broker
/// with an offline log directory still names the groups of its other directories.
pub fn list_available(cluster: &mut Cluster) -> (Vec<ListedGroup>, Option<ClientError>) {
    let mut groups = Vec::new();
    let outcome = cluster.through_failover(|cluster| {
        groups.clear();
        let mut outcome = Ok(());
        for (node, address) in cluster.brokers()?.clone() {
            let answer = cluster.ask_at_most(&address, i16::MAX, &ListGroupsRequest::default())?;
            let response: ListGroupsResponse<'_> = answer.decode()?;
            let what = || format!("could not list the groups of broker {node}");
            outcome = outcome.and(answer.check(response.error_code, what));
            groups.extend(response.groups.iter().map(|group| ListedGroup {
                id: group.group_id.to_owned(),
                protocol_type: group.protocol_type.to_owned(),
                state: group.group_state.to_owned(),
                kind: group.group_type.to_owned(),
            }));
        }
        outcome
    });
    groups.cold_sort();
    groups.dedup();
    (groups, outcome.err())
}

/// Sends a request to a group's coordinator, retrying until the coordinator is available and has
/// loaded the group.
pub(super) fn ask<'a, R: Request<'a>, T>(
    cluster: &mut Cluster,
    group: &str,
    request: &R,
    read: impl Fn(&super::Answer, R::Response<'_>) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    cluster.through_failover(|cluster| {
        let (_, address) = find_coordinator(cluster, Coordinated::Group(group))?;
        let answer = cluster.ask_at_most(&address, NAMES_UNTIL, request)?;
        read(&answer, answer.decode()?)
    })
}

/// Returns the group's committed offsets.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn committed(
    cluster: &mut Cluster,
    id: &str,
) -> Result<BTreeMap<NamedPartition, Offset>, ClientError> {
    fetch_offsets(cluster, id, false).map(without_epochs)
}

/// Like [`committed`], for many groups.
///
/// # Errors
///
/// Fails if it fails for any group.
pub fn committed_by_group(
    cluster: &mut Cluster,
    ids: &[&str],
) -> Result<BTreeMap<String, BTreeMap<NamedPartition, Offset>>, ClientError> {
    let all = fetch_all_offsets(cluster, ids, false)?.into_iter();
    Ok(all.map(|(id, offsets)| (id, without_epochs(offsets))).collect_tree())
}

fn without_epochs(
    offsets: BTreeMap<NamedPartition, EpochOffset>,
) -> BTreeMap<NamedPartition, Offset> {
    offsets.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect_tree()
}

/// Fetches the committed offsets. With `require_stable`, waits while a transaction has pending
/// offsets for the group (KIP-447).
pub(super) fn fetch_offsets(
    cluster: &mut Cluster,
    id: &str,
    require_stable: bool,
) -> Result<BTreeMap<NamedPartition, EpochOffset>, ClientError> {
    fetch_all_offsets(cluster, &[id], require_stable).map(sole_group)
}

fn fetch_all_offsets(
    cluster: &mut Cluster,
    ids: &[&str],
    require_stable: bool,
) -> Result<BTreeMap<String, BTreeMap<NamedPartition, EpochOffset>>, ClientError> {
    ask_about_groups(cluster, ids, |cluster, address, ids| {
        let whole =
            |group_id| OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
        let groups = Vec::from_iter(ids.iter().copied().map(whole));
        let (group_id, groups) = (ids[0], Array::new(&groups));
        let request = OffsetFetchRequest { group_id, topics: None, groups, require_stable };
        let answer = cluster.ask_at_most(address, NAMES_UNTIL, &request)?;
        let response: OffsetFetchResponse<'_> = answer.decode()?;
        // A broker before Kafka 3.0 answers only for the first group.
        let named = response.groups.iter().map(|it| (it.group_id, Some(it)));
        let all = named.chain(response.groups.is_empty().then_some((group_id, None)));
        let result = |(id, group)| {
            let pending = || answer.refused(offsets_failure(id), UnstableOffsetCommit.code(), None);
            let offsets = read_offsets(id, &answer, &response, group);
            (id.to_owned(), offsets.and_then(|it| it.ok_or_else(pending)))
        };
        Ok(all.map(result).collect_tree())
    })
}

/// Returns the group's committed offsets of `partitions`, or `None` while a transaction has one of
/// them pending. Kafka reports a partition's first offset as pending only to a request that names it.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn stable_offsets<'a>(
    cluster: &mut Cluster,
    id: &str,
    partitions: impl Iterator<Item = &'a NamedPartition>,
) -> Result<Option<BTreeMap<NamedPartition, Offset>>, ClientError> {
    let indexes = grouped(partitions.map(|(topic, index)| (topic, *index)));
    let named = || indexes.iter().map(|(name, all)| (name.as_str(), Array::new(all)));
    let single = Vec::from_iter(
        named()
            .map(|(name, partition_indexes)| OffsetFetchRequestTopic { name, partition_indexes }),
    );
    let batched = Vec::from_iter(named().map(|(name, partition_indexes)| {
        OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() }
    }));
    let topics = Some(Array::new(&batched));
    let groups = [OffsetFetchRequestGroup { group_id: id, topics, ..Default::default() }];
    let request = OffsetFetchRequest {
        group_id: id,
        topics: Some(Array::new(&single)),
        groups: Array::new(&groups),
        require_stable: true,
    };
    ask(cluster, id, &request, |answer, response| {
        Ok(read_offsets(id, answer, &response, response.groups.iter().next())?.map(without_epochs))
    })
}

fn offsets_failure(id: &str) -> String {
    format!("could not read the offsets of group {id}")
}

/// Drops the epoch of another client's commit. sarama's does not belong to the offset, and would look
/// like a truncation.
fn own_epoch(offset: i64, epoch: i32, metadata: Option<&str>) -> (i64, i32) {
    (offset, if metadata == Some(EPOCH_MARK) { epoch } else { -1 })
}

/// Returns `None` if an offset is pending.
fn read_offsets(
    id: &str,
    answer: &super::Answer,
    response: &OffsetFetchResponse<'_>,
    group: Option<OffsetFetchResponseGroup<'_>>,
) -> Result<Option<BTreeMap<NamedPartition, EpochOffset>>, ClientError> {
    let code = group.as_ref().map_or(response.error_code, |group| group.error_code);
    answer.check(code, || offsets_failure(id))?;
    let (mut committed, mut is_stable) = (BTreeMap::new(), true);
    let mut note = |topic: &str, index: i32, (offset, epoch): (i64, i32), code: i16| {
        if offset >= 0 {
            committed.insert((topic.to_owned(), index), (Offset::new(offset), epoch));
        }
        is_stable &= code != UnstableOffsetCommit.code();
    };
    for topic in group.iter().flat_map(|group| group.topics) {
        for it in topic.partitions {
            let offset = own_epoch(it.committed_offset, it.committed_leader_epoch, it.metadata);
            note(topic.name, it.partition_index, offset, it.error_code);
        }
    }
    for topic in response.topics {
        for it in topic.partitions {
            let offset = own_epoch(it.committed_offset, it.committed_leader_epoch, it.metadata);
            note(topic.name, it.partition_index, offset, it.error_code);
        }
    }
    Ok(is_stable.then_some(committed))
}

/// Commits offsets for group `id` on behalf of the member `by`. Pass `None` to commit for a group
/// that has no members.
///
/// # Errors
///
/// Fails if the coordinator rejects any offset, for example because the group has members and the
/// caller is not one.
pub fn commit(
    cluster: &mut Cluster,
    id: &str,
    by: Option<&Membership>,
    offsets: &BTreeMap<NamedPartition, Offset>,
) -> Result<(), ClientError> {
    let offsets = offsets.iter().map(|(partition, offset)| (partition.clone(), (*offset, -1)));
    commit_with_epochs(cluster, id, by, &offsets.collect_tree())
}

/// Like [`commit`]. The epochs let the next member notice a truncation.
///
/// # Errors
///
/// As for [`commit`].
pub fn commit_with_epochs(
    cluster: &mut Cluster,
    id: &str,
    by: Option<&Membership>,
    offsets: &BTreeMap<NamedPartition, EpochOffset>,
) -> Result<(), ClientError> {
    let topics = grouped(offsets.iter().map(|((topic, index), (offset, epoch))| {
        let partition = OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: offset.get(),
            committed_leader_epoch: *epoch,
            committed_metadata: Some(if *epoch < 0 { "" } else { EPOCH_MARK }),
        };
        (topic, partition)
    }));
    let topics: Vec<OffsetCommitRequestTopic<'_>> = topics
        .iter()
        .map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions: Array::new(partitions),
            ..Default::default()
        })
        .collect();
    let request = OffsetCommitRequest {
        group_id: id,
        generation_id_or_member_epoch: by.map_or(-1, |member| member.generation),
        member_id: by.map_or("", |member| &member.id),
        retention_time_ms: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    ask(cluster, id, &request, |answer, response| {
        for topic in response.topics {
            for it in topic.partitions {
                let (name, index) = (topic.name, it.partition_index);
                let what = || format!("could not commit {name} partition {index} for group {id}");
                answer.check(it.error_code, what)?;
            }
        }
        Ok(())
    })
}

/// Deletes an empty group and its offsets.
///
/// # Errors
///
/// Fails if the group does not exist or has members.
pub fn delete(cluster: &mut Cluster, id: &str) -> Result<(), ClientError> {
    let ids = [id];
    let request = DeleteGroupsRequest { groups_names: Array::new(&ids) };
    ask(cluster, id, &request, |answer, response| {
        let what = format!("could not delete group {id}");
        answer.sole(response.results, |it| (it.error_code, it.error_message), &what).map(drop)
    })
}

/// Deletes a group's offsets for partitions that it no longer consumes.
///
/// # Errors
///
/// Fails if the group does not exist or still consumes one of the partitions.
pub fn delete_offsets(
    cluster: &mut Cluster,
    id: &str,
    partitions: &[NamedPartition],
) -> Result<(), ClientError> {
    let partition = |partition_index| OffsetDeleteRequestPartition { partition_index };
    let topics = grouped(partitions.iter().map(|(topic, index)| (topic, partition(*index))));
    let topics: Vec<OffsetDeleteRequestTopic<'_>> = topics
        .iter()
        .map(|(name, partitions)| OffsetDeleteRequestTopic {
            name,
            partitions: Array::new(partitions),
        })
        .collect();
    let request = OffsetDeleteRequest { group_id: id, topics: Array::new(&topics) };
    ask(cluster, id, &request, |answer, response| {
        let partitions = response.topics.iter().flat_map(|topic| topic.partitions);
        let codes = partitions.map(|partition| partition.error_code);
        let results = [response.error_code].into_iter().chain(codes).map(|code| (code, None));
        answer.check_all(results, || format!("could not delete offsets of group {id}"))
    })
}
