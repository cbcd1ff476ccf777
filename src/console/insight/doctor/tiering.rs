//! Findings about the bucket of tiered storage, which `cluster health` shows too.

use core::time::Duration;
use std::collections::BTreeMap;

use super::Diagnosis;
use super::Severity::{Problem, Warning};
use crate::client::Cluster;
use crate::client::nodes::{self, MissingEvidence};
use crate::insight::overview::Overview;
use crate::insight::{figures, units};
use crate::runtime::{FailingRequests, FigureQuery, Status, TieringStatus};

/// Fewer failed requests are only a warning.
const FAILURES_PROBLEM_MIN: u64 = 3;
/// Time for the requests themselves, in addition to the configured intervals.
const GRACE_MILLIS: u64 = 60_000;

/// The state of tiered storage on each broker that has it.
#[derive(Debug, Default)]
pub struct ClusterTiering(BTreeMap<i32, TieringStatus>);

impl ClusterTiering {
    /// Asks the running Millstream brokers. Also returns the reason for each that has not answered.
    pub fn gather(cluster: &mut Cluster, overview: &Overview) -> (Self, Vec<MissingEvidence>) {
        let (mut all, mut gaps) = (Self::default(), Vec::new());
        let brokers = overview.status.nodes.iter().filter(|it| it.is_broker);
        nodes::briefly(cluster, |cluster| {
            for node in brokers.filter(|it| it.details.as_ref().is_ok_and(|it| it.is_millstream)) {
                match figures::ask::<Status>(
                    cluster,
                    (node.id, &node.address),
                    &FigureQuery::Status,
                ) {
                    Ok(status) => all.add(node.id, status.and_then(|it| it.tiering)),
                    Err(error) => gaps.push(MissingEvidence::of(
                        &format!("tiered storage of node {}", node.id),
                        &error,
                    )),
                }
            }
        });
        (all, gaps)
    }

    pub(super) fn add(&mut self, node: i32, status: Option<TieringStatus>) {
        self.0.extend(status.map(|status| (node, status)));
    }

    pub fn upload_lag_millis(&self) -> Option<u64> {
        self.0.values().map(|it| it.upload_lag_millis).max()
    }

    pub fn backup_age_millis(&self) -> Option<u64> {
        self.0.values().filter_map(|it| it.backup_age_millis).max()
    }

    /// One line with the worst figures of all brokers; `None` without tiered storage.
    pub fn summary(&self) -> Option<String> {
        let lag = time(self.upload_lag_millis()?);
        let age = self.backup_age_millis().map_or("unknown".to_owned(), time);
        Some(format!("tiered storage: upload lag {lag}, backup age {age}"))
    }

    /// The disagreements between brokers and the bucket, which last until an operator acts.
    pub fn obstacles(&self) -> Vec<Diagnosis> {
        let all = self.0.iter().flat_map(|(node, status)| {
            status.obstacles.iter().map(move |it| format!("tiered storage of node {node}: {it}"))
        });
        let remedy = "see \"Tiered storage\" in the manual before you change the bucket";
        all.map(|finding| Problem.of("bucket", finding, remedy)).collect()
    }

    /// The failures and delays, which end when the bucket works again.
    pub fn findings(&self) -> Vec<Diagnosis> {
        let mut all = Vec::new();
        for (node, status) in &self.0 {
            all.extend(status.failures.iter().map(|it| failure(*node, it)));
            all.extend(late_upload(*node, status));
            all.extend(old_backup(*node, status));
        }
        all
    }
}

fn time(millis: u64) -> String {
    units::duration(Duration::from_millis(millis))
}

fn failure(node: i32, failing: &FailingRequests) -> Diagnosis {
    let (requests, age) = (units::count(failing.requests, "request"), time(failing.age_millis));
    let severity = if failing.requests >= FAILURES_PROBLEM_MIN { Problem } else { Warning };
    severity.of(
        "bucket",
        format!("{requests} of node {node} to the bucket failed in the last {age}: {}", failing.error),
        "check the store, the bucket's policy and the remote.log.storage settings; segments stay on \
         the disk until they are uploaded",
    )
}

/// The time within which a broker's periodic task should have run and ended.
fn task_millis_max(status: &TieringStatus) -> u64 {
    status.task_interval_millis.saturating_mul(3).saturating_add(GRACE_MILLIS)
}

fn late_upload(node: i32, status: &TieringStatus) -> Option<Diagnosis> {
    let (lag, interval) = (status.upload_lag_millis, status.upload_interval_millis);
    let limit = interval.saturating_mul(2).saturating_add(task_millis_max(status));
    let partition = status.lagging_partition.as_ref().filter(|_| lag > limit)?;
    Some(Warning.of(
        "uploads",
        format!("records of {partition} on node {node} have waited {} for their upload", time(lag)),
        "look for \"tiered storage\" in the node's log, for an open transaction, and at \
         remote.log.manager.copy.max.bytes.per.second",
    ))
}

fn old_backup(node: i32, status: &TieringStatus) -> Option<Diagnosis> {
    let age = time(status.backup_age_millis.filter(|age| *age > task_millis_max(status))?);
    Some(Warning.of(
        "backups",
        format!("node {node} has completed no backup of metadata and offsets for {age}"),
        "look for \"tiered storage\" in the node's log; a restore would lose the changes since then",
    ))
}
