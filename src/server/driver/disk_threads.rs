//! The threads that read, write and sync files for all cores that use epoll.
//!
//! Each device has a pool for each class of requests. A hung disk thus occupies only its own
//! threads, and a commit never queues behind reads or a checkpoint's syncs.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;
use std::{io, thread};

use super::disk_calls;
use crate::file::RuntimeFile;
use crate::io::{Buffer, DiskResult};
use crate::processors::join_workers;
use crate::ring::RingOp;
use crate::wake::Waker;

const CLASSES: [&str; 3] = ["disk-write", "disk-read", "disk-flush"];
/// A pool has up to this many threads, plus one for each core.
const THREADS_BASE: usize = 32;
/// A thread that gets no request for this long ends, unless it is the last idle one.
const IDLE_TIME: Duration = Duration::from_secs(10);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with it")
}

/// The completed requests of one core.
#[derive(Debug)]
pub(super) struct DiskResults {
    results: Mutex<Vec<(usize, DiskResult)>>,
    pub(super) waker: Waker,
}

impl DiskResults {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { results: Mutex::default(), waker: Waker::new()? })
    }

    /// Announces the core's sleep. Returns `false` if a result has arrived before that.
    pub(super) fn permits_sleep(&self) -> bool {
        self.waker.falls_asleep();
        locked(&self.results).is_empty()
    }

    pub(super) fn take(&self, mut each: impl FnMut(usize, DiskResult)) {
        locked(&self.results).drain(..).for_each(|(key, result)| each(key, result));
    }
}

#[derive(Debug)]
struct DiskCall {
    key: usize,
    op: RingOp,
    /// The destination of a read. The core allocates it, so that the threads keep no large heaps.
    buffer: Option<Buffer>,
    results: Arc<DiskResults>,
}

#[derive(Debug, Default)]
struct CallQueue {
    calls: VecDeque<DiskCall>,
    threads: usize,
    /// Threads that are inside a call.
    busy: usize,
    is_closed: bool,
}

#[derive(Debug)]
struct CallPool {
    name: &'static str,
    threads_max: usize,
    queue: Mutex<CallQueue>,
    has_calls: Condvar,
}

impl CallPool {
    /// Starts a thread that is counted already.
    fn spawn(self: &Arc<Self>) -> io::Result<()> {
        let pool = Arc::clone(self);
        let spawned = thread::Builder::new().name(self.name.to_owned()).spawn(move || pool.serve());
        spawned.map(drop).inspect_err(|_| locked(&self.queue).threads -= 1)
    }

    fn serve(self: Arc<Self>) {
        join_workers();
        while let Some(DiskCall { key, op, buffer, results }) = self.next_call() {
            let result = disk_calls::run(&op, buffer);
            // The core reuses a written buffer only if it holds the last reference.
            drop(op);
            locked(&self.queue).busy -= 1;
            locked(&results.results).push((key, result));
            results.waker.wake();
        }
    }

    /// Waits for a call. The last idle thread starts another before it blocks in the kernel, so
    /// that no core has to start threads. Returns `None` if this thread should end.
    fn next_call(self: &Arc<Self>) -> Option<DiskCall> {
        let (mut queue, mut has_idled) = (locked(&self.queue), false);
        let call = loop {
            if let Some(call) = queue.calls.pop_front() {
                break call;
            }
            if queue.is_closed || (has_idled && queue.threads - queue.busy > 1) {
                queue.threads -= 1;
                return None;
            }
            let woken = self.has_calls.wait_timeout(queue, IDLE_TIME).expect("no thread panics");
            (queue, has_idled) = (woken.0, woken.1.timed_out());
        };
        queue.busy += 1;
        if queue.busy == queue.threads && queue.threads < self.threads_max {
            queue.threads += 1;
            drop(queue);
            // At the process's limit on threads, the pool goes on with those that it has.
            let _ = self.spawn();
        }
        Some(call)
    }
}

#[derive(Debug)]
pub(super) struct DiskThreads {
    /// Ordered by device, then by class.
    pools: Vec<Arc<CallPool>>,
}

impl DiskThreads {
    pub(super) fn start(devices: usize, cores: usize) -> io::Result<Self> {
        let mut threads = Self { pools: Vec::new() };
        for name in CLASSES.repeat(devices) {
            let queue = Mutex::new(CallQueue { threads: 1, ..CallQueue::default() });
            let threads_max = THREADS_BASE + cores;
            let pool = Arc::new(CallPool { name, threads_max, queue, has_calls: Condvar::new() });
            pool.spawn()?;
            threads.pools.push(pool);
        }
        Ok(threads)
    }

    pub(super) fn submit(&self, key: usize, op: RingOp, results: &Arc<DiskResults>) {
        let (file, class, buffer) = match &op {
            RingOp::Write { file, .. } => (file, 0, None),
            RingOp::Read { file, len, .. } => (file, 1, Some(Buffer::with_capacity(*len))),
            RingOp::Sync { file } | RingOp::Allocate { file, .. } => (file, 2, None),
        };
        let pool = &self.pools[RuntimeFile::device(file) * CLASSES.len() + class];
        let call = DiskCall { key, op, buffer, results: Arc::clone(results) };
        locked(&pool.queue).calls.push_back(call);
        pool.has_calls.notify_one();
    }
}

impl Drop for DiskThreads {
    fn drop(&mut self) {
        for pool in &self.pools {
            locked(&pool.queue).is_closed = true;
            pool.has_calls.notify_all();
        }
    }
}
