//! The state of one transactional id, and its record in `__transaction_state`
//! (`schema/kafka/transaction_records.txt`). Each record holds the whole state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::TransactionProtocol;
use crate::coordinator::{CoordinatorRecord, TransactionalProducer, framing};
use crate::protocol::messages::transaction_records::{
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use crate::protocol::{Array, DecodeError, Message as _};
use crate::types::{PartitionIndex, ProducerEpoch, ProducerId, Timestamp};

/// Kafka's transaction states, in the order of their codes in a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TransactionStatus {
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
    /// The transactional id does not exist: its record is a tombstone.
    Dead,
    /// Never entered: this coordinator fences a producer by going directly to `PrepareAbort`.
    /// Exists so that `ListTransactions` filters can name the state.
    PrepareEpochFence,
}

impl TransactionStatus {
    const ALL: [(Self, &'static str); 8] = [
        (Self::Empty, "Empty"),
        (Self::Ongoing, "Ongoing"),
        (Self::PrepareCommit, "PrepareCommit"),
        (Self::PrepareAbort, "PrepareAbort"),
        (Self::CompleteCommit, "CompleteCommit"),
        (Self::CompleteAbort, "CompleteAbort"),
        (Self::Dead, "Dead"),
        (Self::PrepareEpochFence, "PrepareEpochFence"),
    ];

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, known)| *known == name).map(|(status, _)| *status)
    }

    /// Whether the id exists, and has no open or ending transaction.
    pub(super) fn is_idle(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }

    /// Whether the outcome is decided and markers are still missing.
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// A partition identified by topic name, as in records.
pub type PartitionName = (Arc<str>, PartitionIndex);

/// The partitions of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TransactionPartitions {
    topics: BTreeMap<Arc<str>, BTreeSet<PartitionIndex>>,
    /// Upper bound of the partitions' size in a record.
    encoded_bytes: usize,
}

impl TransactionPartitions {
    /// Per-topic overhead in a record: two length prefixes and the tagged fields.
    const TOPIC_BYTES: usize = 8;

    pub(super) fn insert(&mut self, (topic, partition): PartitionName) {
        let partitions = self.topics.entry(topic).or_insert_with_key(|topic| {
            self.encoded_bytes += topic.len() + Self::TOPIC_BYTES;
            BTreeSet::new()
        });
        if partitions.insert(partition) {
            self.encoded_bytes += size_of::<i32>();
        }
    }

    pub(super) fn contains(&self, (topic, partition): &PartitionName) -> bool {
        self.topics.get(topic).is_some_and(|partitions| partitions.contains(partition))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = PartitionName> {
        let topics = self.topics.iter();
        topics.flat_map(|(topic, all)| all.iter().map(|partition| (Arc::clone(topic), *partition)))
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    /// Each topic with its partition indexes.
    pub fn by_topic(&self) -> Vec<(&str, Vec<i32>)> {
        let topics = self.topics.iter();
        topics.map(|(topic, all)| (&**topic, all.iter().map(|it| it.get()).collect())).collect()
    }
}

impl FromIterator<PartitionName> for TransactionPartitions {
    fn from_iter<I: IntoIterator<Item = PartitionName>>(names: I) -> Self {
        let mut partitions = Self::default();
        names.into_iter().for_each(|name| partitions.insert(name));
        partitions
    }
}

/// The persistent state of a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionMetadata {
    /// The current producer id and epoch. While a transaction is ending, its markers carry these.
    pub producer: TransactionalProducer,
    /// The previous producer id, which was replaced when its epochs ran out, or -1.
    pub(super) previous_producer_id: ProducerId,
    /// The new producer id that replaces an id whose epochs have run out, once the transaction's
    /// markers are written; -1 if there is none.
    pub(super) next_producer_id: ProducerId,
    pub timeout_ms: i32,
    pub status: TransactionStatus,
    pub partitions: TransactionPartitions,
    /// When the latest transaction began, or -1.
    pub started: Timestamp,
    pub(super) updated: Timestamp,
    /// The transaction protocol version that the latest state change used.
    pub(super) protocol: TransactionProtocol,
}

impl TransactionMetadata {
    /// The state of an id that does not exist.
    pub(super) fn dead() -> Self {
        Self {
            producer: TransactionalProducer { id: ProducerId::NONE, epoch: ProducerEpoch::new(-1) },
            previous_producer_id: ProducerId::NONE,
            next_producer_id: ProducerId::NONE,
            timeout_ms: 0,
            status: TransactionStatus::Dead,
            partitions: TransactionPartitions::default(),
            started: Timestamp::NONE,
            updated: Timestamp::NONE,
            protocol: TransactionProtocol::V1,
        }
    }

