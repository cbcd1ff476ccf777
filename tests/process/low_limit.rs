//! A broker whose `ulimit -n` is far below its number of partitions.

use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millstream::protocol::{Array, Records};
use millstream::record::{BatchBuilder, BatchOptions, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::broker::{Broker, serve_command, text, with_defaults};
use millstream_testing::client::Client;
use millstream_testing::waiting::eventually;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::Scratch;

const TOPIC: &str = "wide";
const LIMIT: u64 = 256;
const PARTITIONS: i32 = 400;
/// With one batch in each partition, a response is larger than the buffers of its socket.
const VALUE_BYTES: usize = 30_000;
/// The offset and the leader epoch at the start of a batch are the broker's.
const STAMPED_BYTES: usize = 16;

fn start(scratch: &Scratch) -> Result<Broker, String> {
    let directories = format!("log.dirs={}", scratch.path("data").display());
    let options = ["--cores", "2", "--set", &directories, "--set", "checkpoint.interval.ms=200"];
    let mut command = serve_command(Some(&format!("ulimit -n {LIMIT}")), &with_defaults(&options));
    let mut broker = Broker::launch(&mut command, Some(&scratch.path("broker.log")))?;
    broker.wait_until_serving()?;
    Ok(broker)
}

fn log(scratch: &Scratch) -> String {
    std::fs::read_to_string(scratch.path("broker.log")).unwrap()
}

/// A batch that differs from those of the other partitions.
fn batch(partition: i32) -> Vec<u8> {
    let value = partition.to_be_bytes().repeat(VALUE_BYTES / 4);
    let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let timestamp = Timestamp::new(1);
    builder.append(&NewRecord { timestamp, key: None, value: Some(&value), headers: &[] }).unwrap();
    builder.finish(&mut bytes).unwrap();
    bytes
}

fn write_all_partitions(client: &mut Client) {
    let batches: Vec<_> = (0..PARTITIONS).map(batch).collect();
    let partitions: Vec<_> = (0..)
        .zip(&batches)
        .map(|(index, bytes)| PartitionProduceData { index, records: Some(Records::Bytes(bytes)) })
        .collect();
    let partition_data = Array::new(&partitions);
    let topics = [TopicProduceData { name: TOPIC, partition_data, ..Default::default() }];
    let topic_data = Array::new(&topics);
    let request =
        ProduceRequest { acks: -1, timeout_ms: 100_000, topic_data, ..Default::default() };
    client.ask(9, &request, |answer| {
        let topic = answer.responses.iter().next().unwrap();
        assert!(topic.partition_responses.iter().all(|it| it.error_code == 0));
    });
}

fn with_wide_fetch<T>(then: impl FnOnce(&FetchRequest<'_>) -> T) -> T {
    let partition_max_bytes = 1 << 20;
    let partitions: Vec<_> = (0..PARTITIONS)
        .map(|partition| FetchPartition { partition, partition_max_bytes, ..Default::default() })
        .collect();
    let partitions = Array::new(&partitions);
    let topics = [FetchTopic { topic: TOPIC, partitions, ..Default::default() }];
    then(&FetchRequest { max_bytes: 50 << 20, topics: Array::new(&topics), ..Default::default() })
}

/// Checks by one fetch that each partition begins with its own batch. Returns the bytes read.
fn read_all_partitions(client: &mut Client) -> usize {
    with_wide_fetch(|fetch| {
        client.ask(11, fetch, |answer| {
            let mut bytes = 0;
            for partition in answer.responses.iter().next().unwrap().partitions.iter() {
                assert_eq!(partition.error_code, 0);
                let (records, own) = (partition.records.unwrap(), batch(partition.partition_index));
                assert!(records.bytes()[STAMPED_BYTES..].starts_with(&own[STAMPED_BYTES..]));
                bytes += records.bytes().len();
            }
            bytes
        })
    })
}

fn bytes_of_writes(count: usize) -> usize {
    count * PARTITIONS as usize * batch(0).len()
}

/// Covers checkpoints, a recovery, a clean stop, and fetches of all partitions beside consumers that
/// have stopped reading and clients that take every connection.
pub fn partitions_outnumber_descriptors(scratch: &Scratch) -> Result<String, String> {
    let broker = start(scratch)?;
    let mut client = Client::connect(broker.address);
    client.ensure_topic(TOPIC, PARTITIONS, &[])?;
    write_all_partitions(&mut client);
    broker.kill()?;
    start(scratch)?.stop()?;
    let broker = start(scratch)?;
    let mut clients: Vec<_> = (0..4).map(|_| Client::connect(broker.address)).collect();
    let mut client = clients.pop().unwrap();
    assert_eq!(read_all_partitions(&mut client), bytes_of_writes(1));
    for frozen in &mut clients {
        with_wide_fetch(|fetch| frozen.submit(11, fetch)).map_err(text)?;
        frozen.stream.peek(&mut [0]).map_err(text)?;
    }
    clients.extend((0..LIMIT).map(|_| Client::connect(broker.address)));
    write_all_partitions(&mut client);
    assert_eq!(read_all_partitions(&mut client), bytes_of_writes(2));
    assert!(clients[0].frame().len() > bytes_of_writes(1));
    drop(clients);
    broker.stop()?;
    let log = log(scratch);
    assert!(!log.contains("damaged") && !log.contains("too many open files"), "{log}");
    Ok(format!("{PARTITIONS} partitions with {LIMIT} descriptors"))
}

/// The kernel refuses every descriptor for a while, as if the whole system had run out.
pub fn refused_descriptors_only_delay(scratch: &Scratch) -> Result<String, String> {
    let broker = start(scratch)?;
    let mut client = Client::connect(broker.address);
    client.ensure_topic(TOPIC, PARTITIONS, &[])?;
    write_all_partitions(&mut client);
    let pid = Pid::from_raw(broker.pid() as i32);
    let set_limit = |current| {
        prlimit(pid, Resource::Nofile, Rlimit { current: Some(current), maximum: Some(LIMIT) })
    };
    set_limit(3).map_err(text)?;
    let writing = std::thread::spawn(move || write_all_partitions(&mut client));
    eventually(|| log(scratch), |log| log.contains("too many open files"));
    set_limit(LIMIT).map_err(text)?;
    writing.join().map_err(|_| "the write failed")?;
    broker.stop()?;
    let broker = start(scratch)?;
    assert_eq!(read_all_partitions(&mut Client::connect(broker.address)), bytes_of_writes(2));
    broker.stop()?;
    Ok("the broker waited, and lost nothing".to_owned())
}
