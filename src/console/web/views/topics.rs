//! The list of topics, and one topic with its partitions and clients.

use std::collections::BTreeMap;

use serde_json::json;

use super::optional_figures;
use crate::client::{Cluster, PartitionInfo, visibility};
use crate::insight::{positions, timestamp};
use crate::runtime::{FigureQuery, TopicFigures, TopicLoad};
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
    topics.sort_by_key(|it| it.is_internal);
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
    let mut connections: BTreeMap<_, u64> = BTreeMap::new();
    for it in nodes.answers.iter().flat_map(|(_, it)| &it.clients) {
        let count = connections
            .entry((&it.role, &it.user, &it.address, &it.client, &it.software))
            .or_default();
        *count = count.saturating_add(it.connections);
    }
    let clients = connections.into_iter().map(|(it, count)| {
        [json!(it.0), json!(it.1), json!(it.2), json!(it.3), json!(it.4), count.into()]
    });
    let facts = json!({
        "notes": nodes.gaps,
        "checked_at": timestamp::now().get(),
        "state": state(&topic.partitions),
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
            clients,
        ))
}
