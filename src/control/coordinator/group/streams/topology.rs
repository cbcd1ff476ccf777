//! The topology of a Kafka Streams application, as far as the broker needs it. Members send it when
//! they join.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::coordinator::group::{GroupError, Refused};
use crate::types::CollectTree as _;

/// Maximum number of subtopologies per application. Bounds the time to derive partition counts,
/// which is quadratic because one subtopology's counts can depend on another's.
const SUBTOPOLOGIES_MAX: usize = 1000;
/// Maximum number of topic references per topology. Bounds the work of the first heartbeat after a
/// metadata change, which scans all of them.
const TOPICS_MAX: usize = 10_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    /// Version of the topology.
    pub epoch: i32,
    /// Keyed by subtopology id.
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

/// A part of a topology that is connected to the other parts only through topics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subtopology {
    /// Input topics, excluding repartition topics.
    pub sources: Vec<String>,
    /// Regular expressions for further input topics.
    pub source_expressions: Vec<String>,
    /// The topics that back the subtopology's state stores.
    pub changelogs: Vec<InternalTopic>,
    /// Repartition topics that the subtopology writes.
    pub repartition_sinks: Vec<String>,
    /// Repartition topics that the subtopology reads.
    pub repartition_sources: Vec<InternalTopic>,
    /// Sets of topics that must have the same partition count.
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A changelog or repartition topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InternalTopic {
    pub name: String,
    /// Partition count; 0 to derive it from other topics.
    pub partitions: i32,
    /// Replicas per partition; 0 for the default.
    pub replication_factor: i16,
    pub settings: Vec<(String, String)>,
}

/// A set of copartitioned topics, given as indexes into the lists of their [`Subtopology`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopartitionGroup {
    /// Indexes into the subtopology's `sources`.
    pub sources: Vec<i16>,
    /// Indexes into the subtopology's `source_expressions`.
    pub source_expressions: Vec<i16>,
    /// Indexes into the subtopology's `repartition_sources`.
    pub repartition_sources: Vec<i16>,
}

impl Subtopology {
    /// All input topics, including repartition topics.
    pub(super) fn read(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    /// The number of topic references in the subtopology.
    fn topics_named(&self) -> usize {
        let groups = self.copartition_groups.iter();
        let copartitioned = groups.map(|it| 1 + it.sources.len() + it.repartition_sources.len());
        let written = self.changelogs.len() + self.repartition_sinks.len();
        self.read().count() + written + copartitioned.sum::<usize>()
    }

    /// The subtopology's repartition source topics and changelog topics.
    pub(super) fn internal(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }

    /// The topics of a copartition group. Skips out-of-range indexes, which a corrupt record may
    /// have.
    pub(super) fn copartitioned(&self, group: &CopartitionGroup) -> BTreeSet<&String> {
        let sources = group.sources.iter().filter_map(|at| self.sources.get(place(*at)));
        let internal = group.repartition_sources.iter();
        let internal = internal.filter_map(|at| self.repartition_sources.get(place(*at)));
        sources.chain(internal.map(|topic| &topic.name)).collect_tree()
    }
}

impl Topology {
    /// Every topic name in the topology, possibly more than once.
    pub fn topic_names(&self) -> impl Iterator<Item = &String> {
        self.subtopologies.values().flat_map(|it| {
            it.sources.iter().chain(&it.repartition_sinks).chain(it.internal().map(|it| &it.name))
        })
    }

    pub(super) fn topics(&self) -> BTreeSet<&String> {
        let all = self.subtopologies.values().flat_map(|subtopology| {
            subtopology.read().chain(subtopology.changelogs.iter().map(|topic| &topic.name))
        });
        all.collect_tree()
    }

    /// Maps each input topic to the subtopology that reads it.
    pub(super) fn readers(&self) -> BTreeMap<String, Arc<str>> {
        let all = self.subtopologies.iter().flat_map(|(id, subtopology)| {
            subtopology.read().map(|topic| (topic.clone(), Arc::clone(id)))
        });
        all.collect_tree()
    }

    /// Validates the parts of the topology that do not depend on existing topics.
    pub(super) fn check(&self) -> Result<(), Refused> {
        let invalid = |message| Err(Refused::new(GroupError::StreamsInvalidTopology, message));
        let all = self.subtopologies.values();
        let topics = all.map(Subtopology::topics_named).sum::<usize>();
        if self.subtopologies.len() > SUBTOPOLOGIES_MAX || topics > TOPICS_MAX {
            return invalid(format!(
                "A topology may have {SUBTOPOLOGIES_MAX} subtopologies and {TOPICS_MAX} topics."
            ));
        }
        for (id, subtopology) in &self.subtopologies {
            if let Some(topic) = subtopology.changelogs.iter().find(|topic| topic.partitions != 0) {
                return invalid(format!(
                    "Changelog topic {} gets its partitions by what it is for, and cannot ask for {}.",
                    topic.name, topic.partitions
                ));
            }
            let (sources, internal) = (&subtopology.sources, &subtopology.repartition_sources);
            let is_known = |group: &CopartitionGroup| {
                group.sources.iter().all(|at| place(*at) < sources.len())
                    && group.repartition_sources.iter().all(|at| place(*at) < internal.len())
            };
            if !subtopology.copartition_groups.iter().all(is_known) {
                return invalid(format!(
                    "Subtopology {id} has a copartition group with a topic that it does not read."
                ));
            }
            if internal.iter().any(|topic| topic.partitions < 0) {
                return invalid(format!(
                    "Subtopology {id} has a repartition topic with a negative partition count."
                ));
            }
        }
        Ok(())
    }
}

/// Converts a list index. A negative index becomes `usize::MAX`, which is out of range.
fn place(at: i16) -> usize {
    usize::try_from(at).unwrap_or(usize::MAX)
}
