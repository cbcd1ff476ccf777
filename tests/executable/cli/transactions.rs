//! Transactions, through all commands that write, read, show or end them.

use std::fs;
use std::io::Write as _;
use std::process::{Child, Stdio};

use millstream::client::Connection;
use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millstream::protocol::{Array, Records};
use millstream::record::{BatchBuilder, BatchOptions, NewRecord, Producer};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream_testing::command::{Load, finish, millstream, signal, wait};
use millstream_testing::node::Node;
use millstream_testing::waiting::{PATIENCE, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::inspect::inspect;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn start(setting: &str) -> Node {
    let options = format!(
        "--set group.initial.rebalance.delay.ms=0 --set transaction.state.log.num.partitions=1 \
         --set transaction.abort.timed.out.transaction.cleanup.interval.ms=100{setting}"
    );
    let broker = Node::start_with(&words(&options));
    broker.run(&words("topics create t --partitions 1 --set segment.bytes=1048576"));
    broker
}

fn ask(broker: &Node, line: &str) -> Value {
    serde_json::from_slice(&broker.run(&words(&format!("{line} --json")))).unwrap()
}

fn end(broker: &Node, isolation: &str) -> Value {
    ask(broker, &format!("offsets list t --isolation {isolation}"))[0]["end"].clone()
}

/// The committed values, read once all markers are written.
fn committed(broker: &Node) -> String {
    let ends = || ["read_committed", "read_uncommitted"].map(|isolation| end(broker, isolation));
    eventually(ends, |[stable, last]| stable == last);
    String::from_utf8(broker.run(&words("consume t --isolation read_committed"))).unwrap()
}

/// Starts a producer that has written one record in an open transaction and waits for more input.
fn open(broker: &Node, options: &str, value: &str) -> Child {
    let mut command = broker.command(&words(&format!("produce t --transactional-id {options}")));
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let line = format!("{value}\n");
    child.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
    eventually(|| broker.run(&["consume", "t"]), |it| it.ends_with(line.as_bytes()));
    child
}

/// Closes a producer's input, checks its exit code, and returns its standard error.
fn close(mut child: Child, exit_code: i32) -> String {
    drop(child.stdin.take());
    wait(&mut child);
    let output = child.wait_with_output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{message}");
    message
}

#[test]
fn an_open_transaction_is_shown_and_holds_readers_back_across_a_kill() {
    let mut broker = start("");
    broker.produce(&["t"], b"before\n");
    let producer = open(&broker, "import", "inside");
    broker.produce(&["t"], b"after\n");
    assert_eq!(broker.run(&words("consume t -g careful --isolation read_committed")), b"before\n");
    assert_eq!(broker.run(&words("consume t -g eager")), b"before\ninside\nafter\n");
    broker.restart();

    assert_eq!([end(&broker, "read_committed"), end(&broker, "read_uncommitted")], [1, 3]);
    let lag =
        |of: &str| ask(&broker, &format!("groups describe {of}"))["offsets"][0]["lag"].clone();
    assert_eq!(lag("careful"), 2);
    assert_eq!(lag("careful --isolation read_committed"), 0);
    assert_eq!(lag("eager --isolation read_committed"), 0);
    let listed = ask(&broker, "transactions list --state ongoing --open-for 0 --topic t");
    assert_eq!(listed[0]["transactional_id"], "import");
    for filter in ["--state Empty", "--open-for 3600", "--hanging"] {
        assert_eq!(ask(&broker, &format!("transactions list {filter}")), json!([]), "{filter}");
    }
    let described = ask(&broker, "transactions describe import");
    assert_eq!(described["partitions"], json!([{"topic": "t", "partition": 0, "start_offset": 1}]));
    let refusal = broker.refuse(&words("transactions abort -t t --partition 0 --start-offset 1"));
    assert!(refusal.contains("`millstream transactions abort import`"), "{refusal}");
    let mut complete = millstream(&words("-- millstream transactions abort im"));
    complete.env("MILLSTREAM_COMPLETE", "fish").env("MILLSTREAM_BOOTSTRAP", broker.bootstrap());
    assert_eq!(finish(complete, b"").stdout, b"import\n");

    close(producer, 0);
    assert_eq!(committed(&broker), "before\ninside\nafter\n");
}

#[test]
fn a_producer_that_does_not_reach_its_commit_leaves_no_records() {
    let broker = start("");
    let mut producer = open(&broker, "a", "interrupted");
    signal(&producer, Signal::INT);
    wait(&mut producer);
    assert!(close(producer, 1).contains("interrupted; the transaction was aborted"));

    let by_operator = open(&broker, "b", "aborted");
    broker.run(&words("transactions abort b"));
    let by_successor = open(&broker, "c", "fenced");
    broker.produce(&words("t --transactional-id c"), b"successor\n");
    let by_timeout = open(&broker, "d --transaction-timeout 3", "late");
    assert_eq!(committed(&broker), "successor\n");
    for producer in [by_operator, by_successor, by_timeout] {
        let message = close(producer, 1);
        assert!(message.contains("it timed out, or another producer"), "{message}");
        assert!(message.contains("the transaction was aborted"), "{message}");
    }

    let line =
        "produce t --transactional-id e --transaction-records 2 --batch-bytes 1 --key-separator :";
    let output = finish(broker.command(&words(line)), b"k:1\nk:2\nk:3\nk:4\nk:5\nno key\n");
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(message.ends_with("aborted (committed before that: 4 records)\n"), "{message}");
    assert_eq!(committed(&broker), "successor\n1\n2\n3\n4\n");
}

#[test]
fn markers_and_aborted_records_have_no_lag_time() {
    let mut broker = start("");
    broker.produce(&words("t --transactional-id a"), b"read\n");
    let producers = [open(&broker, "b", "aborted"), open(&broker, "c", "aborted too")];
    for (id, producer) in ["b", "c"].into_iter().zip(producers) {
        broker.run(&["transactions", "abort", id]);
        close(producer, 1);
    }
    assert_eq!(committed(&broker), "read\n");
    broker.run(&words("groups reset-offsets g -t t --to 1 --execute"));
    // Whether the command, its `read_committed` variant and the metric each show a lag time.
    let lags = |broker: &Node| {
        let described =
            |of: &str| ask(broker, &format!("groups describe {of}"))["offsets"][0].clone();
        let [all, stable] = ["g", "g --isolation read_committed"].map(described);
        let metric =
            broker.metrics().remove("millstream_group_lag_seconds{group=\"g\",topic=\"t\"}");
        [all["lag_seconds"].as_f64(), stable["lag_seconds"].as_f64(), metric]
            .map(|it| Some(it? > 0.0))
    };
    assert_eq!(lags(&broker), [Some(false); 3]);
    // After a restart the batches are no longer in memory.
    broker.stop();
    broker.restart();
    assert_eq!(lags(&broker), [Some(false); 3]);
    let producer = open(&broker, "b", "unread");
    assert_eq!(lags(&broker), [Some(true), Some(false), Some(true)]);
    close(producer, 0);
    assert_eq!(committed(&broker), "read\nunread\n");
    assert_eq!(lags(&broker), [Some(true); 3]);
}

#[test]
fn mistakes_are_explained() {
    let broker = start("");
    broker.produce(&words("t --transactional-id idle"), b"");
    for (line, expected) in [
        ("transactions describe", "which transactional id?"),
        ("transactions abort unknown", "there is no transactional id unknown"),
        ("transactions abort --transactional-id idle", "no open transaction: it is Empty"),
        ("transactions abort -t t --partition 7 --start-offset 0", "no open transaction starts"),
        ("transactions list --hanging --topic missing", "topic missing"),
        ("produce t --transactional-id a --acks 1", "--acks all"),
        ("produce t --transactional-id a --transaction-timeout 901", "above the broker's limit"),
        ("bench --transaction-records 1 --no-idempotence", "need --acks all and idempotence"),
    ] {
        let message = broker.refuse(&words(line));
        assert!(message.contains(expected), "{line}: {message}");
    }
}

/// Writes a transactional batch that no coordinator knows about.
fn hang(broker: &Node) {
    let producer =
        Producer { id: ProducerId::new(77), epoch: ProducerEpoch::new(3), base_sequence: 0 };
    let options = BatchOptions { producer, transactional: true, ..BatchOptions::default() };
    let (mut builder, mut batch) = (BatchBuilder::new(options), Vec::new());
    let record = NewRecord { timestamp: Timestamp::new(1), key: None, value: None, headers: &[] };
    builder.append(&record).unwrap();
    builder.finish(&mut batch).unwrap();
    let partitions = [PartitionProduceData { index: 0, records: Some(Records::Bytes(&batch)) }];
    let partition_data = Array::new(&partitions);
    let topics = [TopicProduceData { name: "t", partition_data, ..Default::default() }];
    let (transactional_id, topic_data) = (Some("stray"), Array::new(&topics));
    let request = ProduceRequest {
        transactional_id,
        acks: -1,
        timeout_ms: 30_000,
        topic_data,
        ..Default::default()
    };
    Connection::open(&broker.bootstrap(), PATIENCE).unwrap().call_at_most(11, &request).unwrap();
}

#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let broker = start(" --set transaction.partition.verification.enable=false");
    broker.produce(&["t"], b"before\n");
    hang(&broker);
    broker.produce(&["t"], b"after\n");
    let hanging = ask(&broker, "transactions list --hanging");
    assert_eq!([&hanging[0]["producer_id"], &hanging[0]["start_offset"]], [77, 1]);
    let listed = ask(&broker, "transactions list --topic t --open-for 60");
    assert_eq!([&listed[0]["state"], &listed[0]["start_offset"]], [&json!("Hanging"), &json!(1)]);
    let shown = String::from_utf8(broker.run(&words("transactions list --topic t"))).unwrap();
    assert!(shown.contains("hanging") && shown.contains(" 77 "), "{shown}");
    assert_eq!(ask(&broker, "transactions list --topic t --state Empty"), json!([]));
    let (code, findings) = super::upkeep::doctor(&broker, "");
    assert!(code == Some(3) && findings[0].ends_with("of t-0 at offset 1"), "{findings:?}");
    broker.run(&words("transactions abort --topic t --partition 0 --start-offset 1"));
    assert_eq!(ask(&broker, "transactions list --hanging"), json!([]));
    assert_eq!(committed(&broker), "before\nafter\n");
}

