//! Adds up the latency objectives of all nodes, and explains their misses.

use std::collections::BTreeMap;

use super::figures;
use crate::client::{ClientError, Cluster};
use crate::metrics::DelayCause;
use crate::runtime::{FigureQuery, ObjectiveFigures, ObjectiveStanding, ObjectiveWindow};

/// Fewer misses in a minute are no trend, however few requests there were.
const BURNING_MISSES_MIN: u64 = 3;

#[derive(Debug, Default)]
pub struct ClusterObjectives {
    standings: BTreeMap<(Option<String>, String), ObjectiveStanding>,
    /// The nodes whose background work yields.
    pub yielding: Vec<i32>,
    /// A sentence for each broker that has not answered.
    pub gaps: Vec<String>,
}

impl ClusterObjectives {
    /// # Errors
    ///
    /// Fails if no broker has figures, or the client may not describe the cluster.
    pub fn gather(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let nodes = figures::ask_all(cluster, &FigureQuery::Objectives)?;
        if nodes.answers.is_empty() {
            return Err(ClientError::Invalid(nodes.gaps.join("; ")));
        }
        let mut all = Self { gaps: nodes.gaps, ..Self::default() };
        nodes.answers.into_iter().for_each(|(node, figures)| all.add(node, figures));
        Ok(all)
    }

    pub fn add(&mut self, node: i32, figures: ObjectiveFigures) {
        self.yielding.extend(figures.is_yielding.then_some(node));
        for ObjectiveStanding { topic, objective, share, hour, minute } in figures.objectives {
            let sum = self.standings.entry((topic.clone(), objective.clone()));
            let sum =
                sum.or_insert(ObjectiveStanding { topic, objective, share, ..Default::default() });
            sum.hour.add(&hour);
            sum.minute.add(&minute);
        }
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
        all.sort_by(|one, other| {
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
                "find the slow follower with `millstream top`, and check its disk and its network",
            ),
            Some(DelayCause::Quota) => (
                "because a quota throttled their client",
                "raise the limit with `millstream quotas`, or let the client send less",
            ),
            Some(DelayCause::Core) => (
                "while their core was busy",
                "let producers send larger batches, spread the busiest topic over more partitions, or add cores",
            ),
            Some(DelayCause::Validation) => (
                "while their batches were decompressed or their transaction was verified",
                "let producers use smaller batches or a faster codec, such as lz4",
            ),
            Some(DelayCause::Refusal) => (
                "because the broker could not take them",
                "look for full disks and missing replicas with `millstream cluster doctor`",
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
