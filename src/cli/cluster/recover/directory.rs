//! Access to the log directory of a stopped node. The directory is locked so that the node cannot
//! start meanwhile.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::cli::CliError;
use crate::cli::files::Files;
use crate::cli::metadata_home::{MetadataHome, stored_node};
use crate::cli::text::{property_in, read_properties};
use crate::consensus::METADATA_DIRECTORY;
use crate::io::{DiskOp, DiskResult, FileName};
use crate::migration::BlockingFiles as _;
use crate::store::{
    CLEAN_MARKER, META_PROPERTIES, METADATA_LOG_POINTER, RESTORED_MARKER, clean_marker,
};
use crate::types::{ClusterId, NodeId, Uuid};

#[derive(Debug)]
pub(super) struct StoppedNode {
    /// The parent of the metadata log.
    pub(super) root: FileName,
    pub(super) id: NodeId,
    pub(super) cluster_id: ClusterId,
    pub(super) directory_id: Uuid,
    /// Set if the operator has marked the directory as restored from a backup.
    pub(super) is_restored: bool,
    /// Whether a clean stop has written all that the node had in memory.
    pub(super) has_flushed: bool,
    files: Files,
    _locks: Vec<File>,
}

/// Returns the directory in the configuration file's `log.dirs` that holds the metadata log, or
/// else the first one with a `meta.properties`.
pub(super) fn named_in(file: &Path) -> Result<PathBuf, CliError> {
    let properties = read_properties(file)?;
    let listed = property_in(&properties, "log.dirs").or(property_in(&properties, "log.dir"));
    let mut paths = listed.unwrap_or_default().split(',').map(|path| Path::new(path.trim()));
    let first = paths.clone().find(|path| path.join(META_PROPERTIES).exists());
    let has_log = |path: &Path| {
        [METADATA_DIRECTORY, METADATA_LOG_POINTER].iter().any(|it| path.join(it).exists())
    };
    let found = paths.find(|path| listed.is_some() && has_log(path));
    found.or(first.filter(|_| listed.is_some())).map(Path::to_owned).ok_or_else(|| {
        failure!(
            "log.dirs in {} names no data directory of a node: give the directory with --data",
            file.display()
        )
    })
}

impl StoppedNode {
    pub(super) fn lock(path: &Path) -> Result<Self, CliError> {
        let root = FileName::new(
            path.to_str().ok_or_else(|| failure!("{}: the path is not UTF-8", path.display()))?,
        );
        let files = Files::like(&root)?;
        let file = path.join(META_PROPERTIES);
        if !file.try_exists().map_err(|error| CliError::io(file.display(), &error))? {
            bail!(
                "{root} has no {META_PROPERTIES}: it is not the data directory of a node that has \
                 been in a cluster"
            );
        }
        let home = MetadataHome::last_used(&root);
        let locked = std::iter::once(&root).chain(home.iter().map(|home| &home.path));
        let locks = locked.map(|path| files.lock(path)).collect::<Result<_, _>>()?;
        let properties = read_properties(&file)?;
        let text = |name| property_in(&properties, name).unwrap_or_default();
        let invalid =
            |name: &str| failure!("{} has no valid {name}: restore it from a copy", file.display());
        let id = stored_node(&root).ok_or_else(|| invalid("node.id"))?;
        let marker = std::fs::read(path.join(CLEAN_MARKER)).ok();
        Ok(Self {
            id,
            has_flushed: marker == Some(clean_marker(id, false)),
            cluster_id: ClusterId::parse(text("cluster.id"))
                .ok_or_else(|| invalid("cluster.id"))?,
            directory_id: match &home {
                Some(home) => home.directory_id(),
                None => text("directory.id").parse().ok(),
            }
            .ok_or_else(|| invalid("directory.id"))?,
            is_restored: path.join(RESTORED_MARKER).exists(),
            root: home.map_or(root, |home| home.path),
            files,
            _locks: locks,
        })
    }

    /// Performs a disk operation of the recovery synchronously.
    pub(super) fn perform(&self, op: DiskOp) -> DiskResult {
        self.files.perform(op)
    }
}
