//! One io_uring per core, for disk requests and socket readiness.
//!
//! A plain loop over one ring serves more requests than a task per connection on an async executor
//! (docs/decisions.md has the figures), and has no task that could leak or starve.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue};
use rustix::process::{Resource, getrlimit};
use slab::Slab;

use super::devices::{RING_REQUESTS_MAX, RingShare};
use super::file::RuntimeFile;
use super::file_system::FileSystem;
use super::processors::separate_workers;
use super::zero_copy::{Pinned, SendOutcome, ZeroCopySends};
use crate::io::{
    Buffer, DiskDone, DiskError, DiskResult, FileHandle, MemoryRange, round_up_to_block,
};

/// Maximum size of the submission queue. Further entries wait in `Ring::overflow`.
const SUBMISSION_ENTRIES_MAX: u32 = 512;
/// Maximum size of the completion queue. One completion per connection may arrive at once; any
/// excess goes to the kernel's overflow list, which is slower but lossless.
const COMPLETION_ENTRIES_MAX: u32 = 16 * 1024;
/// Minimum size of the completion queue, used when lockable memory is scarce.
const COMPLETION_ENTRIES_MIN: u32 = 512;
/// How long to retry creating the smallest ring. The kernel tears down closed rings asynchronously,
/// and their memory counts as locked until then.
const MEMORY_PATIENCE: Duration = Duration::from_secs(2);
const MEMORY_PAUSE: Duration = Duration::from_millis(10);

/// Size of each write of zeros on a file system without `fallocate`.
const ZEROS_BYTES: usize = 1 << 20;

/// Reads of at least this size are handed to an io_uring worker thread at once. Otherwise the
/// core's own thread would allocate and copy the read-ahead pages while its clients wait.
const LARGE_READ_BYTES: usize = 256 << 10;

const KIND_SHIFT: u32 = 56;
const KIND_DISK: u64 = 1;
const KIND_READABLE: u64 = 2;
const KIND_WRITABLE: u64 = 3;
const KIND_REMOVAL: u64 = 4;
const KIND_SEND: u64 = 5;

/// An event reported by the ring. `T` is the caller's identifier for a disk request.
#[derive(Debug)]
pub enum Completion<T> {
    /// A disk request has completed.
    Disk(T, DiskResult),
    /// A watched descriptor became readable, or was closed by the peer.
    Readable(u64),
    /// The peer has closed its sending side. Read until end of stream, since no further event
    /// follows.
    Ended(u64),
    /// The connection is closed in both directions, so no response can be delivered.
    Gone(u64),
    /// A descriptor watched for writing became writable.
    Writable(u64),
    /// A zero-copy send has completed.
    Send(u64, SendOutcome),
}

/// Poll events for reading: data, and the peer's half-close. Without `POLLRDHUP`, a half-close that
/// arrives together with data would go unnoticed, because it causes no second event.
const READABLE: libc::c_short = libc::POLLIN | libc::POLLRDHUP;
/// Poll result bit for the peer's half-close.
const ENDED: i32 = libc::POLLRDHUP as i32;
/// Poll result bits for a reset or fully closed connection.
const GONE: i32 = (libc::POLLHUP | libc::POLLERR) as i32;

/// A disk request that io_uring can run without a worker thread.
#[derive(Debug)]
pub enum RingOp {
    /// Write all of `bytes` at `position`.
    Write { file: FileHandle, position: u64, bytes: MemoryRange },
    /// Read `len` bytes from `position`, fewer at the end of the file.
    Read { file: FileHandle, position: u64, len: usize },
    /// `fdatasync`.
    Sync { file: FileHandle },
    /// `fallocate`, extending the file.
    Allocate { file: FileHandle, position: u64, len: u64 },
}

impl RingOp {
    fn file(&self) -> &FileHandle {
        let (Self::Write { file, .. }
        | Self::Read { file, .. }
        | Self::Sync { file }
        | Self::Allocate { file, .. }) = self;
        file
    }

