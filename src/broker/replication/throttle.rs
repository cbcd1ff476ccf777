//! The replication throttle, which enforces `leader.replication.throttled.rate` and
//! `follower.replication.throttled.rate` (KIP-73).

use core::time::Duration;

use crate::types::Instant;

/// Unused rate accumulates as credit for up to this many seconds. A throttled replica transfers
/// data only once per fetch, and would otherwise lose the rate of the time in between.
const CREDIT_SECONDS: f64 = 1.0;
/// Limit on the debt that in-sync replicas can build up, in seconds' worth of the rate. Their
/// traffic counts against the rate but is never throttled. Kafka's quota window has the same
/// effect.
const DEBT_SECONDS: f64 = 10.0;

/// A token bucket for one shard's share of the broker's replication rate limit.
#[derive(Debug, Default)]
pub struct ReplicationThrottle {
    bytes_per_second: Option<f64>,
    /// Negative while more was transferred than the rate allows.
    credit_bytes: f64,
    counted_at: Instant,
}

impl ReplicationThrottle {
    pub fn set_rate(&mut self, now: Instant, bytes_per_second: Option<u64>) {
        self.refill(now);
        self.bytes_per_second = bytes_per_second.map(|rate| rate.max(1) as f64);
    }

    pub fn is_set(&self) -> bool {
        self.bytes_per_second.is_some()
    }

    fn refill(&mut self, now: Instant) {
        let seconds = now.since(std::mem::replace(&mut self.counted_at, now)).as_secs_f64();
        let credit = |rate: f64| (self.credit_bytes + seconds * rate).min(CREDIT_SECONDS * rate);
        self.credit_bytes = self.bytes_per_second.map_or(0.0, credit);
    }

    /// Counts bytes of a throttled replica.
    pub fn charge(&mut self, now: Instant, bytes: u64, is_in_sync: bool) {
        let Some(rate) = self.bytes_per_second else { return };
        self.refill(now);
        if !is_in_sync || self.credit_bytes > -DEBT_SECONDS * rate {
            self.credit_bytes -= bytes as f64;
        }
    }

    /// How long throttled replicas that are not in sync have to wait, in whole milliseconds.
    pub fn pause(&mut self, now: Instant) -> Option<Duration> {
        let rate = self.bytes_per_second?;
        self.refill(now);
        let millis = (-self.credit_bytes / rate * 1000.0).ceil();
        (millis > 0.0).then(|| Duration::from_millis(millis as u64))
    }
}
