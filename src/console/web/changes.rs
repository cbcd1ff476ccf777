//! The changes that the console makes with `console.changes.enable`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::document::exact;
use super::failure::ApiError;
use super::parse;
use super::records::resolve;
use super::viewer::Viewer;
use crate::client::admin::{self, NewTopic};
use crate::client::configs::{self, Resource};
use crate::client::reassignments::{self, ReplicaMove};
use crate::client::{
    Acks, Cluster, OutgoingRecord, Producer, ProducerOptions, groups, share_groups,
};
use crate::insight::place::Place;
use crate::insight::{timestamp, units};
use crate::protocol::ErrorCode;
use crate::record::{Codec, Compression, Header};

/// Limit on the partitions that the plan of an offset reset lists.
const PLAN_ROWS_MAX: usize = 200;

#[derive(Deserialize)]
struct TopicCreation {
    topic: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
}

#[derive(Deserialize)]
struct SettingChange {
    topic: Option<String>,
    /// Without a topic and a node, the setting is for all brokers.
    node: Option<i32>,
    name: String,
    /// `None` restores the default.
    value: Option<String>,
}

#[derive(Deserialize)]
struct NewRecord {
    topic: String,
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, String)>,
}

#[derive(Deserialize)]
struct OffsetReset {
    group: String,
    topic: String,
    to: String,
    /// Without it, only the plan is returned.
    #[serde(default)]
    execute: bool,
}

#[derive(Deserialize)]
struct PartitionMove {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
}

pub(super) fn make(viewer: &Viewer, path: &str, body: &[u8]) -> Result<Value, ApiError> {
    let outcome = viewer.ask(|cluster| match path {
        "create-topic" => create_topic(cluster, &parse(body)?),
        "change-setting" => change_setting(cluster, parse(body)?),
        "produce" => produce(cluster, &parse(body)?),
        "reset-offsets" => reset_offsets(cluster, &parse(body)?),
        "move-partition" => move_partition(cluster, parse(body)?),
        _ => Err(ApiError::not_found("there is no such change")),
    });
    viewer.forget_documents();
    outcome
}

fn create_topic(cluster: &mut Cluster, it: &TopicCreation) -> Result<Value, ApiError> {
    let topic = NewTopic {
        name: &it.topic,
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        settings: &[],
    };
    admin::create_topic(cluster, &topic)?;
    Ok(json!({ "done": format!("created topic {}", it.topic) }))
}

fn change_setting(
    cluster: &mut Cluster,
    SettingChange { topic, node, name, value }: SettingChange,
) -> Result<Value, ApiError> {
    let resource =
        topic.map(Resource::Topic).or(node.map(Resource::Broker)).unwrap_or(Resource::Brokers);
    let value = value
        .map(|value| units::with_units_resolved(&name, &value))
        .transpose()
        .map_err(ApiError::invalid)?;
    let done = format!("{} {name} of {resource}", if value.is_some() { "set" } else { "removed" });
    configs::alter(cluster, &resource, &[(name, value)], false)?;
    Ok(json!({ "done": done }))
}

fn produce(cluster: &mut Cluster, it: &NewRecord) -> Result<Value, ApiError> {
    // The producer would create a missing topic.
    let count = cluster.topic(&it.topic, false)?.partitions.len();
    if let Some(index) =
        it.partition.filter(|index| !usize::try_from(*index).is_ok_and(|index| index < count))
    {
        return Err(ApiError::invalid(format!("{} has no partition {index}", it.topic)));
    }
    let timestamp = timestamp::now();
    let options = ProducerOptions {
        acks: Acks::All,
        compression: Compression::new(Codec::None),
        timeout: cluster.timeout(),
        batch_bytes: 16 << 10,
        partition: it.partition,
        seed: timestamp.get().unsigned_abs(),
    };
    let mut producer = Producer::new(cluster.apart(), &it.topic, options)?;
    let headers: Vec<Header<'_>> = it
        .headers
        .iter()
        .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) })
        .collect();
    let [key, value] = [&it.key, &it.value].map(|text| text.as_deref().map(str::as_bytes));
    producer.append(&OutgoingRecord { key, value, headers: &headers, timestamp })?;
    producer.finish()?;
    Ok(json!({ "done": format!("wrote a record to {}", it.topic) }))
}

fn reset_offsets(cluster: &mut Cluster, it: &OffsetReset) -> Result<Value, ApiError> {
    let (id, place) = (&it.group, it.to.trim().parse::<Place>().map_err(ApiError::invalid)?);
    let group = groups::describe(cluster, id)?;
    if !group.is_at_rest() {
        return Err(ApiError::invalid(format!(
            "group {id} is {}: stop its consumers first",
            group.state
        )));
    }
    let mut topic = cluster.topic(&it.topic, false)?;
    let indexes: Vec<i32> = topic.partitions.iter().map(|info| info.index).collect();
    let spans = resolve(cluster, &mut topic, &indexes, place)?;
    if let Place::Offset(offset) = place
        && spans.iter().all(|span| span.end.is_some_and(|end| offset > end))
    {
        return Err(ApiError::invalid(format!(
            "offset {offset} is beyond the end of every partition; for the end, write end"
        )));
    }
    let after: BTreeMap<_, _> =
        spans.iter().map(|span| ((it.topic.clone(), span.partition), span.position)).collect();
    if it.execute {
        match group.is_share {
            true => share_groups::set_starts(cluster, id, &after)?,
            false => groups::commit(cluster, id, None, &after)?,
        }
        return Ok(
            json!({ "done": format!("moved group {id} in {}", units::count(after.len() as u64, "partition")) }),
        );
    }
    let before = match group.is_share {
        true => share_groups::progress(cluster, id)?
            .into_iter()
            .filter_map(|(name, it)| Some((name, it.start?)))
            .collect(),
        false => groups::committed(cluster, id)?,
    };
    let rows = after.iter().take(PLAN_ROWS_MAX).map(|(name, new)| {
        json!({ "partition": name.1, "committed": exact(before.get(name).map(|it| it.get())), "new": exact(new.get()) })
    });
    Ok(json!({ "partitions": after.len(), "plan": rows.collect::<Vec<_>>() }))
}

fn move_partition(
    cluster: &mut Cluster,
    PartitionMove { topic, partition, replicas }: PartitionMove,
) -> Result<Value, ApiError> {
    let info =
        cluster.topic(&topic, false)?.partitions.into_iter().find(|info| info.index == partition);
    let unknown = ErrorCode::UnknownTopicOrPartition.meaning();
    let from = info
        .ok_or_else(|| ApiError::not_found(format!("{topic}-{partition}: {unknown}")))?
        .replicas;
    let pending = reassignments::list(cluster)?
        .into_iter()
        .find(|it| it.partition == (topic.clone(), partition));
    let factor = pending.map_or(from.len(), |it| it.to.len());
    // A slip in a form must not drop a copy.
    if replicas.len() != factor {
        return Err(ApiError::invalid(format!(
            "name {}; `millstream topics alter --replication-factor` changes their number",
            units::count(factor as u64, "node")
        )));
    }
    let done = format!("{topic}-{partition} moves to node {}", units::ids(&replicas));
    reassignments::begin(
        cluster,
        &[ReplicaMove { partition: (topic, partition), from, to: replicas }],
    )?;
    Ok(json!({ "done": done }))
}
