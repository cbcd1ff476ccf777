//! Clocks for a benchmark run.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use crate::types::Instant;

/// A monotonic clock anchored to the wall-clock time at its creation. All threads share one, so
/// that a timestamp written into a record by one thread is comparable in another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    start: std::time::Instant,
    nanos: u64,
}

impl Clock {
    pub(super) fn new() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { start: std::time::Instant::now(), nanos: since.as_nanos() as u64 }
    }

    /// Returns the time in nanoseconds since 1970.
    pub(super) fn now(&self) -> Instant {
        Instant::new(self.nanos + self.start.elapsed().as_nanos() as u64)
    }
}

/// The CPU time that the calling thread has used.
pub(super) fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
