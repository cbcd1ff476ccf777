//! Detects that the first write-ahead log is the store's bottleneck. Partitions on disks without a
//! lane then bypass that log even with smaller batches, to relieve it.

use core::time::Duration;

use crate::types::Instant;

/// A commit that takes at least this long counts as slow. With faster commits, logging a batch
/// beats a separate sync for each partition, however fast the other disks are.
const SLOW_COMMIT: Duration = Duration::from_millis(4);
/// The value of `LogSaturation::level` from which the write-ahead log counts as saturated. A single
/// stall must last twice this long to reach it.
const SATURATED: Duration = Duration::from_millis(200);
/// The segment sync of a small group of appends counts as late if this many slow commits ended
/// while it ran: the write-ahead log would have been faster.
const LATE_COMMITS: u64 = 4;
/// Bypassing with small batches pauses when this many more segment syncs were late than in time.
/// The other disks are then slower at small syncs than the write-ahead log is at taking the same
/// bytes.
const LATE_GROUPS_MAX: u32 = 32;
const PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct LogSaturation {
    /// The saturation level, a leaky bucket. It rises while slow commits under load take more than
    /// half of the time.
    level: Duration,
    last_commit: Instant,
    slow_commits: u64,
    late_groups: u32,
    paused_until: Instant,
}

impl LogSaturation {
    /// Updates the saturation level for a commit that `took` this long. A slow commit raises the
    /// level only if many bytes are pending (`is_loaded`). Otherwise a lightly loaded disk with
    /// high latency would count as saturated.
    pub(super) fn committed(&mut self, took: Duration, is_loaded: bool, now: Instant) {
        let elapsed = now.since(std::mem::replace(&mut self.last_commit, now));
        self.slow_commits += u64::from(took >= SLOW_COMMIT);
        if took >= SLOW_COMMIT && is_loaded && now >= self.paused_until {
            self.level += took;
        }
        self.level = self.level.saturating_sub(elapsed / 2).min(2 * SATURATED);
    }

    pub(super) fn slow_commits(&self) -> u64 {
        self.slow_commits
    }

    /// Notes that a small group of appends is synced in its segment. `slow_commits` is the count of
    /// slow commits from when that sync began.
    pub(super) fn small_group_synced(&mut self, slow_commits: u64) {
        self.late_groups = match self.slow_commits - slow_commits >= LATE_COMMITS {
            true => self.late_groups + 1,
            false => self.late_groups.saturating_sub(1),
        };
        if self.late_groups >= LATE_GROUPS_MAX {
            (self.level, self.late_groups) = (Duration::ZERO, 0);
            self.paused_until = self.last_commit.after(PAUSE);
        }
    }

    #[inline]
    pub(super) fn wants_relief(&self) -> bool {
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
            log.committed(Duration::from_millis(took_ms), true, now);
        }
        log.wants_relief()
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

    #[test]
    fn relief_pauses_while_the_other_disks_are_slower_than_the_log() {
        for (commits_per_group, goes_on) in [(2, true), (6, false)] {
            let mut log = LogSaturation::default();
            assert!(run(&mut log, 100, 10, 10));
            for _ in 0..40 {
                let begun = log.slow_commits();
                run(&mut log, commits_per_group, 10, 10);
                log.small_group_synced(begun);
            }
            assert_eq!(run(&mut log, 1000, 10, 10), goes_on);
            assert!(run(&mut log, 6000, 10, 10), "it is tried again");
        }
    }
}
