//! Detects that the disk of the write-ahead log limits the store, so that partitions on other disks
//! bypass the log with smaller batches.

use core::time::Duration;

use crate::types::Instant;

/// Commits from this duration on count as slow. A faster log is better than a sync for each partition, whatever
/// the other disks are.
const SLOW_COMMIT: Duration = Duration::from_millis(4);
/// The level at which the log counts as saturated. A single stall of less than twice this does not reach it.
const SATURATED: Duration = Duration::from_millis(200);

/// A leaky bucket. It rises while slow commits take more than half of the time.
#[derive(Debug, Default)]
pub(super) struct LogSaturation {
    level: Duration,
    last_commit: Instant,
}

impl LogSaturation {
    pub(super) fn committed(&mut self, took: Duration, now: Instant) {
        let elapsed = now.since(std::mem::replace(&mut self.last_commit, now));
        let slow = if took >= SLOW_COMMIT { took } else { Duration::ZERO };
        self.level = (self.level + slow).saturating_sub(elapsed / 2).min(2 * SATURATED);
    }

    #[inline]
    pub(super) fn is_saturated(&self) -> bool {
        self.level >= SATURATED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs commits of `took_ms` that begin every `every_ms`.
    fn run(log: &mut LogSaturation, count: u32, took_ms: u64, every_ms: u64) -> bool {
        for _ in 0..count {
            let now = log.last_commit.after(Duration::from_millis(every_ms));
            log.committed(Duration::from_millis(took_ms), now);
        }
        log.is_saturated()
    }

    #[test]
    fn only_a_log_that_stays_slow_and_busy_is_saturated() {
        let mut log = LogSaturation::default();
        assert!(!run(&mut log, 5000, 1, 1), "busy, but fast");
        assert!(!run(&mut log, 500, 10, 30), "slow, but mostly idle");
        assert!(!run(&mut log, 1, 300, 300), "one stall");
        assert!(run(&mut log, 500, 10, 10));
        assert!(!run(&mut log, 500, 1, 1), "it has recovered");
    }
}
