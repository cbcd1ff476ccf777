//! A token bucket for partition creations and deletions (KIP-599). Tokens refill at the quota's
//! rate. The capacity is that rate multiplied by the total length of all windows.

use core::time::Duration;

use super::Windows;
use crate::types::Instant;

/// One client's token bucket.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tokens {
    /// Tokens spent and not yet refilled as of `at`.
    spent: f64,
    at: Instant,
    /// When tokens were last spent.
    active: Instant,
    /// Spending not yet reported to the other shards.
    pub(super) untold: f64,
}

impl Tokens {
    pub(super) fn spend(&mut self, amount: f64, now: Instant) {
        if self.spent == 0.0 {
            self.at = now;
        }
        self.spent += amount;
        self.active = now;
    }

    /// Whether no tokens have been spent for longer than `time`.
    pub(super) fn is_idle(&self, time: Duration, now: Instant) -> bool {
        now.since(self.active) > time
    }

    /// Refills at `limit` tokens per second and returns the balance. A negative balance blocks
    /// further spending.
    pub(super) fn left(&mut self, limit: f64, windows: &Windows, now: Instant) -> f64 {
        self.spent = (self.spent - limit * now.since(self.at).as_secs_f64()).max(0.0);
        self.at = now;
        limit * windows.length.as_secs_f64() * f64::from(windows.count) - self.spent
    }
}
