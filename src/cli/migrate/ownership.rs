//! Checks that the user of the next program can use a node's files. The owner of `meta.properties`
//! counts as the node's user, because a directory may be a mount point of root.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use crate::migration::{NodeDirectories, Obstacle, ObstacleKind};
use crate::store::{LOCK_FILE, META_PROPERTIES, WAL_DIRECTORY, partition_named};

const ROOT: u32 = 0;
const WRITABLE_FOR_GROUP: u32 = 0o020;
const WRITABLE_FOR_ALL: u32 = 0o002;

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The node's user and group, unless the user is root.
fn user_of(directory: &str) -> Option<(u32, u32)> {
    let file = Path::new(directory).join(META_PROPERTIES).metadata().ok()?;
    (file.uid() != ROOT).then(|| (file.uid(), file.gid()))
}

/// The lock, the partition directories and their files, to which both programs write.
fn written(directory: &str) -> impl Iterator<Item = PathBuf> + use<> {
    let is_written = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name == LOCK_FILE || (partition_named(&name).is_some() && path.is_dir())
    };
    let top = entries(Path::new(directory)).filter(is_written);
    top.flat_map(|path| [path.clone()].into_iter().chain(entries(&path)))
}

/// The obstacle if this process is root's, and another user has last run the node. Each run leaves
/// its own directories in `wal`.
pub(in crate::cli) fn start_as_root(directories: &[&str]) -> Option<Obstacle> {
    let mut logs = directories.iter().flat_map(|it| entries(&Path::new(it).join(WAL_DIRECTORY)));
    if !rustix::process::geteuid().is_root()
        || logs.any(|log| log.metadata().is_ok_and(|it| it.uid() == ROOT))
    {
        return None;
    }
    let (path, (user, _)) = directories.iter().find_map(|it| Some((it, user_of(it)?)))?;
    Some(Obstacle::new(
        ObstacleKind::Directory,
        format!("user {user} owns {path}, and could not use the files of a node that runs as root"),
        format!(
            "run Millstream as that user, for example with sudo -u '#{user}'; or, if the node is \
             meant to run as root, give its directories to root with chown -R"
        ),
    ))
}

/// For each directory, the first file that this process needs and may not change.
pub(in crate::cli) fn unwritable(node: &NodeDirectories) -> Vec<Obstacle> {
    let obstacle = |directory: &str| {
        let mut paths = [PathBuf::from(directory)].into_iter().chain(written(directory));
        let (path, error) = paths.find_map(|path| {
            let error = access(&path, Access::READ_OK | Access::WRITE_OK).err()?;
            (error != rustix::io::Errno::NOENT).then_some((path, error))
        })?;
        Some(Obstacle::new(
            ObstacleKind::Disk,
            format!("{} cannot be written: {error}", path.display()),
            "run Millstream as the user that owns Kafka's files, and let that user write to them",
        ))
    };
    node.all().filter_map(|path| obstacle(path)).collect()
}

/// For each directory, the first file that a run as root has closed to the node's user.
pub(super) fn left_by_root(node: &NodeDirectories) -> Vec<Obstacle> {
    let obstacle = |directory: &str| {
        let (user, group) = user_of(directory).or_else(|| user_of(&node.root))?;
        let is_closed = |it: fs::Metadata| {
            let bit = if it.gid() == group { WRITABLE_FOR_GROUP } else { WRITABLE_FOR_ALL };
            it.uid() == ROOT && it.mode() & bit == 0
        };
        let path = written(directory).find(|path| path.metadata().is_ok_and(is_closed))?;
        Some(Obstacle::new(
            ObstacleKind::Directory,
            format!("{} belongs to root, so Kafka cannot run as user {user}", path.display()),
            format!("run `chown -R {user}:{group} {directory}/`"),
        ))
    };
    node.all().filter_map(|path| obstacle(path)).collect()
}
