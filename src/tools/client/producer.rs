//! A producer for one topic. With `acks=all` it is idempotent (KIP-98): a resent batch keeps its
//! sequence numbers, so the broker stores the batch once.
//!
//! At most one batch per partition is in flight. That alone keeps the records in order through any
//! failure. It costs little throughput, because batches are large.

use core::time::Duration;
use std::collections::BTreeMap;

use super::connection::Pending;
use super::transactor::Transactor;
use super::{ClientError, Cluster, Partitioner, Patience, TopicInfo, TransactionOptions};
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use crate::protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData,
};
use crate::protocol::{ApiKey, Array, ErrorCode, Records};
use crate::record::{
    Batch, BatchBuilder, BatchOptions, BuildError, Compression, Header, NewRecord,
    Producer as BatchProducer,
};
use crate::types::{ProducerEpoch, ProducerId, Timestamp, Uuid};

/// Total bytes buffered over all partitions at which the producer flushes.
const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// Upper limit on the Produce request's `timeout_ms`, the time that the leader waits for replicas.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for aborting the transaction after a failure.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(5);
/// Last version of Produce that identifies topics by name rather than by id.
const LAST_VERSION_WITH_NAMES: i16 = 12;

/// The `acks` setting, which determines when a broker acknowledges a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// No acknowledgement, so lost records go unnoticed.
    None,
    /// Acknowledged once the leader has the batch. A retry may store the batch twice.
    Leader,
    /// Acknowledged once all in-sync replicas have the batch.
    All,
}

impl Acks {
    /// Returns the value of the request's `acks` field.
    pub fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The settings of a [`Producer`].
#[derive(Clone, Copy, Debug)]
pub struct ProducerOptions {
    pub acks: Acks,
    pub compression: Compression,
    /// Time without a success after which the producer gives up.
    pub timeout: Duration,
    /// A batch is sent once it reaches this size before compression.
    pub batch_bytes: usize,
    /// If set, all records go to this partition regardless of their keys.
    pub partition: Option<i32>,
    /// Random seed for choosing the partitions of records without a key.
    pub seed: u64,
}

/// A record to be produced.
#[derive(Clone, Copy, Debug)]
pub struct OutgoingRecord<'a> {
    /// The key, `None` for null.
    pub key: Option<&'a [u8]>,
    /// The value, `None` for null.
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header<'a>],
    /// The record's create time.
    pub timestamp: Timestamp,
}

/// Counts of acknowledged records, or of sent records with [`Acks::None`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sent {
    pub records: u64,
    /// Total size of the records' keys and values.
    pub bytes: u64,
}

/// The producer's state for one partition.
#[derive(Debug)]
struct Lane {
    partition: i32,
    builder: Option<BatchBuilder>,
    payload_bytes: u64,
    next_sequence: i32,
}

/// An encoded batch that has not been acknowledged yet.
#[derive(Debug)]
struct Sealed {
    partition: i32,
    bytes: Vec<u8>,
    records: u32,
    payload_bytes: u64,
}

/// Produces to one topic.
#[derive(Debug)]
pub struct Producer {
    cluster: Cluster,
    topic: TopicInfo,
    options: ProducerOptions,
    identity: Option<(ProducerId, ProducerEpoch)>,
    partitioner: Partitioner,
    lanes: Vec<Lane>,
    buffered_bytes: usize,
    sent: Sent,
    transactor: Option<Transactor>,
    /// The part of `sent` that belongs to committed transactions.
    committed: Sent,
    is_commit_in_doubt: bool,
}

impl Producer {
    /// Creates a producer for `topic`, which brokers may auto-create. With `acks=all`, also obtains
    /// a producer id for idempotence.
    ///
    /// # Errors
    ///
    /// Fails if the topic or partition does not exist, or no broker responds in time.
    pub fn new(
        cluster: Cluster,
        topic: &str,
        options: ProducerOptions,
    ) -> Result<Self, ClientError> {
        let mut producer = Self::without_identity(cluster, topic, options)?;
        if options.acks == Acks::All {
            producer.identity = Some(obtain_identity(&mut producer.cluster, options.timeout)?);
        }
        Ok(producer)
    }

