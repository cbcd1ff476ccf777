//! Plans a standalone broker from the bucket of a lost cluster, and writes its directory.
//!
//! The directory has metadata only. Each tiered partition finds its uploaded records at the first
//! start, as after the loss of a disk.

mod objects;

use core::time::Duration;
use std::collections::BTreeMap;

use self::objects::Objects;
use crate::config::{TIERED_TOPIC, asks_for_tiering};
use crate::disk::Change;
use crate::import::commit;
use crate::log::RetentionLimits;
use crate::metadata::{
    Broker, DirectoryState, Image, JournalEntry, MetadataRecord, OFFSETS_TOPIC, PartitionState,
    SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic, resource_type,
};
use crate::prng::Prng;
use crate::store::{META_PROPERTIES, MetaProperties};
use crate::tier::{
    BackedUpOffsets, BackupName, ClusterBackup, ClusterKeys, Heartbeat, Manifest, ObjectStore,
    Precondition, RestoreFence,
};
use crate::types::{
    ClusterId, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicPartition, Uuid,
};
use crate::wal::SlotWriter;
use crate::{Disk, NodeDirectories, Obstacle, finish_handover};

/// A log directory has this file until its restore is complete.
pub const RESTORE_MARK: &str = "restore-incomplete";
/// The settings of a topic that keeps all its uploaded records.
const KEEPING: [(&str, &str); 4] = [
    (TIERED_TOPIC, "true"),
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];
/// Clients ignore a leader whose epoch is below one that they have seen, and the lost cluster may
/// have had elections after its last upload.
const EPOCH_MARGIN: i32 = 100_000;
const PARTITIONS_MAX: u64 = 10_000_000;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoredPartition {
    /// `None` if the bucket has nothing of the partition.
    pub manifest: Option<Manifest>,
    /// The manifest's segments that lack an object.
    pub missing_segments: usize,
}

impl RestoredPartition {
    pub fn end(&self) -> Offset {
        self.manifest.as_ref().map_or(Offset::ZERO, |it| it.end)
    }
}

#[derive(Debug)]
pub struct RestoredTopic {
    pub id: Uuid,
    pub name: String,
    pub replication_factor: u32,
    pub partitions: Vec<RestoredPartition>,
    /// Set if the backup's settings would delete restored records, and are replaced. It has their
    /// values, as `NAME=VALUE`.
    pub replaced_settings: Option<Vec<String>>,
}

impl RestoredTopic {
    pub fn manifests(&self) -> impl Iterator<Item = &Manifest> {
        self.partitions.iter().flat_map(|it| &it.manifest)
    }

    /// Notes the settings of `topic` as replaced if they would delete one of the segments now. The
    /// backup may be older than the segments, and the cluster may have been lost for long.
    fn keep_records(&mut self, topic: &Topic, now: Timestamp) {
        let limit = |name| topic.settings.get(name).and_then(|it: &String| it.parse().ok());
        let age_max = limit("retention.ms").map(Duration::from_millis);
        let limits = RetentionLimits { age_max, bytes_max: limit("retention.bytes") };
        let loses = |it: &Manifest| match asks_for_tiering(&topic.settings) {
            true => it.expired(&limits, 0, now) > it.start,
            false => !it.segments.is_empty(),
        };
        let former = KEEPING.iter().filter_map(|(name, value)| {
            topic.settings.get(*name).filter(|it| it != value).map(|it| format!("{name}={it}"))
        });
        let loses_any = self.manifests().any(loses);
        self.replaced_settings = loses_any.then(|| former.collect());
    }
}

#[derive(Debug)]
pub struct RestorePlan {
    pub cluster_id: ClusterId,
    /// All backups of the metadata, oldest first.
    pub backups: Vec<BackupName>,
    pub backup: BackupName,
    pub topics: Vec<RestoredTopic>,
    /// By group, topic and partition. None is after its partition's end.
    pub offsets: BTreeMap<String, BTreeMap<(String, i32), Offset>>,
    /// The number of offsets that were lowered.
    pub lowered: usize,
    /// The partitions of `__consumer_offsets` of which the bucket has no backup.
    pub missing_offsets: usize,
    pub heartbeat: Option<Heartbeat>,
    /// The topics have no partitions yet.
    image: Image,
    fence: RestoreFence,
}

/// A topic's id, with its partition count and replication factor.
type TopicShape = (Uuid, (u32, u32));

