//! Computes the journal records that update a broker's local image to match the cluster image.
//! The local image also holds state that Kafka's records lack: each local replica's directory,
//! moves between directories, and directory paths.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::metadata::{
    Broker, DirectoryState, Image, MetadataRecord, PRODUCER_ID_STEP, PartitionState, Topic,
    resource_type,
};
use crate::planted::{Bug, planted};
use crate::types::{CollectTree as _, NodeId, PartitionIndex, TopicPartition, Uuid};

/// Returns the records that remove from `local` the topics that the cluster no longer has. They
/// must be applied as a separate entry before the other changes, because a new topic may reuse a
/// removed topic's name.
pub fn removed_topics(
    local: &Image,
    cluster: &Image,
    previous: Option<&Image>,
) -> Vec<MetadataRecord> {
    // `local` has no topics beyond `previous`, so only topics changed since then can be gone.
    let suspects = previous.unwrap_or(local).topics_changed_from(previous.and(Some(cluster)));
    let ids = suspects.iter().map(|topic| topic.id);
    let gone = ids.filter(|id| local.topic(*id).is_some() && cluster.topic(*id).is_none());
    gone.map(|id| MetadataRecord::TopicRemoval { id }).collect()
}

pub struct Projection<'a> {
    pub node: NodeId,
    /// The broker's local image, with the records of [`removed_topics`] already applied.
    pub local: &'a Image,
    pub cluster: &'a Image,
    /// The cluster image that `local` was last updated from; `None` the first time after startup.
    pub previous: Option<&'a Image>,
    /// Set if `local` has only some entries of an update since `previous`.
    pub is_resumed: bool,
    pub directories: &'a [DirectoryState],
    /// Offline directories that the operator has removed from `log.dirs`.
    pub abandoned: &'a [Uuid],
    /// Chooses the directory of a new replica.
    pub choose: &'a mut dyn FnMut() -> Uuid,
}

/// The keys whose values differ, each with its value in `after`.
fn changes<'m, K: Ord, V: PartialEq>(
    before: Option<&'m BTreeMap<K, V>>,
    after: Option<&'m BTreeMap<K, V>>,
) -> impl Iterator<Item = (&'m K, Option<&'m V>)> {
    let keys: BTreeSet<&K> =
        before.into_iter().chain(after).flat_map(BTreeMap::keys).collect_tree();
    let all = keys.into_iter().map(move |key| (key, after.and_then(|map| map.get(key))));
    all.filter(move |(key, value)| before.and_then(|map| map.get(key)) != *value)
}

type SharedSettings = Arc<BTreeMap<String, String>>;

fn setting_changes(
    (resource_type, resource): (i8, &str),
    before: Option<&SharedSettings>,
    after: Option<&SharedSettings>,
    out: &mut Vec<MetadataRecord>,
) {
    for (name, value) in changes(before.map(|it| &**it), after.map(|it| &**it)) {
        let (resource, name, value) = (resource.to_owned(), name.clone(), value.cloned());
        out.push(MetadataRecord::Setting { resource_type, resource, name, value });
    }
}

