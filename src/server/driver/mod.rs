//! A core's source of disk completions and socket readiness: the fastest that the kernel allows.
//!
//! Each driver is tried rather than chosen by the kernel's version, because distributions backport
//! features and sandboxes forbid them.

mod disk_calls;
mod disk_threads;
mod epoll;
#[cfg(test)]
mod tests;

use std::os::fd::{OwnedFd, RawFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use self::disk_threads::DiskThreads;
use self::epoll::Epoll;
use crate::config::DriverSetting;
use crate::io::MemoryRange;
use crate::refusal::Refusal;
use crate::ring::{Completion, Ring, RingOp};
use crate::zero_copy::Pinned;

/// Ordered from the fastest to the slowest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DriverKind {
    FullRing,
    PlainRing,
    Epoll,
}

impl DriverKind {
    /// The value of `io.driver` that asks for this driver.
    pub fn name(self) -> &'static str {
        match self {
            Self::FullRing => "io_uring",
            Self::PlainRing => "io_uring_plain",
            Self::Epoll => "epoll",
        }
    }
}

/// The driver that a core has got.
#[derive(Clone, Debug)]
pub struct DriverChoice {
    pub kind: DriverKind,
    /// Why the next faster driver is not used. `None` if it was not tried.
    pub refusal: Option<Refusal>,
}

impl fmt::Display for DriverChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        match &self.refusal {
            Some(Refusal { cause, remedy }) => {
                write!(f, ", since {cause}; for more speed, {remedy}")
            }
            None if self.kind == DriverKind::FullRing => Ok(()),
            None => f.write_str(", as io.driver demands; io.driver=auto takes the fastest"),
        }
    }
}

/// Opens the drivers of one process, and holds the threads that they share.
#[derive(Debug)]
pub struct Drivers {
    setting: DriverSetting,
    cores: usize,
    devices: usize,
    /// Started by the first core that needs epoll.
    threads: Mutex<Option<Arc<DiskThreads>>>,
}

impl Drivers {
    pub fn new(setting: DriverSetting, cores: usize, devices: usize) -> Self {
        Self { setting, cores, devices, threads: Mutex::default() }
    }

    /// Opens a driver for the calling thread.
    ///
    /// # Errors
    ///
    /// The kernel refuses every driver that the setting permits; see [`Refusal`].
    pub fn open<T>(&self) -> io::Result<(Driver<T>, DriverChoice)> {
        step_down(self.setting, |kind| {
            if kind == DriverKind::Epoll {
                return Ok(Driver(Backend::Epoll(Box::new(Epoll::new(self.threads()?)?))));
            }
            let mut ring = Ring::one_of(self.cores, kind == DriverKind::FullRing)?;
            ring.share_among(self.devices);
            Ok(Driver(Backend::Ring(Box::new(ring))))
        })
    }

    fn threads(&self) -> io::Result<Arc<DiskThreads>> {
        let mut threads = self.threads.lock().expect("no thread panics with it");
        if let Some(started) = &*threads {
            return Ok(Arc::clone(started));
        }
        Ok(Arc::clone(threads.insert(Arc::new(DiskThreads::start(self.devices, self.cores)?))))
    }
}

fn step_down<D>(
    setting: DriverSetting,
    mut open: impl FnMut(DriverKind) -> io::Result<D>,
) -> io::Result<(D, DriverChoice)> {
    let mut kind = match setting {
        DriverSetting::Auto | DriverSetting::Ring => DriverKind::FullRing,
        DriverSetting::PlainRing => DriverKind::PlainRing,
        DriverSetting::Epoll => DriverKind::Epoll,
    };
    let mut refusal = None;
    loop {
        let error = match open(kind) {
            Ok(driver) => return Ok((driver, DriverChoice { kind, refusal })),
            Err(error) => error,
        };
        kind = match (kind, error.raw_os_error()) {
            _ if setting != DriverSetting::Auto => return Err(error),
            (DriverKind::Epoll, _) => return Err(error),
            // Only unknown flags make a difference between the two rings.
            (DriverKind::FullRing, Some(libc::EINVAL)) => DriverKind::PlainRing,
            _ => DriverKind::Epoll,
        };
        refusal = Some(Refusal::of(&error));
    }
}

enum Backend<T> {
    Ring(Box<Ring<T>>),
    Epoll(Box<Epoll<T>>),
}

/// The driver of one core. Its methods have the contracts of those of [`Ring`].
pub struct Driver<T>(Backend<T>);

impl<T> Driver<T> {
    pub fn in_flight(&self) -> usize {
        match &self.0 {
            Backend::Ring(ring) => ring.in_flight(),
            Backend::Epoll(epoll) => epoll.in_flight(),
        }
    }

    pub fn start(&mut self, name: T, op: RingOp) {
        match &mut self.0 {
            Backend::Ring(ring) => ring.start(name, op),
            Backend::Epoll(epoll) => epoll.start(name, op),
        }
    }

    /// # Errors
    ///
    /// The kernel rejects the wait, which is not recoverable.
    pub fn turn(
        &mut self,
        timeout: Option<Duration>,
        out: &mut Vec<Completion<T>>,
    ) -> io::Result<()> {
        match &mut self.0 {
            Backend::Ring(ring) => ring.turn(timeout, out),
            Backend::Epoll(epoll) => epoll.turn(timeout, out),
        }
    }

    pub(crate) fn watch_readable(&mut self, token: u64, descriptor: RawFd) {
        match &mut self.0 {
            Backend::Ring(ring) => ring.watch_readable(token, descriptor),
            Backend::Epoll(epoll) => epoll.watch_readable(token, descriptor),
        }
    }

    /// The descriptor must already be watched for reading.
    pub(crate) fn watch_writable(&mut self, token: u64, descriptor: RawFd) {
        match &mut self.0 {
            Backend::Ring(ring) => ring.watch_writable(token, descriptor),
            Backend::Epoll(epoll) => epoll.watch_writable(token),
        }
    }

    /// Call it before the descriptor is closed.
    pub(crate) fn unwatch(&mut self, token: u64) {
        match &mut self.0 {
            Backend::Ring(ring) => ring.unwatch(token),
            Backend::Epoll(epoll) => epoll.unwatch(token),
        }
    }

    pub(crate) fn send(&mut self, token: u64, socket: Arc<OwnedFd>, ranges: Vec<MemoryRange>) {
        match &mut self.0 {
            Backend::Ring(ring) => ring.send(token, socket, ranges),
            Backend::Epoll(_) => unreachable!("a core with epoll may pin no memory"),
        }
    }

    pub(crate) fn pinned_by_sends(&self) -> Pinned {
        match &self.0 {
            Backend::Ring(ring) => ring.pinned_by_sends(),
            Backend::Epoll(_) => Pinned::default(),
        }
    }
}
