//! The queries for a broker's figures, and the JSON documents that answer them. Nodes of different
//! releases read each other's documents, so fields are only ever added, with a default.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::metrics::{Attainment, DelayCause, Histogram};

/// The part of the requests that may miss an objective such as `ack.max<1s`. Without any allowance,
/// there would be no burn rate.
const ALLOWANCE_MIN: f64 = 1e-6;

/// The buckets of a [`Histogram`] that are not empty, each with its index.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SparseHistogram(Vec<(usize, u64)>);

impl From<&Histogram> for SparseHistogram {
    fn from(histogram: &Histogram) -> Self {
        let counts = histogram.counts().iter().copied().enumerate();
        Self(counts.filter(|(_, count)| *count > 0).collect())
    }
}

impl SparseHistogram {
    /// The histogram, without the sum of its durations.
    pub fn histogram(&self) -> Histogram {
        let mut counts = Histogram::default().counts().to_vec();
        for (at, count) in &self.0 {
            if let Some(place) = counts.get_mut(*at) {
                // The counts come from another node, and their sum must not overflow.
                *place = (*count).min(1 << 48);
            }
        }
        Histogram::of(&counts, 0).unwrap_or_default()
    }
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHistory {
    pub points: Vec<HistoryPoint>,
    /// The busy part of each core's time between the last two samples.
    pub core_loads: Vec<f64>,
}

/// The interval that ends at `at_millis`. All nodes end their intervals at the same wall-clock times.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryPoint {
    pub at_millis: i64,
    pub written_bytes_per_second: u64,
    pub sent_bytes_per_second: u64,
    pub acknowledgements: SparseHistogram,
    pub commits: SparseHistogram,
    /// The used part of the fullest disk.
    pub disk_used: Option<f64>,
    /// The sum of the lags, and the longest lag, of the groups that the node coordinates.
    pub lag_records: i64,
    pub lag_seconds: f64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectiveFigures {
    pub objectives: Vec<ObjectiveStanding>,
    /// Set while background work yields to an objective.
    pub is_yielding: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectiveStanding {
    /// `None` for an objective of the broker.
    pub topic: Option<String>,
    pub objective: String,
    /// The part of the requests that must meet the limit.
    pub share: f64,
    pub hour: ObjectiveWindow,
    pub minute: ObjectiveWindow,
}

/// The requests of some time. The maps are by the names of causes.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectiveWindow {
    pub requests: u64,
    pub missed: BTreeMap<String, u64>,
    pub missed_nanos: BTreeMap<String, u64>,
}

impl From<&Attainment> for ObjectiveWindow {
    fn from(attainment: &Attainment) -> Self {
        let named = |counts: &[u64]| {
            let all = DelayCause::ALL.iter().zip(counts).filter(|(_, count)| **count > 0);
            all.map(|(cause, count)| (cause.name().to_owned(), *count)).collect()
        };
        let (missed, missed_nanos) = (named(&attainment.missed), named(&attainment.missed_nanos));
        Self { requests: attainment.requests, missed, missed_nanos }
    }
}

impl ObjectiveWindow {
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        for (sums, more) in
            [(&mut self.missed, &other.missed), (&mut self.missed_nanos, &other.missed_nanos)]
        {
            for (cause, count) in more {
                let sum = sums.entry(cause.clone()).or_default();
                *sum = sum.saturating_add(*count);
            }
        }
    }

    pub fn misses(&self) -> u64 {
        self.missed.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The part of the requests that met the limit; `None` without requests.
    pub fn attainment(&self) -> Option<f64> {
        (self.requests > 0).then(|| 1.0 - self.misses() as f64 / self.requests as f64)
    }

    fn burn_rate(&self, share: f64) -> f64 {
        self.attainment().map_or(0.0, |met| (1.0 - met) / (1.0 - share).max(ALLOWANCE_MIN))
    }
}

impl ObjectiveStanding {
    /// The misses of the last minute, as a multiple of those that the objective allows.
    pub fn burn_rate(&self) -> f64 {
        self.minute.burn_rate(self.share)
    }

    /// The unused part of the misses that the objective allows in the last hour. It is negative if
    /// there were more.
    pub fn budget_left(&self) -> f64 {
        1.0 - self.hour.burn_rate(self.share)
    }
}

/// A topic's partitions on one node. Only leaders count records and rates.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicLoad {
    pub size_bytes: u64,
    pub records: u64,
    /// `None` in the first answer, since a rate needs two.
    pub bytes_per_second: Option<f64>,
    pub records_per_second: Option<f64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicFigures {
    /// The partitions that the node leads.
    pub partitions: Vec<PartitionExtent>,
    pub clients: Vec<ConnectedClient>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionExtent {
    pub partition: i32,
    pub start: i64,
    pub end: i64,
    pub size_bytes: u64,
    /// For a tiered partition: its bytes in the bucket, and for how many seconds its oldest record
    /// that is not uploaded has waited.
    #[serde(default)]
    pub tier: Option<(u64, u64)>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ConnectedClient {
    /// `producer` or `consumer`.
    pub role: String,
    pub user: String,
    pub address: String,
    pub client: String,
    /// The library and its version, if the client has reported them.
    pub software: Option<String>,
    pub connections: u64,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLag {
    pub members: usize,
    /// `None` if the group has no committed offset in a partition whose leader has answered.
    pub records: Option<i64>,
    pub seconds: Option<f64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupFigures {
    /// The lag at each of these Unix milliseconds.
    pub lags: Vec<(i64, GroupLag)>,
    pub rebalances: Vec<RebalanceCause>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RebalanceCause {
    pub at_millis: i64,
    pub member: String,
    pub reason: String,
    pub client_reason: Option<String>,
}
