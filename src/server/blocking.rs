//! Blocking disk requests, such as open, rename, list and whole-file reads and writes. These may
//! wait for the file system's journal, so they run on worker threads, and the shard receives the
//! results as inputs.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Once;

use rustix::fs::{FallocateFlags, Mode, OFlags};

use super::claim::{lock_exclusively, private_files};
use super::file::{Closer, RuntimeFile};
use super::file_system::FileSystem;
use super::freeing;
use super::ring::{RingOp, error_from};
use crate::io::{
    DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileHandle, FileName,
    FreeSpace, OpenMode,
};
use crate::types::{ColdSort as _, Timestamp};

/// Converts a disk request into an io_uring operation.
///
/// # Errors
///
/// Returns the request if it must run through [`perform`] on a worker thread.
pub fn for_ring(op: DiskOp) -> Result<RingOp, DiskOp> {
    match op {
        DiskOp::Write { file, position, bytes } => Ok(RingOp::Write { file, position, bytes }),
        DiskOp::Read { file, position, len } => Ok(RingOp::Read { file, position, len }),
        DiskOp::Sync { file } => Ok(RingOp::Sync { file }),
        DiskOp::Allocate { file, position, len } => Ok(RingOp::Allocate { file, position, len }),
        other => Err(other),
    }
}

/// Performs a blocking disk request.
///
/// # Errors
///
/// Returns the kernel's error.
///
/// # Panics
///
/// Panics on a request that [`for_ring`] converts into an io_uring operation.
pub fn perform(op: &DiskOp, closer: &Closer) -> DiskResult {
    match op {
        DiskOp::Open { path, mode, create } => open(path, *mode, *create, closer),
        DiskOp::SetLength { file, len } => done(rustix::fs::ftruncate(RuntimeFile::of(file), *len)),
        DiskOp::ReadFile { path, bytes_max } => read_file(path, *bytes_max),
        DiskOp::WriteFile { path, bytes } => done(write_file(path, bytes)),
        DiskOp::WriteAt { path, position, bytes } => done(write_at(path, *position, bytes)),
        DiskOp::Rename { from, to } => done(freeing::rename(Path::new(&**from), Path::new(&**to))),
        DiskOp::Remove { path } => done(freeing::remove_file(Path::new(&**path))),
        DiskOp::CreateDirectory { path } => done(create_directory(path)),
        DiskOp::RemoveDirectory { path } => done(freeing::remove_directory(Path::new(&**path))),
        DiskOp::SyncDirectory { path } => done(File::open(&**path).and_then(|dir| dir.sync_all())),
        DiskOp::List { path } => list_directory(path).map(DiskDone::Listed).map_err(failed),
        DiskOp::Lock { path } => lock(path, closer),
        DiskOp::FreeSpace { path } => free_space(path),
        DiskOp::Modified { path } => modified(path),
        DiskOp::Write { .. }
        | DiskOp::Read { .. }
        | DiskOp::Sync { .. }
        | DiskOp::Allocate { .. } => unreachable!("{op:?} belongs to the ring"),
    }
}

/// Performs a [`DiskOp::Allocate`]. Returns `None` if the file system has no `fallocate`.
pub(super) fn allocate(file: &FileHandle, position: u64, len: u64) -> Option<DiskResult> {
    let call =
        || rustix::fs::fallocate(RuntimeFile::of(file), FallocateFlags::empty(), position, len);
    let result = rustix::io::retry_on_intr(call);
    (result != Err(rustix::io::Errno::OPNOTSUPP)).then(|| done(result))
}

fn modified(path: &str) -> DiskResult {
    let status = fs::metadata(path).map_err(failed)?;
    let millis =
        status.mtime().saturating_mul(1000).saturating_add(status.mtime_nsec() / 1_000_000);
    Ok(DiskDone::Modified(Timestamp::new(millis)))
}

fn failed(error: impl Into<io::Error>) -> DiskError {
    error_from(error.into().raw_os_error().unwrap_or(libc::EIO))
}

fn done(result: Result<(), impl Into<io::Error>>) -> DiskResult {
    result.map(|()| DiskDone::Done).map_err(failed)
}

/// The real `O_DSYNC` flag. In rustix 1.1, `OFlags::DSYNC` has the value of `O_SYNC`, which makes
/// each commit also wait until the file system has journaled the file's timestamps.
const DSYNC: OFlags = OFlags::from_bits_retain(libc::O_DSYNC.cast_unsigned());

#[derive(Debug)]
pub(super) struct OpenedDescriptor {
    pub(super) descriptor: OwnedFd,
    pub(super) len: u64,
    /// The device and inode numbers.
    pub(super) identity: (u64, u64),
    pub(super) file_system: FileSystem,
}

/// Opens a file whose descriptor stays open as long as it has a handle.
fn open(path: &FileName, mode: OpenMode, create: bool, closer: &Closer) -> DiskResult {
    let OpenedDescriptor { descriptor, len, file_system, .. } =
        open_descriptor(Path::new(&**path), mode, create)?;
    Ok(DiskDone::Opened { file: RuntimeFile::handle(descriptor, closer.clone(), file_system), len })
}

