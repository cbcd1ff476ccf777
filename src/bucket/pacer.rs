//! Limits the bytes per second of several threads together, and spreads the sending of an upload.

use core::sync::atomic::{AtomicU64, Ordering};
use std::io::{self, Read};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The longest wait that one call causes, so that raising a tiny rate takes effect.
const COST_MAX: Duration = Duration::from_secs(60);
/// The unused time that is made up for. An upload pauses its reads while it sends a part.
const CREDIT_MAX: Duration = Duration::from_millis(500);
/// A rate below this is a limit.
pub(crate) const UNLIMITED_RATE: u64 = 1 << 40;
/// A slower request could run into its timeout. The reads of an upload keep a lower limit.
const SEND_RATE_MIN: u64 = 1 << 20;
const SEND_BYTES: usize = 64 << 10;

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

/// The speed at which each request is sent. A part that leaves at once keeps the network and a core
/// busy for so long that acknowledgements wait.
#[derive(Clone, Debug)]
pub(crate) struct SendRate(Arc<AtomicU64>);

impl SendRate {
    pub(crate) fn unlimited() -> Self {
        Self(Arc::new(AtomicU64::new(u64::MAX)))
    }

    pub(crate) fn set(&self, bytes_per_second: u64) {
        self.0.store(bytes_per_second.max(SEND_RATE_MIN), Ordering::Relaxed);
    }

    pub(crate) fn spread<'a>(&self, body: &'a [u8]) -> SpreadBody<'a> {
        SpreadBody { rest: body, rate: self.0.load(Ordering::Relaxed), due: Instant::now() }
    }
}

pub(crate) struct SpreadBody<'a> {
    rest: &'a [u8],
    rate: u64,
    /// When the next piece may leave.
    due: Instant,
}

impl Read for SpreadBody<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.rate >= UNLIMITED_RATE || self.rest.is_empty() {
            return self.rest.read(out);
        }
        thread::sleep(self.due.saturating_duration_since(Instant::now()));
        let len = out.len().min(SEND_BYTES);
        let count = self.rest.read(&mut out[..len])?;
        let cost = Duration::from_secs_f64(count as f64 / self.rate as f64);
        // A delay is not made up for: that would be a burst. The other part in flight fills the gap.
        self.due = self.due.max(Instant::now()) + cost;
        Ok(count)
    }
}
