//! Takes over the directories of a stopped Kafka broker. Recovery believes only Millstream's own
//! checkpoints, so the import writes the first checkpoint and the first snapshot of the journal.

mod directories;
mod inventory;
mod lost_aborts;
mod replica;
mod segments;

use self::directories::{KafkaDirectory, check_ensemble, previous_epoch, read_properties};
use self::inventory::Inventory;
use self::replica::{ImportedReplica, KafkaReplica};
use crate::consensus::{COMMITTED_FILE, METADATA_DIRECTORY, SurvivingLog};
use crate::disk::{Change, apply_all};
use crate::handover::handover_file;
use crate::metadata::{Broker, DirectoryState, Image, Loader, METADATA_VERSION};
use crate::obstacle::all_or_obstacles;
use crate::prng::Prng;
use crate::store::{CLEAN_MARKER, MetaProperties, clean_marker};
use crate::types::{Now, Uuid};
use crate::wal::{SLOT_NAMES, SlotWriter, directory_name};
use crate::{
    BlockingFiles, Disk, NodeDirectories, Obstacle, ObstacleKind, features_beyond_millstream,
    finish_handover,
};

#[derive(Clone, Copy, Debug)]
pub struct ImportOptions {
    pub now: Now,
    /// The seed of new ids.
    pub seed: u64,
    /// Whether the node's `log.cleanup.policy` includes `compact`.
    pub compacts_by_default: bool,
    /// Checks every batch of every segment, and counts any damage as an obstacle.
    pub reads_all: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ImportSummary {
    pub replicas: usize,
    pub segment_bytes: u64,
    /// Set if Kafka has closed all log directories.
    pub was_clean: bool,
    /// The bytes that a crash of Kafka has left after the last valid batches.
    pub torn_bytes: u64,
    /// The size of the segments that may have lost their transaction index, and were not read.
    pub unsearched_bytes: u64,
}

/// An import that no file stands in the way of.
#[derive(Debug)]
pub struct ImportPlan {
    pub summary: ImportSummary,
    /// The content of the metadata log, whose settings the caller has to judge.
    pub cluster: Image,
    directories: NodeDirectories,
    /// The changes in each partition directory.
    repairs: Vec<Vec<Change>>,
    /// The changes in the log directories, up to the commit.
    handover: Vec<Change>,
}

impl ImportPlan {
    /// Reads the node's directories, and changes nothing.
    ///
    /// # Errors
    ///
    /// Returns the obstacles that were found.
    pub fn read(
        files: &impl BlockingFiles,
        node: &NodeDirectories,
        options: ImportOptions,
    ) -> Result<Self, Vec<Obstacle>> {
        let ImportOptions { seed, compacts_by_default, .. } = options;
        let (disk, mut prng, mut handover) = (Disk(files), Prng::new(seed), Vec::new());
        let mut directories = Vec::new();
        let mut new_id = || Uuid::from_random(|| prng.next_u64());
        for path in node.log_directories() {
            let properties = read_properties(disk, path, node, (new_id(), &mut Vec::new()))?;
            directories.push(KafkaDirectory::read(disk, path, properties)?);
        }
        let of_metadata = match directories.iter().find(|it| it.path == node.metadata) {
            Some(directory) => directory.properties,
            None => read_properties(disk, &node.metadata, node, (new_id(), &mut handover))?,
        };
        check_ensemble(&directories, (&node.metadata, of_metadata))?;
        let cluster = &read_metadata_log(disk, node, of_metadata)?;
        for index in 0..directories.len() {
            let earlier_id = directories[index].earlier_id(&directories, cluster, node.node);
            let KafkaDirectory { path, properties, .. } = &mut directories[index];
            let id = earlier_id.unwrap_or(properties.directory_id);
            *properties = read_properties(disk, path, node, (id, &mut handover))?;
            handover.push(Change::SyncDirectory(path.clone()));
        }
        let inventory =
            Inventory { node: node.node, cluster, directories: &directories, compacts_by_default };
        let replicas = inventory.replicas(files)?;
        let mut obstacles = features_beyond_millstream(&cluster.features);
        obstacles.extend(inventory.obstacles(&replicas));
        let imported =
            files.map(&replicas, |disk, it| replica::examine(disk, it, Vec::new(), options));
        let mut imported = all_or_obstacles(imported, obstacles)?;
        let unsearched_bytes = restore_aborts(files, &replicas, &mut imported, options)?;

        let state = |it: &KafkaDirectory| DirectoryState {
            id: it.id(),
            path: it.path.to_string(),
            is_online: true,
        };
        let own = Broker {
            id: node.node,
            incarnation: Uuid::from_random(|| prng.next_u64()),
            epoch: previous_epoch(&directories),
            log_directories: directories.iter().map(state).collect(),
            ..Broker::default()
        };
        let mut slot = SlotWriter::default();
        imported.iter().for_each(|replica| slot.push(&replica.record.encode()));
        let image = inventory.image(own, &replicas);
        handover.extend(commit(node, &image, slot, prng.next_u64()));
        let summary = ImportSummary {
            replicas: imported.len(),
            segment_bytes: imported.iter().map(|replica| replica.segment_bytes).sum(),
            was_clean: directories.iter().all(|it| it.stopped_epoch.is_some()),
            torn_bytes: imported.iter().map(|replica| replica.torn_bytes).sum(),
            unsearched_bytes,
        };
        let repairs = imported.into_iter().map(|replica| replica.changes).collect();
        Ok(Self { summary, cluster: cluster.clone(), directories: node.clone(), repairs, handover })
    }

