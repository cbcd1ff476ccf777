//! Resolves an application's topology against the existing topics: the task count of each
//! subtopology, the partition count of each internal topic, and which internal topics are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::topology::{InternalTopic, Subtopology, Topology};
use super::{StreamsStatus, TaskId};
use crate::coordinator::group::{GroupError, Refused};
use crate::metadata::Image;
use crate::types::{ColdSort as _, CollectTree as _};

/// Maximum topic names listed in a status message.
const NAMES_SHOWN: usize = 3;
/// Maximum tasks per application. One record lists all tasks of a member, and each assignment scans
/// all tasks.
const TASKS_MAX: i64 = 100_000;

/// A topology's resolved task and partition counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Configuration {
    /// Task count of each subtopology; empty while the counts cannot be determined.
    pub(super) tasks: BTreeMap<Arc<str>, i32>,
    /// Actual or planned partition count of each internal topic.
    pub(super) partitions: BTreeMap<String, i32>,
    /// Internal topics that must be created.
    pub(super) missing: Vec<InternalTopic>,
    /// Hash of all topics of the topology, stored in the group's record.
    pub(super) metadata_hash: i64,
    /// The status code and message if tasks cannot be assigned yet.
    pub(super) problem: Option<(StreamsStatus, String)>,
}

/// The reason why a topology cannot be resolved.
enum Fault {
    /// The existing topics do not fit the topology. This may be temporary.
    Topics(StreamsStatus, String),
    /// The topology itself is invalid.
    Topology(String),
}

impl Configuration {
    /// Computes a topology's task and partition counts from the topics in the metadata image.
    ///
    /// # Errors
    ///
    /// The topology is invalid.
    pub(super) fn of(topology: &Topology, image: &Image) -> Result<Self, Refused> {
        match Numbers::decide(topology, image).and_then(Numbers::configuration) {
            Ok(configuration) => Ok(configuration),
            Err(Fault::Topics(status, detail)) => {
                Ok(Self { problem: Some((status, detail)), ..Self::default() })
            }
            Err(Fault::Topology(message)) => {
                Err(Refused::new(GroupError::StreamsInvalidTopology, message))
            }
        }
    }

    /// Whether tasks can be assigned.
    pub(super) fn is_ready(&self) -> bool {
        self.problem.is_none()
    }

    pub(super) fn has(&self, task: &TaskId) -> bool {
        let count = self.tasks.get(&task.subtopology).copied().unwrap_or(0);
        (0..count).contains(&task.partition)
    }
}

/// Derives the partition counts of a topology's topics.
struct Numbers<'a> {
    topology: &'a Topology,
    image: &'a Image,
    /// Repartition topics with an explicit partition count.
    fixed: BTreeSet<&'a String>,
    /// Partition counts of all repartition topics.
    decided: BTreeMap<&'a String, i32>,
}

impl<'a> Numbers<'a> {
    fn decide(topology: &'a Topology, image: &'a Image) -> Result<Self, Fault> {
        let all = topology.subtopologies.values();
        let sources = all.clone().flat_map(|subtopology| &subtopology.sources);
        let missing = sources.filter(|name| image.topic_named(name).is_none());
        let missing: BTreeSet<&String> = missing.collect_tree();
        if !missing.is_empty() {
            let detail = format!("Source topics are missing: {}", summary(&missing));
            return Err(Fault::Topics(StreamsStatus::MissingSourceTopics, detail));
        }
        let internal = all.clone().flat_map(|subtopology| &subtopology.repartition_sources);
        let fixed = internal.filter(|topic| topic.partitions != 0).map(|topic| &topic.name);
        let (fixed, decided) = (fixed.collect_tree(), BTreeMap::new());
        let mut numbers = Self { topology, image, fixed, decided };
        numbers.decided = numbers.of_repartition_topics()?;
        for subtopology in all {
            for group in &subtopology.copartition_groups {
                let group = subtopology.copartitioned(group);
                let count = numbers.of_copartition_group(&group)?;
                let internal = group.into_iter().filter(|name| numbers.decided.contains_key(name));
                let internal: Vec<&String> = internal.collect();
                numbers.decided.extend(internal.into_iter().map(|name| (name, count)));
            }
        }
        Ok(numbers)
    }

    /// A topic's actual partition count, or else its planned one.
    fn of(&self, topic: &String) -> Option<i32> {
        let present = self.image.topic_named(topic).map(|topic| topic.partitions.len() as i32);
        present.or_else(|| self.decided.get(topic).copied())
    }

    /// A subtopology's task count: the largest partition count of its input topics.
    fn of_subtopology(&self, id: &str, subtopology: &Subtopology) -> Result<i32, Fault> {
        subtopology
            .read()
            .filter_map(|name| self.of(name))
            .max()
            .ok_or_else(|| Fault::Topology(format!("Subtopology {id} reads no topic.")))
    }

