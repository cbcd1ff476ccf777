//! Examines data directories before the broker opens them: whether they are new, and which node
//! owns them.

use std::fs;
use std::path::Path;

use rustix::fs::{Access, access};

use crate::cli::metadata_home::stored_node;
use crate::cli::node_layout::{absolute, is_same};
use crate::consensus::{COMMITTED_FILE, METADATA_DIRECTORY};
use crate::store::{META_PROPERTIES, METADATA_LOG_POINTER};

/// Files that exist only in the data directory of a cluster node.
const NODE_FILES: [&str; 3] = [METADATA_DIRECTORY, COMMITTED_FILE, METADATA_LOG_POINTER];

pub(super) fn is_of_node(root: &Path) -> bool {
    NODE_FILES.iter().any(|name| root.join(name).exists())
}

pub(super) fn is_standalone(root: &Path) -> bool {
    let mut files = fs::read_dir(root.join("metadata")).into_iter().flatten().flatten();
    !is_of_node(root)
        && files.any(|file| file.path().extension().is_some_and(|it| it == "snapshot"))
}

/// Returns true if a broker, standalone or in a cluster, has run on this directory.
/// `meta.properties` alone is not enough, because Kafka's format step writes it too.
pub(super) fn has_data(root: &Path) -> bool {
    let has_run = root.join("wal").is_dir() || is_of_node(root);
    is_standalone(root) || (has_run && root.join(META_PROPERTIES).exists())
}

/// Returns the node id stored in the first directory that has one. Unreadable files are skipped
/// here; the broker validates them when it opens the directories.
pub(super) fn node_id(directories: &[String]) -> Option<i32> {
    directories.iter().filter_map(|it| Some(stored_node(&absolute(it))?.get())).find(|id| *id >= 0)
}

/// Returns true if `directory` is in `all`, after resolving relative paths and symlinks.
pub(super) fn is_among(directory: &str, all: &[String]) -> bool {
    all.iter().any(|other| is_same(other, directory))
}

/// Returns true if this process may write to the directory, or create it.
pub(super) fn is_writable(directory: &str) -> bool {
    let path = std::path::absolute(directory).unwrap_or_else(|_| directory.into());
    let existing = path.ancestors().find(|path| path.exists());
    existing.is_some_and(|path| access(path, Access::WRITE_OK).is_ok())
}
