//! `millstream topics describe`.

use core::time::Duration;
use std::collections::BTreeMap;

use super::{replication_factor, with_remedy};
use crate::cli::acknowledgement::acknowledgement;
use crate::cli::failure::unless_incomplete;
use crate::cli::json::Json;
use crate::cli::names::TopicsArg;
use crate::cli::output::{print, print_json};
use crate::cli::table::Table;
use crate::cli::{CliError, units};
use crate::client::configs::{self, Resource};
use crate::client::{ClientError, Cluster, OffsetAt, PartitionInfo, Patience, TopicInfo, offsets};
use crate::config::asks_for_tiering;
use crate::types::Offset;

const BUCKET_PATIENCE: Duration = Duration::from_secs(2);

type PartitionOffsets = BTreeMap<i32, Offset>;

/// Offsets by partition. Partitions without a leader are omitted.
#[derive(Debug)]
struct Extent {
    starts: PartitionOffsets,
    ends: PartitionOffsets,
    /// For a tiered topic: the local log start offsets, and the last uploaded offsets.
    tiers: Option<[PartitionOffsets; 2]>,
    /// Why the offsets in tiered storage are missing.
    gap: Option<String>,
}

impl Extent {
    fn of(cluster: &mut Cluster, topic: &TopicInfo, is_tiered: bool) -> Result<Self, ClientError> {
        let led = topic.partitions.iter().filter(|info| info.leader >= 0);
        let led: Vec<i32> = led.map(|info| info.index).collect();
        let (mut topic, mut gap) = (topic.clone(), None);
        let mut at = |at| {
            let needs_bucket = is_tiered && matches!(at, OffsetAt::Start | OffsetAt::LastUploaded);
            let patience =
                if needs_bucket { Patience::new(BUCKET_PATIENCE) } else { cluster.patience() };
            match offsets(cluster, &mut topic, &led, at, patience) {
                // The rest of the description matters most while the bucket is away.
                Err(error) if needs_bucket => {
                    gap = Some(format!("the offsets in tiered storage are not known: {error}"));
                    Ok(PartitionOffsets::new())
                }
                found => found,
            }
        };
        let (starts, ends) = (at(OffsetAt::Start)?, at(OffsetAt::End)?);
        let tiers = is_tiered.then(|| {
            Ok::<_, ClientError>([at(OffsetAt::LocalStart)?, at(OffsetAt::LastUploaded)?])
        });
        Ok(Self { starts, ends, tiers: tiers.transpose()?, gap })
    }

    fn bounds(&self, partition: i32) -> [Option<i64>; 2] {
        [&self.starts, &self.ends].map(|offsets| offsets.get(&partition).map(|it| it.get()))
    }

    fn tier_bounds(&self, partition: i32) -> impl Iterator<Item = Option<i64>> {
        let offsets =
            self.tiers.iter().flatten().map(move |it| it.get(&partition).map(|it| it.get()));
        offsets.map(|offset| offset.filter(|offset| *offset >= 0))
    }
}

pub(super) fn describe(
    cluster: &mut Cluster,
    wanted: &TopicsArg,
    json: bool,
) -> Result<(), CliError> {
    let topics = wanted.required()?.resolve(cluster, |cluster, name| {
        cluster.topic(name, false).map_err(|error| with_remedy(name, error))
    })?;
    let mut gaps = Vec::new();
    let printed = topics.iter().enumerate().try_for_each(|(at, topic)| {
        if at > 0 && !json {
            print("\n")?;
        }
        describe_one(cluster, topic, json, &mut gaps)
    });
    unless_incomplete(gaps, printed)
}

fn describe_one(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    json: bool,
    gaps: &mut Vec<String>,
) -> Result<(), CliError> {
    let resource = Resource::Topic(topic.name.clone());
    let settings = match configs::describe(cluster, &resource) {
        // Old brokers cannot describe settings, so show the topic without them.
        Err(ClientError::Unsupported { .. }) => Vec::new(),
        other => other?,
    };
    let replicas = topic.partitions.iter().map(|it| it.replicas.len()).min().unwrap_or(1);
    let meaning = acknowledgement(-1, replicas, &settings);
    let own = settings.into_iter().filter(|setting| setting.is_own(&resource));
    let settings: Vec<(String, String)> = own
        .map(|setting| (setting.name, setting.value.unwrap_or_else(|| "(hidden)".to_owned())))
        .collect();
    let is_tiered = asks_for_tiering(&settings.iter().cloned().collect());
    let extent = Extent::of(cluster, topic, is_tiered)?;
    gaps.extend(extent.gap.clone());
    if json {
        return print_json(&description(topic, &meaning, &settings, &extent));
    }
    let replicas = replication_factor(topic);
    let mut text = format!("topic         {}\n", topic.name);
    text += &format!("id            {}\n", topic.id);
    text += &format!("partitions    {}\n", topic.partitions.len());
    text += &format!("replicas      {replicas}\n");
    text += &format!("acks=all      {meaning}\n");
    for (at, (name, value)) in settings.iter().enumerate() {
        let label = if at == 0 { "settings" } else { "" };
        text += &format!("{label:<14}{name}={value}\n");
    }
    let mut columns = vec!["PARTITION", "LEADER", "REPLICAS", "IN SYNC", "START", "END", "OFFSETS"];
    columns.extend(["LOCAL START", "LAST UPLOADED"].into_iter().filter(|_| is_tiered));
    let mut table = Table::new(&columns);
    for info in &topic.partitions {
        table.row(row(info, &extent));
    }
    text.push('\n');
    text += &table.render(0);
    print(text)
}

fn row(info: &PartitionInfo, extent: &Extent) -> Vec<String> {
    let [start, end] = extent.bounds(info.index);
    let count = start.zip(end).map(|(start, end)| end - start);
    let numbers = [start, end, count].into_iter().chain(extent.tier_bounds(info.index));
    let numbers = numbers.map(|number| number.map_or("-".to_owned(), |it| it.to_string()));
    let leader = if info.leader >= 0 { info.leader.to_string() } else { "none".to_owned() };
    let (replicas, in_sync) = (units::ids(&info.replicas), units::ids(&info.in_sync_replicas));
    [info.index.to_string(), leader, replicas, in_sync].into_iter().chain(numbers).collect()
}

fn description(
    topic: &TopicInfo,
    meaning: &str,
    settings: &[(String, String)],
    extent: &Extent,
) -> Json {
    let settings = settings.iter().map(|(name, value)| (name.clone(), Json::text(value)));
    let partitions = topic.partitions.iter().map(|info| {
        let replicas = [
            ("partition", info.index.into()),
            ("leader", info.leader.into()),
            ("replicas", Json::ids(&info.replicas)),
            ("in_sync_replicas", Json::ids(&info.in_sync_replicas)),
        ];
        let offsets = extent.bounds(info.index).into_iter().chain(extent.tier_bounds(info.index));
        let names = ["start_offset", "end_offset", "local_start_offset", "last_uploaded_offset"];
        let offsets = names.into_iter().zip(offsets.map(|it| it.map_or(Json::Null, Json::from)));
        Json::Object(Json::fields(replicas.into_iter().chain(offsets)))
    });
    Json::object([
        ("name", Json::text(&topic.name)),
        ("id", Json::text(topic.id)),
        ("internal", Json::Bool(topic.is_internal)),
        ("acknowledgement", Json::text(meaning)),
        ("settings", Json::Object(settings.collect())),
        ("partitions", Json::list(partitions)),
    ])
}