    /// Whether the core's own thread must not even try the request.
    fn needs_worker(&self) -> bool {
        matches!(self, Self::Read { len: LARGE_READ_BYTES.., .. })
            || RuntimeFile::kind_of_file_system(self.file()) == FileSystem::JournaledExt4
    }
}

/// A submitted request. Keeps its file and memory alive until the completion.
struct InFlight<T> {
    name: T,
    op: RingOp,
    /// The destination of a read; `None` for other requests.
    buffer: Option<Buffer>,
    /// Bytes transferred so far, after a short read or write.
    done: usize,
    /// Set if the allocation is emulated by writing zeros.
    by_zeros: bool,
}

/// The ring of one core. Not `Send`: it is created and used by the core's own thread.
pub struct Ring<T> {
    ring: IoUring,
    enter_flags: EnterFlags,
    in_flight: Slab<InFlight<T>>,
    /// One for each device. Empty if there is only one.
    shares: Vec<RingShare>,
    sends: ZeroCopySends,
    /// Entries that did not fit into the submission queue.
    overflow: VecDeque<squeue::Entry>,
    /// Multishot polls that the kernel has ended and that must be rearmed.
    rearm: Vec<(u64, RawFd)>,
    watched: hashbrown::HashMap<u64, RawFd, foldhash::fast::FixedState>,
    finished: Vec<(T, DiskResult)>,
    /// Completions copied out of the completion queue, so that the queue is not borrowed while they
    /// are handled.
    arrived: Vec<cqueue::Entry>,
}

impl<T> Ring<T> {
    /// Creates the process's only ring, for the calling thread.
    ///
    /// # Errors
    ///
    /// See [`Ring::one_of`].
    pub fn new() -> io::Result<Self> {
        Self::one_of(1, true)
    }

