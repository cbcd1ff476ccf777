//! Adds partitions to topics.

use super::placement::{self, ALL_CORDONED, DirectoryChooser, InvalidAssignment, PARTITIONS_MAX};
use super::{Allowance, Answer, Decision, Exhausted, Policy, schemas_topic};
use crate::config::TopicMirror;
use crate::metadata::{
    Image, MetadataRecord, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic, tally,
};
use crate::prng::Prng;
use crate::types::{NodeId, PartitionIndex};

/// A request to add partitions to one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    pub topic: String,
    pub count: i32,
    /// The replicas of each new partition; `None` lets the controller choose.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CreatePartitionsError {
    #[error("the request names the topic twice")]
    Duplicate,
    #[error("there is no topic of this name")]
    UnknownTopic,
    #[error(
        "the topic has {present} partitions, {wanted} would not be more: partitions can \
         only be added"
    )]
    NoGrowth { present: usize, wanted: i32 },
    #[error("{wanted} partitions are new, but {given} are assigned to brokers")]
    Assignments { wanted: usize, given: usize },
    #[error("{0}")]
    Assignment(InvalidAssignment),
    #[error(
        "the number of partitions of {OFFSETS_TOPIC} says where each group is: with another \
         one groups would lose their offsets"
    )]
    Groups,
    #[error(
        "the number of partitions of {TRANSACTIONS_TOPIC} decides where each transactional \
         id is stored: with another number, open transactions would never end"
    )]
    Transactions,
    #[error(
        "the number of partitions of {SHARE_STATE_TOPIC} decides where each share \
         partition is stored: with another number, share groups would lose their progress"
    )]
    ShareStates,
    #[error("this topic holds the schema registry, and must have one partition")]
    Schemas,
    #[error("the topic is mirrored: add the partitions at its source")]
    Mirrored,
    #[error("{ALL_CORDONED}")]
    AllCordoned,
    #[error("one request may create {PARTITIONS_MAX} partitions in all: use several requests")]
    TooMany,
    #[error("{0}")]
    Exhausted(Exhausted),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GrowthOrigin {
    Client,
    Mirror,
}

pub(super) fn decide(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    (origin, topics): (GrowthOrigin, &[NewPartitions]),
    validate_only: bool,
    mut allowance: Allowance,
) -> Decision {
    let named = tally::of(topics.iter().map(|it| it.topic.as_str()));
    let mut directories = DirectoryChooser::of(image, policy);
    let mut records = Vec::new();
    let mut left = PARTITIONS_MAX as usize;
    let results = topics.iter().map(|wanted| {
        if named[wanted.topic.as_str()] > 1 {
            return Err(CreatePartitionsError::Duplicate);
        }
        let topic = image.topic_named(&wanted.topic);
        let topic = topic.ok_or(CreatePartitionsError::UnknownTopic)?;
        match wanted.topic.as_str() {
            OFFSETS_TOPIC => return Err(CreatePartitionsError::Groups),
            TRANSACTIONS_TOPIC => return Err(CreatePartitionsError::Transactions),
            SHARE_STATE_TOPIC => return Err(CreatePartitionsError::ShareStates),
            name if schemas_topic::is_guarded(image, policy.settings, name) => {
                return Err(CreatePartitionsError::Schemas);
            }
            _ if origin == GrowthOrigin::Client && TopicMirror::is_mirrored(&topic.settings) => {
                return Err(CreatePartitionsError::Mirrored);
            }
            _ => {}
        }
        let replicas = plan(image, policy, prng, topic, wanted, left)?;
        allowance.take(replicas.len()).map_err(CreatePartitionsError::Exhausted)?;
        left -= replicas.len();
        let first = topic.partitions.len() as i32;
        for (partition, replicas) in (first..).map(PartitionIndex::new).zip(&replicas) {
            let state = directories.new_partition(image, replicas);
            records.push(MetadataRecord::Partition { topic: topic.id, partition, state });
        }
        Ok(replicas.len())
    });
    let results = results.collect();
    if validate_only {
        records.clear();
    }
    Decision { records, answer: Answer::PartitionsCreated(results) }
}

/// Chooses the replicas of each new partition. Fails if there are more than `left` new partitions,
/// the number that this request may still create.
fn plan(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    topic: &Topic,
    wanted: &NewPartitions,
    left: usize,
) -> Result<Vec<Vec<NodeId>>, CreatePartitionsError> {
    let present = topic.partitions.len();
    let no_growth = CreatePartitionsError::NoGrowth { present, wanted: wanted.count };
    let new = usize::try_from(wanted.count).ok().and_then(|count| count.checked_sub(present));
    let new = new.filter(|new| *new > 0).ok_or(no_growth)?;
    if new > left {
        return Err(CreatePartitionsError::TooMany);
    }
    if !image.is_member && policy.log_directories.is_empty() {
        return Err(CreatePartitionsError::AllCordoned);
    }
    let factor = topic
        .partitions
        .first()
        .map_or(1, |state| state.replicas.len().saturating_sub(state.removing_replicas.len()));
    let Some(assignments) = &wanted.assignments else {
        return placement::spread(image, policy, prng, present, new, factor)
            .map_err(CreatePartitionsError::Assignment);
    };
    if assignments.len() != new {
        let given = assignments.len();
        return Err(CreatePartitionsError::Assignments { wanted: new, given });
    }
    for replicas in assignments {
        placement::check_new_assignment(image, replicas, Some(factor))
            .map_err(CreatePartitionsError::Assignment)?;
    }
    Ok(assignments.clone())
}
