//! The driver for kernels without io_uring: edge-triggered epoll, and threads for the disks.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use slab::Slab;

use super::disk_threads::{DiskResults, DiskThreads};
use crate::ring::{Completion, RingOp};
use crate::types::Map;

/// The token of the eventfd by which disk threads wake the core. Callers' tokens are smaller.
const TOKEN_DISK: u64 = u64::MAX;
const EVENTS_MAX: usize = 1024;
/// Timeouts from this length on may be rounded up to whole milliseconds.
const COARSE_TIMEOUT: Duration = Duration::from_millis(10);
/// The longest wait while the kernel refuses to watch a descriptor.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

struct EpollWatch {
    descriptor: RawFd,
    is_registered: bool,
    wants_writable: bool,
}

pub(super) struct Epoll<T> {
    epoll: OwnedFd,
    events: Vec<libc::epoll_event>,
    watches: Map<u64, EpollWatch>,
    /// Tokens that the kernel refused, for lack of memory or by `fs.epoll.max_user_watches`.
    refused: Vec<u64>,
    names: Slab<T>,
    threads: Arc<DiskThreads>,
    results: Arc<DiskResults>,
}

impl<T> Epoll<T> {
    pub(super) fn new(threads: Arc<DiskThreads>) -> io::Result<Self> {
        let mut driver = Self {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            events: vec![libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX],
            watches: Map::default(),
            refused: Vec::new(),
            names: Slab::new(),
            threads,
            results: Arc::new(DiskResults::new()?),
        };
        driver.watch_readable(TOKEN_DISK, driver.results.waker.descriptor());
        Ok(driver)
    }

    pub(super) fn in_flight(&self) -> usize {
        self.names.len()
    }

    pub(super) fn start(&mut self, name: T, op: RingOp) {
        self.threads.submit(self.names.insert(name), op, &self.results);
    }

    pub(super) fn watch_readable(&mut self, token: u64, descriptor: RawFd) {
        let watch = EpollWatch { descriptor, is_registered: false, wants_writable: false };
        self.watches.entry(token).or_insert(watch);
        self.register_or_defer(token);
    }

    pub(super) fn watch_writable(&mut self, token: u64) {
        // Each registration also reports unread bytes again, so repeating one could spin.
        if let Some(watch) = self.watches.get_mut(&token)
            && !std::mem::replace(&mut watch.wants_writable, true)
        {
            self.register_or_defer(token);
        }
    }

    pub(super) fn unwatch(&mut self, token: u64) {
        if let Some(watch) = self.watches.remove(&token).filter(|it| it.is_registered) {
            // SAFETY: the caller closes the descriptor only after this call.
            let descriptor = unsafe { BorrowedFd::borrow_raw(watch.descriptor) };
            epoll::delete(&self.epoll, descriptor).expect("the descriptor is open and registered");
        }
    }

    fn register_or_defer(&mut self, token: u64) {
        let Err(error) = self.register(token) else { return };
        if self.refused.is_empty() {
            tracing::warn!(
                target: "millstream::runtime::driver",
                "new connections wait, because epoll_ctl fails: {error}; see \
                 fs.epoll.max_user_watches"
            );
        }
        self.refused.push(token);
    }

    /// The kernel reports the descriptor at once if it is ready already.
    fn register(&mut self, token: u64) -> Result<(), Errno> {
        let Some(watch) = self.watches.get_mut(&token) else { return Ok(()) };
        let mut flags = EventFlags::ET | EventFlags::IN | EventFlags::RDHUP;
        flags.set(EventFlags::OUT, watch.wants_writable);
        // SAFETY: a descriptor stays open while it is watched.
        let descriptor = unsafe { BorrowedFd::borrow_raw(watch.descriptor) };
        match watch.is_registered {
            true => epoll::modify(&self.epoll, descriptor, EventData::new_u64(token), flags)?,
            false => epoll::add(&self.epoll, descriptor, EventData::new_u64(token), flags)?,
        }
        watch.is_registered = true;
        Ok(())
    }

    pub(super) fn turn(
        &mut self,
        mut timeout: Option<Duration>,
        out: &mut Vec<Completion<T>>,
    ) -> io::Result<()> {
        while let Some(&token) = self.refused.last() {
            if self.register(token).is_err() {
                timeout = Some(timeout.map_or(RETRY_INTERVAL, |it| it.min(RETRY_INTERVAL)));
                break;
            }
            self.refused.pop();
        }
        if timeout != Some(Duration::ZERO) && !self.results.permits_sleep() {
            timeout = Some(Duration::ZERO);
        }
        let count = match self.wait(timeout) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            waited => waited?,
        };
        self.results.waker.is_awake();
        for index in 0..count {
            let libc::epoll_event { events, u64: token } = self.events[index];
            self.report(token, EventFlags::from_bits_retain(events), out);
        }
        self.results.take(|key, result| out.push(Completion::Disk(self.names.remove(key), result)));
        Ok(())
    }

    /// Returns the number of events. Avoids `epoll_pwait2`, which needs Linux 5.11.
    fn wait(&mut self, timeout: Option<Duration>) -> io::Result<usize> {
        let millis = match timeout {
            None => -1,
            Some(Duration::ZERO) => 0,
            Some(short) if short < COARSE_TIMEOUT => {
                let time = Timespec { tv_sec: 0, tv_nsec: short.subsec_nanos().into() };
                if poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&time))? == 0 {
                    return Ok(0);
                }
                0
            }
            Some(long) => i32::try_from(long.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX),
        };
        let (epoll, events) = (self.epoll.as_raw_fd(), self.events.as_mut_ptr());
        // SAFETY: `events` has room for `EVENTS_MAX` entries.
        let count = unsafe { libc::epoll_wait(epoll, events, EVENTS_MAX as i32, millis) };
        usize::try_from(count).map_err(|_| io::Error::last_os_error())
    }

    fn report(&mut self, token: u64, flags: EventFlags, out: &mut Vec<Completion<T>>) {
        let is_gone = flags.intersects(EventFlags::HUP | EventFlags::ERR);
        if is_gone {
            out.push(Completion::Gone(token));
        } else if flags.contains(EventFlags::RDHUP) {
            out.push(Completion::Ended(token));
        } else if flags.contains(EventFlags::IN) && token != TOKEN_DISK {
            out.push(Completion::Readable(token));
        }
        // `OUT` stays registered. TCP raises it again only after a send has found no room.
        if (is_gone || flags.contains(EventFlags::OUT))
            && self.watches.get_mut(&token).is_some_and(|it| std::mem::take(&mut it.wants_writable))
        {
            out.push(Completion::Writable(token));
        }
    }
}

impl<T> Drop for Epoll<T> {
    /// Waits for requests in flight, so that no write outlives the lock of its directory.
    fn drop(&mut self) {
        // Watched descriptors may be closed by now.
        self.refused.clear();
        while !self.names.is_empty() && self.turn(Some(RETRY_INTERVAL), &mut Vec::new()).is_ok() {}
    }
}
