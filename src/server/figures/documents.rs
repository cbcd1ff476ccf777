//! The queries for a broker's figures, and the JSON documents that answer them. Nodes of different
//! releases read each other's documents, so fields are only ever added, with a default.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Culprit, CulpritCount, DirectoryPath};
use crate::metrics::{Attainment, DelayCause, Histogram};
use crate::types::ColdSort as _;

/// An objective such as `ack.max<1s` allows no miss. Its burn rate refers to this part instead.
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
    /// The node's own log directories. Empty from a release that names no culprits.
    pub log_directories: Vec<DirectoryPath>,
    /// The number of objectives beyond the limit on `objectives`.
    pub omitted: usize,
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
    /// Cumulative since the objective was set, or since the last crash. Empty from earlier releases.
    pub total: ObjectiveWindow,
}

/// The requests of some time, or its delivered records. The maps are by the names of causes.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectiveWindow {
    pub requests: u64,
    pub missed: BTreeMap<String, u64>,
    pub missed_nanos: BTreeMap<String, u64>,
    /// The missed requests by culprit, the most frequent first.
    pub culprits: Vec<CulpritCount>,
}

impl ObjectiveWindow {
    pub(super) fn of(attainment: &Attainment, directories: &[DirectoryPath]) -> Self {
        let named = |counts: &[u64]| {
            let all = DelayCause::ALL.iter().zip(counts).filter(|(_, count)| **count > 0);
            all.map(|(cause, count)| (cause.name().to_owned(), *count)).collect()
        };
        let (missed, missed_nanos) = (named(&attainment.missed), named(&attainment.missed_nanos));
        let mut window =
            Self { requests: attainment.requests, missed, missed_nanos, culprits: Vec::new() };
        let blamed = attainment
            .blamed
            .iter()
            .map(|(blame, count)| (Culprit::new(*blame, directories), *count));
        window.combine_culprits(blamed, u64::saturating_add);
        window
    }

    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    /// The difference between two readings of [`ObjectiveStanding::total`].
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let mut difference = self.clone();
        difference.combine(before, u64::saturating_sub);
        difference
    }

    fn combine_culprits(
        &mut self,
        more: impl Iterator<Item = (Culprit, u64)>,
        combine: fn(u64, u64) -> u64,
    ) {
        for (culprit, count) in more {
            match self.culprits.iter_mut().find(|it| it.culprit.is_same(&culprit)) {
                Some(known) => known.requests = combine(known.requests, count),
                None => self.culprits.push(CulpritCount { culprit, requests: combine(0, count) }),
            }
        }
        self.culprits.retain(|it| it.requests > 0);
        self.culprits.cold_sort_by_key(|it| core::cmp::Reverse(it.requests));
    }

    fn combine(&mut self, other: &Self, combine: fn(u64, u64) -> u64) {
        self.requests = combine(self.requests, other.requests);
        self.combine_culprits(
            other.culprits.iter().map(|it| (it.culprit.clone(), it.requests)),
            combine,
        );
        for (sums, more) in
            [(&mut self.missed, &other.missed), (&mut self.missed_nanos, &other.missed_nanos)]
        {
            for (cause, count) in more {
                let sum = sums.entry(cause.clone()).or_default();
                *sum = combine(*sum, *count);
            }
            sums.retain(|_, sum| *sum > 0);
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
    /// there were more, and -1 after any miss of an objective that allows none.
    pub fn budget_left(&self) -> f64 {
        match self.hour.misses() {
            0 => 1.0,
            _ if self.share >= 1.0 => -1.0,
            misses => {
                1.0 - misses as f64 * self.requests_per_miss() / self.hour.requests.max(1) as f64
            }
        }
    }

    /// Rounded, because 99.9 % is inexact in binary, and must allow one miss in exactly 1,000.
    fn requests_per_miss(&self) -> f64 {
        let exact = 1.0 / (1.0 - self.share);
        if (exact.round() / exact - 1.0).abs() < 1e-7 { exact.round() } else { exact }
    }

    /// The fewest requests that have the objective's percentile.
    pub fn requests_needed(&self) -> u64 {
        if self.share >= 1.0 { 1 } else { self.requests_per_miss().ceil() as u64 }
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
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_mirrored: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicFigures {
    /// The partitions that the node leads.
    pub partitions: Vec<PartitionExtent>,
    pub clients: Vec<ConnectedClient>,
    /// The produce requests of each interval, with its end. `None` from an older release.
    pub latency: Option<Vec<(i64, SparseHistogram)>>,
    /// The mirror that keeps the topic read-only.
    pub mirror: Option<String>,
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
