//! Offset lookups by time and leader epoch, late retries of a producer, and index files that do not
//! match their segments.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use millstream::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use millstream::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic,
};
use millstream::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use millstream::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use millstream::protocol::{Array, ErrorCode, Records};
use millstream::record::{BatchBuilder, BatchOptions, Batches, NewRecord, Producer};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream_testing::client::{Client, ask, decode};
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_new_topic, create_topic, delete_topics};
use millstream_testing::waiting::eventually;
use rustix::process::Signal;

use super::starting::started;

const ONE_CORE: [&str; 2] = ["--cores", "1"];
const TOPIC: &str = "t";
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
/// The timestamp of the first record; each further record is one second later.
const START: i64 = 1_700_000_000_000;

/// Produces a record of `bytes` bytes with the sequence number `number`. Returns the error code and
/// the offset.
fn produce(address: SocketAddr, number: i32, bytes: usize) -> (i16, i64) {
    let producer =
        Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(0), base_sequence: number };
    let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
    let (timestamp, value) = (Timestamp::new(START + i64::from(number) * 1000), vec![7; bytes]);
    let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
    builder.append(&record).unwrap();
    let mut batch = Vec::new();
    builder.finish(&mut batch).unwrap();
    let partitions = [PartitionProduceData { index: 0, records: Some(Records::Bytes(&batch)) }];
    let partition_data = Array::new(&partitions);
    let topics = [TopicProduceData { name: TOPIC, partition_data, ..Default::default() }];
    let topic_data = Array::new(&topics);
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let frame = ask(address, 9, &request);
    let response: ProduceResponse<'_> = decode(&frame, 9);
    let topic = response.responses.iter().next().unwrap();
    let partition = topic.partition_responses.iter().next().unwrap();
    (partition.error_code, partition.base_offset)
}

