//! The workload of a run, as configured by the user.

use core::time::Duration;

use super::arrivals::Pace;
use super::consumer::ConsumerRules;
use super::generator::Rules;
use super::keys::Keys;
use super::observed::Window;
use super::producer::ProducerRules;
use super::share_session::ShareFetchLimits;
use super::template::{RecordShape, Template};
use super::transaction_protocol::ProducerProtocol;
use crate::prng::Prng;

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
}

impl Workload {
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
    pub fn new(workload: &Workload, window: Window, seed: u64) -> Self {
        let mut templates = Template::pool(&workload.records, &mut Prng::new(seed));
        for template in &mut templates {
            template.is_transactional = workload.transactions.is_some();
        }
        let records: usize = templates.iter().map(Template::len).sum();
        let bytes: u64 = templates.iter().map(|it| it.payload_bytes(it.len())).sum();
        let fetch = workload.fetch;
        Self {
            producers: ProducerRules {
                templates,
                linger: workload.linger,
                acks: workload.acks,
                delivery_timeout: workload.delivery_timeout,
                window,
            },
            consumers: ConsumerRules {
                fetch,
                record_bytes: bytes as f64 / records as f64,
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
        }
    }

    /// Returns the average size of a record's key and value.
    pub fn record_bytes(&self) -> f64 {
        self.consumers.record_bytes
    }
}
