//! The topics of the metadata image, each with its effective settings on this broker.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::config::{self, BrokerSettings, MirrorState, TierMode, Timestamps, TopicSettings};
use crate::log::LogSettings;
use crate::metadata::{
    Image, OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic,
};
use crate::partition::{CopyMode, Durability, PartitionSettings};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::record::{
    Codec, Compression, Invalid, Rules, SECTION_BYTES_MAX, SubjectIndex, TimestampRule, Validated,
    Validation, validate, validate_with_schemas,
};
use crate::types::{Map, PartitionIndex, Timestamp, TopicPartition, Uuid};

/// Whether the topic is internal, so that clients may not write to it.
pub(crate) fn is_internal(name: &str) -> bool {
    matches!(name, OFFSETS_TOPIC | TRANSACTIONS_TOPIC | SHARE_STATE_TOPIC)
}

#[derive(Clone, Debug)]
pub struct TopicEntry {
    /// The topic's metadata from the image.
    pub topic: Arc<Topic>,
    /// The effective settings.
    pub settings: Arc<TopicSettings>,
    /// `Off` for an internal topic, and on a broker without tiered storage.
    pub tiering: TierMode,
    /// Set for `_schemas`.
    pub holds_schemas: bool,
    /// The subjects of the keys and of the values, if any of them are validated.
    pub(super) subjects: Option<Arc<[Option<String>; 2]>>,
    is_standalone: bool,
    /// The replication factor that a restored topic has yet to get back, or 0.
    former_replicas: usize,
}