    /// Derives partition counts for repartition topics without an explicit count. Each gets the
    /// largest partition count among the input topics of the subtopology that writes to it. Those
    /// inputs may be repartition topics too, so the loop repeats while it makes progress.
    fn of_repartition_topics(&self) -> Result<BTreeMap<&'a String, i32>, Fault> {
        let all = || self.topology.subtopologies.values();
        let sources = || all().flat_map(|subtopology| &subtopology.repartition_sources);
        let fixed = sources().filter(|topic| topic.partitions != 0);
        let mut known: BTreeMap<&String, i32> =
            fixed.map(|topic| (&topic.name, topic.partitions)).collect_tree();
        loop {
            let (mut is_complete, mut has_progress) = (true, false);
            for subtopology in all() {
                let sinks = subtopology.repartition_sinks.iter();
                let sinks: Vec<&String> = sinks.filter(|sink| !known.contains_key(sink)).collect();
                if sinks.is_empty() {
                    continue;
                }
                let internal = subtopology.repartition_sources.iter();
                let internal = internal.filter_map(|topic| known.get(&topic.name).copied());
                let external = subtopology.sources.iter().filter_map(|name| self.of(name));
                match internal.chain(external).max() {
                    Some(count) => {
                        known.extend(sinks.into_iter().map(|sink| (sink, count)));
                        has_progress = true;
                    }
                    None => is_complete = false,
                }
            }
            if is_complete {
                break;
            } else if !has_progress {
                return Err(Fault::Topology(
                    "Repartition topics take their numbers of partitions from each other: give one \
                     of them a number."
                        .to_owned(),
                ));
            }
        }
        match sources().all(|topic| known.contains_key(&topic.name)) {
            true => Ok(known),
            false => Err(Fault::Topology(
                "A repartition topic is read that nothing is written to.".to_owned(),
            )),
        }
    }

    /// The partition count that all topics of a copartition group must have.
    fn of_copartition_group(&self, group: &BTreeSet<&'a String>) -> Result<i32, Fault> {
        let counts = group.iter().filter_map(|name| Some((*name, self.of(name)?)));
        let (internal, external): (BTreeMap<&String, i32>, BTreeMap<&String, i32>) =
            counts.partition(|(name, _)| self.decided.contains_key(name));
        let fixed = internal.iter().filter(|(name, _)| self.fixed.contains(*name));
        let fixed: BTreeMap<&String, i32> =
            fixed.map(|(name, count)| (*name, *count)).collect_tree();
        // Counts that cannot change take precedence: source topics, then explicitly sized internal
        // ones.
        let leading = [&external, &fixed, &internal].into_iter().find(|it| !it.is_empty());
        let Some(leading) = leading else { return Ok(0) };
        let count = leading.values().copied().max().expect("it is not empty");
        let may_differ = external.is_empty() && fixed.is_empty();
        if !may_differ && leading.values().any(|it| *it != count) {
            let counts: Vec<String> =
                leading.iter().map(|(name, count)| format!("{name}={count}")).collect();
            let detail = format!(
                "Topics that are joined need equally many partitions: {}.",
                counts.join(", ")
            );
            return Err(Fault::Topics(StreamsStatus::IncorrectlyPartitionedTopics, detail));
        }
        if let Some((name, other)) = fixed.iter().find(|(_, other)| **other != count) {
            let detail = format!(
                "Repartition topic {name} wants {other} partitions, and what it is joined with has \
                 {count}."
            );
            return Err(Fault::Topics(StreamsStatus::IncorrectlyPartitionedTopics, detail));
        }
        Ok(count)
    }

    fn configuration(self) -> Result<Configuration, Fault> {
        let mut configuration = Configuration::default();
        for (id, subtopology) in &self.topology.subtopologies {
            let count = self.of_subtopology(id, subtopology)?;
            configuration.tasks.insert(Arc::clone(id), count);
            for topic in subtopology.internal() {
                let decided = self.decided.get(&topic.name).copied();
                let decided = if topic.partitions == 0 { decided } else { Some(topic.partitions) };
                let partitions = decided.unwrap_or(count);
                configuration.partitions.insert(topic.name.clone(), partitions);
                match self.image.topic_named(&topic.name) {
                    Some(present) if present.partitions.len() as i32 != partitions => {
                        let detail = format!(
                            "Topic {} has {} partitions, and the application needs {partitions}.",
                            topic.name,
                            present.partitions.len()
                        );
                        let status = StreamsStatus::IncorrectlyPartitionedTopics;
                        return Err(Fault::Topics(status, detail));
                    }
                    Some(_) => {}
                    None => {
                        configuration.missing.push(InternalTopic { partitions, ..topic.clone() });
                    }
                }
            }
        }
        let tasks: i64 = configuration.tasks.values().map(|count| i64::from(*count)).sum();
        if tasks > TASKS_MAX {
            return Err(Fault::Topology(format!(
                "The application has {tasks} tasks, and {TASKS_MAX} are possible."
            )));
        }
        // Two subtopologies may use the same topic.
        configuration.missing.cold_sort_by(|one, other| one.name.cmp(&other.name));
        configuration.missing.dedup_by(|one, other| one.name == other.name);
        if !configuration.missing.is_empty() {
            let names = configuration.missing.iter().map(|topic| &topic.name).collect_tree();
            let detail = format!("Internal topics are missing: {}", summary(&names));
            configuration.problem = Some((StreamsStatus::MissingInternalTopics, detail));
        }
        Ok(configuration)
    }
}

fn summary(names: &BTreeSet<&String>) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_SHOWN).map(|name| name.as_str()).collect();
    match names.len().checked_sub(NAMES_SHOWN) {
        Some(more @ 1..) => format!("{} and {more} additional topics", shown.join(", ")),
        _ => shown.join(", "),
    }
}
