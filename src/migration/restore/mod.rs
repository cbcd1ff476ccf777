//! Plans a standalone broker from the bucket of a lost cluster, and writes its directory.
//!
//! The directory has metadata only. Each tiered partition finds its uploaded records at the first
//! start, as after the loss of a disk.

mod history;
mod mirrors;
mod moment;
mod objects;
mod positions;
mod role;
mod schemas;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use self::history::StoredHistory;
pub use self::moment::{MissingEvidence, OffsetsChoice, RestoredMoment};
use self::objects::Objects;
pub use self::role::RestoredRole;
pub use self::schemas::{StoredSchemaBackup, StoredSchemas};
use crate::config::{TIERED_TOPIC, TopicMirror, asks_for_tiering};
use crate::disk::Change;
use crate::import::commit;
use crate::log::RetentionLimits;
use crate::metadata::{
    Broker, DirectoryState, IN_SYNC_MIN_SETTING, Image, JournalEntry, MetadataRecord,
    OFFSETS_TOPIC, PartitionState, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic, resource_type,
    with_former_defaults,
};
use crate::prng::Prng;
use crate::store::{META_PROPERTIES, MetaProperties};
use crate::tier::{
    BackupName, BucketOwner, ClusterBackup, ClusterKeys, Heartbeat, Manifest, ObjectStore,
    ObjectVersion, Precondition, RestoreFence,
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
/// The restored broker creates these anew.
const INTERNAL_TOPICS: [&str; 3] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC];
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

    pub fn start(&self) -> Offset {
        self.manifest.as_ref().map_or(Offset::ZERO, |it| it.start)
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
    fn read(
        topic: &Topic,
        (count, replication_factor): (u32, u32),
        read_partition: impl Fn(TopicPartition) -> Result<RestoredPartition, String>,
        now: Timestamp,
    ) -> Result<Self, String> {
        let (id, name) = (topic.id, topic.name.to_string());
        let indexes = (0..count as i32).map(PartitionIndex::new);
        let partitions =
            indexes.map(|partition| read_partition(TopicPartition { topic: id, partition }));
        let partitions = partitions.collect::<Result<_, _>>()?;
        let mut restored =
            Self { id, name, replication_factor, partitions, replaced_settings: None };
        restored.keep_records(topic, now);
        Ok(restored)
    }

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
    /// Unset if the operator gives up the topics' further replicas.
    pub regains_replicas: bool,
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
    /// The groups whose `offsets` are the start offsets of a share group.
    pub share_groups: BTreeSet<String>,
    /// The groups that the operator has sent back to the start of their partitions.
    pub rewound: BTreeSet<String>,
    /// The groups that begin at the start of some partitions, because the bucket has no position of
    /// theirs there. Each has the number of restored records in those partitions.
    pub without_position: BTreeMap<String, i64>,
    /// The topics that may have had results of the restored offsets, and do not get them back.
    pub incomplete_topics: BTreeSet<String>,
    pub missing_evidence: Option<MissingEvidence>,
    /// `None` if the offsets are the newest, by choice or because the bucket has no history.
    pub moment: Option<RestoredMoment>,
    /// The number of offsets that were lowered.
    pub lowered: usize,
    /// The partitions of `__consumer_offsets` of which the bucket has no backup.
    pub missing_offsets: usize,
    /// The number of partitions of `__share_group_state`, and of those without a backup.
    pub share_partitions: usize,
    pub missing_share_partitions: usize,
    /// The ids of topics that have a folder and are not deleted, but are not in the backup.
    pub other_topics: Vec<Uuid>,
    pub heartbeat: Option<Heartbeat>,
    pub owner: Option<(BucketOwner, ObjectVersion)>,
    /// The topics have no partitions yet.
    image: Image,
    fence: RestoreFence,
    regains_replicas: bool,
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

/// The image of the newest intact backup after `chosen`, if there is one, and what is missing if a
/// still newer one is damaged.
fn newer_image(
    objects: Objects<'_>,
    keys: ClusterKeys,
    backups: &[BackupName],
    chosen: BackupName,
) -> Result<(Option<Image>, Option<MissingEvidence>), String> {
    let mut missing = None;
    for name in backups.iter().rev().take_while(|it| **it != chosen) {
        let key = format!("{}{name}", keys.backups());
        if let Some(Ok((image, _))) = objects.read(&key, "", |it| Ok(decode_backup(it)))? {
            return Ok((Some(image), missing));
        }
        missing = Some(MissingEvidence::NewestTopics);
    }
    Ok((None, missing))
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
    let is_known = |id: Uuid| image.topic(id).is_some() || image.bucket_deletion(id).is_some();
    ids.filter(|id| !is_known(*id) && !deleted.contains(&id.to_string())).collect()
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
        let (newest, missing_evidence) = newer_image(objects, keys, &backups, backup)?;
        // The first group may be younger than the chosen backup.
        let offsets_id = |image: &Image| image.topic_named(OFFSETS_TOPIC).map(|topic| topic.id);
        let offsets_topic = offsets_id(&image).or_else(|| offsets_id(newest.as_ref()?));
        let history = StoredHistory::read(objects, keys, offsets_topic)?;
        let (deleted, folders) = (objects.list(&keys.deleted())?, objects.list(&keys.folder())?);
        let [missing_offsets, share_partitions] = [OFFSETS_TOPIC, SHARE_STATE_TOPIC].map(|name| {
            let id = image.topic_named(name).map(|topic| topic.id);
            shapes
                .iter()
                .find(|shape| Some(shape.0) == id)
                .map_or(0, |(_, (count, _))| *count as usize)
        });
        let mut topics = Vec::new();
        for (id, shape) in shapes {
            let topic = image.topic(id).expect("it is listed");
            if !INTERNAL_TOPICS.contains(&&*topic.name) && !deleted.contains(&id.to_string()) {
                let has_folder = folders.contains(&format!("{id}/"));
                let partition = |id| match has_folder {
                    true => objects.partition(&keys.partition(id), adopts, now),
                    false => Ok(RestoredPartition::default()),
                };
                topics.push(RestoredTopic::read(topic, shape, partition, now)?);
            }
        }
        topics.cold_sort_by(|one, other| one.name.cmp(&other.name));
        let mut plan = Self {
            cluster_id: image.cluster_id,
            backups,
            backup,
            topics,
            offsets: BTreeMap::new(),
            share_groups: BTreeSet::new(),
            rewound: BTreeSet::new(),
            without_position: BTreeMap::new(),
            incomplete_topics: BTreeSet::new(),
            missing_evidence,
            moment: None,
            lowered: 0,
            missing_offsets,
            share_partitions,
            missing_share_partitions: share_partitions,
            other_topics: other_topics(&image, &folders, &deleted),
            heartbeat: objects.read(&keys.heartbeat(), "delete it", Heartbeat::decode)?,
            fence: next_fence(objects, keys, &image, newest.as_ref())?,
            owner: objects.owner(keys)?,
            image,
            regains_replicas: options.regains_replicas,
        };
        if let Some(topic) = offsets_topic {
            plan.read_offsets(objects, &keys.offsets(topic), &history, newest.as_ref())?;
        }
        plan.take_share_starts(&history);
        plan.apply_history(&history, newest.as_ref(), options.offsets);
        plan.complete_positions(&history);
        plan.find_incomplete_topics(newest.as_ref());
        Ok(plan)
    }

    /// The number of brokers with which all topics have their replicas again.
    pub fn brokers_needed(&self) -> u32 {
        let factors = self.topics.iter().map(|topic| topic.replication_factor);
        factors.filter(|_| self.regains_replicas).fold(1, u32::max)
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
        // Clients' batches must have a later epoch than a mirror's reset, or it would count as lost.
        let mirrored = self.image.topics().filter_map(|topic| TopicMirror::read(&topic.settings));
        let resets = mirrored.flat_map(|it| it.copy_ends.into_values()).map(|it| it.leader_epoch);
        let newest =
            manifests.map(|it| it.leader_epoch).chain(resets).max().map_or(0, |it| it.get());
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
            let factor = restored.replication_factor;
            if self.regains_replicas && factor > 1 {
                records.push(MetadataRecord::former_replicas(topic.id, Some(factor)));
            }
            if !self.regains_replicas && topic.settings.contains_key(IN_SYNC_MIN_SETTING) {
                let (kind, name) = (resource_type::TOPIC, IN_SYNC_MIN_SETTING);
                records.push(MetadataRecord::setting(kind, &topic.name, name, Some("1")));
            }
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
        let image = image.expect("the topics exist, and have no partitions");
        with_former_defaults(image.without_traces(|_| false))
    }
}
