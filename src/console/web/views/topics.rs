//! The list of topics, and one topic with its partitions and clients.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::optional_figures;
use crate::client::{Cluster, PartitionInfo, TopicInfo, visibility};
use crate::insight::{figures, positions, timestamp};
use crate::metrics::Histogram;
use crate::runtime::{FigureQuery, TopicFigures, TopicLoad};
use crate::types::ColdSort as _;
use crate::web::document::{Document, exact};
use crate::web::failure::ApiError;

/// The worst state among the partitions.
fn state(partitions: &[PartitionInfo]) -> &'static str {
    if partitions.iter().any(|it| it.leader < 0) {
        "offline"
    } else if partitions.iter().any(|it| it.in_sync_replicas.len() < it.replicas.len()) {
        "under-replicated"
    } else {
        "in sync"
    }
}

pub(super) fn list(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let mut topics = cluster.topics()?;
    topics.cold_sort_by_key(|it| it.is_internal);
    let mut nodes = optional_figures::<BTreeMap<String, TopicLoad>>(cluster, &FigureQuery::Topics);
    nodes.gaps.extend(visibility::topic_gap(cluster)?.map(|gap| gap.to_string()));
    let rows = topics.iter().map(|topic| {
        let loads = || nodes.answers.iter().filter_map(|(_, all)| all.get(&topic.name));
        let rate = |of: fn(&TopicLoad) -> Option<f64>| {
            loads().filter_map(of).reduce(|sum, more| sum + more)
        };
        [
            json!(topic.name),
            state(&topic.partitions).into(),
            topic.partitions.len().into(),
            topic.partitions.iter().map(|it| it.replicas.len()).min().into(),
            loads().map(|it| it.records).reduce(u64::saturating_add).into(),
            loads().map(|it| it.size_bytes).reduce(u64::saturating_add).into(),
            rate(|it| it.records_per_second).into(),
            rate(|it| it.bytes_per_second).into(),
            loads().any(|it| it.is_mirrored).then_some("mirrored").into(),
        ]
    });
    let columns = &[
        "topic",
        "state",
        "partitions",
        "replicas",
        "records",
        "size_bytes",
        "records_per_second",
        "bytes_per_second",
        "mark",
    ];
    Ok(Document::new(json!({ "notes": nodes.gaps, "checked_at": timestamp::now().get() }))
        .with("topics", columns, rows))
}

pub(super) fn one(cluster: &mut Cluster, name: &str) -> Result<Document, ApiError> {
    let topic = cluster.topic(name, false)?;
    let nodes = optional_figures::<TopicFigures>(cluster, &FigureQuery::Topic(name.to_owned()));
    let led = nodes.answers.iter().flat_map(|(_, it)| &it.partitions);
    let tiers = led.clone().filter_map(|it| it.tier);
    let mut extents: BTreeMap<i32, _> =
        led.map(|it| (it.partition, (it.start, it.end, Some(it.size_bytes)))).collect();
    // Kafka's nodes have no figures, and a viewer may lack the permission for them.
    let missing = topic
        .partitions
        .iter()
        .filter(|it| !extents.contains_key(&it.index))
        .map(|it| (name.to_owned(), it.index));
    let asked = positions::extents(cluster, missing, &mut |_, _| ()).unwrap_or_default();
    extents.extend(
        asked.into_iter().map(|((_, index), (start, end))| (index, (start.get(), end.get(), None))),
    );
    let partitions = topic.partitions.iter().map(|it| {
        let extent = extents.get(&it.index);
        [
            it.index.into(),
            state(core::slice::from_ref(it)).into(),
            (it.leader >= 0).then_some(it.leader).into(),
            json!(it.replicas),
            json!(it.in_sync_replicas),
            exact(extent.map(|it| it.0)),
            exact(extent.map(|it| it.1)),
            extent.and_then(|it| it.2).into(),
        ]
    });
    let [records_per_second, bytes_per_second] = rates(cluster, &topic);
    // Without figures, the page derives the rate of records from the growth of this sum.
    let ends = extents.values().fold(0_i64, |sum, it| sum.saturating_add(it.1));
    let facts = json!({
        "notes": nodes.gaps,
        "checked_at": timestamp::now().get(),
        "state": state(&topic.partitions),
        "has_figures": !nodes.answers.is_empty(),
        "mirror": nodes.answers.iter().find_map(|(_, it)| it.mirror.as_ref()),
        "is_internal": topic.is_internal,
        "records_per_second": records_per_second,
        "bytes_per_second": bytes_per_second,
        "end_sum": exact((extents.len() == topic.partitions.len()).then_some(ends)),
        "partition_count": topic.partitions.len(),
        "records": extents.values().fold(0_u64, |sum, it| sum.saturating_add(it.1.abs_diff(it.0))),
        "size_bytes": extents.values().filter_map(|it| it.2).reduce(u64::saturating_add),
        "tiered_bytes": tiers.clone().map(|it| it.0).reduce(u64::saturating_add),
        "upload_lag_seconds": tiers.map(|it| it.1).max(),
    });
    Ok(Document::new(facts)
        .with(
            "partitions",
            &["partition", "state", "leader", "replicas", "in_sync", "start", "end", "size_bytes"],
            partitions,
        )
        .with(
            "clients",
            &["role", "user", "address", "client", "software", "connections"],
            client_rows(&nodes.answers),
        ))
}

