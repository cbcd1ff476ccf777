//! Plans a standalone broker from the bucket of a lost cluster, and writes its directory.
//!
//! The directory has metadata only. Each tiered partition finds its uploaded records at the first
//! start, as after the loss of a disk.

mod history;
mod mirrors;
mod moment;
mod objects;
mod role;
mod schemas;

use core::time::Duration;
use std::collections::BTreeMap;

use self::history::StoredHistory;
pub use self::moment::{OffsetsChoice, RestoredMoment};
use self::objects::Objects;
pub use self::role::RestoredRole;
pub use self::schemas::{StoredSchemaBackup, StoredSchemas};
use crate::config::{TIERED_TOPIC, asks_for_tiering};
use crate::disk::Change;
use crate::import::commit;
use crate::log::RetentionLimits;
use crate::metadata::{
    Broker, DirectoryState, Image, JournalEntry, MetadataRecord, OFFSETS_TOPIC, PartitionState,
    SCHEMAS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic, resource_type,
};
use crate::prng::Prng;
use crate::store::{META_PROPERTIES, MetaProperties};
use crate::tier::{
    BackedUpOffsets, BackupName, BucketOwner, ClusterBackup, ClusterKeys, Heartbeat, Manifest,
    ObjectStore, ObjectVersion, Precondition, RestoreFence,
};
use crate::types::{
    ClusterId, ColdSort as _, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicPartition, Uuid,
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
    /// The base offset of the first of them.
    pub first_missing: Option<Offset>,
    /// The segments that continue the stored manifest. `manifest` includes them.
    pub adopted_segments: usize,
    /// The segments in the folder that begin at or after the restored end.
    pub later_segments: usize,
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

#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// `None` if the bucket has only one cluster.
    pub cluster_id: Option<ClusterId>,
    /// The number of a backup other than the newest.
    pub backup: Option<u32>,
    pub offsets: OffsetsChoice,
    /// A read-only copy cannot extend a manifest, so it adopts no segments.
    pub is_read_only: bool,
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
    /// `None` if the offsets are the newest, by choice or because the bucket has no history.
    pub moment: Option<RestoredMoment>,
    /// The number of offsets that were lowered.
    pub lowered: usize,
    /// The partitions of `__consumer_offsets` of which the bucket has no backup.
    pub missing_offsets: usize,
    /// The ids of topics that have a folder and are not deleted, but are not in the backup.
    pub other_topics: Vec<Uuid>,
    pub heartbeat: Option<Heartbeat>,
    pub owner: Option<(BucketOwner, ObjectVersion)>,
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

/// The image of the newest intact backup after `chosen`, if there is one.
fn newer_image(
    objects: Objects<'_>,
    keys: ClusterKeys,
    backups: &[BackupName],
    chosen: BackupName,
) -> Result<Option<Image>, String> {
    for name in backups.iter().rev().take_while(|it| **it != chosen) {
        let key = format!("{}{name}", keys.backups());
        if let Some(Ok((image, _))) = objects.read(&key, "", |it| Ok(decode_backup(it)))? {
            return Ok(Some(image));
        }
    }
    Ok(None)
}

/// The chosen backup may be older than the last restore or recovery, whose producers are in the
/// segments and whose brokers must not pass.
fn next_fence(
    objects: Objects<'_>,
    keys: ClusterKeys,
    chosen: &Image,
    newest: Option<&Image>,
) -> Result<RestoreFence, String> {
    let earlier = objects.read(&keys.fence(), "delete it", RestoreFence::decode)?;
    let least =
        RestoreFence(chosen.next_producer_id.max(newest.unwrap_or(chosen).next_producer_id));
    Ok(earlier.map_or(least, |it| least.max(RestoreFence::beyond(it.0))))
}

fn other_topics(image: &Image, folders: &[String], deleted: &[String]) -> Vec<Uuid> {
    let ids = folders.iter().filter_map(|name| name.strip_suffix('/')?.parse::<Uuid>().ok());
    ids.filter(|id| image.topic(*id).is_none() && !deleted.contains(&id.to_string())).collect()
}

impl RestorePlan {
    /// Reads the bucket, and changes nothing.
    ///
    /// # Errors
    ///
    /// The store fails, or has no such backup, or an object is damaged.
    pub fn read(
        store: &dyn ObjectStore,
        options: RestoreOptions,
        now: Timestamp,
    ) -> Result<Self, String> {
        let (objects, number, adopts) = (Objects(store), options.backup, !options.is_read_only);
        let (keys, backups) = objects.cluster(options.cluster_id)?;
        let missing = || {
            let (first, last) = (backups[0].number, backups[backups.len() - 1].number);
            format!("there is no such backup: the bucket has the numbers {first} to {last}")
        };
        let chosen = backups.iter().rfind(|it| number.is_none_or(|number| it.number == number));
        let backup = *chosen.ok_or_else(missing)?;
        let key = format!("{}{backup}", keys.backups());
        let remedy = format!("choose another with --backup, from {} on", backups[0].number);
        let (image, shapes) = objects.read(&key, &remedy, decode_backup)?.ok_or_else(missing)?;
        let history = StoredHistory::read(objects, &image)?;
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
                let found = has_folder.then(|| objects.partition(&keys.partition(id), adopts, now));
                found.transpose().map(Option::unwrap_or_default)
            };
            let partitions = (0..count as i32).map(partition).collect::<Result<_, _>>()?;
            let (name, replaced_settings) = (topic.name.to_string(), None);
            let mut restored =
                RestoredTopic { id, name, replication_factor, partitions, replaced_settings };
            restored.keep_records(topic, now);
            topics.push(restored);
        }
        topics.cold_sort_by(|one, other| one.name.cmp(&other.name));
        let heartbeat = objects.read(&keys.heartbeat(), "delete it", Heartbeat::decode)?;
        let newest = newer_image(objects, keys, &backups, backup)?;
        let fence = next_fence(objects, keys, &image, newest.as_ref())?;
        let other_topics = other_topics(&image, &folders, &deleted);
        let (cluster_id, offsets) = (image.cluster_id, BTreeMap::new());
        let mut plan = Self {
            cluster_id,
            backups,
            backup,
            topics,
            offsets,
            moment: None,
            lowered: 0,
            missing_offsets,
            other_topics,
            heartbeat,
            owner: objects.owner(keys)?,
            image,
            fence,
        };
        plan.read_offsets(objects, keys, &history, newest.as_ref())?;
        plan.apply_history(history, newest.as_ref(), options.offsets);
        Ok(plan)
    }

    fn read_offsets(
        &mut self,
        objects: Objects<'_>,
        keys: ClusterKeys,
        history: &StoredHistory,
        newest: Option<&Image>,
    ) -> Result<(), String> {
        const REMEDY: &str =
            "put it back, or delete it to give up the newest offsets of its groups";
        let Some(topic) = self.image.topic_named(OFFSETS_TOPIC) else { return Ok(()) };
        let folder = keys.offsets(topic.id);
        // The newest version stands in for a missing backup.
        let mut backups: BTreeMap<String, Vec<BackedUpOffsets>> = BTreeMap::new();
        for (name, version) in history.newest() {
            let entries = version.0.iter().map(|(_, entry)| entry.clone());
            backups.insert(name.partition.to_string(), entries.collect());
        }
        for name in objects.list(&folder)?.into_iter().filter(|name| name.parse::<u32>().is_ok()) {
            let all =
                objects.read(&format!("{folder}{name}"), REMEDY, BackedUpOffsets::decode_all)?;
            backups.extend(all.map(|all| (name, all)));
        }
        self.missing_offsets = self.missing_offsets.saturating_sub(backups.len());
        for BackedUpOffsets { group, topic, offsets } in backups.into_values().flatten() {
            let Some(restored) = moment::named(&self.topics, &topic) else { continue };
            // These offsets are the newest, and may belong to a later topic of this name.
            let current = newest.and_then(|image| image.topic_named(&topic));
            if current.is_some_and(|it| it.id != restored.id) {
                continue;
            }
            for (partition, offset) in offsets {
                let restored = restored.partitions.get(partition.get() as usize);
                let Some(end) = restored.map(RestoredPartition::end) else { continue };
                self.lowered += usize::from(offset > end);
                let of_group = self.offsets.entry(group.clone()).or_default();
                of_group.insert((topic.clone(), partition.get()), offset.min(end));
            }
        }
        Ok(())
    }

    /// The groups that may have lost results. The bucket does not tell where a group writes, so these
    /// are all groups that have consumed restored records while there is another topic. A consistent
    /// moment keeps the results in tiered topics.
    pub fn groups_that_may_skip(&self) -> Vec<&str> {
        let keeps_results = |id| {
            self.moment.is_some()
                && self.image.topic(id).is_some_and(|it| asks_for_tiering(&it.settings))
        };
        let topics = self.topics.iter().filter(|it| it.name != SCHEMAS_TOPIC);
        let lossy: Vec<_> = topics.filter(|it| !keeps_results(it.id)).collect();
        let may_skip = |((topic, _), offset): (&(String, i32), &Offset)| {
            *offset > Offset::ZERO && lossy.iter().any(|other| other.name != *topic)
        };
        let groups = self.offsets.iter().filter(|(_, offsets)| offsets.iter().any(may_skip));
        groups.map(|(group, _)| group.as_str()).collect()
    }

    /// A restored topic, with the settings that it has in the backup.
    pub fn topic_named(&self, name: &str) -> Option<(&RestoredTopic, &BTreeMap<String, String>)> {
        Some((moment::named(&self.topics, name)?, &*self.image.topic_named(name)?.settings))
    }

    pub fn acl_count(&self) -> usize {
        self.image.carried.iter().count()
    }

    /// Whether a broker has written to the bucket between `earlier` and this plan.
    pub fn has_changed_since(&self, earlier: &Self) -> bool {
        let [now, before] = [self, earlier].map(|plan| {
            let manifests = plan.topics.iter().flat_map(RestoredTopic::manifests);
            manifests.map(|it| (it.number, it.writer, it.end))
        });
        self.heartbeat != earlier.heartbeat
            || self.owner != earlier.owner
            || self.backups != earlier.backups
            || now.ne(before)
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

    /// Adds the adopted segments to their manifests in the bucket.
    ///
    /// # Errors
    ///
    /// The store fails, or a manifest has changed.
    pub fn extend_manifests(&self, store: &dyn ObjectStore) -> Result<(), String> {
        let keys = ClusterKeys(self.cluster_id.digest());
        for topic in &self.topics {
            for (partition, it) in (0..).map(PartitionIndex::new).zip(&topic.partitions) {
                if let Some(manifest) = it.manifest.as_ref().filter(|_| it.adopted_segments > 0) {
                    let id = TopicPartition { topic: topic.id, partition };
                    Objects(store).extend(&keys.partition(id), manifest)?;
                }
            }
        }
        Ok(())
    }

    /// Writes the broker's directory, which must be empty. It gets a [`RESTORE_MARK`].
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn write(
        &self,
        disk: Disk<'_>,
        node: &NodeDirectories,
        role: RestoredRole,
        seed: u64,
    ) -> Result<(), Obstacle> {
        let mut prng = Prng::new(seed);
        let directory_id = Uuid::from_random(|| prng.next_u64());
        let (cluster_id, own) = (role.cluster_id(self.cluster_id), Some(node.node));
        let properties = MetaProperties { cluster_id, node: own, directory_id };
        disk.apply(&[
            Change::Write(node.root.join(RESTORE_MARK), Vec::new()),
            Change::SyncDirectory(node.root.clone()),
            Change::Write(node.root.join(META_PROPERTIES), properties.encode()),
        ])?;
        let mut image = self.image_of(node, directory_id, role);
        image.cluster_id = cluster_id;
        disk.apply(&commit(node, &image, SlotWriter::default(), prng.next_u64()))?;
        finish_handover(disk, node)
    }

    fn image_of(
        &self,
        NodeDirectories { node, root, .. }: &NodeDirectories,
        id: Uuid,
        role: RestoredRole,
    ) -> Image {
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
        let mut records = vec![
            MetadataRecord::Broker(own),
            MetadataRecord::ProducerIds { next: self.fence.0 },
            role.record(self.cluster_id),
        ];
        records.extend(self.mirror_records());
        for topic in self.image.topics() {
            let Some(restored) = moment::named(&self.topics, &topic.name) else {
                records.push(MetadataRecord::TopicRemoval { id: topic.id });
                continue;
            };
            let keeping = KEEPING.iter().filter(|_| restored.replaced_settings.is_some());
            records.extend(keeping.map(|(name, value)| {
                MetadataRecord::setting(resource_type::TOPIC, &topic.name, name, Some(value))
            }));
            records.extend((0..restored.partitions.len() as i32).map(|index| {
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