/// The offset for a timestamp and the leader epoch of its record, or the error code.
fn list(
    address: SocketAddr,
    timestamp: i64,
    isolation_level: i8,
    current_leader_epoch: i32,
) -> Result<(i64, i32), i16> {
    let partitions = [ListOffsetsPartition { partition_index: 0, current_leader_epoch, timestamp }];
    let topics = [ListOffsetsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    let topics = Array::new(&topics);
    let request =
        ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
    let frame = ask(address, 8, &request);
    let response: ListOffsetsResponse<'_> = decode(&frame, 8);
    let topic = response.topics.iter().next().unwrap();
    let found = topic.partitions.iter().next().unwrap();
    if found.error_code == 0 {
        Ok((found.offset, found.leader_epoch))
    } else {
        Err(found.error_code)
    }
}

#[test]
fn a_broker_that_asks_about_a_later_topic_of_the_same_name_gets_no_offset() {
    let node = millstream_testing::node::Node::start();
    node.run(&["topics", "create", TOPIC]);
    let partitions = [ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = [ListOffsetsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    let ids = [millstream::types::Uuid::from_halves(7, 7)];
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: Array::new(&topics),
        millstream_topic_ids: Array::new(&ids),
        ..Default::default()
    };
    let frame = ask(node.address, 8, &request);
    let response: ListOffsetsResponse<'_> = decode(&frame, 8);
    let found = response.topics.iter().next().unwrap().partitions.iter().next().unwrap();
    assert_eq!((found.error_code, list(node.address, -1, 0, -1)), (3, Ok((0, 0))));
}

/// The offsets in the batch that contains `fetch_offset`, fetched with a limit of one byte; empty
/// at the log end.
fn read(address: SocketAddr, fetch_offset: i64) -> Vec<i64> {
    let partitions =
        [FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() }];
    let topics =
        [FetchTopic { topic: TOPIC, partitions: Array::new(&partitions), ..Default::default() }];
    let request = FetchRequest {
        replica_id: -1,
        max_bytes: 1,
        session_epoch: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    let frame = ask(address, 12, &request);
    let response: FetchResponse<'_> = decode(&frame, 12);
    let topic = response.responses.iter().next().unwrap();
    let data = topic.partitions.iter().next().unwrap();
    assert_eq!(data.error_code, 0, "at {fetch_offset}");
    let mut batches = Batches::new(data.records.map_or(&[][..], |records| records.bytes()));
    let first = batches.next();
    assert_eq!(first.is_none(), fetch_offset == data.high_watermark, "stuck at {fetch_offset}");
    first.map_or(Vec::new(), |batch| {
        let header = batch.header();
        (header.base_offset.get()..header.next_offset().get()).collect()
    })
}

/// Returns the new log start offset.
fn delete_before(address: SocketAddr, offset: i64) -> i64 {
    let partitions = [DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = [DeleteRecordsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    let request = DeleteRecordsRequest { topics: Array::new(&topics), timeout_ms: 30_000 };
    let frame = ask(address, 2, &request);
    let response: DeleteRecordsResponse<'_> = decode(&frame, 2);
    let topic = response.topics.iter().next().unwrap();
    topic.partitions.iter().next().unwrap().low_watermark
}

/// Creates the topic with one batch for each pair of times.
fn create_with_times(address: SocketAddr, (bytes, tiered): (usize, &str), batches: &[[i64; 2]]) {
    let settings = [
        ("retention.ms", "-1"),
        ("segment.bytes", "1048576"),
        ("remote.storage.enable", tiered),
        ("local.retention.bytes", "1"),
    ];
    create_new_topic(address, TOPIC, 1, &settings).unwrap();
    let mut client = Client::open(address).unwrap();
    for times in batches {
        let (mut builder, value) = (BatchBuilder::new(BatchOptions::default()), vec![7; bytes]);
        for timestamp in times.map(|time| Timestamp::new(START + time)) {
            let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
            builder.append(&record).unwrap();
        }
        let mut batch = Vec::new();
        builder.finish(&mut batch).unwrap();
        client.produce(TOPIC, Some(&batch));
    }
    if tiered == "true" {
        let last = 2 * batches.len() as i64 - 2;
        eventually(|| list(address, EARLIEST_LOCAL, 0, -1).unwrap().0, |start| *start >= last);
    }
}

#[test]
fn the_largest_timestamp_is_found_after_any_deletion() {
    let (folder, bucket) = (Folder::on_disk(), Folder::on_disk());
    let options = super::tiering::options(bucket.path());
    let options: Vec<_> = options.iter().map(String::as_str).chain(ONE_CORE).collect();
    let broker = started(&folder, &options);
    let address = broker.address;
    // Two large batches fill a segment.
    for kind in [(10, "false"), (200_000, "false"), (200_000, "true")] {
        create_with_times(address, kind, &[[99, 10], [90, 20], [80, 70], [60, 30], [40, 35]]);
        for (start, expected) in (0..).zip([0, 2, 2, 4, 4, 5, 6, 8, 8, 9, -1]) {
            assert_eq!(delete_before(address, start), start);
            let (found, _) = list(address, MAX_TIMESTAMP, 0, -1).unwrap();
            assert_eq!(found, expected, "{kind:?} from {start}");
        }
        assert_eq!(delete_topics(address, &[TOPIC]).unwrap(), [0]);
    }
    broker.stop_cleanly();
}

#[test]
fn a_lookup_by_time_passes_a_batch_whose_matching_records_are_deleted() {
    let (folder, bucket) = (Folder::on_disk(), Folder::on_disk());
    let options = super::tiering::options(bucket.path());
    let options: Vec<_> = options.iter().map(String::as_str).chain(ONE_CORE).collect();
    let broker = started(&folder, &options);
    let address = broker.address;
    // A small batch is searched by the shard, a large one by a worker.
    for (bytes, tiered) in [(10, "false"), (300_000, "false"), (300_000, "true")] {
        create_with_times(address, (bytes, tiered), &[[900, 100], [200, 600], [300, 800]]);
        assert_eq!(delete_before(address, 1), 1);
        let offsets = [0, 500, 700, 850].map(|time| list(address, START + time, 0, -1).unwrap().0);
        assert_eq!(offsets, [1, 3, 5, -1], "{bytes} bytes, tiered: {tiered}");
        assert_eq!(delete_topics(address, &[TOPIC]).unwrap(), [0]);
    }
    broker.stop_cleanly();
}

#[test]
fn offsets_are_found_by_time_and_epoch_and_never_go_back() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ONE_CORE);
    create_topic(broker.address, TOPIC, 1, &[]).unwrap();
    for number in 0..3 {
        assert_eq!(produce(broker.address, number, 10), (0, i64::from(number)));
    }
    let (_, first_epoch) = list(broker.address, LATEST, 0, -1).unwrap();
    broker.end_by(Signal::KILL);
    let broker = started(&folder, &ONE_CORE);
    let address = broker.address;
    // Without transactions, both isolation levels give the same offsets.
    for isolation_level in [0, 1] {
        let offset = |timestamp| list(address, timestamp, isolation_level, -1).unwrap().0;
        let times = [EARLIEST, START, START + 1, START + 2000, START + 2001, LATEST];
        assert_eq!(times.map(offset), [0, 0, 1, 2, -1, 3]);
    }
    // The kill raised the leader epoch; a client with any other epoch gets an error.
    let (_, epoch) = list(address, LATEST, 0, -1).unwrap();
    assert!(epoch > first_epoch, "{epoch} after {first_epoch}");
    assert_eq!(list(address, EARLIEST, 0, epoch), Ok((0, first_epoch)));
    for (known, code) in
        [(first_epoch, ErrorCode::FencedLeaderEpoch), (epoch + 1, ErrorCode::UnknownLeaderEpoch)]
    {
        for timestamp in [LATEST, START] {
            assert_eq!(list(address, timestamp, 0, known), Err(code.code()), "{known}");
        }
    }
    broker.stop_cleanly();
}

/// Responses to a consumer that sends the epoch of its last fetched record. The expected values are
/// Kafka's.
#[test]
fn a_consumer_with_other_records_is_told_where_the_logs_part() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ONE_CORE);
    create_topic(broker.address, TOPIC, 1, &[]).unwrap();
    (0..2).for_each(|number| assert_eq!(produce(broker.address, number, 10).0, 0));
    let (_, first) = list(broker.address, LATEST, 0, -1).unwrap();
    broker.end_by(Signal::KILL);
    let broker = started(&folder, &ONE_CORE);
    let address = broker.address;
    (2..4).for_each(|number| assert_eq!(produce(address, number, 10).0, 0));
    let (_, second) = list(address, LATEST, 0, -1).unwrap();
    let out_of_range = ErrorCode::OffsetOutOfRange.code();
    for (last_fetched_epoch, fetch_offset, expected) in [
        (-1, 3, (0, -1, -1, true)),
        (-1, 5, (out_of_range, -1, -1, false)),
        (first, 2, (0, -1, -1, true)),
        (first, 3, (0, first, 2, false)),
        (first, 5, (0, first, 2, false)),
        (first, -1, (out_of_range, -1, -1, false)),
        (second, 0, (0, -1, -1, true)),
        (second, 4, (0, -1, -1, false)),
        (second, 5, (0, second, 4, false)),
        (second + 1, 0, (out_of_range, -1, -1, false)),
    ] {
        let partition_max_bytes = 1 << 20;
        let partitions = [FetchPartition {
            fetch_offset,
            last_fetched_epoch,
            partition_max_bytes,
            ..Default::default()
        }];
        let partitions = Array::new(&partitions);
        let topics = [FetchTopic { topic: TOPIC, partitions, ..Default::default() }];
        let topics = Array::new(&topics);
        let request = FetchRequest { replica_id: -1, topics, ..Default::default() };
        let frame = ask(address, 12, &request);
        let response: FetchResponse<'_> = decode(&frame, 12);
        let topic = response.responses.iter().next().unwrap();
        let data = topic.partitions.iter().next().unwrap();
        let end = data.diverging_epoch;
        let has_records = data.records.is_some_and(|records| !records.bytes().is_empty());
        let told = (data.error_code, end.epoch, end.end_offset, has_records);
        assert_eq!(told, expected, "offset {fetch_offset} after epoch {last_fetched_epoch}");
    }
    broker.stop_cleanly();
}