    /// Creates a producer that writes all records in transactions. This fences earlier producers
    /// with the same transactional id.
    ///
    /// # Errors
    ///
    /// As for [`Producer::new`]. Also fails if the coordinator rejects the options.
    pub fn transactional(
        cluster: Cluster,
        topic: &str,
        options: ProducerOptions,
        transaction: &TransactionOptions,
    ) -> Result<Self, ClientError> {
        if options.acks != Acks::All {
            return Err(ClientError::Invalid("transactions need --acks all".to_owned()));
        }
        let mut producer = Self::without_identity(cluster, topic, options)?;
        let patience = producer.cluster.patience();
        let transactor = Transactor::take_over(&mut producer.cluster, transaction, patience)?;
        producer.identity = Some((transactor.identity.id, transactor.identity.epoch));
        producer.transactor = Some(transactor);
        Ok(producer)
    }

    fn without_identity(
        mut cluster: Cluster,
        topic: &str,
        options: ProducerOptions,
    ) -> Result<Self, ClientError> {
        cluster.set_timeout(options.timeout);
        let topic = cluster.await_topic(topic, true, Patience::new(options.timeout))?;
        let count = topic.partitions.len();
        if let Some(partition) = options.partition
            && topic.partitions.iter().all(|info| info.index != partition)
        {
            let name = &topic.name;
            let reason = format!("{name} has no partition {partition}, only 0 to {}", count - 1);
            return Err(ClientError::Invalid(reason));
        }
        let indexes = topic.partitions.iter().map(|info| info.index);
        let lanes = indexes
            .map(|partition| Lane { partition, builder: None, payload_bytes: 0, next_sequence: 0 })
            .collect();
        let partitioner = Partitioner::new(count, options.seed);
        Ok(Self {
            cluster,
            topic,
            options,
            identity: None,
            partitioner,
            lanes,
            buffered_bytes: 0,
            sent: Sent::default(),
            transactor: None,
            committed: Sent::default(),
            is_commit_in_doubt: false,
        })
    }

    /// Returns the counts of acknowledged records or, with transactions, of committed records.
    pub fn sent(&self) -> Sent {
        if self.transactor.is_some() { self.committed } else { self.sent }
    }

    /// Returns true if a commit failed in a way that leaves the transaction's outcome unknown.
    pub fn is_commit_in_doubt(&self) -> bool {
        self.is_commit_in_doubt
    }

    /// Flushes, and then commits or aborts the open transaction, if any.
    ///
    /// # Errors
    ///
    /// As for [`Producer::flush`]. Also fails if the coordinator rejects the request. After an
    /// error, only [`Producer::abandon`] may be called.
    pub fn end_transaction(&mut self, commits: bool) -> Result<(), ClientError> {
        self.flush()?;
        let Some(transactor) = &mut self.transactor else { return Ok(()) };
        let ended = transactor.end(&mut self.cluster, commits);
        ended
            .inspect_err(|error| self.is_commit_in_doubt = commits && !error.ends_transaction())?;
        let next = (transactor.identity.id, transactor.identity.epoch);
        if self.identity.replace(next) != Some(next) {
            self.lanes.iter_mut().for_each(|lane| lane.next_sequence = 0);
        }
        if commits {
            self.committed = self.sent;
        }
        self.sent = self.committed;
        Ok(())
    }

    /// Aborts the transaction without sending the buffered records.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator rejects the request or does not respond within a few seconds.
    pub fn abandon(self) -> Result<(), ClientError> {
        let mut cluster = self.cluster.apart();
        cluster.set_timeout(self.options.timeout.min(ABANDON_TIMEOUT));
        self.transactor.map_or(Ok(()), |mut transactor| transactor.end(&mut cluster, false))
    }

    /// Buffers a record, and flushes if its batch or the whole buffer is full.
    ///
    /// # Errors
    ///
    /// Fails if the record is too large or the flush fails.
    pub fn append(&mut self, record: &OutgoingRecord<'_>) -> Result<(), ClientError> {
        self.append_to(self.options.partition, record)
    }