#[test]
fn inspect_compares_the_transaction_index_with_the_markers() {
    let mut broker = start("");
    broker.produce(&words("t --transactional-id a"), b"kept\n");
    let producer = open(&broker, "a", "dropped");
    broker.run(&words("transactions abort a"));
    close(producer, 1);
    // Seals the first segment.
    broker.produce(&["t"], ("x".repeat(700_000) + "\n").repeat(2).as_bytes());
    broker.stop();
    let partition = |options| inspect(&broker.data(), &words(options)).0["partitions"][0].clone();
    let found = partition("--topic t --records");
    let summary =
        json!({"commit_markers": 1, "abort_markers": 1, "index": "1 verified", "open": []});
    assert_eq!(found["transactions"], summary);
    assert_eq!([1, 3].map(|at| &found["records"][at]["marker"]), ["commit", "abort"]);
    assert_eq!(found["transaction_index"][0]["first_offset"], 2);
    let states = &partition("--topic __transaction_state --records")["transaction_states"];
    assert_eq!([&states[1]["state"], &states[1]["partitions"]], ["Ongoing", "t:0"]);

    let path = broker.data().join("t-0/00000000000000000000.txnindex");
    let mut bytes = fs::read(&path).unwrap();
    // With this first offset the entry would hide the committed record.
    bytes[17] = 0;
    for (len, expected) in [(34, "1 that do not match"), (20, "is damaged"), (0, "1 missing")] {
        fs::write(&path, &bytes[..len]).unwrap();
        let verdict = partition("--topic t")["transactions"]["index"].to_string();
        assert!(verdict.contains(expected), "{verdict}");
    }
}

