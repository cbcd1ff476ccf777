//! Decides which program a node's directories belong to, and changes that in one rename.
//!
//! | `wal` | `wal/handover` | the directories belong to |
//! |---|---|---|
//! | missing | | Kafka, which ignores the staging directory |
//! | exists | exists | Millstream, after [`finish_handover`] |
//! | exists | missing | Millstream |
//!
//! An import goes down this table, and an export goes up. `wal/handover` holds a snapshot of the
//! journal, because Kafka does not start beside the journal's own directory.

use crate::consensus::{KAFKA_BARRIER_FILE, METADATA_DIRECTORY};
use crate::disk::{Change, has};
use crate::io::{DirectoryEntry, FileName};
use crate::metadata::Image;
use crate::store::{
    JOURNAL_DIRECTORY, META_PROPERTIES, MetaProperties, WAL_DIRECTORY, journal_snapshot_name,
};
use crate::types::NodeId;
use crate::wal::LANES_DIRECTORY;
use crate::{Disk, Obstacle, ObstacleKind, kafka_files};

/// The name of `wal` before an import's commit and after an export's, and that of `lanes` from the
/// start of an export. Kafka ignores directories of the metadata topic, and Millstream's startup
/// removes those that end in `-delete`.
pub(crate) const STAGING_DIRECTORY: &str = "__cluster_metadata-0.0-delete";
const HANDOVER_FILE: &str = "handover";

/// The directories of one node.
#[derive(Clone, Debug)]
pub struct NodeDirectories {
    pub node: NodeId,
    /// The log directory that has `wal`, or will have it.
    pub root: FileName,
    /// The remaining log directories.
    pub others: Vec<FileName>,
    /// The parent of the metadata log: `root`, or `metadata.log.dir`.
    pub metadata: FileName,
}

impl NodeDirectories {
    pub(crate) fn log_directories(&self) -> impl Iterator<Item = &FileName> {
        std::iter::once(&self.root).chain(&self.others)
    }

    /// The log directories, and `metadata.log.dir` if it is not one of them.
    pub fn all(&self) -> impl Iterator<Item = &FileName> {
        self.log_directories().chain((self.metadata != self.root).then_some(&self.metadata))
    }

    pub(crate) fn metadata_log(&self) -> FileName {
        self.metadata.join(METADATA_DIRECTORY)
    }

    pub(crate) fn wal(&self) -> FileName {
        self.root.join(WAL_DIRECTORY)
    }

    pub(crate) fn staging(&self) -> FileName {
        self.root.join(STAGING_DIRECTORY)
    }

    pub(crate) fn journal(&self) -> FileName {
        self.root.join(JOURNAL_DIRECTORY)
    }
}

