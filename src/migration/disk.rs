//! Blocking access to files, and changes to files as data.

use crate::Obstacle;
use crate::io::{
    DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName, MemoryRange,
    OpenMode,
};

/// Size limit of files that are read whole: Kafka's limit for an index.
const FILE_BYTES_MAX: u64 = i32::MAX as u64;

/// Performs disk requests synchronously.
pub trait BlockingFiles {
    /// # Errors
    ///
    /// The request has failed.
    fn perform(&self, op: DiskOp) -> DiskResult;

    /// Calls `work` for each item, in any order or in parallel. The results have the items' order.
    fn map<T: Sync, R: Send>(&self, items: &[T], work: impl Fn(Disk<'_>, &T) -> R + Sync) -> Vec<R>
    where
        Self: Sized,
    {
        items.iter().map(|item| work(Disk(self), item)).collect()
    }
}

/// Typed requests to [`BlockingFiles`]. A failed request is an [`Obstacle`] that names the file.
#[derive(Clone, Copy)]
pub struct Disk<'a>(pub &'a dyn BlockingFiles);

/// A change that a plan has decided on. Each can be repeated after a crash.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// Writes and syncs a file in place. A crash may leave any content.
    Write(FileName, Vec<u8>),
    /// Like `Write`, but a crash leaves the old content or the new one.
    Replace(FileName, Vec<u8>),
    /// Gives a file this length, and syncs it.
    SyncFile(FileName, u64),
    Rename(FileName, FileName),
    /// Removes a file if it exists.
    Remove(FileName),
    /// Removes a directory and its content, if it exists.
    RemoveDirectory(FileName),
    CreateDirectory(FileName),
    SyncDirectory(FileName),
}

impl Disk<'_> {
    fn ask(self, path: &FileName, op: DiskOp) -> Result<DiskDone, Obstacle> {
        self.0.perform(op).map_err(|error| Obstacle::disk(path, error))
    }

    /// Like `ask`, but a missing file gives `None`.
    fn ask_if_there(self, path: &FileName, op: DiskOp) -> Result<Option<DiskDone>, Obstacle> {
        match self.0.perform(op) {
            Err(DiskError::NotFound) => Ok(None),
            result => result.map(Some).map_err(|error| Obstacle::disk(path, error)),
        }
    }

    /// The entries of a directory, sorted by name. A missing directory has none.
    pub(crate) fn list(self, path: &FileName) -> Result<Vec<DirectoryEntry>, Obstacle> {
        match self.ask_if_there(path, DiskOp::List { path: path.clone() })? {
            Some(DiskDone::Listed(entries)) => Ok(entries),
            None => Ok(Vec::new()),
            Some(done) => unreachable!("a listing was answered by {done:?}"),
        }
    }

    /// The content of a file; `None` if it is missing.
    pub(crate) fn read_file(self, path: &FileName) -> Result<Option<Vec<u8>>, Obstacle> {
        let op = DiskOp::ReadFile { path: path.clone(), bytes_max: FILE_BYTES_MAX };
        match self.ask_if_there(path, op)? {
            Some(DiskDone::Bytes(bytes)) => Ok(Some(bytes)),
            None => Ok(None),
            Some(done) => unreachable!("a read was answered by {done:?}"),
        }
    }

    pub(crate) fn open(self, path: &FileName) -> Result<OpenedFile, Obstacle> {
        let mode = OpenMode::Buffered;
        match self.ask(path, DiskOp::Open { path: path.clone(), mode, create: false })? {
            DiskDone::Opened { file, len } => Ok(OpenedFile { path: path.clone(), file, len }),
            done => unreachable!("an open was answered by {done:?}"),
        }
    }

    /// Reads `len` bytes, or fewer at the end of the file. `position` must lie inside the file.
    pub(crate) fn read(
        self,
        OpenedFile { path, file, len: file_len }: &OpenedFile,
        position: u64,
        len: usize,
    ) -> Result<MemoryRange, Obstacle> {
        let len = (len as u64).min(file_len - position) as usize;
        match self.ask(path, DiskOp::Read { file: file.clone(), position, len })? {
            DiskDone::Read(bytes) => Ok(bytes),
            done => unreachable!("a read was answered by {done:?}"),
        }
    }

    /// Makes the changes in their order, and stops at the first failure.
    pub(crate) fn apply(self, changes: &[Change]) -> Result<(), Obstacle> {
        changes.iter().try_for_each(|change| self.change(change.clone()))
    }

    fn change(self, change: Change) -> Result<(), Obstacle> {
        let (path, op) = match change {
            Change::Write(path, bytes) => (path.clone(), DiskOp::WriteFile { path, bytes }),
            Change::Replace(path, bytes) => {
                let temporary = FileName::new(&format!("{path}.tmp"));
                self.change(Change::Write(temporary.clone(), bytes))?;
                return self.change(Change::Rename(temporary, path));
            }
            Change::SyncFile(path, len) => {
                let OpenedFile { file, len: found, .. } = self.open(&path)?;
                if found != len {
                    self.ask(&path, DiskOp::SetLength { file: file.clone(), len })?;
                }
                (path, DiskOp::Sync { file })
            }
            Change::Rename(from, to) => (from.clone(), DiskOp::Rename { from, to }),
            Change::Remove(path) => (path.clone(), DiskOp::Remove { path }),
            Change::RemoveDirectory(path) => (path.clone(), DiskOp::RemoveDirectory { path }),
            Change::CreateDirectory(path) => (path.clone(), DiskOp::CreateDirectory { path }),
            Change::SyncDirectory(path) => (path.clone(), DiskOp::SyncDirectory { path }),
        };
        let is_removal = matches!(op, DiskOp::Remove { .. } | DiskOp::RemoveDirectory { .. });
        if is_removal {
            self.ask_if_there(&path, op).map(drop)
        } else {
            self.ask(&path, op).map(drop)
        }
    }
}

pub(crate) struct OpenedFile {
    path: FileName,
    file: FileHandle,
    pub(crate) len: u64,
}

/// Applies lists of changes that do not depend on each other.
pub(crate) fn apply_all(files: &impl BlockingFiles, lists: &[Vec<Change>]) -> Result<(), Obstacle> {
    files.map(lists, |disk, changes| disk.apply(changes)).into_iter().collect()
}

pub(crate) fn has(entries: &[DirectoryEntry], name: &str) -> bool {
    entries.iter().any(|entry| entry.name == name)
}
