//! What a run offers to a cluster, as its user says it.

use core::time::Duration;

use super::arrivals::Pace;
use super::consumer::ConsumerRules;
use super::generator::Rules;
use super::keys::Keys;
use super::observed::Window;
use super::producer::ProducerRules;
use super::template::{RecordShape, Template};
use super::transaction_protocol::ProducerProtocol;
use crate::prng::Prng;

/// How records are produced and consumed.
#[derive(Clone, PartialEq, Debug)]
pub struct Workload {
    /// How fast records come, all producers together.
    pub pace: Pace,
    /// What they look like, and how large batches are.
    pub records: RecordShape,
    pub keys: Keys,
    /// Producers, spread over the topics.
    pub producers: usize,
    /// As on the wire: 0, 1, or -1 for all.
    pub acks: i16,
    /// Whether brokers store each batch once, however often it is sent.
    pub idempotent: bool,
    /// With transactions, consumers read committed records only.
    pub transactions: Option<TransactionShape>,
    /// How long a record waits for others.
    pub linger: Duration,
    /// Requests that a producer has under way at each broker.
    pub in_flight_max: usize,
    /// Records are given up after so long without success.
    pub delivery_timeout: Duration,
    /// How often each record is consumed.
    pub groups: usize,
    /// Consumers of each group, spread over the topics.
    pub consumers: usize,
    pub fetch: FetchShape,
    /// Whether they begin with the oldest records instead of with new ones. Without producers they
    /// read those again and again.
    pub from_beginning: bool,
    /// Consumers begin when they are so many bytes behind, all groups together.
    pub backlog_bytes: u64,
    /// The time before anything counts.
    pub warm_up: Duration,
    /// The time that counts.
    pub duration: Duration,
}

/// How producers group records into transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionShape {
    /// Records in each transaction, at least one.
    pub records: usize,
    pub protocol: ProducerProtocol,
}

/// How consumers fetch, by Kafka's settings.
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
    /// Makes the records of a workload, and what else its generators share.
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
                wait: fetch.wait,
                bytes_min: fetch.bytes_min,
                bytes_max: fetch.bytes_max,
                partition_bytes_max: fetch.partition_bytes_max,
                record_bytes: bytes as f64 / records as f64,
                read_committed: workload.transactions.is_some(),
                again: workload.producers == 0 && workload.from_beginning,
                window,
            },
            keys: workload.keys,
            transactions: workload.transactions,
            in_flight_max: workload.in_flight_max.max(1),
        }
    }

    /// Bytes of the key and value of an average record.
    pub fn record_bytes(&self) -> f64 {
        self.consumers.record_bytes
    }
}