impl Projection<'_> {
    pub fn records(mut self) -> Vec<MetadataRecord> {
        let Self { local, cluster, previous, .. } = self;
        let mut out = Vec::from_iter((!local.is_member).then_some(MetadataRecord::Joined));
        self.nodes(&mut out);
        // A member needs the next producer id only to compare it with the fence of a restore.
        // Changes within a step are not worth a journal entry on each broker.
        let next = cluster.next_producer_id;
        if next.get() / PRODUCER_ID_STEP > local.next_producer_id.get() / PRODUCER_ID_STEP {
            out.push(MetadataRecord::ProducerIds { next });
        }
        for (name, level) in changes(Some(&local.features), Some(&cluster.features)) {
            let level = level.copied().unwrap_or(0);
            if level != local.feature_level(name) {
                out.push(MetadataRecord::Feature { name: name.clone(), level });
            }
        }
        for (key, after) in changes(Some(local.all_settings()), Some(cluster.all_settings())) {
            setting_changes((key.0, &key.1), local.all_settings().get(key), after, &mut out);
        }
        for (entity, after) in changes(Some(&*local.quotas), Some(&*cluster.quotas)) {
            for (name, value) in changes(local.quotas.get(entity), after) {
                let (entity, name, value) = (entity.clone(), name.clone(), value.copied());
                out.push(MetadataRecord::Quota { entity, name, value });
            }
        }
        // `local` has the same carried records as `previous`, but only `previous` shares memory
        // with `cluster`, which makes the comparison fast.
        let before = previous.filter(|_| !self.is_resumed).unwrap_or(local);
        let before =
            if previous.is_none() && planted(Bug::StartWithOldAcls) { cluster } else { before };
        let carried = cluster.carried.changes_from(&before.carried);
        out.extend(carried.into_iter().map(MetadataRecord::Carried));
        for topic in cluster.topics_changed_from(previous) {
            self.topic(topic, &mut out);
        }
        out
    }

    fn nodes(&self, out: &mut Vec<MetadataRecord>) {
        let mut brokers = self.cluster.brokers.clone();
        if let Some(Broker { log_directories, .. }) = brokers.get_mut(&self.node) {
            *log_directories = self.directories.to_vec();
        }
        out.extend(changes(Some(&self.local.brokers), Some(&brokers)).map(|(&id, broker)| {
            broker.cloned().map_or(MetadataRecord::BrokerRemoval { id }, MetadataRecord::Broker)
        }));
        if self.local.controllers != self.cluster.controllers {
            out.push(MetadataRecord::Controllers(self.cluster.controllers.clone()));
        }
    }

    fn topic(&mut self, topic: &Topic, out: &mut Vec<MetadataRecord>) {
        let known = self.local.topic(topic.id);
        if known.is_none() {
            out.push(MetadataRecord::Topic { id: topic.id, name: topic.name.to_string() });
        }
        let resource = (resource_type::TOPIC, &*topic.name);
        setting_changes(resource, known.map(|it| &it.settings), Some(&topic.settings), out);
        let mut states = known.iter().flat_map(|known| &known.partitions);
        for (id @ TopicPartition { partition, .. }, decided) in topic.states() {
            let before = states.next();
            // If a replica was set aside, use a new generation: the write-ahead log may hold its
            // old data.
            let replica_generation = self.local.stray_mark(id).map_or(0, |(_, marked)| marked + 1);
            let new = PartitionState { replica_generation, ..PartitionState::default() };
            let state = self.partition(before.unwrap_or(&new), decided);
            if before != Some(&state) {
                out.push(MetadataRecord::Partition { topic: topic.id, partition, state });
            }
        }
        let surplus = topic.partitions.len()..known.map_or(0, |known| known.partitions.len());
        out.extend(surplus.rev().map(|index| {
            let partition = PartitionIndex::new(index as i32);
            Image::partition_removal_record(TopicPartition { topic: topic.id, partition })
        }));
    }

    fn partition(&mut self, before: &PartitionState, decided: &PartitionState) -> PartitionState {
        let find = |id: Uuid| self.directories.iter().find(|directory| directory.id == id);
        let mut state = PartitionState {
            log_directory: before.log_directory,
            next_log_directory: before.next_log_directory.filter(|id| find(*id).is_some()),
            replica_generation: before.replica_generation,
            move_epoch: before.move_epoch,
            ..decided.clone()
        };
        let is_replica = decided.replicas.contains(&self.node);
        // Recreate a lost replica only if a leader can refill it and it cannot be elected while
        // empty.
        let is_replaced = self.abandoned.contains(&before.log_directory)
            && decided.leader.get() >= 0
            && !decided.in_sync_replicas.contains(&self.node)
            && !decided.eligible_leaders.contains(&self.node);
        if before.log_directory != Uuid::ZERO && (!is_replica || is_replaced) {
            (state.log_directory, state.next_log_directory) = (Uuid::ZERO, None);
            state.replica_generation += 1;
            state.move_epoch += 1;
        }
        if is_replica && state.log_directory == Uuid::ZERO {
            let assigned = find(decided.directory_of(self.node)).filter(|it| it.is_online);
            state.log_directory = assigned.map_or_else(&mut *self.choose, |it| it.id);
        }
        state
    }
}