/// Returns the image without partitions, and the shape of each topic.
fn decode_backup(bytes: &[u8]) -> Result<(Image, Vec<TopicShape>), String> {
    let ClusterBackup { cluster_id, entry, shapes } = ClusterBackup::decode(bytes)?;
    let decode = || {
        let entry = JournalEntry::decode(&entry)?;
        let image = Image::new(ClusterId::parse(&cluster_id)?).apply(&entry).ok()?;
        let ids: Vec<_> = image.topics().map(|topic| topic.id).collect();
        let partitions: u64 = shapes.iter().map(|(count, _)| u64::from(*count)).sum();
        let fits = ids.len() == shapes.len() && partitions <= PARTITIONS_MAX;
        fits.then(|| (image, ids.into_iter().zip(shapes).collect()))
    };
    decode().ok_or_else(|| "is damaged".to_owned())
}

impl RestorePlan {
    /// Reads the bucket, and changes nothing. `number` chooses a backup other than the newest.
    ///
    /// # Errors
    ///
    /// The store fails, or has no such backup, or an object is damaged.
    pub fn read(
        store: &dyn ObjectStore,
        cluster_id: Option<ClusterId>,
        number: Option<u32>,
        now: Timestamp,
    ) -> Result<Self, String> {
        let objects = Objects(store);
        let (keys, backups) = objects.cluster(cluster_id)?;
        let missing = || {
            let (first, last) = (backups[0].number, backups[backups.len() - 1].number);
            format!("there is no such backup: the bucket has the numbers {first} to {last}")
        };
        let chosen = backups.iter().rfind(|it| number.is_none_or(|number| it.number == number));
        let backup = *chosen.ok_or_else(missing)?;
        let key = format!("{}{backup}", keys.backups());
        let remedy = format!("choose another with --backup, from {} on", backups[0].number);
        let (image, shapes) = objects.read(&key, &remedy, decode_backup)?.ok_or_else(missing)?;
        let (deleted, folders) = (objects.list(&keys.deleted())?, objects.list(&keys.folder())?);
        let (mut topics, mut missing_offsets) = (Vec::new(), 0);
        for (id, (count, replication_factor)) in shapes {
            let topic = image.topic(id).expect("it is listed");
            missing_offsets += if &*topic.name == OFFSETS_TOPIC { count as usize } else { 0 };
            let is_internal =
                [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC].contains(&&*topic.name);
            if is_internal || deleted.contains(&id.to_string()) {
                continue;
            }
            let has_folder = folders.contains(&format!("{id}/"));
            let partition = |index| {
                let id = TopicPartition { topic: id, partition: PartitionIndex::new(index) };
                if has_folder {
                    objects.partition(&keys.partition(id))
                } else {
                    Ok(Default::default())
                }
            };
            let partitions = (0..count as i32).map(partition).collect::<Result<_, _>>()?;
            let (name, replaced_settings) = (topic.name.to_string(), None);
            let mut restored =
                RestoredTopic { id, name, replication_factor, partitions, replaced_settings };
            restored.keep_records(topic, now);
            topics.push(restored);
        }
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        let heartbeat = objects.read(&keys.heartbeat(), "delete it", Heartbeat::decode)?;
        // The chosen backup may be older than the last restore, whose producers are in the segments.
        let earlier = objects.read(&keys.fence(), "delete it", RestoreFence::decode)?;
        let least = RestoreFence(image.next_producer_id);
        let fence = earlier.map_or(least, |it| least.max(RestoreFence::beyond(it.0)));
        let (cluster_id, offsets) = (image.cluster_id, BTreeMap::new());
        let mut plan = Self {
            cluster_id,
            backups,
            backup,
            topics,
            offsets,
            lowered: 0,
            missing_offsets,
            heartbeat,
            image,
            fence,
        };
        plan.read_offsets(objects, keys)?;
        Ok(plan)
    }

