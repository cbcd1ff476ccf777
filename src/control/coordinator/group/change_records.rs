//! Record encoding and decoding shared by consumer, streams and share groups. All store each
//! change as one record; their formats differ only in the message types and in whether partitions
//! or tasks are assigned.

use crate::protocol::Array;
use crate::types::{PartitionIndex, TopicPartition, Uuid};

/// Defines `record`, `decode` and `Change::is_tombstone` for the `Change` enum in scope.
///
/// Each row is `Variant(field) => KeyMessage, write, read;`. `field` is the key's field besides the
/// group id, if it has one. `write` encodes the value with its version, and `read` decodes it.
macro_rules! change_records {
    ($($variant:ident $(($field:ident))? => $key:ident, $write:ident, $read:ident;)+) => {
        impl Change {
            pub(crate) fn is_tombstone(&self) -> bool {
                match self {
                    $(Self::$variant(.., value) => value.is_none(),)+
                }
            }
        }

        pub(super) fn record(group_id: &str, change: &Change) -> CoordinatorRecord {
            match change {
                $(Change::$variant($($field,)? value) => CoordinatorRecord {
                    key: encode($key::TYPE, &$key { group_id, $($field)? }, 0),
                    value: value.as_ref().map(|value| $write(value)),
                },)+
            }
        }

        /// Decodes a record of type `kind` into a group id and a change. Returns `None` if the type
        /// does not belong to this kind of group.
        pub(crate) fn decode(
            kind: i16,
            key: &[u8],
            value: Option<(i16, &[u8])>,
        ) -> Result<Option<(Arc<str>, Change)>, DecodeError> {
            match kind {
                $($key::TYPE => {
                    let key = $key::decode(key, 0)?;
                    let value = value.map(|(version, bytes)| $read(bytes, version)).transpose()?;
                    let change = Change::$variant($(key.$field.into(),)? value.map(Into::into));
                    Ok(Some((key.group_id.into(), change)))
                })+
                _ => Ok(None),
            }
        }

        /// Checks that a change and its tombstone survive encoding and decoding.
        #[cfg(test)]
        fn assert_read_back(change: Change) {
            use $crate::coordinator::group::records::prefix;

            let CoordinatorRecord { key, value } = record("g", &change);
            assert_eq!(change.is_tombstone(), value.is_none());
            let (kind, key) = prefix(&key).unwrap();
            let value = value.as_deref().map(|value| prefix(value).unwrap());
            assert_eq!(decode(kind, key, value), Ok(Some(("g".into(), change))));
            let (_, tombstone) = decode(kind, key, None).unwrap().unwrap();
            assert!(tombstone.is_tombstone() && record("g", &tombstone).value.is_none());
        }
    };
}
pub(super) use change_records;

/// Defines `target_epoch` and `read_target_epoch`, which encode and decode a group's target
/// assignment epoch as the message `$value`. All kinds of groups use messages with the same
/// fields, where 0 stands for an unknown timestamp.
macro_rules! target_epoch_value {
    ($value:ident) => {
        fn target_epoch(target: &TargetEpoch) -> Vec<u8> {
            let assignment_timestamp = target.timestamp.map_or(0, Timestamp::get);
            encode(0, &$value { assignment_epoch: target.epoch, assignment_timestamp }, 0)
        }

        fn read_target_epoch(bytes: &[u8], version: i16) -> Result<TargetEpoch, DecodeError> {
            let $value { assignment_epoch, assignment_timestamp } = $value::decode(bytes, version)?;
            let timestamp =
                (assignment_timestamp > 0).then(|| Timestamp::new(assignment_timestamp));
            Ok(TargetEpoch { epoch: assignment_epoch, timestamp })
        }
    };
}
pub(super) use target_epoch_value;

/// Defines the codecs of the group epoch and a member's target for groups that assign partitions.
macro_rules! partition_values {
    ($epoch:ident, $target:ident) => {
        fn group_epoch(&GroupEpoch { epoch, metadata_hash }: &GroupEpoch) -> Vec<u8> {
            encode(0, &$epoch { epoch, metadata_hash }, 0)
        }

        fn read_group_epoch(bytes: &[u8], version: i16) -> Result<GroupEpoch, DecodeError> {
            let value = $epoch::decode(bytes, version)?;
            Ok(GroupEpoch { epoch: value.epoch, metadata_hash: value.metadata_hash })
        }

        fn target(partitions: &Partitions) -> Vec<u8> {
            let lists = by_topic(partitions.iter().map(|partition| (*partition, 0)));
            let topics = lists.iter().map(|(topic_id, partitions, _)| TargetPartitions {
                topic_id: *topic_id,
                partitions: partitions.into(),
            });
            let topics: Vec<_> = topics.collect();
            encode(0, &$target { topic_partitions: (&topics).into() }, 0)
        }

        fn read_target(bytes: &[u8], version: i16) -> Result<Partitions, DecodeError> {
            let topics = $target::decode(bytes, version)?.topic_partitions;
            Ok(topics.iter().flat_map(|it| partitions(it.topic_id, it.partitions)).collect_tree())
        }
    };
}
pub(super) use partition_values;

/// A topic id or subtopology id, some of its partitions, and the assignment epoch of each.
pub(super) type PartitionList<K> = (K, Vec<i32>, Vec<i32>);

/// Groups `(id, partition, epoch)` items by id. The items must be sorted by id.
pub(super) fn partition_lists<K: PartialEq>(
    items: impl Iterator<Item = (K, i32, i32)>,
) -> Vec<PartitionList<K>> {
    let mut lists: Vec<PartitionList<K>> = Vec::new();
    for (id, partition, epoch) in items {
        match lists.last_mut() {
            Some((last, partitions, epochs)) if *last == id => {
                partitions.push(partition);
                epochs.push(epoch);
            }
            _ => lists.push((id, vec![partition], vec![epoch])),
        }
    }
    lists
}

pub(super) fn by_topic(
    partitions: impl Iterator<Item = (TopicPartition, i32)>,
) -> Vec<PartitionList<Uuid>> {
    partition_lists(partitions.map(|(it, epoch)| (it.topic, it.partition.get(), epoch)))
}

pub(super) fn partitions(
    topic: Uuid,
    indexes: Array<'_, i32>,
) -> impl Iterator<Item = TopicPartition> {
    let indexes = indexes.iter().map(PartitionIndex::new);
    indexes.map(move |partition| TopicPartition { topic, partition })
}

/// Yields the assignment epochs for a record's list of partitions: first the `recorded` ones, then
/// `member_epoch` endlessly, for partitions without a recorded epoch. Kafka records no epochs
/// before version 4.2 (KIP-1251), and in streams groups only those of active tasks.
pub(super) fn assignment_epochs(
    recorded: Option<Array<'_, i32>>,
    member_epoch: i32,
) -> impl Iterator<Item = i32> {
    recorded.into_iter().flatten().chain(core::iter::repeat(member_epoch))
}
