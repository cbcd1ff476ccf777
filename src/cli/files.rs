//! Performs disk requests with blocking calls, for the code that works on a node's directories while
//! its shards do not run.

use std::any::Any;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, chown};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rustix::io::Errno;

use super::CliError;
use crate::io::{
    Buffer, DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName,
    MemoryRange, OpenFile,
};
use crate::migration::{BlockingFiles, Disk};
use crate::runtime::{create_directory, list_directory, lock_exclusively};
use crate::store::{LOCK_FILE, META_PROPERTIES};
use crate::types::ColdSort as _;

/// Most of their time is spent waiting for reads and syncs, so there are more than cores.
const THREADS_MIN: usize = 16;

#[derive(Debug)]
struct PlainFile(File);

impl OpenFile for PlainFile {
    fn as_any(&self) -> &dyn Any {
        self
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Files {
    /// Requests that would write fail.
    ReadOnly,
    /// New files get this user and group: a command may run as root while the node does not.
    OwnedBy(u32, u32),
}

impl Files {
    /// Access for writing, on behalf of the owner of `directory`.
    pub(super) fn like(directory: &str) -> Result<Self, CliError> {
        let metadata = fs::metadata(directory).map_err(|error| CliError::io(directory, &error))?;
        // A directory of root may be a mount point, to which the node's user writes by its group.
        let of_node = fs::metadata(Path::new(directory).join(META_PROPERTIES)).ok();
        let metadata = of_node.filter(|_| metadata.uid() == 0).unwrap_or(metadata);
        Ok(Self::OwnedBy(metadata.uid(), metadata.gid()))
    }

    /// Locks a log directory against Millstream and Kafka until the file is closed.
    pub(super) fn lock(self, directory: &FileName) -> Result<File, CliError> {
        self.try_lock(directory)?.ok_or_else(|| {
            failure!(
                "{directory} is in use by a running node: stop the node, then run this command"
            )
        })
    }

    /// Like `lock`, but returns `None` if another process has the directory.
    pub(super) fn try_lock(self, directory: &FileName) -> Result<Option<File>, CliError> {
        let path = directory.join(LOCK_FILE);
        let is_new = !Path::new(&*path).exists();
        let opened = File::options().write(true).create(true).truncate(false).open(&*path);
        let file = opened.map_err(|error| CliError::io(&path, &error))?;
        if is_new {
            self.hand_over(&path);
        }
        match lock_exclusively(&file) {
            Ok(()) => Ok(Some(file)),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(CliError::io(&path, &error.into())),
        }
    }

    /// Only root may change a file's owner.
    fn hand_over(self, path: &str) {
        if let Self::OwnedBy(user, group) = self
            && rustix::process::geteuid().is_root()
        {
            drop(chown(path, Some(user), Some(group)));
        }
    }

    fn write(self, op: DiskOp) -> io::Result<()> {
        match op {
            _ if matches!(self, Self::ReadOnly) => Err(Errno::ROFS.into()),
            DiskOp::WriteFile { path, bytes } => {
                let mut file = File::create(&*path)?;
                self.hand_over(&path);
                file.write_all(&bytes).and_then(|()| file.sync_all())
            }
            DiskOp::CreateDirectory { path } => match create_directory(Path::new(&*path)) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                created => created.map(|()| self.hand_over(&path)),
            },
            DiskOp::SetLength { file, len } => plain(&file).set_len(len),
            DiskOp::Sync { file } => plain(&file).sync_all(),
            DiskOp::Rename { from, to } => fs::rename(&*from, &*to),
            DiskOp::Remove { path } => fs::remove_file(&*path),
            DiskOp::RemoveDirectory { path } => fs::remove_dir_all(&*path),
            DiskOp::SyncDirectory { path } => File::open(&*path)?.sync_all(),
            other => unreachable!("only a running broker asks for {other:?}"),
        }
    }
}

impl BlockingFiles for Files {
    fn perform(&self, op: DiskOp) -> DiskResult {
        match op {
            DiskOp::List { path } => list(&path).map(DiskDone::Listed),
            DiskOp::ReadFile { path, bytes_max } => {
                read_file(&path, bytes_max).map(DiskDone::Bytes)
            }
            DiskOp::Open { path, create: false, .. } => {
                let writes = !matches!(self, Self::ReadOnly);
                let file = File::options().read(true).write(writes).open(&*path).map_err(failed)?;
                let len = file.metadata().map_err(failed)?.len();
                Ok(DiskDone::Opened { file: FileHandle::new(PlainFile(file)), len })
            }
            DiskOp::Read { file, position, len } => {
                read(plain(&file), position, len).map(DiskDone::Read).map_err(failed)
            }
            op => self.write(op).map(|()| DiskDone::Done).map_err(failed),
        }
    }

    fn map<T: Sync, R: Send>(
        &self,
        items: &[T],
        work: impl Fn(Disk<'_>, &T) -> R + Sync,
    ) -> Vec<R> {
        let threads = usize::from(super::serve::cores()).max(THREADS_MIN).min(items.len());
        let next = AtomicUsize::new(0);
        let run = || {
            let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            let own = indexes.take_while(|index| *index < items.len());
            own.map(|index| (index, work(Disk(self), &items[index]))).collect::<Vec<_>>()
        };
        let mut results: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = (0..threads).map(|_| scope.spawn(run)).collect();
            threads
                .into_iter()
                .flat_map(|it| it.join().expect("a panic ends the process"))
                .collect()
        });
        results.cold_sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

fn plain(file: &FileHandle) -> &File {
    &file.downcast::<PlainFile>().expect("it was opened here").0
}

/// Lists a directory, sorted by name.
pub(super) fn list(path: &str) -> Result<Vec<DirectoryEntry>, DiskError> {
    list_directory(path).map_err(failed)
}

/// Reads a whole file. Fails if it is larger than `bytes_max`.
pub(super) fn read_file(path: &str, bytes_max: u64) -> Result<Vec<u8>, DiskError> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(failed)?;
    file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > bytes_max { Err(DiskError::TooLarge) } else { Ok(bytes) }
}

/// Callers read only within the length that the file had, so getting no bytes is an error.
fn read(file: &File, position: u64, len: usize) -> io::Result<MemoryRange> {
    let mut buffer = Buffer::with_capacity(len);
    let filled = read_into(file, position, &mut buffer.spare()[..len])?;
    buffer.advance(filled);
    if filled == 0 { Err(Errno::IO.into()) } else { Ok(buffer.range(0..filled)) }
}

/// Reads up to `len` bytes, fewer only at the end of the file.
pub(super) fn read_at(file: &File, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let filled = read_into(file, position, &mut bytes)?;
    bytes.truncate(filled);
    Ok(bytes)
}

fn read_into(file: &File, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(&mut bytes[filled..], position + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

fn failed(error: io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::NotFound => DiskError::NotFound,
        io::ErrorKind::PermissionDenied => DiskError::Permission,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::Full,
        _ => DiskError::Other(error.raw_os_error().unwrap_or(Errno::IO.raw_os_error())),
    }
}
