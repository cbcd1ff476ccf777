//! Clocks for a benchmark run.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use crate::types::Instant;

/// A monotonic clock anchored to the wall-clock time at its creation. All threads share one, so
/// that a timestamp written into a record by one thread is comparable in another.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: std::time::Instant,
    nanos: u64,
}

impl Clock {
    pub fn start() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { start: std::time::Instant::now(), nanos: since.as_nanos() as u64 }
    }

    /// Returns the time in nanoseconds since 1970.
    pub fn now(&self) -> Instant {
        Instant::new(self.nanos + self.start.elapsed().as_nanos() as u64)
    }
}

/// The times of a thread.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThreadTimes {
    pub(super) cpu: Duration,
    /// The wait for a core. Zero if the kernel does not count it.
    pub(super) queued: Duration,
}

impl ThreadTimes {
    /// Returns the times of the calling thread since the last call.
    pub(super) fn lap(&mut self) -> Self {
        let counts = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        let queued = counts.split(' ').nth(1).and_then(|it| it.parse().ok());
        let queued = queued.map_or(self.queued, Duration::from_nanos);
        let before = core::mem::replace(self, Self { cpu: thread_cpu(), queued });
        Self { cpu: self.cpu - before.cpu, queued: queued.saturating_sub(before.queued) }
    }
}

fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
