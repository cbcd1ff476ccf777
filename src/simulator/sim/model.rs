//! What clients know to be true: which record stands at which offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::report::Violation;
use super::transactions::TransactionModel;
use crate::metadata::Image;
use crate::record::Record;
use crate::types::Uuid;

/// Which record it is: who wrote it, and the how many-th of that writer in its partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Identity {
    /// The client that wrote it.
    pub(super) client: u32,
    /// Counts the client's records of one partition.
    pub(super) number: u64,
}

impl Identity {
    /// As the start of a record's value.
    pub(super) fn encode(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        bytes[..4].copy_from_slice(&self.client.to_be_bytes());
        bytes[4..].copy_from_slice(&self.number.to_be_bytes());
        bytes
    }

    /// Its key, where topics are compacted: mostly one of few, so that the record is replaced soon,
    /// and sometimes one that no other record has, which is missed when it is lost.
    pub(super) fn key(self) -> [u8; 12] {
        if self.number.is_multiple_of(5) {
            return self.encode();
        }
        let mut key = [u8::MAX; 12];
        key[0] = ((u64::from(self.client) * 7 + self.number * 3) % 13) as u8;
        key
    }

    /// Whether its key may be that of others.
    pub(super) fn shares_key(self) -> bool {
        self.key() != self.encode()
    }

    /// Whether it deletes its key.
    pub(super) fn is_tombstone(self) -> bool {
        self.number % 11 == 3
    }

    /// From the start of a record's value.
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let (client, rest) = value.split_first_chunk()?;
        let (number, _) = rest.split_first_chunk()?;
        Some(Self { client: u32::from_be_bytes(*client), number: u64::from_be_bytes(*number) })
    }
}

/// The key of the header that says which record it is: tombstones have no value for that.
pub(super) const IDENTITY_HEADER: &[u8] = b"identity";

pub(super) fn identity_of(record: &Record<'_>) -> Option<Identity> {
    let header = record.headers.iter().find(|header| header.key == IDENTITY_HEADER);
    record.value.or(header.and_then(|header| header.value)).and_then(Identity::decode)
}

/// A partition of one incarnation of a topic.
pub(super) type Key = (Uuid, i32);

/// What the topics of a run lose on purpose.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Cleanup {
    /// Nothing.
    #[default]
    Nothing,
    /// Old segments, by age or size.
    Retention,
    /// What a client deletes.
    Deletion,
    /// Records whose key has a later one.
    Compaction,
    /// The same, and what says that a key is deleted, some time after a compaction saw it.
    CompactionAndExpiry,
    /// What compaction removes and what a client deletes.
    CompactionAndDeletion,
}

impl Cleanup {
    pub(super) fn compacts(self) -> bool {
        matches!(self, Self::Compaction | Self::CompactionAndExpiry | Self::CompactionAndDeletion)
    }

    pub(super) fn moves_starts(self) -> bool {
        !matches!(self, Self::Nothing | Self::Compaction | Self::CompactionAndExpiry)
    }
}

/// What is known of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionModel {
    /// Records that were acknowledged, by offset.
    pub(super) acknowledged: BTreeMap<i64, Identity>,
    /// Records that a consumer was shown, by offset.
    pub(super) shown: BTreeMap<i64, Identity>,
    /// Deletions up to here were answered.
    pub(super) deleted_to: i64,
    /// And up to here some may have happened.
    pub(super) asked_to: i64,
}

/// What is known of a group: of the topic that it reads, by partition.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupModel {
    /// The topic, once a member knows it.
    pub(super) topic: Option<Uuid>,
    /// How far the group has committed, as members were told.
    pub(super) committed: BTreeMap<i32, i64>,
    /// How many commits of an offset of a partition were sent and not refused.
    pub(super) sent: BTreeMap<(i32, i64), u32>,
    /// The offsets that members have read.
    pub(super) processed: BTreeMap<i32, BTreeSet<i64>>,
    /// The member that was last told that a partition is its own, and when.
    pub(super) owners: BTreeMap<i32, (u32, u64)>,
}

