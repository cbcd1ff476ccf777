//! The broker's memory stays bounded, no matter what clients announce, send or fail to read.

use std::io::Read as _;
use std::sync::LazyLock;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millstream::protocol::messages::metadata::MetadataRequest;
use millstream::protocol::{Array, ErrorCode};
use millstream::record::{Codec, Compression, compress};
use millstream_testing::client::{Client, Heard, request};
use millstream_testing::requests::{with_fetch, with_produce};
use millstream_testing::waiting::eventually;
use rustix::io::ioctl_fionread;

use super::batches::{MAX_TIMESTAMP, Plain, record_later, varint};
use super::target::Target;

const MIB: u64 = 1 << 20;

/// A shard's memory limit for all requests together, with the settings of these tests.
const REQUEST_MEMORY_BYTES: u64 = 512 * MIB;

#[test]
fn a_thousand_connections_that_announce_much_cost_nothing() {
    let broker = Target::start();
    broker.is_well();
    let before = broker.resident_bytes();
    let announced = (100u32 << 20).to_be_bytes();
    let clients: Vec<Client> = (0..1000)
        .map(|_| {
            let mut client = broker.connect();
            client.send(&announced);
            client
        })
        .collect();
    broker.is_well();
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < 32 * MIB, "{grown} bytes for {} connections", clients.len());
    drop(clients);
    broker.is_well();
}

/// Incomplete requests may fill the request memory but not exceed it; small requests still pass.
#[test]
fn unfinished_requests_hold_a_bounded_amount_and_stop_nobody_else() {
    let broker = Target::start();
    broker.is_well();
    let before = broker.resident_bytes();
    let frame = [&(100u32 << 20).to_be_bytes()[..], &vec![0; 95 << 20]].concat();
    let mut clients = Vec::new();
    for _ in 0..12 {
        let mut client = broker.connect();
        client.stream.set_write_timeout(Some(Duration::from_millis(400))).unwrap();
        // The broker stops reading from some clients, so the write may time out.
        let _ = std::io::Write::write_all(&mut client.stream, &frame);
        clients.push(client);
    }
    broker.is_well();
    let grown = broker.resident_bytes().saturating_sub(before);
    // The bound may be exceeded twice: by the favoured connection, and by a doubling buffer.
    let bound = REQUEST_MEMORY_BYTES + 400 * MIB;
    assert!(grown < bound, "{grown} bytes");
    drop(clients);
    broker.is_well();
}

/// Clients that trickle their frames may hold all request memory, but only until other clients need
/// it.
#[test]
fn whoever_sends_drop_by_drop_makes_way() {
    let broker = Target::start();
    broker.is_well();
    let frame = [&(100u32 << 20).to_be_bytes()[..], &vec![0; 95 << 20]].concat();
    // Three frames fill the memory for large requests, and the fourth has the right to exceed it.
    // Further clients would wait in front of the producer, and add 20 s for every four of them.
    let mut slow: Vec<Client> = (0..4).map(|_| broker.connect()).collect();
    slow.iter_mut().for_each(|client| client.send(&frame));
    let (enough, is_enough) = channel();
    let dripping = std::thread::spawn(move || {
        while is_enough.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            for client in &mut slow {
                let _ = std::io::Write::write(&mut client.stream, &[0]);
            }
        }
        slow
    });
    let mut client = broker.connect();
    client.ensure_topic("large", 1, &[("max.message.bytes", "30000000")]).unwrap();
    let batch = Plain::of(&[&vec![b'x'; 20_000_000]]).bytes();
    assert_eq!(client.produce("large", Some(&batch)).code, 0);
    broker.is_well();
    enough.send(()).unwrap();
    assert_eq!(dripping.join().unwrap()[0].hear(), Heard::Closed, "the memory was not needed");
}

/// Fills a topic and returns the number of bytes written.
fn fill(broker: &Target, topic: &str, batches: usize) -> u64 {
    let mut client = broker.connect();
    client.ensure_topic(topic, 1, &[]).unwrap();
    let batch = Plain::of(&[&vec![b'x'; 1_000_000]]).bytes();
    for _ in 0..batches {
        assert_eq!(client.produce(topic, Some(&batch)).code, 0);
    }
    batch.len() as u64 * batches as u64
}

#[test]
fn readers_that_do_not_read_hold_a_bounded_amount() {
    let broker = Target::start();
    fill(&broker, "much", 64);
    broker.is_well();
    let before = broker.resident_bytes();
    // Each client requests 40 times 50 MB, or endless small responses, and reads nothing.
    let fetch = with_fetch("much", 0, 0, |fetch| request(1, 11, fetch));
    let metadata = request(1, 9, &MetadataRequest::default());
    let mut clients = Vec::new();
    for index in 0..20 {
        let mut client = broker.connect();
        client.stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
        let frames = if index % 2 == 0 { fetch.repeat(40) } else { metadata.repeat(200_000) };
        // The broker stops reading from clients that do not read their responses.
        let _ = std::io::Write::write_all(&mut client.stream, &frames);
        clients.push(client);
    }
    broker.is_well();
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < 128 * MIB, "{grown} bytes");
    // A client that starts reading is served.
    let reader = &mut clients[0];
    for _ in 0..3 {
        // The size of a response depends on how much is still in memory, and so on timing.
        assert!(reader.frame().len() > 1_000_000);
    }
    broker.is_well();
}

