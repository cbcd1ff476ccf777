//! Transactional offset commits, which are pending until the transaction's marker is in the log.
//! This module indexes them by producer; the values are kept with their groups (`offsets.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::append::OffsetChange;
use super::records::{self, Replayed};
use super::{AppendId, Groups, TransactionalProducer};
use crate::planted::{Bug, planted};
use crate::protocol::DecodeError;
use crate::types::{PartitionIndex, ProducerId, Timestamp};

/// Memory limit for offsets that are pending in open transactions. Above it, transactional commits
/// fail with a retriable error until transactions end or time out.
const PENDING_BYTES_MAX: usize = 16 << 20;
/// Estimated memory of a pending offset, excluding its names and metadata.
const ENTRY_BYTES: usize = 256;

/// Group, topic and partition.
type OffsetKey = (Arc<str>, String, PartitionIndex);

/// The offsets that each open transaction has written, each with its size in bytes.
#[derive(Debug, Default)]
pub(super) struct PendingIndex {
    by_producer: BTreeMap<ProducerId, BTreeMap<OffsetKey, usize>>,
    bytes: usize,
}

impl PendingIndex {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= PENDING_BYTES_MAX
    }

    fn insert(&mut self, producer: ProducerId, key: OffsetKey, metadata_bytes: usize) {
        let bytes = ENTRY_BYTES + key.0.len() + key.1.len() + metadata_bytes;
        let replaced = self.by_producer.entry(producer).or_default().insert(key, bytes);
        self.bytes = self.bytes + bytes - replaced.unwrap_or(0);
    }

    fn remove(&mut self, producer: ProducerId) -> impl Iterator<Item = OffsetKey> + use<> {
        let keys = self.by_producer.remove(&producer).unwrap_or_default();
        self.bytes -= keys.values().sum::<usize>();
        keys.into_keys()
    }
}

impl Groups {
    /// The producer whose transaction an in-flight append belongs to, if any. The caller must write
    /// such an append as a transactional batch without a sequence number.
    pub fn producer_of(&self, append: AppendId) -> Option<TransactionalProducer> {
        self.appends.purpose(append)?.producer()
    }

    /// Like [`Groups::replay`], for a record of a transactional batch.
    ///
    /// # Errors
    ///
    /// The record is damaged. No state changes then.
    ///
    /// # Panics
    ///
    /// If the groups are already loaded.
    pub fn replay_in_transaction(
        &mut self,
        producer: ProducerId,
        written: Timestamp,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        assert!(!self.is_loaded, "records are replayed first");
        match records::decode(key, value)? {
            Replayed::Offset(_) if planted(Bug::LosePendingOffsets) => {}
            Replayed::Offset(change) => self.apply_offset(change, Some(producer)),
            _ => self.replay(written, key, value)?,
        }
        Ok(())
    }

    /// Commits or discards a producer's pending offsets when its transaction marker is durable,
    /// during or after the replay. Markers, replayed records and successful appends must be
    /// reported in log order.
    pub fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let committed = committed || planted(Bug::CommitAbortedOffsets);
        for (id, topic, partition) in self.pending.remove(producer) {
            // A tombstone may have removed the pending offset, and its group too.
            let Some(group) = self.groups.get_mut(&id) else { continue };
            group.offsets.end_transaction(&topic, partition, producer, committed);
            self.drop_if_vacant(&id);
        }
    }

    /// Applies a durable offset record. With a `producer`, the offset stays pending until the
    /// transaction ends, except that a tombstone takes effect at once, as in Kafka.
    pub(super) fn apply_offset(&mut self, change: OffsetChange, producer: Option<ProducerId>) {
        let OffsetChange { group: id, topic, partition, value } = change;
        let group = self.group(&id);
        group.committed |= value.is_some();
        match (value, producer) {
            (Some(value), Some(producer)) if !planted(Bug::ShowPendingOffsets) => {
                let metadata_bytes = value.metadata.len();
                group.offsets.set_pending(&topic, partition, producer, value);
                let key = (Arc::clone(&group.id), topic, partition);
                self.pending.insert(producer, key, metadata_bytes);
            }
            (value, _) => {
                group.offsets.set(&topic, partition, value);
                if group.is_vacant() {
                    self.groups.remove(&id);
                }
            }
        }
    }
}
