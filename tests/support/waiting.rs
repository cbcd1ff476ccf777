//! Waits for the state that a test's next step needs.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout that fails a hanging test; far above any normal duration, even on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Calls `look` until `holds` accepts its result, and returns that result. After [`PATIENCE`] it
/// panics with the last result, at the caller's line.
#[track_caller]
pub fn eventually<T: Debug>(look: impl FnMut() -> T, holds: impl FnMut(&T) -> bool) -> T {
    eventually_within(PATIENCE, look, holds)
}

/// Like [`eventually`], for a state that a timer of the broker would bring about after `patience`.
#[track_caller]
pub fn eventually_within<T: Debug>(
    patience: Duration,
    mut look: impl FnMut() -> T,
    mut holds: impl FnMut(&T) -> bool,
) -> T {
    let start = Instant::now();
    loop {
        // The clock is read first, so that a stall of this thread is followed by another look.
        let waited = start.elapsed();
        let state = look();
        if holds(&state) {
            return state;
        }
        assert!(waited < patience, "gave up after {patience:?}; the last state is {state:?}");
        // Many looks start a process, so long waits look less often.
        thread::sleep((waited / 4).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
