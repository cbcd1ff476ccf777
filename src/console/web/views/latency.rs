//! The last hour, latency objectives and slow requests, each added up over the nodes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::client::Cluster;
use crate::insight::objectives::{ClusterObjectives, DelayShare, doubt, is_burning};
use crate::insight::{figures, timestamp};
use crate::metrics::Histogram;
use crate::runtime::{FigureQuery, HistoryPoint, NodeHistory, Status};
use crate::types::ColdSort as _;
use crate::web::document::Document;
use crate::web::failure::ApiError;

pub(super) const SHORT_MINUTES: u32 = 10;

/// The points of all nodes at one time.
#[derive(Default)]
struct ClusterPoint {
    written: f64,
    sent: f64,
    acknowledgements: Histogram,
    commits: Histogram,
    disk_used: Option<f64>,
    lag_records: i64,
    lag_seconds: f64,
}

impl ClusterPoint {
    fn add(&mut self, point: &HistoryPoint) {
        self.written += point.written_bytes_per_second as f64;
        self.sent += point.sent_bytes_per_second as f64;
        self.acknowledgements.add(&point.acknowledgements.histogram());
        self.commits.add(&point.commits.histogram());
        self.disk_used = point.disk_used.into_iter().chain(self.disk_used).reduce(f64::max);
        self.lag_records = self.lag_records.saturating_add(point.lag_records);
        self.lag_seconds = self.lag_seconds.max(point.lag_seconds);
    }
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

pub(super) fn history(
    cluster: &mut Cluster,
    node: Option<i32>,
    minutes: u32,
) -> Result<Document, ApiError> {
    let mut nodes = figures::ask_all::<NodeHistory>(cluster, &FigureQuery::History(minutes))?;
    nodes.answers.retain(|(id, _)| node.is_none_or(|node| node == *id));
    // A young cluster's history fits into the short span, which has more points.
    let is_young = |it: &NodeHistory| {
        let ends = it.points.first().zip(it.points.last());
        ends.is_none_or(|(first, last)| {
            last.at_millis.saturating_sub(first.at_millis) < i64::from(SHORT_MINUTES - 1) * 60_000
        })
    };
    if minutes > SHORT_MINUTES && nodes.answers.iter().all(|(_, it)| is_young(it)) {
        return history(cluster, node, SHORT_MINUTES);
    }
    let histories = || nodes.answers.iter().map(|(_, it)| &it.points);
    // A point that one node lacks so far would look like a drop.
    let end = histories().filter_map(|points| Some(points.last()?.at_millis)).min();
    let mut points: BTreeMap<i64, ClusterPoint> = BTreeMap::new();
    for point in histories().flatten().filter(|it| Some(it.at_millis) <= end) {
        points.entry(point.at_millis).or_default().add(point);
    }
    let series = |of: &dyn Fn(&ClusterPoint) -> Value| points.values().map(of).collect::<Value>();
    let counts = |it: &ClusterPoint| {
        it.acknowledgements
            .counts()
            .iter()
            .enumerate()
            .filter(|it| *it.1 > 0)
            .map(|it| json!(it))
            .collect()
    };
    Ok(Document::new(json!({
        "notes": nodes.gaps,
        "times": points.keys().collect::<Vec<_>>(),
        "written": series(&|it| it.written.into()),
        "sent": series(&|it| it.sent.into()),
        "ack_p50": series(&|it| it.acknowledgements.quantile(0.5).map(seconds).into()),
        "ack_p99": series(&|it| it.acknowledgements.quantile(0.99).map(seconds).into()),
        "commit_p99": series(&|it| it.commits.quantile(0.99).map(seconds).into()),
        "disk_used": series(&|it| it.disk_used.into()),
        "lag_records": series(&|it| it.lag_records.into()),
        "lag_seconds": series(&|it| it.lag_seconds.into()),
        "ack_counts": series(&counts),
        "bucket_bounds": Histogram::default().cumulated().map(|(bound, _)| seconds(bound)).collect::<Value>(),
    })))
}

pub(super) fn objectives(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let all = ClusterObjectives::gather(cluster)?;
    let rows = all.standings().map(|it| {
        let window = if is_burning(it) { &it.minute } else { &it.hour };
        let causes = DelayShare::all(window);
        let state = match it {
            _ if is_burning(it) => "burning",
            _ if it.budget_left() < 0.0 => "missed",
            _ if doubt(it).is_some() || !all.gaps.is_empty() => "not judged",
            _ => "met",
        };
        [
            json!(it.topic),
            json!(it.objective),
            state.into(),
            it.hour.requests.into(),
            it.hour.attainment().into(),
            it.budget_left().into(),
            it.burn_rate().into(),
            causes.iter().map(|it| json!([it.cause, it.time])).collect(),
            window.culprits.first().map(|it| it.culprit.to_string()).into(),
        ]
    });
    let facts = json!({ "notes": all.gaps, "yielding": all.yielding, "checked_at": timestamp::now().get() });
    let columns = &[
        "topic",
        "objective",
        "state",
        "requests",
        "attainment",
        "budget_left",
        "burn_rate",
        "causes",
        "culprit",
    ];
    Ok(Document::new(facts).with("objectives", columns, rows))
}

pub(super) fn slow_requests(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let mut nodes = figures::ask_all::<Status>(cluster, &FigureQuery::Status)?;
    Status::locate_culprits(nodes.answers.iter_mut().map(|it| &mut it.1));
    let mut slow: Vec<_> = nodes
        .answers
        .iter()
        .flat_map(|(node, it)| it.slow.iter().map(move |it| (*node, it)))
        .collect();
    slow.cold_sort_by_key(|(_, it)| core::cmp::Reverse(it.own_nanos()));
    let rows = slow.into_iter().map(|(node, it)| {
        let name = |stage| {
            if stage == "commit" && it.during_checkpoint {
                "checkpoint"
            } else {
                it.stage_label(stage)
            }
        };
        let stages = it.own_stages().map(|(stage, nanos)| {
            json!([name(stage), nanos as f64 / it.own_nanos().max(1) as f64])
        });
        [
            it.at_millis.into(),
            node.into(),
            json!(it.api),
            seconds(it.own_nanos()).into(),
            stages.collect(),
            json!(it.client),
            it.bytes.into(),
            it.culprit.as_ref().map(ToString::to_string).into(),
        ]
    });
    Ok(Document::default().with(
        "slow",
        &["at", "node", "api", "total_seconds", "stages", "client", "size_bytes", "culprit"],
        rows,
    ))
}