#[test]
fn a_retry_of_what_is_deleted_by_now_is_no_error() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ONE_CORE);
    let address = broker.address;
    create_topic(address, TOPIC, 1, &[("segment.bytes", "1048576")]).unwrap();
    for number in 0..4 {
        assert_eq!(produce(address, number, 600_000), (0, i64::from(number)));
    }
    assert_eq!(delete_before(address, LATEST), 4);
    assert_eq!(produce(address, 1, 600_000), (0, 1), "as it was answered at first");
    broker.stop_cleanly();
    // After a restart, those batches are known only from the checkpoint.
    let broker = started(&folder, &ONE_CORE);
    assert_eq!(produce(broker.address, 1, 600_000), (0, 1));
    assert_eq!(produce(broker.address, 4, 10), (0, 4));
    assert_eq!(read(broker.address, 4), [4]);
    broker.stop_cleanly();
}

#[test]
fn a_session_tells_that_an_error_has_gone() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ONE_CORE);
    create_topic(broker.address, TOPIC, 1, &[]).unwrap();
    let fetch = |session_id, session_epoch, fetch_offset| {
        let partitions =
            [FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() }];
        let partitions = Array::new(&partitions);
        let topics = [FetchTopic { topic: TOPIC, partitions, ..Default::default() }];
        let topics = Array::new(&topics);
        let replica_id = -1;
        let request =
            FetchRequest { replica_id, session_id, session_epoch, topics, ..Default::default() };
        let frame = ask(broker.address, 12, &request);
        let response: FetchResponse<'_> = decode(&frame, 12);
        let partitions = response.responses.iter().flat_map(|topic| topic.partitions.iter());
        (response.session_id, partitions.map(|it| it.error_code).collect::<Vec<_>>())
    };
    let (session, first) = fetch(0, 0, 0);
    assert_eq!((session != 0, first), (true, vec![0]));
    assert!(fetch(session, 1, 0).1.is_empty());
    assert_eq!(fetch(session, 2, 5).1, [ErrorCode::OffsetOutOfRange.code()]);
    assert_eq!(fetch(session, 3, 0).1, [0]);
    assert!(fetch(session, 4, 0).1.is_empty());
    broker.stop_cleanly();
}

