//! The clocks, read once a turn, once for what each client sent, and once for each piece of a file.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::types::{Instant, Now, Timestamp};

/// Both clocks.
pub(super) fn now() -> Now {
    let wall = clock_gettime(ClockId::Realtime);
    let millis = wall.tv_sec * 1000 + wall.tv_nsec / 1_000_000;
    Now::new(instant(), Timestamp::new(millis))
}

/// For how long the machine had been suspended until `instant`, which does not count that time.
pub(super) fn suspended(instant: Instant) -> Duration {
    Duration::from_nanos(read(ClockId::Boottime).saturating_sub(instant.get()))
}

/// The clock that only goes forward.
pub(super) fn instant() -> Instant {
    Instant::new(read(ClockId::Monotonic))
}

fn read(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}