/// Starts a command that writes to the topic, and calls `disturb` three times. The command makes
/// progress before and after each, unless it has ended.
fn disturbed(broker: &mut Node, line: &str, disturb: fn(&mut Node)) -> Load {
    let mut running = Load::start(broker.command(&words(line)));
    for round in 0..=3 {
        if round > 0 {
            disturb(broker);
        }
        let before = end(broker, "read_uncommitted").as_i64().unwrap();
        eventually(
            || (running.0.try_wait().unwrap(), end(broker, "read_committed").as_i64()),
            |(exit, end)| exit.is_some() || *end > Some(before + 100),
        );
    }
    running
}

fn parse(report: &str) -> Value {
    serde_json::from_str(report).unwrap()
}

/// Fences all producers by taking over their transactional ids.
fn fence_all(broker: &mut Node) {
    for listed in ask(broker, "transactions list").as_array().unwrap() {
        let id = listed["transactional_id"].as_str().unwrap();
        broker.produce(&["t", "--transactional-id", id], b"");
    }
}

#[test]
fn verify_finds_transactions_whole_after_kills() {
    let mut broker = start("");
    broker.run(&words("topics alter t --partitions 3"));
    let line = "verify --transactions --topic t --duration 600 --producers 4 -s 100 --json";
    let result = parse(&disturbed(&mut broker, line, Node::restart).interrupt());
    let acknowledged = result["acknowledged"].as_u64().unwrap();
    assert!(acknowledged > 0);
    assert_eq!(result["verdicts"][2]["records"], acknowledged);
}

