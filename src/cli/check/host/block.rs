//! Follows a directory to its disks, through partitions, device-mapper, md and NVMe multipath.

use std::io;
use std::path::{Path, PathBuf};

use super::{Tunable, children, name_of, text};
use crate::cli::check::device::{Cache, Mount, cache_of};

/// A whole block device, never a partition.
pub(crate) struct BlockDevice {
    pub(crate) name: String,
    /// Its canonical directory in `/sys`.
    pub(super) path: PathBuf,
    /// True if no other block device lies below it.
    pub(crate) is_disk: bool,
    pub(crate) is_rotational: bool,
    pub(crate) scheduler: Option<Tunable>,
    cache: Cache,
}

pub(crate) struct DirectoryDisks {
    pub(crate) path: PathBuf,
    /// The directory or its nearest ancestor that exists, without symbolic links.
    pub(crate) existing: io::Result<PathBuf>,
    pub(crate) mount: Option<Mount>,
    /// The file system's device, followed by all devices below it.
    pub(crate) devices: Vec<BlockDevice>,
}

impl DirectoryDisks {
    pub(super) fn read(root: &Path, path: &Path) -> Self {
        let existing = nearest_existing(path);
        let mounts = text(&root.join("proc/self/mountinfo")).unwrap_or_default();
        let mount = existing.as_ref().ok().and_then(|place| Mount::of(place, &mounts));
        let mut devices = Vec::new();
        for top in mount.iter().flat_map(|mount| mounted_devices(root, mount)) {
            descend(root, &top, &mut devices);
        }
        Self { path: path.to_owned(), existing, mount, devices }
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = &BlockDevice> {
        self.devices.iter().filter(|device| device.is_disk)
    }

    pub(crate) fn shares_file_system(&self, other: &Self) -> bool {
        let mounts = self.mount.as_ref().zip(other.mount.as_ref());
        mounts.is_some_and(|(own, other)| own.device == other.device)
    }

    pub(crate) fn shares_disk(&self, other: &Self) -> bool {
        self.shares_file_system(other)
            || self.disks().any(|own| other.disks().any(|it| it.path == own.path))
    }

    /// Returns the least safe write cache of the disks. An md array reports a volatile cache
    /// regardless of its members, so upper devices do not count.
    pub(crate) fn cache(&self) -> Cache {
        let mut by_risk =
            [Cache::Unflushed, Cache::Volatile, Cache::Unknown, Cache::None].into_iter();
        by_risk.find(|cache| self.disks().any(|it| it.cache == *cache)).unwrap_or(Cache::Unknown)
    }
}

/// Fails where a part of the path cannot be entered or is a dangling link, since the ancestor may
/// then be on another disk.
fn nearest_existing(path: &Path) -> io::Result<PathBuf> {
    let is_missing =
        |it: &Path| it.symlink_metadata().is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
    let place = path.ancestors().find(|it| !is_missing(it)).unwrap_or(path).canonicalize()?;
    if place.is_dir() { Ok(place) } else { Err(io::ErrorKind::NotADirectory.into()) }
}

fn mounted_devices(root: &Path, mount: &Mount) -> Vec<PathBuf> {
    if mount.kind != "btrfs" {
        return vec![root.join("sys/dev/block").join(&mount.device)];
    }
    // Btrfs mounts have an anonymous device number, and name only one member as their source.
    let source = root.join(mount.source.trim_start_matches('/'));
    let member = name_of(&source.canonicalize().unwrap_or(source));
    let mut all = children(&root.join("sys/fs/btrfs")).into_iter().map(|it| it.join("devices"));
    all.find(|it| it.join(&member).exists()).map(|it| children(&it)).unwrap_or_default()
}

fn descend(root: &Path, link: &Path, found: &mut Vec<BlockDevice>) {
    let Ok(mut path) = link.canonicalize() else { return };
    if path.join("partition").exists() {
        path.pop();
    }
    if found.iter().any(|it| it.path == path) {
        return;
    }
    let name = name_of(&path);
    let lower = [children(&path.join("slaves")), nvme_paths(root, &name)].concat();
    found.push(BlockDevice {
        name,
        is_disk: lower.is_empty(),
        is_rotational: text(&path.join("queue/rotational")).is_none_or(|it| it != "0"),
        scheduler: Tunable::read(path.join("queue/scheduler")),
        cache: cache_of(&path),
        path,
    });
    lower.iter().for_each(|link| descend(root, link, found));
}

/// With native multipath, the queues of `nvme0n1` belong to hidden devices such as `nvme0c2n1`.
fn nvme_paths(root: &Path, name: &str) -> Vec<PathBuf> {
    let Some((subsystem, namespace)) = name.strip_prefix("nvme").and_then(|it| it.split_once('n'))
    else {
        return Vec::new();
    };
    let (start, end) = (format!("nvme{subsystem}c"), format!("n{namespace}"));
    let mut paths = children(&root.join("sys/block"));
    paths.retain(|it| name_of(it).starts_with(&start) && name_of(it).ends_with(&end));
    paths
}
