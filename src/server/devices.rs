//! Keeps the requests of each disk apart, so that a hung disk occupies only its own threads.
//!
//! Each configured directory counts as a device. A path is assigned by its name, because asking the
//! file system could block. An open file remembers its device.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use super::file::RuntimeFile;
use crate::io::DiskOp;
use crate::shard::ShardConfig;

/// Maximum requests of one of several devices in a core's ring.
pub(super) const RING_REQUESTS_MAX: usize = 64;

/// The directories of a broker. The first also stands for all paths outside of them.
#[derive(Debug)]
pub(super) struct DevicePaths(Vec<PathBuf>);

impl DevicePaths {
    pub(super) fn of(config: &ShardConfig) -> Self {
        let logs = std::iter::once(&config.root).chain(&config.log_directories).map(|it| &**it);
        let metadata = config.settings.metadata_log_directory();
        let mut paths: Vec<_> = logs.map(PathBuf::from).collect();
        let metadata = metadata.and_then(|it| std::path::absolute(it).ok());
        paths.extend(metadata.filter(|it| !paths.contains(it)));
        Self(paths)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// The index of the device that a request goes to.
    pub(super) fn device_of(&self, op: &DiskOp) -> usize {
        let path = match op {
            DiskOp::Write { file, .. }
            | DiskOp::Read { file, .. }
            | DiskOp::Sync { file }
            | DiskOp::Allocate { file, .. }
            | DiskOp::SetLength { file, .. } => return RuntimeFile::device(file),
            DiskOp::Open { path, .. }
            | DiskOp::ReadFile { path, .. }
            | DiskOp::WriteFile { path, .. }
            | DiskOp::WriteAt { path, .. }
            | DiskOp::Rename { from: path, .. }
            | DiskOp::Remove { path }
            | DiskOp::CreateDirectory { path }
            | DiskOp::RemoveDirectory { path }
            | DiskOp::SyncDirectory { path }
            | DiskOp::List { path }
            | DiskOp::Modified { path }
            | DiskOp::Lock { path }
            | DiskOp::FreeSpace { path } => Path::new(&**path),
        };
        let around = self.0.iter().enumerate().filter(|(_, root)| path.starts_with(root));
        around.max_by_key(|(_, root)| root.as_os_str().len()).map_or(0, |(index, _)| index)
    }
}

/// Limits one device's requests in a ring. Each may block one of the kernel's workers, which all
/// devices share.
#[derive(Clone, Debug, Default)]
pub(super) struct RingShare {
    submitted: usize,
    waiting: VecDeque<usize>,
}

impl RingShare {
    /// Whether the request `key` may be submitted now. Otherwise it waits here.
    pub(super) fn admit(&mut self, key: usize) -> bool {
        let has_room = self.submitted < RING_REQUESTS_MAX;
        match has_room {
            true => self.submitted += 1,
            false => self.waiting.push_back(key),
        }
        has_room
    }

    /// Notes a completion. Returns the waiting request that takes its place.
    pub(super) fn completed(&mut self) -> Option<usize> {
        let next = self.waiting.pop_front();
        self.submitted -= usize::from(next.is_none());
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::FileName;

    #[test]
    fn a_path_belongs_to_the_innermost_directory_around_it() {
        let paths = DevicePaths(["/a", "/b/c", "/b", "/b2/"].map(PathBuf::from).to_vec());
        let devices = ["/a/t-0", "/b/c/t-0", "/b/c2", "/b2", "/b3/t-0"]
            .map(|path| paths.device_of(&DiskOp::List { path: FileName::new(path) }));
        assert_eq!(devices, [0, 1, 2, 3, 0]);
    }

    #[test]
    fn requests_above_a_device_s_share_wait_in_order() {
        let mut share = RingShare::default();
        assert!((0..RING_REQUESTS_MAX).all(|key| share.admit(key)));
        assert!(!share.admit(100) && !share.admit(101));
        assert_eq!([(); 3].map(|()| share.completed()), [Some(100), Some(101), None]);
        assert!(share.admit(102) && !share.admit(103));
    }
}
