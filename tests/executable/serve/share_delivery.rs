//! ShareFetch and ShareAcknowledge over the wire, on two shards. The share state is initialized
//! directly, since delivery does not depend on membership.

use std::net::SocketAddr;

use millstream::protocol::messages::{
    delete_records, initialize_share_group_state as initialize,
    read_share_group_state_summary as summary, share_acknowledge, share_fetch,
};
use millstream::protocol::{Array, ErrorCode};
use millstream::record::{BatchBuilder, BatchOptions, Batches, NewRecord};
use millstream::types::{Timestamp, Uuid};
use millstream_testing::admin::samples;
use millstream_testing::broker::Broker;
use millstream_testing::client::Client;
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_topic, metadata};
use millstream_testing::waiting::eventually;

use super::administration::{produce_over, set};
use super::starting::started;
use crate::transactional::{OK, WireProducer, code, retried};

const TOPIC: &str = "t";
const GROUP_RESOURCE: i8 = 32;
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// Longer than any test should take: a fetch with this wait must be woken.
const LONG_MS: i32 = 25_000;

/// First offset, last offset and delivery count.
type Acquired = (i64, i64, i16);
/// First offset, last offset and types.
type Ack<'a> = (i64, i64, &'a [i8]);

struct Queue {
    broker: Broker,
    topic: Uuid,
    partitions: i32,
}

impl Queue {
    fn start(folder: &Folder, settings: &[&str], topic_settings: &[(&str, &str)]) -> Self {
        let few = [
            "share.coordinator.state.topic.num.partitions=2",
            "transaction.state.log.num.partitions=1",
            "group.share.min.record.lock.duration.ms=1000",
        ];
        let settings = few.iter().chain(settings).flat_map(|setting| ["--set", setting]);
        let broker = started(folder, &settings.chain(["--cores", "2"]).collect::<Vec<_>>());
        // After a restart, the topic already exists.
        create_topic(broker.address, TOPIC, 2, topic_settings).ok();
        let topic = metadata(broker.address).topics[TOPIC].0;
        Self { broker, topic, partitions: 2 }
    }

    fn address(&self) -> SocketAddr {
        self.broker.address
    }

    fn initialize(&self, group_id: &str, state_epoch: i32, start_offset: i64) {
        let mut client = Client::connect(self.address());
        let find = millstream::protocol::messages::find_coordinator::FindCoordinatorRequest {
            coordinator_keys: Array::new(&["g:AAAAAAAAAAAAAAAAAAAAAg:0"]),
            key_type: 2,
            ..Default::default()
        };
        retried(|| client.ask(6, &find, |it| it.coordinators.iter().next().unwrap().error_code));
        for partition in 0..self.partitions {
            let partitions = [initialize::PartitionData { partition, state_epoch, start_offset }];
            let partitions = Array::new(&partitions);
            let topics = [initialize::InitializeStateData { topic_id: self.topic, partitions }];
            let request = initialize::InitializeShareGroupStateRequest {
                group_id,
                topics: Array::new(&topics),
            };
            let initialized = retried(|| {
                client.ask(0, &request, |response| {
                    response.results.iter().flat_map(|it| it.partitions).next().unwrap().error_code
                })
            });
            assert_eq!(initialized, OK);
        }
    }

    fn stored_start(&self, group_id: &str) -> i64 {
        let partitions = [summary::PartitionData::default()];
        let partitions = Array::new(&partitions);
        let topics = [summary::ReadStateSummaryData { topic_id: self.topic, partitions }];
        let request =
            summary::ReadShareGroupStateSummaryRequest { group_id, topics: Array::new(&topics) };
        Client::connect(self.address()).ask(1, &request, |response| {
            response.results.iter().flat_map(|it| it.partitions).next().unwrap().start_offset
        })
    }

    /// Appends batches of `records` records with values of `bytes` bytes to partition 0.
    fn produce(&self, batches: usize, records: usize, bytes: usize) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let (value, timestamp) = (vec![7; bytes], Timestamp::new(1_700_000_000_000));
        for _ in 0..records {
            let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
            builder.append(&record).unwrap();
        }
        let mut batch = Vec::new();
        builder.finish(&mut batch).unwrap();
        let mut client = Client::connect(self.address());
        (0..batches).for_each(|_| assert_eq!(client.produce(TOPIC, Some(&batch)).code, 0));
    }

    fn member(&self, group: &'static str, id: &'static str) -> Member {
        let terms = share_fetch::ShareFetchRequest {
            group_id: Some(group),
            member_id: Some(id),
            max_wait_ms: LONG_MS,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            ..Default::default()
        };
        let client = Client::connect(self.address());
        Member { client, terms, partitions: vec![(self.topic, 0)], epoch: 0 }
    }

    fn metric(&self, name: &str) -> f64 {
        samples(&self.broker.metrics().unwrap())[&*format!("millstream_share_{name}")]
    }
}

