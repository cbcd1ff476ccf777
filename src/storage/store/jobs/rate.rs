//! The rate limits of background jobs. Each limit is the broker's, and is divided among the shards
//! that run that job at the moment.

use core::time::Duration;

use crate::types::Instant;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The number of shards that run each job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JobCounts {
    pub scrubs: u32,
    pub moves: u32,
    pub compactions: u32,
}

/// A shard's part of a rate, while `others` use it too.
pub(super) fn rate_beside(others: u32, bytes_per_second: u64) -> u64 {
    bytes_per_second.div_ceil(u64::from(others) + 1)
}

/// Paces a job by the total of its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct JobPace {
    since: Instant,
    /// The bytes that earlier rates have allowed.
    earlier_bytes: u64,
    bytes_per_second: u64,
}

impl JobPace {
    pub(super) fn new(now: Instant, bytes_per_second: u64) -> Self {
        Self { since: now, earlier_bytes: 0, bytes_per_second }
    }

    pub(super) fn has_rate(&self, bytes_per_second: u64) -> bool {
        self.bytes_per_second == bytes_per_second
    }

    /// Applies a rate from `now` on. Bytes that the job is ahead still count, or frequent changes
    /// would lift the limit.
    pub(super) fn set_rate(&mut self, bytes_per_second: u64, bytes: u64, now: Instant) {
        if !self.has_rate(bytes_per_second) {
            let wait = self.next_turn(bytes).since(now);
            let ahead = wait.as_nanos() * u128::from(self.bytes_per_second) / NANOS_PER_SECOND;
            let earlier_bytes = bytes - ahead.min(bytes.into()) as u64;
            *self = Self { since: now, earlier_bytes, bytes_per_second };
        }
    }

    /// The earliest time at which a job with a total of `bytes` may continue.
    pub(super) fn next_turn(&self, bytes: u64) -> Instant {
        let bytes = u128::from(bytes.saturating_sub(self.earlier_bytes));
        let nanos = bytes * NANOS_PER_SECOND / u128::from(self.bytes_per_second.max(1));
        self.since.after(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_rate_keeps_the_debt_and_drops_the_credit() {
        let second = |count: u64| Instant::new(count * 1_000_000_000);
        let mut pace = JobPace::new(second(0), 100);
        assert_eq!(pace.next_turn(1000), second(10));
        pace.set_rate(rate_beside(1, 100), 1000, second(4));
        assert_eq!(pace.next_turn(1000), second(16));
        pace.set_rate(100, 1000, second(60));
        assert_eq!(pace.next_turn(1100), second(61));
    }
}