/// Responses queued after a waiting request are held until their turn.
#[test]
fn answers_that_wait_for_their_turn_hold_a_bounded_amount() {
    let broker = Target::start();
    broker.connect().ensure_topic("empty", 1, &[]).unwrap();
    fill(&broker, "behind", 64);
    broker.is_well();
    let before = broker.resident_bytes();
    let wait = with_fetch("empty", 0, 600_000, |fetch| request(1, 11, fetch));
    let fetch = with_fetch("behind", 0, 0, |fetch| request(2, 11, fetch));
    let mut clients = Vec::new();
    for _ in 0..10 {
        let mut client = broker.connect();
        client.stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
        let frames = [&wait[..], &fetch.repeat(120)].concat();
        let _ = std::io::Write::write_all(&mut client.stream, &frames);
        clients.push(client);
    }
    broker.is_well();
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < 128 * MIB, "{grown} bytes");
    // Once a record arrives, the responses come in request order.
    let batch = Plain::of(&[b"now"]).bytes();
    assert_eq!(broker.connect().produce("empty", Some(&batch)).code, 0);
    let mut id = [0; 8];
    clients[0].stream.read_exact(&mut id).unwrap();
    assert_eq!(id[4..], 1i32.to_be_bytes());
    broker.is_well();
}

/// A waiting fetch holds state for each of its partitions.
#[test]
fn requests_that_wait_hold_a_bounded_amount() {
    let broker = Target::start();
    broker.connect().ensure_topic("wide", 5000, &[]).unwrap();
    broker.is_well();
    let partition = |partition| FetchPartition { partition, ..Default::default() };
    let partitions: Vec<FetchPartition> = (0..5000).map(partition).collect();
    let topics =
        [FetchTopic { topic: "wide", partitions: Array::new(&partitions), ..Default::default() }];
    let topics = Array::new(&topics);
    let fetch = FetchRequest {
        max_wait_ms: 600_000,
        min_bytes: 1,
        max_bytes: 1,
        session_epoch: -1,
        topics,
        ..Default::default()
    };
    let fetch = request(1, 11, &fetch);
    // Keep the one-time allocations of the first fetch out of the measurement.
    broker.connect().send(&fetch);
    broker.is_well();
    let before = broker.resident_bytes();
    let mut client = broker.connect();
    client.stream.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let _ = std::io::Write::write_all(&mut client.stream, &fetch.repeat(120));
    broker.is_well();
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < 32 * MIB, "{grown} bytes");
}

/// The timestamp of the first record in [`bomb`].
const FIRST: i64 = 1_700_000_000_000;

/// A batch of at most about a megabyte that decompresses to `bytes`: one record of that size, and a
/// small one five milliseconds later.
fn bomb(codec: Codec, bytes: usize) -> Vec<u8> {
    // Attributes, both deltas, a null key, and the length of the value.
    let fields = [0, 0, 0, -1, bytes as i64].map(varint).concat();
    // The value is followed by a count of zero headers.
    let head = [varint((fields.len() + bytes + 1) as i64), fields].concat();
    let (last, end) = (record_later(5, 1, b"last"), head.len() + bytes + 1);
    // The zeros are never written, so they take no memory.
    let mut records = vec![0; end + last.len()];
    records[..head.len()].copy_from_slice(&head);
    records[end..].copy_from_slice(&last);
    let mut section = Vec::new();
    compress(Compression::new(codec), &records, &mut section);
    let batch = Plain::around(2, &section).compressed_by(codec as u8);
    batch.with(MAX_TIMESTAMP, &(FIRST + 5).to_be_bytes()).bytes()
}

/// For each codec, the largest bomb that the limits on compressed and uncompressed size allow, with
/// its uncompressed MiB. The tests share them, since they take seconds to compress.
static BOMBS: LazyLock<[(Codec, usize, Vec<u8>); 4]> = LazyLock::new(|| {
    [(Codec::Gzip, 900), (Codec::Lz4, 200), (Codec::Zstd, 900), (Codec::Snappy, 15)]
        .map(|(codec, mib)| (codec, mib, bomb(codec, mib << 20)))
});

/// Sends `frame` from several clients at once, and returns what each receives.
fn all_at_once(broker: &Target, frame: &[u8]) -> Vec<Heard> {
    let mut clients: Vec<Client> = (0..6).map(|_| broker.connect()).collect();
    clients.iter_mut().for_each(|client| client.send(frame));
    broker.is_well();
    clients.iter_mut().map(Client::hear).collect()
}

