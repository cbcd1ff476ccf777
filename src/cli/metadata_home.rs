//! A metadata log in `metadata.log.dir`, outside the log directories.
//!
//! That directory has a `meta.properties` of its own, whose directory id identifies the voter. The
//! first log directory has a pointer to it, so that an unmounted disk or a removed setting is not
//! taken for an emptied metadata log.

use std::fs;
use std::path::Path;

use super::CliError;
use super::files::{self, Files};
use super::text::property_in;
use crate::config::Properties;
use crate::consensus::{COMMITTED_FILE, METADATA_DIRECTORY};
use crate::io::{DiskOp, FileName};
use crate::migration::{BlockingFiles as _, Obstacle, ObstacleKind};
use crate::store::{
    META_BYTES_MAX, META_PROPERTIES, METADATA_LOG_POINTER, MetaProperties, REPLACED_MARKER,
    WAL_DIRECTORY,
};
use crate::types::{ClusterId, NodeId, Uuid};

const SETTING: &str = "metadata.log.dir";

/// The value of `name` in a properties file; `None` if the file or the value is missing.
fn property(file: &FileName, name: &str) -> Option<String> {
    let bytes = files::read_file(file, META_BYTES_MAX).ok()?;
    property_in(&Properties::parse_bytes(file, &bytes).ok()?, name).map(str::to_owned)
}

/// The node that a directory's `meta.properties` names.
pub(super) fn stored_node(directory: &FileName) -> Option<NodeId> {
    MetaProperties::node_in(
        &files::read_file(&directory.join(META_PROPERTIES), META_BYTES_MAX).ok()?,
    )
}

fn has(directory: &FileName, name: &str) -> bool {
    Path::new(&*directory.join(name)).exists()
}

fn cluster_id(directory: &FileName) -> Option<ClusterId> {
    ClusterId::parse(&property(&directory.join(META_PROPERTIES), "cluster.id")?)
}

#[derive(Clone, Debug)]
pub(super) struct MetadataHome {
    pub(super) path: FileName,
    /// The first log directory.
    root: FileName,
}

impl MetadataHome {
    /// The directory in which the node at `root` last had its metadata log, unless that is `root`.
    pub(super) fn last_used(root: &FileName) -> Option<Self> {
        let text = fs::read_to_string(&*root.join(METADATA_LOG_POINTER)).ok()?;
        let path = text.lines().find_map(|line| line.strip_prefix("path="))?;
        Some(Self { path: FileName::new(path), root: root.clone() })
    }

    /// Decides whether the metadata log is in `configured`, which is not one of the log directories.
    /// A node that has run without that directory keeps its log in `root`.
    pub(super) fn choose(
        root: &FileName,
        configured: Option<FileName>,
    ) -> Result<Option<Self>, Obstacle> {
        let home = configured.map(|path| Self { path, root: root.clone() });
        match (Self::last_used(root), home) {
            (Some(Self { path, .. }), None) => Err(Obstacle::new(
                ObstacleKind::Setting,
                format!("the metadata log of {root} is in {path}"),
                format!("set {SETTING} to that directory"),
            )),
            (Some(_), home) => Ok(home),
            (None, _) if has(root, WAL_DIRECTORY) || has(root, METADATA_DIRECTORY) => Ok(None),
            (None, home) => Ok(home),
        }
    }

    /// Checks that both disks are mounted and belong to the node. `has_kafka_run` is set if the log
    /// directories are Kafka's.
    pub(super) fn check(
        &self,
        node: NodeId,
        is_broker: bool,
        has_kafka_run: bool,
    ) -> Result<(), Obstacle> {
        let Self { path, root } = self;
        let log = files::list(&path.join(METADATA_DIRECTORY));
        let is_used = has(path, META_PROPERTIES) || log.as_ref().is_ok_and(|it| !it.is_empty());
        let (is_known, is_formatted) =
            (has(root, METADATA_LOG_POINTER), has(root, META_PROPERTIES));
        let owner = stored_node(path);
        let clusters = cluster_id(path).zip(cluster_id(root));
        let (problem, cure) = if owner.is_some_and(|owner| owner != node)
            || clusters.is_some_and(|(one, other)| one != other)
        {
            (
                format!("belongs to another node or cluster than {root}"),
                "correct the setting".to_owned(),
            )
        } else if is_known && !is_used && log.is_err() && !has(path, REPLACED_MARKER) {
            let cure = format!(
                "mount its disk; if a new disk takes its place, run `touch {path}/{REPLACED_MARKER}`"
            );
            ("is empty, but had this node's metadata log".to_owned(), cure)
        } else if !is_known && !is_used && is_formatted {
            (format!("is not formatted, although {root} is"), "mount its disk".to_owned())
        } else if !is_known
            && is_used
            && is_broker
            && (!is_formatted || (has(path, COMMITTED_FILE) && !has_kafka_run))
        {
            let cure = format!(
                "mount the missing disk of log.dirs; if it is lost and other controllers have a \
                 leader, move the content of {path} away"
            );
            (format!("has this node's metadata log, but {root} lacks the node's data"), cure)
        } else {
            return Ok(());
        };
        Err(Obstacle::new(ObstacleKind::Directory, format!("{SETTING}={path} {problem}"), cure))
    }

