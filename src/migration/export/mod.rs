//! Hands the directories of a stopped Millstream node to Kafka.

mod directory;
mod disk_quorums;
mod lowered;
mod replica;

use self::replica::StoredReplica;
use crate::config::Endpoint;
use crate::config::asks_for_tiering;
use crate::consensus::{
    COMMITTED_FILE, InheritedImage, KAFKA_BARRIER_FILE, METADATA_DIRECTORY, SurvivingLog,
    founding_snapshot,
};
use crate::disk::{Change, apply_all, has};
use crate::handover::{STAGING_DIRECTORY, handover_file};
use crate::io::{DirectoryEntry, EntryKind, FileName};
use crate::kafka_files::UNKNOWN_EPOCH;
use crate::metadata::Image;
use crate::obstacle::all_or_obstacles;
use crate::store::{
    CLEAN_MARKER, DISK_RATES, META_PROPERTIES, METADATA_LOG_POINTER, MetaProperties,
    OBJECTIVE_COUNTS, RESERVE_PREFIX, RESTORED_MARKER, Sources, clean_marker, has_kafka_run,
};
use crate::types::{Now, Offset, Uuid};
use crate::{
    BlockingFiles, Disk, NodeDirectories, Obstacle, ObstacleKind, oldest_kafka_for, stored,
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExportSummary {
    pub replicas: usize,
    /// The log directories, first the one that had the write-ahead logs.
    pub log_directories: Vec<FileName>,
    /// The oldest release that supports the node's feature levels.
    pub kafka_release_min: &'static str,
    /// Set if a standalone broker becomes the only node of a cluster.
    pub founds_cluster: bool,
}

/// An export that no file stands in the way of.
#[derive(Debug)]
pub struct ExportPlan {
    pub summary: ExportSummary,
    /// The node's metadata, whose settings the caller has to judge.
    pub cluster: Image,
    pub directories: NodeDirectories,
    /// The changes in each partition directory.
    completions: Vec<Vec<Change>>,
    /// The changes in the log directories, up to the commit.
    handover: Vec<Change>,
}

fn unclean_stop(problem: String) -> Obstacle {
    let cure = "start Millstream with all log directories, and stop it with SIGTERM";
    Obstacle::new(ObstacleKind::UncleanStop, problem, cure)
}

impl ExportPlan {
    /// Reads the node's directories, and changes nothing. Call [`crate::finish_handover`] first.
    /// Log directories that `node` lacks are looked for where the node last had them. A standalone
    /// broker's quorum gets the `controller` endpoint.
    ///
    /// # Errors
    ///
    /// Returns the obstacles that were found.
    pub fn read(
        files: &impl BlockingFiles,
        node: &NodeDirectories,
        controller: Endpoint,
        now: Now,
    ) -> Result<Self, Vec<Obstacle>> {
        let (disk, root) = (Disk(files), &node.root);
        let (image, mut sources) = stored::read_node(disk, node, now)?;
        let homes = find_log_directories(disk, node, &image)?;
        stored::read_lanes(disk, &mut sources, &homes, now)?;
        let replicas = stored_replicas(&image, sources, &homes)?;
        let tiered = image.topics().filter(|topic| asks_for_tiering(&topic.settings));
        let mut obstacles = Vec::from_iter(tiered.map(|topic| Obstacle::tiered_topic(&topic.name)));
        // Without a clean stop, records that were acknowledged from its memory may be lost.
        let is_clean =
            disk.read_file(&root.join(CLEAN_MARKER))? == Some(clean_marker(node.node, false));
        let snapshot =
            plan_metadata_log(disk, node, &image, is_clean).map_err(|it| obstacles.push(it));
        let completions = files.map(&replicas, |disk, replica| replica.plan(disk));
        let completions = all_or_obstacles(completions, obstacles)?;

        let own = image.brokers.get(&node.node);
        let epoch = own.filter(|_| is_clean).map_or(UNKNOWN_EPOCH, |own| own.epoch);
        let mut handover = vec![
            Change::Replace(handover_file(&node.wal()), image.encode_snapshot()),
            Change::SyncDirectory(node.wal()),
            Change::RemoveDirectory(node.journal()),
            Change::RemoveDirectory(node.staging()),
        ];
        if !image.is_member {
            handover.extend(found_cluster(node, (homes[0].0, controller), &image, now));
        }
        for (id, path) in &homes {
            let here: Vec<_> =
                replicas.iter().filter(|it| it.record.log_directory == *id).collect();
            handover.extend(directory::clear_subdirectories(disk, node, path, &here)?);
            if own.is_some() {
                handover.extend(directory::checkpoints(path, &here, epoch));
            }
            handover.push(Change::SyncDirectory(path.clone()));
        }
        handover.extend(snapshot.unwrap_or_default());
        handover.extend([
            Change::Remove(node.metadata_log().join(KAFKA_BARRIER_FILE)),
            Change::SyncDirectory(node.metadata_log()),
            Change::Rename(node.wal(), node.staging()),
        ]);
        let summary = ExportSummary {
            replicas: replicas.len(),
            log_directories: homes.into_iter().map(|(_, path)| path).collect(),
            kafka_release_min: oldest_kafka_for(&image.features, image.is_member),
            founds_cluster: !image.is_member,
        };
        let others = summary.log_directories[1..].to_vec();
        let directories = NodeDirectories { others, ..node.clone() };
        Ok(Self { summary, cluster: image, directories, completions, handover })
    }

    /// Makes the changes. After a failure or a crash, the directories are either Kafka's, or
    /// Millstream's after [`crate::finish_handover`].
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn execute(self, files: &impl BlockingFiles) -> Result<ExportSummary, Obstacle> {
        apply_all(files, &self.completions)?;
        Disk(files).apply(&self.handover)?;
        Self::tidy(Disk(files), &self.directories)?;
        Ok(self.summary)
    }

    /// Checks that directories without `wal` are Kafka's, and not a part of a Millstream node.
    ///
    /// # Errors
    ///
    /// The directory has Millstream's files, or cannot be read.
    pub fn check_exported(disk: Disk<'_>, node: &NodeDirectories) -> Result<(), Obstacle> {
        let (root, entries) = (&node.root, disk.list(&node.root)?);
        let is_ours = |it: &DirectoryEntry| is_about_disk(it) || it.name == COMMITTED_FILE;
        if has(&entries, STAGING_DIRECTORY) || !entries.iter().any(is_ours) {
            return Ok(());
        }
        Err(Obstacle::directory(
            format!("{root} has Millstream's files, but not its write-ahead logs"),
            "name the log directory that has \"wal\", or the node's file of settings",
        ))
    }

    /// Removes Millstream's remaining files after the commit. The staging directory goes last, and
    /// without it there is nothing to do.
    ///
    /// # Errors
    ///
    /// A file cannot be removed.
    pub fn tidy(disk: Disk<'_>, node: &NodeDirectories) -> Result<(), Obstacle> {
        let sync_root = Change::SyncDirectory(node.root.clone());
        if !has(&disk.list(&node.root)?, STAGING_DIRECTORY) {
            return disk.apply(&[sync_root]);
        }
        let mut changes = vec![
            sync_root.clone(),
            Change::Remove(node.metadata.join(COMMITTED_FILE)),
            Change::SyncDirectory(node.metadata.clone()),
            Change::Remove(node.root.join(CLEAN_MARKER)),
            Change::Remove(node.root.join(OBJECTIVE_COUNTS)),
            Change::Remove(node.root.join(METADATA_LOG_POINTER)),
        ];
        for path in node.log_directories() {
            let own = disk.list(path)?.into_iter().filter(is_about_disk);
            changes.extend(own.map(|entry| Change::Remove(path.join(&entry.name))));
            if *path != node.root {
                changes.push(Change::RemoveDirectory(path.join(STAGING_DIRECTORY)));
            }
            changes.push(Change::SyncDirectory(path.clone()));
        }
        changes.extend([Change::RemoveDirectory(node.staging()), sync_root]);
        disk.apply(&changes)
    }
}

fn is_about_disk(entry: &DirectoryEntry) -> bool {
    entry.kind == EntryKind::File
        && (entry.name.starts_with(RESERVE_PREFIX) || entry.name == DISK_RATES)
}

/// Returns the id and path of each log directory, first those of `node.root`.
fn find_log_directories(
    disk: Disk<'_>,
    node: &NodeDirectories,
    image: &Image,
) -> Result<Vec<(Uuid, FileName)>, Obstacle> {
    let known = image.brokers.get(&node.node).map_or(&[][..], |own| &own.log_directories);
    let last_seen: Vec<_> = known.iter().map(|it| FileName::new(&it.path)).collect();
    let mut homes: Vec<(Uuid, FileName)> = Vec::new();
    for (index, path) in node.log_directories().chain(&last_seen).enumerate() {
        let is_given = index <= node.others.len();
        let bytes = disk.read_file(&path.join(META_PROPERTIES))?.unwrap_or_default();
        let id = MetaProperties::parse(&bytes).ok().filter(|it| it.node == Some(node.node));
        match id.map(|properties| properties.directory_id) {
            Some(id) if homes.iter().any(|(other, _)| *other == id) => {}
            Some(id) if is_given || known.iter().any(|it| it.id == id) => {
                // Kafka's records would be missing from Millstream's checkpoints.
                if has_kafka_run(&disk.list(path)?) {
                    return Err(unclean_stop(format!("Kafka has run on {path} without an export")));
                }
                homes.push((id, path.clone()));
            }
            _ if is_given => {
                let problem = format!("{path} is not a log directory of node {}", node.node);
                return Err(Obstacle::directory(problem, "mount its disk, or correct log.dirs"));
            }
            _ => {}
        }
    }
    Ok(homes)
}

/// Returns the node's replicas, if the segments have all of their records.
fn stored_replicas(
    image: &Image,
    mut sources: Sources,
    homes: &[(Uuid, FileName)],
) -> Result<Vec<StoredReplica>, Obstacle> {
    let mut replicas = Vec::new();
    for topic in image.topics() {
        for (id, state) in topic.states().filter(|(_, state)| state.log_directory != Uuid::ZERO) {
            let name = format!("{}-{}", topic.name, id.partition);
            let home = homes.iter().find(|(id, _)| *id == state.log_directory);
            let (log_directory, home) = home.ok_or_else(|| {
                let problem = format!("the log directory of {name} is missing");
                Obstacle::directory(problem, "mount its disk, and name it in log.dirs")
            })?;
            let mut source = sources.partitions.remove(&id).unwrap_or_default();
            source.keep_generation(id, state.replica_generation);
            let mut record = source.record.unwrap_or_default();
            if record.log.logged > record.log.synced
                || source.entries.iter().any(|entry| entry.meta.sequence > record.sequence)
            {
                let problem = format!("only the write-ahead log has the last records of {name}");
                return Err(unclean_stop(problem));
            }
            (record.id, record.log_directory) = (id, *log_directory);
            let (topic, directory) = (topic.name.to_string(), home.join(&name));
            replicas.push(StoredReplica { topic, directory, record });
        }
    }
    Ok(replicas)
}

/// Plans the changes of the metadata log, which must be complete: Kafka knows neither mark by which
/// this node refrains from voting with an incomplete log.
fn plan_metadata_log(
    disk: Disk<'_>,
    node: &NodeDirectories,
    image: &Image,
    is_clean: bool,
) -> Result<Vec<Change>, Obstacle> {
    let unready = |problem: String| {
        let cure = "start Millstream, and stop it once `millstream cluster health` passes";
        Obstacle::new(ObstacleKind::Health, problem, cure)
    };
    let (root, metadata) = (&node.root, &node.metadata);
    let has_log = has(&disk.list(metadata)?, METADATA_DIRECTORY);
    if has(&disk.list(root)?, RESTORED_MARKER) && image.is_member {
        return Err(unready(format!("{root} is marked as restored from a backup")));
    }
    if has_log != image.is_member {
        return Err(unready(format!("node {} has not finished joining its cluster", node.node)));
    }
    let log = SurvivingLog::read(metadata, node.node, Uuid::ZERO, &mut |op| disk.0.perform(op));
    let log = log.map_err(unready)?;
    // A start stores its registration without endpoints, until it has joined the cluster.
    let had_joined = image.brokers.get(&node.node).is_some_and(|it| !it.endpoints.is_empty());
    let plan = || {
        let has_all = is_clean && had_joined;
        match disk_quorums::endangered_topic(&log, image.cluster_id, node.node, has_all)? {
            Some(topic) => Err(format!(
                "only a majority of its disks is known to have all of {topic}, unless \
                     ack.durability is disk"
            )),
            None => lowered::plan_snapshot(&log, &node.metadata_log(), image.cluster_id),
        }
    };
    let changes = log.damage().map_or_else(plan, Err);
    changes.map_err(|problem| unready(format!("the metadata log in {metadata}: {problem}")))
}

/// Plans the metadata log of a cluster whose only node is this standalone broker.
fn found_cluster(
    node: &NodeDirectories,
    (directory_id, controller): (Uuid, Endpoint),
    image: &Image,
    now: Now,
) -> Vec<Change> {
    let inherited = InheritedImage {
        end: Offset::new(image.at.index as i64 + 1),
        epoch: i32::try_from(image.at.term + 1).expect("one term for each start"),
        records: image.founding_records(),
    };
    let (name, bytes) =
        founding_snapshot((node.node, directory_id), vec![controller], inherited, now.timestamp);
    let log = node.root.join(METADATA_DIRECTORY);
    vec![
        Change::CreateDirectory(log.clone()),
        Change::Write(log.join(&name), bytes),
        Change::SyncDirectory(log),
    ]
}
