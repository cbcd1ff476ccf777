//! Topic settings: per-topic overrides on top of the broker's defaults.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::alteration::fitting;
use super::broker::BrokerSettings;
use super::definition::{Definition, Inherited};
use super::definitions;
use super::error::{self, Place, SettingError};
use super::layers::Layers;
use super::mirror::{MirrorState, TopicMirror};
use super::objective::{self, LatencyObjective, OBJECTIVES};
use super::reader::{self, Found, Reader};
use super::topic_tiering::TopicTiering;
use crate::types::{CollectTree as _, NodeId, PartitionIndex};

/// The settings that turn on the validation of schema ids in keys, and in values.
pub const SCHEMA_VALIDATION: [&str; 2] =
    ["confluent.key.schema.validation", "confluent.value.schema.validation"];

/// When an append is acknowledged: `ack.durability`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// Once the append is on disk on every required replica.
    Disk,
    /// Once every in-sync replica has the append, and a majority of the replicas have it on disk.
    Quorum,
    /// Once the append is in memory. A killed process may lose the last few milliseconds.
    Memory,
}

impl Durability {
    pub(super) fn from_name(name: &str) -> Self {
        match name {
            "memory" => Self::Memory,
            "quorum" => Self::Quorum,
            _ => Self::Disk,
        }
    }
}

/// How batches are stored: `compression.type` and the levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compression {
    /// Keeps the producer's codec.
    Producer,
    Uncompressed,
    /// The level is 1 to 9, or `None` for the codec's default.
    Gzip(Option<u8>),
    Snappy,
    /// The level is 1 to 17.
    Lz4(u8),
    /// The level is -131,072 to 22.
    Zstd(i32),
}

/// The source of record timestamps (`message.timestamp.*`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timestamps {
    /// The producer's timestamps, which must lie in a window around the append time.
    CreateTime {
        /// How far in the past a timestamp may be.
        before_max_ms: i64,
        /// How far in the future a timestamp may be.
        after_max_ms: i64,
    },
    LogAppendTime,
}

/// Settings for rolling and indexing segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentSettings {
    /// The size at which a segment is rolled.
    pub bytes_max: u64,
    /// The age at which a segment is rolled.
    pub age_max: Duration,
    /// Maximum random amount subtracted from `age_max`.
    pub jitter_max: Duration,
    /// The index size at which a segment is rolled.
    pub index_bytes_max: u64,
    /// Bytes of log data between two index entries.
    pub index_interval_bytes: u64,
    /// Kafka's `preallocate`, which has no effect here.
    pub preallocate: bool,
}

/// Settings for retention and compaction.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleanupSettings {
    /// Whether old segments are deleted.
    pub delete: bool,
    /// Whether only the newest record of each key is kept.
    pub compact: bool,
    /// How long records are kept; `None` means forever.
    pub retention: Option<Duration>,
    /// Maximum size of a partition; `None` means unlimited.
    pub retention_bytes: Option<u64>,
    /// How long the files of a removed segment stay on disk.
    pub file_delete_delay: Duration,
    /// Minimum uncompacted fraction of a log that triggers compaction.
    pub dirty_ratio_min: f64,
    /// How long a compacted log keeps tombstones.
    pub delete_retention: Duration,
    /// Minimum age of a record before it may be compacted.
    pub compaction_lag_min: Duration,
    /// Maximum time a record may stay uncompacted.
    pub compaction_lag_max: Duration,
}

/// The replicas of a topic that a replication throttle applies to.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ThrottledReplicas {
    is_all: bool,
    /// Pairs of partition index and broker id.
    listed: BTreeSet<(i32, i32)>,
}

impl ThrottledReplicas {
    /// Reads a list of `partition:broker`, or `*`.
    fn read(reader: &Reader<'_>, name: &str) -> Result<Self, SettingError> {
        let items = reader.list(name)?;
        let pair = |item: &String| -> Option<(i32, i32)> {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        };
        let is_all = items.iter().any(|item| item == "*");
        Ok(Self { is_all, listed: items.iter().filter_map(pair).collect_tree() })
    }

    pub fn contains(&self, partition: PartitionIndex, node: NodeId) -> bool {
        self.is_all || self.listed.contains(&(partition.get(), node.get()))
    }
}

