//! The JSON document that the admin port serves at `/status`, for `millstream top`, `slowlog` and
//! `groups`.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::clock;
use super::figures::{Culprit, DirectoryPath, Shortfalls};
use super::observer::CoreReport;
use crate::metrics::{self, Histogram, Metrics, SlowRequest, Times};
use crate::protocol::ApiKey;
use crate::security::Security;
use crate::shard::DeviceReport;

/// Snapshot of a broker's metrics. Counters are cumulative since startup.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The broker's version.
    pub version: String,
    /// Time of the snapshot on the broker's monotonic clock.
    pub at_nanos: u64,
    pub cores: Vec<CoreStatus>,
    /// Request metrics by API.
    pub apis: Vec<ApiStatus>,
    /// Commit durations of the write-ahead logs.
    pub wal_commits: Durations,
    /// The slowest requests of the last minutes, by API, the slowest first.
    pub slow: Vec<SlowStatus>,
    /// The node's role in its cluster; `None` for a standalone broker.
    #[serde(default)]
    pub cluster: Option<MemberStatus>,
    /// The share partitions that this node leads and has loaded.
    #[serde(default)]
    pub share_partitions: Vec<SharePartitionStatus>,
    #[serde(default)]
    pub cluster_id: Option<String>,
    #[serde(default)]
    pub certificates: Vec<CertificateStatus>,
    /// Left out if tiered storage is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiering: Option<TieringStatus>,
    /// The paths of the log directories whose disks are slow or hung.
    #[serde(default)]
    pub slow_directories: BTreeSet<String>,
    #[serde(default)]
    pub pausing_directories: BTreeSet<String>,
    #[serde(default)]
    pub log_directories: Vec<DirectoryPath>,
    #[serde(default)]
    pub delayed: Vec<DelayedRequests>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub has_mirrors: bool,
    #[serde(default)]
    pub shortfalls: Shortfalls,
}

/// The produce requests that took 10 ms or more because of one culprit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DelayedRequests {
    pub culprit: Culprit,
    pub requests: u64,
    /// The time of those requests. It wraps around.
    pub sum_nanos: u64,
}

impl DelayedRequests {
    fn all(reports: &[Arc<CoreReport>], directories: &[DirectoryPath]) -> Vec<Self> {
        let mut sums = BTreeMap::<_, (u64, u64)>::new();
        for (blame, (requests, nanos)) in reports.iter().flat_map(|it| &it.shard.delayed) {
            let sum = sums.entry(Culprit::new(*blame, directories)).or_default();
            *sum = (sum.0 + requests, sum.1.wrapping_add(*nanos));
        }
        sums.into_iter()
            .map(|(culprit, (requests, sum_nanos))| Self { culprit, requests, sum_nanos })
            .collect()
    }
}

fn log_directories(CoreReport { shard, .. }: &CoreReport) -> Vec<DirectoryPath> {
    shard
        .devices
        .iter()
        .map(|it| DirectoryPath::new(shard.node, it.directory_id, &it.log_directory))
        .collect()
}

fn paths_of(reports: &[Arc<CoreReport>], holds: fn(&DeviceReport) -> bool) -> BTreeSet<String> {
    let devices = reports.iter().flat_map(|report| &report.shard.devices);
    devices.filter(|it| holds(it)).map(|it| it.log_directory.to_string()).collect()
}

/// How well a broker's bucket keeps up.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TieringStatus {
    /// The disagreements with the bucket that need an operator, at most one for each core.
    pub obstacles: BTreeSet<String>,
    pub failures: Vec<FailingRequests>,
    /// How long the oldest record that is not uploaded has waited.
    pub upload_lag_millis: u64,
    /// The partition of that record, as `TOPIC-INDEX`.
    pub lagging_partition: Option<String>,
    /// The time since the last complete backup, or before that, since this run's first attempt.
    /// `None` if the broker has nothing to back up.
    pub backup_age_millis: Option<u64>,
    /// `remote.log.upload.interval.max.ms`.
    pub upload_interval_millis: u64,
    /// `remote.log.manager.task.interval.ms`.
    pub task_interval_millis: u64,
}

/// Requests to the bucket that have failed with one error, and have not succeeded since.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailingRequests {
    pub error: String,
    pub requests: u64,
    /// The time since the first of them.
    pub age_millis: u64,
}

impl TieringStatus {
    fn of(reports: &[Arc<CoreReport>]) -> Option<Self> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let shards = || reports.iter().filter_map(|report| report.shard.tiering.as_ref());
        let settings = &shards().next()?.settings;
        let lag = shards().filter_map(|it| it.upload_lag.as_ref()).max_by_key(|(lag, _)| *lag);
        let failures = reports.first()?.bucket_failures.iter().map(|it| FailingRequests {
            error: it.error.clone(),
            requests: it.requests,
            age_millis: millis(it.since.elapsed()),
        });
        Some(Self {
            obstacles: shards().filter_map(|it| it.obstacle.clone()).collect(),
            failures: failures.collect(),
            upload_lag_millis: lag.map_or(0, |(lag, _)| millis(*lag)),
            lagging_partition: lag.map(|(_, (topic, index))| format!("{}-{index}", topic.name)),
            backup_age_millis: shards().filter_map(|it| it.backup_age).max().map(millis),
            upload_interval_millis: millis(settings.roll_after),
            task_interval_millis: millis(settings.interval),
        })
    }
}

