//! Planted troubles give the right verdict and culprit. The chaos case `objectives` stalls a disk.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use millstream::record::{BatchBuilder, BatchOptions, NewRecord, crc32c};
use millstream::types::Timestamp;
use millstream_testing::client::Client;
use millstream_testing::command::{failure, finish, millstream, while_frozen};
use millstream_testing::node::Node;
use millstream_testing::ports::free_ports;
use millstream_testing::requests::with_produce;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::cluster::{column, has, run, status, words};

const LIMIT: Duration = Duration::from_secs(1);

/// The exit code and the document of `slo --check`.
fn check(node: &Node) -> (i32, Value) {
    let output = finish(node.command(&words("slo --check --json")), b"");
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap())
}

/// The last hour of the objective at `index`, once it has `requests`.
#[track_caller]
fn hour(node: &Node, index: usize, requests: usize) -> Value {
    eventually(
        || check(node).1["objectives"][index]["hour"].take(),
        |it| it["requests"] == requests,
    )
}

#[track_caller]
fn assert_unjudged(node: &Node, reason: &str) {
    let (code, found) =
        eventually(|| check(node), |it| it.1["unknown"].to_string().contains(reason));
    assert_eq!((code, &found["verdict"]), (1, &json!("unknown")), "{found}");
}

