//! The measurements of a run: throughput, latencies and errors.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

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
        // A scenario has several histograms for each phase of each load, so they grow on demand.
        let mut histogram =
            Histogram::new_with_bounds(1_000, 2_000, 3).expect("the bounds are valid");
        histogram.auto(true);
        Self(histogram)
    }
}

impl Latencies {
    /// Records `count` samples of the same latency.
    pub fn record(&mut self, latency: Duration, count: u64) {
        self.record_nanos(latency.as_nanos() as u64, count);
    }

    /// Like [`Latencies::record`], without the divisions of a `Duration`. It runs for each record.
    #[inline]
    pub(super) fn record_wait(&mut self, from: Instant, until: Instant, count: u64) {
        self.record_nanos(until.get().saturating_sub(from.get()), count);
    }

    #[inline]
    fn record_nanos(&mut self, nanos: u64, count: u64) {
        self.0.record_n(nanos.min(3_600_000_000_000), count).expect("the histogram grows");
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
    /// Number of acknowledged batches.
    pub batches: u64,
    /// The consumed records that were written since the run began.
    pub consumed_new: u64,
    /// Records that a group received once more, after a rebalance.
    pub read_again: u64,
    pub longest_ack: LongestWait,
    pub longest_end_to_end: LongestWait,
    /// The latencies above are those of records that were due in one phase. This has the latencies
    /// of the other records, by their phase.
    pub of_other_phases: BTreeMap<usize, Observed>,
    pub(super) phases: Option<(PhaseBounds, Window)>,
}

/// The length of the longest wait, and its end.
pub(super) type LongestWait = (Duration, Instant);

/// The start of each phase but the first. The warm-up counts to the first phase.
#[derive(Clone, Debug, Default)]
pub struct PhaseBounds(pub(super) Arc<[Instant]>);

impl PhaseBounds {
    pub fn phase_at(&self, at: Instant) -> usize {
        self.0.partition_point(|start| *start <= at)
    }
}

impl Observed {
    /// Makes the phase at `at` the one to which this interval's own latencies belong.
    pub(super) fn enter_phase(&mut self, bounds: &PhaseBounds, at: Instant) {
        let (earlier, later) = bounds.0.split_at(bounds.phase_at(at));
        let from = earlier.last().copied().unwrap_or_default();
        let until = later.first().copied().unwrap_or(Instant::new(u64::MAX));
        self.phases = (!bounds.0.is_empty()).then(|| (bounds.clone(), Window { from, until }));
    }

    /// Returns the measurements that take the latencies of a record that was due at `due`.
    #[inline]
    pub(super) fn of_phase(&mut self, due: Instant) -> &mut Self {
        match &self.phases {
            Some((bounds, own)) if !own.contains(due) => self.of_other_phase(bounds.phase_at(due)),
            _ => self,
        }
    }

    #[cold]
    fn of_other_phase(&mut self, phase: usize) -> &mut Self {
        self.of_other_phases.entry(phase).or_default()
    }

    /// Counts one error.
    pub fn fault(&mut self, fault: Fault) {
        if let Fault::Refused(code) = fault
            && DENIALS.iter().any(|denial| denial.code() == code)
        {
            self.denial = Some(code);
        }
        self.faults_of(fault, 1);
    }

    pub(super) fn faults_of(&mut self, fault: Fault, count: u64) {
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
        if let Some(first) = due.first() {
            self.longest_ack = self.longest_ack.max((now.since(*first), now));
        }
        for alike in due.chunk_by(|one, other| one == other) {
            if window.contains(alike[0]) {
                self.of_phase(alike[0]).ack.record_wait(alike[0], now, alike.len() as u64);
            }
        }
    }

    /// Merges other measurements into these, without those of their other phases.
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
        self.batches += other.batches;
        self.consumed_new += other.consumed_new;
        self.read_again += other.read_again;
        self.longest_ack = self.longest_ack.max(other.longest_ack);
        self.longest_end_to_end = self.longest_end_to_end.max(other.longest_end_to_end);
    }
}

/// The measurement period. Only records due within it count; earlier ones are the warm-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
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
