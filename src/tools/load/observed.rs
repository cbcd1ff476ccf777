//! What happened during a part of a run: how much, how long it took, what went wrong.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::protocol::ErrorCode;
use crate::types::Instant;

/// Latencies in nanoseconds, to three digits, from a microsecond to an hour.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        let bounds = Histogram::new_with_bounds(1_000, 3_600_000_000_000, 3);
        Self(bounds.expect("the bounds are valid"))
    }
}

impl Latencies {
    /// Counts the same latency several times.
    pub fn record(&mut self, latency: Duration, count: u64) {
        self.0.saturating_record_n(latency.as_nanos() as u64, count);
    }

    /// Adds those of another histogram.
    pub fn add(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    /// The histogram itself.
    pub fn histogram(&self) -> &Histogram<u64> {
        &self.0
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// The latency that this share, from 0 to 1, does not exceed.
    pub fn quantile(&self, share: f64) -> Duration {
        Duration::from_nanos(self.0.value_at_quantile(share))
    }

    /// The largest.
    pub fn max(&self) -> Duration {
        Duration::from_nanos(self.0.max())
    }
}

/// A number of records with their bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Amount {
    pub records: u64,
    /// Bytes of keys and values, before compression.
    pub bytes: u64,
}

impl core::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

/// Something that went wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A broker answered with this code.
    Refused(i16),
    /// A connection could not be made.
    Unreachable,
    /// A connection ended with requests under way.
    Disconnected,
    /// A request was not answered in time.
    Unanswered,
    /// Bytes came that are no answer to a request.
    Malformed,
    /// Records were given up.
    GivenUp,
    /// A transaction could not be committed.
    Aborted,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(code) => match ErrorCode::from_code(*code) {
                Some(code) => write!(f, "{code}"),
                None => write!(f, "error {code}"),
            },
            Self::Unreachable => f.write_str("broker not reachable"),
            Self::Disconnected => f.write_str("connection lost"),
            Self::Unanswered => f.write_str("no answer in time"),
            Self::Malformed => f.write_str("not an answer of a broker"),
            Self::GivenUp => f.write_str("records given up"),
            Self::Aborted => f.write_str("transaction aborted"),
        }
    }
}

/// What was observed.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Records that were acknowledged, or with `acks=0` sent.
    pub acknowledged: Amount,
    /// The requests that carried them.
    pub requests: u64,
    /// Records that consumers received.
    pub consumed: Amount,
    /// From when a record should have been sent until it was acknowledged.
    pub ack: Latencies,
    /// From when a record should have been sent until a consumer had it.
    pub end_to_end: Latencies,
    /// How much later than they should have been records were taken up here.
    pub schedule_lag: Latencies,
    /// Transactions that were committed within the window.
    pub transactions: u64,
    /// From a transaction's last record until its commit was acknowledged.
    pub commit: Latencies,
    /// The part of that from the first EndTxn request on.
    pub end_request: Latencies,
    /// How often each thing went wrong.
    pub faults: BTreeMap<Fault, u64>,
    /// How long brokers told clients to wait for their quotas, all clients together.
    pub throttled: Duration,
}

impl Observed {
    /// Counts something that went wrong.
    pub fn fault(&mut self, fault: Fault) {
        self.faults_of(fault, 1);
    }

    fn faults_of(&mut self, fault: Fault, count: u64) {
        *self.faults.entry(fault).or_default() += count;
    }

    /// Counts records that nobody acknowledged while somebody waited for it.
    pub(super) fn give_up(&mut self, due: &[Instant], now: Instant, window: Window) {
        self.faults_of(Fault::GivenUp, due.len() as u64);
        self.waited(due, now, window);
    }

    /// Counts how long records waited for their acknowledgement.
    pub(super) fn waited(&mut self, due: &[Instant], now: Instant, window: Window) {
        for alike in due.chunk_by(|one, other| one == other) {
            if window.contains(alike[0]) {
                self.ack.record(now.since(alike[0]), alike.len() as u64);
            }
        }
    }

    /// Adds what somebody else observed.
    pub fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.requests += other.requests;
        self.consumed += other.consumed;
        self.ack.add(&other.ack);
        self.end_to_end.add(&other.end_to_end);
        self.schedule_lag.add(&other.schedule_lag);
        self.transactions += other.transactions;
        self.commit.add(&other.commit);
        self.end_request.add(&other.end_request);
        for (fault, count) in &other.faults {
            self.faults_of(*fault, *count);
        }
        self.throttled += other.throttled;
    }
}

/// The time whose records count: those due before are the warm-up, those due behind it nobody's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// The first instant.
    pub from: Instant,
    /// The first instant behind it.
    pub until: Instant,
}

impl Window {
    /// Whether a record that was due then counts.
    pub fn contains(&self, due: Instant) -> bool {
        self.from <= due && due < self.until
    }
}
