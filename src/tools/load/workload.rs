//! The workload of a run, as configured by the user.

use core::time::Duration;

use super::arrivals::{Pace, Rate};
use super::consumer::ConsumerRules;
use super::generator::Rules;
use super::keys::Keys;
use super::observed::{PhaseBounds, Window};
use super::partitions::PartitionChoice;
use super::producer::ProducerRules;
use super::report::Asked;
use super::share_session::ShareFetchLimits;
use super::stream::RecordStream;
use super::template::RecordShape;
use super::transaction_protocol::ProducerProtocol;
use crate::prng::Prng;
use crate::types::Instant;

/// The parameters of a run's producers and consumers.
#[derive(Clone, PartialEq, Debug)]
pub struct Workload {
    /// The combined rate of all producers.
    pub pace: Pace,
    /// Record contents and batch size.
    pub records: RecordShape,
    pub keys: Keys,
    /// Number of producers, spread over the topics.
    pub producers: usize,
    /// The request's `acks` field: 0, 1, or -1 for all.
    pub acks: i16,
    /// Enables idempotence, so that brokers store a retried batch only once.
    pub idempotent: bool,
    /// If set, producers use transactions and consumers use `read_committed`.
    pub transactions: Option<TransactionShape>,
    /// Time that a record waits for its batch to fill (`linger.ms`).
    pub linger: Duration,
    /// Maximum number of requests in flight from one producer to one broker.
    pub in_flight_max: usize,
    /// Time after which an undelivered record is abandoned.
    pub delivery_timeout: Duration,
    /// Number of consumer groups. Each group consumes every record.
    pub groups: usize,
    /// Number of consumers per group, spread over the topics.
    pub consumers: usize,
    pub fetch: FetchShape,
    /// If set, the groups are share groups, and a fetch asks for this many records.
    pub share_records: Option<i32>,
    /// If set, consumers start at the oldest records instead of at the end. Without producers they
    /// reread those records in a loop.
    pub from_beginning: bool,
    /// Consumers start once their lag, summed over all groups, reaches this many bytes.
    pub backlog_bytes: u64,
    /// Time to run before the measurement starts.
    pub warm_up: Duration,
    /// Length of the measurement.
    pub duration: Duration,
    pub partitions: PartitionChoice,
    /// If set, this many records on average are due together, for one partition.
    pub batch_records: Option<f64>,
    /// The phases of a scenario, which fill `duration`. Their rates replace that of `pace`.
    pub phases: Vec<LoadPhase>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct LoadPhase {
    pub name: String,
    pub seconds: u64,
    pub rate: Rate,
    pub pauses_consumers: bool,
}

impl Workload {
    /// The consumers of a scenario join groups, and its timeline is bounded.
    pub fn is_scenario(&self) -> bool {
        !self.phases.is_empty()
    }

    /// Returns true if the consumers leave a backlog on purpose.
    pub fn builds_backlog(&self) -> bool {
        self.backlog_bytes > 0 || self.phases.iter().any(|it| it.pauses_consumers)
    }

    /// Returns each phase with its start, counted from the end of the warm-up.
    pub fn timed_phases(&self) -> impl Iterator<Item = (Duration, &LoadPhase)> {
        self.phases.iter().scan(0, |end, phase| {
            *end += phase.seconds;
            Some((Duration::from_secs(*end - phase.seconds), phase))
        })
    }

    /// Returns each rate with its start, counted from the start of the warm-up. Returns `None` for
    /// a load at full speed.
    pub fn steps(&self) -> Option<Vec<(Duration, Rate)>> {
        let Pace::Rate(rate) = self.pace else { return None };
        let first =
            self.phases.first().map_or(rate, |it| Rate::constant(it.rate.from, rate.spacing));
        let phases = self.timed_phases().map(|(at, phase)| (self.warm_up + at, phase.rate));
        Some([(Duration::ZERO, first)].into_iter().chain(phases).collect())
    }