/// A topic's resolved settings.
#[derive(Clone, PartialEq, Debug)]
pub struct TopicSettings {
    pub durability: Durability,
    /// Maximum size of a record batch, including its header.
    pub message_bytes_max: usize,
    /// Maximum size of one record of a compressed batch, without its length field.
    pub record_bytes_max: usize,
    pub compression: Compression,
    pub timestamps: Timestamps,
    /// Minimum number of in-sync replicas for a write with `acks=all`.
    pub in_sync_replicas_min: u32,
    /// Whether an out-of-sync replica may become leader if no in-sync replica is available.
    pub unclean_election: bool,
    pub segments: SegmentSettings,
    pub cleanup: CleanupSettings,
    pub tiering: TopicTiering,
    /// Kafka's `flush.ms`, which has no effect here.
    pub flush_interval: Duration,
    /// Replicas that are throttled on the leader side.
    pub leader_throttled: ThrottledReplicas,
    /// Replicas that are throttled on the follower side.
    pub follower_throttled: ThrottledReplicas,
    /// Whether share groups may write their dead letters to the topic.
    pub takes_dead_letters: bool,
    /// Whether keys need a schema id of the subject `TOPIC-key`.
    pub validates_keys: bool,
    /// Whether values need a schema id of the subject `TOPIC-value`.
    pub validates_values: bool,
    pub objectives: Arc<[LatencyObjective]>,
    /// Set if the topic has its own `latency.objectives`. Otherwise its requests count towards the
    /// broker's.
    pub has_own_objectives: bool,
    /// Set if a mirror copies the topic, or has copied it.
    pub mirror: Option<Arc<TopicMirror>>,
}

impl TopicSettings {
    /// Whether the topic is a mirror's and not switched, so that clients cannot write to it.
    #[inline]
    pub fn is_mirrored(&self) -> bool {
        self.mirror.as_ref().is_some_and(|it| it.state != MirrorState::Switched)
    }

    /// Validates a topic's overrides and resolves them against the broker's settings, as Kafka does
    /// when they are altered.
    ///
    /// # Errors
    ///
    /// Returns the first unknown or invalid setting (`INVALID_CONFIG`).
    pub fn resolve(
        overrides: &BTreeMap<String, String>,
        broker: &BrokerSettings,
    ) -> Result<Self, SettingError> {
        Self::over(broker.layers(), overrides)
    }

    /// Resolves a topic's stored overrides, dropping any that conflict with the current broker
    /// settings. The other overrides are kept, because falling back to all defaults could shorten
    /// the topic's retention and delete records.
    pub fn resolve_fitting(overrides: &BTreeMap<String, String>, broker: &BrokerSettings) -> Self {
        Self::resolve(overrides, broker).unwrap_or_else(|_| {
            let kept = fitting(overrides, |kept| Self::resolve(kept, broker).is_ok());
            Self::resolve(&kept, broker).unwrap_or_else(|_| broker.topic_defaults.clone())
        })
    }

