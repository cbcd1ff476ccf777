//! An application's topology against the topics that there are: how many tasks each part has, how many
//! partitions the application's own topics get, and which of these are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::topology::{InternalTopic, Subtopology, Topology};
use super::{StreamsStatus, TaskId};
use crate::coordinator::group::{GroupError, Refused};
use crate::metadata::Image;
use crate::types::CollectTree as _;

/// Names that are told of many.
const NAMES_SHOWN: usize = 3;
/// Tasks of one application. A record has those of a member, and each assignment looks at all.
const TASKS_MAX: i64 = 100_000;

/// A topology with its numbers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Configuration {
    /// How many tasks each subtopology has; nothing while that cannot be known.
    pub(super) tasks: BTreeMap<Arc<str>, i32>,
    /// How many partitions the application's own topics have, or get.
    pub(super) partitions: BTreeMap<String, i32>,
    /// Those to be created.
    pub(super) missing: Vec<InternalTopic>,
    /// What stands for all of its topics, in the group's record.
    pub(super) metadata_hash: i64,
    /// Why there can be no tasks yet, for people too.
    pub(super) problem: Option<(StreamsStatus, String)>,
}

/// Why there is no configuration.
enum Fault {
    /// There are other topics than the application needs, which may change.
    Topics(StreamsStatus, String),
    /// It can never work.
    Topology(String),
}

impl Configuration {
    /// Finds out what a topology needs.
    ///
    /// # Errors
    /// The topology can never work.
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

    /// Whether there are tasks to assign.
    pub(super) fn is_ready(&self) -> bool {
        self.problem.is_none()
    }

    pub(super) fn has(&self, task: &TaskId) -> bool {
        let count = self.tasks.get(&task.subtopology).copied().unwrap_or(0);
        (0..count).contains(&task.partition)
    }
}

/// The numbers of partitions of topics.
struct Numbers<'a> {
    topology: &'a Topology,
    image: &'a Image,
    /// The application's own topics that say how many they want.
    fixed: BTreeSet<&'a String>,
    /// Of all of the application's own topics.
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

    /// What a topic has, or will have.
    fn of(&self, topic: &String) -> Option<i32> {
        let present = self.image.topic_named(topic).map(|topic| topic.partitions.len() as i32);
        present.or_else(|| self.decided.get(topic).copied())
    }

    /// The most partitions of what a subtopology reads: it has as many tasks.
    fn of_subtopology(&self, id: &str, subtopology: &Subtopology) -> Result<i32, Fault> {
        subtopology
            .read()
            .filter_map(|name| self.of(name))
            .max()
            .ok_or_else(|| Fault::Topology(format!("Subtopology {id} reads no topic.")))
    }

    /// Repartition topics that do not say get as many partitions as what is written to them comes
    /// from. That may be other such topics, so it is looked at again while anything becomes known.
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

    /// The number that all topics of a group have to have.
    fn of_copartition_group(&self, group: &BTreeSet<&'a String>) -> Result<i32, Fault> {
        let counts = group.iter().filter_map(|name| Some((*name, self.of(name)?)));
        let (internal, external): (BTreeMap<&String, i32>, BTreeMap<&String, i32>) =
            counts.partition(|(name, _)| self.decided.contains_key(name));
        let fixed = internal.iter().filter(|(name, _)| self.fixed.contains(*name));
        let fixed: BTreeMap<&String, i32> =
            fixed.map(|(name, count)| (*name, *count)).collect_tree();
        // Others have to follow those that cannot change.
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
        // Two parts may use one topic.
        configuration.missing.sort_by(|one, other| one.name.cmp(&other.name));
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