fn client_rows(answers: &[(i32, TopicFigures)]) -> impl Iterator<Item = [Value; 6]> {
    let mut connections: BTreeMap<_, u64> = BTreeMap::new();
    for it in answers.iter().flat_map(|(_, it)| &it.clients) {
        let count = connections
            .entry((&it.role, &it.user, &it.address, &it.client, &it.software))
            .or_default();
        *count = count.saturating_add(it.connections);
    }
    connections.into_iter().map(|(it, count)| {
        [json!(it.0), json!(it.1), json!(it.2), json!(it.3), json!(it.4), count.into()]
    })
}

fn leaders(topic: &TopicInfo) -> BTreeSet<i32> {
    topic.partitions.iter().map(|it| it.leader).filter(|node| *node >= 0).collect()
}

/// The records and the bytes written per second; `None` unless every leader has a rate.
fn rates(cluster: &mut Cluster, topic: &TopicInfo) -> [Option<f64>; 2] {
    let nodes = optional_figures::<BTreeMap<String, TopicLoad>>(cluster, &FigureQuery::Topics);
    let load = |node| nodes.answers.iter().find(|it| it.0 == node)?.1.get(&topic.name);
    let sum = |rate: fn(&TopicLoad) -> Option<f64>| {
        leaders(topic).into_iter().try_fold(0.0, |sum, node| Some(sum + rate(load(node)?)?))
    };
    [sum(|it| it.records_per_second), sum(|it| it.bytes_per_second)]
}

/// The latency of the produce requests that have records for the topic.
pub(super) fn latency(cluster: &mut Cluster, name: &str) -> Result<Document, ApiError> {
    let leaders = leaders(&cluster.topic(name, false)?);
    let nodes = figures::ask_all::<TopicFigures>(cluster, &FigureQuery::Topic(name.to_owned()))?;
    let is_timed =
        |node: &i32| nodes.answers.iter().any(|it| it.0 == *node && it.1.latency.is_some());
    let (timed, untimed): (Vec<i32>, Vec<i32>) = leaders.into_iter().partition(is_timed);
    let mut points: BTreeMap<i64, Histogram> = BTreeMap::new();
    for (at, requests) in nodes.answers.iter().flat_map(|(_, it)| it.latency.iter().flatten()) {
        points.entry(*at).or_default().add(&requests.histogram());
    }
    let seconds = |part| -> Value {
        points.values().map(|it| it.quantile(part).map(|nanos| nanos as f64 / 1e9)).collect()
    };
    Ok(Document::new(json!({
        "leaders": timed,
        "untimed_leaders": untimed,
        "requests": points.values().map(Histogram::count).fold(0, u64::saturating_add),
        "times": points.keys().collect::<Vec<_>>(),
        "ack_p50": seconds(0.5),
        "ack_p99": seconds(0.99),
    })))
}