impl TopicEntry {
    /// Whether the topic is internal, so that clients may not write to it.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.topic.name)
    }

    /// Returns `None` if the topic has no partition with this index.
    #[inline]
    pub fn partition(&self, index: i32) -> Option<TopicPartition> {
        (usize::try_from(index).ok()? < self.topic.partitions.len())
            .then(|| TopicPartition { topic: self.topic.id, partition: PartitionIndex::new(index) })
    }

    /// Returns the validation rules for a client's batch.
    pub fn rules(&self, broker: &BrokerSettings, now: Timestamp, zstd_allowed: bool) -> Rules {
        Rules {
            bytes_max: self.settings.message_bytes_max,
            section_bytes_max: SECTION_BYTES_MAX,
            record_bytes_max: self.settings.record_bytes_max,
            zstd_allowed,
            transactional_allowed: false,
            keys_required: self.settings.cleanup.compact,
            timestamps: match self.settings.timestamps {
                Timestamps::LogAppendTime => TimestampRule::LogAppendTime,
                Timestamps::CreateTime { before_max_ms, after_max_ms } => {
                    TimestampRule::CreateTime { before_max_ms, after_max_ms }
                }
            },
            validation: match broker.storage.validation {
                config::Validation::Header if self.subjects.is_none() => Validation::HeaderOnly,
                _ => Validation::Full,
            },
            now,
        }
    }

    /// Validates a client's batch, with its schema ids if the topic demands them.
    #[inline(always)]
    pub(crate) fn validate<'a>(
        &self,
        bytes: &'a [u8],
        rules: &Rules,
        index: &SubjectIndex,
    ) -> Result<Validated<'a>, Invalid> {
        match &self.subjects {
            None => validate(bytes, rules),
            Some(subjects) => validate_with_schemas(bytes, rules, &index.rules(subjects)),
        }
    }

    /// Whether records with acks=all must be refused, because the partition has fewer replicas than
    /// `min.insync.replicas`. In a cluster the leader checks this when it appends, but lowers the
    /// minimum to the number of replicas. That must not weaken a restored topic that waits for its
    /// other replicas.
    pub fn lacks_replicas(&self, partition: i32) -> bool {
        let state = usize::try_from(partition).ok().and_then(|it| self.topic.partitions.get(it));
        let least = self.settings.in_sync_replicas_min as usize;
        match self.is_standalone {
            true => state.map_or(0, |state| state.in_sync_replicas.len()) < least,
            false => state.is_some_and(|it| it.replicas.len() < least.min(self.former_replicas)),
        }
    }

    /// Returns the timestamp for all records if the topic uses `LogAppendTime`.
    pub fn log_append_time(&self, now: Timestamp) -> Option<Timestamp> {
        (self.settings.timestamps == Timestamps::LogAppendTime).then_some(now)
    }

    /// Returns the topic's compression, or `None` if the producer's is kept.
    pub fn compression(&self) -> Option<Compression> {
        let with_level =
            |codec, level| Compression::with_level(codec, level).unwrap_or(Compression::new(codec));
        Some(match self.settings.compression {
            config::Compression::Producer => return None,
            config::Compression::Uncompressed => Compression::new(Codec::None),
            config::Compression::Gzip(None) => Compression::new(Codec::Gzip),
            config::Compression::Gzip(Some(level)) => with_level(Codec::Gzip, level.into()),
            config::Compression::Snappy => Compression::new(Codec::Snappy),
            config::Compression::Lz4(level) => with_level(Codec::Lz4, level.into()),
            config::Compression::Zstd(level) => with_level(Codec::Zstd, level),
        })
    }

    /// Returns the storage settings of one of the topic's partitions.
    pub fn partition_settings(&self, partition: PartitionIndex) -> PartitionSettings {
        let segments = &self.settings.segments;
        let mut cleanup = match self.tiering.is_on() {
            true => self.settings.tiering.local_cleanup(self.settings.cleanup),
            false => self.settings.cleanup,
        };
        // Only the share coordinator knows which of its records are still needed.
        if *self.topic.name == *SHARE_STATE_TOPIC {
            (cleanup.retention, cleanup.retention_bytes) = (None, None);
        }
        // A copy follows the source's log start. A tiered log deletes only uploaded segments.
        if self.settings.is_mirrored() && !self.tiering.is_on() {
            (cleanup.retention, cleanup.retention_bytes) = (None, None);
        }
        // Compaction skips the active segment, so roll it in time to meet `max.compaction.lag.ms`.
        let age_max = match cleanup.compact {
            true => segments.age_max.min(cleanup.compaction_lag_max),
            false => segments.age_max,
        };
        // Internal topics, schemas and dead letters ignore memory durability and wait for the disk.
        let memory = self.settings.durability == config::Durability::Memory
            && !self.is_internal()
            && !self.holds_schemas
            && !self.settings.takes_dead_letters;
        PartitionSettings {
            log: LogSettings {
                segment_bytes: segments.bytes_max,
                segment_age_max: age_max.saturating_sub(self.jitter(partition)),
                index_interval_bytes: segments.index_interval_bytes,
                index_bytes_max: segments.index_bytes_max,
            },
            durability: if memory { Durability::Memory } else { Durability::Disk },
            cleanup,
            tiering: self.tiering,
            copy_lag: self.settings.tiering.copy_lag(self.settings.cleanup),
            is_internal: self.is_internal(),
            copy: self.copy_end(partition).map_or(self.copy_mode(), CopyMode::Switched),
        }
    }

    fn copy_end(&self, partition: PartitionIndex) -> Option<config::CopyEnd> {
        let switched = self.settings.mirror.as_ref().filter(|it| it.state == MirrorState::Switched);
        switched?.copy_ends.get(&partition.get()).copied()
    }

    pub fn copy_mode(&self) -> CopyMode {
        match self.settings.mirror.as_ref().map(|it| it.state) {
            None | Some(MirrorState::Switched) => CopyMode::Writable,
            Some(MirrorState::Draining) => CopyMode::Draining,
            Some(MirrorState::Copying | MirrorState::Paused) => CopyMode::Copying,
            Some(MirrorState::Switching) => CopyMode::Switching,
        }
    }

    /// Why the topic takes no writes, if a mirror is the reason.
    pub(crate) fn read_only_reason(&self) -> Option<String> {
        let name = &self.settings.mirror.as_ref()?.name;
        Some(match self.copy_mode() {
            CopyMode::Writable | CopyMode::Switched(_) => return None,
            CopyMode::Draining => {
                format!("mirror {name} is moving the topic to another cluster: write there")
            }
            CopyMode::Copying => format!(
                "the topic is a read-only copy: write to its source, or switch it with \
                 `millstream mirror promote {name}` or `millstream mirror failover {name}`"
            ),
            CopyMode::Switching => format!(
                "the topic is read-only until its switch ends: see `millstream mirror status {name}`"
            ),
        })
    }

    /// As [`Self::read_only_reason`], before a batch is validated or added to a transaction. The
    /// partitions of a draining topic decide on other batches, because they recognize retries.
    #[cold]
    pub(crate) fn produce_refusal(&self, is_transactional: bool) -> Option<String> {
        let may_be_retry = self.copy_mode() == CopyMode::Draining && !is_transactional;
        self.read_only_reason().filter(|_| !may_be_retry && !planted(Bug::MirrorTakesWrites))
    }

    /// Returns the partition's segment roll jitter, which is stable across restarts.
    fn jitter(&self, partition: PartitionIndex) -> Duration {
        let segments = &self.settings.segments;
        let max = segments.jitter_max.min(segments.age_max).as_millis();
        let Some(bound) = u64::try_from(max).ok().filter(|bound| *bound > 0) else {
            return Duration::ZERO;
        };
        let (high, low) = self.topic.id.halves();
        let mut dice = Prng::new(high ^ low.rotate_left(32) ^ partition.get() as u64);
        Duration::from_millis(dice.below(bound))
    }
}

