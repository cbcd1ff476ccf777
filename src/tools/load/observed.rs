//! The measurements of a run: throughput, latencies and errors.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::protocol::ErrorCode;
use crate::types::Instant;

const DENIALS: [ErrorCode; 4] = [
    ErrorCode::GroupAuthorizationFailed,
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::ClusterAuthorizationFailed,
    ErrorCode::TransactionalIdAuthorizationFailed,
];

/// A latency histogram in nanoseconds, with three significant digits from 1 us to one hour.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        let bounds = Histogram::new_with_bounds(1_000, 3_600_000_000_000, 3);
        Self(bounds.expect("the bounds are valid"))
    }
}

impl Latencies {
    /// Records `count` samples of the same latency.
    pub fn record(&mut self, latency: Duration, count: u64) {
        self.0.saturating_record_n(latency.as_nanos() as u64, count);
    }

    /// Merges another histogram into this one.
    pub fn add(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    pub fn histogram(&self) -> &Histogram<u64> {
        &self.0
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the latency at quantile `share`, from 0 to 1.
    pub fn quantile(&self, share: f64) -> Duration {
        Duration::from_nanos(self.0.value_at_quantile(share))
    }

    pub fn max(&self) -> Duration {
        Duration::from_nanos(self.0.max())
    }
}

/// A record count and the records' total size.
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

/// A kind of error counted during a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A broker responded with this error code.
    Refused(i16),
    /// A connection could not be established.
    Unreachable,
    /// An open connection was lost.
    Disconnected,
    /// A request timed out.
    Unanswered,
    /// A response could not be decoded or did not match its request.
    Malformed,
    /// A record was abandoned without an acknowledgement.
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

/// The measurements of one time interval.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Records that were acknowledged, or with `acks=0` sent.
    pub acknowledged: Amount,
    /// Number of completed Produce requests.
    pub requests: u64,
    /// Records that consumers received.
    pub consumed: Amount,
    /// Latency from a record's due time to its acknowledgement.
    pub ack: Latencies,
    /// Latency from a record's due time to its arrival at a consumer.
    pub end_to_end: Latencies,
    /// Delay from a record's due time until the generator created it.
    pub schedule_lag: Latencies,
    /// Transactions that were committed within the window.
    pub transactions: u64,
    /// Latency from a transaction's last record to the acknowledgement of its commit.
    pub commit: Latencies,
    /// Latency from a transaction's first EndTxn request to the acknowledgement of its commit.
    pub end_request: Latencies,
    /// Number of errors by kind.
    pub faults: BTreeMap<Fault, u64>,
    /// Quota throttle time that brokers imposed, summed over all clients.
    pub throttled: Duration,
    /// The error code of a denied request, until the generator has reported it.
    pub denial: Option<i16>,
}

impl Observed {
    /// Counts one error.
    pub fn fault(&mut self, fault: Fault) {
        if let Fault::Refused(code) = fault
            && DENIALS.iter().any(|denial| denial.code() == code)
        {
            self.denial = Some(code);
        }
        self.faults_of(fault, 1);
    }

    fn faults_of(&mut self, fault: Fault, count: u64) {
        *self.faults.entry(fault).or_default() += count;
    }

    /// Counts abandoned records as errors, and records their wait so far as acknowledgement
    /// latency.
    pub(super) fn give_up(&mut self, due: &[Instant], now: Instant, window: Window) {
        self.faults_of(Fault::GivenUp, due.len() as u64);
        self.waited(due, now, window);
    }

    /// Records the acknowledgement latencies of the records that were due within `window`.
    pub(super) fn waited(&mut self, due: &[Instant], now: Instant, window: Window) {
        for alike in due.chunk_by(|one, other| one == other) {
            if window.contains(alike[0]) {
                self.ack.record(now.since(alike[0]), alike.len() as u64);
            }
        }
    }

    /// Merges other measurements into these.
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

/// The measurement period. Only records due within it count; earlier ones are the warm-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// Inclusive start.
    pub from: Instant,
    /// Exclusive end.
    pub until: Instant,
}

impl Window {
    /// Returns true if a record with this due time is measured.
    pub fn contains(&self, due: Instant) -> bool {
        self.from <= due && due < self.until
    }
}
