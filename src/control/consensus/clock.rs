//! The time of the current input, and the time at which the quorum needs its next tick.

use core::time::Duration;

use crate::types::{Instant, Now, Timestamp};

/// Interval between log messages about a persistent problem.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct QuorumClock {
    now: Now,
    pub(super) wake_at: Option<Instant>,
    pub(super) report_at: Instant,
}

impl QuorumClock {
    pub(super) fn new(now: Now) -> Self {
        Self { now, wake_at: None, report_at: now.instant.after(Duration::from_secs(1)) }
    }

    pub(super) fn now(&self) -> Instant {
        self.now.instant
    }

    pub(super) fn timestamp(&self) -> Timestamp {
        self.now.timestamp
    }

    pub(super) fn begin_input(&mut self, now: Now) {
        self.now = now;
        self.changed();
    }

    pub(super) fn begin_tick(&mut self, now: Now) {
        (self.now, self.wake_at) = (now, None);
    }

    pub(super) fn wake(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Makes the current or next tick re-evaluate the state.
    pub(super) fn changed(&mut self) {
        self.wake(self.now.instant);
    }

    /// Whether `at` has been reached. If not, schedules a wake-up for that time.
    pub(super) fn is_due(&mut self, at: Instant) -> bool {
        if self.now.instant < at {
            self.wake(at);
        }
        self.now.instant >= at
    }

    /// Schedules a wake-up after `duration`, and returns its time. The delay is at least 1 ms,
    /// because `tick` loops for as long as a wake-up is due.
    pub(super) fn after(&mut self, duration: Duration) -> Instant {
        let at = self.now.instant.after(duration.max(Duration::from_millis(1)));
        self.wake(at);
        at
    }

    pub(super) fn is_report_due(&mut self) -> bool {
        let is_due = self.is_due(self.report_at);
        if is_due {
            self.report_at = self.after(REPORT_INTERVAL);
        }
        is_due
    }
}
