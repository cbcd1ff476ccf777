//! A copy takes no writes and deletes nothing by itself, until the switch.

use millstream::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic,
};
use millstream::protocol::{Array, ErrorCode};
use millstream::record::Batches;
use millstream_testing::client::{ask, decode, exchange};
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::Value;

use super::{attempt, await_text, create_mirror, run};
use crate::transactional::{OK, WireProducer, code, produced};

fn start(settings: &[&str]) -> Node {
    let few = [
        "transaction.state.log.num.partitions=1",
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    Node::start_with(&Vec::from_iter(few.iter().chain(settings).flat_map(|it| ["--set", it])))
}

fn partition(node: &Node, topic: &str) -> Value {
    let (_, text) = attempt(node, &format!("topics describe {topic} --json"));
    serde_json::from_str::<Value>(&text).unwrap_or_default()["partitions"][0].clone()
}

/// The base offsets of the batches that a fetch of `t` returns.
fn fetched(node: &Node, version: i16, fetch_offset: i64) -> Vec<i64> {
    let partitions =
        [FetchPartition { fetch_offset, partition_max_bytes: i32::MAX, ..Default::default() }];
    let topics =
        [FetchTopic { topic: "t", partitions: Array::new(&partitions), ..Default::default() }];
    let frame = ask(
        node.address,
        version,
        &FetchRequest { topics: Array::new(&topics), ..Default::default() },
    );
    let response: FetchResponse<'_> = decode(&frame, version);
    let data = response.responses.iter().flat_map(|it| it.partitions).next().unwrap();
    assert_eq!(data.error_code, 0);
    Batches::new(data.records.unwrap().bytes()).map(|it| it.header().base_offset.get()).collect()
}

#[test]
fn writers_are_refused_until_the_switch_and_readers_pass_its_reset() {
    let (source, mut target) = (start(&[]), start(&[]));
    run(&source, "topics create t --partitions 1");
    let foreign = WireProducer::started(source.address, "x", "t");
    assert_eq!(foreign.produce(12, 0, 0, 1), OK);
    create_mirror(&source, &target, "");
    eventually(|| partition(&target, "t"), |it| it["end_offset"] == 1);

    let mut own = WireProducer::started(target.address, "x", "t");
    let (error, message) =
        produced(&exchange(own.address, &own.produce_frame(12, 0, 0, (2, 4))), 12);
    assert!(message.contains("`millstream mirror promote m`"), "{message}");
    let marker = WireProducer { address: target.address, ..foreign }.write_marker(0);
    assert_eq!([code(error), marker, own.add(3, &[0])[0]], [ErrorCode::PolicyViolation; 3]);
    assert_eq!(attempt(&target, "topics trim t --before end --execute").0, 1);

    run(&target, "mirror failover m --execute");
    target.stop();
    target.restart();
    assert_eq!([10, 11].map(|version| fetched(&target, version, 2)), [vec![], vec![2]]);
    assert_eq!((own.produce(12, 0, 0, 2), own.end(5, true)), (OK, OK));
    let read = await_text(&target, "consume t --isolation read_committed --format <%o>", "<3>");
    assert!(!read.contains("<0>"), "{read}");
    assert_eq!(fetched(&target, 10, 2), [3, 4]);
    let shared = run(&target, "consume t --share-group s --from beginning --max 2 --format <%o>");
    assert_eq!(shared, "<0><3>");
}

#[test]
fn retention_waits_for_the_switch_and_a_tiered_copy_follows_the_start_of_its_source() {
    let bucket = Folder::in_memory();
    let source = start(&[]);
    let target = start(&[
        "remote.log.storage.system.enable=true",
        &format!("remote.log.storage.url=file://{}", bucket.path().display()),
        "remote.log.manager.task.interval.ms=50",
        "remote.log.upload.interval.max.ms=10",
        "log.retention.check.interval.ms=50",
    ]);
    for topic in ["local", "tiered"] {
        run(&source, &format!("topics create {topic} --partitions 1"));
        source.produce(&[topic], b"a\nb\nc\n");
    }
    create_mirror(&source, &target, "");
    for topic in ["local", "tiered"] {
        eventually(|| partition(&target, topic), |it| it["end_offset"] == 3);
    }
    run(&target, "configs set --topic tiered remote.storage.enable=true local.retention.bytes=0");
    eventually(|| partition(&target, "tiered"), |it| it["local_start_offset"] == 3);
    run(&source, "topics trim tiered --before 1 --execute");
    eventually(|| partition(&target, "tiered"), |it| it["start_offset"] == 1);

    run(&target, "mirror pause m");
    run(&target, "topics create own --partitions 1 --set remote.storage.enable=true");
    for topic in ["local", "tiered", "own"] {
        run(&target, &format!("configs set --topic {topic} retention.ms=1"));
    }
    // Retention has run when a topic of the target's own has lost its record.
    target.produce(&["own"], b"a\n");
    eventually(|| partition(&target, "own"), |it| it["start_offset"] == 1);
    assert_eq!(
        [run(&target, "consume local"), run(&target, "consume tiered")],
        ["a\nb\nc\n", "b\nc\n"]
    );
    run(&target, "mirror failover m --execute");
    for topic in ["local", "tiered"] {
        eventually(|| partition(&target, topic), |it| it["start_offset"] == 4);
    }
}
