//! Tests generators against a minimal mock broker, in simulated time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::prng::Prng;
use crate::protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use crate::protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use crate::protocol::{
    ApiKey, Array, ErrorCode, Message as _, Records, RequestHeader, Writer, write_response,
};
use crate::record::{Batch, Producer as Identity};
use crate::types::{Instant, Offset, ProducerEpoch, ProducerId, Uuid};

const START: Instant = Instant::new(1_700_000_000_000_000_000);
const TICK: Duration = Duration::from_micros(100);
const PRODUCE_VERSION: i16 = 12;
const FETCH_VERSION: i16 = 12;

/// A partition's log.
#[derive(Default)]
struct Log {
    batches: Vec<(i64, Vec<u8>)>,
    end: i64,
    /// The next expected sequence number, by producer id.
    next_sequences: BTreeMap<i64, i32>,
}

/// A mock broker with one topic. It responds to Produce requests after `delay`, unless it is
/// stalled.
struct Broker {
    logs: Vec<Log>,
    delay: Duration,
    stalled: bool,
    /// Number of upcoming Produce requests to reject, and the error code to use.
    refuses: (usize, ErrorCode),
    throttle_ms: i32,
    /// Pending responses, as (send time, link, frame).
    answers: Vec<(Instant, usize, Vec<u8>)>,
}

struct World {
    generator: Generator,
    now: Instant,
    broker: Broker,
    observed: Observed,
    identities: i64,
}

pub(crate) fn workload(pace: Pace) -> Workload {
    Workload {
        pace,
        records: RecordShape { sizes: Sizes::Fixed(1_000), ..RecordShape::default() },
        keys: Keys::None,
        producers: 2,
        acks: -1,
        idempotent: true,
        transactions: None,
        linger: Duration::ZERO,
        in_flight_max: 5,
        delivery_timeout: Duration::from_secs(60),
        groups: 1,
        consumers: 1,
        fetch: FetchShape::default(),
        share_records: None,
        from_beginning: false,
        backlog_bytes: 0,
        warm_up: Duration::ZERO,
        duration: Duration::from_secs(10),
        partitions: PartitionChoice::default(),
        batch_records: None,
        phases: Vec::new(),
    }
}

fn constant(per_second: f64) -> Pace {
    Pace::Rate(Rate::constant(per_second, Spacing::Even))
}

impl World {
    fn new(workload: &Workload) -> Self {
        let rules = Arc::new(Rules::new(workload, 1).starting_at(workload, START));
        let arrivals = match workload.pace {
            Pace::Unlimited => None,
            Pace::Rate(rate) => Some(Arrivals::new(rate, START, 0.0, Prng::new(1))),
        };
        let mut generator = Generator::new(rules, led_by(1), START, arrivals, 1);
        for first in 0..workload.producers {
            generator.add_producer(0, identity(first as i64), first);
        }
        if workload.groups > 0 {
            generator.add_consumer(0, &[0, 1, 2].map(|partition| (partition, Offset::ZERO)));
        }
        let broker = Broker {
            logs: (0..3).map(|_| Log::default()).collect(),
            delay: Duration::from_millis(2),
            stalled: false,
            refuses: (0, ErrorCode::None),
            throttle_ms: 0,
            answers: Vec::new(),
        };
        let identities = workload.producers as i64;
        Self { generator, now: START, broker, observed: Observed::default(), identities }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now.after(time);
        while self.now < end {
            self.generator.turn(self.now);
            self.act();
            let (due, later) = self.broker.answers.drain(..).partition(|(at, ..)| *at <= self.now);
            self.broker.answers = later;
            for (_, link, frame) in due {
                self.generator.received(link, &frame, self.now);
                self.act();
            }
            self.now = self.now.after(TICK);
        }
        self.observed.add(&self.generator.take_observed());
    }

