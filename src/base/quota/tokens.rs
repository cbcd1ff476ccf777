//! Tokens that a client spends on partitions that it creates and deletes (KIP-599). They come back
//! at the rate of its quota, up to as many as that gives in all windows.

use core::time::Duration;

use super::Windows;
use crate::types::Instant;

/// What one client has spent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tokens {
    /// And has not got back by `at`.
    spent: f64,
    at: Instant,
    /// When it last spent something.
    active: Instant,
    /// What other shards do not know of yet.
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

    /// Whether nothing was spent for so long.
    pub(super) fn is_idle(&self, time: Duration, now: Instant) -> bool {
        now.since(self.active) > time
    }

    /// What is left at a rate of `limit` in a second; below zero, nothing more may be spent.
    pub(super) fn left(&mut self, limit: f64, windows: &Windows, now: Instant) -> f64 {
        self.spent = (self.spent - limit * now.since(self.at).as_secs_f64()).max(0.0);
        self.at = now;
        limit * windows.length.as_secs_f64() * f64::from(windows.count) - self.spent
    }
}
