//! Gives each of a node's configured directories its role.

use std::path::{Path, PathBuf};

use super::metadata_home::MetadataHome;
use crate::consensus::METADATA_DIRECTORY;
use crate::io::FileName;
use crate::migration::{NodeDirectories, Obstacle, ObstacleKind};
use crate::store::{JOURNAL_DIRECTORY, METADATA_LOG_POINTER, WAL_DIRECTORY};
use crate::types::NodeId;

/// The log directory of a Kafka node whose settings name none.
pub(super) const KAFKA_DEFAULT_DIRECTORY: &str = "/tmp/kafka-logs";

/// Makes a path absolute, because clients see it and do not know the broker's working directory.
pub(super) fn absolute(path: &str) -> FileName {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    // Remove a trailing slash, so that a directory has only one spelling.
    let path: PathBuf = path.components().collect();
    FileName::new(&path.to_string_lossy())
}

/// Whether two paths name one directory, after resolving relative paths and symlinks.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    let real = |path: &str| {
        std::fs::canonicalize(path).unwrap_or_else(|_| PathBuf::from(&*absolute(path)))
    };
    real(one) == real(other)
}

/// Splits the log directories into the one with the write-ahead logs and the rest. If none has
/// write-ahead logs yet, picks the directory with the metadata log, then the one that
/// `metadata.log.dir` names, or else the first.
pub(super) fn split(directories: &[String], for_metadata: Option<&str>) -> (String, Vec<String>) {
    let with = |name: &str| directories.iter().find(|path| Path::new(path).join(name).exists());
    let root = [WAL_DIRECTORY, METADATA_DIRECTORY, METADATA_LOG_POINTER].into_iter().find_map(with);
    let named = || directories.iter().find(|path| for_metadata.is_some_and(|it| is_same(it, path)));
    let root = root.or_else(named).or(directories.first()).expect("a broker has a directory");
    (root.clone(), directories.iter().filter(|path| *path != root).cloned().collect())
}

/// Returns the directories of a node, and `metadata.log.dir` if it is one of its own.
pub(super) fn directories(
    node: NodeId,
    log_directories: &[String],
    for_metadata: Option<&str>,
) -> Result<(NodeDirectories, Option<MetadataHome>), Obstacle> {
    let (root, others) = split(log_directories, for_metadata);
    let (root, others) = (absolute(&root), others.iter().map(|path| absolute(path)).collect());
    let separate = for_metadata.filter(|it| log_directories.iter().all(|path| !is_same(it, path)));
    let home = MetadataHome::choose(&root, separate.map(absolute))?;
    let is_inside = |name: &str| {
        home.iter().any(|it| {
            Path::new(&*it.path)
                .ancestors()
                .any(|it| is_same(&it.to_string_lossy(), &root.join(name)))
        })
    };
    if let Some(name) = [WAL_DIRECTORY, JOURNAL_DIRECTORY].into_iter().find(|name| is_inside(name))
    {
        let problem =
            format!("metadata.log.dir is in {root}/{name}, which Millstream needs for itself");
        return Err(Obstacle::new(
            ObstacleKind::Setting,
            problem,
            "rename it, and change the setting",
        ));
    }
    let metadata = home.as_ref().map_or(&root, |home| &home.path).clone();
    Ok((NodeDirectories { node, root, others, metadata }, home))
}