    /// Like [`Producer::append`], but writes to the given partition. If `partition` is `None`, the
    /// record's key selects one.
    ///
    /// # Errors
    ///
    /// As for [`Producer::append`]. Also fails if the partition does not exist.
    pub fn append_to(
        &mut self,
        partition: Option<i32>,
        record: &OutgoingRecord<'_>,
    ) -> Result<(), ClientError> {
        let place = match partition {
            Some(partition) => self.lanes.iter().position(|lane| lane.partition == partition),
            None => Some(self.partitioner.place(record.key)),
        };
        let missing = || ClientError::Invalid(format!("{} has no such partition", self.topic.name));
        let lane = &mut self.lanes[place.ok_or_else(missing)?];
        let options = &self.options;
        let identity = self.identity;
        let builder = lane.builder.get_or_insert_with(|| {
            BatchBuilder::new(BatchOptions {
                producer: sequenced(identity, lane.next_sequence),
                transactional: self.transactor.is_some(),
                compression: options.compression,
                ..BatchOptions::default()
            })
        });
        let before = builder.total_bytes();
        builder
            .append(&NewRecord {
                timestamp: record.timestamp,
                key: record.key,
                value: record.value,
                headers: record.headers,
            })
            .map_err(too_large)?;
        let after = builder.total_bytes();
        lane.payload_bytes +=
            (record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len)) as u64;
        self.buffered_bytes += after - before;
        if after >= self.options.batch_bytes || self.buffered_bytes >= BUFFERED_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends all buffered records and waits for their acknowledgements.
    ///
    /// # Errors
    ///
    /// Fails on a non-retriable error, or if no broker accepts the records in time.
    pub fn flush(&mut self) -> Result<(), ClientError> {
        let mut waiting = self.seal()?;
        if let Some(transactor) = &mut self.transactor {
            let partitions = waiting.iter().map(|batch| batch.partition);
            transactor.add(&mut self.cluster, &self.topic.name, partitions)?;
        }
        let mut patience = Patience::new(self.options.timeout);
        while !waiting.is_empty() {
            let before = self.sent;
            let failure = self.round(&mut waiting);
            if self.sent != before {
                patience.progressed();
            }
            if let Some(error) = failure {
                patience.after(error)?;
                self.cluster.refresh(&mut self.topic);
            }
        }
        Ok(())
    }

    /// Flushes and commits. With `acks=0`, waits until the brokers have read all requests.
    ///
    /// # Errors
    ///
    /// As for [`Producer::flush`].
    pub fn finish(&mut self) -> Result<Sent, ClientError> {
        self.end_transaction(true)?;
        if self.options.acks == Acks::None {
            let mut leaders: Vec<i32> =
                self.topic.partitions.iter().map(|info| info.leader).collect();
            leaders.sort_unstable();
            leaders.dedup();
            for leader in leaders {
                self.cluster.node(leader)?.await_all()?;
            }
        }
        Ok(self.sent)
    }

    fn seal(&mut self) -> Result<Vec<Sealed>, ClientError> {
        let mut sealed = Vec::new();
        for lane in &mut self.lanes {
            let Some(builder) = lane.builder.take() else { continue };
            let mut bytes = Vec::new();
            let header = builder.finish(&mut bytes).map_err(too_large)?;
            lane.next_sequence = advance(lane.next_sequence, header.record_count);
            sealed.push(Sealed {
                partition: lane.partition,
                bytes,
                records: header.record_count.unsigned_abs(),
                payload_bytes: std::mem::take(&mut lane.payload_bytes),
            });
        }
        self.buffered_bytes = 0;
        self.partitioner.batch_ended();
        Ok(sealed)
    }

    /// Sends at most one waiting batch per partition and handles the responses. Failed batches
    /// return to `waiting`. Returns one of the errors, preferring a non-retriable one.
    fn round(&mut self, waiting: &mut Vec<Sealed>) -> Option<ClientError> {
        let mut by_leader: BTreeMap<i32, Vec<Sealed>> = BTreeMap::new();
        let mut later: Vec<Sealed> = Vec::new();
        for batch in std::mem::take(waiting) {
            let batches = by_leader.entry(self.topic.leader(batch.partition)).or_default();
            // A partition has several batches only after an oversized batch was split.
            if batches.iter().any(|other| other.partition == batch.partition) {
                later.push(batch);
            } else {
                batches.push(batch);
            }
        }
        let mut failures = Vec::new();
        let mut under_way = Vec::new();
        for (leader, batches) in by_leader {
            match self.send(leader, &batches) {
                Ok(pending) => under_way.push((leader, pending, batches)),
                Err(error) => {
                    self.cluster.disconnect(leader);
                    failures.push(error);
                    waiting.extend(batches);
                }
            }
        }
        for (leader, pending, mut batches) in under_way {
            if let Err(error) = self.receive(leader, pending, &mut batches, waiting, &mut failures)
            {
                self.cluster.disconnect(leader);
                failures.push(error);
                waiting.extend(batches);
            }
        }
        waiting.extend(later);
        let fatal = failures.iter().position(|error| !error.is_retriable());
        (!failures.is_empty()).then(|| failures.swap_remove(fatal.unwrap_or(0)))
    }

