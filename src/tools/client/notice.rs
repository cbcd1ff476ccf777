//! Tells people why nothing seems to happen: that a broker is away, or takes long.

use core::time::Duration;
use std::sync::Mutex;
use std::time::Instant;

/// Shorter waits are not worth a word.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Many threads may wait for the same broker.
const INTERVAL: Duration = Duration::from_secs(10);

static LAST: Mutex<Option<Instant>> = Mutex::new(None);

/// Says what is waited for, unless something was said a moment ago.
pub(super) fn say(what: impl FnOnce() -> String) {
    let Ok(mut last) = LAST.lock() else { return };
    if last.is_none_or(|last| last.elapsed() >= INTERVAL) {
        *last = Some(Instant::now());
        eprintln!("millstream: {}", what());
    }
}