    /// Encodes this state as a record. Value version 1 is used if `transaction.version` is 1 or
    /// higher. It is also used for protocol V2, because version 0 cannot store the protocol or the
    /// next producer id.
    pub(super) fn record(&self, transactional_id: &str, feature_level: i16) -> CoordinatorRecord {
        let key = TransactionLogKey { transactional_id };
        let key = framing::encode(TransactionLogKey::TYPE, &key, 0);
        if self.status == TransactionStatus::Dead {
            return CoordinatorRecord { key, value: None };
        }
        let topics = self.partitions.by_topic();
        let topics: Vec<PartitionsSchema<'_>> = topics
            .iter()
            .map(|(topic, all)| PartitionsSchema { topic, partition_ids: Array::new(all) })
            .collect();
        let has_partitions = self.status != TransactionStatus::Empty;
        let value = TransactionLogValue {
            producer_id: self.producer.id.get(),
            previous_producer_id: self.previous_producer_id.get(),
            next_producer_id: self.next_producer_id.get(),
            producer_epoch: self.producer.epoch.get(),
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: self.status as i8,
            transaction_partitions: has_partitions.then(|| Array::new(&topics)),
            transaction_last_update_timestamp_ms: self.updated.get(),
            transaction_start_timestamp_ms: self.started.get(),
            client_transaction_version: self.protocol.level().into(),
            ..Default::default()
        };
        let version = i16::from(feature_level >= 1 || self.protocol == TransactionProtocol::V2);
        CoordinatorRecord { key, value: Some(framing::encode(version, &value, version)) }
    }

    /// Decodes a record into a transactional id and its state. Returns `None` for an unknown record
    /// type.
    ///
    /// # Errors
    ///
    /// The record is damaged or has an unknown version.
    pub fn decode<'a>(
        key: &'a [u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(&'a str, Self)>, DecodeError> {
        let (TransactionLogKey::TYPE, key) = framing::prefix(key)? else { return Ok(None) };
        let id = TransactionLogKey::decode(key, 0)?.transactional_id;
        let Some(value) = value else { return Ok(Some((id, Self::dead()))) };
        let (version, value) = framing::prefix(value)?;
        let value = TransactionLogValue::decode(value, version)?;
        let written = &TransactionStatus::ALL[..=TransactionStatus::Dead as usize];
        let status = usize::try_from(value.transaction_status).ok().and_then(|it| written.get(it));
        let (status, _) = *status.ok_or(DecodeError::UnsupportedVersion)?;
        let topics = value.transaction_partitions.unwrap_or(Array::EMPTY);
        let partitions = topics.iter().flat_map(|topic| {
            let name: Arc<str> = topic.topic.into();
            let all = topic.partition_ids.into_iter();
            all.map(move |index| (Arc::clone(&name), PartitionIndex::new(index)))
        });
        let metadata = Self {
            producer: TransactionalProducer::new(value.producer_id, value.producer_epoch),
            previous_producer_id: ProducerId::new(value.previous_producer_id),
            next_producer_id: ProducerId::new(value.next_producer_id),
            timeout_ms: value.transaction_timeout_ms,
            status,
            partitions: partitions.collect(),
            started: Timestamp::new(value.transaction_start_timestamp_ms),
            updated: Timestamp::new(value.transaction_last_update_timestamp_ms),
            protocol: TransactionProtocol::of_version(value.client_transaction_version, 2),
        };
        Ok(Some((id, metadata)))
    }
}
