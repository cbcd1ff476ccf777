//! `millstream verify` against a real broker that is killed, and one that has lost records.

use millstream_testing::command::{Load, finish};
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::Value;

use super::PRODUCE_REQUESTS;

/// Options for a small run that lasts until it is interrupted.
const SMALL: [&str; 8] =
    ["--duration", "600", "--producers", "3", "--partitions", "2", "--record-size", "300"];

#[test]
fn nothing_is_lost_by_a_broker_that_is_killed_again_and_again() {
    let few = "share.coordinator.state.topic.num.partitions=2";
    let mut broker =
        Node::start_with(&["--set", "group.initial.rebalance.delay.ms=0", "--set", few]);
    let mut verify =
        broker.command(&["verify", "--json", "--duration", "600", "--record-size", "300"]);
    verify.args(["--share-consumers", "2"]);
    let verify = Load::start(verify);
    for _ in 0..4 {
        broker.await_growth(PRODUCE_REQUESTS, 100);
        broker.await_growth("millstream_share_acquired_records_total", 1);
        broker.restart();
    }
    broker.await_growth(PRODUCE_REQUESTS, 100);
    let result: Value = serde_json::from_str(&verify.interrupt()).unwrap();
    let acknowledged = result["acknowledged"].as_u64().unwrap();
    assert!(acknowledged > 100, "{result}");
    let verdicts = result["verdicts"].as_array().unwrap();
    let readings: Vec<_> = verdicts.iter().map(|it| it["reading"].as_str().unwrap()).collect();
    assert_eq!(readings, ["meanwhile", "as a group", "as a share group", "afterwards"]);
    assert!(verdicts.iter().all(|it| it["records"].as_u64().unwrap() >= acknowledged), "{result}");
    assert_eq!(broker.run(&["topics", "list", "--json"]), b"[]\n", "its topic is deleted");
}

#[test]
fn what_is_lost_later_is_named() {
    let broker = Node::start();
    let journal = broker.folder.path().join("journal");
    let journal = journal.to_str().unwrap();
    let write = ["verify", "--members", "0", "--topic", "kept", "--journal", journal];
    let verify = Load::start(broker.command(&[&write[..], &SMALL].concat()));
    let end = || {
        let listed = finish(broker.command(&["offsets", "list", "kept", "--json"]), b"").stdout;
        serde_json::from_slice::<Value>(&listed).unwrap_or_default()[1]["end"].as_u64()
    };
    eventually(end, |end| *end > Some(100));
    verify.interrupt();
    let again = ["verify", "--again", journal];
    let told = String::from_utf8(broker.run(&again)).unwrap();
    assert!(told.ends_with("records read, no errors\n"), "{told}");
    broker.run(&["topics", "trim", "kept", "--partition", "1", "--before", "7", "--execute"]);
    let output = finish(broker.command(&again), b"");
    let told = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(3), "{told}");
    assert_eq!(super::verdicts::code_without_reader(broker.command(&again)), Some(3));
    // Only the second of the three producers writes to the second partition.
    let lost =
        "partition 1: lost 7 records of producer 1, from number 0 on, expected before offset 7";
    assert!(told.contains(lost), "{told}");
}

#[test]
fn a_journal_takes_the_place_of_nothing() {
    let broker = Node::start();
    // A rename would replace a link to a device just like the device itself.
    let journal = broker.folder.path().join("null");
    std::os::unix::fs::symlink("/dev/null", &journal).unwrap();
    let arguments = [&["verify", "--journal", journal.to_str().unwrap()], &SMALL[..]].concat();
    assert!(broker.refuse(&arguments).contains("exists already"));
    assert!(journal.is_symlink());
    assert_eq!(broker.run(&["topics", "list", "--json"]), b"[]\n", "nothing was begun");
}
