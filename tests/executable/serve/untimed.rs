//! Batches of old and faulty clients, under default settings: without timestamps, with a header
//! that understates them, and with broken compression.

use std::fs::File;
use std::time::{Duration, SystemTime};

use millstream::protocol::ErrorCode;
use millstream::record::{
    BatchBuilder, BatchHeader, BatchOptions, Codec, Compression, HEADER_BYTES, NewRecord,
    TimestampType, crc32c,
};
use millstream::types::Timestamp;
use millstream_testing::client::Client;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

use super::tiering::{MEBIBYTE, Tiered};

const DAY: Duration = Duration::from_secs(86_400);

fn ago(time: Duration) -> i64 {
    (SystemTime::now() - time).duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as i64
}

fn batch(codec: Codec, millis: i64, value: &str) -> Vec<u8> {
    let options = BatchOptions { compression: Compression::new(codec), ..Default::default() };
    let (mut builder, mut bytes) = (BatchBuilder::new(options), Vec::new());
    let (timestamp, value) = (Timestamp::new(millis), Some(value.as_bytes()));
    builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
    builder.finish(&mut bytes).unwrap();
    bytes
}

fn client_of(node: &Node, topics: &[&str]) -> Client {
    let mut client = Client::connect(node.bootstrap().parse().unwrap());
    // The brokers of tests keep all records by default.
    let week = [("retention.ms", "604800000")];
    topics.iter().for_each(|topic| client.ensure_topic(topic, 1, &week).unwrap());
    client
}

fn read(node: &Node, arguments: &[&str]) -> String {
    String::from_utf8(node.run(&[&["consume"], arguments].concat())).unwrap()
}

/// Waits until retention has deleted an old record that is written now, twice. A whole check of all
/// partitions lies between the two deletions.
fn await_retention(node: &Node) {
    let mut client = client_of(node, &["witness"]);
    let offsets = || {
        let described = node.run(&["topics", "describe", "witness", "--json"]);
        let described: serde_json::Value = serde_json::from_slice(&described).unwrap();
        ["start_offset", "end_offset"].map(|it| described["partitions"][0][it].as_i64().unwrap())
    };
    for _ in 0..2 {
        assert_eq!(client.produce("witness", Some(&batch(Codec::None, 5, "old"))).code, 0);
        // `consume` would fail if the record were deleted while it runs.
        eventually(offsets, |[start, end]| start == end);
    }
}

#[test]
fn records_without_a_stated_time_stay_for_their_retention() {
    let mut node = Node::start_with(&["--set", "log.retention.check.interval.ms=20"]);
    let mut client = client_of(&node, &["sarama", "bare"]);
    let mut unset = batch(Codec::Gzip, ago(Duration::ZERO), "new");
    let header = BatchHeader::decode(&unset).unwrap();
    let header = header.with_max_timestamp(TimestampType::CreateTime, Timestamp::NONE);
    unset[..HEADER_BYTES].copy_from_slice(&header.encode());
    assert_eq!(client.produce("sarama", Some(&unset)).code, 0);
    assert_eq!(client.produce("bare", Some(&batch(Codec::None, -1, "new"))).code, 0);

    let yesterday = format!("@{}", ago(DAY));
    assert_eq!(read(&node, &["sarama", "--from", &yesterday]), "new\n");
    node.run(&["topics", "trim", "sarama", "--before", &yesterday, "--execute"]);
    let refusal = node.refuse(&["topics", "trim", "bare", "--before", &yesterday, "--execute"]);
    assert!(refusal.contains("have no timestamp"), "{refusal}");
    for _ in 0..2 {
        await_retention(&node);
        assert_eq!([read(&node, &["sarama"]), read(&node, &["bare"])], ["new\n"; 2]);
        node.restart();
    }

    // A run that has yet to finish the segment writes to its file, which makes it new again.
    let segment = node.data().join("bare-0/00000000000000000000.log");
    let after_eight_days = || {
        node.stop();
        if let Ok(file) = File::open(&segment) {
            file.set_modified(SystemTime::now() - 8 * DAY).unwrap();
        }
        node.restart();
        await_retention(&node);
        read(&node, &["bare"])
    };
    eventually(after_eight_days, String::is_empty);
}

#[test]
fn an_uploaded_segment_keeps_its_records_without_a_timestamp_beside_old_ones() {
    let it = Tiered::start(MEBIBYTE);
    it.set(&["retention.ms=7d"]);
    let mut client = client_of(&it.node, &[]);
    assert_eq!(client.produce("t", Some(&batch(Codec::None, ago(8 * DAY), "old"))).code, 0);
    assert_eq!(client.produce("t", Some(&batch(Codec::None, -1, "new"))).code, 0);
    it.node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
    it.wait_for_offset("local_start_offset", 2);
    // The leader applies retention before it takes up the next upload.
    assert_eq!(client.produce("t", Some(&batch(Codec::None, -1, "newer"))).code, 0);
    it.wait_for_offset("local_start_offset", 3);
    assert_eq!(read(&it.node, &["t"]), "old\nnew\nnewer\n");
}

#[test]
fn a_batch_whose_compressed_data_ends_early_is_refused() {
    let node = Node::start();
    let mut client = client_of(&node, &["t"]);
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut cut = batch(codec, ago(Duration::ZERO), "value");
        cut.truncate(cut.len() - 5);
        let length = cut.len() as u32 - 12;
        cut[8..12].copy_from_slice(&length.to_be_bytes());
        let checksum = crc32c(&cut[21..]);
        cut[17..21].copy_from_slice(&checksum.to_be_bytes());
        let code = client.produce("t", Some(&cut)).code;
        assert_eq!(code, ErrorCode::InvalidRecord.code(), "{codec}");
    }
    assert_eq!(client.high_watermark("t"), 0);
}