pub(crate) fn handover_file(wal: &FileName) -> FileName {
    wal.join(HANDOVER_FILE)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Occupant {
    /// No broker has used the directories. They may have a controller's metadata log, which both
    /// programs open as it is.
    Nobody,
    Kafka,
    Millstream,
}

/// Finds the program whose broker has last used the directories.
///
/// # Errors
///
/// The first log directory cannot be read.
pub fn occupant(disk: Disk<'_>, directories: &NodeDirectories) -> Result<Occupant, Obstacle> {
    let root = disk.list(&directories.root)?;
    // A journal without `wal` means that `wal` is lost, and with it acknowledged records.
    let has_journal = || disk.list(&directories.journal()).map(|entries| !entries.is_empty());
    if has(&root, WAL_DIRECTORY) || has_journal()? {
        return Ok(Occupant::Millstream);
    }
    // The startup or the import reports a directory that cannot be read.
    let others = directories.others.iter().filter_map(|path| disk.list(path).ok());
    let is_kafkas = |entries: Vec<_>| kafka_files::ALL.iter().any(|name| has(&entries, name));
    let has_run = others.chain([root]).any(is_kafkas);
    Ok(if has_run { Occupant::Kafka } else { Occupant::Nobody })
}

/// Completes a committed import, or undoes an export that has not reached its commit. Does nothing
/// otherwise.
///
/// # Errors
///
/// A file cannot be read or written. The call can be repeated.
pub fn finish_handover(disk: Disk<'_>, directories: &NodeDirectories) -> Result<(), Obstacle> {
    let (root, wal, journal) = (&directories.root, directories.wal(), directories.journal());
    let handover = handover_file(&wal);
    let Some(snapshot) = disk.read_file(&handover)? else { return Ok(()) };
    let image = Image::decode_snapshot(&snapshot).map_err(|fault| {
        Obstacle::new(ObstacleKind::Damage, format!("{handover} {fault}"), "restore it from a copy")
    })?;
    // A killed import may not have synced its commit, and Kafka's files must outlive an undone one.
    let mut changes = vec![Change::SyncDirectory(root.clone())];
    // The export also finds log directories where the node last had them.
    let known = image.brokers.get(&directories.node).map_or(&[][..], |own| &own.log_directories);
    let is_named = |path: &FileName| directories.log_directories().any(|named| named == path);
    for directory in known {
        let path = FileName::new(&directory.path);
        let bytes = disk.read_file(&path.join(META_PROPERTIES)).ok().flatten().unwrap_or_default();
        let is_own = MetaProperties::parse(&bytes).is_ok_and(|it| it.directory_id == directory.id);
        if is_own && !is_named(&path) {
            changes.extend(restore_lanes(&path, &disk.list(&path)?));
        }
    }
    for directory in directories.log_directories() {
        let entries = disk.list(directory).unwrap_or_default();
        let stale = kafka_files::ALL.into_iter().filter(|name| has(&entries, name));
        changes.extend(stale.map(|name| Change::Remove(directory.join(name))));
        changes.extend(restore_lanes(directory, &entries));
        changes.extend(entries.first().map(|_| Change::SyncDirectory(directory.clone())));
    }
    if !image.is_member {
        // The export of a standalone broker has made this log.
        changes.push(Change::RemoveDirectory(root.join(METADATA_DIRECTORY)));
    }
    changes.extend([
        Change::CreateDirectory(journal.clone()),
        Change::Replace(journal.join(&journal_snapshot_name(image.at.index)), snapshot),
        Change::SyncDirectory(journal),
        Change::SyncDirectory(root.clone()),
        Change::Remove(handover),
        Change::SyncDirectory(wal),
    ]);
    disk.apply(&changes)
}

/// Makes Kafka exit before it writes to the metadata log of a Millstream node, until the export.
/// Kafka opens that log, and may elect itself, before it tries the lock of its log directories.
///
/// # Errors
///
/// A file cannot be read or written.
pub fn bar_kafka(disk: Disk<'_>, directories: &NodeDirectories) -> Result<(), Obstacle> {
    let log = directories.metadata_log();
    let entries = disk.list(&log)?;
    if entries.is_empty()
        || has(&entries, KAFKA_BARRIER_FILE)
        || occupant(disk, directories)? != Occupant::Millstream
    {
        return Ok(());
    }
    let barrier = Change::Write(log.join(KAFKA_BARRIER_FILE), Vec::new());
    disk.apply(&[barrier, Change::SyncDirectory(log)])
}

/// Plans to take back the lanes that an export has hidden from Kafka.
fn restore_lanes(directory: &FileName, entries: &[DirectoryEntry]) -> Vec<Change> {
    let is_hidden = has(entries, STAGING_DIRECTORY) && !has(entries, LANES_DIRECTORY);
    if !is_hidden || has(entries, WAL_DIRECTORY) {
        return Vec::new();
    }
    let (from, to) = (directory.join(STAGING_DIRECTORY), directory.join(LANES_DIRECTORY));
    vec![Change::Rename(from, to), Change::SyncDirectory(directory.clone())]
}
