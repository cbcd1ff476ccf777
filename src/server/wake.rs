//! Wakes a core that is blocked waiting on its driver.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::event::{EventfdFlags, eventfd};

/// Wakes one core. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Waker(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    descriptor: OwnedFd,
    /// Set while the core sleeps or is about to. The thread that clears the flag must wake the
    /// core.
    asleep: AtomicBool,
}

impl Waker {
    pub(super) fn new() -> io::Result<Self> {
        let descriptor = eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?;
        Ok(Self(Arc::new(Inner { descriptor, asleep: AtomicBool::new(false) })))
    }

    /// The eventfd that the core's driver polls. The poll fires on every write, so the eventfd
    /// never needs to be read.
    pub(super) fn descriptor(&self) -> RawFd {
        self.0.descriptor.as_raw_fd()
    }

    /// Wakes the core if it sleeps. Publish the work before calling this.
    pub(super) fn wake(&self) {
        self.wake_sleeper();
    }

    /// Like [`Self::wake`]. Returns whether the core was asleep.
    pub(super) fn wake_sleeper(&self) -> bool {
        let was_asleep = self.0.asleep.swap(false, Ordering::SeqCst);
        if was_asleep {
            // Ignore errors: the write fails only if the eventfd's counter is full, and then a
            // wakeup is already pending.
            let _ = rustix::io::write(self.0.descriptor.as_fd(), &1u64.to_ne_bytes());
        }
        was_asleep
    }

    /// Marks the core as about to sleep. The core must then check for work once more.
    pub(super) fn falls_asleep(&self) {
        self.0.asleep.store(true, Ordering::SeqCst);
    }

    /// Marks the core as awake.
    pub(super) fn is_awake(&self) {
        self.0.asleep.store(false, Ordering::SeqCst);
    }
}