fn validated_subjects(topic: &str, settings: &TopicSettings) -> Option<Arc<[Option<String>; 2]>> {
    let keys = settings.validates_keys.then(|| format!("{topic}-key"));
    let values = settings.validates_values.then(|| format!("{topic}-value"));
    (keys.is_some() || values.is_some()).then(|| Arc::new([keys, values]))
}

#[derive(Debug, Default)]
pub struct Topics {
    by_id: Map<Uuid, TopicEntry>,
    by_name: Map<Arc<str>, Uuid>,
    /// The topics that have latency objectives of their own.
    with_objectives: BTreeSet<Uuid>,
    has_objectives: bool,
    tightest_limit: Option<Duration>,
    /// The broker's settings, from which those of the topics inherit.
    resolved_over: Option<Arc<BrokerSettings>>,
}

impl Topics {
    /// Whether the broker or any topic has a latency objective.
    #[inline]
    pub fn has_objectives(&self) -> bool {
        self.has_objectives
    }

    /// The lowest limit of all latency objectives.
    pub fn tightest_limit(&self) -> Option<Duration> {
        self.tightest_limit
    }

    /// Whether an objective for deliveries applies to a topic.
    pub fn times_deliveries(&self, id: Uuid) -> bool {
        self.by_id(id).is_some_and(|it| it.settings.objectives.iter().any(|it| it.is_delivery()))
    }

    pub fn with_objectives(&self) -> impl Iterator<Item = &TopicEntry> {
        self.with_objectives.iter().filter_map(|id| self.by_id(*id))
    }

    pub fn by_id(&self, id: Uuid) -> Option<&TopicEntry> {
        self.by_id.get(&id)
    }

    pub fn by_name(&self, name: &str) -> Option<&TopicEntry> {
        self.by_id.get(self.by_name.get(name)?)
    }

    /// Resolves a topic name and partition index. Returns `None` if the partition does not exist.
    pub fn partition(&self, name: &str, partition: i32) -> Option<TopicPartition> {
        self.by_name(name)?.partition(partition)
    }

