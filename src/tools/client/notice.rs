//! Prints rate-limited notices while the client waits for a slow or unreachable broker.

use core::time::Duration;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Waits shorter than this are not reported.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between notices, since many threads may wait for the same broker.
const INTERVAL: Duration = Duration::from_secs(10);

static LAST: Mutex<Option<Instant>> = Mutex::new(None);
static IS_SILENT: AtomicBool = AtomicBool::new(false);

/// Turns the notices off for the process. A broker's stderr is its log.
pub fn silence_notices() {
    IS_SILENT.store(true, Ordering::Relaxed);
}

/// Prints a notice to stderr, unless one was printed within `INTERVAL`.
pub(super) fn say(what: impl FnOnce() -> String) {
    let Ok(mut last) = LAST.lock() else { return };
    if !IS_SILENT.load(Ordering::Relaxed) && last.is_none_or(|last| last.elapsed() >= INTERVAL) {
        *last = Some(Instant::now());
        eprintln!("millstream: {}", what());
    }
}
