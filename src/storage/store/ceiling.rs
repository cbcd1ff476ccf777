//! Keeps a throttled disk below the rate of operations at which it stalls. Performs no I/O.
//!
//! Such a disk answers at once until its allowance is used up, so only a stall shows its limit. A
//! gap between rounds that shrinks whenever the disk is calm would stall it every few seconds.

use core::time::Duration;

use super::disk_work::exceeds;
use crate::types::Instant;

/// Two stalls have the same cause if their rates of operations differ by at most this. One
/// window's rate may be a tenth off either way.
const TOLERANCE_PERCENT: u64 = 20;
/// The share of the ceiling that rounds aim for. A wider margin costs more latency than the stalls:
/// longer rounds also sync more partitions, so the rate falls much slower than the gap grows.
const TARGET_PERCENT: u64 = 96;
/// Each long wait near the target lowers it by this much, since both stalls may have overrated the disk.
const CORRECTION_PERCENT: u64 = 3;
/// The share of the ceiling below which no correction goes. Accidents would otherwise add up.
const TARGET_PERCENT_MIN: u64 = 86;
/// How long a ceiling applies. Only exceeding it can show that it has risen.
const TRUST: Duration = Duration::from_secs(80);
/// Stalls under a ceiling are accidents if they are at least this far apart.
const ACCIDENT_INTERVAL_MIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct OperationsCeiling {
    /// The end, the operations a second and the longest wait of the window in which a stall began.
    stalled_at: Instant,
    operations: u64,
    longest_wait: Duration,
    /// The operations a second to aim for. It takes two stalls, since one may be an accident.
    target: Option<u64>,
    target_min: u64,
    /// Until this time, another stall does not count as an accident.
    wary_until: Instant,
}

impl OperationsCeiling {
    /// Takes a window with a stall that followed a calm one. Returns whether it is an accident, such as
    /// a burst of a client: the gap was right before it, and a longer one would take seconds to shrink.
    pub(super) fn stalled(
        &mut self,
        now: Instant,
        operations: u64,
        longest_wait: Duration,
    ) -> bool {
        match self.target(now) {
            Some(_) if now >= self.wary_until => {
                self.wary_until = now.after(ACCIDENT_INTERVAL_MIN);
                self.correct(operations);
                return true;
            }
            Some(target) if operations > target => self.correct(operations),
            // The ceiling does not explain these stalls.
            Some(_) => *self = Self::default(),
            None => {
                // The higher rate may include operations that the disk had saved up.
                let (low, high) =
                    (operations.min(self.operations), operations.max(self.operations));
                let is_recent = now < self.stalled_at.after(2 * TRUST);
                let agrees = is_recent && !exceeds(high, low, TOLERANCE_PERCENT);
                let target = agrees.then(|| (low * TARGET_PERCENT / 100).max(1));
                let target_min = (low * TARGET_PERCENT_MIN / 100).max(1);
                *self = Self {
                    stalled_at: now,
                    operations,
                    longest_wait,
                    target,
                    target_min,
                    wary_until: now,
                };
            }
        }
        false
    }

    /// Takes the rate of a window with a long wait. A disk at its limit has such waits and never
    /// exceeds the limit, so the rate alone would not show that the target is too high.
    pub(super) fn correct(&mut self, operations: u64) {
        if let Some(target) = self.target.as_mut().filter(|it| !exceeds(**it, operations, 10)) {
            *target = (*target * (100 - CORRECTION_PERCENT) / 100).max(self.target_min);
        }
    }

    /// Takes a calm window, and returns the shortest gap that keeps the disk below its ceiling. That
    /// gap is never longer than the stall that it avoids.
    pub(super) fn calm(&mut self, now: Instant, operations: u64, gap: Duration) -> Duration {
        // The longest gap does not lower the rate enough, and the disk takes that rate anyway.
        self.target.take_if(|target| gap >= self.longest_wait && operations > *target);
        let Some(target) = self.target(now) else { return Duration::ZERO };
        // One window's burst of background writes must not stretch the gap by much.
        let percent = (operations * 100 / target).min(125) as u32;
        (gap * percent / 100).min(self.longest_wait)
    }

    fn target(&self, now: Instant) -> Option<u64> {
        self.target.filter(|_| now < self.stalled_at.after(TRUST))
    }
}
