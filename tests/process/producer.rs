//! An idempotent producer with one connection and up to five requests in flight. It resends
//! unacknowledged batches with their original sequence numbers, across broker restarts.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use millstream::prng::Prng;
use millstream::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use millstream::protocol::{Array, ErrorCode, Records};
use millstream::record::{
    BatchBuilder, BatchOptions, Codec, Compression, NewRecord, Producer as BatchProducer,
};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::verification::Identity;
use millstream_testing::client::{Broken, Client};
use millstream_testing::waiting::PATIENCE;

const IN_FLIGHT_MAX: usize = 5;
const VERSION: i16 = 9;
const INIT_VERSION: i16 = 4;

/// A batch with assigned sequence numbers.
#[derive(Debug)]
struct Batch {
    first: u64,
    count: u32,
    bytes: Vec<u8>,
}

/// An acknowledged batch.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub base_offset: i64,
    pub first: u64,
    pub count: u32,
}

/// A producer's state for one partition.
#[derive(Debug)]
pub struct Lane {
    pub partition: i32,
    pub acknowledged: Vec<Acknowledged>,
    /// The number of the next new record.
    pub next: u64,
    unacknowledged: VecDeque<Batch>,
    /// How many of the unacknowledged batches were sent on the current connection.
    sent: usize,
}

/// Limits on the size of a producer's batches and records.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub records_max: u64,
    pub filler_bytes_max: u64,
}

#[derive(Debug)]
pub struct Producer {
    pub client: u32,
    pub lanes: Vec<Lane>,
    topic: String,
    prng: Prng,
    producer_id: Option<i64>,
    compression: Compression,
    shape: Shape,
    /// Number of acknowledged batches, for threads that watch a running producer.
    pub progress: Arc<AtomicU64>,
    /// Number of resent batches.
    pub resent: u64,
    /// The codes of the retriable errors received.
    pub refusals: Vec<i16>,
}

impl Producer {
    pub fn new(client: u32, topic: &str, partitions: i32, shape: Shape, seed: u64) -> Self {
        let lane = |partition| Lane {
            partition,
            acknowledged: Vec::new(),
            next: 0,
            unacknowledged: VecDeque::new(),
            sent: 0,
        };
        let codecs = [Codec::None, Codec::None, Codec::Lz4, Codec::Zstd];
        Self {
            client,
            lanes: (0..partitions).map(lane).collect(),
            topic: topic.to_owned(),
            prng: Prng::new(seed ^ u64::from(client)),
            producer_id: None,
            compression: Compression::new(codecs[client as usize % codecs.len()]),
            shape,
            progress: Arc::default(),
            resent: 0,
            refusals: Vec::new(),
        }
    }

    pub fn acknowledged_records(&self) -> u64 {
        let batches = self.lanes.iter().flat_map(|lane| &lane.acknowledged);
        batches.map(|batch| u64::from(batch.count)).sum()
    }

    /// Produces until `stop` is set. Unacknowledged batches are kept for later, also if the broker
    /// is gone.
    pub fn run(&mut self, address: SocketAddr, stop: &AtomicBool) -> Result<(), String> {
        loop {
            match self.session(address, || stop.load(Ordering::Relaxed), usize::MAX) {
                Ok(()) => return Ok(()),
                Err(Broken::Wrong(why)) => return Err(why),
                Err(Broken::Connection(_)) if stop.load(Ordering::Relaxed) => return Ok(()),
                Err(Broken::Connection(_)) => std::thread::sleep(Duration::from_millis(2)),
            }
        }
    }

    /// Resends the unacknowledged batches until all are acknowledged.
    pub fn drain(&mut self, address: SocketAddr) -> Result<(), String> {
        self.produce(address, 0)
    }