#[test]
fn verify_checks_a_run_that_died_with_its_broker() {
    let mut broker = start("");
    broker.run(&words("topics alter t --partitions 3"));
    let journal = broker.folder.path().join("journal").display().to_string();
    let line = format!("verify --transactions -t t -d 600 --members 0 -s 100 --journal {journal}");
    let verify = Load::start(broker.command(&words(&line)));
    let noted =
        || serde_json::from_slice(&fs::read(&journal).unwrap_or_default()).unwrap_or(Value::Null);
    eventually(noted, |noted| noted["producers"]["0"]["acknowledged"].as_u64() > Some(0));
    broker.kill();
    drop(verify);
    broker.restart();
    broker.run(&["verify", "--again", &journal]);
}

#[test]
fn bench_commits_every_record_in_both_protocols_while_the_broker_is_killed() {
    for version in [1, 2] {
        let line = format!(
            "bench --json -t t --warm-up 0 -d 3 --rate 500 --producers 2 --transaction-records 20 \
             --transaction-version {version}"
        );
        let mut broker = start("");
        let part = &super::bench::sound(disturbed(&mut broker, &line, Node::restart))["parts"][0];
        assert_eq!(part["ack"]["count"], 1500, "{}", part["errors"]);
        // Each producer has 37 full transactions and a last one of ten records.
        eventually(|| end(&broker, "read_committed").as_i64(), |it| *it >= Some(1500 + 2 * 38));
        let offsets = broker.run(&words("consume t --isolation read_committed --format %p"));
        assert_eq!(offsets.len(), 1500);
    }
}

#[test]
fn bench_goes_on_when_its_producers_are_fenced() {
    let mut broker = start("");
    let line =
        "bench --json -t t --warm-up 0 -d 600 --flat-out --producers 2 --transaction-records 20";
    let part = &parse(&disturbed(&mut broker, line, fence_all).interrupt())["parts"][0];
    assert!(part["errors"]["transaction aborted"].as_u64() > Some(0), "{}", part["errors"]);
    assert!(part["errors"]["records given up"].is_null(), "{}", part["errors"]);
    assert!(part["transactions"]["commit"]["count"].as_u64() > Some(0));
    assert_eq!(ask(&broker, "transactions list --state Ongoing"), json!([]));
}
