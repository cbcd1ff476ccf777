//! How records leave the broker: from memory without a copy, and from disk at a pace that yields to commits.

use millstream_testing::command::Load;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

const RECORDS: usize = 2000;

/// Fills the topic `large` with 16 MB of distinct records, and returns them as `consume` prints them.
fn fill(broker: &Node) -> Vec<u8> {
    let line = |index| format!("{index:08}").repeat(1000) + "\n";
    let lines = (0..RECORDS).map(line).collect::<String>().into_bytes();
    broker.run(&["topics", "create", "large", "--partitions", "1"]);
    broker.produce(&["large"], &lines);
    lines
}

fn consume(broker: &Node) -> Vec<u8> {
    broker.run(&["consume", "large", "--from-beginning", "-n", &RECORDS.to_string()])
}

#[test]
fn a_connection_sends_without_a_copy_until_the_kernel_reports_that_it_copied() {
    let broker = Node::start();
    let lines = fill(&broker);
    assert!(consume(&broker) == lines);
    let metrics = broker.metrics();
    let bytes = metrics["millstream_zero_copy_sent_bytes_total"];
    // Loopback always copies.
    assert!(bytes > 0.0 && bytes < lines.len() as f64 / 2.0, "{bytes}");
    assert_eq!(metrics["millstream_zero_copy_fallbacks_total"], 1.0);
}

#[test]
fn sends_without_a_copy_can_be_turned_off() {
    let broker = Node::start_with(&["--set", "socket.send.zero.copy.enable=false"]);
    let lines = fill(&broker);
    assert!(consume(&broker) == lines);
    assert_eq!(broker.metrics()["millstream_zero_copy_sent_bytes_total"], 0.0);
}

/// Reads `large` from the device beside a producer. Returns how often reads have yielded since the start.
fn read_cold(broker: &Node, lines: &[u8]) -> f64 {
    let load = ["bench", "--rate", "2k", "--linger", "0", "--groups", "0", "--duration", "600"];
    let _load = Load(broker.command(&load).spawn().unwrap());
    broker.await_growth("millstream_wal_commit_seconds_count", 100);
    let segment = broker.data().join("large-0/00000000000000000000.log");
    let segment = std::fs::File::open(segment).unwrap();
    rustix::fs::fadvise(&segment, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    assert!(consume(broker) == lines);
    broker.metrics()["millstream_paced_reads_total"]
}

#[test]
fn reads_from_the_device_yield_to_commits_unless_that_is_turned_off() {
    let mut broker = Node::start_in(Folder::on_disk(), &[]);
    let lines = fill(&broker);
    broker.stop();
    broker.restart();
    // Whether one pass meets commits without credit depends on the disk.
    let mut passes = 0;
    let pass = || {
        passes += 1;
        read_cold(&broker, &lines)
    };
    eventually(pass, |paced| *paced > 0.0);
    broker.stop();
    broker.restart_with(&["--set", "fetch.cold.pacing.enable=false"]);
    assert!((0..=passes).all(|_| read_cold(&broker, &lines) == 0.0));
}
