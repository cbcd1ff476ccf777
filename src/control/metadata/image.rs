//! The state of the cluster at one point of the metadata log, or of a broker's journal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::journal::{self, JournalEntry, SnapshotFault};
use super::kafka::{CarriedRecords, KeptKey};
use super::node::{Broker, ControllerNode};
use super::quota::{QuotaEntity, QuotaValue, Quotas};
use super::record::{LogIndex, MetadataRecord, NO_LEADER, PartitionState};
use super::topic_table::TopicTable;
use super::{FORMAT_11_LEVEL, MILLSTREAM_REPLICATION, put, resource_type, tally};
use crate::config::Endpoint;
use crate::planted::{Bug, planted};
use crate::types::{
    ClusterId, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TopicPartition, Uuid,
};

/// The settings of one resource, by name.
pub(super) type Settings = BTreeMap<String, String>;

/// Resource type of the settings records that mark a replica as a stray, whose files are kept when
/// it is removed. Kafka has no such type.
const STRAY_MARK: i8 = -1;
/// Sentinel partition epoch: a `Partition` record with this epoch removes the topic's
/// highest-numbered partition from the broker's local image.
const REMOVED_EPOCH: i32 = -1;

/// Marks a replica as a stray, whose files are kept when it is removed. Holds the term (the run of
/// this node) in which the mark was set, and the replica's generation.
type StrayMark = (u64, u32);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    pub id: Uuid,
    pub name: Arc<str>,
    /// Indexed by partition number.
    pub partitions: Vec<PartitionState>,
    /// The settings set explicitly on this topic, as unparsed strings.
    pub settings: Arc<Settings>,
}

impl Topic {
    /// Each partition with its state.
    pub fn states(&self) -> impl Iterator<Item = (TopicPartition, &PartitionState)> {
        let id = |index| TopicPartition { topic: self.id, partition: PartitionIndex::new(index) };
        (0..).map(id).zip(&self.partitions)
    }
}

/// An immutable snapshot of the cluster's metadata. Cheap to share, and replaced as a whole.
#[derive(Clone, PartialEq, Eq)]
pub struct Image {
    /// Position of the last entry applied.
    pub at: LogIndex,
    pub cluster_id: ClusterId,
    /// Whether this metadata belongs to a cluster rather than to a standalone broker.
    pub is_member: bool,
    pub brokers: BTreeMap<NodeId, Broker>,
    pub controllers: BTreeMap<NodeId, ControllerNode>,
    /// The lowest producer id that has not been allocated.
    pub next_producer_id: ProducerId,
    /// Ids of deleted topics whose data may still be in a write-ahead log.
    pub removed: Arc<BTreeSet<Uuid>>,
    /// The finalized level of each feature.
    pub features: BTreeMap<String, i16>,
    /// The quotas of each entity that has any.
    pub quotas: Arc<BTreeMap<QuotaEntity, Quotas>>,
    /// ACLs, SCRAM credentials and delegation tokens.
    pub carried: CarriedRecords,
    topics: TopicTable,
    /// Settings of all resources except topics, by resource type and name.
    settings: BTreeMap<(i8, String), Arc<Settings>>,
    /// Replicas marked as strays: their files are kept when they are removed. Used only in a
    /// broker's local image.
    strays: Arc<BTreeMap<TopicPartition, StrayMark>>,
    /// Kafka records that only snapshots of the metadata log need: partitions and topic settings
    /// that came early, and the state of a ZooKeeper migration. Used only in the cluster image.
    pub(super) kept: Arc<BTreeMap<KeptKey, Vec<u8>>>,
}

/// Shows the image as its records, which hide secrets.
impl core::fmt::Debug for Image {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Image")
            .field("at", &self.at)
            .field("cluster_id", &self.cluster_id)
            .field("controllers", &self.controllers)
            .field("records", &self.records())
            .finish_non_exhaustive()
    }
}

