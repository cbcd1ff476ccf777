//! `top`, `slowlog` and `check`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use millstream_testing::command::{binary, failure, finish, millstream, wait};
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;
use serde_json::Value;

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

#[test]
fn the_slowest_requests_say_what_they_waited_for() {
    let broker = Node::start();
    broker.produce(&["t"], b"one\n");
    broker.run(&["consume", "t"]);
    let slowest = broker.watch(&["slowlog", "--api", "produce", "--json"]);
    let slowest: Value = serde_json::from_str(&slowest).unwrap();
    let produce = &slowest[0];
    assert_eq!((&produce["api"], &produce["client"]), (&"Produce".into(), &"millstream".into()));
    assert_eq!((&produce["partitions"], &produce["address"]), (&1.into(), &"127.0.0.1".into()));
    let seconds = |name: &str| produce[format!("{name}_seconds")].as_f64().unwrap();
    let stages = ["socket", "room", "prepare", "append", "commit", "answer"].map(seconds);
    assert!(seconds("commit") > 0.0, "{produce}");
    assert!((stages.iter().sum::<f64>() - seconds("total")).abs() < 1e-9, "{produce}");
    let table = broker.watch(&["slowlog", "--max", "3"]);
    assert!(table.starts_with("AT ") && table.lines().count() == 4, "{table}");
    // The order depends on timing, so the produce may not be among the three.
    let table = broker.watch(&["slowlog", "--api", "produce"]);
    let is_shown = seconds("commit") > seconds("total") / 10.0;
    let row = table.lines().nth(1).unwrap();
    assert_eq!(row.contains("commit"), is_shown, "{table}{produce}");
}

#[test]
fn requests_that_waited_during_a_checkpoint_say_so() {
    let start = |interval: &str| {
        let broker = Node::start_with(&["--set", &format!("checkpoint.interval.ms={interval}")]);
        // The start ends with a checkpoint.
        eventually(
            || broker.metrics()["millstream_checkpoint_seconds_count"],
            |count| *count > 0.0,
        );
        broker
    };
    let named = |broker: &Node, rate: &str| {
        let line = format!("bench --json -t t --rate {rate} --groups 0 --warm-up 0 -d 1");
        let command = broker.command(&Vec::from_iter(line.split(' ')));
        super::bench::sound(millstream_testing::command::Load::start(command));
        let json = broker.watch(&["slowlog", "--api", "produce", "--json"]);
        let table = broker.watch(&["slowlog", "--api", "produce"]);
        let rows: Vec<Value> = serde_json::from_str(&json).unwrap();
        let count = rows.iter().filter(|row| row["during_checkpoint"] == true).count();
        assert_eq!(table.matches("(checkpoint)").count(), count, "{table}");
        count
    };
    // So few bytes trigger no checkpoint.
    assert_eq!(named(&start("600000"), "10"), 0);
    let broker = start("10");
    eventually(|| named(&broker, "500"), |count| *count > 0);
}

#[test]
fn top_shows_what_happened_between_two_looks() {
    let broker = Node::start();
    let views = broker.watch(&["top", "--count", "2", "--interval", "0.2"]);
    assert_eq!(views.matches("Millstream ").count(), 2, "{views}");
    for words in ["partitions: 0", "CORE  BUSY", " %", "REQUESTS", "commits to disk"] {
        assert!(views.contains(words), "{words}: {views}");
    }
    assert!(!views.contains('\x1b'), "nobody looks: {views}");
}

/// Runs on a terminal that `script` provides.
#[test]
fn top_waits_for_a_broker_that_restarts_and_ends_with_a_key() {
    let mut broker = Node::start();
    let binary = binary().display().to_string();
    let line = format!("{binary} top --interval 0.1 --admin {}", broker.admin_address());
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().unwrap();
    let (mut keys, mut screen) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let mut await_words = |words: &str| {
        let (mut seen, mut some) = (String::new(), [0; 4096]);
        while !seen.contains(words) {
            let read = screen.read(&mut some).unwrap();
            assert!(read > 0, "{words}: {seen}");
            seen += &String::from_utf8_lossy(&some[..read]);
        }
    };
    await_words("LONGEST TURN");
    broker.kill();
    await_words("waiting for the broker");
    broker.restart();
    await_words("LONGEST TURN");
    keys.write_all(b"q").unwrap();
    wait(&mut child);
    assert!(child.wait().unwrap().success());
}

#[test]
fn a_silent_admin_port_is_reported_before_the_timeout() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let admin = silent.local_addr().unwrap().to_string();
    let said = text(finish(millstream(&["top", "--admin", &admin, "--timeout", "3"]), b"").stderr);
    assert!(said.contains("waiting for 2 s") && said.contains("did not respond in 3 s"), "{said}");
}

#[test]
fn who_asks_nobody_learns_where_to_ask() {
    let message = failure(millstream(&["top", "--admin", &free_address().to_string()]));
    assert!(message.contains("Is a broker running?") && message.contains("--admin"), "{message}");
    assert!(!message.contains("  ") && !message.contains('\\'), "{message}");
    let broker = Node::start();
    let message = failure(millstream(&["slowlog", "--admin", &broker.bootstrap()]));
    assert!(message.contains("is not an admin port: it does not speak HTTP"), "{message}");
}

#[test]
fn a_machine_is_checked_and_left_as_it_was() {
    let scratch = Folder::temporary();
    let data = scratch.path().join("data/not/there");
    let data = data.to_str().unwrap();
    let output = finish(millstream(&["check", "--data", data, "--json"]), b"");
    let checked: Value = serde_json::from_slice(&output.stdout).unwrap();
    let findings = checked["findings"].as_array().unwrap();
    let is_bad = findings.iter().any(|finding| finding["grade"] == "bad");
    assert_eq!(output.status.code(), Some(if is_bad { 3 } else { 0 }), "{checked}");
    for subject in
        ["kernel", "io_uring", "descriptors", "cores", "clock", "space", "durable writes"]
    {
        assert!(
            findings.iter().any(|finding| finding["subject"] == subject),
            "{subject}: {checked}"
        );
    }
    let remedied = |finding: &Value| (finding["grade"] == "good") == finding["remedy"].is_null();
    assert!(findings.iter().all(remedied), "{checked}");
    assert!(checked["disk"]["write_bytes_per_second"].as_u64().unwrap() > 0);
    assert!(checked["disk"]["durable_write"]["p99_seconds"].as_f64().unwrap() > 0.0);
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
    let quick = text(finish(millstream(&["check", "--data", data, "--quick"]), b"").stdout);
    assert!(quick.contains("io_uring") && !quick.contains("durable writes"), "{quick}");
    let message = failure(millstream(&["check", "--data", "/proc"]));
    assert!(message.contains("--data DIR") && message.contains("--quick"), "{message}");
}
