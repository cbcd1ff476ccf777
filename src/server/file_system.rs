//! What a file's file system means for the requests that a core makes of it.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{major, minor};

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum FileSystem {
    /// XFS, with its device number. Only for files that are written past the page cache, whose
    /// syncs can be [shared](super::shared_sync).
    Xfs(u64),
    /// It makes a request wait for its journal even if io_uring asks it not to wait, for instance to
    /// store a timestamp. Only workers may make requests, or a paused disk would stop the core.
    JournaledExt4,
    #[default]
    Other,
}

impl FileSystem {
    /// May block.
    pub(super) fn of(file: impl AsFd, device: u64, is_direct: bool) -> Self {
        let kind = rustix::fs::fstatfs(file).map(|it| i128::from(it.f_type));
        if kind == Ok(libc::XFS_SUPER_MAGIC.into()) && is_direct {
            Self::Xfs(device)
        } else if kind == Ok(libc::EXT4_SUPER_MAGIC.into()) && has_journal(device) {
            Self::JournaledExt4
        } else {
            Self::Other
        }
    }

    pub(super) fn xfs_device(self) -> Option<u64> {
        match self {
            Self::Xfs(device) => Some(device),
            _ => None,
        }
    }
}

fn has_journal(device: u64) -> bool {
    static KNOWN: Mutex<BTreeMap<u64, bool>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    *known.entry(device).or_insert_with(|| !is_without_journal(Path::new("/sys"), device))
}

/// False unless the kernel says so, since a journal is the default.
fn is_without_journal(sys: &Path, device: u64) -> bool {
    let link =
        std::fs::read_link(sys.join(format!("dev/block/{}:{}", major(device), minor(device))));
    let task = link.ok().and_then(|it| Some(sys.join("fs/ext4").join(it.file_name()?)));
    let task = task.and_then(|it| std::fs::read_to_string(it.join("journal_task")).ok());
    task.is_some_and(|it| it.trim() == "<none>")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn ext4_has_a_journal_unless_the_kernel_denies_it() {
        let sys = std::env::temp_dir().join(format!("millstream-sys-{}", std::process::id()));
        let (device, task) =
            (rustix::fs::makedev(259, 3), sys.join("fs/ext4/nvme0n1p2/journal_task"));
        assert!(!is_without_journal(&sys, device));
        fs::create_dir_all(sys.join("dev/block")).unwrap();
        fs::create_dir_all(task.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink("../../nvme0n1/nvme0n1p2", sys.join("dev/block/259:3")).unwrap();
        fs::write(&task, "412\n").unwrap();
        assert!(!is_without_journal(&sys, device));
        fs::write(&task, "<none>\n").unwrap();
        assert!(is_without_journal(&sys, device));
        fs::remove_dir_all(sys).unwrap();
    }
}
