//! Limits the bytes per second of several threads together.

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

/// The longest wait that one call causes, so that raising a tiny rate takes effect.
const COST_MAX: Duration = Duration::from_secs(60);
/// The unused time that is made up for. An upload pauses its reads while it sends a part.
const CREDIT_MAX: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Pacer {
    /// When the bytes so far are paid for.
    free_at: Mutex<Instant>,
}

impl Pacer {
    pub(crate) fn new() -> Self {
        Self { free_at: Mutex::new(Instant::now()) }
    }

    /// Waits until the earlier bytes are paid for, and charges `bytes`.
    pub(crate) fn pass(&self, bytes: u64, bytes_per_second: u64) {
        let cost = Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
        let (mut free_at, now) =
            (self.free_at.lock().expect("no thread panics with it"), Instant::now());
        let wait = free_at.saturating_duration_since(now);
        let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
        *free_at = earliest.max(*free_at) + cost.min(COST_MAX);
        drop(free_at);
        thread::sleep(wait);
    }
}
