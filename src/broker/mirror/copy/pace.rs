//! The rates and the memory that a copier may use.

use core::time::Duration;

use crate::types::Instant;

/// An unused rate is saved for this long, which covers a round trip to the source.
const CREDIT: Duration = Duration::from_millis(500);
/// The bytes a second of a broker's backlog beside producers.
const PACE_MIN: u64 = 2 << 20;
const PACE_FIRST: u64 = 8 << 20;
const PACE_MAX: u64 = 32 << 20;
const PACE_STEP: u64 = 512 << 10;
const PACE_PERIOD: Duration = Duration::from_millis(250);
/// A commit is slow if it takes this much more than twice the fastest one.
const SLOW_MARGIN: Duration = Duration::from_millis(20);
/// The bytes a second of a broker's backlog while a latency objective burns.
const YIELDING: u64 = 4 << 20;

/// A token bucket that may be overdrawn, since the size of a response is not known before.
#[derive(Clone, Copy, Debug)]
pub struct ByteDebt {
    bytes: f64,
    at: Instant,
}

impl ByteDebt {
    pub fn new(now: Instant) -> Self {
        Self { bytes: 0.0, at: now }
    }

    pub fn charge(&mut self, now: Instant, rate: u64, bytes: u64) {
        let left = self.bytes - now.since(self.at).as_secs_f64() * rate as f64;
        self.bytes = left.max(-CREDIT.as_secs_f64() * rate as f64) + bytes as f64;
        self.at = self.at.max(now);
    }

    /// When the debt has fallen to `overdraft`'s worth of the rate.
    pub(super) fn paid_at(&self, rate: u64, overdraft: Duration) -> Instant {
        let seconds = self.bytes / rate.max(1) as f64 - overdraft.as_secs_f64();
        match seconds > 0.0 {
            true => self.at.after(Duration::from_micros((seconds * 1e6) as u64)),
            false => Instant::new(0),
        }
    }
}

/// Finds the rate of a backlog that the disks and the followers carry without delay. Producers wait
/// for the same commits as its slices, so a slow one halves the rate, and a calm period raises it.
#[derive(Debug)]
pub(super) struct BacklogPace {
    rate: u64,
    fastest: Option<Duration>,
    changed_at: Instant,
    halved_at: Instant,
}

impl Default for BacklogPace {
    fn default() -> Self {
        let never = Instant::new(0);
        Self { rate: PACE_FIRST, fastest: None, changed_at: never, halved_at: never }
    }
}

impl BacklogPace {
    /// Notes a slice that is not committed yet. The slices of one stall count once.
    pub(super) fn pending(&mut self, now: Instant, appended_at: Instant) {
        if self.fastest.is_some_and(|it| now.since(appended_at) > it * 2 + SLOW_MARGIN) {
            if appended_at > self.halved_at {
                self.rate = PACE_MIN.max(self.rate / 2);
            }
            (self.changed_at, self.halved_at) = (now, now);
        }
    }

    pub(super) fn committed(&mut self, now: Instant, appended_at: Instant) {
        self.pending(now, appended_at);
        let wait = now.since(appended_at);
        self.fastest = Some(self.fastest.map_or(wait, |it| it.min(wait)));
        if now.since(self.changed_at) >= PACE_PERIOD {
            (self.rate, self.changed_at) = (PACE_MAX.min(self.rate + PACE_STEP), now);
        }
    }
}

/// A copier's part of its broker's resources.
#[derive(Clone, Copy, Debug)]
pub struct CopyShare {
    /// For responses in flight and held.
    pub memory_bytes: usize,
    /// Limit on the bytes above high watermarks, so that followers find them in memory.
    pub uncommitted_bytes: usize,
    /// The number of shards that divide the broker's rates; at least 1.
    pub shards: u64,
    pub has_producers: bool,
    pub is_yielding: bool,
}

impl CopyShare {
    /// The rate at which this shard appends a backlog, if it has to give way to clients.
    pub(super) fn backlog_rate(&self, chosen: Option<u64>, pace: &BacklogPace) -> Option<u64> {
        let rate = match (self.is_yielding, self.has_producers) {
            (true, _) => YIELDING.min(pace.rate),
            (false, true) => chosen.unwrap_or(0).max(pace.rate),
            (false, false) => return None,
        };
        Some((rate / self.shards).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate after a minute of commits, whose milliseconds depend on the rate.
    fn settled(wait: impl Fn(u64) -> u64) -> u64 {
        let mut pace = BacklogPace::default();
        for appended_at in
            (1..=600).map(|it| Instant::new(0).after(Duration::from_millis(100 * it)))
        {
            let now = appended_at.after(Duration::from_millis(wait(pace.rate)));
            pace.committed(now, appended_at);
        }
        pace.rate
    }

    #[test]
    fn a_backlog_slows_down_for_a_saturated_disk_but_not_for_distant_followers() {
        assert_eq!([settled(|_| 1), settled(|_| 60)], [PACE_MAX; 2]);
        let limited = settled(|rate| if rate >= 12 << 20 { 60 } else { 1 });
        assert!((6 << 20..=12 << 20).contains(&limited), "{limited}");
    }
}