/// Sends one record to the topic `t`, without waiting for the response.
fn submit(client: &mut Client) -> Instant {
    let begun = Instant::now();
    let timestamp = Timestamp::new(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    let (mut builder, mut batch) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    builder.append(&NewRecord { timestamp, key: None, value: Some(b"x"), headers: &[] }).unwrap();
    builder.finish(&mut batch).unwrap();
    with_produce("t", Some(&batch), |it| client.submit(9, it)).unwrap();
    begun
}

fn produce(client: &mut Client) {
    submit(client);
    client.frame();
}

/// Delivers a backlog of one record, and then one record that counts.
fn catch_up(producer: &mut Client, consumer: &mut Client) {
    for offset in 0..2 {
        produce(producer);
        consumer.fetch("t", offset);
    }
}

#[test]
fn a_frozen_leader_counts_the_misses_that_its_client_sees() {
    std::thread::scope(|scope| {
        for driver in ["auto", "epoll"] {
            scope.spawn(move || freeze_leader(driver));
        }
    });
}

fn freeze_leader(driver: &str) {
    let node = Node::start_with(&["--set", &format!("io.driver={driver}")]);
    run(&node, "topics create t --partitions 1 --set latency.objectives=ack.max<1s");
    let client = &mut Client::connect(node.address);
    let late = |client: &mut Client, sent: Vec<Instant>| {
        sent.iter().filter(|it| !client.frame().is_empty() && it.elapsed() >= LIMIT).count() as u64
    };
    let burst = |client: &mut Client| Vec::from_iter((0..10).map(|_| submit(client)));
    client.high_watermark("t");
    sleep(LIMIT * 3 / 2);
    let after_idling = burst(client);
    let mut seen = late(client, after_idling);
    let in_stall = while_frozen(node.pid(), || {
        let early = burst(client);
        sleep(LIMIT * 2);
        [early, burst(client)].concat()
    });
    seen += late(client, in_stall);
    let found = hour(&node, 0, 30);
    // Both bounds are 10, unless the machine itself stalls.
    assert!((10..=seen).contains(&found["missed"].as_u64().unwrap()), "{seen}: {found}");
    let is_core = |it: &Value| it["cause"] == "core" && it["node"] == 1;
    assert!(found["culprits"].as_array().unwrap().iter().any(is_core), "{found}");
    let (code, found) = check(&node);
    assert_eq!((code, found["objectives"][0]["budget_left"].as_f64()), (3, Some(-1.0)));
    has(&node.watch(&words("slowlog --api Produce")), "node 1 (core)");
}

#[test]
fn every_view_names_a_slow_follower_and_a_stopped_one_prevents_a_pass() {
    let base = free_ports(3);
    let mut nodes = [1, 2, 3].map(|id| {
        let role =
            if id == 1 { "--cluster".to_owned() } else { format!("--join 127.0.0.1:{base}") };
        let listen = format!("--controller-listen 127.0.0.1:{}", base + id - 1);
        Node::start_with(&words(&format!("--node-id {id} {role} {listen}")))
    });
    let [leader, _, slow] = &nodes;
    status(leader, |it| column(it, "voter") == json!([true, true, true]));
    run(
        leader,
        "topics create t --partitions 1 -r 1 --set latency.objectives=ack.max<1s,delivery.max<1s",
    );
    run(leader, "topics reassign t --replicas 1 --execute");
    run(leader, "topics reassign t --replicas 1,2,3 --execute");
    let [producer, consumer] = &mut [leader.address; 2].map(Client::connect);
    catch_up(producer, consumer);
    while_frozen(slow.pid(), || {
        submit(producer);
        sleep(LIMIT * 3);
    });
    producer.frame();
    consumer.fetch("t", 2);
    let is_slow = |it: &Value| {
        it["cause"] == "replication" && it["node"] == 3 && it["log_directory"] == json!(slow.data())
    };
    for found in [hour(leader, 0, 3), hour(leader, 1, 2)] {
        assert!(found["culprits"].as_array().unwrap().iter().any(is_slow), "{found}");
    }
    assert_eq!(check(leader).0, 3);
    let named = format!("node 3, log directory {}", slow.data().display());
    has(&run(leader, "slo"), &named);
    let admins = nodes.each_ref().map(Node::admin_address).join(",");
    let log = finish(millstream(&["slowlog", "--api", "Produce", "--admin", &admins]), b"");
    has(str::from_utf8(&log.stdout).unwrap(), &named);
    has(&leader.watch(&words("top -n 1 -i 0.1")), "node 3");

    run(leader, "configs set --topic t latency.objectives=ack.max<600s");
    hour(leader, 0, 0);
    produce(producer);
    eventually(|| check(leader), |it| it.0 == 0);
    nodes[2].stop();
    assert_unjudged(&nodes[0], "node 3 is left out: it is fenced");
    assert_eq!(check(&nodes[0]).1["left_out_nodes"], json!([3]));
}

#[test]
fn a_consumer_that_falls_behind_misses_and_a_replay_does_not_count() {
    let node = Node::start_with(&words("--cores 4"));
    run(&node, "topics create t --partitions 1 --set latency.objectives=delivery.max<1s");
    let [producer, consumer, replay] = &mut [node.address; 3].map(Client::connect);
    catch_up(producer, consumer);
    (0..5).for_each(|_| produce(producer));
    sleep(LIMIT * 2);
    replay.fetch("t", 1);
    consumer.fetch("t", 2);
    let found = hour(&node, 0, 6);
    assert!(found["missed"].as_u64() >= Some(5), "{found}");
    assert_eq!(found["culprits"][0]["cause"], "consumer", "{found}");
    let bench = finish(node.command(&words("bench --slo delivery.p99<1s")), b"");
    has(str::from_utf8(&bench.stderr).unwrap(), "only brokers measure delivery");
}

#[test]
fn a_pass_needs_samples_and_they_survive_clean_restarts() {
    let mut node = Node::start_with(&words("--cores 2"));
    assert_unjudged(&node, "no objective is set");
    run(&node, "topics create t --partitions 1 --set latency.objectives=ack.p90<600s");
    for (count, cores) in [(0, "3"), (5, "1")] {
        assert_unjudged(&node, &format!("has {count} requests in the last hour, and needs 10"));
        (0..5).for_each(|_| produce(&mut Client::connect(node.address)));
        node.stop();
        node.restart_with(&["--cores", cores]);
    }
    let (code, found) = check(&node);
    assert_eq!((code, &found["objectives"][0]["total"]["requests"]), (0, &json!(10)), "{found}");

    node.stop();
    let path = node.data().join("objectives.counts");
    let mut later = 99_u32.to_le_bytes().to_vec();
    later.extend(crc32c(&later).to_le_bytes());
    fs::write(&path, later).unwrap();
    let serve = format!(
        "serve --cores 1 --listen 127.0.0.1:0 --set admin.listen= -d {}",
        node.data().display()
    );
    has(&failure(millstream(&words(&serve))), "objectives.counts has format version 99");
    fs::write(&path, "some damaged bytes").unwrap();
    node.restart();
    assert_unjudged(&node, "has 0 requests");
}