/// A ShareFetch response.
#[derive(Debug, Default)]
struct Fetched {
    code: i16,
    /// The fetch and acknowledge codes of each listed partition.
    partitions: Vec<(ErrorCode, ErrorCode)>,
    acquired: Vec<Acquired>,
    /// The base offsets of the batches.
    batches: Vec<i64>,
}

struct Member {
    client: Client,
    terms: share_fetch::ShareFetchRequest<'static>,
    partitions: Vec<(Uuid, i32)>,
    epoch: i32,
}

impl Member {
    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    fn submit(&mut self, acks: &[Ack<'_>]) -> i32 {
        let batch = |&(first_offset, last_offset, types)| share_fetch::AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: Array::new(types),
        };
        let batches: Vec<_> = acks.iter().map(batch).collect();
        let partitions = self.partitions.iter().map(|&(_, partition_index)| {
            [share_fetch::FetchPartition {
                partition_index,
                acknowledgement_batches: Array::new(&batches),
            }]
        });
        let partitions: Vec<_> = partitions.collect();
        let topics = self.partitions.iter().zip(&partitions).map(|(id, partitions)| {
            share_fetch::FetchTopic { topic_id: id.0, partitions: Array::new(partitions) }
        });
        let topics: Vec<_> = topics.collect();
        let (topics, share_session_epoch) = (Array::new(&topics), self.next_epoch());
        let request = share_fetch::ShareFetchRequest { topics, share_session_epoch, ..self.terms };
        self.client.submit(2, &request).unwrap()
    }

    fn receive(&mut self, correlation: i32) -> Fetched {
        let response: share_fetch::ShareFetchResponse<'_> =
            self.client.receive(2, correlation).unwrap();
        assert_eq!(response.error_code != 0, response.error_message.is_some());
        let mut fetched = Fetched { code: response.error_code, ..Fetched::default() };
        for it in response.responses.iter().flat_map(|topic| topic.partitions) {
            fetched.partitions.push((code(it.error_code), code(it.acknowledge_error_code)));
            let ranges = it.acquired_records.iter();
            fetched
                .acquired
                .extend(ranges.map(|it| (it.first_offset, it.last_offset, it.delivery_count)));
            let mut bytes = 0;
            for batch in Batches::new(it.records.bytes()) {
                fetched.batches.push(batch.header().base_offset.get());
                bytes += batch.header().total_bytes();
            }
            assert_eq!(bytes, it.records.bytes().len(), "only whole batches are sent");
        }
        fetched
    }

