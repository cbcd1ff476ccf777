//! Adds up the latency objectives of all nodes, and explains their misses.

use std::collections::BTreeMap;

use super::{figures, units};
use crate::client::{ClientError, Cluster, nodes};
use crate::metrics::DelayCause;
use crate::runtime::{
    DirectoryPath, FigureQuery, ObjectiveFigures, ObjectiveStanding, ObjectiveWindow,
};
use crate::types::ColdSort as _;

/// Fewer misses in a minute are no trend, however few requests there were.
const BURNING_MISSES_MIN: u64 = 3;

#[derive(Debug, Default)]
pub struct ClusterObjectives {
    standings: BTreeMap<(Option<String>, String), ObjectiveStanding>,
    /// The nodes whose background work yields.
    pub yielding: Vec<i32>,
    /// A sentence for each broker that has not answered, or only in part.
    pub gaps: Vec<String>,
    /// The brokers that have not answered.
    pub left_out: Vec<i32>,
    /// The brokers of earlier releases, whose clocks start only when they read a request.
    pub outdated: Vec<i32>,
    directories: Vec<DirectoryPath>,
}

impl ClusterObjectives {
    /// # Errors
    ///
    /// Fails if no broker has figures, or the client may not describe the cluster.
    pub fn gather(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let all = Self::gather_available(cluster)?;
        if all.directories.is_empty() && all.outdated.is_empty() {
            return Err(ClientError::Invalid(all.gaps.join("; ")));
        }
        Ok(all)
    }

    /// Like [`Self::gather`], but succeeds even if all brokers are left out.
    ///
    /// # Errors
    ///
    /// Fails if no broker responds, or the client may not describe the cluster.
    pub fn gather_available(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let mut silent = nodes::registered(cluster)?;
        let nodes = figures::ask_all(cluster, &FigureQuery::Objectives)?;
        let mut all = Self { gaps: nodes.gaps, ..Self::default() };
        for (node, figures) in nodes.answers {
            silent.remove(&node);
            all.add(node, figures);
        }
        // A broker that stands still is soon fenced, and takes its misses with it.
        for node in silent.keys() {
            let name = format!("node {node} ");
            if !all.gaps.iter().any(|gap| gap.starts_with(&name)) {
                all.gaps.push(name + "is left out: it is fenced");
            }
        }
        all.left_out = silent.into_keys().collect();
        Ok(all)
    }

    pub fn add(&mut self, node: i32, figures: ObjectiveFigures) {
        self.yielding.extend(figures.is_yielding.then_some(node));
        self.outdated.extend(figures.log_directories.is_empty().then_some(node));
        if figures.omitted > 0 {
            let omitted = units::count(figures.omitted as u64, "objective");
            self.gaps.push(format!("node {node} has {omitted} more than it can report"));
        }
        for ObjectiveStanding { topic, objective, share, hour, minute, total } in figures.objectives
        {
            let sum = self.standings.entry((topic.clone(), objective.clone()));
            let sum =
                sum.or_insert(ObjectiveStanding { topic, objective, share, ..Default::default() });
            sum.hour.add(&hour);
            sum.minute.add(&minute);
            sum.total.add(&total);
        }
        self.directories.extend(figures.log_directories);
        let windows = self
            .standings
            .values_mut()
            .flat_map(|it| [&mut it.hour, &mut it.minute, &mut it.total]);
        windows.flat_map(|it| &mut it.culprits).for_each(|it| it.culprit.locate(&self.directories));
    }

    /// The brokers' objectives first, then those of topics by name.
    pub fn standings(&self) -> impl Iterator<Item = &ObjectiveStanding> {
        self.standings.values()
    }
}

/// Whether the last minute had more misses than the objective allows.
pub fn is_burning(standing: &ObjectiveStanding) -> bool {
    standing.burn_rate() > 1.0 && standing.minute.misses() >= BURNING_MISSES_MIN
}

/// The noun for the things that an objective counts.
pub fn unit(standing: &ObjectiveStanding) -> &'static str {
    if standing.objective.starts_with("delivery.") { "record" } else { "request" }
}

/// The reason why an objective that has not failed cannot pass either.
pub fn doubt(standing: &ObjectiveStanding) -> Option<String> {
    let (count, needed) = (standing.hour.requests, standing.requests_needed());
    (count < needed && standing.budget_left() >= 0.0).then(|| {
        let (objective, count) = (&standing.objective, units::count(count, unit(standing)));
        format!(
            "{objective} of {} has {count} in the last hour, and needs {needed}",
            subject(standing)
        )
    })
}

pub fn subject(standing: &ObjectiveStanding) -> String {
    standing.topic.as_ref().map_or("the brokers".to_owned(), |topic| format!("topic {topic}"))
}

/// One cause's part in the missed requests.
#[derive(Clone, PartialEq, Debug)]
pub struct DelayShare {
    pub cause: String,
    /// The misses that had no greater cause.
    pub requests: u64,
    /// The cause's part of the time of all missed requests.
    pub time: f64,
}

impl DelayShare {
    /// The causes, the most frequent first.
    pub fn all(window: &ObjectiveWindow) -> Vec<Self> {
        let total: f64 = window.missed_nanos.values().map(|nanos| *nanos as f64).sum();
        let only_counted =
            window.missed.keys().filter(|cause| !window.missed_nanos.contains_key(*cause));
        let shares = window.missed_nanos.keys().chain(only_counted).map(|cause| Self {
            cause: cause.clone(),
            requests: window.missed.get(cause).copied().unwrap_or(0),
            time: window
                .missed_nanos
                .get(cause)
                .map_or(0.0, |nanos| *nanos as f64 / total.max(1.0)),
        });
        let mut all: Vec<Self> = shares.collect();
        all.cold_sort_by(|one, other| {
            other.requests.cmp(&one.requests).then(other.time.total_cmp(&one.time))
        });
        all
    }

    fn words(&self) -> (&'static str, &'static str) {
        match DelayCause::ALL.into_iter().find(|it| it.name() == self.cause) {
            Some(DelayCause::Disk) => (
                "while they waited for the disk",
                "measure the disk with `millstream check`, and look for other programs that write to it",
            ),
            Some(DelayCause::Checkpoint) => (
                "while a checkpoint used the disk",
                "write less to this node, or give it a faster disk",
            ),
            Some(DelayCause::Replication) => (
                "while they waited for followers",
                "check the slow follower's disk, its load and its network",
            ),
            Some(DelayCause::Quota) => (
                "because a quota throttled their client",
                "raise the limit with `millstream quotas`, or let the client send less",
            ),
            Some(DelayCause::Core) => (
                "while their core was busy or stood still",
                "look for pauses and CPU limits of the process; under load, use larger batches, more partitions or more cores",
            ),
            Some(DelayCause::Validation) => (
                "while their batches were decompressed or their transaction was verified",
                "let producers use smaller batches or a faster codec, such as lz4",
            ),
            Some(DelayCause::Refusal) => (
                "because the broker could not take them",
                "look for full disks and missing replicas with `millstream cluster doctor`",
            ),
            Some(DelayCause::Consumer) => (
                "because their consumer had not asked for them, or had asked to wait",
                "find lagging consumers with `millstream groups list`; check fetch.min.bytes and long transactions",
            ),
            None => {
                ("for a cause that this release does not know", "ask with the brokers' release")
            }
        }
    }

    /// Continues "the requests were late".
    pub fn explanation(&self) -> &'static str {
        self.words().0
    }

    pub fn remedy(&self) -> &'static str {
        self.words().1
    }
}
