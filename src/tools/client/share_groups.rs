//! Reads, sets and deletes the start offsets of share groups (KIP-932).

use std::collections::BTreeMap;

use super::configs::{self, Resource};
use super::group_description::{is_of_other_type, share_group};
use super::groups::{NamedPartition, ask};
use super::{ClientError, Cluster, grouped};
use crate::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use crate::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use crate::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::{Offset, Uuid};

const ISOLATION_LEVEL: &str = "share.isolation.level";

/// A share group's progress in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareProgress {
    pub topic_id: Uuid,
    /// The group has finished all records before this offset. `None` until the group has a start
    /// offset, and after an error.
    pub start: Option<Offset>,
    /// The records from `start` on that are not yet accepted, rejected or over their delivery limit.
    pub lag: Option<i64>,
    /// True if the coordinator reported an error, for example for a partition without a leader.
    pub has_failed: bool,
}

/// Returns true if `id` names a share group.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn exists(cluster: &mut Cluster, id: &str) -> Result<bool, ClientError> {
    match share_group(cluster, id) {
        Err(error) if is_of_other_type(&error) => Ok(false),
        described => described.map(|group| group.state != "Dead"),
    }
}

/// Returns the group's progress in all its partitions; nothing if there is no such share group.
///
/// # Errors
///
/// Fails if the coordinator rejects the request or does not respond.
pub fn progress(
    cluster: &mut Cluster,
    id: &str,
) -> Result<BTreeMap<NamedPartition, ShareProgress>, ClientError> {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let groups = [DescribeShareGroupOffsetsRequestGroup { group_id: id, topics: None }];
    let request = DescribeShareGroupOffsetsRequest { groups: Array::new(&groups) };
    ask(cluster, id, &request, |answer, response| {
        let what = || format!("could not read the offsets of share group {id}");
        let mut found = BTreeMap::new();
        for group in response.groups {
            if group.error_code != ErrorCode::GroupIdNotFound.code() {
                answer.check_all([(group.error_code, group.error_message)], what)?;
            }
            for topic in group.topics {
                for it in topic.partitions {
                    if let Some(
                        CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator,
                    ) = ErrorCode::from_code(it.error_code)
                    {
                        return Err(answer.refused(what(), it.error_code, it.error_message));
                    }
                    let has_failed = it.error_code != 0;
                    let known = |number: i64| (number >= 0 && !has_failed).then_some(number);
                    let (start, lag) = (known(it.start_offset).map(Offset::new), known(it.lag));
                    let progress =
                        ShareProgress { topic_id: topic.topic_id, start, lag, has_failed };
                    found.insert((topic.topic_name.to_owned(), it.partition_index), progress);
                }
            }
        }
        Ok(found)
    })
}

/// Sets the start offsets of a share group without members, and creates the group if it is new. The
/// group forgets what it has acknowledged in these partitions.
///
/// # Errors
///
/// Fails if the group has members or another type, or a partition does not exist.
pub fn set_starts(
    cluster: &mut Cluster,
    id: &str,
    starts: &BTreeMap<NamedPartition, Offset>,
) -> Result<(), ClientError> {
    let topics = grouped(starts.iter().map(|((topic, index), start)| {
        let (partition_index, start_offset) = (*index, start.get());
        (topic, AlterShareGroupOffsetsRequestPartition { partition_index, start_offset })
    }));
    let topics: Vec<_> = topics
        .iter()
        .map(|(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions: Array::new(partitions),
        })
        .collect();
    let request = AlterShareGroupOffsetsRequest { group_id: id, topics: Array::new(&topics) };
    ask(cluster, id, &request, |answer, response| {
        let partitions = response.responses.iter().flat_map(|topic| topic.partitions);
        let errors = partitions.map(|it| (it.error_code, it.error_message));
        let errors = [(response.error_code, response.error_message)].into_iter().chain(errors);
        answer.check_all(errors, || format!("could not set the offsets of share group {id}"))
    })
}

/// Deletes the state of a share group without members for all partitions of a topic.
///
/// # Errors
///
/// Fails if the group has members, or no state for the topic.
pub fn delete_offsets(cluster: &mut Cluster, id: &str, topic: &str) -> Result<(), ClientError> {
    let topics = [DeleteShareGroupOffsetsRequestTopic { topic_name: topic }];
    let request = DeleteShareGroupOffsetsRequest { group_id: id, topics: Array::new(&topics) };
    let what = || format!("could not delete the offsets of share group {id} for {topic}");
    ask(cluster, id, &request, |answer, response| {
        answer.check_all([(response.error_code, response.error_message)], what)?;
        // UNKNOWN_TOPIC_OR_PARTITION means here that the group has no state for the topic, so it
        // must not be retried.
        let errors = response.responses.iter().map(|it| (it.error_code, it.error_message));
        match answer.check_all(errors, what) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                Ok(Err(error))
            }
            result => result.map(Ok),
        }
    })?
}

/// Creates the share group of a test run, which starts at `starts`. With `reads_committed`, the
/// caller must undo the group's setting by [`set_read_committed`], since it outlives the group.
///
/// # Errors
///
/// Fails if the cluster has no share groups or rejects a request.
pub fn create_temporary(
    cluster: &mut Cluster,
    id: &str,
    starts: &BTreeMap<NamedPartition, Offset>,
    reads_committed: bool,
) -> Result<(), ClientError> {
    cluster.patience().retry(|| set_starts(cluster, id, starts)).map_err(explain_disabled)?;
    if reads_committed { set_read_committed(cluster, id, true) } else { Ok(()) }
}

/// Sets the group's `share.isolation.level` to `read_committed`, or removes the setting.
///
/// # Errors
///
/// Fails if the controller rejects the change.
pub fn set_read_committed(
    cluster: &mut Cluster,
    id: &str,
    is_set: bool,
) -> Result<(), ClientError> {
    let (group, value) =
        (Resource::Group(id.to_owned()), is_set.then(|| "read_committed".to_owned()));
    configs::alter(cluster, &group, &[(ISOLATION_LEVEL.to_owned(), value)], false)?;
    cluster.await_everywhere(|broker| {
        let settings = configs::describe(broker, &group)?;
        Ok(settings.iter().any(|it| it.name == ISOLATION_LEVEL && it.is_own(&group)) == is_set)
    });
    Ok(())
}

/// Names the cause if the error means that the cluster has no share groups.
pub(super) fn explain_disabled(error: ClientError) -> ClientError {
    let is_unsupported = matches!(error, ClientError::Unsupported { .. });
    if !is_unsupported && error.code() != Some(ErrorCode::UnsupportedVersion) {
        return error;
    }
    ClientError::Invalid(format!(
        "{error}; share groups need the feature share.version at 1 or more"
    ))
}