/// The certificate of a listener or of the admin port.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CertificateStatus {
    pub listener: String,
    /// In Unix milliseconds.
    pub expires_millis: i64,
}

/// The figures of a share group's partition that only its leader has.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SharePartitionStatus {
    pub group: String,
    pub topic_id: String,
    pub partition: i32,
    /// The first offset whose delivery has not ended.
    pub start_offset: i64,
    /// Records that members hold.
    pub in_flight: u64,
    /// Deliveries after a record's first, since the share partition was loaded.
    pub redelivered: u64,
}

impl SharePartitionStatus {
    fn all(reports: &[Arc<CoreReport>]) -> Vec<Self> {
        let partitions = reports.iter().flat_map(|report| &report.shard.shares.partitions);
        let statuses = partitions.map(|it| Self {
            group: it.group.to_string(),
            topic_id: it.name.0.id.to_string(),
            partition: it.name.1.get(),
            start_offset: it.start_offset.get(),
            in_flight: it.in_flight,
            redelivered: it.redelivered,
        });
        statuses.collect()
    }
}

/// A node's role in its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberStatus {
    pub node: i32,
    pub controller: Option<i32>,
    pub quorum_epoch: i32,
    /// Partitions that this node leads.
    pub leaders: u64,
    pub followers: u64,
    /// Under-replicated partitions that this node leads.
    pub under_replicated: u64,
    pub under_min_in_sync: u64,
    /// Partitions without a leader in the whole cluster.
    pub offline_partitions: usize,
}

impl MemberStatus {
    fn of(reports: &[Arc<CoreReport>]) -> Option<Self> {
        let first = &reports.first()?.shard;
        let cluster = first.cluster.as_ref()?;
        let shards = || reports.iter().map(|report| &report.shard.replication);
        Some(Self {
            node: first.node.get(),
            controller: cluster.controller.map(|node| node.get()),
            quorum_epoch: cluster.epoch,
            leaders: shards().map(|it| it.leaders).sum(),
            followers: shards().map(|it| it.followers).sum(),
            under_replicated: shards().map(|it| it.under_replicated).sum(),
            under_min_in_sync: shards().map(|it| it.under_min_in_sync).sum(),
            offline_partitions: cluster.offline_partitions,
        })
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CoreStatus {
    /// Durations of event loop turns, excluding sleep. Their sum is the core's busy time.
    pub turns: Durations,
    /// Open connections.
    pub connections: usize,
    /// Partitions that the core owns.
    pub partitions: usize,
    /// Bytes from clients.
    pub received_bytes: u64,
    /// Bytes to clients.
    pub sent_bytes: u64,
    /// Requests that wait for a commit, for data or for other cores.
    pub waiting_requests: usize,
    /// Appends and connections that are held back until the store has room for more records.
    pub waiting_for_room: usize,
    /// Bytes of memory that hold the partitions' newest records.
    pub tail_bytes: usize,
    /// For how long producers have been waiting for memory; zero below a second.
    #[serde(default)]
    pub memory_wait_millis: u64,
}

/// The requests of one API.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ApiStatus {
    pub api: String,
    /// Time from a request's arrival until its response was ready.
    pub total: Durations,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SlowStatus {
    pub api: String,
    /// When the response was ready, in Unix milliseconds.
    pub at_millis: i64,
    /// The client id.
    pub client: String,
    pub address: String,
    /// Size of the request.
    pub bytes: usize,
    /// Number of partitions in the request, or 0 if its API does not count them.
    pub partitions: usize,
    /// Nanoseconds spent in each of [`Times::STAGES`] after `socket`. Earlier releases need this length.
    pub stage_nanos: [u64; 6],
    #[serde(default)]
    pub socket_nanos: u64,
    /// Set if the stage `answer` was a wait for followers.
    #[serde(default)]
    pub awaits_followers: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub culprit: Option<Culprit>,
    /// Set if the request mostly waited for a store that was running a checkpoint.
    #[serde(default)]
    pub during_checkpoint: bool,
    /// Number of slow requests, including this one, that were delayed by the same disk stall and
    /// are merged into this entry.
    #[serde(default = "one")]
    pub requests: u64,
}

impl SlowStatus {
    /// The nanoseconds of each stage but the one in which the broker waits at the client's request, as
    /// in a fetch that waits for new data.
    pub fn own_stages(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let nanos = [self.socket_nanos].into_iter().chain(self.stage_nanos);
        Times::STAGES.into_iter().zip(nanos).filter(|(stage, _)| *stage != "wait")
    }

    /// The name under which a stage is shown.
    pub fn stage_label<'a>(&self, stage: &'a str) -> &'a str {
        if stage == "answer" && self.awaits_followers { "replication" } else { stage }
    }

