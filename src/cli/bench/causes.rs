//! Asks the brokers why the requests of a run were slow.
//!
//! Brokers explain only the requests that miss an objective. Temporary topics therefore get one for
//! each limit of the run. It is `ack.p0`, which allows any number of misses: the brokers neither
//! slow their background work for it nor raise an alert.

use std::collections::{BTreeMap, BTreeSet};

use super::topics::Topics;
use crate::client::configs::{self, Resource};
use crate::client::{Cluster, nodes};
use crate::config::OBJECTIVES;
use crate::insight::objectives::ClusterObjectives;
use crate::load::Objective;
use crate::load::report::{BrokerCause, Manifest};
use crate::runtime::CulpritCount;

/// The most objectives that a topic can have.
const LIMITS_MAX: usize = 4;

pub(super) type TopicCause = (String, BrokerCause);

pub(super) struct CauseWatch {
    cluster: Cluster,
    /// The watched topics by the owner of their objectives. `None` stands for the brokers.
    topics: BTreeMap<Option<String>, String>,
    /// The highest count so far. A sum falls while a broker is silent.
    counted: BTreeMap<String, u64>,
    gaps: BTreeSet<String>,
}

impl CauseWatch {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let (topics, counted, gaps) = Default::default();
        Self { cluster: cluster.apart(), topics, counted, gaps }
    }

    pub(super) fn watch<'a>(
        &mut self,
        topics: &Topics,
        objectives: impl Iterator<Item = &'a Objective>,
    ) {
        let limits = BTreeSet::from_iter(objectives.map(|it| (it.limit_ms * 1e3).round() as u64));
        let limits =
            Vec::from_iter(limits.iter().take(LIMITS_MAX).map(|it| format!("ack.p0<{it}us")));
        for name in topics.names.iter().filter(|_| !limits.is_empty()) {
            if let Err(gap) = self.watch_topic(name, topics.is_ours.then(|| limits.join(","))) {
                self.gaps.insert(gap);
            }
        }
    }

    fn watch_topic(&mut self, name: &str, objectives: Option<String>) -> Result<(), String> {
        let resource = Resource::Topic(name.to_owned());
        let settings = configs::describe(&mut self.cluster, &resource).map_err(|it| it.cause())?;
        let setting = settings.iter().find(|it| it.name == OBJECTIVES);
        let setting = setting.ok_or("these brokers do not tell the causes of slow requests")?;
        let has_objectives = setting.value.as_ref().is_some_and(|it| !it.is_empty());
        if !has_objectives {
            let objectives = objectives.ok_or(format!("the topic {name} has no {OBJECTIVES}"))?;
            let change = [(OBJECTIVES.to_owned(), Some(objectives))];
            configs::alter(&mut self.cluster, &resource, &change, false)
                .map_err(|it| it.cause())?;
        }
        let owner = (!has_objectives || setting.is_own(&resource)).then(|| name.to_owned());
        if owner.is_none() {
            self.gaps
                .insert("they are those of the brokers' own objectives, for all topics".to_owned());
        }
        self.topics.entry(owner).or_insert(name.to_owned());
        Ok(())
    }

    /// Returns the causes since the last call.
    pub(super) fn take(&mut self) -> Vec<TopicCause> {
        if self.topics.is_empty() {
            return Vec::new();
        }
        let all = ClusterObjectives::gather(&mut nodes::impatient(&self.cluster));
        let all = all.map_err(|error| self.gaps.insert(error.cause())).unwrap_or_default();
        self.gaps.extend(all.gaps.iter().cloned());
        self.gaps.extend(
            all.outdated.iter().map(|it| format!("the release on node {it} names no culprits")),
        );
        let mut found = Vec::new();
        for standing in all.standings() {
            let objective = standing.objective.parse::<Objective>().ok();
            let Some((topic, objective)) = self.topics.get(&standing.topic).zip(objective) else {
                continue;
            };
            for CulpritCount { culprit, requests } in &standing.total.culprits {
                let (cause, node) = (culprit.cause.clone(), culprit.node);
                let key = format!("{topic} {objective} {cause} {node:?} {}", culprit.directory_id);
                let before = self.counted.entry(key).or_default();
                let requests = requests.saturating_sub(*before);
                *before += requests;
                let log_directory = Some(culprit.log_directory.clone()).filter(|it| !it.is_empty());
                let (limit_ms, text) = (objective.limit_ms, format!("{culprit} ({cause})"));
                let cause = BrokerCause { limit_ms, requests, cause, node, log_directory, text };
                found.extend((requests > 0).then(|| (topic.clone(), cause)));
            }
        }
        found
    }

    /// Notes why causes may be missing.
    pub(super) fn describe(self, manifest: &mut Manifest) {
        if !self.gaps.is_empty() {
            let gaps = Vec::from_iter(self.gaps).join("; ");
            manifest.entry("cluster".to_owned()).or_default().insert("causes".to_owned(), gaps);
        }
    }
}
