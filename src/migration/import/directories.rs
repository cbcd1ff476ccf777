//! Reads the files that Kafka keeps at the top of each log directory.

use crate::consensus::METADATA_DIRECTORY;
use crate::disk::{Change, has};
use crate::io::{DirectoryEntry, FileName};
use crate::kafka_files::{self, OffsetCheckpoint, UNKNOWN_EPOCH};
use crate::metadata::Image;
use crate::store::{META_PROPERTIES, MetaProperties, WAL_DIRECTORY, partition_named};
use crate::types::{BrokerEpoch, NodeId, Uuid};
use crate::{Disk, NodeDirectories, Obstacle, ObstacleKind};

#[derive(Debug)]
pub(super) struct KafkaDirectory {
    pub(super) path: FileName,
    pub(super) properties: MetaProperties,
    pub(super) entries: Vec<DirectoryEntry>,
    /// After a clean stop, the broker's epoch; negative if Kafka did not record one.
    pub(super) stopped_epoch: Option<BrokerEpoch>,
    pub(super) recovery_points: OffsetCheckpoint,
    pub(super) high_watermarks: OffsetCheckpoint,
    pub(super) log_start_offsets: OffsetCheckpoint,
    pub(super) first_dirty_offsets: OffsetCheckpoint,
}

/// Reads `meta.properties`. `changes` adds `new_id` as directory id, which Kafka writes only since 3.7, and
/// `node.id`, which earlier releases of Millstream need. Kafka ignores `node.id` beside `broker.id`.
pub(super) fn read_properties(
    disk: Disk<'_>,
    directory: &FileName,
    node: &NodeDirectories,
    (new_id, changes): (Uuid, &mut Vec<Change>),
) -> Result<MetaProperties, Obstacle> {
    let path = directory.join(META_PROPERTIES);
    let bytes = disk.read_file(&path)?.ok_or_else(|| {
        Obstacle::directory(
            format!("{directory} has no {META_PROPERTIES}, unlike the node's other directories"),
            "mount its disk; add a new directory to log.dirs only after the first start",
        )
    })?;
    let mut text = String::from_utf8_lossy(&bytes).into_owned();
    let sets = |name: &str| text.lines().any(|line| line.split('=').next() == Some(name));
    let mut added = String::new();
    if let Some(id) = MetaProperties::node_in(&bytes).filter(|_| !sets("node.id")) {
        // The file keeps its form after a migration to KRaft.
        if disk.list(&node.metadata_log())?.is_empty() {
            return Err(Obstacle::zookeeper(format!(
                "{directory} is of a broker in ZooKeeper mode, since {} has no metadata log",
                node.metadata
            )));
        }
        added += &format!("node.id={id}\n");
    }
    if !sets("directory.id") {
        added += &format!("directory.id={new_id}\n");
    }
    if !added.is_empty() {
        text = format!("{}\n{added}", text.trim_end());
        let replace = Change::Replace(path.clone(), text.clone().into_bytes());
        changes.extend([replace, Change::SyncDirectory(directory.clone())]);
    }
    // Both messages end with their cure.
    let refuse = |text: String| {
        let (problem, cure) = text.rsplit_once(": ").unwrap_or((&text, ""));
        Obstacle::directory(problem.to_owned(), cure)
    };
    let properties = MetaProperties::parse(text.as_bytes());
    let properties = properties.map_err(|problem| refuse(format!("{path} {problem}")))?;
    properties.check_node(directory, node.node).map_err(refuse)?;
    Ok(properties)
}

impl KafkaDirectory {
    pub(super) fn read(
        disk: Disk<'_>,
        path: &FileName,
        properties: MetaProperties,
    ) -> Result<Self, Obstacle> {
        let checkpoint = |name: &str| {
            let bytes = disk.read_file(&path.join(name))?.unwrap_or_default();
            Ok::<_, Obstacle>(OffsetCheckpoint::parse(&bytes))
        };
        // Losing the other offsets only costs time, but losing these would bring deleted records
        // back.
        let log_start_offsets = checkpoint(kafka_files::LOG_START_OFFSETS)?.ok_or_else(|| {
            Obstacle::new(
                ObstacleKind::Damage,
                format!("{} is damaged", path.join(kafka_files::LOG_START_OFFSETS)),
                "restore it, or delete it and accept that deleted records may return",
            )
        })?;
        let clean = disk.read_file(&path.join(kafka_files::CLEAN_SHUTDOWN))?;
        Ok(Self {
            path: path.clone(),
            properties,
            entries: disk.list(path)?,
            stopped_epoch: clean.map(|it| kafka_files::stopped_epoch(&it).unwrap_or(UNKNOWN_EPOCH)),
            recovery_points: checkpoint(kafka_files::RECOVERY_POINTS)?.unwrap_or_default(),
            high_watermarks: checkpoint(kafka_files::HIGH_WATERMARKS)?.unwrap_or_default(),
            log_start_offsets,
            first_dirty_offsets: checkpoint(kafka_files::FIRST_DIRTY_OFFSETS)?.unwrap_or_default(),
        })
    }

    pub(super) fn id(&self) -> Uuid {
        self.properties.directory_id
    }

    /// The id under which the cluster knows this directory's replicas, if none of `all` has it. A
    /// `meta.properties` that has lost its id gets this one: with another, its disk would count as
    /// missing.
    pub(super) fn earlier_id(&self, all: &[Self], cluster: &Image, node: NodeId) -> Option<Uuid> {
        let registered = cluster.brokers.get(&node)?;
        self.entries.iter().find_map(|entry| {
            let (topic, index) = partition_named(&entry.name)?;
            let id =
                cluster.partition_named(topic, i32::try_from(index).ok()?)?.1.directory_of(node);
            let is_registered = registered.log_directories.iter().any(|it| it.id == id);
            (is_registered && all.iter().all(|it| it.id() != id)).then_some(id)
        })
    }
}

/// Checks that the log directories and the one with the metadata log belong together.
pub(super) fn check_ensemble(
    directories: &[KafkaDirectory],
    (metadata, of_metadata): (&FileName, MetaProperties),
) -> Result<(), Obstacle> {
    for (index, KafkaDirectory { path, properties, entries, .. }) in directories.iter().enumerate()
    {
        let (own, expected) = (properties.cluster_id, of_metadata.cluster_id);
        let problem = if own != expected {
            format!("{path} belongs to the cluster {own}, but {metadata} to {expected}")
        } else if directories[..index].iter().any(|it| it.id() == properties.directory_id) {
            format!("{path} has the directory.id of another log directory")
        } else if path != metadata && has(entries, METADATA_DIRECTORY) {
            format!("both {path} and {metadata} have a metadata log")
        } else if has(entries, WAL_DIRECTORY) {
            format!("{path} has Millstream's write-ahead logs")
        } else {
            continue;
        };
        return Err(Obstacle::directory(problem, "use the log.dirs with which Kafka last ran"));
    }
    Ok(())
}

/// The epoch of the broker's last run if all directories were closed cleanly in that run, and
/// otherwise [`UNKNOWN_EPOCH`], by which the controller knows that records may be lost (KIP-966).
pub(super) fn previous_epoch(directories: &[KafkaDirectory]) -> BrokerEpoch {
    let first = directories[0].stopped_epoch;
    first
        .filter(|_| directories.iter().all(|it| it.stopped_epoch == first))
        .unwrap_or(UNKNOWN_EPOCH)
}
