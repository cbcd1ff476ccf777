//! Matches the partition directories with the node's copy of the metadata log, and builds the first
//! image of the journal.
//!
//! That copy may lack the newest topics after a power cut, and may end with records that were never
//! committed. So the directories decide which replicas the node has. The running broker then
//! compares them with the controller's metadata, as it does after any restart.

use std::collections::BTreeMap;

use super::directories::KafkaDirectory;
use super::replica::KafkaReplica;
use crate::consensus::METADATA_TOPIC;
use crate::disk::has;
use crate::io::EntryKind;
use crate::kafka_files::OffsetCheckpoint;
use crate::log::{METADATA_FILE, topic_id_in};
use crate::metadata::{
    Broker, Image, JournalEntry, LogIndex, MetadataRecord, NO_LEADER, PartitionState,
    resource_type, validate_topic_name,
};
use crate::obstacle::all_or_obstacles;
use crate::store::{FUTURE_SUFFIX, is_name_aside, partition_named};
use crate::types::{ColdSort as _, NodeId, Offset, PartitionIndex, TopicPartition, Uuid};
use crate::{BlockingFiles, Obstacle};

/// Bounds the partitions that a directory's name can add to a topic of the image.
const UNKNOWN_PARTITIONS_MAX: usize = 100_000;
/// The settings of a topic that the metadata log lacks, until the controller supplies its own.
const KEEP_EVERYTHING: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// A directory with the name of a partition.
struct PartitionDirectory<'a> {
    home: &'a KafkaDirectory,
    name: &'a str,
    topic: &'a str,
    index: i32,
}

pub(super) struct Inventory<'a> {
    pub(super) node: NodeId,
    pub(super) cluster: &'a Image,
    pub(super) directories: &'a [KafkaDirectory],
    pub(super) compacts_by_default: bool,
}

