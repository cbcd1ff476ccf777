//! What a Kafka Streams application consists of, as far as the broker has to know: its threads bring it
//! when they join.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::coordinator::group::{GroupError, Refused};
use crate::types::CollectTree as _;

/// Parts of one application: the numbers of partitions of one may follow from those of another, so
/// time goes with the square.
const SUBTOPOLOGIES_MAX: usize = 1000;
/// Times that an application names a topic. Each heartbeat after a change of the cluster looks at all.
const TOPICS_MAX: usize = 10_000;

/// An application.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    /// Counts its versions.
    pub epoch: i32,
    /// Parts that only have topics in common, by their ids.
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

/// A part of an application.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subtopology {
    /// The topics that it reads, except for those that the application makes.
    pub sources: Vec<String>,
    /// Patterns of others.
    pub source_expressions: Vec<String>,
    /// The topics that hold its state.
    pub changelogs: Vec<InternalTopic>,
    /// The topics of the application that it writes to.
    pub repartition_sinks: Vec<String>,
    /// Those that it reads.
    pub repartition_sources: Vec<InternalTopic>,
    /// Topics of which a task needs the same partitions.
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A topic that an application needs for itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InternalTopic {
    pub name: String,
    /// How many partitions it has; 0 where that follows from others.
    pub partitions: i32,
    /// How many replicas; 0 for the default.
    pub replication_factor: i16,
    pub settings: Vec<(String, String)>,
}

/// Topics by their places in the lists of their subtopology.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopartitionGroup {
    /// In `sources`.
    pub sources: Vec<i16>,
    /// In `source_expressions`.
    pub source_expressions: Vec<i16>,
    /// In `repartition_sources`.
    pub repartition_sources: Vec<i16>,
}

impl Subtopology {
    /// The topics that it reads.
    pub(super) fn read(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    /// How often it names a topic.
    fn topics_named(&self) -> usize {
        let groups = self.copartition_groups.iter();
        let copartitioned = groups.map(|it| 1 + it.sources.len() + it.repartition_sources.len());
        let written = self.changelogs.len() + self.repartition_sinks.len();
        self.read().count() + written + copartitioned.sum::<usize>()
    }

    /// The topics that the application needs for itself.
    pub(super) fn internal(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }

    /// The topics of a group. A broken record may name places that are not there.
    pub(super) fn copartitioned(&self, group: &CopartitionGroup) -> BTreeSet<&String> {
        let sources = group.sources.iter().filter_map(|at| self.sources.get(place(*at)));
        let internal = group.repartition_sources.iter();
        let internal = internal.filter_map(|at| self.repartition_sources.get(place(*at)));
        sources.chain(internal.map(|topic| &topic.name)).collect_tree()
    }
}

impl Topology {
    pub(super) fn topics(&self) -> BTreeSet<&String> {
        let all = self.subtopologies.values().flat_map(|subtopology| {
            subtopology.read().chain(subtopology.changelogs.iter().map(|topic| &topic.name))
        });
        all.collect_tree()
    }

    /// Which subtopology reads each topic.
    pub(super) fn readers(&self) -> BTreeMap<String, Arc<str>> {
        let all = self.subtopologies.iter().flat_map(|(id, subtopology)| {
            subtopology.read().map(|topic| (topic.clone(), Arc::clone(id)))
        });
        all.collect_tree()
    }

    /// Looks at what needs no topics.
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

/// A place in a list; one behind all if it is negative.
fn place(at: i16) -> usize {
    usize::try_from(at).unwrap_or(usize::MAX)
}