pub(super) fn open_descriptor(
    path: &Path,
    mode: OpenMode,
    create: bool,
) -> Result<OpenedDescriptor, DiskError> {
    let access = match mode {
        OpenMode::Direct => OFlags::RDWR | OFlags::DIRECT,
        OpenMode::DirectSync => OFlags::RDWR | OFlags::DIRECT | DSYNC,
        OpenMode::Buffered => OFlags::RDWR,
        OpenMode::ReadOnly => OFlags::RDONLY,
        OpenMode::DirectReadOnly => OFlags::RDONLY | OFlags::DIRECT,
    };
    let creating = if create { OFlags::CREATE } else { OFlags::empty() };
    let flags = access | creating | OFlags::CLOEXEC;
    let opened = |flags: OFlags| {
        let file = rustix::fs::open(path, flags, Mode::from_raw_mode(0o644))?;
        let status = rustix::fs::fstat(file.as_fd())?;
        let is_direct = mode == OpenMode::Direct && flags.contains(OFlags::DIRECT);
        let file_system = FileSystem::of(&file, status.st_dev, is_direct);
        // A core sends from the file, and must not wait for the journal to store an access time.
        // The kernel refuses this for another user's file.
        let _ = rustix::fs::fcntl_setfl(&file, flags | OFlags::NOATIME);
        let (len, identity) =
            (u64::try_from(status.st_size).unwrap_or(0), (status.st_dev, status.st_ino));
        Ok(OpenedDescriptor { descriptor: file, len, identity, file_system })
    };
    let opened = match opened(flags) {
        Err(rustix::io::Errno::INVAL) if flags.contains(OFlags::DIRECT) => {
            // The file system rejects `O_DIRECT`, so open the file without it. Writes stay durable,
            // because each one is either synchronous or followed by a sync.
            static TOLD: Once = Once::new();
            TOLD.call_once(|| {
                tracing::warn!(
                    target: "millstream::runtime::blocking",
                    path = &*path.to_string_lossy(),
                    "the file system has no O_DIRECT: writes go through the page cache"
                );
            });
            opened(flags.difference(OFlags::DIRECT))
        }
        other => other,
    };
    opened.map_err(failed)
}

fn lock(path: &FileName, closer: &Closer) -> DiskResult {
    let opened = open(path, OpenMode::Buffered, true, closer)?;
    let DiskDone::Opened { file, .. } = &opened else { unreachable!("it was opened") };
    match lock_exclusively(RuntimeFile::of(file)) {
        Ok(()) => Ok(opened),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(DiskError::InUse),
        Err(errno) => Err(failed(errno)),
    }
}

fn read_file(path: &FileName, bytes_max: u64) -> DiskResult {
    let mut bytes = Vec::new();
    File::open(&**path)
        .and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(failed)?;
    if bytes.len() as u64 > bytes_max {
        Err(DiskError::TooLarge)
    } else {
        Ok(DiskDone::Bytes(bytes))
    }
}

fn write_file(path: &FileName, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(&**path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn write_at(path: &FileName, position: u64, bytes: &[u8]) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(&**path)?;
    file.write_all_at(bytes, position)
}

fn create_directory(path: &FileName) -> io::Result<()> {
    match private_files::create_directory(Path::new(&**path)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Lists the entries with UTF-8 names, sorted by name.
///
/// # Errors
/// The directory or an entry cannot be read.
pub fn list_directory(path: &str) -> io::Result<Vec<DirectoryEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let metadata = entry.metadata()?;
        let (kind, len) = if metadata.is_file() {
            (EntryKind::File, metadata.len())
        } else if metadata.is_dir() {
            (EntryKind::Directory, 0)
        } else {
            (EntryKind::Other, 0)
        };
        entries.push(DirectoryEntry { name, kind, len });
    }
    entries.cold_sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// Size assumed for a file system that does not report its size. If such a file system fills up,
/// the broker finds out from failing writes.
const UNKNOWN_BYTES: u64 = 1 << 50;

fn free_space(path: &FileName) -> DiskResult {
    let space = rustix::fs::statvfs(&**path).map_err(failed)?;
    let directory = rustix::fs::stat(&**path).map_err(failed)?;
    let directory = (directory.st_dev, directory.st_ino);
    let (free_bytes, total_bytes) = match space.f_blocks {
        // ramfs and some FUSE file systems do not report their size.
        0 => (UNKNOWN_BYTES, UNKNOWN_BYTES),
        blocks => (space.f_bavail * space.f_frsize, blocks * space.f_frsize),
    };
    Ok(DiskDone::Free(FreeSpace { free_bytes, total_bytes, directory }))
}

#[cfg(test)]
mod tests {
    use rustix::mm::{Advice, MapFlags, ProtFlags};
    use rustix::net::{RecvFlags, SendFlags, SocketFlags};

    use super::*;

    /// A library may map a flag to the wrong number, as rustix does with `O_DSYNC`.
    #[test]
    fn flags_have_the_numbers_of_the_c_library() {
        let flags = [
            (DSYNC.bits(), libc::O_DSYNC),
            (OFlags::DIRECT.bits(), libc::O_DIRECT),
            (OFlags::RDWR.bits(), libc::O_RDWR),
            (OFlags::CREATE.bits(), libc::O_CREAT),
            (OFlags::CLOEXEC.bits(), libc::O_CLOEXEC),
            (MapFlags::SHARED.bits(), libc::MAP_SHARED),
            (ProtFlags::READ.bits(), libc::PROT_READ),
            (Advice::LinuxPopulateRead as u32, libc::MADV_POPULATE_READ),
            (Advice::LinuxDontNeed as u32, libc::MADV_DONTNEED),
            (RecvFlags::DONTWAIT.bits(), libc::MSG_DONTWAIT),
            (SendFlags::DONTWAIT.bits(), libc::MSG_DONTWAIT),
            (SendFlags::NOSIGNAL.bits(), libc::MSG_NOSIGNAL),
            (SendFlags::MORE.bits(), libc::MSG_MORE),
            (SocketFlags::NONBLOCK.bits(), libc::SOCK_NONBLOCK),
            (SocketFlags::CLOEXEC.bits(), libc::SOCK_CLOEXEC),
        ];
        for (at, (own, theirs)) in flags.into_iter().enumerate() {
            assert_eq!(own, theirs.cast_unsigned(), "number {at}");
        }
    }
}