    fn send(&mut self, leader: i32, batches: &[Sealed]) -> Result<Option<Pending>, ClientError> {
        let partitions: Vec<PartitionProduceData<'_>> = batches
            .iter()
            .map(|batch| PartitionProduceData {
                index: batch.partition,
                records: Some(Records::Bytes(&batch.bytes)),
            })
            .collect();
        let topics = [TopicProduceData {
            name: &self.topic.name,
            topic_id: self.topic.id,
            partition_data: Array::new(&partitions),
        }];
        let wait = REPLICATION_TIMEOUT.min(self.options.timeout).as_millis();
        let request = ProduceRequest {
            transactional_id: self.transactor.as_ref().map(|it| it.id.as_str()),
            acks: self.options.acks.wire(),
            timeout_ms: i32::try_from(wait).unwrap_or(i32::MAX),
            topic_data: Array::new(&topics),
            ..Default::default()
        };
        let by_id = self.topic.id != Uuid::ZERO;
        let mut version_max = if by_id { i16::MAX } else { LAST_VERSION_WITH_NAMES };
        if let Some(transactor) = &self.transactor {
            version_max = version_max.min(transactor.protocol.version_max(ApiKey::Produce));
        }
        let connection = self.cluster.node(leader)?;
        let version = connection.version(ApiKey::Produce, version_max)?;
        let is_answered = self.options.acks != Acks::None;
        let pending = connection.write(version, &request, is_answered)?;
        Ok(is_answered.then_some(pending))
    }

    /// Receives and handles the response to one Produce request. If no valid response arrives,
    /// fails and leaves `batches` unchanged, so that the caller can resend them.
    fn receive(
        &mut self,
        leader: i32,
        pending: Option<Pending>,
        batches: &mut Vec<Sealed>,
        waiting: &mut Vec<Sealed>,
        failures: &mut Vec<ClientError>,
    ) -> Result<(), ClientError> {
        let Some(pending) = pending else {
            batches.drain(..).for_each(|batch| self.count(&batch));
            return Ok(());
        };
        let answer = self.cluster.node(leader)?.receive(pending)?;
        let response: ProduceResponse<'_> = answer.decode()?;
        for batch in batches.drain(..) {
            let topics = response.responses.iter();
            let found = topics
                .flat_map(|topic| topic.partition_responses)
                .find(|partition| partition.index == batch.partition);
            let Some(partition) = found else {
                let what = format!("no answer for partition {}", batch.partition);
                failures.push(ClientError::Invalid(what));
                continue;
            };
            if let Some(error) = self.answered(batch, &partition, waiting) {
                failures.push(error);
            }
        }
        Ok(())
    }

    fn answered(
        &mut self,
        batch: Sealed,
        answer: &PartitionProduceResponse<'_>,
        waiting: &mut Vec<Sealed>,
    ) -> Option<ClientError> {
        match ErrorCode::from_code(answer.error_code) {
            // A duplicate means that the batch is stored and only its acknowledgement was lost.
            Some(ErrorCode::None | ErrorCode::DuplicateSequenceNumber) => {
                self.count(&batch);
                None
            }
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
                if batch.records > 1 =>
            {
                match split(&batch, self.options.compression) {
                    Some(halves) => waiting.extend(halves),
                    None => return Some(ClientError::Invalid("a batch cannot be split".into())),
                }
                None
            }
            _ => {
                let what = format!("{} partition {}", self.topic.name, batch.partition);
                let error = ClientError::refused(what, answer.error_code, answer.error_message);
                waiting.push(batch);
                Some(error.during(ApiKey::Produce))
            }
        }
    }

