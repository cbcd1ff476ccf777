//! Settings for share groups, their coordinator and their dead letters.

use core::time::Duration;

use super::coordination;
use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// The settings for share groups (KIP-932) that a group cannot override.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareGroups {
    pub members_max: usize,
    /// Maximum number of share sessions on the broker.
    pub sessions_max: usize,
    /// How long the group coordinator waits before it initializes a share partition again.
    pub initialize_retry_interval: Duration,
}

/// Settings for the share coordinator and the `__share_group_state` topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareCoordinatorSettings {
    pub partitions: i32,
    /// Replication factor of the topic. `None` means the number of brokers at topic creation,
    /// capped at 3.
    pub replication_factor: Option<i16>,
    /// `min.insync.replicas` of the topic. `None` means the topic's replication factor, capped at
    /// 2.
    pub in_sync_replicas_min: Option<i32>,
    pub segment_bytes_max: u64,
    /// Numeric id of the topic's compression codec.
    pub codec: u8,
    /// Interval between deletions of the records that snapshots have replaced.
    pub prune_interval: Duration,
    /// Number of updates of a share partition between two of its snapshots.
    pub updates_per_snapshot: u32,
    /// Age at which an idle share partition gets a new snapshot, so that pruning can advance.
    pub cold_snapshot_interval: Duration,
    pub write_timeout: Duration,
}

/// The rules for the topics that receive dead letters (KIP-1191).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetterTopics {
    /// The required start of a topic's name; may be empty.
    pub prefix: String,
    /// Whether a missing topic is created for its first dead letter.
    pub automatic: bool,
}

pub(super) fn groups(reader: &Reader<'_>) -> Result<ShareGroups, SettingError> {
    Ok(ShareGroups {
        members_max: reader.whole("group.share.max.size")?,
        sessions_max: reader.whole("group.share.max.share.sessions")?,
        initialize_retry_interval: reader.millis("group.share.initialize.retry.interval.ms")?,
    })
}

pub(super) fn coordinator(reader: &Reader<'_>) -> Result<ShareCoordinatorSettings, SettingError> {
    Ok(ShareCoordinatorSettings {
        partitions: reader.whole("share.coordinator.state.topic.num.partitions")?,
        replication_factor: reader
            .whole_if_given("share.coordinator.state.topic.replication.factor")?,
        in_sync_replicas_min: reader.whole_if_given("share.coordinator.state.topic.min.isr")?,
        segment_bytes_max: reader.whole("share.coordinator.state.topic.segment.bytes")?,
        codec: coordination::codec(reader, "share.coordinator.state.topic.compression.codec")?,
        prune_interval: reader.millis("share.coordinator.state.topic.prune.interval.ms")?,
        updates_per_snapshot: reader
            .whole("share.coordinator.snapshot.update.records.per.snapshot")?,
        cold_snapshot_interval: reader
            .millis("share.coordinator.cold.partition.snapshot.interval.ms")?,
        write_timeout: reader.millis("share.coordinator.write.timeout.ms")?,
    })
}

pub(super) fn dead_letters(reader: &Reader<'_>) -> Result<DeadLetterTopics, SettingError> {
    Ok(DeadLetterTopics {
        prefix: reader.text("errors.deadletterqueue.topic.name.prefix")?,
        automatic: reader.boolean("errors.deadletterqueue.auto.create.topics.enable")?,
    })
}
