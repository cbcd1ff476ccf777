//! Disk requests and their results, represented as data.

use core::{any::Any, fmt, ops::Deref};
use std::sync::Arc;

use super::MemoryRange;
use crate::types::Timestamp;

/// The path of a file or directory, on a real or simulated disk. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileName(Arc<str>);

impl FileName {
    pub fn new(path: &str) -> Self {
        Self(Arc::from(path))
    }

    /// The path of `name` within this directory.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        Self(Arc::from(format!("{}/{name}", self.0)))
    }

    /// The parent directory, if the path has one.
    pub fn parent(&self) -> Option<Self> {
        let (parent, _) = self.0.trim_end_matches('/').rsplit_once('/')?;
        Some(Self::new(if parent.is_empty() { "/" } else { parent }))
    }
}

impl Deref for FileName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A file opened by an I/O driver (the runtime or the simulator). Dropping the last handle closes
/// the file.
pub trait OpenFile: Any + Send + Sync + fmt::Debug {
    /// Lets the driver downcast to its own file type.
    fn as_any(&self) -> &dyn Any;

    /// The error of a recent failed read in this byte range, if any.
    fn failure(&self, _position: u64, _len: u64) -> Option<DiskError> {
        None
    }
}

/// A handle to an open file. It refers to the inode, so renaming or unlinking the path does not
/// change the data that is read. Cheap to clone, and can be sent to another core.
///
/// Holding a handle costs no descriptor: a driver that is short of them closes and reopens the file.
/// Requests for an unlinked file may then fail with [`DiskError::NotFound`].
#[derive(Clone, Debug)]
pub struct FileHandle(Arc<dyn OpenFile>);

impl FileHandle {
    /// Wraps a driver's file.
    pub fn new(file: impl OpenFile) -> Self {
        Self(Arc::new(file))
    }

    /// The driver's file, if it is a `T`.
    pub fn downcast<T: OpenFile>(&self) -> Option<&T> {
        self.0.as_any().downcast_ref()
    }

    /// The driver's file, if it is a `T` and this is its only handle.
    pub fn downcast_unshared<T: OpenFile>(&mut self) -> Option<&mut T> {
        let file: &mut dyn Any = Arc::get_mut(&mut self.0)?;
        file.downcast_mut()
    }

    /// The error of a recent failed read in this byte range, if any.
    pub fn failure(&self, position: u64, len: u64) -> Option<DiskError> {
        self.0.failure(position, len)
    }

    /// Whether both handles come from the same open call.
    pub fn same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Direct I/O in whole aligned blocks. Writes are durable after [`DiskOp::Sync`].
    Direct,
    /// Direct I/O in whole aligned blocks. Writes are durable when they complete.
    DirectSync,
    /// Through the page cache, for small files.
    Buffered,
    /// Read-only, through the page cache. Only for byte ranges that will never be written again,
    /// although direct writes may append to the file at the same time.
    ReadOnly,
    /// Like `ReadOnly`, by direct I/O in whole aligned blocks.
    DirectReadOnly,
}

/// A disk operation. Operations run concurrently and complete in any order. To order two
/// operations, wait for the first to complete before submitting the second.
#[derive(Debug)]
pub enum DiskOp {
    /// Opens a file; completes with [`DiskDone::Opened`].
    Open {
        path: FileName,
        mode: OpenMode,
        /// Creates the file if it does not exist.
        create: bool,
    },
    /// Writes all of `bytes`. In a direct mode, `bytes` and `position` must be block-aligned.
    Write {
        file: FileHandle,
        position: u64,
        /// The data to write. The request keeps this memory alive until the write completes.
        bytes: MemoryRange,
    },
    /// Reads `len` bytes, or fewer at the end of the file; completes with [`DiskDone::Read`].
    Read {
        file: FileHandle,
        /// Must be block-aligned in a direct mode.
        position: u64,
        /// Must be a multiple of the block size in a direct mode.
        len: usize,
    },
    /// Makes all previously completed writes durable (`fdatasync`).
    Sync { file: FileHandle },
    /// Reserves space for `position..position + len` and extends the file to cover that range.
    Allocate { file: FileHandle, position: u64, len: u64 },
    /// Truncates or extends the file to exactly `len` bytes.
    SetLength { file: FileHandle, len: u64 },
    /// Reads an entire small file; completes with [`DiskDone::Bytes`].
    ReadFile {
        path: FileName,
        /// Size limit: reading a longer file fails with [`DiskError::TooLarge`].
        bytes_max: u64,
    },
    /// Writes an entire small file and makes its content durable. The directory entry is durable
    /// only after [`DiskOp::SyncDirectory`].
    WriteFile { path: FileName, bytes: Vec<u8> },
    /// Writes part of a small file through the page cache, without syncing, and creates the file if
    /// needed. Meant for caches that can be rebuilt.
    WriteAt { path: FileName, position: u64, bytes: Vec<u8> },
    /// Renames `from` to `to`, replacing an existing file.
    Rename {
        from: FileName,
        /// Must be on the same file system as `from`.
        to: FileName,
    },
    /// Removes a file.
    Remove { path: FileName },
    /// Creates a directory, or does nothing if it already exists. The parent must exist.
    CreateDirectory { path: FileName },
    /// Removes a directory with everything in it.
    RemoveDirectory { path: FileName },
    /// Makes the creations, renames and removals in a directory durable.
    SyncDirectory { path: FileName },
    /// Lists a directory; completes with [`DiskDone::Listed`], sorted by name.
    List { path: FileName },
    /// Locks a file for the lifetime of the handle, creating the file if needed. Completes with
    /// [`DiskDone::Opened`], or with [`DiskError::InUse`] if another process holds the lock.
    Lock { path: FileName },
    /// Queries the file system's free space; completes with [`DiskDone::Free`].
    FreeSpace { path: FileName },
    /// Queries when a file was last written; completes with [`DiskDone::Modified`].
    Modified { path: FileName },
}

