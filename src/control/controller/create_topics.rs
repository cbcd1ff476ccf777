//! Creates topics from a partition count or from explicit replica assignments.

use std::collections::BTreeMap;

use super::placement::{self, ALL_CORDONED, DirectoryChooser, InvalidAssignment, PARTITIONS_MAX};
use super::replica_defaults::ReplicaDefaults;
use super::{Allowance, Answer, Batch, Decision, Exhausted, Policy, TOO_LARGE, schemas_topic};
use crate::metadata::{
    Image, InvalidTopicName, MetadataRecord, name_in_metrics, resource_type, tally,
    validate_topic_name,
};
use crate::prng::Prng;
use crate::types::{CollectTree as _, NodeId, PartitionIndex, Uuid};

/// The topic name under which requests address the metadata log.
pub const METADATA_LOG: &str = "__cluster_metadata";

/// A topic to be created.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewTopic {
    pub name: String,
    /// Partition count; -1 for the default, or if `assignments` are given.
    pub partitions: i32,
    /// Replicas per partition; -1 for the default, or if `assignments` are given.
    pub replication_factor: i16,
    /// The replicas of each partition; empty to let the controller choose.
    pub assignments: Vec<(i32, Vec<NodeId>)>,
    /// Topic settings. A setting without a value is an error.
    pub settings: Vec<(String, Option<String>)>,
}

/// A topic that was created, or that passed a `validate_only` request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    pub id: Uuid,
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The settings that are stored on the topic.
    pub settings: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CreateTopicError {
    #[error("Topic '{0}' already exists.")]
    Exists(String),
    #[error("{0}")]
    Name(InvalidTopicName),
    /// The name is reserved for the metadata log.
    #[error("Creation of internal topic {0} is prohibited.")]
    Reserved(String),
    #[error(
        "Topic '{name}' collides with existing topic '{other}': '.' and '_' are one in \
         the names of metrics"
    )]
    Collides { name: String, other: String },
    #[error("the request names the topic '{0}' twice")]
    Duplicate(String),
    #[error(
        "{0} partitions are not possible: ask for 1 to {PARTITIONS_MAX}, or -1 for the \
         default"
    )]
    Partitions(i32),
    #[error("{wanted} replicas are not possible: {brokers} broker(s) are registered")]
    ReplicationFactor { wanted: i16, brokers: usize },
    #[error("{ALL_CORDONED}")]
    AllCordoned,
    #[error("{0}")]
    Assignment(InvalidAssignment),
    #[error("the assigned partitions are not numbered 0, 1, 2 and so on, each once")]
    Numbering,
    #[error("{0}")]
    Setting(String),
    #[error(
        "one request may create {PARTITIONS_MAX} partitions in all: create the topics in \
         several requests"
    )]
    TooMany,
    #[error("{TOO_LARGE}")]
    TooLarge,
    #[error("{0}")]
    Exhausted(Exhausted),
    /// The request gives both explicit assignments and a partition count or replication factor.
    #[error("{0}")]
    Request(&'static str),
    /// The cluster's controller rejected the topic with a Kafka error code.
    #[error("{message}")]
    Remote { code: i16, message: String },
}

pub(super) fn decide(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    topics: &[NewTopic],
    validate_only: bool,
    mut allowance: Allowance,
) -> Decision {
    let names = tally::of(topics.iter().map(|it| it.name.as_str()));
    let mut batch = Batch::new();
    let mut in_metrics = BTreeMap::<String, &str>::new();
    if topics.iter().any(|topic| collides(&topic.name)) {
        let known = image.topic_names().filter(|name| collides(name));
        in_metrics.extend(known.map(|name| (name_in_metrics(name), name)));
    }
    let mut directories = DirectoryChooser::of(image, policy);
    let defaults = ReplicaDefaults::of(image, policy.settings);
    let mut partitions_left = PARTITIONS_MAX as usize;
    let results = topics.iter().map(|topic| {
        if names[topic.name.as_str()] > 1 {
            return Err(CreateTopicError::Duplicate(topic.name.clone()));
        }
        check_name(image, &in_metrics, &topic.name)?;
        let plan = plan(image, policy, prng, topic, &defaults, partitions_left)?;
        let count = plan.replicas.len();
        partitions_left = partitions_left.checked_sub(count).ok_or(CreateTopicError::TooMany)?;
        allowance.take(count).map_err(CreateTopicError::Exhausted)?;
        let created = create(image, &mut directories, prng, topic, &plan, &mut batch)?;
        if collides(&topic.name) {
            in_metrics.insert(name_in_metrics(&topic.name), &topic.name);
        }
        Ok(created)
    });
    let mut results: Vec<_> = results.collect();
    let mut records = batch.records;
    if validate_only {
        records.clear();
        results.iter_mut().flatten().for_each(|created| created.id = Uuid::ZERO);
    }
    Decision { records, answer: Answer::Created(results) }
}

/// Whether the name could collide with another in metric names, where `.` and `_` are equal.
fn collides(name: &str) -> bool {
    name.contains(['.', '_'])
}