    fn read_offsets(&mut self, objects: Objects<'_>, keys: ClusterKeys) -> Result<(), String> {
        const REMEDY: &str = "put it back, or delete it to give up the offsets of its groups";
        let Some(topic) = self.image.topic_named(OFFSETS_TOPIC) else { return Ok(()) };
        let folder = keys.offsets(topic.id);
        for name in objects.list(&folder)?.iter().filter(|name| name.parse::<u32>().is_ok()) {
            let all =
                objects.read(&format!("{folder}{name}"), REMEDY, BackedUpOffsets::decode_all)?;
            self.missing_offsets = self.missing_offsets.saturating_sub(all.iter().len());
            for BackedUpOffsets { group, topic, offsets } in all.into_iter().flatten() {
                let Ok(at) = self.topics.binary_search_by(|it| it.name.cmp(&topic)) else {
                    continue;
                };
                for (partition, offset) in offsets {
                    let restored = self.topics[at].partitions.get(partition.get() as usize);
                    let Some(end) = restored.map(RestoredPartition::end) else { continue };
                    self.lowered += usize::from(offset > end);
                    let of_group = self.offsets.entry(group.clone()).or_default();
                    of_group.insert((topic.clone(), partition.get()), offset.min(end));
                }
            }
        }
        Ok(())
    }

    pub fn acl_count(&self) -> usize {
        self.image.carried.iter().count()
    }

    /// Whether a broker has written to the bucket between `earlier` and this plan.
    pub fn has_changed_since(&self, earlier: &Self) -> bool {
        let manifests = [self, earlier].map(|plan| plan.topics.iter().map(|it| &it.partitions));
        let [now, before] = manifests;
        self.heartbeat != earlier.heartbeat || self.backups != earlier.backups || now.ne(before)
    }

    /// Keeps the lost cluster's brokers, should they return, from harming the restored one.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn fence_lost_cluster(&self, store: &dyn ObjectStore) -> Result<(), String> {
        let key = ClusterKeys(self.cluster_id.digest()).fence();
        let written = store.put(&key, self.fence.encode(), Precondition::None);
        written.map(drop).map_err(|error| format!("cannot write {key}: {error}"))
    }

    /// Writes the broker's directory, which must be empty. It gets a [`RESTORE_MARK`].
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn write(&self, disk: Disk<'_>, node: &NodeDirectories, seed: u64) -> Result<(), Obstacle> {
        let mut prng = Prng::new(seed);
        let directory_id = Uuid::from_random(|| prng.next_u64());
        let (cluster_id, own) = (self.cluster_id, Some(node.node));
        let properties = MetaProperties { cluster_id, node: own, directory_id };
        disk.apply(&[
            Change::Write(node.root.join(RESTORE_MARK), Vec::new()),
            Change::SyncDirectory(node.root.clone()),
            Change::Write(node.root.join(META_PROPERTIES), properties.encode()),
        ])?;
        let image = self.image_of(node, directory_id);
        disk.apply(&commit(node, &image, SlotWriter::default(), prng.next_u64()))?;
        finish_handover(disk, node)
    }

    fn image_of(&self, NodeDirectories { node, root, .. }: &NodeDirectories, id: Uuid) -> Image {
        let manifests = self.topics.iter().flat_map(RestoredTopic::manifests);
        let newest = manifests.map(|it| it.leader_epoch.get()).max().unwrap_or(0);
        let state = PartitionState {
            replicas: vec![*node],
            in_sync_replicas: vec![*node],
            leader: *node,
            leader_epoch: LeaderEpoch::new(newest.saturating_add(EPOCH_MARGIN)),
            log_directory: id,
            ..PartitionState::default()
        };
        let log_directories = vec![DirectoryState { id, path: root.to_string(), is_online: true }];
        let own = Broker { id: *node, log_directories, ..Broker::default() };
        let mut records =
            vec![MetadataRecord::Broker(own), MetadataRecord::ProducerIds { next: self.fence.0 }];
        for topic in self.image.topics() {
            let Ok(at) = self.topics.binary_search_by(|it| it.name.as_str().cmp(&topic.name))
            else {
                records.push(MetadataRecord::TopicRemoval { id: topic.id });
                continue;
            };
            let keeping = KEEPING.iter().filter(|_| self.topics[at].replaced_settings.is_some());
            records.extend(keeping.map(|(name, value)| MetadataRecord::Setting {
                resource_type: resource_type::TOPIC,
                resource: topic.name.to_string(),
                name: (*name).to_owned(),
                value: Some((*value).to_owned()),
            }));
            records.extend((0..self.topics[at].partitions.len() as i32).map(|index| {
                let partition = PartitionIndex::new(index);
                MetadataRecord::Partition { topic: topic.id, partition, state: state.clone() }
            }));
        }
        let mut at = self.image.at;
        at.index += 1;
        let image = self.image.apply(&JournalEntry { at, records });
        image.expect("the topics exist, and have no partitions").without_traces(|_| false)
    }
}
