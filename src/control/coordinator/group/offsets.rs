//! The committed offsets of one group: what is durable, what is pending in open transactions, and
//! how many writes are in flight. Of several commits of a partition, the last in the log wins.

use std::collections::BTreeMap;

use crate::planted::{Bug, planted};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp, Uuid};

/// A committed offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Committed {
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) metadata: String,
    pub(super) commit_timestamp: Timestamp,
    /// When to forget it, if a client of old said so.
    pub(super) expire_timestamp: Option<Timestamp>,
    /// The topic's id, zero where it was not known.
    pub(super) topic_id: Uuid,
}

/// A durable commit of an open transaction.
#[derive(Debug)]
struct PendingOffset {
    producer: ProducerId,
    /// None once a later record of the log has taken effect.
    value: Option<Committed>,
}

#[derive(Debug, Default)]
struct Slot {
    durable: Option<Committed>,
    /// In the order of the log, at most one for each producer.
    pending: Vec<PendingOffset>,
    writes: usize,
    /// How many of `writes` are transactional.
    transactional_writes: usize,
}

impl Slot {
    /// Shows `value`, whose record follows those of the first `older` pending offsets.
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
    /// Whether nothing is committed and nothing under way.
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Whether anything is committed or pending.
    pub(super) fn any_durable(&self) -> bool {
        self.newest().next().is_some()
    }

    pub(super) fn get(&self, topic: &str, partition: PartitionIndex) -> Option<&Committed> {
        self.find(topic, partition)?.durable.as_ref()
    }

    /// Whether there is something to forget, now or when what is under way has ended.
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

    /// Every place that holds an offset, or will when what is under way has ended.
    pub(super) fn places(&self) -> impl Iterator<Item = (&str, PartitionIndex)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions.keys().map(move |partition| (topic.as_str(), *partition))
        })
    }

    /// The same of one topic.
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

    /// For each partition the last offset in the log, committed or pending.
    pub(super) fn newest(&self) -> impl Iterator<Item = (&str, PartitionIndex, &Committed)> {
        self.places().filter_map(|(topic, partition)| {
            let slot = self.find(topic, partition)?;
            let pending = slot.pending.last().and_then(|pending| pending.value.as_ref());
            Some((topic, partition, pending.or(slot.durable.as_ref())?))
        })
    }

    /// A write has been asked for.
    pub(super) fn begin(&mut self, topic: &str, partition: PartitionIndex, transactional: bool) {
        let slot = self.slot(topic, partition);
        slot.writes += 1;
        slot.transactional_writes += usize::from(transactional);
    }

    /// A write has succeeded or failed.
    pub(super) fn end(&mut self, topic: &str, partition: PartitionIndex, transactional: bool) {
        let slot = self.slot(topic, partition);
        slot.writes = slot.writes.checked_sub(1).expect("the write was begun");
        slot.transactional_writes -= usize::from(transactional);
        self.drop_if_empty(topic, partition);
    }

    /// Applies a record outside of transactions. A tombstone removes pending offsets too.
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

    /// Applies the marker of `producer`.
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
