//! `consume --share-group`, and the commands that show and change share groups.

use std::time::Duration;

use millstream::client::{Cluster, ShareConsumer, SharePoll};
use millstream::load::AcknowledgeType;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::inspect::inspect;

const SMALL: &str = "--set offsets.topic.num.partitions=1 \
    --set share.coordinator.state.topic.num.partitions=1 --set group.share.assignment.interval.ms=0";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn run(broker: &Node, line: &str) -> String {
    String::from_utf8(broker.run(&words(line))).unwrap()
}

/// Returns the offset and the delivery count of each record that group `g` gets.
fn consume(broker: &Node, options: &str) -> String {
    run(broker, &format!("consume t --share-group g --format %o:%d, {options}"))
}

/// Returns some fields of the only partition of group `g`.
fn described(broker: &Node, fields: &str) -> Value {
    let group: Value = serde_json::from_str(&run(broker, "groups describe g --json")).unwrap();
    words(fields).into_iter().map(|field| group["offsets"][0][field].clone()).collect()
}

#[track_caller]
fn refuses(broker: &Node, line: &str, expected: &str) {
    let message = broker.refuse(&words(line));
    assert!(message.contains(expected), "{line}: {message}");
}

#[test]
fn a_queue_is_consumed_described_reset_and_deleted() {
    let mut broker = Node::start_with(&words(SMALL));
    run(&broker, "topics create t --partitions 1");
    broker.produce(&["t"], b"0\n1\n2\n3\n4\n5\n6\n7\n");
    assert_eq!(consume(&broker, "--from 1 --max 1"), "1:1,");
    assert_eq!(consume(&broker, "--from beginning --max 1 --release"), "2:1,");
    assert_eq!(consume(&broker, "--max 1 --reject"), "2:2,");
    assert_eq!(described(&broker, "in_flight redelivered"), json!([0, 1]));
    hold_two_records(&broker);
    broker.restart();
    let rest = run(&broker, "consume t --share-group g");
    assert_eq!((rest.as_str(), consume(&broker, "").as_str()), ("3\n4\n5\n6\n7\n", ""));
    assert_eq!(described(&broker, "start_offset lag lag_seconds"), json!([8, 0, 0]));

    run(&broker, "groups reset-offsets g --all-topics --to -2 --execute");
    run(&broker, "groups reset-offsets plain --topic t --to 1 --execute");
    let listed: Value = serde_json::from_str(&run(&broker, "groups list --lag --json")).unwrap();
    assert_eq!([&listed[0]["type"], &listed[0]["lag"]], [&json!("share"), &json!(2)]);
    let tables = run(&broker, "groups describe --all-groups");
    assert!(tables.contains("COMMITTED") && tables.contains("WAITING"), "{tables}");
    assert_eq!(consume(&broker, ""), "6:1,7:1,");
    refuses(&broker, "consume t --group g", "use --share-group");
    refuses(&broker, "consume t --share-group plain", "share group plain");

    run(&broker, "offsets delete --group g --topic t");
    run(&broker, "configs set --group g share.auto.offset.reset=earliest");
    assert_eq!(consume(&broker, "--max 1"), "0:1,");
    run(&broker, "groups delete g plain");
    assert_eq!(run(&broker, "groups list --json"), "[]\n");
    broker.stop();
    let (report, _) = inspect(&broker.data(), &words("--topic __share_group_state --records"));
    let states = report["partitions"][0]["share_states"].as_array().unwrap();
    assert!(states.iter().any(|it| it["batches"] == "2-2:Available:1"), "{states:?}");
    assert_eq!(states.last().unwrap()["type"], "tombstone");
}

/// Describes group `g` while a member holds two of its five unfinished records.
fn hold_two_records(broker: &Node) {
    let mut cluster = Cluster::new(&broker.bootstrap()).unwrap();
    let topics = vec![cluster.topic("t", false).unwrap()];
    let mut consumer = ShareConsumer::new("g", cluster, topics);
    let wait = Duration::from_millis(100);
    let poll = || consumer.poll(wait, Some(2), |_, _| AcknowledgeType::Accept).unwrap();
    eventually(poll, |it| *it == SharePoll::Busy);
    let figures = described(broker, "start_offset lag waiting in_flight members");
    assert_eq!(figures, json!([3, 5, 3, 2, 1]));
    assert!(described(broker, "lag_seconds")[0].as_f64().unwrap() > 0.0);
    refuses(broker, "groups reset-offsets g --all-topics --to end --execute", "stop its consumers");
    refuses(broker, "groups delete g", "stop its consumers");
    // The consumer is dropped without sending its acknowledgements.
}
