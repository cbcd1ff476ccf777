//! A sliding-window rate, computed as in Kafka so that quotas behave identically.

use core::time::Duration;
use std::collections::VecDeque;

use crate::types::Instant;

/// The sliding windows of a rate: `quota.window.num` and `quota.window.size.seconds`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Windows {
    /// Number of windows, including the current one; at least 1.
    pub count: u32,
    pub length: Duration,
}

impl Windows {
    /// The shortest period over which a rate is measured: all windows but the current one, and at
    /// least one window.
    pub fn total(&self) -> Duration {
        self.length * (self.count - 1).max(1)
    }
}

/// Lower bound on limits, to avoid division by zero.
pub(super) const LIMIT_MIN: f64 = 1e-9;

/// Usage in the most recent windows.
#[derive(Clone, Debug, Default)]
pub(super) struct Rate {
    /// The start and usage of each window, oldest first.
    samples: VecDeque<(Instant, f64)>,
    /// Usage not yet reported to the other shards.
    pub(super) untold: f64,
}

impl Rate {
    pub(super) fn record(&mut self, amount: f64, windows: &Windows, now: Instant) {
        self.forget(windows, now);
        match self.samples.back_mut() {
            Some((begun, used)) if now.since(*begun) < windows.length => *used += amount,
            _ => self.samples.push_back((now, amount)),
        }
    }

    /// Drops expired windows.
    fn forget(&mut self, windows: &Windows, now: Instant) {
        let age_max = windows.length * windows.count;
        while self.samples.pop_front_if(|(begun, _)| now.since(*begun) >= age_max).is_some() {}
    }

    /// Whether all windows have expired.
    pub(super) fn is_over(&mut self, windows: &Windows, now: Instant) -> bool {
        self.forget(windows, now);
        self.samples.is_empty()
    }

    /// The total usage in all unexpired windows.
    pub(super) fn total(&mut self, windows: &Windows, now: Instant) -> f64 {
        self.forget(windows, now);
        self.samples.iter().map(|(_, used)| used).sum()
    }

    /// The period over which the rate is measured, in seconds. If usage began recently, the period
    /// is padded with empty windows, so that an initial burst is averaged over the full period.
    fn elapsed(&self, windows: &Windows, now: Instant) -> f64 {
        let length = windows.length.as_secs_f64();
        let since = self.samples.front().map_or(Duration::ZERO, |(begun, _)| now.since(*begun));
        let (elapsed, least) = (since.as_secs_f64(), f64::from(windows.count - 1));
        let missing = (least - (elapsed / length).floor()).max(0.0);
        (elapsed + missing * length).max(length)
    }

    /// How long usage must pause for the rate to fall to `limit`.
    pub(super) fn time_until_within(
        &mut self,
        limit: f64,
        windows: &Windows,
        now: Instant,
    ) -> Duration {
        let limit = limit.max(LIMIT_MIN);
        let total = self.total(windows, now);
        let elapsed = self.elapsed(windows, now);
        let over = total / elapsed - limit;
        // Do not throttle for floating-point rounding errors.
        if over <= limit * 1e-9 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(over / limit * elapsed).unwrap_or(Duration::MAX)
    }
}
