//! Commands ask about many topics and groups at once, so a distant cluster does not take minutes.

use core::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use millstream::client::groups::commit;
use millstream::client::{Acks, Cluster, OutgoingRecord, Producer, ProducerOptions};
use millstream::protocol::messages::list_transactions::ListTransactionsRequest;
use millstream::record::{Codec, Compression};
use millstream::types::{Offset, Timestamp};
use millstream_testing::client::Client;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::Value;

use crate::mirror::{await_text, create_mirror, run};

const HOUR_MS: i64 = 3_600_000;

/// Returns the result of `work`, and the number of requests that `node` has served meanwhile.
fn counted<T>(node: &Node, work: impl FnOnce() -> T) -> (T, f64) {
    // The metrics may be a moment old, so wait until they have a request that no command sends.
    let served = || {
        let mark = "millstream_requests_total{api=\"ListTransactions\"}";
        let before = node.metrics().remove(mark).unwrap_or(0.0);
        Client::connect(node.address).call(0, &ListTransactionsRequest::default()).unwrap();
        let metrics = eventually(|| node.metrics(), |it| it.get(mark) > Some(&before));
        let requests = metrics.iter().filter(|it| it.0.starts_with("millstream_requests_total"));
        requests.map(|it| it.1).sum::<f64>()
    };
    let before = served();
    (work(), served() - before)
}

/// Creates a topic in which each partition has a batch of each size. The last is one hour old, the one
/// before two, and so on.
fn fill(node: &Node, topic: &str, partitions: i32, sizes: &[usize]) {
    Client::connect(node.address).ensure_topic(topic, partitions, &[]).unwrap();
    let options = ProducerOptions {
        acks: Acks::All,
        compression: Compression::new(Codec::None),
        timeout: Duration::from_secs(30),
        batch_bytes: 1,
        partition: None,
        seed: 1,
    };
    let mut producer =
        Producer::new(Cluster::new(&node.bootstrap()).unwrap(), topic, options).unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    for (at, size) in sizes.iter().enumerate() {
        let timestamp = Timestamp::new(now - (sizes.len() - at) as i64 * HOUR_MS);
        let value = vec![b'v'; *size];
        let record = OutgoingRecord { key: None, value: Some(&value), headers: &[], timestamp };
        (0..partitions).for_each(|index| producer.append_to(Some(index), &record).unwrap());
        producer.flush().unwrap();
    }
    producer.finish().unwrap();
}

fn rows(text: &str) -> Vec<Value> {
    serde_json::from_str(text).unwrap()
}

#[test]
fn many_topics_are_listed_read_and_verified_in_few_requests() {
    let (source, target) = (Node::start(), Node::start());
    let records = |topic: usize| topic % 3 + 1;
    (0..70).for_each(|it| fill(&source, &format!("t{it:02}"), 1, &vec![1; records(it)]));
    let total: usize = (0..70).map(records).sum();
    for (line, column) in
        [("offsets list --json", "end"), ("offsets list --at end --json", "offset")]
    {
        let (text, requests) = counted(&source, || run(&source, line));
        let ends = Vec::from_iter(rows(&text).iter().map(|it| it[column].clone()));
        assert_eq!(ends, Vec::from_iter((0..70).map(records)), "{line}");
        assert!(requests < 20.0, "{line}: {requests}");
    }
    for (from, count) in [("beginning", total), ("-1", 70)] {
        let (text, requests) =
            counted(&source, || run(&source, &format!("consume t* --from={from}")));
        assert_eq!(text.lines().count(), count);
        assert!(requests < 20.0, "{from}: {requests}");
    }

    create_mirror(&source, &target, "");
    let passed = format!("passed: {total} equal records in 70 partitions");
    await_text(&target, "mirror verify m", &passed);
    run(&target, "mirror pause m");
    let (text, requests) = counted(&source, || run(&target, "mirror verify m"));
    assert!(text.contains(&passed) && requests < 70.0, "{requests}: {text}");
}

#[test]
fn the_lag_of_many_groups_takes_few_requests_wherever_they_stand() {
    let node = Node::start();
    // Most partitions of a fetch get nothing if their batch exceeds its limit.
    let sizes = [1, 10, 100_000, 1, 5000, 900_000, 1, 1];
    fill(&node, "t", 6, &sizes);
    let cluster = &mut Cluster::new(&node.bootstrap()).unwrap();
    for group in 0..150 {
        let offsets = (0..6).map(|index| (("t".to_owned(), index), Offset::new(group % 9)));
        commit(cluster, &format!("g{group:03}"), None, &offsets.collect()).unwrap();
    }
    let (text, requests) = counted(&node, || run(&node, "groups describe --all-groups --json"));
    assert!(requests < 75.0, "{requests}");
    let groups = rows(&text);
    assert_eq!(groups.len(), 150);
    for (group, row) in groups.iter().enumerate() {
        let lag = 8 - group % 9;
        let of =
            |it: &Value| (it["lag"].clone(), it["lag_seconds"].as_f64().unwrap() as usize / 3600);
        let found = Vec::from_iter(row["offsets"].as_array().unwrap().iter().map(of));
        assert_eq!(found, vec![(lag.into(), lag); 6], "{row}");
    }
    let (text, requests) = counted(&node, || run(&node, "groups list --lag --json"));
    let lags = Vec::from_iter(rows(&text).iter().map(|it| it["lag"].clone()));
    assert_eq!(lags, Vec::from_iter((0..150).map(|group| 6 * (8 - group % 9))));
    assert!(requests < 75.0, "{requests}");
}