    fn act(&mut self) {
        loop {
            let actions = self.generator.take_actions();
            if actions.is_empty() {
                return;
            }
            for action in actions {
                match action {
                    Action::Connect { link, .. } if self.broker.stalled => {
                        self.generator.closed(link, Fault::Unreachable, self.now);
                    }
                    Action::Connect { link, .. } => self.generator.opened(link, self.now),
                    Action::Write { link } => {
                        let bytes = self.generator.outgoing(link).collect::<Vec<_>>().concat();
                        self.generator.written(link, bytes.len(), self.now);
                        self.broker.receive(link, &bytes, self.now);
                    }
                    Action::Identify { producer } => {
                        self.identities += 1;
                        self.generator.identify(producer, identity(self.identities), self.now);
                    }
                    Action::LearnTopology | Action::Locate { .. } => {}
                    Action::PrepareShareGroups { .. } => panic!("these loads have no share groups"),
                    Action::Disconnect { fault, .. } => panic!("{fault}"),
                    Action::Denied { api, code } => panic!("{api}: error {code}"),
                }
            }
        }
    }

    /// Closes a connection and drops its pending responses.
    fn disconnect(&mut self, link: usize) {
        self.broker.answers.retain(|(_, of, _)| *of != link);
        self.generator.closed(link, Fault::Disconnected, self.now);
        self.act();
    }

    /// Stops the generator and runs until all records are acknowledged.
    fn finish(&mut self) {
        self.generator.stop(self.now);
        for _ in 0..100 {
            if self.generator.is_idle() {
                return self.run(Duration::from_millis(20));
            }
            self.run(Duration::from_millis(100));
        }
        panic!("records are left");
    }

    fn stored(&self) -> u64 {
        self.broker.logs.iter().map(|log| log.end as u64).sum()
    }

    /// The due times of all records of a partition, in the order of the log.
    fn due(&self, partition: usize) -> Vec<u64> {
        let mut due = Vec::new();
        for (_, bytes) in &self.broker.logs[partition].batches {
            let batch = Batch::first(bytes).unwrap();
            assert!(batch.checksum_holds());
            let mut scratch = Vec::new();
            for record in batch.records(0, &mut scratch).unwrap() {
                let value = record.unwrap().value.unwrap();
                due.push(u64::from_be_bytes(*value.first_chunk().unwrap()));
            }
        }
        due
    }
}

fn identity(id: i64) -> Identity {
    Identity { id: ProducerId::new(id), epoch: ProducerEpoch::new(0), base_sequence: 0 }
}

impl Broker {
    fn receive(&mut self, link: usize, mut bytes: &[u8], now: Instant) {
        while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
            let (frame, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
            bytes = rest;
            if self.stalled {
                continue;
            }
            let (header, body) = RequestHeader::split_frame(frame).unwrap();
            let mut writer = Writer::new();
            if header.api() == Some(ApiKey::Produce) {
                self.produce(&header, body, &mut writer);
            } else {
                self.fetch(&header, body, &mut writer);
            }
            let before = self.answers.iter().filter(|(_, of, _)| *of == link).map(|(at, ..)| *at);
            let at = before.max().max(Some(now.after(self.delay))).unwrap_or(now);
            self.answers.push((at, link, writer.bytes()[4..].to_vec()));
        }
    }

    fn produce(&mut self, header: &RequestHeader<'_>, body: &[u8], writer: &mut Writer) {
        let request = ProduceRequest::decode(body, PRODUCE_VERSION).unwrap();
        let topic = request.topic_data.iter().next().unwrap();
        let mut answers = Vec::new();
        for data in topic.partition_data {
            let bytes = data.records.unwrap().bytes();
            let batch = *Batch::first(bytes).unwrap().header();
            let log = &mut self.logs[data.index as usize];
            let next_sequence = log.next_sequences.entry(batch.producer_id.get()).or_default();
            let code = if self.refuses.0 > 0 {
                self.refuses.0 -= 1;
                self.refuses.1
            } else if batch.has_producer() && batch.base_sequence < *next_sequence {
                ErrorCode::DuplicateSequenceNumber
            } else if batch.has_producer() && batch.base_sequence > *next_sequence {
                ErrorCode::OutOfOrderSequenceNumber
            } else {
                *next_sequence = batch.last_sequence() + 1;
                log.batches.push((log.end, bytes.to_vec()));
                log.end += i64::from(batch.record_count);
                ErrorCode::None
            };
            let (index, error_code) = (data.index, code.code());
            answers.push(PartitionProduceResponse { index, error_code, ..Default::default() });
        }
        let partition_responses = Array::new(&answers);
        let topics =
            [TopicProduceResponse { name: "t", partition_responses, ..Default::default() }];
        let response = ProduceResponse {
            responses: Array::new(&topics),
            throttle_time_ms: self.throttle_ms,
            ..Default::default()
        };
        write_response(writer, header.correlation_id, PRODUCE_VERSION, &response).unwrap();
    }