/// The result of a successful disk operation.
#[derive(Debug)]
pub enum DiskDone {
    /// The operation returns no data.
    Done,
    Opened {
        file: FileHandle,
        /// The file's length in bytes when it was opened.
        len: u64,
    },
    /// The bytes read.
    Read(MemoryRange),
    /// The content of an entire small file.
    Bytes(Vec<u8>),
    /// A directory's entries.
    Listed(Vec<DirectoryEntry>),
    Free(FreeSpace),
    /// A file's modification time.
    Modified(Timestamp),
}

/// The capacity and free space of a file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FreeSpace {
    /// Space available to this process.
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Device and inode number of the queried directory. A change means that the directory was
    /// replaced.
    pub directory: (u64, u64),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryEntry {
    /// The name without the directory.
    pub name: String,
    pub kind: EntryKind,
    /// A file's length in bytes; zero for anything else.
    pub len: u64,
}

/// The file type of a directory entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryKind {
    /// A regular file.
    File,
    Directory,
    /// A link, device or socket. The broker never creates these.
    Other,
}

/// The error of a failed disk operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskError {
    /// No such file or directory.
    NotFound,
    /// The device or the quota is full.
    Full,
    /// Permission denied.
    Permission,
    /// The file is longer than the request allowed.
    TooLarge,
    /// Too many files are open in this process or system. A broker's driver waits instead.
    TooManyOpenFiles,
    /// Another process holds the lock.
    InUse,
    /// The path now refers to a different directory.
    Replaced,
    /// Any other error, with its `errno`.
    Other(i32),
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("no such file or directory"),
            Self::Full => f.write_str("no space left on the device"),
            Self::Permission => f.write_str("permission denied"),
            Self::TooLarge => f.write_str("the file is longer than expected"),
            Self::TooManyOpenFiles => f.write_str("too many open files (raise `ulimit -n`)"),
            Self::InUse => f.write_str("in use by another process"),
            Self::Replaced => f.write_str(
                "another directory has taken its place: a disk was mounted over it, or it was renamed",
            ),
            Self::Other(errno) => write!(f, "I/O error (errno {errno})"),
        }
    }
}

/// The outcome of a disk operation.
pub type DiskResult = Result<DiskDone, DiskError>;

/// A disk operation, tagged with the component that submitted it. The result is delivered with the
/// same `owner` and `token`.
#[derive(Debug)]
pub struct DiskRequest {
    /// The shard component that submitted the request.
    pub owner: u32,
    /// Chosen by the owner to match the result to the request.
    pub token: u32,
    pub op: DiskOp,
}

/// The queue into which one shard component submits its disk requests.
#[derive(Debug)]
pub struct DiskQueue<'a> {
    owner: u32,
    requests: &'a mut Vec<DiskRequest>,
}

impl<'a> DiskQueue<'a> {
    pub fn new(owner: u32, requests: &'a mut Vec<DiskRequest>) -> Self {
        Self { owner, requests }
    }

    /// Submits `op`. Its result carries `token`.
    pub fn push(&mut self, token: u32, op: DiskOp) {
        self.requests.push(DiskRequest { owner: self.owner, token, op });
    }
}
