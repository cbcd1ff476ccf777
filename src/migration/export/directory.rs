//! Prepares one log directory for Kafka, which takes each subdirectory for a partition.

use std::collections::BTreeSet;

use super::replica::StoredReplica;
use crate::consensus::METADATA_TOPIC;
use crate::disk::{Change, has};
use crate::handover::STAGING_DIRECTORY;
use crate::io::{EntryKind, FileName};
use crate::kafka_files::{self, OffsetCheckpoint};
use crate::store::{
    DELETED_SUFFIX, FUTURE_SUFFIX, JOURNAL_DIRECTORY, PartitionRecord, STRAY_SUFFIX, WAL_DIRECTORY,
    is_name_aside, partition_named,
};
use crate::types::{BrokerEpoch, Offset};
use crate::wal::LANES_DIRECTORY;
use crate::{Disk, NodeDirectories, Obstacle};

/// Holds strays and replaced metadata logs while Kafka runs. Kafka would apply a partition's log
/// start offset to its strays too, and delete their records. It ignores a directory of this name.
const ASIDE_DIRECTORY: &str = "__cluster_metadata-0.aside-stray";
/// Kafka's cache of tiered storage.
const REMOTE_INDEXES: &str = "remote-log-index-cache";

/// Plans to clear the directory of all subdirectories but those of `replicas`, and those that the
/// export or Kafka deals with.
pub(super) fn clear_subdirectories(
    disk: Disk<'_>,
    node: &NodeDirectories,
    path: &FileName,
    replicas: &[&StoredReplica],
) -> Result<Vec<Change>, Obstacle> {
    let mut owned = BTreeSet::new();
    owned.extend(replicas.iter().map(|replica| &replica.directory));
    let (aside, mut changes) = (path.join(ASIDE_DIRECTORY), Vec::new());
    let (taken, mut moves) = (disk.list(&aside)?, Vec::new());
    for entry in disk.list(path)?.iter().filter(|entry| entry.kind == EntryKind::Directory) {
        let (name, from) = (&*entry.name, path.join(&entry.name));
        let is_own = *path == node.root && [WAL_DIRECTORY, JOURNAL_DIRECTORY].contains(&name);
        let is_ignored = name == REMOTE_INDEXES
            || name
                .strip_prefix(METADATA_TOPIC)
                .is_some_and(|it| it == "-0" || it.starts_with("-0."));
        // A node that is only a controller may have `metadata.log.dir` inside its log directory.
        let has_metadata_log = format!("{}/", node.metadata).starts_with(&format!("{from}/"));
        if is_own || is_ignored || has_metadata_log || owned.contains(&from) {
            continue;
        }
        if name == LANES_DIRECTORY && *path != node.root {
            let staging = path.join(STAGING_DIRECTORY);
            changes
                .extend([Change::RemoveDirectory(staging.clone()), Change::Rename(from, staging)]);
        } else if [DELETED_SUFFIX, FUTURE_SUFFIX].iter().any(|suffix| is_name_aside(name, suffix)) {
            changes.push(Change::RemoveDirectory(from));
        } else if name.ends_with(STRAY_SUFFIX)
            || name.starts_with("before-re")
            || partition_named(name).is_some()
        {
            let names =
                std::iter::once(name.to_owned()).chain((1..).map(|it| format!("{it}.{name}")));
            let free = names.into_iter().find(|name| !has(&taken, name));
            moves.push(Change::Rename(from, aside.join(&free.expect("there are enough numbers"))));
        } else {
            let problem = format!("Kafka does not start beside the directory {from}");
            return Err(Obstacle::directory(problem, "move it out of the log directory"));
        }
    }
    if !moves.is_empty() {
        changes
            .extend([Change::CreateDirectory(aside.clone()), Change::SyncDirectory(path.clone())]);
        changes.extend(moves);
        changes.push(Change::SyncDirectory(aside));
    }
    Ok(changes)
}

/// Plans the files that Kafka leaves after a clean stop.
pub(super) fn checkpoints(
    path: &FileName,
    replicas: &[&StoredReplica],
    epoch: BrokerEpoch,
) -> Vec<Change> {
    let file = |name: &str, offset_of: fn(&PartitionRecord) -> Offset| {
        let mut checkpoint = OffsetCheckpoint::default();
        for StoredReplica { topic, record, .. } in replicas {
            if offset_of(record) > Offset::ZERO {
                checkpoint.set(topic, record.id.partition.get(), offset_of(record));
            }
        }
        Change::Write(path.join(name), checkpoint.encode())
    };
    vec![
        file(kafka_files::RECOVERY_POINTS, |record| record.log.end_offset),
        file(kafka_files::HIGH_WATERMARKS, |record| record.high_watermark),
        file(kafka_files::LOG_START_OFFSETS, |record| record.log.start_offset),
        file(kafka_files::FIRST_DIRTY_OFFSETS, |record| record.first_dirty_offset),
        Change::Write(path.join(kafka_files::CLEAN_SHUTDOWN), kafka_files::clean_shutdown(epoch)),
    ]
}
