//! A shard's file, whose descriptor may be closed while no request uses it.

use std::any::Any;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use super::paths::CurrentPath;
use super::{FileClass, lock};
use crate::file::{Failure, RuntimeFile};
use crate::io::{DiskError, DiskOp, FileHandle, OpenFile, OpenMode};
use crate::ring::error_from;

/// What a request does with a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileUse {
    /// It leaves nothing whose loss only a sync would report.
    Read,
    Write,
    Sync,
}

impl FileUse {
    /// The file that a request needs a descriptor for, if any.
    #[inline]
    pub(crate) fn of(op: &mut DiskOp) -> Option<(&mut FileHandle, Self)> {
        match op {
            DiskOp::Read { file, .. } | DiskOp::Allocate { file, .. } => Some((file, Self::Read)),
            DiskOp::Write { file, .. } | DiskOp::SetLength { file, .. } => {
                Some((file, Self::Write))
            }
            DiskOp::Sync { file } => Some((file, Self::Sync)),
            _ => None,
        }
    }
}

/// The file behind the handles that shards and responses hold.
///
/// Such a handle holds no descriptor. Each request or send *borrows* the open [`RuntimeFile`], by
/// cloning its handle, and drops that when the kernel is done. A descriptor that nobody has borrowed
/// may be closed by the [`FilePool`](super::FilePool). A core that finds it closed passes the request
/// to a worker, which reopens the file.
///
/// The kernel may forget a write error once a file's last descriptor is closed. So a file with
/// unsynced writes is synced before it is closed. If that fails, every later sync of it fails too.
#[derive(Debug)]
pub(crate) struct ReopenableFile(pub(super) Arc<PooledFile>);

#[derive(Debug)]
pub(super) struct PooledFile {
    pub(super) path: CurrentPath,
    pub(super) mode: OpenMode,
    pub(super) class: FileClass,
    /// The index of the device whose pool has the file.
    pub(super) device: usize,
    /// The device and inode numbers.
    pub(super) identity: (u64, u64),
    pub(super) failure: Failure,
    /// Workers hold this lock while they sync or reopen the file. Cores only try it.
    pub(super) state: Mutex<DescriptorState>,
}

#[derive(Debug, Default)]
pub(super) struct DescriptorState {
    pub(super) open: Option<FileHandle>,
    has_unsynced_writes: bool,
    pub(super) failed_sync: Option<DiskError>,
    /// How often the pool's search for an idle file still passes this one over.
    pub(super) chances: u8,
}

impl DescriptorState {
    /// Lends the descriptor, if the file is open and no failed sync has to be reported.
    #[inline]
    pub(super) fn lend(&mut self, usage: FileUse, mode: OpenMode) -> Option<FileHandle> {
        let open = self.open.as_mut()?;
        match usage {
            FileUse::Read => {}
            FileUse::Write => self.has_unsynced_writes = mode != OpenMode::DirectSync,
            FileUse::Sync if self.failed_sync.is_some() => return None,
            // The sync does not cover a write that is still in flight.
            FileUse::Sync => self.has_unsynced_writes &= !RuntimeFile::is_unshared(open),
        }
        // Closing a file with unsynced writes costs a sync, so it stays open longer.
        self.chances = 1 + u8::from(self.has_unsynced_writes);
        Some(open.clone())
    }

    pub(super) fn is_idle(&mut self) -> bool {
        self.open.as_mut().is_some_and(RuntimeFile::is_unshared)
    }
}

impl PooledFile {
    pub(super) fn state(&self) -> MutexGuard<'_, DescriptorState> {
        lock(&self.state)
    }

    pub(super) fn current_path(&self) -> Option<PathBuf> {
        lock(&self.path).clone()
    }

    /// Closes the descriptor, unless it is borrowed. May block.
    pub(super) fn close_if_idle(&self) -> bool {
        let mut state = self.state();
        let Some(open) = state.open.take_if(RuntimeFile::is_unshared) else { return false };
        let sync = || rustix::fs::fdatasync(RuntimeFile::of(&open));
        if std::mem::take(&mut state.has_unsynced_writes)
            && let Err(errno) = rustix::io::retry_on_intr(sync)
        {
            state.failed_sync.get_or_insert(error_from(errno.raw_os_error()));
        }
        RuntimeFile::close_now(open);
        true
    }
}

impl ReopenableFile {
    /// Borrows a file's descriptor without blocking. `None` means that a worker has to do it. A
    /// handle that has a descriptor of its own is returned as it is.
    #[inline]
    pub(crate) fn try_borrow(handle: &FileHandle, usage: FileUse) -> Option<FileHandle> {
        let Some(Self(file)) = handle.downcast() else { return Some(handle.clone()) };
        file.state.try_lock().ok()?.lend(usage, file.mode)
    }

    /// Whether the broker itself has removed or replaced the file.
    pub(crate) fn is_removed(handle: &FileHandle) -> bool {
        handle.downcast().is_some_and(|Self(file)| file.current_path().is_none())
    }

    pub(crate) fn device(&self) -> usize {
        self.0.device
    }

    pub(crate) fn file_system(&self) -> u64 {
        self.0.identity.0
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.current_path().unwrap_or_default()
    }

    pub(crate) fn last_failure(&self) -> &Failure {
        &self.0.failure
    }
}

impl OpenFile for ReopenableFile {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn failure(&self, position: u64, len: u64) -> Option<DiskError> {
        self.0.failure.within(position, len)
    }
}
