//! The records of `__share_group_state`, in Kafka's formats.

use super::request::{DeliveryState, ShareKey, ShareState, StateBatch};
use crate::coordinator::CoordinatorRecord;
use crate::coordinator::framing::{encode, prefix};
use crate::protocol::messages::share_records::{
    self, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue,
};
use crate::protocol::{Array, DecodeError, Message as _};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicPartition};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VERSION: i16 = 0;

/// A change to the stored state of one share partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareRecord {
    /// Replaces the state.
    Snapshot {
        snapshot_epoch: i32,
        created: Timestamp,
        written: Timestamp,
        state: ShareState,
    },
    /// Is merged into the state. The record does not store a state epoch.
    Update {
        snapshot_epoch: i32,
        change: ShareState,
    },
    Tombstone,
}

impl ShareRecord {
    /// Decodes a record. Returns `None` for a record of an unknown type.
    ///
    /// # Errors
    ///
    /// The record is damaged.
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(ShareKey, Self)>, DecodeError> {
        let (kind, key) = prefix(key)?;
        let record = match (kind, value.map(prefix)) {
            (SNAPSHOT, None) => Self::Tombstone,
            (SNAPSHOT, Some(value)) => {
                let (version, value) = value?;
                Self::of_snapshot(&ShareSnapshotValue::decode(value, version)?)
            }
            (UPDATE, Some(value)) => {
                let (version, value) = value?;
                Self::of_update(&ShareUpdateValue::decode(value, version)?)
            }
            _ => return Ok(None),
        };
        // Both types of keys have the same fields.
        let key = ShareSnapshotKey::decode(key, 0)?;
        let partition =
            TopicPartition { topic: key.topic_id, partition: PartitionIndex::new(key.partition) };
        Ok(Some((ShareKey { group: key.group_id.into(), partition }, record)))
    }

    fn of_snapshot(value: &ShareSnapshotValue<'_>) -> Self {
        Self::Snapshot {
            snapshot_epoch: value.snapshot_epoch,
            created: Timestamp::new(value.create_timestamp),
            written: Timestamp::new(value.write_timestamp),
            state: ShareState {
                state_epoch: value.state_epoch,
                leader_epoch: LeaderEpoch::new(value.leader_epoch),
                start_offset: Offset::new(value.start_offset),
                delivery_complete_count: value.delivery_complete_count,
                batches: value.state_batches.iter().map(decoded_batch).collect(),
            },
        }
    }

    fn of_update(value: &ShareUpdateValue<'_>) -> Self {
        let change = ShareState {
            state_epoch: -1,
            leader_epoch: LeaderEpoch::new(value.leader_epoch),
            start_offset: Offset::new(value.start_offset),
            delivery_complete_count: value.delivery_complete_count,
            batches: value.state_batches.iter().map(decoded_batch).collect(),
        };
        Self::Update { snapshot_epoch: value.snapshot_epoch, change }
    }

    pub fn encode(&self, key: &ShareKey) -> CoordinatorRecord {
        let (kind, value) = match self {
            Self::Snapshot { snapshot_epoch, created, written, state } => {
                let batches = encoded_batches(state);
                let value = ShareSnapshotValue {
                    snapshot_epoch: *snapshot_epoch,
                    state_epoch: state.state_epoch,
                    leader_epoch: state.leader_epoch.get(),
                    start_offset: state.start_offset.get(),
                    delivery_complete_count: state.delivery_complete_count,
                    create_timestamp: created.get(),
                    write_timestamp: written.get(),
                    state_batches: Array::new(&batches),
                };
                (SNAPSHOT, Some(encode(VERSION, &value, VERSION)))
            }
            Self::Update { snapshot_epoch, change } => {
                let batches = encoded_batches(change);
                let value = ShareUpdateValue {
                    snapshot_epoch: *snapshot_epoch,
                    leader_epoch: change.leader_epoch.get(),
                    start_offset: change.start_offset.get(),
                    delivery_complete_count: change.delivery_complete_count,
                    state_batches: Array::new(&batches),
                };
                (UPDATE, Some(encode(VERSION, &value, VERSION)))
            }
            Self::Tombstone => (SNAPSHOT, None),
        };
        let key = ShareSnapshotKey {
            group_id: &key.group,
            topic_id: key.partition.topic,
            partition: key.partition.partition.get(),
        };
        CoordinatorRecord { key: encode(kind, &key, 0), value }
    }
}

fn decoded_batch(batch: share_records::StateBatch) -> StateBatch {
    StateBatch {
        first_offset: Offset::new(batch.first_offset),
        last_offset: Offset::new(batch.last_offset),
        state: DeliveryState::of_stored(batch.delivery_state),
        delivery_count: batch.delivery_count,
    }
}

fn encoded_batches(state: &ShareState) -> Vec<share_records::StateBatch> {
    let encoded = |batch: &StateBatch| share_records::StateBatch {
        first_offset: batch.first_offset.get(),
        last_offset: batch.last_offset.get(),
        delivery_state: batch.state.code(),
        delivery_count: batch.delivery_count,
    };
    state.batches.iter().map(encoded).collect()
}