    /// Updates the `changed` topics from `image`. After a change of `broker`, these are all topics.
    pub fn update(&mut self, image: &Image, changed: &[Uuid], broker: &Arc<BrokerSettings>) {
        let before = self.resolved_over.replace(Arc::clone(broker));
        let has_same_defaults = before.is_some_and(|it| Arc::ptr_eq(&it, broker));
        for id in changed {
            self.with_objectives.remove(id);
            let Some(topic) = image.topic(*id) else {
                if let Some(gone) = self.by_id.remove(id)
                    && self.by_name.get(&gone.topic.name) == Some(id)
                {
                    self.by_name.remove(&gone.topic.name);
                }
                continue;
            };
            // Most changes are those of a partition's leader or in-sync replicas.
            let settings = match self.by_id.get(id) {
                Some(known) if has_same_defaults && known.topic.settings == topic.settings => {
                    Arc::clone(&known.settings)
                }
                _ => Arc::new(TopicSettings::resolve_fitting(&topic.settings, broker)),
            };
            self.with_objectives.extend(settings.has_own_objectives.then_some(*id));
            let may_tier = broker.tiering.is_some() && !is_internal(&topic.name);
            let entry = TopicEntry {
                topic: Arc::clone(topic),
                tiering: if may_tier { settings.tiering.mode } else { TierMode::Off },
                holds_schemas: *topic.name == *SCHEMAS_TOPIC,
                subjects: validated_subjects(&topic.name, &settings),
                settings,
                is_standalone: broker.cluster.is_none(),
                former_replicas: image.former_replicas(*id).unwrap_or(0),
            };
            self.by_id.insert(*id, entry);
            self.by_name.insert(Arc::clone(&topic.name), *id);
        }
        self.has_objectives =
            !self.with_objectives.is_empty() || !broker.topic_defaults.objectives.is_empty();
        let own = self.with_objectives().flat_map(|it| it.settings.objectives.iter());
        let limits = own.chain(broker.topic_defaults.objectives.iter()).map(|it| it.limit_ms);
        self.tightest_limit = limits.map(|it| Duration::from_micros((it * 1e3) as u64)).min();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::{Machine, Sources};

    fn broker(overrides: &[&str]) -> Arc<BrokerSettings> {
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides, machine, strict: true };
        Arc::new(BrokerSettings::resolve(&sources).unwrap().settings)
    }

    fn entry(name: &str, id: u64, overrides: &[(&str, &str)]) -> TopicEntry {
        let settings: BTreeMap<String, String> = overrides
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        TopicEntry {
            tiering: TierMode::Off,
            holds_schemas: name == SCHEMAS_TOPIC,
            subjects: None,
            is_standalone: true,
            former_replicas: 0,
            settings: Arc::new(TopicSettings::resolve(&settings, &broker(&[])).unwrap()),
            topic: Arc::new(Topic {
                id: Uuid::from_halves(id, id),
                name: name.into(),
                partitions: Vec::new(),
                settings: Arc::new(settings),
            }),
        }
    }

    #[test]
    fn rules_follow_the_topic_and_the_broker() {
        let now = Timestamp::new(5);
        let plain = entry("a", 1, &[]).rules(&broker(&[]), now, true);
        assert_eq!(plain.bytes_max, 1_048_588);
        assert!(!plain.keys_required && plain.validation == Validation::Full);
        let defaults =
            TimestampRule::CreateTime { before_max_ms: i64::MAX, after_max_ms: 3_600_000 };
        assert_eq!(plain.timestamps, defaults);
        let strict = entry(
            "a",
            1,
            &[
                ("cleanup.policy", "delete,compact"),
                ("max.message.bytes", "100"),
                ("message.timestamp.before.max.ms", "7"),
                ("message.timestamp.after.max.ms", "8"),
            ],
        );
        let rules = strict.rules(&broker(&["produce.validation=header"]), now, false);
        assert_eq!(rules.bytes_max, 100);
        assert!(rules.keys_required && rules.validation == Validation::HeaderOnly);
        let range = TimestampRule::CreateTime { before_max_ms: 7, after_max_ms: 8 };
        assert_eq!(rules.timestamps, range);
        assert_eq!(strict.log_append_time(now), None);
        let stamped = entry("a", 1, &[("message.timestamp.type", "LogAppendTime")]);
        assert_eq!(stamped.log_append_time(now), Some(now));
        let rules = stamped.rules(&broker(&[]), now, true);
        assert_eq!(rules.timestamps, TimestampRule::LogAppendTime);
    }

