//! An open file of the runtime, and the threads that close files.

use std::any::Any;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use super::cached_pages::CachedPages;
use super::clock;
use super::ring::error_from;
use crate::io::{DiskError, FileHandle, OpenFile};

/// How long a read error is remembered, in nanoseconds. Until then, reads of the same file position
/// fail without being retried.
const FAILURE_NANOS: u64 = 30_000_000_000;

/// An open file that is closed on another thread when its last handle is dropped. Closing an
/// unlinked file frees its blocks, which takes tens of milliseconds for a gigabyte.
#[derive(Debug)]
pub(super) struct RuntimeFile {
    descriptor: Option<OwnedFd>,
    closer: Closer,
    cached: CachedPages,
    failure: Failure,
    /// The device number, if the file is on XFS and written past the page cache.
    xfs_device: Option<u64>,
}

/// The most recent read error during a send from the file.
#[derive(Debug, Default)]
struct Failure {
    /// Monotonic time of the error in nanoseconds, or 0 if there was none.
    at: AtomicU64,
    position: AtomicU64,
    errno: AtomicI32,
}

impl RuntimeFile {
    /// Wraps a descriptor in a handle for the shard.
    pub(super) fn handle(
        descriptor: OwnedFd,
        closer: Closer,
        xfs_device: Option<u64>,
    ) -> FileHandle {
        let cached = CachedPages::default();
        let failure = Failure::default();
        FileHandle::new(Self { descriptor: Some(descriptor), closer, cached, failure, xfs_device })
    }

    /// Records that the byte at `position` is unreadable, so that the next read of it returns an
    /// error.
    pub(super) fn failed(handle: &FileHandle, position: u64, errno: i32) {
        let file: &Self = handle.downcast().expect("handles come from this runtime only");
        file.failure.position.store(position, Ordering::Relaxed);
        file.failure.errno.store(errno, Ordering::Relaxed);
        file.failure.at.store(clock::instant().get(), Ordering::Release);
    }

    /// The file's path according to `/proc`, or an empty path if unknown.
    pub(super) fn path(handle: &FileHandle) -> PathBuf {
        let link = format!("/proc/self/fd/{}", Self::raw(handle));
        std::fs::read_link(link).unwrap_or_default()
    }

    /// The page cache residency of a handle's file.
    pub(super) fn cached(handle: &FileHandle) -> &CachedPages {
        let file: &Self = handle.downcast().expect("handles come from this runtime only");
        &file.cached
    }

    /// The index of the device whose threads have opened the file.
    pub(super) fn device(handle: &FileHandle) -> usize {
        let file: &Self = handle.downcast().expect("handles come from this runtime only");
        file.closer.device
    }

    pub(super) fn xfs_device(handle: &FileHandle) -> Option<u64> {
        let file: &Self = handle.downcast().expect("handles come from this runtime only");
        file.xfs_device
    }

    /// The descriptor of a handle.
    pub(super) fn of(handle: &FileHandle) -> BorrowedFd<'_> {
        let file: &Self = handle.downcast().expect("handles come from this runtime only");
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
        let at = self.failure.at.load(Ordering::Acquire);
        if at == 0 || clock::instant().get().saturating_sub(at) > FAILURE_NANOS {
            return None;
        }
        let failed = self.failure.position.load(Ordering::Relaxed);
        let is_inside = (position..position + len).contains(&failed);
        is_inside.then(|| error_from(self.failure.errno.load(Ordering::Relaxed)))
    }
}

impl Drop for RuntimeFile {
    fn drop(&mut self) {
        // Unmap first: a memory mapping would keep an unlinked file's blocks allocated after the
        // close.
        drop(std::mem::take(&mut self.cached));
        if let Some(descriptor) = self.descriptor.take() {
            self.closer.close(descriptor);
        }
    }
}

/// Hands descriptors to the closing thread of one device.
#[derive(Clone, Debug)]
pub struct Closer {
    queue: Sender<OwnedFd>,
    device: usize,
}

impl Closer {
    /// Creates a closer, and the queue to pass to [`run_closer`].
    pub fn new() -> (Self, Receiver<OwnedFd>) {
        Self::of_device(0)
    }

    pub(super) fn of_device(device: usize) -> (Self, Receiver<OwnedFd>) {
        let (queue, receiver) = channel();
        (Self { queue, device }, receiver)
    }

    fn close(&self, descriptor: OwnedFd) {
        // Sending fails only if the closing thread has exited. Dropping the error then closes the
        // descriptor on this thread.
        let _ = self.queue.send(descriptor);
    }
}

/// Closes queued descriptors until every [`Closer`] is dropped.
pub fn run_closer(queue: &Receiver<OwnedFd>) {
    while let Ok(descriptor) = queue.recv() {
        super::freeing::close(descriptor);
    }
}