    /// Describes the load between two times, counted from the end of the warm-up.
    pub fn asked(&self, from: Duration, until: Duration) -> Asked {
        let records = self.steps().filter(|_| self.producers > 0).map(|steps| {
            let ends = steps.iter().skip(1).map(|it| it.0).chain([Duration::MAX]);
            let of_step = |((start, rate), end): (&(Duration, Rate), Duration)| {
                let by = |at: Duration| {
                    rate.records_within((self.warm_up + at).clamp(*start, end) - *start)
                };
                by(until) - by(from)
            };
            steps.iter().zip(ends).map(of_step).sum()
        });
        let together = self.batch_records.unwrap_or(1.0);
        Asked {
            records: records.or((self.producers == 0).then_some(0.0)),
            record_bytes: self.records.record_bytes(),
            produces: self.producers > 0,
            consumes: self.groups > 0,
            is_idempotent: self.idempotent,
            has_no_acks: self.acks == 0,
            is_derived: false,
            linger_ms: self.linger.as_secs_f64() * 1e3,
            deliveries_per_transaction: self.transactions.map_or(0, |it| it.records * self.groups)
                as u64,
            idle_below: if self.is_scenario() { 10.0 * together } else { 0.0 },
        }
    }

    /// Returns true if consumers start again when they reach the end.
    pub fn repeats(&self) -> bool {
        self.producers == 0 && self.from_beginning
    }
}

/// The transaction settings of the producers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionShape {
    /// Records in each transaction, at least one.
    pub records: usize,
    pub protocol: ProducerProtocol,
}

/// The consumers' fetch settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchShape {
    /// `fetch.max.wait.ms`
    pub wait: Duration,
    /// `fetch.min.bytes`
    pub bytes_min: i32,
    /// `fetch.max.bytes`
    pub bytes_max: i32,
    /// `max.partition.fetch.bytes`
    pub partition_bytes_max: i32,
}

impl Default for FetchShape {
    fn default() -> Self {
        Self {
            wait: Duration::from_millis(500),
            bytes_min: 1,
            bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
        }
    }
}

impl Rules {
    /// Builds the batch templates and the other state that a workload's generators share.
    /// [`Rules::starting_at`] must follow: the start is set only after this slow step.
    pub fn new(workload: &Workload, seed: u64) -> Self {
        let mut stream = RecordStream::new(&workload.records, &mut Prng::new(seed));
        for template in &mut stream.templates {
            template.is_transactional = workload.transactions.is_some();
        }
        let (record_bytes, window) = (stream.record_bytes(), Window::default());
        let paused = workload.phases.iter().enumerate().filter(|(_, it)| it.pauses_consumers);
        let fetch = workload.fetch;
        Self {
            producers: ProducerRules {
                stream,
                partitions: workload.partitions.clone(),
                keeps_together: workload.batch_records.is_some(),
                linger: workload.linger,
                acks: workload.acks,
                delivery_timeout: workload.delivery_timeout,
                window,
            },
            consumers: ConsumerRules {
                fetch,
                record_bytes,
                start: window.from,
                read_committed: workload.transactions.is_some(),
                again: workload.repeats(),
                window,
            },
            share_limits: workload.share_records.map(|records_max| ShareFetchLimits {
                wait: fetch.wait,
                records_max,
                is_exact: false,
            }),
            keys: workload.keys,
            transactions: workload.transactions,
            in_flight_max: workload.in_flight_max.max(1),
            phases: PhaseBounds::default(),
            paused_phases: paused.map(|(at, _)| at).collect(),
        }
    }

    /// Sets the start of the warm-up.
    #[must_use]
    pub fn starting_at(mut self, workload: &Workload, start: Instant) -> Self {
        let from = start.after(workload.warm_up);
        let window = Window { from, until: from.after(workload.duration) };
        (self.producers.window, self.consumers.window, self.consumers.start) =
            (window, window, start);
        self.phases =
            PhaseBounds(workload.timed_phases().skip(1).map(|it| from.after(it.0)).collect());
        self
    }

    pub fn window(&self) -> Window {
        self.producers.window
    }

    /// Returns the average size of a record's key and value.
    pub fn record_bytes(&self) -> f64 {
        self.consumers.record_bytes
    }
}
