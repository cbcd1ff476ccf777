//! Access to the log directory of a stopped node. The directory is locked so that the node cannot
//! start meanwhile.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, fcntl_lock, flock};

use crate::cli::CliError;
use crate::config::Properties;
use crate::consensus::METADATA_DIRECTORY;
use crate::io::{DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileName};
use crate::types::{ClusterId, NodeId, Uuid};

const META_PROPERTIES: &str = "meta.properties";
const LOCK: &str = ".lock";
const RESTORED_MARKER: &str = "restored";

#[derive(Debug)]
pub(super) struct StoppedNode {
    pub(super) root: FileName,
    pub(super) id: NodeId,
    pub(super) cluster_id: ClusterId,
    pub(super) directory_id: Uuid,
    /// Set if the operator has marked the directory as restored from a backup.
    pub(super) is_restored: bool,
    /// The user and group that own the directory. New files are given to them, because the command
    /// may run as root while the node does not.
    owner: (u32, u32),
    _lock: File,
}

fn properties_in(file: &Path) -> Result<Properties, CliError> {
    let bytes = fs::read(file).map_err(|error| CliError::io(file.display(), &error))?;
    Properties::parse_bytes(&file.to_string_lossy(), &bytes)
        .map_err(|error| CliError::Message(error.to_string()))
}

fn value<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    properties.counting().find(|it| it.name == name).map(|it| it.value.trim())
}

/// Returns the directory in the configuration file's `log.dirs` that holds the metadata log, or
/// else the first one with a `meta.properties`.
pub(super) fn named_in(file: &Path) -> Result<PathBuf, CliError> {
    let properties = properties_in(file)?;
    let listed = value(&properties, "log.dirs").or(value(&properties, "log.dir"));
    let mut paths = listed.unwrap_or_default().split(',').map(|path| Path::new(path.trim()));
    let first = paths.clone().find(|path| path.join(META_PROPERTIES).exists());
    let found = paths.find(|path| listed.is_some() && path.join(METADATA_DIRECTORY).exists());
    found.or(first.filter(|_| listed.is_some())).map(Path::to_owned).ok_or_else(|| {
        CliError::Message(format!(
            "log.dirs in {} names no data directory of a node: give the directory with --data",
            file.display()
        ))
    })
}

impl StoppedNode {
    pub(super) fn lock(path: &Path) -> Result<Self, CliError> {
        let root = FileName::new(path.to_str().ok_or_else(|| {
            CliError::Message(format!("{}: the path is not UTF-8", path.display()))
        })?);
        let metadata = fs::metadata(path).map_err(|error| CliError::io(&root, &error))?;
        let file = path.join(META_PROPERTIES);
        if !file.try_exists().map_err(|error| CliError::io(file.display(), &error))? {
            return Err(CliError::Message(format!(
                "{root} has no {META_PROPERTIES}: it is not the data directory of a node that has \
                 been in a cluster"
            )));
        }
        let owner = (metadata.uid(), metadata.gid());
        let lock = lock_file(&root, owner)?;
        let properties = properties_in(&file)?;
        let text = |name| value(&properties, name).unwrap_or_default();
        let invalid = |name: &str| {
            CliError::Message(format!(
                "{} has no valid {name}: restore it from a copy",
                file.display()
            ))
        };
        Ok(Self {
            id: text("node.id").parse().map(NodeId::new).map_err(|_| invalid("node.id"))?,
            cluster_id: ClusterId::parse(text("cluster.id"))
                .ok_or_else(|| invalid("cluster.id"))?,
            directory_id: text("directory.id").parse().map_err(|_| invalid("directory.id"))?,
            is_restored: path.join(RESTORED_MARKER).exists(),
            root,
            owner,
            _lock: lock,
        })
    }

    /// Performs a disk operation of the recovery synchronously.
    pub(super) fn perform(&self, op: DiskOp) -> DiskResult {
        let done = match op {
            DiskOp::List { path } => return list(&path).map(DiskDone::Listed).map_err(failed),
            DiskOp::ReadFile { path, bytes_max } => {
                if fs::metadata(&*path).map_err(failed)?.len() > bytes_max {
                    return Err(DiskError::TooLarge);
                }
                return fs::read(&*path).map(DiskDone::Bytes).map_err(failed);
            }
            DiskOp::WriteFile { path, bytes } => File::create(&*path).and_then(|mut file| {
                hand_over(&path, self.owner);
                file.write_all(&bytes).and_then(|()| file.sync_all())
            }),
            DiskOp::CreateDirectory { path } => {
                // The metadata log has credentials.
                fs::DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(&*path)
                    .map(|()| hand_over(&path, self.owner))
            }
            DiskOp::Rename { from, to } => fs::rename(&*from, &*to),
            DiskOp::SyncDirectory { path } => File::open(&*path).and_then(|it| it.sync_all()),
            other => unreachable!("a recovery does not ask for {other:?}"),
        };
        done.map(|()| DiskDone::Done).map_err(failed)
    }
}

/// Changes the file's owner to `user` and `group` if this process runs as root. Other users are not
/// allowed to change owners.
fn hand_over(path: &str, (user, group): (u32, u32)) {
    if rustix::process::geteuid().is_root() {
        drop(chown(path, Some(user), Some(group)));
    }
}

/// Locks the directory's `.lock` file with both `flock`, which Millstream uses, and `fcntl`, which
/// Kafka uses.
fn lock_file(root: &FileName, owner: (u32, u32)) -> Result<File, CliError> {
    let path = root.join(LOCK);
    let is_new = !Path::new(&*path).exists();
    let opened = File::options().write(true).create(true).truncate(false).open(&*path);
    let file = opened.map_err(|error| CliError::io(&path, &error))?;
    if is_new {
        hand_over(&path, owner);
    }
    let operation = FlockOperation::NonBlockingLockExclusive;
    match flock(&file, operation).and_then(|()| fcntl_lock(&file, operation)) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK | rustix::io::Errno::ACCESS) => Err(CliError::Message(
            format!("{root} is in use by a running node: stop the node, then run this command"),
        )),
        Err(error) => Err(CliError::io(&path, &error.into())),
    }
}

fn list(path: &str) -> io::Result<Vec<DirectoryEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let (metadata, name) =
            (entry.metadata()?, entry.file_name().to_string_lossy().into_owned());
        let kind = if metadata.is_dir() { EntryKind::Directory } else { EntryKind::File };
        entries.push(DirectoryEntry { name, kind, len: metadata.len() });
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

fn failed(error: io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::NotFound => DiskError::NotFound,
        io::ErrorKind::PermissionDenied => DiskError::Permission,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::Full,
        _ => DiskError::Other(error.raw_os_error().unwrap_or(rustix::io::Errno::IO.raw_os_error())),
    }
}