    /// Produces `batches` new batches, and waits until all batches are acknowledged.
    pub fn produce(&mut self, address: SocketAddr, batches: usize) -> Result<(), String> {
        let until = Instant::now() + PATIENCE;
        let given: u64 = self.lanes.iter().map(|lane| lane.batches()).sum();
        loop {
            let made: u64 = self.lanes.iter().map(|lane| lane.batches()).sum();
            let left = batches - usize::try_from(made - given).expect("few").min(batches);
            match self.session(address, || false, left) {
                Ok(()) => return Ok(()),
                Err(Broken::Wrong(why)) => return Err(why),
                Err(Broken::Connection(why)) if Instant::now() > until => {
                    return Err(format!("nothing is acknowledged: {why}"));
                }
                Err(Broken::Connection(_)) => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }

    /// Produces one batch at a time until the broker refuses one. Returns the error code.
    pub fn produce_until_refused(
        &mut self,
        address: SocketAddr,
        batches_max: usize,
    ) -> Result<i16, String> {
        let refusals = self.refusals.len();
        for _ in 0..batches_max {
            match self.session(address, || false, 1) {
                Ok(()) => {}
                Err(Broken::Wrong(why)) => return Err(why),
                Err(Broken::Connection(why)) => {
                    let refused = self.refusals.get(refusals).copied();
                    return refused.ok_or_else(|| format!("no refusal, but {why}"));
                }
            }
        }
        Err(format!("{batches_max} batches were not refused"))
    }

    /// Runs one connection: first resends all unacknowledged batches, then sends new ones.
    fn session(
        &mut self,
        address: SocketAddr,
        stopped: impl Fn() -> bool,
        mut batches: usize,
    ) -> Result<(), Broken> {
        for lane in &mut self.lanes {
            lane.sent = 0;
            self.resent += lane.unacknowledged.len() as u64;
        }
        let mut connection = Client::open(address)?;
        let producer_id = self.identify(&mut connection)?;
        let mut in_flight = VecDeque::new();
        loop {
            while in_flight.len() < IN_FLIGHT_MAX {
                let waiting = |lane: &Lane| lane.sent < lane.unacknowledged.len();
                let index = match self.lanes.iter().position(waiting) {
                    Some(index) => index,
                    None if stopped() || batches == 0 => break,
                    None => {
                        batches -= 1;
                        self.new_batch(producer_id)
                    }
                };
                in_flight.push_back((self.send(&mut connection, index)?, index));
            }
            let Some((correlation, index)) = in_flight.pop_front() else { return Ok(()) };
            let response: ProduceResponse<'_> = connection.receive(VERSION, correlation)?;
            let topic = response.responses.iter().next();
            let partition = topic.and_then(|topic| topic.partition_responses.iter().next());
            let (code, base_offset) =
                partition.map_or((-1, -1), |it| (it.error_code, it.base_offset));
            self.answered(index, code, base_offset)?;
        }
    }

    fn identify(&mut self, connection: &mut Client) -> Result<i64, Broken> {
        if let Some(id) = self.producer_id {
            return Ok(id);
        }
        let request = InitProducerIdRequest {
            transaction_timeout_ms: i32::MAX,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let InitProducerIdResponse { error_code: code, producer_id: id, .. } =
            connection.call(INIT_VERSION, &request)?;
        if code != 0 {
            return Err(Broken::Connection(format!("InitProducerId got {code}")));
        }
        self.producer_id = Some(id);
        Ok(id)
    }

    fn new_batch(&mut self, producer_id: i64) -> usize {
        let index = self.prng.below(self.lanes.len() as u64) as usize;
        let lane = &mut self.lanes[index];
        let producer = BatchProducer {
            id: ProducerId::new(producer_id),
            epoch: ProducerEpoch::new(0),
            base_sequence: i32::try_from(lane.next).expect("few records"),
        };
        let compression = self.compression;
        let options = BatchOptions { producer, compression, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        let count = 1 + self.prng.below(self.shape.records_max);
        for number in lane.next..lane.next + count {
            let (producer, partition) = (self.client, lane.partition);
            let identity = Identity { run: 0, producer, partition, number };
            let filler_bytes = self.prng.below(self.shape.filler_bytes_max) as usize;
            let value = identity.encode(filler_bytes);
            let timestamp = now();
            let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
            builder.append(&record).expect("a small record");
        }
        let mut bytes = Vec::new();
        builder.finish(&mut bytes).expect("a small batch");
        lane.unacknowledged.push_back(Batch { first: lane.next, count: count as u32, bytes });
        lane.next += count;
        index
    }

    fn send(&mut self, connection: &mut Client, index: usize) -> Result<i32, Broken> {
        let lane = &mut self.lanes[index];
        let batch = &lane.unacknowledged[lane.sent];
        lane.sent += 1;
        let records = Some(Records::Bytes(&batch.bytes));
        let partitions = [PartitionProduceData { index: lane.partition, records }];
        let topics = [TopicProduceData {
            name: &self.topic,
            partition_data: Array::new(&partitions),
            ..Default::default()
        }];
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: Array::new(&topics),
            ..Default::default()
        };
        Ok(connection.submit(VERSION, &request)?)
    }

    /// Handles the response for a lane's oldest batch. After a refusal, all batches are resent on a
    /// new connection to keep their order.
    fn answered(&mut self, index: usize, code: i16, base_offset: i64) -> Result<(), Broken> {
        let lane = &mut self.lanes[index];
        let error = ErrorCode::from_code(code);
        if code == 0 {
            let batch = lane.unacknowledged.pop_front().expect("it was sent");
            lane.sent -= 1;
            let Batch { first, count, .. } = batch;
            lane.acknowledged.push(Acknowledged { base_offset, first, count });
            self.progress.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        if error.is_some_and(ErrorCode::is_retriable) {
            self.refusals.push(code);
            return Err(Broken::Connection(format!("refused with {error:?}")));
        }
        let (client, partition) = (self.client, lane.partition);
        let first = lane.unacknowledged[0].first;
        Err(Broken::Wrong(format!(
            "producer {client} got {error:?} ({code}) for number {first} of partition {partition}"
        )))
    }
}

/// The current time for record timestamps. Producers expire by the timestamps of their batches, as
/// in Kafka, so old timestamps would expire this one early.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is past 1970");
    Timestamp::new(i64::try_from(since.as_millis()).expect("a time of this age"))
}

impl Lane {
    /// Number of batches created so far.
    fn batches(&self) -> u64 {
        (self.acknowledged.len() + self.unacknowledged.len()) as u64
    }
}
