//! An open file of the runtime, and the threads that close files.

use std::any::Any;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use super::cached_pages::CachedPages;
use super::clock;
use super::descriptors::{Permit, ReopenableFile};
use super::file_system::FileSystem;
use super::ring::error_from;
use crate::io::{DiskError, FileHandle, OpenFile};

/// How long a read error is remembered, in nanoseconds. Until then, reads of the same file position
/// fail without being retried.
const FAILURE_NANOS: u64 = 30_000_000_000;

/// An open file that is closed on another thread when its last handle is dropped. Closing an
/// unlinked file frees its blocks, which takes tens of milliseconds for a gigabyte.
///
/// A shard's handle is usually a [`ReopenableFile`] instead. The functions here that need a
/// descriptor take only a handle that was borrowed from it.
#[derive(Debug)]
pub(super) struct RuntimeFile {
    descriptor: Option<OwnedFd>,
    permit: Option<Permit>,
    closer: Closer,
    cached: CachedPages,
    failure: Failure,
    file_system: FileSystem,
}

/// The most recent read error during a send from the file.
#[derive(Debug, Default)]
pub(super) struct Failure {
    /// Monotonic time of the error in nanoseconds, or 0 if there was none.
    at: AtomicU64,
    position: AtomicU64,
    errno: AtomicI32,
}

impl Failure {
    pub(super) fn within(&self, position: u64, len: u64) -> Option<DiskError> {
        let at = self.at.load(Ordering::Acquire);
        if at == 0 || clock::instant().get().saturating_sub(at) > FAILURE_NANOS {
            return None;
        }
        let failed = self.position.load(Ordering::Relaxed);
        let is_inside = (position..position + len).contains(&failed);
        is_inside.then(|| error_from(self.errno.load(Ordering::Relaxed)))
    }
}

impl RuntimeFile {
    /// Wraps a descriptor that stays open, and that the budget has set aside.
    pub(super) fn handle(
        descriptor: OwnedFd,
        closer: Closer,
        file_system: FileSystem,
    ) -> FileHandle {
        Self::counted(descriptor, closer, file_system, None)
    }

    /// Like [`RuntimeFile::handle`]. The permit is dropped once the descriptor is closed.
    pub(super) fn counted(
        descriptor: OwnedFd,
        closer: Closer,
        file_system: FileSystem,
        permit: Option<Permit>,
    ) -> FileHandle {
        let (descriptor, cached, failure) =
            (Some(descriptor), CachedPages::default(), Failure::default());
        FileHandle::new(Self { descriptor, permit, closer, cached, failure, file_system })
    }

    /// Whether no other handle refers to the descriptor.
    pub(super) fn is_unshared(handle: &mut FileHandle) -> bool {
        handle.downcast_unshared::<Self>().is_some()
    }

    /// Closes the descriptor of an unshared handle on this thread, which may block.
    pub(super) fn close_now(mut handle: FileHandle) {
        let file: &mut Self = handle.downcast_unshared().expect("no request uses the file");
        file.take_descriptor().into_iter().for_each(Closing::close);
    }

    fn take_descriptor(&mut self) -> Option<Closing> {
        // Unmap first: a memory mapping would keep an unlinked file's blocks allocated after the
        // close.
        drop(std::mem::take(&mut self.cached));
        Some(Closing { descriptor: self.descriptor.take()?, _permit: self.permit.take() })
    }

    /// Records that the byte at `position` is unreadable, so that the next read of it returns an
    /// error.
    pub(super) fn failed(handle: &FileHandle, position: u64, errno: i32) {
        let own = || handle.downcast().map(|file: &Self| &file.failure);
        let failure = handle.downcast().map(ReopenableFile::last_failure).or_else(own);
        let failure = failure.expect("handles come from this runtime only");
        failure.position.store(position, Ordering::Relaxed);
        failure.errno.store(errno, Ordering::Relaxed);
        failure.at.store(clock::instant().get(), Ordering::Release);
    }

    /// The device number of the file's file system, if it is known.
    pub(super) fn file_system(handle: &FileHandle) -> Option<u64> {
        let own = || rustix::fs::fstat(Self::of(handle)).ok().map(|stat| stat.st_dev);
        handle.downcast().map(ReopenableFile::file_system).or_else(own)
    }

    /// The file's path, or an empty path if unknown.
    pub(super) fn path(handle: &FileHandle) -> PathBuf {
        if let Some(file) = handle.downcast::<ReopenableFile>() {
            return file.path();
        }
        let link = format!("/proc/self/fd/{}", Self::raw(handle));
        std::fs::read_link(link).unwrap_or_default()
    }

    /// The page cache residency of a handle's file.
    pub(super) fn cached(handle: &FileHandle) -> &CachedPages {
        let file: &Self = handle.downcast().expect("the descriptor is borrowed");
        &file.cached
    }

    /// The index of the device whose threads have opened the file.
    pub(super) fn device(handle: &FileHandle) -> usize {
        let own = handle.downcast().map(|file: &Self| file.closer.device);
        let device = own.or_else(|| handle.downcast().map(ReopenableFile::device));
        device.expect("handles come from this runtime only")
    }

    pub(super) fn kind_of_file_system(handle: &FileHandle) -> FileSystem {
        let file: &Self = handle.downcast().expect("the descriptor is borrowed");
        file.file_system
    }

    /// The descriptor of a handle.
    pub(super) fn of(handle: &FileHandle) -> BorrowedFd<'_> {
        let file: &Self = handle.downcast().expect("the descriptor is borrowed");
        file.descriptor.as_ref().expect("present until dropped").as_fd()
    }

    /// The raw descriptor of a handle, valid while the handle exists.
    pub(super) fn raw(handle: &FileHandle) -> RawFd {
        Self::of(handle).as_raw_fd()
    }
}

impl OpenFile for RuntimeFile {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn failure(&self, position: u64, len: u64) -> Option<DiskError> {
        self.failure.within(position, len)
    }
}

impl Drop for RuntimeFile {
    fn drop(&mut self) {
        if let Some(closing) = self.take_descriptor() {
            self.closer.close(closing);
        }
    }
}

/// A descriptor on its way to the closing thread.
#[derive(Debug)]
pub struct Closing {
    descriptor: OwnedFd,
    _permit: Option<Permit>,
}

impl Closing {
    fn close(self) {
        super::freeing::close(self.descriptor);
    }
}

/// Hands descriptors to the closing thread of one device.
#[derive(Clone, Debug)]
pub struct Closer {
    queue: Sender<Closing>,
    device: usize,
}

impl Closer {
    /// Creates a closer, and the queue to pass to [`run_closer`].
    pub fn new() -> (Self, Receiver<Closing>) {
        Self::of_device(0)
    }

    pub(super) fn of_device(device: usize) -> (Self, Receiver<Closing>) {
        let (queue, receiver) = channel();
        (Self { queue, device }, receiver)
    }

    pub(super) fn device(&self) -> usize {
        self.device
    }

    fn close(&self, closing: Closing) {
        // Sending fails only if the closing thread has exited. Dropping the error then closes the
        // descriptor on this thread.
        let _ = self.queue.send(closing);
    }
}

/// Closes queued descriptors until every [`Closer`] is dropped.
pub fn run_closer(queue: &Receiver<Closing>) {
    while let Ok(closing) = queue.recv() {
        closing.close();
    }
}