    fn fetch(&self, header: &RequestHeader<'_>, body: &[u8], writer: &mut Writer) {
        let request = FetchRequest::decode(body, FETCH_VERSION).unwrap();
        let mut found = Vec::new();
        for partition in request.topics.iter().flat_map(|topic| topic.partitions) {
            let log = &self.logs[partition.partition as usize];
            let next = log.batches.iter().filter(|(at, _)| *at >= partition.fetch_offset);
            let mut records = Vec::new();
            for (offset, batch) in next {
                let at = records.len();
                records.extend_from_slice(batch);
                records[at..at + 8].copy_from_slice(&offset.to_be_bytes());
            }
            found.push((partition.partition, records));
        }
        let partitions: Vec<PartitionData<'_>> = found
            .iter()
            .map(|(partition_index, records)| PartitionData {
                partition_index: *partition_index,
                high_watermark: self.logs[*partition_index as usize].end,
                records: Some(Records::Bytes(records)),
                ..Default::default()
            })
            .collect();
        let partitions = Array::new(&partitions);
        let topics = [FetchableTopicResponse { topic: "t", partitions, ..Default::default() }];
        let response = FetchResponse { responses: Array::new(&topics), ..Default::default() };
        write_response(writer, header.correlation_id, FETCH_VERSION, &response).unwrap();
    }
}

#[test]
fn records_are_produced_and_consumed_at_their_rate() {
    let mut world = World::new(&workload(constant(2_000.0)));
    world.run(Duration::from_secs(1));
    world.finish();
    let observed = &world.observed;
    assert_eq!(observed.acknowledged.records, 2_000);
    assert_eq!(observed.acknowledged.bytes, 2_000_000);
    assert_eq!(observed.consumed, observed.acknowledged);
    assert_eq!(observed.faults.len(), 0);
    let (ack, end_to_end) = (observed.ack.quantile(0.5), observed.end_to_end.quantile(0.5));
    assert!((2_000..2_300).contains(&ack.as_micros()), "{ack:?}");
    assert!((2_000..6_300).contains(&end_to_end.as_micros()), "{end_to_end:?}");
    assert!(observed.schedule_lag.max() <= TICK);
}

#[test]
fn consumers_that_were_held_catch_up() {
    let mut world = World::new(&workload(constant(2_000.0)));
    world.generator.hold_consumers();
    world.run(Duration::from_secs(1));
    assert_eq!((world.observed.consumed.records, world.stored() >= 1_990), (0, true));
    world.generator.release_consumers(world.now);
    world.finish();
    assert_eq!(world.observed.consumed, world.observed.acknowledged);
}

#[test]
fn without_producers_a_rate_generates_no_records() {
    // A thread's rate is scaled by its share of the producers, so it is zero here.
    let mut world = World::new(&Workload { producers: 0, ..workload(constant(0.0)) });
    world.run(Duration::from_millis(10));
    assert!(world.generator.is_idle());
}

#[test]
fn without_producers_the_same_records_are_read_again() {
    let mut writer = World::new(&workload(constant(2_000.0)));
    writer.run(Duration::from_secs(1));
    writer.finish();
    let of_old = Workload { producers: 0, from_beginning: true, ..workload(Pace::Unlimited) };
    let mut world = World::new(&of_old);
    world.broker.logs = writer.broker.logs;
    world.run(Duration::from_millis(100));
    // A fetch takes 2 ms and returns all records.
    assert!((40_000..=100_000).contains(&world.observed.consumed.records));
    assert_eq!(world.observed.faults.len(), 0);
}