/// After some errors a producer bumps its own epoch, which works only below the maximum.
#[test]
fn a_producer_at_the_last_epoch_gets_another_id() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ONE_CORE);
    let begin = |producer_id, producer_epoch| {
        let request = InitProducerIdRequest {
            transaction_timeout_ms: 1000,
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let frame = ask(broker.address, 4, &request);
        let response: InitProducerIdResponse = decode(&frame, 4);
        (response.error_code, response.producer_id, response.producer_epoch)
    };
    let (code, id, epoch) = begin(-1, -1);
    assert_eq!((code, epoch), (0, 0));
    let (code, next, epoch) = begin(id, i16::MAX);
    assert_eq!((code, epoch), (0, 0));
    assert!(next > id, "{next} after {id}");
    broker.stop_cleanly();
}

/// The partition's files with this extension, ordered by offset.
fn files(folder: &Folder, ending: &str) -> Vec<PathBuf> {
    let directory = folder.path().join("millstream-data").join(format!("{TOPIC}-0"));
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|it| it == ending)).collect();
    paths.sort();
    paths
}

/// Copies a segment's last batch into a new segment file, so that the two overlap.
fn overlap(segment: &Path) {
    let bytes = fs::read(segment).unwrap();
    let last = Batches::new(&bytes).last().unwrap();
    let (base, length) = (last.header().base_offset, last.header().total_bytes());
    let end = Batches::new(&bytes).map(|batch| batch.header().total_bytes()).sum::<usize>();
    let name = format!("{:020}.log", base.get());
    fs::write(segment.with_file_name(name), &bytes[end - length..end]).unwrap();
}

#[test]
fn index_files_of_other_content_and_segments_that_overlap_change_nothing() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &ONE_CORE);
    create_topic(broker.address, TOPIC, 1, &[("segment.bytes", "1048576")]).unwrap();
    let count = 80;
    for number in 0..count {
        assert_eq!(produce(broker.address, number, 100_000).0, 0);
    }
    broker.stop_cleanly();
    overlap(&files(&folder, "log")[5]);
    for ending in ["index", "timeindex"] {
        let paths = files(&folder, ending);
        assert!(paths.len() > 6, "{paths:?}");
        // Missing, empty, extended by zeros or junk, another segment's, and junk in the active one.
        let other = fs::read(&paths[5]).unwrap();
        fs::remove_file(&paths[0]).unwrap();
        fs::write(&paths[1], []).unwrap();
        for (path, more) in [(&paths[2], 0), (&paths[3], 0xa5)] {
            let own = fs::read(path).unwrap();
            fs::write(path, [own, vec![more; 120]].concat()).unwrap();
        }
        fs::write(&paths[4], other).unwrap();
        fs::write(paths.last().unwrap(), [0xa5; 120]).unwrap();
    }
    let broker = started(&folder, &ONE_CORE);
    let address = broker.address;
    for offset in 0..i64::from(count) {
        assert_eq!(read(address, offset), [offset]);
        assert_eq!(list(address, START + offset * 1000, 0, -1).unwrap().0, offset);
    }
    assert_eq!(produce(address, count, 10), (0, i64::from(count)));
    broker.stop_cleanly();
}
