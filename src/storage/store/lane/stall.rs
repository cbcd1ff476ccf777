//! Tells a hung disk from a slow one. Appends wait for a slow disk. They cannot wait for a hung one,
//! because waiting batches occupy memory that the requests for all disks share.
//!
//! Time is counted in periodic checks, so a pause of the whole process does not look like a stall.

use core::time::Duration;

use crate::trace::Event;
use crate::types::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A disk is stalled after this many checks without a completed request.
const SILENT_CHECKS_MIN: u32 = 8;
/// The limit for a disk that has recently shown long latencies.
const SILENT_CHECKS_MAX: u32 = 40;
/// A disk may be silent for this many times its longest recent silence.
const LATENCY_FACTOR: u32 = 4;
/// Checks after which a silence is no longer recent.
const RECENT_CHECKS: u32 = 240;

/// Watches one kind of work for a lack of progress.
#[derive(Debug, Default)]
pub(crate) struct StallWatch {
    /// Consecutive checks that found pending work, since the last progress.
    silent_checks: u32,
    /// The longest recent silence that has ended, and the checks until it is forgotten.
    latency: (u32, u32),
    /// Set once an append was refused in this stall. Later ones then need not look for room.
    is_refusing: bool,
    is_reported: bool,
    /// Set if long silences earn no more time.
    has_fixed_limit: bool,
}

impl StallWatch {
    pub(crate) fn is_stalled(&self) -> bool {
        let limit = (self.latency.0 * LATENCY_FACTOR).clamp(SILENT_CHECKS_MIN, SILENT_CHECKS_MAX);
        self.silent_checks > limit
    }

    #[inline]
    pub(super) fn is_refusing(&self) -> bool {
        self.is_refusing
    }

    /// Whether an append without room is refused.
    pub(super) fn refuses(&mut self) -> bool {
        self.is_refusing = self.is_stalled();
        self.is_refusing
    }

    pub(crate) fn progressed(&mut self) {
        if !self.has_fixed_limit
            && (self.latency.0..=SILENT_CHECKS_MAX).contains(&self.silent_checks)
        {
            self.latency = (self.silent_checks, RECENT_CHECKS);
        }
        (self.silent_checks, self.is_refusing) = (0, false);
    }

    /// Runs a check. Returns whether the work is stalled, if that has changed.
    pub(crate) fn check(&mut self, is_pending: bool) -> Option<bool> {
        match is_pending {
            true => self.silent_checks = self.silent_checks.saturating_add(1),
            false => self.progressed(),
        }
        self.latency = self.latency.1.checked_sub(1).map_or((0, 0), |left| (self.latency.0, left));
        let is_stalled = self.is_stalled();
        (std::mem::replace(&mut self.is_reported, is_stalled) != is_stalled).then_some(is_stalled)
    }
}

/// The schedule of a shard's checks.
#[derive(Debug)]
pub(crate) struct StallChecks {
    pub(crate) interval: Duration,
    pub(crate) next: Instant,
    /// Watches the end of a move, which needs both disks and the journal.
    pub(crate) pause: StallWatch,
}

impl Default for StallChecks {
    fn default() -> Self {
        // All moves from a slow disk are slow, and each would hold back its batches for longer.
        let pause = StallWatch { has_fixed_limit: true, ..StallWatch::default() };
        Self { interval: CHECK_INTERVAL, next: Instant::new(0), pause }
    }
}

pub(super) fn stall_event(directory: &str, is_stalled: bool) -> Event {
    match is_stalled {
        true => Event::ClusterProblem(format!(
            "the log directory {directory} has stalled: its disk completes no writes. Produce \
             requests for its partitions wait or are refused until it responds: check the disk"
        )),
        false => Event::Cluster(format!("the stalled log directory {directory} responds again")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks_until_stalled(watch: &mut StallWatch) -> usize {
        (0..1000).position(|_| watch.check(true) == Some(true)).unwrap()
    }

    #[test]
    fn a_disk_gets_more_time_only_after_recent_long_latencies() {
        for (silent, idle, expected) in
            [(1, 1, 8), (5, 1, 20), (30, 1, 40), (5, 300, 8), (99, 1, 8)]
        {
            let mut watch = StallWatch::default();
            (0..silent).for_each(|_| _ = watch.check(true));
            watch.progressed();
            (0..idle).for_each(|_| _ = watch.check(false));
            assert_eq!(checks_until_stalled(&mut watch), expected, "{silent}, {idle}");
        }
    }
}