    /// The id in the directory's `meta.properties`, or else in the pointer.
    pub(super) fn directory_id(&self) -> Option<Uuid> {
        let id = |file: FileName| property(&file, "directory.id")?.parse().ok();
        id(self.path.join(META_PROPERTIES)).or_else(|| id(self.root.join(METADATA_LOG_POINTER)))
    }

    /// Makes the directory this node's. `new_id` is used if it has no id yet. The directory must
    /// exist.
    pub(super) fn adopt(&self, files: Files, node: NodeId, new_id: Uuid) -> Result<(), CliError> {
        let Self { path, root } = self;
        let is_replaced = has(path, REPLACED_MARKER);
        let is_new_disk = is_replaced && !has(path, META_PROPERTIES);
        let id = self.directory_id().filter(|_| !is_new_disk).unwrap_or(new_id);
        // The log's directory shows that the disk is mounted until `meta.properties` exists.
        perform(files, path, DiskOp::CreateDirectory { path: path.join(METADATA_DIRECTORY) })?;
        perform(files, path, DiskOp::SyncDirectory { path: path.clone() })?;
        replace(
            files,
            root,
            METADATA_LOG_POINTER,
            format!("directory.id={id}\npath={path}\n").into(),
        )?;
        if is_replaced {
            perform(files, path, DiskOp::Remove { path: path.join(REPLACED_MARKER) })?;
            perform(files, path, DiskOp::SyncDirectory { path: path.clone() })?;
        }
        // A controller needs nothing from a log directory that Kafka has not formatted.
        if let Some(cluster_id) = cluster_id(path).filter(|_| !has(root, META_PROPERTIES)) {
            let (high, low) = new_id.halves();
            let directory_id = Uuid::from_halves(high, !low);
            let properties = MetaProperties { cluster_id, node: Some(node), directory_id };
            replace(files, root, META_PROPERTIES, properties.encode())?;
        }
        self.complete(files, node)
    }

    /// Writes the directory's `meta.properties` once the node knows its cluster id.
    pub(super) fn complete(&self, files: Files, node: NodeId) -> Result<(), CliError> {
        let known = cluster_id(&self.root).zip(self.directory_id());
        let stored = property(&self.path.join(META_PROPERTIES), "directory.id");
        let Some((cluster_id, directory_id)) = known.filter(|_| stored.is_none()) else {
            return Ok(());
        };
        let properties = MetaProperties { cluster_id, node: Some(node), directory_id };
        replace(files, &self.path, META_PROPERTIES, properties.encode())
    }
}

fn perform(files: Files, path: &FileName, op: DiskOp) -> Result<(), CliError> {
    files.perform(op).map(drop).map_err(|error| failure!("{path}: {error}"))
}

/// Gives a file this content, atomically and durably.
fn replace(files: Files, directory: &FileName, name: &str, bytes: Vec<u8>) -> Result<(), CliError> {
    let (to, from) = (directory.join(name), directory.join(&format!("{name}.tmp")));
    if fs::read(&*to).is_ok_and(|found| found == bytes) {
        return Ok(());
    }
    perform(files, &from, DiskOp::WriteFile { path: from.clone(), bytes })?;
    perform(files, &to, DiskOp::Rename { from, to: to.clone() })?;
    perform(files, directory, DiskOp::SyncDirectory { path: directory.clone() })
}
