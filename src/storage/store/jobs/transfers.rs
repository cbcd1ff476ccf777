//! Transfers a partition, with its in-memory tail and open files, from one shard's store to
//! another's. The transfer itself writes nothing; `lane/handover.rs` keeps it recoverable.

use crate::partition::Partition;
use crate::store::append::PendingAnswer;
use crate::store::table::{StoredPartition, is_transferable};
use crate::types::{Offset, TopicPartition};

/// The memory and disk space that transferred partitions need in a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TransferRoom {
    pub tail_bytes: usize,
    /// Appended bytes for which the segments have no disk space reserved.
    pub unreserved_bytes: u64,
    /// Mask of the partitions' log directories: one bit per index, modulo 64.
    pub directories: u64,
}

impl TransferRoom {
    /// Subtracts `part` from this room. Returns `false` if it does not fit.
    pub fn take(&mut self, part: Self) -> bool {
        let tail_bytes = self.tail_bytes.checked_sub(part.tail_bytes);
        let left = tail_bytes.zip(self.unreserved_bytes.checked_sub(part.unreserved_bytes));
        let left = left.filter(|_| part.directories & !self.directories == 0);
        if let Some((tail_bytes, unreserved_bytes)) = left {
            *self = Self { tail_bytes, unreserved_bytes, ..*self };
        }
        left.is_some()
    }
}

/// A partition in transit between two stores.
#[derive(Debug)]
pub struct TransferredPartition {
    pub(crate) partition: Partition,
    /// Appends that wait for followers.
    pub(crate) answers: Vec<PendingAnswer>,
    /// The offset at which the scrub pass resumes.
    pub(crate) unscrubbed: Option<Offset>,
    pub(crate) usage_bytes: u64,
}

impl TransferredPartition {
    pub fn id(&self) -> TopicPartition {
        self.partition.id
    }
}

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// Indexes of the partitions that are about to leave for another shard. Their disk requests are
    /// not paced, since clients wait for the transfer.
    leaving: Vec<u32>,
    /// Room set aside for the partitions that are about to arrive.
    expected: Vec<TransferRoom>,
}

/// Whether the partition's own state and claims allow a transfer.
pub(crate) fn is_free_to_leave(partition: &StoredPartition) -> bool {
    is_transferable(partition)
        && !partition.has_long_claim()
        && !partition.log.is_starved()
        && !partition.replica.lacks_space
        && !partition.replica.is_stranded()
}

impl Transfers {
    pub(crate) fn leaving(&self) -> &[u32] {
        &self.leaving
    }

    pub(crate) fn set_leaving(&mut self, slots: Vec<u32>) {
        self.leaving = slots;
    }

    pub(crate) fn expect(&mut self, room: TransferRoom) {
        self.expected.push(room);
    }

    pub(crate) fn take_expected(&mut self) -> Vec<TransferRoom> {
        std::mem::take(&mut self.expected)
    }
}