    fn fetch(&mut self, acks: &[Ack<'_>]) -> Fetched {
        let correlation = self.submit(acks);
        self.receive(correlation)
    }

    /// Fetches without waiting.
    fn poll(&mut self) -> Fetched {
        let wait = std::mem::take(&mut self.terms.max_wait_ms);
        let fetched = self.fetch(&[]);
        self.terms.max_wait_ms = wait;
        fetched
    }

    /// Sends ShareAcknowledge. Returns the request's error, or else the partition's.
    fn acknowledge(&mut self, acks: &[Ack<'_>]) -> ErrorCode {
        let batch = |&(first_offset, last_offset, types)| share_acknowledge::AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: Array::new(types),
        };
        let batches: Vec<_> = acks.iter().map(batch).collect();
        let ((topic_id, partition_index), acknowledgement_batches) =
            (self.partitions[0], Array::new(&batches));
        let partitions =
            [share_acknowledge::AcknowledgePartition { partition_index, acknowledgement_batches }];
        let topics =
            [share_acknowledge::AcknowledgeTopic { topic_id, partitions: Array::new(&partitions) }];
        let request = share_acknowledge::ShareAcknowledgeRequest {
            group_id: self.terms.group_id,
            member_id: self.terms.member_id,
            share_session_epoch: self.next_epoch(),
            is_renew_ack: self.terms.is_renew_ack,
            topics: Array::new(&topics),
        };
        self.client.ask(2, &request, |response| {
            let partition = response.responses.iter().flat_map(|it| it.partitions).next();
            code(partition.map_or(response.error_code, |it| it.error_code))
        })
    }

    fn close(&mut self, acks: &[Ack<'_>]) -> ErrorCode {
        self.epoch = -1;
        self.acknowledge(acks)
    }
}

#[test]
fn members_share_a_partition_and_only_unfinished_records_return_after_a_kill() {
    let folder = Folder::on_disk();
    let queue = Queue::start(&folder, &[], &[]);
    queue.initialize("g", 1, 0);
    queue.produce(4, 5, 10);
    let (mut a, mut b) = (queue.member("g", "a"), queue.member("g", "b"));
    (a.terms.max_records, a.terms.batch_size) = (7, 5);
    (b.terms.max_records, b.terms.share_acquire_mode) = (3, 1);
    let fetched = a.fetch(&[]);
    assert_eq!((fetched.acquired, fetched.batches), (vec![(0, 4, 1), (5, 9, 1)], vec![0, 5]));
    let fetched = b.fetch(&[]);
    assert_eq!((fetched.acquired, fetched.batches), (vec![(10, 12, 1)], vec![10]));
    let labels = "{group=\"g\",topic=\"t\",partition=\"0\"}";
    assert_eq!(queue.metric(&format!("partition_in_flight_records{labels}")), 13.0);

    assert_eq!(a.acknowledge(&[(0, 4, &[ACCEPT, RELEASE, REJECT, GAP, ACCEPT])]), OK);
    let fetched = b.fetch(&[(10, 12, &[ACCEPT])]);
    assert_eq!(fetched.partitions, [(OK, OK)]);
    assert_eq!((fetched.acquired, fetched.batches), (vec![(1, 1, 2), (13, 14, 1)], vec![0, 10]));
    assert_eq!(b.close(&[(13, 13, &[ACCEPT])]), OK);
    let counters = ["acquired_records_total", "redelivered_records_total", "sessions"];
    assert_eq!(counters.map(|name| queue.metric(name)), [16.0, 1.0, 1.0]);
    assert_eq!(queue.metric("acknowledged_records_total{type=\"accept\"}"), 6.0);

    queue.broker.kill().unwrap();
    let queue = Queue::start(&folder, &[], &[]);
    let mut c = queue.member("g", "c");
    assert_eq!(c.fetch(&[]).acquired, [(1, 1, 3), (5, 9, 1), (14, 14, 2), (15, 19, 1)]);
    assert_eq!(c.acknowledge(&[(1, 1, &[ACCEPT]), (5, 9, &[ACCEPT]), (14, 19, &[ACCEPT])]), OK);
    eventually(|| queue.stored_start("g"), |it| *it == 20);

    // The group is empty, so its offsets may be altered.
    assert_eq!(c.close(&[]), OK);
    queue.initialize("g", 2, 17);
    let mut d = queue.member("g", "d");
    assert_eq!(d.fetch(&[]).acquired, [(17, 19, 1)]);
    queue.initialize("g", 3, 18);
    assert_eq!(d.acknowledge(&[(17, 19, &[ACCEPT])]), ErrorCode::NotLeaderOrFollower);
    assert_eq!(d.fetch(&[]).acquired, [(18, 19, 1)]);
    queue.broker.stop().unwrap();
}

#[test]
fn waiting_fetches_get_new_released_and_expired_records() {
    let folder = Folder::on_disk();
    let queue = Queue::start(&folder, &[], &[]);
    queue.produce(1, 2, 10);
    queue.initialize("g", 1, -1);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| queue.member("g", id));
    b.partitions.push((queue.topic, 1));
    assert_eq!((a.poll().acquired, queue.stored_start("g")), (vec![], 2), "the default is latest");
    let waiting = a.submit(&[]);
    queue.produce(1, 2, 10);
    assert_eq!(a.receive(waiting).acquired, [(2, 3, 1)]);

    set(queue.address(), (GROUP_RESOURCE, "g"), "share.record.lock.duration.ms", "1000");
    let waiting = b.submit(&[]);
    drop(a);
    assert_eq!(b.receive(waiting).acquired, [(2, 3, 2)]);
    assert_eq!(c.fetch(&[]).acquired, [(2, 3, 3)]);
    assert_eq!(b.acknowledge(&[(2, 3, &[ACCEPT])]), ErrorCode::InvalidRecordState);
    assert!(queue.metric("expired_locks_total") >= 2.0);

    queue.initialize("sized", 1, 4);
    let mut sized = queue.member("sized", "a");
    sized.partitions.push((queue.topic, 1));
    sized.terms.min_bytes = 2500;
    let waiting = sized.submit(&[]);
    queue.produce(3, 1, 1000);
    assert_eq!(sized.receive(waiting).acquired, [(4, 6, 1)]);
    queue.produce(1, 1, 1000);
    sized.terms.max_wait_ms = 50;
    assert_eq!(sized.fetch(&[]).acquired, [(7, 7, 1)], "less than the minimum, at the deadline");
    queue.broker.stop().unwrap();
}

#[test]
fn records_come_from_files_within_the_limits_and_past_deleted_ones() {
    let folder = Folder::on_disk();
    let queue = Queue::start(&folder, &[], &[("segment.bytes", "1048576")]);
    set(queue.address(), (GROUP_RESOURCE, "g"), "share.auto.offset.reset", "earliest");
    set(queue.address(), (GROUP_RESOURCE, "g"), "share.partition.max.record.locks", "200");
    queue.initialize("g", 1, -1);
    queue.produce(40, 10, 10_000);
    queue.broker.stop().unwrap();

    let queue = Queue::start(&folder, &[], &[]);
    let mut a = queue.member("g", "a");
    a.terms.max_bytes = 1;
    assert_eq!(a.fetch(&[]).acquired, [(0, 9, 1)]);
    a.terms.max_bytes = 550_000;
    assert_eq!(a.fetch(&[]).acquired, [(10, 59, 1)]);
    a.terms.max_bytes = i32::MAX;
    let fetched = a.fetch(&[]);
    assert_eq!(fetched.acquired, [(60, 199, 1)]);
    assert_eq!(fetched.batches, (60..200).step_by(10).collect::<Vec<_>>());
    assert_eq!(a.poll().acquired, []);
    assert_eq!(a.fetch(&[(0, 14, &[ACCEPT])]).acquired, [(200, 219, 1)]);

    let partitions = [delete_records::DeleteRecordsPartition { partition_index: 0, offset: 385 }];
    let topics =
        [delete_records::DeleteRecordsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    let request =
        delete_records::DeleteRecordsRequest { topics: Array::new(&topics), timeout_ms: LONG_MS };
    Client::connect(queue.address()).ask(2, &request, |_| ());
    assert_eq!(a.fetch(&[]).acquired, [(385, 399, 1)]);
    assert_eq!(a.acknowledge(&[(15, 219, &[RELEASE])]), OK);
    assert_eq!(a.poll().acquired, []);
    queue.broker.stop().unwrap();
}

#[test]
fn read_committed_waits_for_transactions_and_skips_aborted_ones() {
    let folder = Folder::on_disk();
    let queue = Queue::start(&folder, &[], &[]);
    set(queue.address(), (GROUP_RESOURCE, "g"), "share.isolation.level", "read_committed");
    ["g", "all"].into_iter().for_each(|group| queue.initialize(group, 1, 0));
    queue.produce(1, 2, 10);
    let mut producer = WireProducer::started(queue.address(), "id", TOPIC);
    assert_eq!(producer.add(3, &[0]), [OK]);
    assert_eq!([0, 1].map(|sequence| producer.produce(9, 0, sequence, 7)), [OK; 2]);
    queue.produce(1, 2, 10);
    let mut a = queue.member("g", "a");
    assert_eq!(a.fetch(&[]).acquired, [(0, 1, 1)]);
    assert_eq!(queue.member("all", "a").fetch(&[]).acquired, [(0, 5, 1)]);
    let waiting = a.submit(&[(0, 1, &[ACCEPT])]);
    assert_eq!(producer.end(3, false), OK);
    let fetched = a.receive(waiting);
    // Offset 6 is the marker, which a consumer acknowledges as a gap.
    assert_eq!((fetched.acquired, fetched.batches), (vec![(4, 6, 1)], vec![4, 6]));
    assert_eq!(a.close(&[(4, 6, &[ACCEPT, ACCEPT, GAP])]), OK);
    eventually(|| queue.stored_start("g"), |it| *it == 7);
    queue.broker.stop().unwrap();
}

fn check_bad_acknowledgements(queue: &Queue, a: &mut Member) {
    use ErrorCode::{InvalidRecordState, InvalidRequest};
    let cases: [(&[Ack<'_>], ErrorCode); 12] = [
        (&[(3, 2, &[ACCEPT])], InvalidRequest),
        (&[(3, 4, &[ACCEPT]), (0, 1, &[ACCEPT])], InvalidRequest),
        (&[(0, 3, &[ACCEPT]), (2, 4, &[ACCEPT])], InvalidRequest),
        (&[(0, 2, &[ACCEPT]), (2, 4, &[ACCEPT])], InvalidRecordState),
        (&[(0, 4, &[])], InvalidRequest),
        (&[(0, 4, &[ACCEPT, ACCEPT])], InvalidRequest),
        (&[(0, 4, &[5])], InvalidRequest),
        (&[(0, 4, &[RENEW])], InvalidRequest),
        (&[(i64::MIN, i64::MAX, &[ACCEPT, ACCEPT])], InvalidRequest),
        (&[(-1, i64::MAX, &[ACCEPT])], InvalidRequest),
        (&[(0, 4, &[ACCEPT]), (10, 10, &[ACCEPT])], InvalidRequest),
        (&[(0, 4, &[ACCEPT]), (5, 5, &[ACCEPT])], InvalidRecordState),
    ];
    for (acks, expected) in cases {
        assert_eq!(a.acknowledge(acks), expected, "{acks:?}");
    }
    let unknown = [
        ((Uuid::from_halves(1, 2), 0), ErrorCode::UnknownTopicId),
        ((queue.topic, -1), ErrorCode::UnknownTopicOrPartition),
        ((queue.topic, 1), ErrorCode::UnknownTopicOrPartition),
    ];
    for (partition, expected) in unknown {
        a.partitions[0] = partition;
        assert_eq!(a.acknowledge(&[(0, 4, &[ACCEPT])]), expected);
    }
    a.partitions[0] = (queue.topic, 0);
    a.terms.is_renew_ack = true;
    assert_eq!(a.acknowledge(&[(0, 4, &[RENEW])]), OK, "no failed request has changed a record");
    a.terms.is_renew_ack = false;
}

#[test]
fn bad_requests_get_the_codes_of_kafka_and_change_nothing() {
    let folder = Folder::on_disk();
    let queue = Queue::start(&folder, &["group.share.max.share.sessions=2"], &[]);
    queue.initialize("g", 1, 0);
    queue.produce(2, 5, 10);
    let (mut a, mut b) = (queue.member("g", "a"), queue.member("g", "b"));
    a.terms.max_records = 5;
    assert_eq!((a.fetch(&[]).acquired, b.fetch(&[]).acquired), (vec![(0, 4, 1)], vec![(5, 9, 1)]));
    check_bad_acknowledgements(&queue, &mut a);

    let refusal = |id, epoch, change: fn(&mut Member), acks: &[Ack<'_>]| {
        let mut member = queue.member("g", id);
        (member.epoch, member.terms.max_wait_ms) = (epoch, 10);
        change(&mut member);
        code(member.fetch(acks).code)
    };
    assert_eq!(refusal("c", 0, |_| {}, &[]), ErrorCode::ShareSessionLimitReached);
    assert_eq!(refusal("c", 1, |_| {}, &[]), ErrorCode::ShareSessionNotFound);
    assert_eq!(refusal("c", -1, |_| {}, &[]), ErrorCode::ShareSessionNotFound);
    assert_eq!(refusal("b", 7, |_| {}, &[]), ErrorCode::InvalidShareSessionEpoch);
    assert_eq!(refusal("b", 0, |_| {}, &[(5, 9, &[ACCEPT])]), ErrorCode::InvalidRequest);
    let faults: [fn(&mut Member); 6] = [
        |it| it.terms.group_id = None,
        |it| it.terms.member_id = Some(""),
        |it| it.terms.member_id = Some("1234567890123456789012345678901234567"),
        |it| it.terms.is_renew_ack = true,
        |it| it.terms.share_acquire_mode = 2,
        |it| it.partitions = (0..20_001).map(|index| (Uuid::ZERO, index)).collect(),
    ];
    assert_eq!(faults.map(|fault| refusal("b", 1, fault, &[])), [ErrorCode::InvalidRequest; 6]);
    assert_eq!(queue.member("g", "b").acknowledge(&[]), ErrorCode::InvalidShareSessionEpoch);

    // A session serves any connection. A new one keeps the records, and outlives the old one's
    // connection.
    let mut other = queue.member("g", "b");
    other.epoch = 1;
    assert_eq!(other.acknowledge(&[(5, 5, &[ACCEPT])]), OK);
    other.partitions = vec![(queue.topic, 0), (queue.topic, 2)];
    other.epoch = 0;
    assert_eq!(other.poll().partitions, [(OK, OK), (ErrorCode::UnknownTopicOrPartition, OK)]);
    drop((a, b));
    assert_eq!(other.fetch(&[]).acquired, [(0, 4, 2)]);
    assert_eq!(other.close(&[(0, 4, &[ACCEPT]), (6, 9, &[ACCEPT])]), OK);

    let mut crowded = queue.member("g", "c");
    crowded.partitions.extend((0..65).map(|index| (Uuid::ZERO, index)));
    crowded.terms.max_wait_ms = i32::MAX;
    assert_eq!(crowded.fetch(&[]).partitions.len(), 66, "such a fetch does not wait");

    let uninitialized = queue.member("unknown", "a").fetch(&[]);
    assert_eq!(uninitialized.partitions, [(ErrorCode::UnknownServerError, OK)]);
    queue.broker.stop().unwrap();
}

#[test]
fn thousands_of_groups_and_sessions_take_little_memory_and_end_at_the_limit() {
    const SESSIONS_MAX: usize = 2000;
    let folder = Folder::on_disk();
    let queue = Queue::start(&folder, &[], &[]);
    queue.produce(1, 2, 10);
    let resident = || samples(&queue.broker.metrics().unwrap())["process_resident_memory_bytes"];
    let (mut member, before) = (queue.member("", "a"), resident());
    for number in 0..=SESSIONS_MAX {
        let group: &str = format!("group-{number}").leak();
        queue.initialize(group, 1, 0);
        (member.terms.group_id, member.epoch) = (Some(group), 0);
        if number < SESSIONS_MAX {
            assert_eq!(member.fetch(&[]).acquired, [(0, 1, 1)], "{group}");
        }
    }
    assert_eq!(code(member.poll().code), ErrorCode::ShareSessionLimitReached);
    assert_eq!(queue.metric("partitions"), SESSIONS_MAX as f64);
    let grown = resident() - before;
    assert!(grown < f64::from(64 << 20), "{grown} bytes");

    drop(member);
    eventually(|| queue.metric("sessions"), |it| *it == 0.0);
    assert_eq!(queue.member("group-7", "b").fetch(&[]).acquired, [(0, 1, 2)]);
    queue.broker.stop().unwrap();
}

/// The batch of the last partition would fit, but the search for it would keep the first one waiting.
#[test]
fn a_nearly_full_fetch_does_not_try_all_of_its_partitions() {
    let folder = Folder::on_disk();
    let mut queue = Queue::start(&folder, &[], &[]);
    assert_eq!(create_topic(queue.address(), "wide", 12, &[]), Ok(12));
    (queue.topic, queue.partitions) = (metadata(queue.address()).topics["wide"].0, 12);
    queue.initialize("g", 1, 0);
    let mut member = queue.member("g", "a");
    member.partitions = Vec::from_iter((0..12).map(|it| (queue.topic, it)));
    (member.terms.max_bytes, member.terms.max_wait_ms) = (1500, 300);
    // This fetch loads the share partitions. The next one begins at the second.
    assert_eq!(member.fetch(&[]).acquired, []);
    let mut client = Client::connect(queue.address());
    for partition in 0..12 {
        let bytes = if partition == 11 { 10 } else { 1000 };
        assert_eq!(produce_over(&mut client, "wide", partition, bytes, None).0, 0);
    }
    member.terms.max_wait_ms = LONG_MS;
    let mut count = member.fetch(&[]).acquired.len();
    assert_eq!(count, 1);
    while count < 12 {
        let acquired = member.fetch(&[]).acquired;
        assert!(!acquired.is_empty() && acquired.iter().all(|it| *it == (0, 0, 1)), "{acquired:?}");
        count += acquired.len();
    }
}
