//! Settings for committed offsets, groups and transactions.

use core::time::Duration;

use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// Settings for committed offsets and the `__consumer_offsets` topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetSettings {
    pub partitions: i32,
    /// Replication factor of the topic. `None` means the number of brokers at topic creation,
    /// capped at 3.
    pub replication_factor: Option<i16>,
    pub segment_bytes_max: u64,
    /// How long the offsets of an empty group are kept.
    pub retention: Duration,
    /// Interval between scans for expired offsets.
    pub retention_check_interval: Duration,
    pub commit_timeout: Duration,
    /// Maximum size of the metadata string of a committed offset.
    pub metadata_bytes_max: usize,
}

/// Settings for groups of the classic protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClassicGroups {
    pub session_timeout_min: Duration,
    pub session_timeout_max: Duration,
    /// How long a new group waits for more members.
    pub initial_rebalance_delay: Duration,
    pub members_max: usize,
}

/// How the broker assigns partitions to the members of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Balances the partition counts of the members with as few moves as possible.
    Uniform,
    /// Gives each member a contiguous range of each topic's partitions.
    Range,
}

impl Assignor {
    /// The assignor's name in the protocol.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Looks up an assignor by name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }
}

/// Settings for groups of the consumer protocol (KIP-848).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerGroups {
    pub members_max: usize,
    /// Whether `group.coordinator.rebalance.protocols` enables this protocol.
    pub served: bool,
    /// The enabled assignors, at least one. The first is the default.
    pub assignors: Vec<Assignor>,
    /// Interval at which regex subscriptions are re-evaluated.
    pub expression_interval: Duration,
    /// Whether a classic group may be converted to a consumer group.
    pub upgrade: bool,
    /// Whether a consumer group may be converted to a classic group.
    pub downgrade: bool,
}

/// Settings for streams groups (KIP-1071).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamsGroups {
    pub members_max: usize,
    /// Whether `group.coordinator.rebalance.protocols` enables this protocol.
    pub served: bool,
}

/// Settings for transactions and the `__transaction_state` topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionSettings {
    pub partitions: i32,
    /// Replication factor of the topic. `None` means the number of brokers at topic creation,
    /// capped at 3.
    pub replication_factor: Option<i16>,
    /// `min.insync.replicas` of the topic. `None` means the topic's replication factor, capped at
    /// 2.
    pub in_sync_replicas_min: Option<i32>,
    pub segment_bytes_max: u64,
    /// The longest timeout that a producer may choose.
    pub timeout_ms_max: i32,
    pub timeout_check_interval: Duration,
    /// How long an idle transactional id is kept.
    pub id_expiry: Duration,
    /// Minimum time an idle transactional id is kept, even if new ids need its memory.
    pub id_expiry_min: Duration,
    pub expiry_check_interval: Duration,
    /// Whether the broker asks the coordinator if a partition is part of a transaction before it
    /// appends the transaction's first batch there. Applies to clients that add partitions
    /// explicitly.
    pub verifies_partitions: bool,
    /// The epoch of a new transactional id: 0, except in tests of epoch exhaustion.
    pub first_producer_epoch: i16,
}

pub(super) fn transactions(reader: &Reader<'_>) -> Result<TransactionSettings, SettingError> {
    Ok(TransactionSettings {
        partitions: reader.whole("transaction.state.log.num.partitions")?,
        replication_factor: reader.whole_if_given("transaction.state.log.replication.factor")?,
        in_sync_replicas_min: reader.whole_if_given("transaction.state.log.min.isr")?,
        segment_bytes_max: reader.whole("transaction.state.log.segment.bytes")?,
        timeout_ms_max: reader.whole("transaction.max.timeout.ms")?,
        timeout_check_interval: reader
            .millis("transaction.abort.timed.out.transaction.cleanup.interval.ms")?,
        id_expiry: reader.millis("transactional.id.expiration.ms")?,
        id_expiry_min: reader.millis("transactional.id.expiration.min.ms")?,
        expiry_check_interval: reader
            .millis("transaction.remove.expired.transaction.cleanup.interval.ms")?,
        verifies_partitions: reader.boolean("transaction.partition.verification.enable")?,
        first_producer_epoch: 0,
    })
}