fn check_name(
    image: &Image,
    in_metrics: &BTreeMap<String, &str>,
    name: &str,
) -> Result<(), CreateTopicError> {
    if image.topic_named(name).is_some() {
        return Err(CreateTopicError::Exists(name.to_owned()));
    }
    validate_topic_name(name).map_err(CreateTopicError::Name)?;
    if name == METADATA_LOG {
        return Err(CreateTopicError::Reserved(name.to_owned()));
    }
    match in_metrics.get(&name_in_metrics(name)) {
        Some(other) => {
            Err(CreateTopicError::Collides { name: name.to_owned(), other: (*other).to_owned() })
        }
        None => Ok(()),
    }
}

/// A validated new topic: the replicas of each partition, and the topic's settings.
struct Plan {
    replicas: Vec<Vec<NodeId>>,
    settings: BTreeMap<String, String>,
}

fn plan(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    topic: &NewTopic,
    defaults: &ReplicaDefaults<'_>,
    left: usize,
) -> Result<Plan, CreateTopicError> {
    if !image.is_member && policy.log_directories.is_empty() {
        return Err(CreateTopicError::AllCordoned);
    }
    let takes_defaults = topic.assignments.is_empty() && topic.replication_factor == -1;
    let replicas = if topic.assignments.is_empty() {
        let factor =
            if takes_defaults { defaults.factor(&topic.name) } else { topic.replication_factor };
        spread(image, policy, prng, topic, factor, left)?
    } else {
        assigned(image, topic)?
    };
    if replicas.len() > 1 && schemas_topic::is_guarded(image, policy.settings, &topic.name) {
        let reason = "this topic holds the schema registry, and must have one partition";
        return Err(CreateTopicError::Request(reason));
    }
    let mut settings = BTreeMap::new();
    for (name, value) in &topic.settings {
        let Some(value) = value else {
            let reason = format!("the setting {name} has no value");
            return Err(CreateTopicError::Setting(reason));
        };
        settings.insert(name.clone(), value.clone());
    }
    if takes_defaults {
        defaults.add_settings(&topic.name, &mut settings);
    }
    super::mirroring::review_new_topic(&mut settings)
        .and_then(|()| super::tiering::check_topic(image, policy, [&BTreeMap::new(), &settings]))
        .and_then(|()| super::own_settings::check(image, policy, settings.iter()))
        .and_then(|()| schemas_topic::check_policy(image, policy, &topic.name, (None, &settings)))
        .map_err(CreateTopicError::Setting)?;
    Ok(Plan { replicas, settings })
}

fn spread(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    topic: &NewTopic,
    wanted: i16,
    left: usize,
) -> Result<Vec<Vec<NodeId>>, CreateTopicError> {
    let defaults = &policy.settings.topic_creation;
    let count = if topic.partitions == -1 { defaults.partitions } else { topic.partitions };
    if !(1..=PARTITIONS_MAX).contains(&count) {
        return Err(CreateTopicError::Partitions(topic.partitions));
    }
    let brokers = image.brokers.len();
    let factor = usize::try_from(wanted).ok().filter(|factor| (1..=brokers).contains(factor));
    let factor = factor.ok_or(CreateTopicError::ReplicationFactor { wanted, brokers })?;
    if count as usize > left {
        return Err(CreateTopicError::TooMany);
    }
    placement::spread(image, policy, prng, 0, count as usize, factor)
        .map_err(CreateTopicError::Assignment)
}

fn assigned(image: &Image, topic: &NewTopic) -> Result<Vec<Vec<NodeId>>, CreateTopicError> {
    if topic.partitions != -1 || topic.replication_factor != -1 {
        return Err(CreateTopicError::Request(
            "partitions are assigned by hand: leave the number of partitions and the replication \
             factor at -1",
        ));
    }
    let by_index: BTreeMap<i32, Vec<NodeId>> = topic.assignments.iter().cloned().collect_tree();
    if !by_index.keys().copied().eq(0..topic.assignments.len() as i32) {
        return Err(CreateTopicError::Numbering);
    }
    let mut factor = None;
    for replicas in by_index.values() {
        placement::check_new_assignment(image, replicas, factor)
            .map_err(CreateTopicError::Assignment)?;
        factor = Some(replicas.len());
    }
    Ok(by_index.into_values().collect())
}

fn create(
    image: &Image,
    directories: &mut DirectoryChooser,
    prng: &mut Prng,
    topic: &NewTopic,
    plan: &Plan,
    batch: &mut Batch,
) -> Result<CreatedTopic, CreateTopicError> {
    let id = Uuid::from_random(|| prng.next_u64());
    let name = topic.name.clone();
    let mut records = vec![MetadataRecord::Topic { id, name: name.clone() }];
    for (partition, replicas) in (0..).map(PartitionIndex::new).zip(&plan.replicas) {
        let state = directories.new_partition(image, replicas);
        records.push(MetadataRecord::Partition { topic: id, partition, state });
    }
    for (setting, value) in &plan.settings {
        records.push(MetadataRecord::setting(resource_type::TOPIC, &name, setting, Some(value)));
    }
    if !batch.add(records) {
        return Err(CreateTopicError::TooLarge);
    }
    Ok(CreatedTopic {
        id,
        name,
        partitions: plan.replicas.len() as i32,
        replication_factor: plan.replicas.first().map_or(0, Vec::len) as i16,
        settings: plan.settings.clone(),
    })
}