    #[test]
    fn compression_has_its_level() {
        let of = |overrides: &[(&str, &str)]| entry("a", 1, overrides).compression();
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[("compression.type", "uncompressed")]), Some(Compression::default()));
        let name = "compression.type";
        for (codec, level, number) in [
            (Codec::Gzip, "compression.gzip.level", 1),
            (Codec::Lz4, "compression.lz4.level", 17),
            (Codec::Zstd, "compression.zstd.level", -5),
        ] {
            let plain = of(&[(name, codec.name())]);
            assert_eq!(plain, Some(Compression::new(codec)));
            let with_level = of(&[(name, codec.name()), (level, &number.to_string())]);
            assert_eq!(with_level, Compression::with_level(codec, number));
            assert_ne!(with_level, plain);
        }
        assert_eq!(of(&[(name, "snappy")]), Some(Compression::new(Codec::Snappy)));
    }

    #[test]
    fn partitions_roll_apart_and_the_same_way_after_every_start() {
        let age = 1_000_000;
        let jittered =
            |id| entry("a", id, &[("segment.ms", "1000000"), ("segment.jitter.ms", "500000")]);
        let ages = |id: u64| -> Vec<u128> {
            let entry = jittered(id);
            (0..20)
                .map(|index| entry.partition_settings(PartitionIndex::new(index)))
                .map(|settings| settings.log.segment_age_max.as_millis())
                .collect()
        };
        assert_eq!(ages(1), ages(1));
        assert_ne!(ages(1), ages(2));
        assert!(ages(1).iter().all(|one| (age - 500_000..=age).contains(one)));
        let mut distinct = ages(1);
        distinct.sort_unstable();
        distinct.dedup();
        assert!(distinct.len() > 15);
        let plain = entry("a", 1, &[("segment.ms", "7"), ("index.interval.bytes", "9")]);
        let log = plain.partition_settings(PartitionIndex::new(0)).log;
        assert_eq!(log.segment_age_max, Duration::from_millis(7));
        assert_eq!((log.segment_bytes, log.index_interval_bytes), (1 << 30, 9));
    }

    #[test]
    fn internal_topics_are_always_on_disk() {
        let durability = |name, overrides: &[(&str, &str)]| {
            entry(name, 1, overrides).partition_settings(PartitionIndex::new(0)).durability
        };
        let memory = ("ack.durability", "memory");
        assert_eq!(durability("a", &[]), Durability::Disk);
        assert_eq!(durability("a", &[memory]), Durability::Memory);
        assert_eq!(durability("a", &[memory, ("flush.messages", "1")]), Durability::Memory);
        assert_eq!(durability("_schemas", &[memory]), Durability::Disk);
        assert_eq!(durability("__consumer_offsets", &[memory]), Durability::Disk);
    }

    #[test]
    fn settings_that_the_broker_contradicts_by_now_give_way() {
        let mut topics = Topics::default();
        let id = Uuid::from_halves(1, 1);
        let setting = |name: &str, value: &str| crate::metadata::MetadataRecord::Setting {
            resource_type: crate::metadata::resource_type::TOPIC,
            resource: "a".to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let topic = crate::metadata::MetadataRecord::Topic { id, name: "a".to_owned() };
        let entry = crate::metadata::JournalEntry {
            at: crate::metadata::LogIndex { term: 1, index: 1 },
            records: vec![
                topic,
                setting("min.compaction.lag.ms", "5000"),
                setting("cleanup.policy", "compact"),
                setting("retention.ms", "-1"),
            ],
        };
        let image = Image::new(Uuid::ZERO).apply(&entry).unwrap();
        topics.update(&image, &[id], &broker(&["log.cleaner.max.compaction.lag.ms=1000"]));
        let cleanup = topics.by_name("a").unwrap().settings.cleanup;
        assert_eq!(cleanup.compaction_lag_min, Duration::ZERO);
        assert!(cleanup.compact && !cleanup.delete && cleanup.retention.is_none(), "kept");
    }
}
