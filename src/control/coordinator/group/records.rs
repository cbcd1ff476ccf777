//! Encodes and decodes the records of `__consumer_offsets`. The formats are Kafka's
//! (`schema/kafka/group_records.txt`): a key starts with the record's type, a value with its
//! version.

use core::time::Duration;
use std::sync::Arc;

use super::append::OffsetChange;
use super::classic::recorded_group;
use super::draft::KindChange;
use super::kind::Kind;
use super::offsets::Committed;
use super::{CoordinatorRecord, consumer, share, streams};
pub(super) use crate::coordinator::framing::{encode, prefix};
use crate::protocol::messages::group_records::{
    GroupMetadataKey, LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue,
};
use crate::protocol::{DecodeError, Message as _};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp};

/// A decoded record.
#[derive(Debug)]
pub(super) enum Replayed {
    /// An offset commit, or its tombstone.
    Offset(OffsetChange),
    /// A change to a group's members. A classic group's record replaces its whole state.
    Members(Arc<str>, KindChange),
    /// A record type that this coordinator does not use.
    Other,
}

pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Replayed, DecodeError> {
    let value = match value.map(prefix).transpose() {
        Ok(value) => value,
        // The value of an unknown type need not begin with a version.
        Err(_) if matches!(decode(key, None), Ok(Replayed::Other)) => return Ok(Replayed::Other),
        Err(error) => return Err(error),
    };
    let (kind, key) = prefix(key)?;
    match kind {
        LegacyOffsetCommitKey::TYPE | OffsetCommitKey::TYPE => {
            let key = OffsetCommitKey::decode(key, 0)?;
            Ok(Replayed::Offset(OffsetChange {
                group: key.group.into(),
                topic: key.topic.to_owned(),
                partition: PartitionIndex::new(key.partition),
                value: value.map(|(version, value)| committed(version, value)).transpose()?,
            }))
        }
        GroupMetadataKey::TYPE => {
            let group = GroupMetadataKey::decode(key, 0)?.group.into();
            let kind = Box::new(Kind::Classic(recorded_group(&group, value)?));
            Ok(Replayed::Members(group, KindChange::Kind(kind)))
        }
        kind => Ok(if let Some((group, change)) = consumer::decode(kind, key, value)? {
            Replayed::Members(group, KindChange::Consumer(change))
        } else if let Some((group, change)) = share::decode(kind, key, value)? {
            Replayed::Members(group, KindChange::Share(change))
        } else if let Some((group, change)) = streams::decode(kind, key, value)? {
            Replayed::Members(group, KindChange::Streams(change))
        } else {
            Replayed::Other
        }),
    }
}

fn committed(version: i16, bytes: &[u8]) -> Result<Committed, DecodeError> {
    let value = OffsetCommitValue::decode(bytes, version)?;
    Ok(Committed {
        offset: Offset::new(value.offset),
        leader_epoch: LeaderEpoch::new(value.leader_epoch),
        metadata: value.metadata.to_owned(),
        commit_timestamp: Timestamp::new(value.commit_timestamp),
        expire_timestamp: timestamp(value.expire_timestamp),
        topic_id: value.topic_id,
        is_copied: value.millstream_copied,
    })
}

/// Converts a record's timestamp; -1 becomes `None`.
pub(super) fn timestamp(millis: i64) -> Option<Timestamp> {
    Some(Timestamp::new(millis)).filter(|timestamp| *timestamp != Timestamp::NONE)
}

/// Converts a record's milliseconds to a duration; negative values become zero.
pub(super) fn millis(number: i32) -> Duration {
    Duration::from_millis(u64::try_from(number).unwrap_or_default())
}

/// Converts a duration to a record's milliseconds, saturating at `i32::MAX`.
pub(super) fn as_millis(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

/// The record of a committed offset, or its tombstone if `value` is `None`.
pub(super) fn offset_record(
    group: &str,
    topic: &str,
    partition: PartitionIndex,
    value: Option<&Committed>,
) -> CoordinatorRecord {
    let key = OffsetCommitKey { group, topic, partition: partition.get() };
    CoordinatorRecord {
        key: encode(OffsetCommitKey::TYPE, &key, 0),
        value: value.map(|committed| {
            let value = OffsetCommitValue {
                offset: committed.offset.get(),
                leader_epoch: committed.leader_epoch.get(),
                metadata: &committed.metadata,
                commit_timestamp: committed.commit_timestamp.get(),
                expire_timestamp: committed.expire_timestamp.unwrap_or(Timestamp::NONE).get(),
                topic_id: committed.topic_id,
                millstream_copied: committed.is_copied,
            };
            // Only version 1 has the expiry time, and only version 4 has the topic id.
            let version = match (committed.expire_timestamp, committed.topic_id.halves()) {
                (Some(_), _) => 1,
                (None, (0, 0)) => 3,
                (None, _) => 4,
            };
            encode(version, &value, version)
        }),
    }
}
