//! Plans a standalone broker from the bucket of a lost cluster, and writes its directory.
//!
//! The directory has metadata only. Each tiered partition finds its uploaded records at the first
//! start, as after the loss of a disk.

use std::collections::BTreeMap;

use crate::config::asks_for_tiering;
use crate::disk::Change;
use crate::import::commit;
use crate::metadata::{
    Broker, DirectoryState, Image, JournalEntry, MetadataRecord, OFFSETS_TOPIC, PartitionState,
    SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
use crate::prng::Prng;
use crate::store::{META_PROPERTIES, MetaProperties};
use crate::tier::{BackedUpOffsets, BackupName, ClusterBackup, ClusterKeys, Manifest, ObjectStore};
use crate::types::{ClusterId, LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};
use crate::wal::SlotWriter;
use crate::{Disk, NodeDirectories, Obstacle, finish_handover};

/// Clients ignore a leader whose epoch is below one that they have seen, and the lost cluster may
/// have had elections after its last upload.
const EPOCH_MARGIN: i32 = 100_000;
const PARTITIONS_MAX: u64 = 10_000_000;

#[derive(Debug)]
pub struct RestoredTopic {
    pub id: Uuid,
    pub name: String,
    pub replication_factor: u32,
    /// By partition; `None` if the bucket has nothing of it.
    pub manifests: Vec<Option<Manifest>>,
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
    /// The topics have no partitions yet.
    image: Image,
    heartbeat: Option<Vec<u8>>,
}

/// A store whose errors are sentences for the operator.
#[derive(Clone, Copy)]
struct Objects<'a>(&'a dyn ObjectStore);

impl Objects<'_> {
    fn list(self, folder: &str) -> Result<Vec<String>, String> {
        self.0.list(folder).map_err(|error| format!("cannot list the bucket: {error}"))
    }

    fn read<T>(
        self,
        key: &str,
        decode: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let object =
            self.0.get(key, None).map_err(|error| format!("cannot read {key}: {error}"))?;
        let decoded = object.map(|(bytes, _)| decode(&bytes));
        decoded.transpose().map_err(|what| format!("the object {key} {what}"))
    }

    /// Finds the cluster with this id, or the only one.
    fn cluster(self, id: Option<ClusterId>) -> Result<(ClusterKeys, Vec<BackupName>), String> {
        let folders = self.list("")?;
        let ids = folders.iter().filter_map(|name| name.strip_suffix('/')?.parse().ok());
        let mut found = Vec::new();
        for keys in ids.filter(|it| id.is_none_or(|id| id.digest() == *it)).map(ClusterKeys) {
            let backups = BackupName::all_of(&self.list(&keys.backups())?);
            found.extend((!backups.is_empty()).then_some((keys, backups)));
        }
        if found.len() > 1 {
            let ids: Vec<_> = found.iter().map(|(keys, _)| keys.0.to_string()).collect();
            return Err(format!("choose a cluster with --cluster-id: {}", ids.join(", ")));
        }
        let what = id.map_or("any cluster".to_owned(), |id| format!("cluster {id}"));
        found
            .pop()
            .ok_or(format!("the bucket has no backup of {what}: check remote.log.storage.url"))
    }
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
        let (image, shapes) = objects.read(&key, decode_backup)?.ok_or_else(missing)?;
        let (deleted, mut topics) = (objects.list(&keys.deleted())?, Vec::new());
        for (id, (count, replication_factor)) in shapes {
            let topic = image.topic(id).expect("it is listed");
            let is_internal =
                [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC].contains(&&*topic.name);
            if is_internal || deleted.contains(&id.to_string()) {
                continue;
            }
            let manifest = |index| {
                let id = TopicPartition { topic: id, partition: PartitionIndex::new(index) };
                let key = asks_for_tiering(&topic.settings).then(|| keys.partition(id).manifest());
                let found = key.map_or(Ok(None), |key| objects.read(&key, Manifest::decode));
                found.map(|manifest| manifest.filter(|it| !it.is_closed))
            };
            let manifests = (0..count as i32).map(manifest).collect::<Result<_, _>>()?;
            let name = topic.name.to_string();
            topics.push(RestoredTopic { id, name, replication_factor, manifests });
        }
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        let heartbeat = objects.read(&keys.heartbeat(), |bytes| Ok(bytes.to_vec()))?;
        let (cluster_id, offsets) = (image.cluster_id, BTreeMap::new());
        let mut plan =
            Self { cluster_id, backups, backup, topics, offsets, lowered: 0, image, heartbeat };
        plan.read_offsets(objects, keys)?;
        Ok(plan)
    }

    fn read_offsets(&mut self, objects: Objects<'_>, keys: ClusterKeys) -> Result<(), String> {
        let Some(topic) = self.image.topic_named(OFFSETS_TOPIC) else { return Ok(()) };
        let folder = keys.offsets(topic.id);
        for name in objects.list(&folder)?.iter().filter(|name| name.parse::<u32>().is_ok()) {
            let all = objects.read(&format!("{folder}{name}"), BackedUpOffsets::decode_all)?;
            for BackedUpOffsets { group, topic, offsets } in all.into_iter().flatten() {
                let Ok(at) = self.topics.binary_search_by(|it| it.name.cmp(&topic)) else {
                    continue;
                };
                for (partition, offset) in offsets {
                    let manifests = &self.topics[at].manifests;
                    let Some(manifest) = manifests.get(partition.get() as usize) else { continue };
                    let end = manifest.as_ref().map_or(Offset::ZERO, |it| it.end);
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
        let manifests = [self, earlier].map(|plan| plan.topics.iter().map(|it| &it.manifests));
        let [now, before] = manifests;
        self.heartbeat != earlier.heartbeat || self.backups != earlier.backups || now.ne(before)
    }

    /// Writes the broker's directory, which must be empty.
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn write(&self, disk: Disk<'_>, node: &NodeDirectories, seed: u64) -> Result<(), Obstacle> {
        let mut prng = Prng::new(seed);
        let directory_id = Uuid::from_random(|| prng.next_u64());
        let (cluster_id, own) = (self.cluster_id, Some(node.node));
        let properties = MetaProperties { cluster_id, node: own, directory_id };
        disk.apply(&[Change::Write(node.root.join(META_PROPERTIES), properties.encode())])?;
        let image = self.image_of(node, directory_id);
        disk.apply(&commit(node, &image, SlotWriter::default(), prng.next_u64()))?;
        finish_handover(disk, node)
    }

    fn image_of(&self, NodeDirectories { node, root, .. }: &NodeDirectories, id: Uuid) -> Image {
        let manifests = self.topics.iter().flat_map(|topic| topic.manifests.iter().flatten());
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
        let mut records = vec![MetadataRecord::Broker(own)];
        for topic in self.image.topics() {
            let Ok(at) = self.topics.binary_search_by(|it| it.name.as_str().cmp(&topic.name))
            else {
                records.push(MetadataRecord::TopicRemoval { id: topic.id });
                continue;
            };
            records.extend((0..self.topics[at].manifests.len() as i32).map(|index| {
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
