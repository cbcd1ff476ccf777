//! The broker's cost of a load, in counts that do not depend on the speed of the machine.

use std::fs;

use millstream_testing::command::Load;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;

const PAGE_BYTES: f64 = 4096.0;

#[derive(Debug)]
struct Counts {
    received_bytes: f64,
    logged_bytes: f64,
    commits: f64,
    page_faults: f64,
}

fn counts(broker: &Node) -> Counts {
    let metrics = broker.metrics();
    let sum = |name: &str| {
        let samples = metrics.iter().filter(|(sample, _)| sample.starts_with(name));
        samples.map(|(_, value)| *value).reduce(|sum, value| sum + value).expect(name)
    };
    let stat = fs::read_to_string(format!("/proc/{}/stat", broker.pid())).unwrap();
    let minor_faults = stat.rsplit_once(") ").unwrap().1.split(' ').nth(7).unwrap();
    Counts {
        received_bytes: sum("millstream_received_bytes_total"),
        logged_bytes: sum("millstream_wal_written_bytes_total"),
        commits: sum("millstream_wal_commits_total"),
        page_faults: minor_faults.parse().unwrap(),
    }
}

/// Produces batches of a megabyte until the broker has received `bytes` since startup.
fn produce_until(broker: &Node, bytes: f64) -> Counts {
    let load =
        "bench --topic t --rate 150MB --groups 0 --producers 2 --batch-bytes 1MB --linger 500";
    let load = format!("{load} --warm-up 0 --duration 2 --json");
    for _ in 0..50 {
        let counts = counts(broker);
        if counts.received_bytes >= bytes {
            return counts;
        }
        super::bench::sound(Load::start(broker.command(&load.split(' ').collect::<Vec<_>>())));
    }
    panic!("the broker has not received {bytes} bytes");
}

#[test]
fn large_batches_are_written_once_from_memory_that_is_kept() {
    // This turns huge pages off for the process. One of their faults would hide 512 others.
    let shell = Some("export MIMALLOC_ALLOW_THP=0");
    let broker = Node::start_after(shell, Folder::temporary(), &["--set", "memory.bytes=128MiB"]);
    broker.run(&["topics", "create", "t", "--partitions", "4"]);
    let before = produce_until(&broker, 200e6);
    let after = produce_until(&broker, before.received_bytes + 500e6);
    let bytes = after.received_bytes - before.received_bytes;
    let per_byte = |count: fn(&Counts) -> f64| (count(&after) - count(&before)) / bytes;
    assert!(per_byte(|it| it.logged_bytes) < 0.1, "{before:?} {after:?}");
    assert!(per_byte(|it| it.commits) * 1e6 < 2.0, "{before:?} {after:?}");
    // The tails hardly grow by now. Buffers allocated per request would cost a fault per page.
    assert!(per_byte(|it| it.page_faults) * PAGE_BYTES < 0.5, "{before:?} {after:?}");
}