    /// Creates an io_uring instance for the calling thread. `rings` is the number of instances that
    /// the process creates in total. A *full* ring has the flags of Linux 6.1, which let the kernel
    /// complete requests only when the core asks.
    ///
    /// Kernels such as 6.18 count rings against the user's locked memory limit. The rings are sized
    /// to take at most half of that limit together, so that a second broker can start. A ring is
    /// never smaller than `COMPLETION_ENTRIES_MIN`, however.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the ring; see [`Refusal`](super::Refusal).
    pub fn one_of(rings: usize, is_full: bool) -> io::Result<Self> {
        let lockable = getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX);
        let mut entries = completion_entries(lockable / 2 / rings as u64);
        let start = std::time::Instant::now();
        loop {
            match Self::with_entries(entries, is_full) {
                Err(error) if error.raw_os_error() == Some(libc::ENOMEM) => {
                    if entries > COMPLETION_ENTRIES_MIN {
                        entries /= 2;
                    } else if start.elapsed() < MEMORY_PATIENCE {
                        std::thread::sleep(MEMORY_PAUSE);
                    } else {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    fn with_entries(completion_entries: u32, is_full: bool) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        if is_full {
            builder.setup_single_issuer().setup_defer_taskrun().setup_submit_all();
        }
        builder.setup_cqsize(completion_entries);
        let ring = builder.build(submission_entries(completion_entries))?;
        // Multishot polls have no feature bit. They came with resource tags, in Linux 5.13.
        if !ring.params().is_feature_ext_arg() || !ring.params().is_feature_resource_tagging() {
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }
        let mut enter_flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        if ring.params().is_feature_no_iowait() {
            // Without this flag, the kernel would report a core's idle time as iowait.
            enter_flags |= EnterFlags::NO_IOWAIT;
        }
        let mut ring = Self {
            ring,
            enter_flags,
            in_flight: Slab::new(),
            shares: Vec::new(),
            sends: ZeroCopySends::default(),
            overflow: VecDeque::new(),
            rearm: Vec::new(),
            watched: hashbrown::HashMap::default(),
            finished: Vec::new(),
            arrived: Vec::new(),
        };
        // A sandbox may allow the setup and forbid this call.
        ring.enter(Some(Duration::ZERO))?;
        separate_workers().into_iter().for_each(|cpus| ring.bind_workers(cpus));
        Ok(ring)
    }

    /// Keeps the kernel's workers of this ring on `cpus`. If it refuses, they work where they are.
    fn bind_workers(&self, cpus: &[usize]) {
        // SAFETY: all zeros is the empty set.
        let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
        // SAFETY: the call only sets a bit, after a check of its bounds.
        cpus.iter().for_each(|cpu| unsafe { libc::CPU_SET(*cpu, &mut set) });
        let _ = self.ring.submitter().register_iowq_aff(&set);
    }

    /// Gives each of several devices its own part of the kernel's workers. By default a ring has only
    /// four workers for each processor, and a hung disk could block them all.
    pub(super) fn share_among(&mut self, devices: usize) {
        if devices < 2 {
            return;
        }
        self.shares = vec![RingShare::default(); devices];
        // The second limit, for sockets, stays as it is.
        let mut limits = [(devices * RING_REQUESTS_MAX) as u32, 0];
        if let Err(error) = self.ring.submitter().register_iowq_max_workers(&mut limits) {
            tracing::warn!(
                target: "millstream::runtime::ring",
                "io_uring_register failed, so a hung disk may delay the other disks: {error}"
            );
        }
    }

    fn share_of(&mut self, key: usize) -> Option<&mut RingShare> {
        if self.shares.is_empty() {
            return None;
        }
        self.shares.get_mut(RuntimeFile::device(self.in_flight[key].op.file()))
    }

    /// Takes a completed request, and submits the next one that waits for its device.
    fn take_request(&mut self, key: usize) -> InFlight<T> {
        if let Some(next) = self.share_of(key).and_then(RingShare::completed) {
            self.submit_request(next);
        }
        self.in_flight.remove(key)
    }

    /// Disk requests that have not completed.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Submits a disk request; its completion carries `name`.
    pub fn start(&mut self, name: T, op: RingOp) {
        let buffer = match &op {
            RingOp::Read { len, .. } => Some(Buffer::with_capacity(*len)),
            _ => None,
        };
        let key = self.in_flight.insert(InFlight { name, op, buffer, done: 0, by_zeros: false });
        if self.share_of(key).is_none_or(|share| share.admit(key)) {
            self.submit_request(key);
        }
    }

    fn submit_request(&mut self, key: usize) {
        let request = &mut self.in_flight[key];
        let entry = match &request.op {
            RingOp::Write { file, position, bytes } => {
                let rest = &bytes[request.done..];
                let len = u32::try_from(rest.len()).expect("ranges stay below 4 GiB");
                opcode::Write::new(Fd(RuntimeFile::raw(file)), rest.as_ptr(), len)
                    .offset(*position + request.done as u64)
                    .build()
            }
            RingOp::Read { file, position, len } => {
                let buffer = request.buffer.as_mut().expect("made with the request");
                let rest = u32::try_from(*len - request.done).expect("reads stay below 4 GiB");
                opcode::Read::new(Fd(RuntimeFile::raw(file)), buffer.spare().as_mut_ptr(), rest)
                    .offset(*position + request.done as u64)
                    .build()
            }
            RingOp::Sync { file } => {
                opcode::Fsync::new(Fd(RuntimeFile::raw(file))).flags(FsyncFlags::DATASYNC).build()
            }
            RingOp::Allocate { file, position, len } if request.by_zeros => {
                let zeros = zeros_for_allocation();
                let left = usize::try_from(*len).expect("64-bit") - request.done;
                let count = u32::try_from(left.min(zeros.len())).expect("few");
                opcode::Write::new(Fd(RuntimeFile::raw(file)), zeros.as_ptr(), count)
                    .offset(*position + request.done as u64)
                    .build()
            }
            RingOp::Allocate { file, position, len } => {
                opcode::Fallocate::new(Fd(RuntimeFile::raw(file)), *len).offset(*position).build()
            }
        };
        let entry =
            if request.op.needs_worker() { entry.flags(squeue::Flags::ASYNC) } else { entry };
        self.push(entry.user_data(KIND_DISK << KIND_SHIFT | key as u64));
    }

    /// Submits a zero-copy send of as much of `ranges` as the socket accepts. The outcome carries
    /// `token`.
    pub(super) fn send(&mut self, token: u64, socket: Arc<OwnedFd>, ranges: Vec<MemoryRange>) {
        let (entry, key) = self.sends.start(token, socket, ranges);
        self.push(entry.user_data(KIND_SEND << KIND_SHIFT | key as u64));
    }

    /// The memory pinned by zero-copy sends.
    pub(super) fn pinned_by_sends(&self) -> Pinned {
        self.sends.pinned()
    }

    /// Reports `token` whenever `descriptor` becomes readable, until [`Ring::unwatch`]. Tokens are
    /// unique over the life of the ring and below 2^56.
    pub fn watch_readable(&mut self, token: u64, descriptor: RawFd) {
        self.watched.insert(token, descriptor);
        self.push(poll_entry(KIND_READABLE, token, descriptor, READABLE, true));
    }

    /// Reports `token` once, when `descriptor` has room for writing again.
    pub fn watch_writable(&mut self, token: u64, descriptor: RawFd) {
        self.push(poll_entry(KIND_WRITABLE, token, descriptor, libc::POLLOUT, false));
    }

    /// Cancels all polls for `token`. An event already in flight may still arrive.
    pub fn unwatch(&mut self, token: u64) {
        self.watched.remove(&token);
        for kind in [KIND_READABLE, KIND_WRITABLE] {
            // Use `AsyncCancel`, not `PollRemove`, which fails if the poll is about to fire. The
            // surviving poll would keep the socket open after its descriptor is closed.
            let entry = opcode::AsyncCancel::new(kind << KIND_SHIFT | token).build();
            self.push(entry.user_data(KIND_REMOVAL << KIND_SHIFT));
        }
    }

    fn push(&mut self, entry: squeue::Entry) {
        if self.overflow.is_empty() {
            // SAFETY: any memory that the entry points to is held in `in_flight` or `sends` until
            // its completion. Descriptors likewise outlive their requests.
            let pushed = unsafe { self.ring.submission().push(&entry) };
            if pushed.is_ok() {
                return;
            }
        }
        self.overflow.push_back(entry);
    }

    /// Submits all queued entries and collects completions, waiting up to `timeout` (forever if
    /// `None`) for the first one.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the submission, which is not recoverable.
    pub fn turn(
        &mut self,
        timeout: Option<Duration>,
        out: &mut Vec<Completion<T>>,
    ) -> io::Result<()> {
        for (token, descriptor) in std::mem::take(&mut self.rearm) {
            if self.watched.get(&token) == Some(&descriptor) {
                self.push(poll_entry(KIND_READABLE, token, descriptor, READABLE, true));
            }
        }
        let mut timeout = timeout;
        while !self.overflow.is_empty() {
            self.enter(Some(Duration::ZERO))?;
            timeout = Some(Duration::ZERO);
            // Older kernels accept no submissions while the completion queue overflows.
            self.collect(out);
            self.refill();
        }
        self.enter(timeout)?;
        self.collect(out);
        Ok(())
    }

    fn refill(&mut self) {
        let mut queue = self.ring.submission();
        while let Some(entry) = self.overflow.front() {
            // SAFETY: as in `push`.
            if unsafe { queue.push(entry) }.is_err() {
                break;
            }
            self.overflow.pop_front();
        }
    }

    fn enter(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let submit = u32::try_from(self.ring.submission().len()).expect("a small queue");
        let ready = !self.ring.completion().is_empty();
        let wait = u32::from(!ready && timeout != Some(Duration::ZERO));
        let timespec = Timespec::from(timeout.unwrap_or(Duration::ZERO));
        let mut args = SubmitArgs::new();
        if wait > 0 && timeout.is_some() {
            args = args.timespec(&timespec);
        }
        let flags = self.enter_flags;
        // SAFETY: the queue's entries are valid (see `push`). `args` has the type that the
        // `EXT_ARG` flag requires, and outlives the call.
        let entered =
            unsafe { self.ring.submitter().enter(submit, wait, flags.bits(), Some(&args)) };
        match entered {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                _ => Err(error),
            },
        }
    }

    fn collect(&mut self, out: &mut Vec<Completion<T>>) {
        let mut arrived = std::mem::take(&mut self.arrived);
        arrived.extend(self.ring.completion());
        for entry in arrived.drain(..) {
            let value = entry.user_data() & ((1 << KIND_SHIFT) - 1);
            match entry.user_data() >> KIND_SHIFT {
                KIND_DISK => self.disk_completed(value as usize, entry.result()),
                KIND_READABLE => {
                    if entry.result() == -libc::ECANCELED {
                        continue;
                    }
                    if !cqueue::more(entry.flags())
                        && let Some(descriptor) = self.watched.get(&value)
                    {
                        self.rearm.push((value, *descriptor));
                    }
                    out.push(match entry.result() {
                        events if events & GONE != 0 => Completion::Gone(value),
                        events if events & ENDED != 0 => Completion::Ended(value),
                        _ => Completion::Readable(value),
                    });
                }
                KIND_WRITABLE if entry.result() != -libc::ECANCELED => {
                    out.push(Completion::Writable(value));
                }
                KIND_SEND => {
                    let ended = self.sends.completed(value as usize, entry.result(), entry.flags());
                    out.extend(ended.map(|(token, outcome)| Completion::Send(token, outcome)));
                }
                _ => {}
            }
        }
        self.arrived = arrived;
        out.extend(self.finished.drain(..).map(|(name, result)| Completion::Disk(name, result)));
    }

    /// Emulates `fallocate` by writing zeros after the file's existing data.
    fn write_zeros(&mut self, key: usize) {
        let request = &mut self.in_flight[key];
        let RingOp::Allocate { file, position, len } = &request.op else {
            unreachable!("only a reservation is made by zeros")
        };
        let stat = rustix::fs::fstat(RuntimeFile::of(file));
        let end = stat.map_or(0, |stat| u64::try_from(stat.st_size).unwrap_or(0));
        let present = round_up_to_block(end).saturating_sub(*position).min(*len);
        let is_done = present == *len;
        request.by_zeros = true;
        request.done = usize::try_from(present).expect("64-bit");
        if is_done {
            let name = self.take_request(key).name;
            return self.finished.push((name, Ok(DiskDone::Done)));
        }
        self.submit_request(key);
    }

    fn disk_completed(&mut self, key: usize, result: i32) {
        let request = &mut self.in_flight[key];
        if result == -libc::EINTR || result == -libc::EAGAIN {
            // The kernel has done nothing yet, so retry the request.
            self.submit_request(key);
            return;
        }
        let allocates = matches!(request.op, RingOp::Allocate { .. });
        if allocates && !request.by_zeros && result == -libc::EOPNOTSUPP {
            return self.write_zeros(key);
        }
        let wanted = match &request.op {
            RingOp::Write { bytes, .. } => bytes.len(),
            RingOp::Read { len, .. } => *len,
            RingOp::Allocate { len, .. } if request.by_zeros => {
                usize::try_from(*len).expect("64-bit")
            }
            RingOp::Sync { .. } | RingOp::Allocate { .. } => 0,
        };
        if result > 0 {
            let moved = result as usize;
            request.done += moved;
            if let Some(buffer) = &mut request.buffer {
                buffer.advance(moved);
            }
            if request.done < wanted {
                self.submit_request(key);
                return;
            }
        }
        let request = self.take_request(key);
        let answer = match (result, request.buffer) {
            (..0, _) => Err(error_from(-result)),
            (0, _) if wanted > request.done && !matches!(request.op, RingOp::Read { .. }) => {
                Err(DiskError::Other(libc::EIO))
            }
            (_, Some(buffer)) => Ok(DiskDone::Read(buffer.range(0..buffer.len()))),
            (_, None) => Ok(DiskDone::Done),
        };
        self.finished.push((request.name, answer));
    }
}

impl<T> Drop for Ring<T> {
    /// Waits for requests in flight, since the kernel may still write into their buffers.
    fn drop(&mut self) {
        while !self.in_flight.is_empty() {
            self.refill();
            if self.enter(Some(Duration::from_secs(1))).is_err() {
                break;
            }
            let mut ignored = Vec::new();
            self.collect(&mut ignored);
        }
        if !self.in_flight.is_empty() {
            std::mem::forget(std::mem::take(&mut self.in_flight));
        }
    }
}

/// The zeros that emulate `fallocate`. The first call logs a warning.
pub(super) fn zeros_for_allocation() -> &'static MemoryRange {
    static ZEROS: OnceLock<MemoryRange> = OnceLock::new();
    ZEROS.get_or_init(|| {
        tracing::warn!(
            target: "millstream::runtime::ring",
            "the file system has no fallocate: space for records is reserved by writing zeros, so \
             that they are written twice"
        );
        let mut zeros = Buffer::with_capacity(ZEROS_BYTES);
        zeros.extend_zeros(ZEROS_BYTES);
        zeros.range(0..ZEROS_BYTES)
    })
}

fn submission_entries(completion_entries: u32) -> u32 {
    (completion_entries / 8).min(SUBMISSION_ENTRIES_MAX)
}

/// The size of the largest completion queue whose ring fits in `bytes`, or else the minimum size.
fn completion_entries(bytes: u64) -> u32 {
    let mut entries = COMPLETION_ENTRIES_MAX;
    while entries > COMPLETION_ENTRIES_MIN && ring_bytes(entries) > bytes {
        entries /= 2;
    }
    entries
}

/// The memory of a ring, rounded up to pages: both queues with their headers, and the submission
/// entries.
fn ring_bytes(completion_entries: u32) -> u64 {
    const HEAD_BYTES: u64 = 512;
    const COMPLETION_BYTES: u64 = 16;
    const INDEX_BYTES: u64 = 4;
    const SUBMISSION_BYTES: u64 = 64;
    let page = rustix::param::page_size() as u64;
    let submissions = u64::from(submission_entries(completion_entries));
    let queues =
        HEAD_BYTES + COMPLETION_BYTES * u64::from(completion_entries) + INDEX_BYTES * submissions;
    queues.next_multiple_of(page) + (SUBMISSION_BYTES * submissions).next_multiple_of(page)
}

fn poll_entry(
    kind: u64,
    token: u64,
    descriptor: RawFd,
    events: libc::c_short,
    multi: bool,
) -> squeue::Entry {
    assert!(token >> KIND_SHIFT == 0, "tokens stay below 2^56");
    opcode::PollAdd::new(Fd(descriptor), events as u32)
        .multi(multi)
        .build()
        .user_data(kind << KIND_SHIFT | token)
}

/// Maps an errno to a `DiskError`.
pub(super) fn error_from(errno: i32) -> DiskError {
    match errno {
        libc::ENOENT => DiskError::NotFound,
        libc::ENOSPC | libc::EDQUOT => DiskError::Full,
        libc::EACCES | libc::EPERM | libc::EROFS => DiskError::Permission,
        libc::EMFILE | libc::ENFILE => DiskError::TooManyOpenFiles,
        other => DiskError::Other(other),
    }
}

/// The `errno` of a failure to open a file.
pub(super) fn errno_of(error: DiskError) -> i32 {
    match error {
        DiskError::NotFound => libc::ENOENT,
        DiskError::Permission => libc::EACCES,
        DiskError::Other(errno) => errno,
        _ => libc::EIO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_fit_into_what_may_be_locked() {
        let all = |rings: u64, lockable: u64| {
            let entries = completion_entries(lockable / 2 / rings);
            (entries, rings * ring_bytes(entries) <= lockable)
        };
        assert_eq!(all(2, 8 << 20), (COMPLETION_ENTRIES_MAX, true));
        assert!(all(32, 8 << 20).1 && all(128, 8 << 20).1);
        assert!(all(2, 64 << 10).1, "the limit of many containers");
    }
}
