//! The system clocks. A core reads them once per event loop turn, per socket read and per piece of
//! a file that it sends.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::balance::ThreadTimes;
use crate::types::{Instant, Now, Timestamp};

/// Reads the monotonic and the wall clock.
pub(super) fn now() -> Now {
    let wall = clock_gettime(ClockId::Realtime);
    let millis = wall.tv_sec * 1000 + wall.tv_nsec / 1_000_000;
    Now::new(instant(), Timestamp::new(millis))
}

/// Total time that the machine was suspended before `instant`. The monotonic clock excludes that
/// time.
pub(super) fn suspended(instant: Instant) -> Duration {
    Duration::from_nanos(read(ClockId::Boottime).saturating_sub(instant.get()))
}

/// Reads the monotonic clock.
pub(super) fn instant() -> Instant {
    Instant::new(read(ClockId::Monotonic))
}

/// Nanoseconds since the Unix epoch.
pub(super) fn wall_nanos() -> u64 {
    read(ClockId::Realtime)
}

/// CPU times of the calling thread. `runnable_nanos` is 0 if the kernel keeps no scheduler
/// statistics.
pub(super) fn thread_times() -> ThreadTimes {
    thread_local! {
        static STATISTICS: Option<File> = File::open("/proc/thread-self/schedstat").ok();
    }
    let runnable_nanos = STATISTICS.with(|file| {
        let mut line = [0; 80];
        let len = file.as_ref()?.read_at(&mut line, 0).ok()?;
        str::from_utf8(&line[..len]).ok()?.split(' ').nth(1)?.parse().ok()
    });
    ThreadTimes {
        running_nanos: read(ClockId::ThreadCPUTime),
        runnable_nanos: runnable_nanos.unwrap_or(0),
    }
}

fn read(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}