    /// Checks the metadata log of a node without replicas, which needs no import. Returns its content.
    ///
    /// # Errors
    ///
    /// Returns the obstacles that were found.
    pub fn check_controller(
        files: &impl BlockingFiles,
        node: &NodeDirectories,
    ) -> Result<Image, Vec<Obstacle>> {
        let unused = (Uuid::from_halves(1, 1), &mut Vec::new());
        let properties = read_properties(Disk(files), &node.metadata, node, unused)?;
        let cluster = read_metadata_log(Disk(files), node, properties)?;
        all_or_obstacles::<()>(Vec::new(), features_beyond_millstream(&cluster.features))?;
        Ok(cluster)
    }

    /// Makes the changes. After a failure or a crash, the directories are either still Kafka's, or
    /// need only [`finish_handover`].
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn execute(self, files: &impl BlockingFiles) -> Result<ImportSummary, Obstacle> {
        apply_all(files, &self.repairs)?;
        Disk(files).apply(&self.handover)?;
        finish_handover(Disk(files), &self.directories)?;
        Ok(self.summary)
    }
}

/// Plans the replicas again that have lost a transaction index. Returns the bytes left unsearched.
fn restore_aborts(
    files: &impl BlockingFiles,
    replicas: &[KafkaReplica],
    imported: &mut [ImportedReplica],
    options: ImportOptions,
) -> Result<u64, Vec<Obstacle>> {
    let mut segments = Vec::new();
    for (index, replica) in imported.iter_mut().enumerate() {
        segments.extend(replica.unindexed.drain(..).map(|segment| (index, segment)));
    }
    let unsearched =
        lost_aborts::limit(&mut segments, |(_, it)| it.bytes, lost_aborts::SEARCH_BYTES_MAX);
    let lost = files.map(&segments, |disk, (index, segment)| {
        Ok(lost_aborts::has_abort_marker(disk, segment)?.then_some((*index, segment.base)))
    });
    let mut lost: Vec<_> = all_or_obstacles(lost, Vec::new())?.into_iter().flatten().collect();
    lost.sort_unstable();
    for of_replica in lost.chunk_by(|one, other| one.0 == other.0) {
        let (index, bases) = (of_replica[0].0, of_replica.iter().map(|it| it.1).collect());
        imported[index] = replica::examine(Disk(files), &replicas[index], bases, options)?;
    }
    Ok(unsearched)
}

fn read_metadata_log(
    disk: Disk<'_>,
    NodeDirectories { node, metadata, .. }: &NodeDirectories,
    properties: MetaProperties,
) -> Result<Image, Obstacle> {
    let path = metadata.join(METADATA_DIRECTORY);
    let damaged = |problem: String| {
        // A sole voter would cut its log at the damage, and then delete the topics that it forgot.
        let cure = "restore it from a copy; or, only if the other controllers have a leader, start \
                    Kafka on this node, and stop it once it has caught up";
        Obstacle::new(ObstacleKind::Damage, format!("the metadata log {path}: {problem}"), cure)
    };
    let perform = &mut |op| disk.0.perform(op);
    let log = SurvivingLog::read(metadata, *node, properties.directory_id, perform);
    let log = log.map_err(damaged)?;
    log.damage().map_or(Ok(()), |damage| Err(damaged(damage)))?;
    if log.has_corrupt_vote() {
        let cure = "delete it once the other controllers, if there are any, have a leader";
        let problem = format!("{path}/quorum-state is corrupt");
        return Err(Obstacle::new(ObstacleKind::Damage, problem, cure));
    }
    let records = log.records();
    if is_leaving_zookeeper(&records) {
        return Err(Obstacle::zookeeper(format!(
            "{path} shows an unfinished migration from ZooKeeper"
        )));
    }
    let mut loader = Loader::new(properties.cluster_id);
    loader.apply(log.end(), log.epoch(), &records).map_err(|problem| {
        let problem = format!("in {path}, {problem}");
        Obstacle::new(ObstacleKind::Release, problem, "use a later release of Millstream")
    })?;
    if loader.image().feature_level(METADATA_VERSION) == 0 {
        return Err(Obstacle::directory(
            format!("the metadata log {path} is missing or empty"),
            "set metadata.log.dir as it was for Kafka; if the log is lost and other controllers have \
             a leader, let Kafka fetch it first",
        ));
    }
    Ok(Image::clone(loader.image()))
}

/// Whether the last `ZkMigrationStateRecord` says that brokers may still depend on ZooKeeper.
fn is_leaving_zookeeper(records: &[Vec<u8>]) -> bool {
    /// The frame version, the record type and the record version. The state follows.
    const HEADER: [u8; 3] = [1, 21, 0];
    const MIGRATION: u8 = 1;
    const PRE_MIGRATION: u8 = 2;
    let last = records.iter().rev().find_map(|record| record.strip_prefix(&HEADER));
    matches!(last, Some([MIGRATION | PRE_MIGRATION, ..]))
}

/// The changes that stage `wal`, with a checkpoint and the journal's snapshot, and rename it.
pub(crate) fn commit(
    node: &NodeDirectories,
    image: &Image,
    slot: SlotWriter,
    wal_id: u64,
) -> Vec<Change> {
    let (root, staging) = (&node.root, node.staging());
    let log = staging.join(&directory_name(wal_id));
    vec![
        Change::RemoveDirectory(staging.clone()),
        Change::SyncDirectory(root.clone()),
        Change::CreateDirectory(staging.clone()),
        Change::CreateDirectory(log.clone()),
        Change::Write(log.join(SLOT_NAMES[0]), slot.finish(wal_id, 1, 1)),
        Change::SyncDirectory(log),
        Change::Write(handover_file(&staging), image.encode_snapshot()),
        Change::SyncDirectory(staging.clone()),
        // This file describes the metadata log as an earlier run of Millstream left it.
        Change::Remove(node.metadata.join(COMMITTED_FILE)),
        Change::SyncDirectory(node.metadata.clone()),
        // All segments now have their exact length. The broker's epoch tells of a crash of Kafka.
        Change::Write(root.join(CLEAN_MARKER), clean_marker(node.node, false)),
        Change::SyncDirectory(root.clone()),
        Change::Rename(staging, node.wal()),
    ]
}