#[test]
fn a_stall_counts_for_every_record_that_was_due_in_it() {
    let mut world = World::new(&workload(constant(2_000.0)));
    world.run(Duration::from_millis(500));
    world.broker.delay = Duration::from_millis(500);
    world.run(Duration::from_millis(1));
    world.broker.delay = Duration::from_millis(2);
    world.run(Duration::from_secs(1));
    world.finish();
    // Both producers stall for 500 ms. About half of the 1,000 records due meanwhile wait 250 ms or
    // more.
    let slow = world.observed.ack.histogram().count_between(250_000_000, u64::MAX);
    assert!((450..=600).contains(&slow), "{slow}");
}

#[test]
fn what_a_lost_connection_leaves_open_is_stored_once_and_in_order() {
    let mut world = World::new(&workload(constant(5_000.0)));
    for round in 0..20 {
        world.run(Duration::from_millis(37));
        world.disconnect(round % 2);
    }
    world.finish();
    assert_eq!(world.stored(), world.observed.acknowledged.records);
    assert_eq!(world.observed.faults.get(&Fault::Disconnected), Some(&20));
}

#[test]
fn what_is_refused_is_sent_again_in_its_order() {
    let mut workload = workload(constant(5_000.0));
    workload.producers = 1;
    for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::NotEnoughReplicas] {
        let mut world = World::new(&workload);
        world.run(Duration::from_millis(100));
        world.broker.refuses = (3, code);
        world.run(Duration::from_millis(500));
        world.finish();
        assert!(world.observed.faults[&Fault::Refused(code.code())] == 3);
        assert_eq!(world.stored(), world.observed.acknowledged.records);
        for partition in 0..3 {
            assert!(world.due(partition).is_sorted());
        }
    }
}

#[test]
fn a_broker_that_forgot_a_producer_gets_a_new_one() {
    let mut workload = workload(constant(5_000.0));
    workload.producers = 1;
    let mut world = World::new(&workload);
    world.run(Duration::from_millis(100));
    world.broker.logs.iter_mut().for_each(|log| log.next_sequences.clear());
    world.run(Duration::from_millis(500));
    world.finish();
    assert_eq!(world.identities, 2);
    assert_eq!(world.stored(), world.observed.acknowledged.records);
    assert_eq!(world.observed.acknowledged.records, 3_000);
}

#[test]
fn what_is_refused_for_good_is_given_up_and_the_rest_goes_on() {
    let mut workload = workload(constant(1_000.0));
    workload.producers = 1;
    let mut world = World::new(&workload);
    world.run(Duration::from_millis(100));
    world.broker.refuses = (1, ErrorCode::MessageTooLarge);
    world.run(Duration::from_millis(900));
    world.finish();
    assert_eq!(world.observed.faults[&Fault::GivenUp], 1);
    assert_eq!(world.stored(), world.observed.acknowledged.records);
    assert!((980..1_000).contains(&world.stored()));
}

#[test]
fn a_closed_loop_fills_batches_and_keeps_within_what_may_be_under_way() {
    let mut workload = workload(Pace::Unlimited);
    workload.groups = 0;
    for keys in [Keys::None, Keys::Random(100)] {
        workload.keys = keys;
        workload.records.keyed = keys != Keys::None;
        let mut world = World::new(&workload);
        world.run(Duration::from_millis(100));
        assert!(world.broker.answers.len() <= 10);
        world.finish();
        let batches: usize = world.broker.logs.iter().map(|log| log.batches.len()).sum();
        // Each of the two producers completes five requests every 2 ms.
        assert!((350..=550).contains(&batches), "{batches}");
        assert!(world.stored() as usize / batches >= 14);
    }
}