impl Inventory<'_> {
    /// Finds the replicas to import. Startup sets the remaining partition directories aside.
    pub(super) fn replicas(
        &self,
        files: &impl BlockingFiles,
    ) -> Result<Vec<KafkaReplica>, Vec<Obstacle>> {
        let found = self.partition_directories();
        let ids = files.map(&found, |disk, it| {
            let bytes = disk.read_file(&it.home.path.join(it.name).join(METADATA_FILE))?;
            Ok(bytes.and_then(|bytes| topic_id_in(&bytes)).filter(|id| *id != Uuid::ZERO))
        });
        let found: Vec<_> = found.iter().zip(all_or_obstacles(ids, Vec::new())?).collect();
        let topics = self.topic_ids(&found);
        let mut replicas: BTreeMap<TopicPartition, KafkaReplica> = BTreeMap::new();
        for (directory, own_id) in found {
            let Some(&topic) = topics.get(directory.topic) else { continue };
            let known = self.cluster.topic(topic).map_or(0, |it| it.partitions.len());
            if own_id.is_some_and(|id| id != topic)
                || directory.index as usize >= known + UNKNOWN_PARTITIONS_MAX
            {
                continue;
            }
            let replica = self.replica(directory, topic, own_id.is_some());
            if let Some(other) = replicas.insert(replica.id, replica) {
                let (one, other) = (directory.home.path.join(directory.name), other.directory);
                let problem = format!("{one} and {other} are the same partition");
                let cure = "move the one with the older records out of the log directories";
                return Err(Obstacle::directory(problem, cure).into());
            }
        }
        Ok(replicas.into_values().collect())
    }

    fn partition_directories(&self) -> Vec<PartitionDirectory<'_>> {
        let entries = self.directories.iter().flat_map(|home| {
            home.entries.iter().filter(|it| it.kind != EntryKind::File).map(move |it| (home, it))
        });
        let found = entries.filter_map(|(home, entry)| {
            let (name, (topic, index)) = (&*entry.name, partition_named(&entry.name)?);
            let is_partition = topic != METADATA_TOPIC
                && validate_topic_name(topic).is_ok()
                && name == format!("{topic}-{index}");
            let index = i32::try_from(index).ok().filter(|_| is_partition)?;
            Some(PartitionDirectory { home, name, topic, index })
        });
        found.collect()
    }

    /// Chooses one topic id for each name. The directories of a deleted topic may lie beside those
    /// of its successor.
    fn topic_ids<'a>(
        &self,
        found: &[(&PartitionDirectory<'a>, Option<Uuid>)],
    ) -> BTreeMap<&'a str, Uuid> {
        let known = |name: &str| self.cluster.topic_named(name).map(|topic| topic.id);
        let (mut ids, mut names) = (BTreeMap::new(), BTreeMap::new());
        for (directory, id) in found.iter().filter_map(|(it, id)| Some((it, (*id)?))) {
            let name = directory.topic;
            // An operator's copy of a directory has the id of another topic.
            let is_own = self.cluster.topic(id).is_none_or(|topic| &*topic.name == name)
                && *names.entry(id).or_insert(name) == name;
            if known(name) == Some(id) || (is_own && !ids.contains_key(name)) {
                ids.insert(name, id);
            }
        }
        for (directory, _) in found.iter().filter(|(_, id)| id.is_none()) {
            if let Some(id) = known(directory.topic) {
                ids.entry(directory.topic).or_insert(id);
            }
        }
        ids
    }

    fn replica(&self, found: &PartitionDirectory<'_>, topic: Uuid, has_id: bool) -> KafkaReplica {
        let PartitionDirectory { home, name, index, .. } = *found;
        let id = TopicPartition { topic, partition: PartitionIndex::new(index) };
        let offset = |file: &OffsetCheckpoint| file.get(found.topic, index).unwrap_or(Offset::ZERO);
        let is_alone = self.cluster.partition(id).is_some_and(|it| it.replicas == [self.node]);
        let first_dirty_offset = offset(&home.first_dirty_offsets);
        KafkaReplica {
            id,
            topic: found.topic.to_owned(),
            directory: home.path.join(name),
            log_directory: home.id(),
            has_id,
            recovery_point: home.stopped_epoch.is_none().then(|| offset(&home.recovery_points)),
            start_offset: offset(&home.log_start_offsets),
            high_watermark: (!is_alone).then(|| offset(&home.high_watermarks)),
            first_dirty_offset,
            is_compacted: first_dirty_offset > Offset::ZERO || self.may_be_compacted(topic),
        }
    }

    fn may_be_compacted(&self, topic: Uuid) -> bool {
        let Some(topic) = self.cluster.topic(topic) else { return true };
        let defaults = self.cluster.all_settings().values().map(|it| it.get("log.cleanup.policy"));
        match topic.settings.get("cleanup.policy") {
            Some(policy) => policy.contains("compact"),
            None => self.compacts_by_default || defaults.flatten().any(|it| it.contains("compact")),
        }
    }

    /// The tiered topics among `replicas`, and replicas that should be here but are not.
    pub(super) fn obstacles(&self, replicas: &[KafkaReplica]) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        let is_found = |id| replicas.binary_search_by_key(&id, |replica| replica.id).is_ok();
        let registered = self.cluster.brokers.get(&self.node).map(|it| &it.log_directories[..]);
        for topic in self.cluster.topics() {
            let tiering = topic.settings.get("remote.storage.enable");
            if tiering.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
                && topic.states().any(|(id, it)| is_found(id) || it.replicas.contains(&self.node))
            {
                obstacles.push(Obstacle::tiered_topic(&topic.name));
            }
            let assigned = topic.states().filter(|(_, state)| state.replicas.contains(&self.node));
            for (id, state) in assigned.filter(|(id, _)| !is_found(*id)) {
                let (name, home) =
                    (format!("{}-{}", topic.name, id.partition), state.directory_of(self.node));
                if registered.unwrap_or_default().iter().any(|it| it.id == home)
                    && self.directories.iter().all(|it| it.id() != home)
                {
                    obstacles.push(Obstacle::directory(
                        format!("Kafka had replicas in a log directory with the id {home}"),
                        "add it to log.dirs; if its disk is lost, start Kafka once without it",
                    ));
                }
                let lost = || self.lost_replica(&topic.name, id.partition.get());
                obstacles.extend(self.unfinished_move(&name).or_else(lost));
            }
        }
        obstacles.cold_sort();
        obstacles.dedup();
        obstacles
    }

    /// A replica without a directory is new, unless Kafka's checkpoints say that it had records. The
    /// node would then stay eligible as leader with an empty replica.
    fn lost_replica(&self, topic: &str, index: i32) -> Option<Obstacle> {
        let home = self.directories.iter().find(|it| {
            let offsets = [&it.recovery_points, &it.high_watermarks].map(|it| it.get(topic, index));
            offsets.into_iter().any(|offset| offset > Some(Offset::ZERO))
                && !has(&it.entries, &format!("{topic}-{index}"))
        })?;
        Some(Obstacle::directory(
            format!("{} is missing, but had records", home.path.join(&format!("{topic}-{index}"))),
            "put it back; or, if another broker leads the partition, start Kafka, and stop it once \
             it has copied the replica again",
        ))
    }

    /// Startup removes the copy that a move between disks has left. It must not be the only one.
    fn unfinished_move(&self, partition: &str) -> Option<Obstacle> {
        self.directories.iter().find_map(|home| {
            let copy = home.entries.iter().find(|entry| {
                let rest = entry.name.strip_prefix(partition);
                rest.is_some_and(|it| it.starts_with('.'))
                    && is_name_aside(&entry.name, FUTURE_SUFFIX)
            })?;
            Some(Obstacle::directory(
                format!("{} is the only copy of {partition} here", home.path.join(&copy.name)),
                "start Kafka, and let it finish the move between the log directories",
            ))
        })
    }

    /// Builds the journal's image. `own` is this broker's registration, and `replicas` are sorted.
    pub(super) fn image(&self, own: Broker, replicas: &[KafkaReplica]) -> Image {
        let mut records = self.cluster.records();
        records.retain(|record| !matches!(record, MetadataRecord::TopicRemoval { .. }));
        records.push(MetadataRecord::Broker(own));
        for of_topic in replicas.chunk_by(|one, other| one.id.topic == other.id.topic) {
            let KafkaReplica { id: TopicPartition { topic, .. }, topic: name, .. } = &of_topic[0];
            let known = self.cluster.topic(*topic).map(|topic| &topic.partitions[..]);
            if known.is_none() {
                self.add_topic(*topic, name, &mut records);
            }
            let known = known.unwrap_or_default();
            let unknown = PartitionState { leader: NO_LEADER, ..PartitionState::default() };
            let record = |index, state| MetadataRecord::Partition {
                topic: *topic,
                partition: PartitionIndex::new(index),
                state,
            };
            let last = of_topic[of_topic.len() - 1].id.partition.get();
            records.extend((known.len() as i32..=last).map(|index| record(index, unknown.clone())));
            for KafkaReplica { id, log_directory, .. } in of_topic {
                let mut state = known.get(id.partition.get() as usize).unwrap_or(&unknown).clone();
                state.log_directory = *log_directory;
                if !state.replicas.contains(&self.node) {
                    state.replicas.push(self.node);
                }
                records.push(record(id.partition.get(), state));
            }
        }
        let entry = JournalEntry { at: LogIndex { term: 1, index: 1 }, records };
        let image = Image::new(self.cluster.cluster_id).apply(&entry);
        // No topic counts as deleted, so that startup keeps the directories that it does not know.
        image.expect("each name has one id, and each id one name").without_traces(|_| false)
    }

    fn add_topic(&self, id: Uuid, name: &str, records: &mut Vec<MetadataRecord>) {
        let namesake = self.cluster.topic_named(name);
        records.extend(namesake.map(|topic| MetadataRecord::TopicRemoval { id: topic.id }));
        records.push(MetadataRecord::Topic { id, name: name.to_owned() });
        for (key, value) in KEEP_EVERYTHING {
            records.push(MetadataRecord::setting(resource_type::TOPIC, name, key, Some(value)));
        }
    }
}