    pub(super) fn over(
        layers: &Layers,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Self, SettingError> {
        check_each(overrides, definitions::topic_setting, definitions::nearest_topic_setting)?;
        let value = |definition: &'static Definition| value_of(layers, overrides, definition);
        let reader = Reader::new(definitions::topic_setting, &value);
        Ok(Self {
            durability: durability(&reader, overrides)?,
            message_bytes_max: reader.whole("max.message.bytes")?,
            record_bytes_max: reader.whole("max.decompressed.message.bytes")?,
            compression: compression(&reader)?,
            timestamps: timestamps(&reader)?,
            in_sync_replicas_min: reader.whole("min.insync.replicas")?,
            unclean_election: reader.boolean("unclean.leader.election.enable")?,
            segments: segments(&reader)?,
            cleanup: cleanup(&reader)?,
            tiering: TopicTiering::read(&reader)?,
            flush_interval: reader.millis("flush.ms")?,
            leader_throttled: ThrottledReplicas::read(
                &reader,
                "leader.replication.throttled.replicas",
            )?,
            follower_throttled: ThrottledReplicas::read(
                &reader,
                "follower.replication.throttled.replicas",
            )?,
            takes_dead_letters: reader.boolean("errors.deadletterqueue.group.enable")?,
            validates_keys: reader.boolean(SCHEMA_VALIDATION[0])?,
            validates_values: reader.boolean(SCHEMA_VALIDATION[1])?,
            objectives: objective::read(&reader)?,
            has_own_objectives: overrides.contains_key(OBJECTIVES),
            mirror: TopicMirror::read(overrides).map(Arc::new),
        })
    }
}

/// Looks up a topic setting: the override, else the broker's value, else the default.
pub(super) fn value_of(
    layers: &Layers,
    overrides: &BTreeMap<String, String>,
    definition: &'static Definition,
) -> Option<Found> {
    if let Some(text) = overrides.get(definition.name) {
        let (name, text, place) = (definition.name, text.clone(), Place::Request);
        return Some(Found { name, text, place });
    }
    let mut found = inherited(layers, definition)?;
    // The broker setting accepts any negative number for "no limit". Convert it to -1, the only
    // negative value that the topic setting accepts.
    let number = found.text.trim().parse::<i64>();
    if definition.name == "retention.ms" && number.is_ok_and(|number| number < 0) {
        found.text = "-1".to_owned();
    }
    Some(found)
}

/// Returns the first non-null broker setting that `definition` inherits from, converted to the
/// definition's unit. Falls back to the definition's default.
pub(super) fn inherited(layers: &Layers, definition: &Definition) -> Option<Found> {
    for Inherited { name, factor } in definition.inherited {
        let broker =
            definitions::broker_setting(name).expect("a broker setting that others default to");
        let Some(text) = layers.text(broker) else { continue };
        let number = text.trim().parse().ok().and_then(|number: i64| number.checked_mul(*factor));
        let text = match number {
            Some(number) if *factor != 1 => number.to_string(),
            _ => text.to_owned(),
        };
        let place = layers.given(name).map_or(Place::Default, |given| given.place.clone());
        return Some(Found { name, text, place });
    }
    let text = layers.default_of(definition)?.to_owned();
    Some(Found { name: definition.name, text, place: Place::Default })
}

/// Checks that each override is a known setting with a valid value.
pub(super) fn check_each(
    overrides: &BTreeMap<String, String>,
    find: fn(&str) -> Option<&'static Definition>,
    nearest: fn(&str) -> Option<&'static str>,
) -> Result<(), SettingError> {
    for (name, text) in overrides {
        let Some(definition) = find(name) else {
            let problem = error::unknown(nearest(name));
            return Err(SettingError::new(Place::Request, name, None, problem));
        };
        reader::parse(definition, name, text, &Place::Request)?;
    }
    Ok(())
}

fn durability(
    reader: &Reader<'_>,
    overrides: &BTreeMap<String, String>,
) -> Result<Durability, SettingError> {
    // `flush.messages=1` implies `ack.durability=disk`, unless the topic sets `ack.durability`
    // itself.
    let flushes_each = reader.whole::<u64>("flush.messages")? == 1;
    if flushes_each && !overrides.contains_key("ack.durability") {
        return Ok(Durability::Disk);
    }
    Ok(Durability::from_name(&reader.text("ack.durability")?))
}

fn compression(reader: &Reader<'_>) -> Result<Compression, SettingError> {
    Ok(match reader.text("compression.type")?.as_str() {
        "uncompressed" => Compression::Uncompressed,
        "gzip" => Compression::Gzip(reader.whole_or_none("compression.gzip.level")?),
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4(reader.whole("compression.lz4.level")?),
        "zstd" => Compression::Zstd(reader.whole("compression.zstd.level")?),
        _ => Compression::Producer,
    })
}

fn timestamps(reader: &Reader<'_>) -> Result<Timestamps, SettingError> {
    if reader.text("message.timestamp.type")? == "LogAppendTime" {
        return Ok(Timestamps::LogAppendTime);
    }
    Ok(Timestamps::CreateTime {
        before_max_ms: reader.whole("message.timestamp.before.max.ms")?,
        after_max_ms: reader.whole("message.timestamp.after.max.ms")?,
    })
}

fn segments(reader: &Reader<'_>) -> Result<SegmentSettings, SettingError> {
    let bytes_max = match reader.is_null("internal.segment.bytes") {
        true => reader.whole("segment.bytes")?,
        false => reader.whole("internal.segment.bytes")?,
    };
    Ok(SegmentSettings {
        bytes_max,
        age_max: reader.millis("segment.ms")?,
        jitter_max: reader.millis("segment.jitter.ms")?,
        index_bytes_max: reader.whole("segment.index.bytes")?,
        index_interval_bytes: reader.whole("index.interval.bytes")?,
        preallocate: reader.boolean("preallocate")?,
    })
}

fn cleanup(reader: &Reader<'_>) -> Result<CleanupSettings, SettingError> {
    let policies = reader.list("cleanup.policy")?;
    let has = |name: &str| policies.iter().any(|policy| policy == name);
    let settings = CleanupSettings {
        delete: has("delete"),
        compact: has("compact"),
        retention: reader.millis_or_none("retention.ms")?,
        retention_bytes: reader.whole_or_none("retention.bytes")?,
        file_delete_delay: reader.millis("file.delete.delay.ms")?,
        dirty_ratio_min: reader.number("min.cleanable.dirty.ratio")?,
        delete_retention: reader.millis("delete.retention.ms")?,
        compaction_lag_min: reader.millis("min.compaction.lag.ms")?,
        compaction_lag_max: reader.millis("max.compaction.lag.ms")?,
    };
    if settings.compaction_lag_min > settings.compaction_lag_max {
        let most = settings.compaction_lag_max.as_millis();
        let problem = format!("expected at most max.compaction.lag.ms, which is {most}");
        return Err(reader.refuse_pair("min.compaction.lag.ms", "max.compaction.lag.ms", problem));
    }
    Ok(settings)
}