#[test]
fn a_throttled_producer_waits() {
    let mut workload = workload(Pace::Unlimited);
    workload.groups = 0;
    let mut world = World::new(&workload);
    world.broker.throttle_ms = 50;
    world.run(Duration::from_millis(500));
    let requests = world.observed.requests;
    assert!((90..=110).contains(&requests), "{requests}");
    assert_eq!(world.observed.throttled, Duration::from_millis(50) * requests as u32);
}

#[test]
fn without_acknowledgements_what_is_written_is_done() {
    let mut workload = workload(constant(1_000.0));
    (workload.acks, workload.idempotent) = (0, false);
    let mut world = World::new(&workload);
    // With `acks=0` the producer expects no responses, so discard those that the mock queues.
    for _ in 0..100 {
        world.run(Duration::from_millis(1));
        world.broker.answers.clear();
    }
    assert_eq!(world.observed.acknowledged.records, 100);
}

#[test]
fn a_broker_that_is_gone_costs_latency_but_no_memory_and_no_record() {
    let mut world = World::new(&workload(constant(1_000.0)));
    world.run(Duration::from_millis(100));
    world.broker.stalled = true;
    (0..3).for_each(|link| world.disconnect(link));
    world.run(Duration::from_secs(3));
    world.broker.stalled = false;
    world.run(Duration::from_secs(2));
    world.finish();
    assert_eq!(world.stored(), 5_100);
    assert_eq!(world.observed.acknowledged.records, 5_100);
    assert!(world.observed.ack.max() > Duration::from_secs(3));
    assert!(world.observed.faults[&Fault::Unreachable] > 3);
}

#[test]
fn what_is_never_answered_counts_with_the_time_that_it_waited() {
    let mut workload = workload(constant(1_000.0));
    (workload.groups, workload.producers) = (0, 1);
    let mut world = World::new(&workload);
    world.broker.delay = Duration::from_secs(100);
    world.run(Duration::from_secs(1));
    world.generator.stop(world.now);
    world.generator.abandon(world.now);
    let observed = world.generator.take_observed();
    assert_eq!((observed.ack.count(), observed.faults[&Fault::GivenUp]), (1_000, 1_000));
    let median = observed.ack.quantile(0.5);
    assert!((495..505).contains(&median.as_millis()), "{median:?}");
    assert!(world.generator.is_idle());
}

#[test]
fn batches_to_a_new_leader_do_not_overtake_those_to_the_old_one() {
    let workload = Workload { producers: 1, groups: 0, ..workload(constant(1_000.0)) };
    for is_old_leader_lost in [true, false] {
        let mut world = World::new(&workload);
        world.run(Duration::from_millis(50));
        (world.broker.stalled, world.broker.delay) =
            (is_old_leader_lost, Duration::from_millis(20));
        world.run(Duration::from_millis(50));
        world.broker.stalled = false;
        world.generator.learn_topology(led_by(2), world.now);
        world.run(Duration::from_millis(200));
        if is_old_leader_lost {
            world.disconnect(0);
            world.generator.learn_topology(led_by(2), world.now);
        }
        world.finish();
        assert_eq!((world.identities, world.stored()), (1, 300));
        assert!((0..3).all(|partition| world.due(partition).is_sorted()));
    }
}

#[test]
fn records_that_a_group_receives_again_are_measured_once() {
    let mut world = World::new(&workload(constant(1_000.0)));
    world.run(Duration::from_millis(100));
    let mut partitions = world.generator.assignment(0);
    partitions.iter_mut().for_each(|it| it.position = Offset::ZERO);
    let before = world.observed.consumed.records;
    world.generator.assign(0, partitions, world.now);
    world.run(Duration::from_millis(100));
    world.finish();
    assert_eq!((world.observed.end_to_end.count(), world.observed.read_again), (200, before));
}

fn led_by(node: i32) -> Arc<Topology> {
    let topics = vec![Topic { name: "t".to_owned(), id: Uuid::ZERO, leaders: vec![node; 3] }];
    let (produce_version, fetch_version) = (PRODUCE_VERSION, FETCH_VERSION);
    Arc::new(Topology { topics, produce_version, fetch_version, ..Topology::default() })
}
