//! The committed offsets of one group: durable values, values pending in open transactions, and the
//! number of writes in flight. If a partition has several commits, the last in the log wins.

use std::collections::BTreeMap;

use crate::planted::{Bug, planted};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp, Uuid};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Committed {
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) metadata: String,
    pub(super) commit_timestamp: Timestamp,
    /// Explicit expiry time, which only old clients set.
    pub(super) expire_timestamp: Option<Timestamp>,
    /// The topic's id at the time of the commit; zero if it was unknown.
    pub(super) topic_id: Uuid,
    /// Set if a mirror has written the offset, which then follows its source both ways.
    pub(super) is_copied: bool,
}

/// An offset that a transaction has written to the log. It takes effect only if the transaction
/// commits.
#[derive(Debug)]
struct PendingOffset {
    producer: ProducerId,
    /// `None` once a later record in the log has superseded this commit.
    value: Option<Committed>,
}

#[derive(Debug, Default)]
struct Slot {
    durable: Option<Committed>,
    /// The offsets of open transactions, in log order; at most one per producer.
    pending: Vec<PendingOffset>,
    writes: usize,
    /// How many of `writes` are transactional.
    transactional_writes: usize,
}

impl Slot {
    /// Makes `value` the visible offset. It supersedes the first `older` pending offsets, which
    /// precede it in the log.
    fn show(&mut self, value: Committed, older: usize) {
        self.durable = Some(value);
        if !planted(Bug::OlderCommitWins) {
            self.pending[..older].iter_mut().for_each(|pending| pending.value = None);
        }
    }
}

/// The offsets of one group, by topic and partition.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    topics: BTreeMap<String, BTreeMap<PartitionIndex, Slot>>,
}

impl Offsets {
    /// Whether no offset is committed, pending or being written.
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Whether the group has any offset in the log, either committed or pending in a transaction.
    pub(super) fn any_durable(&self) -> bool {
        self.newest().next().is_some()
    }

    pub(super) fn get(&self, topic: &str, partition: PartitionIndex) -> Option<&Committed> {
        self.find(topic, partition)?.durable.as_ref()
    }

    /// Whether the partition has an offset that is committed, pending or being written.
    pub(super) fn may_hold(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.topics.get(topic).is_some_and(|partitions| partitions.contains_key(&partition))
    }

    /// Whether a write in flight or an open transaction may change this offset.
    pub(super) fn may_change(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.find(topic, partition).is_some_and(|slot| slot.writes > 0 || !slot.pending.is_empty())
    }

    /// Whether an open transaction has written this offset, or is writing it.
    pub(super) fn is_unstable(&self, topic: &str, partition: PartitionIndex) -> bool {
        let slot = self.find(topic, partition);
        slot.is_some_and(|slot| slot.transactional_writes > 0 || !slot.pending.is_empty())
    }

    /// Every partition with an offset that is committed, pending or being written.
    pub(super) fn places(&self) -> impl Iterator<Item = (&str, PartitionIndex)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions.keys().map(move |partition| (topic.as_str(), *partition))
        })
    }

    /// Like [`Self::places`], for one topic.
    pub(super) fn places_of(&self, topic: &str) -> Vec<(String, PartitionIndex)> {
        let partitions = self.topics.get(topic).into_iter().flat_map(BTreeMap::keys);
        partitions.map(|partition| (topic.to_owned(), *partition)).collect()
    }

    /// Every committed offset.
    pub(super) fn durable(&self) -> impl Iterator<Item = (&str, PartitionIndex, &Committed)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions.iter().filter_map(move |(partition, slot)| {
                Some((topic.as_str(), *partition, slot.durable.as_ref()?))
            })
        })
    }

    /// For each partition, the offset value that was written last, whether committed or pending in
    /// a transaction.
    pub(super) fn newest(&self) -> impl Iterator<Item = (&str, PartitionIndex, &Committed)> {
        self.places().filter_map(|(topic, partition)| {
            let slot = self.find(topic, partition)?;
            let pending = slot.pending.last().and_then(|pending| pending.value.as_ref());
            Some((topic, partition, pending.or(slot.durable.as_ref())?))
        })
    }

    /// Registers that a record for this partition's offset is being appended.
    pub(super) fn begin(&mut self, topic: &str, partition: PartitionIndex, transactional: bool) {
        let slot = self.slot(topic, partition);
        slot.writes += 1;
        slot.transactional_writes += usize::from(transactional);
    }

    /// Counterpart of [`Self::begin`]: call when the append has succeeded or failed.
    pub(super) fn end(&mut self, topic: &str, partition: PartitionIndex, transactional: bool) {
        let slot = self.slot(topic, partition);
        slot.writes = slot.writes.checked_sub(1).expect("the write was begun");
        slot.transactional_writes -= usize::from(transactional);
        self.drop_if_empty(topic, partition);
    }

    /// Applies a non-transactional record. A tombstone also removes pending offsets.
    pub(super) fn set(&mut self, topic: &str, partition: PartitionIndex, value: Option<Committed>) {
        let slot = self.slot(topic, partition);
        match value {
            Some(value) => slot.show(value, slot.pending.len()),
            None => {
                (slot.durable, slot.pending) = (None, Vec::new());
                self.drop_if_empty(topic, partition);
            }
        }
    }

    /// Applies a record of an open transaction.
    pub(super) fn set_pending(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        producer: ProducerId,
        value: Committed,
    ) {
        let pending = &mut self.slot(topic, partition).pending;
        pending.retain(|pending| pending.producer != producer);
        pending.reserve_exact(1);
        pending.push(PendingOffset { producer, value: Some(value) });
    }

    /// Applies the commit or abort marker of `producer`.
    pub(super) fn end_transaction(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        producer: ProducerId,
        committed: bool,
    ) {
        let slot = self.slot(topic, partition);
        if let Some(index) = slot.pending.iter().position(|pending| pending.producer == producer) {
            let ended = slot.pending.remove(index);
            slot.pending.shrink_to_fit();
            if let Some(value) = ended.value.filter(|_| committed) {
                slot.show(value, index);
            }
        }
        self.drop_if_empty(topic, partition);
    }

    fn find(&self, topic: &str, partition: PartitionIndex) -> Option<&Slot> {
        self.topics.get(topic)?.get(&partition)
    }

    fn slot(&mut self, topic: &str, partition: PartitionIndex) -> &mut Slot {
        if !self.topics.contains_key(topic) {
            self.topics.insert(topic.to_owned(), BTreeMap::new());
        }
        let partitions = self.topics.get_mut(topic).expect("inserted above");
        partitions.entry(partition).or_default()
    }

    fn drop_if_empty(&mut self, topic: &str, partition: PartitionIndex) {
        let partitions = self.topics.get_mut(topic).expect("the caller has a slot there");
        let slot = &partitions[&partition];
        if slot.durable.is_none() && slot.writes == 0 && slot.pending.is_empty() {
            partitions.remove(&partition);
        }
        if partitions.is_empty() {
            self.topics.remove(topic);
        }
    }
}
