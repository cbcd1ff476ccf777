//! What clients know of transactions. An outcome is unknown until there is evidence of it: the
//! response to EndTxn, a record that a reader is shown or spared, an offset of a group.

use std::collections::BTreeMap;

use super::model::{Identity, Key};
use crate::types::Uuid;

/// A transaction's index in [`TransactionModel::all`].
pub(super) type TransactionNumber = usize;

#[derive(Clone, Debug, Default)]
pub(super) struct KnownTransaction {
    pub(super) id: &'static str,
    /// The producer id and epoch.
    pub(super) producer: (i64, i16),
    /// The producer has sent a request to commit.
    pub(super) may_commit: bool,
    /// A newer producer had taken over the id before that request was sent.
    pub(super) is_fenced: bool,
    /// Whether it is committed, and the first evidence of that.
    pub(super) outcome: Option<(bool, String)>,
    /// The input offsets of the records that it copies.
    pub(super) copies: Vec<i64>,
}

impl KnownTransaction {
    pub(super) fn is_committed(&self) -> bool {
        matches!(self.outcome, Some((true, _)))
    }
}

/// A commit of a group's offset. Its metadata is its index in [`KnownId::offsets`].
#[derive(Clone, Copy, Debug)]
pub(super) struct OffsetWrite {
    pub(super) offset: i64,
    /// None for a plain commit.
    pub(super) transaction: Option<TransactionNumber>,
    pub(super) first_sent: Option<u64>,
    pub(super) acknowledged: Option<u64>,
}

/// A transactional id, and the group of the same name.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownId {
    /// Producers that got their epoch before this time are fenced.
    pub(super) fenced_before: u64,
    /// When each client last got an epoch; `u64::MAX` while it is asking for one.
    pub(super) claims: BTreeMap<u32, u64>,
    pub(super) offsets: Vec<OffsetWrite>,
    /// Where a copier has found the end of its input.
    pub(super) copied_to: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TransactionModel {
    /// The id and partition count of the two lasting topics. Empty until they and the coordinators
    /// exist.
    pub(super) topics: BTreeMap<&'static str, (Uuid, i32)>,
    pub(super) ids: BTreeMap<&'static str, KnownId>,
    pub(super) all: Vec<KnownTransaction>,
    pub(super) of_record: BTreeMap<Identity, TransactionNumber>,
    /// The highest last stable offset that each partition has shown.
    pub(super) stable: BTreeMap<Key, i64>,
    /// The same for the high watermark.
    pub(super) high_watermarks: BTreeMap<Key, i64>,
    /// The wall clocks of the nodes are apart.
    pub(super) clocks_differ: bool,
    /// The coordinator epoch in the last marker that was read of each producer.
    pub(super) coordinator_epochs: BTreeMap<i64, i32>,
    /// Requests that the network delays, each with the time at which it arrives.
    pub(super) delayed: Vec<(u64, Vec<u8>)>,
    /// Topics acknowledge from memory, and the power is cut nevertheless.
    pub(super) loses_memory: bool,
    /// All producers have stopped, and no partition has an open transaction.
    pub(super) have_ended: bool,
    pub(super) counts: TransactionCounts,
}

impl TransactionModel {
    pub(super) fn id(&mut self, id: &'static str) -> &mut KnownId {
        self.ids.entry(id).or_default()
    }

    /// Whether a record is outside of transactions, or in one that is known to be committed.
    pub(super) fn is_visible(&self, record: Identity) -> bool {
        self.of_record.get(&record).is_none_or(|number| self.all[*number].is_committed())
    }
}

/// What the transactions of a run did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    pub(super) committed: u64,
    pub(super) aborted: u64,
    pub(super) fenced: u64,
    pub(super) delayed: u64,
    pub(super) copied: u64,
    pub(super) unstable: u64,
    pub(super) exhausted: u64,
}

impl TransactionCounts {
    pub(super) fn named(&self) -> [(&'static str, u64); 7] {
        [
            ("transactions committed", self.committed),
            ("transactions aborted", self.aborted),
            ("commits of zombies", self.fenced),
            ("requests delayed", self.delayed),
            ("records copied", self.copied),
            ("offsets unstable", self.unstable),
            ("producer ids exhausted", self.exhausted),
        ]
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.fenced += other.fenced;
        self.delayed += other.delayed;
        self.copied += other.copied;
        self.unstable += other.unstable;
        self.exhausted += other.exhausted;
    }
}