pub(super) fn offsets(reader: &Reader<'_>) -> Result<OffsetSettings, SettingError> {
    let replication_factor = reader.whole_if_given("offsets.topic.replication.factor")?;
    let minutes: u64 = reader.whole("offsets.retention.minutes")?;
    Ok(OffsetSettings {
        partitions: reader.whole("offsets.topic.num.partitions")?,
        replication_factor,
        segment_bytes_max: reader.whole("offsets.topic.segment.bytes")?,
        retention: Duration::from_secs(minutes * 60),
        retention_check_interval: reader.millis("offsets.retention.check.interval.ms")?,
        commit_timeout: reader.millis("offsets.commit.timeout.ms")?,
        metadata_bytes_max: reader.whole("offset.metadata.max.bytes")?,
    })
}

/// Reads the id of an internal topic's compression codec. Kafka's codec ids are 0 to 4.
pub(super) fn codec(reader: &Reader<'_>, name: &str) -> Result<u8, SettingError> {
    let codec: u8 = reader.whole(name)?;
    if codec > 4 {
        return Err(reader.refuse(name, "expected a number from 0 to 4".to_owned()));
    }
    Ok(codec)
}

pub(super) fn classic_groups(reader: &Reader<'_>) -> Result<ClassicGroups, SettingError> {
    let settings = ClassicGroups {
        session_timeout_min: reader.millis("group.min.session.timeout.ms")?,
        session_timeout_max: reader.millis("group.max.session.timeout.ms")?,
        initial_rebalance_delay: reader.millis("group.initial.rebalance.delay.ms")?,
        members_max: reader.whole("group.max.size")?,
    };
    if settings.session_timeout_min > settings.session_timeout_max {
        let most = settings.session_timeout_max.as_millis();
        let (name, other) = ("group.min.session.timeout.ms", "group.max.session.timeout.ms");
        let problem = format!("expected at most {other}, which is {most}");
        return Err(reader.refuse_pair(name, other, problem));
    }
    Ok(settings)
}

pub(super) fn consumer_groups(reader: &Reader<'_>) -> Result<ConsumerGroups, SettingError> {
    const ASSIGNORS: &str = "group.consumer.assignors";
    let policy = reader.text("group.consumer.migration.policy")?.to_ascii_uppercase();
    let assignors = reader.list(ASSIGNORS)?;
    // Kafka also accepts an assignor's Java class name, so reduce class names to short names.
    let short = |name: &str| name.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let named =
        assignors.iter().map(|name| Assignor::named(short(name).trim_end_matches("assignor")));
    let Some(assignors) = named.collect() else {
        return Err(reader.refuse(ASSIGNORS, "expected uniform, range or both".to_owned()));
    };
    Ok(ConsumerGroups {
        served: is_served(reader, "consumer")?,
        members_max: reader.whole("group.consumer.max.size")?,
        assignors,
        expression_interval: reader.millis("group.consumer.regex.refresh.interval.ms")?,
        upgrade: matches!(policy.as_str(), "UPGRADE" | "BIDIRECTIONAL"),
        downgrade: matches!(policy.as_str(), "DOWNGRADE" | "BIDIRECTIONAL"),
    })
}

pub(super) fn streams_groups(reader: &Reader<'_>) -> Result<StreamsGroups, SettingError> {
    let members_max = reader.whole("group.streams.max.size")?;
    Ok(StreamsGroups { members_max, served: is_served(reader, "streams")? })
}

fn is_served(reader: &Reader<'_>, protocol: &str) -> Result<bool, SettingError> {
    let protocols = reader.list("group.coordinator.rebalance.protocols")?;
    Ok(protocols.iter().any(|served| served == protocol))
}