    /// The request's duration without the time that the client asked to wait.
    pub fn own_nanos(&self) -> u64 {
        self.own_stages().fold(0, |sum, (_, nanos)| sum.saturating_add(nanos))
    }
}

/// Default of `requests` for brokers that do not send that field.
fn one() -> u64 {
    1
}

/// The serialized form of a [`Histogram`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Durations {
    counts: Vec<u64>,
    sum_nanos: u64,
}

impl From<&Histogram> for Durations {
    fn from(histogram: &Histogram) -> Self {
        Self { counts: histogram.counts().to_vec(), sum_nanos: histogram.sum_nanos() }
    }
}

impl Durations {
    /// The histogram, or an empty one if the broker uses different buckets.
    pub fn histogram(&self) -> Histogram {
        Histogram::of(&self.counts, self.sum_nanos).unwrap_or_default()
    }
}

impl Status {
    pub(super) fn of(reports: &[Arc<CoreReport>], security: &Security) -> Self {
        let (mut sum, mut commits) = (Metrics::default(), Histogram::default());
        for report in reports {
            sum.add(&report.shard.metrics);
            commits.add(&report.shard.wal_commit_time);
        }
        // One disk stall delays requests on every core, so merge those requests into one entry.
        let mut slow: BTreeMap<i16, Vec<SlowRequest>> = BTreeMap::new();
        for request in reports.iter().flat_map(|report| &report.shard.slow) {
            metrics::add_by_stall(slow.entry(request.api).or_default(), request.clone());
        }
        let log_directories = reports.first().map(|it| log_directories(it)).unwrap_or_default();
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster: MemberStatus::of(reports),
            share_partitions: SharePartitionStatus::all(reports),
            cluster_id: reports.first().map(|report| report.shard.cluster_id.clone()),
            certificates: security
                .expiries()
                .map(|(listener, expires)| CertificateStatus {
                    listener: listener.to_owned(),
                    expires_millis: expires.get(),
                })
                .collect(),
            tiering: TieringStatus::of(reports),
            has_mirrors: reports.iter().any(|it| it.shard.has_mirrors),
            slow_directories: paths_of(reports, |it| it.is_slow),
            pausing_directories: paths_of(reports, |it| it.is_pausing),
            shortfalls: Shortfalls::published(),
            at_nanos: clock::instant().get(),
            cores: reports.iter().map(|report| CoreStatus::of(report)).collect(),
            apis: sum
                .apis()
                .map(|(key, api)| ApiStatus { api: name_of(key), total: (&api.total).into() })
                .collect(),
            wal_commits: (&commits).into(),
            slow: slow
                .into_values()
                .flatten()
                .map(|slow| SlowStatus {
                    api: name_of(slow.api),
                    at_millis: slow.at.get(),
                    client: slow.client.to_string(),
                    address: slow.address.to_string(),
                    bytes: slow.bytes,
                    partitions: slow.partitions,
                    stage_nanos: core::array::from_fn(|at| slow.times.stages()[at + 1]),
                    socket_nanos: slow.times.socket,
                    awaits_followers: slow.awaits_followers,
                    culprit: slow.blame.map(|it| Culprit::new(it, &log_directories)),
                    during_checkpoint: slow.during_checkpoint,
                    requests: slow.requests,
                })
                .collect(),
            delayed: DelayedRequests::all(reports, &log_directories),
            log_directories,
        }
    }

    /// Gives the culprits of each status the paths that the other nodes have reported.
    pub fn locate_culprits<'a>(nodes: impl IntoIterator<Item = &'a mut Self>) {
        let nodes = Vec::from_iter(nodes);
        let known = Vec::from_iter(nodes.iter().flat_map(|it| it.log_directories.clone()));
        for status in nodes {
            status.slow.iter_mut().flat_map(|it| &mut it.culprit).for_each(|it| it.locate(&known));
            status.delayed.iter_mut().for_each(|it| it.culprit.locate(&known));
        }
    }

    pub(super) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and texts")
    }
}

impl CoreStatus {
    fn of(report: &CoreReport) -> Self {
        let shard = &report.shard;
        Self {
            turns: (&report.turns).into(),
            connections: shard.connections,
            partitions: shard.partition_count,
            received_bytes: shard.metrics.received_bytes,
            sent_bytes: shard.metrics.sent_bytes,
            waiting_requests: shard.waiting_requests,
            waiting_for_room: shard.waiting_for_room,
            tail_bytes: shard.memory.tails,
            memory_wait_millis: shard.memory_wait.as_millis() as u64,
        }
    }
}

fn name_of(key: i16) -> String {
    ApiKey::from_key(key).map_or_else(|| key.to_string(), |api| api.to_string())
}
