//! The clients' model of transactions. An outcome is unknown until there is evidence: the response
//! to EndTxn, a record that a reader sees or skips, or a group's offset.

use std::collections::{BTreeMap, BTreeSet};

use super::check::stable::StableBounds;
use super::model::{Identity, Key};
use crate::types::Uuid;

/// A transaction's index in [`TransactionModel::all`].
pub(super) type TransactionNumber = usize;

#[derive(Clone, Debug, Default)]
pub(super) struct KnownTransaction {
    pub(super) id: &'static str,
    /// The producer id and epoch.
    pub(super) producer: (i64, i16),
    /// Set once the producer has sent a commit request.
    pub(super) may_commit: bool,
    /// Set if a newer producer had taken over the id before the commit request was sent.
    pub(super) is_fenced: bool,
    /// Whether the transaction committed, and a description of the first evidence for that outcome.
    /// `None` while the outcome is unknown.
    pub(super) outcome: Option<(bool, String)>,
    /// The input offsets of the records that the transaction copies.
    pub(super) copies: Vec<i64>,
}

impl KnownTransaction {
    pub(super) fn is_committed(&self) -> bool {
        matches!(self.outcome, Some((true, _)))
    }
}

/// An offset commit. The commit's metadata string is its index in [`KnownId::offsets`].
#[derive(Clone, Copy, Debug)]
pub(super) struct OffsetWrite {
    pub(super) offset: i64,
    /// `None` for a commit outside a transaction.
    pub(super) transaction: Option<TransactionNumber>,
    pub(super) first_sent: Option<u64>,
    pub(super) acknowledged: Option<u64>,
}

/// The clients' knowledge of one transactional id, and of the consumer group with the same name.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownId {
    /// Producers that got their epoch before this time are fenced.
    pub(super) fenced_before: u64,
    /// When each client last got an epoch; `u64::MAX` while it is asking for one.
    pub(super) claims: BTreeMap<u32, u64>,
    /// The partitions to which a client has sent a late marker of this id.
    pub(super) late_markers: BTreeSet<(&'static str, i32)>,
    pub(super) offsets: Vec<OffsetWrite>,
    /// If this id's producer copies records: the input offset at which it finished.
    pub(super) copied_to: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TransactionModel {
    /// The id and partition count of the two permanent topics. Empty until the topics and the
    /// coordinators exist.
    pub(super) topics: BTreeMap<&'static str, (Uuid, i32)>,
    pub(super) ids: BTreeMap<&'static str, KnownId>,
    pub(super) all: Vec<KnownTransaction>,
    pub(super) of_record: BTreeMap<Identity, TransactionNumber>,
    pub(super) stable: BTreeMap<Key, StableBounds>,
    /// The highest high watermark seen for each partition.
    pub(super) high_watermarks: BTreeMap<Key, i64>,
    /// Set once the wall clocks of the nodes disagree.
    pub(super) clocks_differ: bool,
    /// Set if partitions forget a producer between two of its transactions.
    pub(super) producers_expire: bool,
    /// For each producer, the coordinator epoch in its most recently read marker.
    pub(super) coordinator_epochs: BTreeMap<i64, i32>,
    /// Requests that the network delays, each with the time at which it arrives.
    pub(super) delayed: Vec<(u64, Vec<u8>)>,
    /// Set if the run has power cuts despite `ack.durability=memory`.
    pub(super) loses_memory: bool,
    /// Set once all producers have stopped and no partition has an open transaction.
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

/// The transaction counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    pub(super) committed: u64,
    pub(super) aborted: u64,
    pub(super) fenced: u64,
    pub(super) delayed: u64,
    pub(super) copied: u64,
    pub(super) unstable: u64,
    pub(super) exhausted: u64,
    pub(super) reused: u64,
}

impl TransactionCounts {
    pub(super) fn named(&self) -> [(&'static str, u64); 8] {
        [
            ("transactions committed", self.committed),
            ("transactions aborted", self.aborted),
            ("commits of zombies", self.fenced),
            ("requests delayed", self.delayed),
            ("records copied", self.copied),
            ("offsets unstable", self.unstable),
            ("producer ids exhausted", self.exhausted),
            ("sequences reused", self.reused),
        ]
    }
}
