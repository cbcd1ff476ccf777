//! Keeps a throttled disk below the rate of operations at which it stalls. Performs no I/O.
//!
//! Such a disk answers at once until its allowance is used up, so only a stall shows its limit. A
//! gap between rounds that shrinks whenever the disk is calm would stall it every few seconds.

use core::time::Duration;

use super::disk_work::exceeds;
use crate::types::Instant;

/// Two stalls have the same cause if their rates of operations differ by at most this.
const TOLERANCE_PERCENT: u64 = 10;
/// The share of the ceiling that rounds aim for. A wider margin costs more latency than the stalls:
/// longer rounds also sync more partitions, so the rate falls much slower than the gap grows.
const TARGET_PERCENT: u64 = 96;
/// How long a ceiling applies. Only exceeding it can show that it has risen.
const TRUST: Duration = Duration::from_secs(80);

#[derive(Debug, Default)]
pub(super) struct OperationsCeiling {
    /// The end, the operations a second and the longest wait of the window in which a stall began.
    stalled_at: Instant,
    operations: u64,
    longest_wait: Duration,
    /// The operations a second to aim for. It takes two stalls, since one may be an accident.
    target: Option<u64>,
}

impl OperationsCeiling {
    /// Takes a window with a stall that followed a calm one.
    pub(super) fn stalled(&mut self, now: Instant, operations: u64, longest_wait: Duration) {
        match self.target(now) {
            Some(target) if operations > target => {}
            // The ceiling does not explain this stall. Lowering it would let accidents add up.
            Some(_) => *self = Self::default(),
            None => {
                // The higher rate may include operations that the disk had saved up.
                let (low, high) =
                    (operations.min(self.operations), operations.max(self.operations));
                let is_recent = now < self.stalled_at.after(2 * TRUST);
                let agrees = is_recent && !exceeds(high, low, TOLERANCE_PERCENT);
                let target = agrees.then(|| (low * TARGET_PERCENT / 100).max(1));
                *self = Self { stalled_at: now, operations, longest_wait, target };
            }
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