/// Clients of a cluster are this many times slower: a failover takes much longer than a restart.
pub(super) const CLUSTER_PACE: u64 = 20;

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterModel {
    /// The newest committed metadata.
    pub(super) image: Option<Arc<Image>>,
    /// The world waits for the cluster to heal, so the operator starts nothing new.
    pub(super) is_healing: bool,
    /// The topic that CreateTopics has just returned.
    pub(super) created: Option<Uuid>,
    pub(super) producer_ids: BTreeSet<i64>,
    pub(super) voter_changes: u64,
    pub(super) has_rotten_segments: bool,
}

/// All that is known.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) partitions: BTreeMap<Key, PartitionModel>,
    /// Topics that were deleted, or may be: nothing is promised of them any more.
    pub(super) deleted: BTreeSet<Uuid>,
    pub(super) groups: BTreeMap<&'static str, GroupModel>,
    pub(super) transactions: TransactionModel,
    /// None in the world of a single node.
    pub(super) cluster: Option<ClusterModel>,
    /// What is lost on purpose.
    pub(super) cleanup: Cleanup,
    /// Topics have a compression of their own, for which large batches are prepared by jobs. Producers
    /// read back what they have just written.
    pub(super) recompresses: bool,
    /// Logs are truncated, and batches may be refused although they stay in the log.
    pub(super) has_replicas: bool,
    /// Clients that write with idempotence.
    pub(super) idempotent: BTreeSet<u32>,
    /// The first record that got OUT_OF_ORDER_SEQUENCE_NUMBER behind a retriable refusal.
    pub(super) out_of_order: Option<(Key, Identity)>,
    /// The first thing that was wrong.
    pub(super) violation: Option<Violation>,
    /// Batches acknowledged.
    pub(super) batches: u64,
    /// Offsets that groups have committed.
    pub(super) commits: u64,
    /// How often a member left its group, died or froze.
    pub(super) absences: u64,
    /// How often a consumer began again where a log starts, as its position was gone.
    pub(super) resets: u64,
}

impl Model {
    pub(super) fn has_rotten_segments(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.has_rotten_segments)
    }

    /// The factor from the clients' time to the brokers'.
    pub(super) fn pace(&self) -> u64 {
        if self.cluster.is_some() { CLUSTER_PACE } else { 1 }
    }

    pub(super) fn image(&self) -> Option<Arc<Image>> {
        self.cluster.as_ref()?.image.clone()
    }

    /// Notes that an answer is wrong, unless something was before.
    pub(super) fn violated(&mut self, what: String) {
        self.broken("answers", what);
    }

    /// Notes which property is broken, unless one was before.
    pub(super) fn broken(&mut self, property: &'static str, message: String) {
        self.violation.get_or_insert(Violation { property, message });
    }

    /// Notes the result of a property's check.
    pub(super) fn judge(&mut self, property: &'static str, result: Result<(), String>) {
        if let Err(message) = result {
            self.broken(property, message);
        }
    }

    /// A batch was acknowledged.
    pub(super) fn acknowledge(&mut self, key: Key, base_offset: i64, identities: &[Identity]) {
        self.batches += 1;
        let mut violation = None;
        let partition = self.partitions.entry(key).or_default();
        for (offset, identity) in (base_offset..).zip(identities) {
            let before = partition.acknowledged.insert(offset, *identity);
            if before.is_some_and(|before| before != *identity) {
                violation = Some(format!(
                    "offset {offset} of {key:?} was acknowledged for {before:?} and {identity:?}"
                ));
            }
            if let Some(shown) = partition.shown.get(&offset)
                && shown != identity
            {
                violation = Some(format!(
                    "offset {offset} of {key:?} was shown as {shown:?}, acknowledged for {identity:?}"
                ));
            }
        }
        violation.into_iter().for_each(|violation| self.broken("acknowledged", violation));
    }

    /// A consumer was shown a record.
    pub(super) fn show(&mut self, key: Key, offset: i64, identity: Identity) {
        let partition = self.partitions.entry(key).or_default();
        let acknowledged = partition.acknowledged.get(&offset).copied();
        let shown = partition.shown.insert(offset, identity);
        for before in [acknowledged, shown].into_iter().flatten() {
            if before != identity {
                let what =
                    format!("offset {offset} of {key:?} is {identity:?}, and was {before:?}");
                self.broken("shown", what);
            }
        }
    }
}