    fn count(&mut self, batch: &Sealed) {
        self.sent.records += u64::from(batch.records);
        self.sent.bytes += batch.payload_bytes;
    }
}

fn too_large(_: BuildError) -> ClientError {
    ClientError::Invalid("a record has more bytes than a batch can hold, 2 GiB".to_owned())
}

fn sequenced(identity: Option<(ProducerId, ProducerEpoch)>, base_sequence: i32) -> BatchProducer {
    match identity {
        Some((id, epoch)) => BatchProducer { id, epoch, base_sequence },
        None => BatchProducer::NONE,
    }
}

/// Advances a sequence number, wrapping to zero after `i32::MAX`.
fn advance(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}

/// Splits a batch into two halves with consecutive sequence numbers.
fn split(batch: &Sealed, compression: Compression) -> Option<[Sealed; 2]> {
    let whole = Batch::first(&batch.bytes).ok()?;
    let mut scratch = Vec::new();
    let records = whole.records(i32::MAX as usize, &mut scratch).ok()?;
    let header = *whole.header();
    let half = header.record_count / 2;
    let options = BatchOptions { compression, ..BatchOptions::like(&header) };
    let second = BatchProducer {
        base_sequence: match options.producer.base_sequence {
            -1 => -1,
            base => advance(base, half),
        },
        ..options.producer
    };
    let mut builders = [
        (BatchBuilder::new(options), 0),
        (BatchBuilder::new(BatchOptions { producer: second, ..options }), 0),
    ];
    for (at, record) in (0..).zip(records) {
        let record = record.ok()?;
        let headers: Vec<Header<'_>> = record.headers.iter().collect();
        let (key, value) = (record.key, record.value);
        let (builder, payload_bytes) = &mut builders[usize::from(at >= half)];
        let new = NewRecord { timestamp: record.timestamp, key, value, headers: &headers };
        builder.append(&new).ok()?;
        *payload_bytes += (key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len)) as u64;
    }
    let [first, second] = builders.map(|(builder, payload_bytes)| {
        let mut bytes = Vec::new();
        let records = builder.finish(&mut bytes).ok()?.record_count.unsigned_abs();
        Some(Sealed { partition: batch.partition, bytes, records, payload_bytes })
    });
    Some([first?, second?])
}

/// Requests a new producer id.
///
/// # Errors
///
/// Fails if no broker provides one in time.
pub(super) fn obtain_identity(
    cluster: &mut Cluster,
    timeout: Duration,
) -> Result<(ProducerId, ProducerEpoch), ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
    };
    let mut patience = Patience::new(timeout);
    loop {
        let answered = cluster.ask_any(&request).and_then(|answer| {
            let response: InitProducerIdResponse = answer.decode()?;
            let what = || "could not get a producer id".to_owned();
            answer.check(response.error_code, what)?;
            let epoch = ProducerEpoch::new(response.producer_epoch);
            Ok((ProducerId::new(response.producer_id), epoch))
        });
        match answered {
            Ok(identity) => return Ok(identity),
            Err(error) => patience.after(error)?,
        }
        cluster.ask_elsewhere();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Codec;

    #[test]
    fn a_split_batch_keeps_its_records_and_sequences() {
        let compression = Compression::new(Codec::Lz4);
        let producer = sequenced(Some((ProducerId::new(7), ProducerEpoch::new(0))), i32::MAX - 1);
        let options = BatchOptions { producer, compression, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for value in [&b"a"[..], b"bb", b"ccc", b"dddd", b"eeeee"] {
            let timestamp = Timestamp::new(5);
            let record = NewRecord { timestamp, key: None, value: Some(value), headers: &[] };
            builder.append(&record).unwrap();
        }
        let mut bytes = Vec::new();
        builder.finish(&mut bytes).unwrap();
        let batch = Sealed { partition: 3, bytes, records: 5, payload_bytes: 15 };
        let halves = split(&batch, compression).unwrap();
        let seen: Vec<_> = halves
            .iter()
            .map(|half| {
                let sequence = Batch::first(&half.bytes).unwrap().header().base_sequence;
                (half.records, half.payload_bytes, sequence)
            })
            .collect();
        assert_eq!(seen, [(2, 3, i32::MAX - 1), (3, 12, 0)]);
    }
}