/// The error for a journal entry that cannot be applied, which means that the journal does not
/// match this image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApplyError {
    /// Position of the entry.
    pub at: LogIndex,
    pub reason: &'static str,
}

fn setting_records(kind: i8, of: &str, all: &Settings) -> impl Iterator<Item = MetadataRecord> {
    all.iter().map(move |(name, value)| MetadataRecord::setting(kind, of, name, Some(value)))
}

impl Image {
    /// An empty cluster.
    pub fn new(cluster_id: impl Into<ClusterId>) -> Self {
        Self {
            at: LogIndex::default(),
            cluster_id: cluster_id.into(),
            is_member: false,
            brokers: BTreeMap::new(),
            controllers: BTreeMap::new(),
            next_producer_id: ProducerId::new(0),
            removed: Arc::default(),
            features: BTreeMap::new(),
            quotas: Arc::default(),
            carried: CarriedRecords::new(),
            topics: TopicTable::new(),
            settings: BTreeMap::new(),
            strays: Arc::default(),
            kept: Arc::default(),
        }
    }

    pub fn topic(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topics.get(id)
    }

    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.topics.id_of(name)?)
    }

    pub fn partition(&self, id: TopicPartition) -> Option<&PartitionState> {
        let index = usize::try_from(id.partition.get()).ok()?;
        self.topic(id.topic)?.partitions.get(index)
    }

    pub fn partition_named(
        &self,
        topic: &str,
        index: i32,
    ) -> Option<(TopicPartition, &PartitionState)> {
        let id = TopicPartition {
            topic: self.topics.id_of(topic)?,
            partition: PartitionIndex::new(index),
        };
        Some((id, self.partition(id)?))
    }

    /// Whether this broker stores a replica of the partition. Meaningful only in a broker's local
    /// image.
    pub fn has_local_replica(&self, topic: &str, index: i32) -> bool {
        self.partition_named(topic, index)
            .is_some_and(|(_, state)| state.log_directory != Uuid::ZERO)
    }

    pub(super) fn partition_mut(&mut self, id: TopicPartition) -> Option<&mut PartitionState> {
        let index = usize::try_from(id.partition.get()).ok()?;
        Arc::make_mut(self.topics.get_mut(id.topic)?).partitions.get_mut(index)
    }

    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.starting_at(Bound::Unbounded)
    }

    pub fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.topics.names()
    }

    /// The topics that `other` lacks or may have in a different state, sorted by name. Returns all
    /// topics if `other` is `None`. Fast if one image descends from the other.
    pub fn topics_changed_from(&self, other: Option<&Self>) -> Vec<&Arc<Topic>> {
        match other {
            Some(other) => self.topics.not_in(&other.topics).into_values().collect(),
            None => self.topics().collect(),
        }
    }

    /// The topics whose names sort after `name`, in name order.
    pub fn topics_after<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.topics.starting_at(Bound::Excluded(name))
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// The unfenced brokers that have the listener, each with its endpoint.
    pub fn brokers_at(&self, listener: &str) -> impl Iterator<Item = (&Broker, &Endpoint)> {
        let all = self.brokers.values().filter(|broker| !broker.is_fenced);
        all.filter_map(move |broker| Some((broker, broker.endpoint(listener)?)))
    }

    pub fn endpoint(&self, node: NodeId, listener: &str) -> Option<&Endpoint> {
        self.brokers.get(&node)?.endpoint(listener)
    }

    pub fn leads(&self, node: NodeId, id: TopicPartition) -> bool {
        self.partition(id).is_some_and(|state| state.leader == node)
    }

    /// Whether a broker is registered, unfenced and not shutting down.
    pub fn is_active(&self, node: NodeId) -> bool {
        self.brokers.get(&node).is_some_and(Broker::is_active)
    }

    /// The finalized level of a feature; 0 if it has none.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Whether any registered controller is a Millstream node.
    pub fn has_millstream_controller(&self) -> bool {
        self.controllers.values().any(|node| node.features.contains_key(MILLSTREAM_REPLICATION))
    }

    /// Whether every broker that may read the bucket knows the objects of format 11.
    pub fn bucket_has_format_11(&self) -> bool {
        let level = |it: &Broker| it.features.get(MILLSTREAM_REPLICATION).map(|range| range.1);
        !self.is_member || self.brokers.values().all(|it| level(it) >= Some(FORMAT_11_LEVEL))
    }

    /// Whether this node's replica of a partition is in an offline log directory.
    pub fn is_offline(&self, state: &PartitionState) -> bool {
        let mut directories = self.brokers.values().flat_map(|broker| &broker.log_directories);
        directories.any(|it| it.id == state.log_directory && !it.is_online)
    }

    /// The number of partitions in each non-empty log directory.
    pub fn partitions_by_directory(&self) -> BTreeMap<Uuid, usize> {
        let states = self.topics.unordered().flat_map(|topic| &topic.partitions);
        tally::of(states.map(|state| state.log_directory))
    }

    /// The settings set explicitly on a resource. Does not cover topics.
    pub fn settings(&self, resource_type: i8, resource: &str) -> Option<&Arc<Settings>> {
        self.settings.get(&(resource_type, resource.to_owned()))
    }

    /// The names of all resources of a type that have explicit settings. Does not cover topics.
    pub fn resources(&self, resource_type: i8) -> impl Iterator<Item = &str> {
        self.settings_of(resource_type).map(|(resource, _)| resource)
    }

    /// The settings of all resources other than topics, by type and name.
    pub fn all_settings(&self) -> &BTreeMap<(i8, String), Arc<Settings>> {
        &self.settings
    }

    fn settings_of(&self, resource_type: i8) -> impl Iterator<Item = (&str, &Arc<Settings>)> {
        let of_type = self.settings.range((resource_type, String::new())..);
        of_type
            .take_while(move |((found, _), _)| *found == resource_type)
            .map(|((_, resource), settings)| (resource.as_str(), settings))
    }

    /// Whether the resources of a type have the same settings in another image.
    pub fn has_same_settings(&self, other: &Self, resource_type: i8) -> bool {
        self.settings_of(resource_type).eq(other.settings_of(resource_type))
    }

    pub fn stray_mark(&self, id: TopicPartition) -> Option<StrayMark> {
        self.strays.get(&id).copied()
    }

    pub fn stray_marks(&self) -> impl Iterator<Item = (TopicPartition, StrayMark)> {
        self.strays.iter().map(|(id, mark)| (*id, *mark))
    }

    /// Builds the record that marks a replica as a stray, or removes the mark if `mark` is `None`.
    pub fn stray_mark_record(id: TopicPartition, mark: Option<StrayMark>) -> MetadataRecord {
        MetadataRecord::Setting {
            resource_type: STRAY_MARK,
            resource: id.topic.to_string(),
            name: id.partition.to_string(),
            value: mark.map(|(term, generation)| format!("{term} {generation}")),
        }
    }

    /// The inverse of [`Image::stray_mark_record`].
    pub fn stray_mark_of(record: &MetadataRecord) -> Option<(TopicPartition, Option<StrayMark>)> {
        let MetadataRecord::Setting { resource_type: STRAY_MARK, resource, name, value } = record
        else {
            return None;
        };
        let (topic, partition) = (resource.parse().ok()?, PartitionIndex::new(name.parse().ok()?));
        let numbers = value.as_deref().and_then(|value| value.split_once(' '));
        let mark =
            numbers.and_then(|(term, generation)| term.parse().ok().zip(generation.parse().ok()));
        Some((TopicPartition { topic, partition }, mark))
    }

    /// Builds the record that removes a partition, which must be the topic's highest-numbered one.
    pub fn partition_removal_record(id: TopicPartition) -> MetadataRecord {
        let state = PartitionState {
            leader: NO_LEADER,
            partition_epoch: REMOVED_EPOCH,
            ..PartitionState::default()
        };
        MetadataRecord::Partition { topic: id.topic, partition: id.partition, state }
    }

    /// Returns the image that results from applying a journal entry.
    ///
    /// # Errors
    ///
    /// The entry is out of sequence, or conflicts with the image.
    pub fn apply(&self, entry: &JournalEntry) -> Result<Self, ApplyError> {
        let follows = entry.at.index == self.at.index + 1 && entry.at.term >= self.at.term;
        if !follows {
            return Err(ApplyError { at: entry.at, reason: "does not follow the last" });
        }
        let mut next = self.clone();
        for record in &entry.records {
            next.apply_record(record).map_err(|reason| ApplyError { at: entry.at, reason })?;
        }
        next.at = entry.at;
        Ok(next)
    }

    pub(super) fn apply_record(&mut self, record: &MetadataRecord) -> Result<(), &'static str> {
        match record {
            MetadataRecord::Topic { id, name } => self.add_topic(*id, name)?,
            MetadataRecord::Partition { topic, partition, state } => {
                self.set_partition(*topic, *partition, state)?;
            }
            MetadataRecord::TopicRemoval { id } => {
                self.remove_topic(*id);
                Arc::make_mut(&mut self.removed).insert(*id);
            }
            MetadataRecord::Setting { resource_type: STRAY_MARK, .. } => {
                let (id, mark) = Self::stray_mark_of(record).ok_or("marks no partition")?;
                put(Arc::make_mut(&mut self.strays), &id, mark);
            }
            MetadataRecord::Setting { resource_type, resource, name, value } => {
                self.set(*resource_type, resource, name, value.as_deref())?;
            }
            MetadataRecord::ProducerIds { next } => {
                if *next < self.next_producer_id {
                    return Err("hands producer ids out again");
                }
                self.next_producer_id = *next;
            }
            MetadataRecord::Broker(broker) => _ = self.brokers.insert(broker.id, broker.clone()),
            MetadataRecord::LeaderEpochs { leader } => self.raise_epochs(*leader),
            MetadataRecord::Quota { entity, name, value } => self.set_quota(entity, name, *value),
            MetadataRecord::Feature { name, level } => {
                self.features.insert(name.clone(), *level);
            }
            MetadataRecord::Joined => self.is_member = true,
            MetadataRecord::BrokerRemoval { id } => _ = self.brokers.remove(id),
            MetadataRecord::Controllers(controllers) => self.controllers.clone_from(controllers),
            MetadataRecord::Carried(record) => self.carried.apply(record),
        }
        Ok(())
    }

    pub(super) fn add_topic(&mut self, id: Uuid, name: &str) -> Result<(), &'static str> {
        if id == Uuid::ZERO || self.topic(id).is_some() || self.topics.id_of(name).is_some() {
            return Err("creates a topic that exists");
        }
        let (name, settings) = (Arc::from(name), Arc::default());
        self.topics.insert(Topic { id, name, partitions: Vec::new(), settings });
        Ok(())
    }

    pub(super) fn remove_topic(&mut self, id: Uuid) {
        self.topics.remove(id);
    }

    /// Reuses the `Arc` of each topic that is equal in `other`, so that a pointer comparison finds
    /// the changed topics.
    pub(super) fn share_topics(&mut self, other: &Self) {
        for topic in self.topics.unordered_mut() {
            if let Some(same) = other.topic(topic.id).filter(|it| **it == *topic) {
                *topic = Arc::clone(same);
            }
        }
    }

    pub(super) fn set_partition(
        &mut self,
        topic: Uuid,
        partition: PartitionIndex,
        state: &PartitionState,
    ) -> Result<(), &'static str> {
        let topic = self.topics.get_mut(topic).ok_or("changes a topic that does not exist")?;
        let partitions = &mut Arc::make_mut(topic).partitions;
        let index = usize::try_from(partition.get()).map_err(|_| "has a negative partition")?;
        let is_removal = state.partition_epoch == REMOVED_EPOCH && state.replicas.is_empty();
        match index.cmp(&partitions.len()) {
            _ if is_removal && index + 1 == partitions.len() => partitions.truncate(index),
            core::cmp::Ordering::Less => partitions[index] = state.clone(),
            core::cmp::Ordering::Equal => partitions.push(state.clone()),
            core::cmp::Ordering::Greater => return Err("skips a partition"),
        }
        Ok(())
    }

    pub(super) fn set(
        &mut self,
        resource_type: i8,
        resource: &str,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), &'static str> {
        let settings = if resource_type == resource_type::TOPIC {
            let id = self.topics.id_of(resource).ok_or("sets up a topic that does not exist")?;
            &mut Arc::make_mut(self.topics.get_mut(id).expect("both maps agree")).settings
        } else {
            self.settings.entry((resource_type, resource.to_owned())).or_default()
        };
        let settings = Arc::make_mut(settings);
        put(settings, name, value.map(str::to_owned));
        if settings.is_empty() && resource_type != resource_type::TOPIC {
            self.settings.remove(&(resource_type, resource.to_owned()));
        }
        Ok(())
    }

    pub(super) fn set_quota(
        &mut self,
        entity: &QuotaEntity,
        name: &str,
        value: Option<QuotaValue>,
    ) {
        let all = Arc::make_mut(&mut self.quotas);
        let quotas = all.entry(entity.clone()).or_default();
        put(quotas, name, value);
        if quotas.is_empty() {
            all.remove(entity);
        }
    }

    fn raise_epochs(&mut self, leader: NodeId) {
        for topic in self.topics.unordered_mut() {
            for state in &mut Arc::make_mut(topic).partitions {
                if state.leader == leader {
                    state.leader_epoch = LeaderEpoch::new(state.leader_epoch.get() + 1);
                    state.partition_epoch += 1;
                }
            }
        }
    }

    /// Returns a copy of the image whose `removed` set keeps only the topics for which `left`
    /// returns true: those that still have data on disk.
    #[must_use]
    pub fn without_traces(&self, left: impl Fn(&Uuid) -> bool) -> Self {
        let mut next = self.clone();
        Arc::make_mut(&mut next.removed).retain(left);
        next
    }

    /// The records that rebuild this image from an empty one.
    pub fn records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::from_iter(self.is_member.then_some(MetadataRecord::Joined));
        records.extend(self.brokers.values().cloned().map(MetadataRecord::Broker));
        for topic in self.topics() {
            let (id, name) = (topic.id, topic.name.to_string());
            records.push(MetadataRecord::Topic { id, name });
            for (partition, state) in (0..).map(PartitionIndex::new).zip(&topic.partitions) {
                let state = state.clone();
                records.push(MetadataRecord::Partition { topic: id, partition, state });
            }
            records.extend(setting_records(resource_type::TOPIC, &topic.name, &topic.settings));
        }
        for ((resource_type, resource), settings) in &self.settings {
            records.extend(setting_records(*resource_type, resource, settings));
        }
        for (entity, quotas) in &*self.quotas {
            records.extend(quotas.iter().map(|(name, value)| MetadataRecord::Quota {
                entity: entity.clone(),
                name: name.clone(),
                value: Some(*value),
            }));
        }
        records.extend(self.removed.iter().map(|id| MetadataRecord::TopicRemoval { id: *id }));
        records
            .extend(self.stray_marks().map(|(id, mark)| Self::stray_mark_record(id, Some(mark))));
        for (name, level) in &self.features {
            records.push(MetadataRecord::Feature { name: name.clone(), level: *level });
        }
        records.push(MetadataRecord::ProducerIds { next: self.next_producer_id });
        let carried = self.carried.iter().skip(usize::from(planted(Bug::SnapshotDropsCarried)));
        records.extend(carried.cloned().map(MetadataRecord::Carried));
        records
    }

    /// Encodes the image as a snapshot of the journal.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        journal::encode_snapshot(self.at, self.cluster_id.digest(), &self.records())
    }

    /// Decodes a snapshot of the journal. The snapshot stores only a digest of the cluster id, so
    /// the image has that digest as its `cluster_id`.
    ///
    /// # Errors
    ///
    /// The snapshot is damaged, or a later release wrote it.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<Self, SnapshotFault> {
        let (at, cluster_id, records) = journal::decode_snapshot(bytes)?;
        let mut image = Self::new(cluster_id);
        for record in &records {
            image.apply_record(record).map_err(|_| SnapshotFault::Damaged)?;
        }
        image.at = at;
        Ok(image)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::{UnknownVersion, VERSION};
    use crate::metadata::DirectoryState;
    use crate::record::crc32c;
    use crate::types::BrokerEpoch;

    fn state(leader: i32) -> PartitionState {
        PartitionState {
            replicas: vec![NodeId::new(leader)],
            in_sync_replicas: vec![NodeId::new(leader)],
            leader: NodeId::new(leader),
            leader_epoch: LeaderEpoch::new(3),
            partition_epoch: 4,
            log_directory: Uuid::from_halves(5, 6),
            next_log_directory: (leader == 1).then(|| Uuid::from_halves(5, 7)),
            ..PartitionState::default()
        }
    }

    fn entry(index: u64, records: Vec<MetadataRecord>) -> JournalEntry {
        JournalEntry { at: LogIndex { term: 1, index }, records }
    }

    fn topic(id: u64, name: &str) -> [MetadataRecord; 2] {
        let id = Uuid::from_halves(id, id);
        let partition = PartitionIndex::new(0);
        [
            MetadataRecord::Topic { id, name: name.to_owned() },
            MetadataRecord::Partition { topic: id, partition, state: state(1) },
        ]
    }

    fn quota(user: Option<&str>, value: Option<f64>) -> MetadataRecord {
        MetadataRecord::Quota {
            entity: [("user".to_owned(), user.map(str::to_owned))].into(),
            name: "request_percentage".to_owned(),
            value: value.map(QuotaValue::new),
        }
    }

    fn filled() -> Image {
        let setting = |resource_type, resource: &str| MetadataRecord::Setting {
            resource_type,
            resource: resource.to_owned(),
            name: "retention.ms".to_owned(),
            value: Some("5".to_owned()),
        };
        let broker = Broker {
            id: NodeId::new(1),
            incarnation: Uuid::from_halves(9, 9),
            epoch: BrokerEpoch::new(7),
            endpoints: vec![Endpoint {
                name: "PLAINTEXT".to_owned(),
                host: "localhost".to_owned(),
                port: 9092,
            }],
            rack: Some("r".to_owned()),
            log_directories: [true, false]
                .map(|is_online| DirectoryState {
                    id: Uuid::from_halves(5, u64::from(is_online)),
                    path: format!("/{is_online}"),
                    is_online,
                })
                .into(),
            ..Broker::default()
        };
        let mut records = vec![MetadataRecord::Broker(broker)];
        records.extend(topic(1, "one"));
        records.extend(topic(2, "two"));
        records.push(setting(resource_type::TOPIC, "one"));
        records.push(setting(resource_type::BROKER, ""));
        records.push(MetadataRecord::ProducerIds { next: ProducerId::new(1000) });
        records.push(MetadataRecord::Feature { name: "f".to_owned(), level: 2 });
        records.push(quota(Some("u"), Some(2.5)));
        records.push(quota(None, Some(1.0)));
        let removed = MetadataRecord::TopicRemoval { id: Uuid::from_halves(2, 2) };
        let image = Image::new(Uuid::from_halves(3, 3)).apply(&entry(1, records)).unwrap();
        image.apply(&entry(2, vec![removed])).unwrap()
    }

    #[test]
    fn a_snapshot_makes_the_same_image() {
        let image = filled();
        let bytes = image.encode_snapshot();
        assert_eq!(Image::decode_snapshot(&bytes), Ok(image));
        assert_eq!(Image::decode_snapshot(b"something else"), Err(SnapshotFault::Damaged));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Image::decode_snapshot(&damaged), Err(SnapshotFault::Damaged), "{bit}");
        }
        for len in 0..bytes.len() {
            assert!(Image::decode_snapshot(&bytes[..len]).is_err(), "cut at {len}");
        }
    }

    #[test]
    fn snapshots_of_the_first_releases_are_read_and_later_versions_are_named() {
        let image = filled();
        let bytes = image.encode_snapshot();
        let mut first = bytes[..bytes.len() - 16].to_vec();
        first[4..8].fill(0);
        assert_eq!(Image::decode_snapshot(&first), Ok(image));
        let mut later = bytes[..bytes.len() - 8].to_vec();
        later.extend_from_slice(&(VERSION + 1).to_le_bytes());
        later.extend_from_slice(&crc32c(&later).to_le_bytes());
        let fault = SnapshotFault::Version(UnknownVersion(VERSION + 1));
        assert_eq!(Image::decode_snapshot(&later), Err(fault));
    }

    #[test]
    fn entries_are_read_back() {
        let mut records = topic(1, "one").to_vec();
        records.push(MetadataRecord::LeaderEpochs { leader: NodeId::new(1) });
        let entry = entry(1, records);
        assert_eq!(JournalEntry::decode(&entry.encode()), Some(entry));
    }

    #[test]
    fn names_lead_to_topics_until_they_are_removed() {
        let image = filled();
        assert_eq!(image.topic_named("one").unwrap().settings["retention.ms"], "5");
        assert!(image.topic_named("two").is_none());
        assert!(image.removed.contains(&Uuid::from_halves(2, 2)));
        assert_eq!(image.without_traces(|id| *id == Uuid::from_halves(2, 2)), image);
        assert!(image.without_traces(|_| false).removed.is_empty());
        let again = entry(3, topic(4, "two").to_vec());
        assert_eq!(image.apply(&again).unwrap().topic_count(), 2);
    }

    #[test]
    fn nothing_is_left_of_what_has_no_settings_and_no_quotas_any_more() {
        let image = filled();
        assert_eq!(image.resources(resource_type::BROKER).collect::<Vec<_>>(), [""]);
        assert_eq!(image.resources(resource_type::GROUP).count(), 0);
        assert_eq!(image.quotas.len(), 2);
        let unset = MetadataRecord::Setting {
            resource_type: resource_type::BROKER,
            resource: String::new(),
            name: "retention.ms".to_owned(),
            value: None,
        };
        let entry = entry(3, vec![unset, quota(Some("u"), None)]);
        assert_eq!(JournalEntry::decode(&entry.encode()), Some(entry.clone()));
        let image = image.apply(&entry).unwrap();
        assert_eq!(image.resources(resource_type::BROKER).count(), 0);
        assert_eq!(image.quotas.keys().next().unwrap()["user"], None);
        assert_eq!(image.quotas.len(), 1);
    }

    #[test]
    fn what_does_not_follow_is_refused() {
        let image = filled();
        assert!(image.apply(&entry(4, Vec::new())).is_err());
        assert!(image.apply(&entry(3, topic(1, "other").to_vec())).is_err());
        let lower = MetadataRecord::ProducerIds { next: ProducerId::new(1) };
        assert!(image.apply(&entry(3, vec![lower])).is_err());
    }

    #[test]
    fn an_unclean_start_raises_the_epochs_of_what_the_broker_leads() {
        let raised = |leader| {
            let record = MetadataRecord::LeaderEpochs { leader: NodeId::new(leader) };
            let image = filled().apply(&entry(3, vec![record])).unwrap();
            image.topic_named("one").unwrap().partitions[0].leader_epoch.get()
        };
        assert_eq!((raised(1), raised(2)), (4, 3));
    }
}