/// A timestamp search must decompress the batch on the broker, in any topic: only the records show
/// which of them matches.
#[test]
fn a_search_in_a_decompression_bomb_is_exact_and_holds_little() {
    let broker = Target::start();
    let mut client = broker.connect();
    for (codec, _, batch) in BOMBS.clone() {
        let topic = format!("bomb-{}", codec as u8);
        client.ensure_topic(&topic, 1, &[]).unwrap();
        assert_eq!(client.produce(&topic, Some(&batch)).code, 0, "{codec:?} {} bytes", batch.len());
        let before = broker.resident_bytes();
        let partitions = [ListOffsetsPartition { timestamp: FIRST + 3, ..Default::default() }];
        let topics = [ListOffsetsTopic { name: &topic, partitions: Array::new(&partitions) }];
        let topics = Array::new(&topics);
        let list = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        all_at_once(&broker, &request(1, 5, &list));
        let found = client.ask(5, &list, |answer| {
            let topic = answer.topics.iter().next().unwrap();
            let partition = topic.partitions.iter().next().unwrap();
            (partition.error_code, partition.timestamp, partition.offset)
        });
        assert_eq!(found, (0, FIRST + 5, 1), "{codec:?}");
        let grown = broker.resident_bytes_max().saturating_sub(before);
        // A Snappy block is held in full, and with any codec so is the compressed batch.
        assert!(grown < 96 * MIB, "{codec:?}: {grown} bytes");
        broker.is_well();
    }
}

/// Bombs are decompressed on produce, and recompressed if the topic uses another codec.
#[test]
fn producing_decompression_bombs_holds_little() {
    let broker = Target::start();
    let mut client = broker.connect();
    client.ensure_topic("kept", 1, &[]).unwrap();
    let medium = (Codec::Zstd, 32, bomb(Codec::Zstd, 32 << 20));
    for (codec, mib, batch) in BOMBS.clone().into_iter().chain([medium]) {
        let wanted = if codec == Codec::Zstd { "gzip" } else { "zstd" };
        client.ensure_topic(wanted, 1, &[("compression.type", wanted)]).unwrap();
        for topic in ["kept", wanted] {
            let before = broker.resident_bytes();
            let frame = with_produce(topic, Some(&batch), |produce| request(1, 9, produce));
            all_at_once(&broker, &frame);
            let produced = client.produce(topic, Some(&batch));
            // Recompression holds the whole batch in memory, so it has a lower size limit.
            let refused = topic == wanted && mib > 16;
            let code = if refused { ErrorCode::MessageTooLarge.code() } else { 0 };
            assert_eq!(produced.code, code, "{codec:?} to {topic}");
            let grown = broker.resident_bytes_max().saturating_sub(before);
            assert!(grown < 256 * MIB, "{codec:?} of {mib} MiB: {grown} bytes");
            broker.is_well();
        }
    }
}

/// Batches arrive faster than they can be recompressed: clients send 300 MB to a broker with 64
/// MiB, of which 4 MiB are for batches in flight.
#[test]
fn batches_that_wait_for_a_job_hold_a_bounded_amount() {
    let broker = Target::start_with(&["memory.bytes=67108864"]);
    let settings = [("compression.type", "gzip"), ("compression.gzip.level", "9")];
    broker.connect().ensure_topic("slow", 1, &settings).unwrap();
    broker.is_well();
    let before = broker.resident_bytes();
    let mut dice = millstream::prng::Prng::new(1);
    let noise: Vec<u8> = (0..900_000).map(|_| dice.below(200) as u8).collect();
    let batch = Plain::of(&[&noise]).bytes();
    let frame = with_produce("slow", Some(&batch), |produce| request(1, 9, produce));
    std::thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| {
                let mut client = broker.connect();
                for timeout in
                    [client.stream.set_read_timeout(None), client.stream.set_write_timeout(None)]
                {
                    timeout.unwrap();
                }
                client.send(&frame.repeat(8));
                (0..8).for_each(|_| assert!(!client.frame().is_empty()));
            });
        }
    });
    let grown = broker.resident_bytes_max().saturating_sub(before);
    assert!(grown < 160 * MIB, "{grown} bytes");
    broker.is_well();
}

/// Endless decompression work delays only the clients that cause it; the broker can still open
/// files.
#[test]
fn a_flood_of_decompression_bombs_keeps_nobody_from_the_disk() {
    let broker = Target::start();
    let mut client = broker.connect();
    client.ensure_topic("flood", 1, &[]).unwrap();
    assert_eq!(client.produce("flood", Some(&BOMBS[0].2)).code, 0);
    let partitions = [ListOffsetsPartition { timestamp: 1_600_000_000_000, ..Default::default() }];
    let topics = [ListOffsetsTopic { name: "flood", partitions: Array::new(&partitions) }];
    let topics = Array::new(&topics);
    let list = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    client.send(&request(1, 5, &list));
    let response_bytes = 4 + client.frame().len() as u64;
    let list = request(1, 5, &list).repeat(128);
    let mut clients: Vec<Client> = (0..20).map(|_| broker.connect()).collect();
    clients.iter_mut().for_each(|client| client.send(&list));
    let answered = || {
        clients.iter().map(|it| ioctl_fionread(&it.stream).unwrap()).sum::<u64>() / response_bytes
    };
    eventually(answered, |count| *count > 0);
    // This much data makes the write-ahead log create new files.
    fill(&broker, "beside", 200);
    let searches = answered();
    assert!(searches < 20 * 128 / 2, "the producer has waited for {searches} searches");
}
