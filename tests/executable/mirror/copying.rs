//! Batches and log starts reach the target unchanged, across kills and from a source with bad bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millstream::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millstream::protocol::{ApiKey, Array};
use millstream::record::{BatchBuilder, BatchOptions, Batches, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::client::Client;
use millstream_testing::node::Node;
use millstream_testing::requests::with_fetch;
use millstream_testing::waiting::eventually;

use super::proxy::{has_key, start_behind_proxy};
use super::{await_text, create_mirror, run};

/// Appends a batch of three records to partition 0. Creates the topic if it is missing.
pub fn write(node: &Node, topic: &str, value: &[u8]) {
    write_nullable(node, topic, Some(value));
}

/// The records have the key `k`.
pub fn write_nullable(node: &Node, topic: &str, value: Option<&[u8]>) {
    let (mut builder, mut batch) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let record = NewRecord { timestamp: Timestamp::new(1), key: Some(b"k"), value, headers: &[] };
    (0..3).for_each(|_| builder.append(&record).unwrap());
    builder.finish(&mut batch).unwrap();
    let mut client = Client::connect(node.address);
    client.ensure_topic(topic, 1, &[]).unwrap();
    assert_eq!(client.produce(topic, Some(&batch)).code, 0);
}

pub fn trim(node: &Node, name: &str, offset: i64) {
    let partitions = [DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = [DeleteRecordsTopic { name, partitions: Array::new(&partitions) }];
    let request = DeleteRecordsRequest { topics: Array::new(&topics), timeout_ms: 60_000 };
    Client::connect(node.address).ask(2, &request, |answer| {
        assert!(
            answer.topics.iter().flat_map(|it| it.partitions).all(|it| it.low_watermark == offset)
        );
    });
}

/// The log start, the high watermark, and the base offsets and checksums from `offset` on.
pub fn content(node: &Node, topic: &str, offset: i64) -> (i64, i64, Vec<(i64, u32)>) {
    with_fetch(topic, offset, 0, |fetch| {
        Client::connect(node.address).ask(11, fetch, |answer| {
            let data = answer.responses.iter().next().unwrap().partitions.iter().next().unwrap();
            let batches = Batches::new(data.records.map_or(&[], |it| it.bytes()));
            let intact = batches
                .filter(|it| it.checksum_holds())
                .map(|it| (it.header().base_offset.get(), it.header().crc));
            (data.log_start_offset, data.high_watermark, intact.collect())
        })
    })
}

#[track_caller]
pub fn await_copy(source: &Node, target: &Node, topic: &str, offset: i64) {
    let expected = content(source, topic, offset);
    eventually(|| content(target, topic, offset), |it| *it == expected);
}

#[test]
fn batches_and_log_starts_are_copied_across_kills_of_both_sides() {
    let (mut source, mut target) = (Node::start(), Node::start_with(&["--cores", "2"]));
    (0..12).for_each(|it| write(&source, "large", &vec![it; 200_000]));
    for (topic, start) in [("inside", 4), ("empty", 6)] {
        (0..2).for_each(|it| write(&source, topic, &[it]));
        trim(&source, topic, start);
    }
    create_mirror(&source, &target, "");
    for (topic, start) in [("large", 0), ("inside", 4), ("empty", 6)] {
        await_copy(&source, &target, topic, start);
    }
    target.kill();
    (0..2).for_each(|it| write(&source, "empty", &[it]));
    trim(&source, "empty", 10);
    trim(&source, "inside", 6);
    write(&source, "large", b"after the target's kill");
    target.restart();
    for (topic, start) in [("large", 36), ("inside", 6), ("empty", 10)] {
        await_copy(&source, &target, topic, start);
    }
    source.restart();
    write(&source, "large", b"after the source's kill");
    trim(&source, "large", 37);
    await_copy(&source, &target, "large", 39);
}

const BAIT: &[u8] = b"a value whose response is altered";
/// Each takes a frame without its length, and the position of [`BAIT`] in it.
const FAULTS: [fn(&mut Vec<u8>, usize); 6] = [
    |frame, at| frame[at] ^= 1,
    |frame, at| frame.truncate(at),
    |frame, _| frame[4..].fill(0xff),
    |frame, _| frame[0] ^= 1,
    // The batch begins 68 bytes before its first value, with its base offset and its length.
    |frame, at| frame[at - 68] = 0x7f,
    |frame, at| frame[at - 60] = 0x7f,
];
const FOR_EVER: usize = usize::MAX;

/// Alters the next `faults` responses that have [`BAIT`].
fn damage(response: &mut Vec<u8>, faults: &AtomicUsize) {
    let Some(at) = response.windows(BAIT.len()).position(|it| it == BAIT) else { return };
    match faults.load(Ordering::SeqCst) {
        0 => {}
        FOR_EVER => FAULTS[0](response, at),
        _ => FAULTS[faults.fetch_sub(1, Ordering::SeqCst) - 1](response, at),
    }
}

#[test]
fn bad_bytes_are_fetched_again_and_stop_the_partition_only_if_they_last() {
    let faults = Arc::new(AtomicUsize::new(0));
    let shared = faults.clone();
    let source = start_behind_proxy(&[], move |request, response| {
        if has_key(request, ApiKey::Fetch) {
            damage(response, &shared);
        }
    });
    let target = Node::start();
    write(&source, "t", b"intact");
    create_mirror(&source, &target, "");
    await_copy(&source, &target, "t", 0);
    faults.store(FAULTS.len(), Ordering::SeqCst);
    write(&source, "t", BAIT);
    await_copy(&source, &target, "t", 0);
    assert_eq!(faults.swap(FOR_EVER, Ordering::SeqCst), 0);
    let before = content(&target, "t", 0);
    write(&source, "t", BAIT);
    await_text(&target, "mirror status m", "damaged batch at offset 6");
    assert_eq!(content(&target, "t", 0), before);
    faults.store(0, Ordering::SeqCst);
    run(&target, "mirror resume m");
    await_copy(&source, &target, "t", 0);
}
