//! A token bucket for a lane's part of its disk's operations or bytes.

use core::num::NonZeroU64;
use core::time::Duration;

use crate::types::Instant;

/// An idle lane saves up the credit of this time. A small round waits no longer for more, or for
/// more batches that were acknowledged from memory.
pub(super) const SAVED_TIME: Duration = Duration::from_millis(24);
/// Debts beyond this time are forgiven, which bounds the wait of a commit. The disk itself then sets
/// the pace.
const DEBT_TIME_MAX: Duration = Duration::from_millis(50);

/// Work may begin whenever all earlier work is paid for, so a light load never waits.
#[derive(Debug, Default)]
pub(super) struct Credit {
    /// `None` makes everything free.
    pub(super) per_second: Option<NonZeroU64>,
    paid_until: Instant,
}

impl Credit {
    pub(super) fn time_for(&self, amount: u64) -> Duration {
        let nanos = self.per_second.map_or(0, |rate| amount.saturating_mul(1_000_000_000) / rate);
        Duration::from_nanos(nanos)
    }

    /// From when `amount` is available.
    #[inline]
    pub(super) fn due(&self, amount: u64) -> Instant {
        self.paid_until.after(self.time_for(amount))
    }

    #[inline]
    pub(super) fn is_paid(&self, now: Instant) -> bool {
        self.paid_until <= now
    }

    /// The credit that has come in the last `time` at most.
    pub(super) fn available(&self, now: Instant, time: Duration) -> u64 {
        let saved = now.since(self.paid_until.min(now)).min(time).as_micros() as u64;
        self.per_second.map_or(u64::MAX, |rate| saved.saturating_mul(rate.get()) / 1_000_000)
    }

    /// Spends `amount` of the credit of the last `time`, and runs into debt for the rest.
    #[inline]
    pub(super) fn spend(&mut self, amount: u64, now: Instant, time: Duration) {
        let oldest = Instant::new(now.get().saturating_sub(time.as_nanos() as u64));
        self.paid_until = self.paid_until.max(oldest);
        self.paid_until = self.due(amount).min(now.after(DEBT_TIME_MAX));
    }
}
