//! The commands that operate a cluster, tested on one cluster that grows from a single broker and
//! shrinks again.

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use millstream_testing::command::{Load, binary, failure, finish, millstream, signal};
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::ports::free_ports;
use millstream_testing::requests::setting;
use millstream_testing::waiting::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::self_test;

const SMALL: &str = "--set offsets.topic.num.partitions=3 --set group.initial.rebalance.delay.ms=0";

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

pub(super) fn run(node: &Node, line: &str) -> String {
    String::from_utf8(node.run(&words(line))).unwrap()
}

#[track_caller]
pub(super) fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

#[track_caller]
pub(super) fn status(node: &Node, holds: impl Fn(&Value) -> bool) -> Value {
    let output = || finish(node.command(&words("cluster status --json")), b"").stdout;
    eventually(|| serde_json::from_slice(&output()).unwrap_or_default(), holds)
}

pub(super) fn column(status: &Value, field: &str) -> Value {
    status["nodes"].as_array().into_iter().flatten().map(|node| node[field].clone()).collect()
}

#[track_caller]
fn await_sum(nodes: &[Node], metric: &str, expected: u32) {
    let sum = || nodes.iter().filter_map(|node| node.metrics().remove(metric)).sum::<f64>();
    eventually(sum, |sum| *sum == f64::from(expected));
}

#[test]
fn a_broker_grows_into_a_cluster_that_is_operated_and_shrunk() {
    let mut first = Node::start_with(&words(SMALL));
    run(&first, "topics create t --partitions 6");
    let records: String = (0..600).map(|number| format!("{number},{number:0999}\n")).collect();
    first.produce(&words("t --key-separator ,"), records.as_bytes());
    run(&first, "groups reset-offsets g --topic t --to beginning --execute");
    has(&first.refuse(&words("topics alter t -r 3")), "needs 3 brokers, and has 1");
    first.stop();
    let base = free_ports(3);
    let line = format!("serve --node-id 1 --join 127.0.0.1:{base} -d {}", first.data().display());
    has(&failure(millstream(&words(&line))), "make it the first node with --cluster");
    let listen = |node: u16| format!("{SMALL} --controller-listen 127.0.0.1:{}", base + node - 1);
    first.restart_with(&words(&format!("--cluster {}", listen(1))));
    let join = |node| format!("--node-id {node} --join 127.0.0.1:{base} {}", listen(node));
    let [second, third] = [2, 3].map(|node| Node::start_with(&words(&join(node))));
    let mut nodes = [first, second, third];
    replicate(&nodes);
    watch(&nodes);
    self_test::each_pair_is_measured(&nodes);
    throttle_and_cancel(&nodes[0]);
    gate_a_restart(&mut nodes);
    fail_over(&mut nodes);
    shrink(&mut nodes);
    assert_eq!(run(&nodes[1], "consume t").lines().count(), 600);
    lose_the_majority(&mut nodes);
}

fn replicate(nodes: &[Node; 3]) {
    let node = &nodes[0];
    // The internal topic gains replicas automatically.
    let before = status(node, |it| {
        column(it, "voter") == json!([true, true, true])
            && column(it, "replicas") == json!([9, 3, 3])
            && it["reassignments"] == json!([])
    });
    assert_eq!(before["single_replica_topics"], json!(["t"]));
    has(&run(node, "cluster status"), "topics with one replica: t");
    has(&run(node, "topics alter t -r 3 --dry-run"), "would move 6 partitions");
    has(&run(node, "topics alter t --replication-factor 3"), "moved 6 partitions");
    status(node, |it| column(it, "replicas") == json!([9, 9, 9]));
    has(&run(node, "topics reassign t"), "would move 4 partitions, with 0 B to copy");
    has(&run(node, "topics reassign t --partition 1 --replicas 3,2"), "would move 1 partition,");
    run(node, "topics reassign --all --execute");
    run(node, "cluster elect-leaders");
    status(node, |it| column(it, "leaders") == json!([3, 3, 3]));
    has(&node.refuse(&words("topics reassign t --to 1,9")), "broker 9 is unknown or down");
    has(&node.refuse(&words("cluster drain 3")), "--replication-factor 2");
    has(&node.refuse(&words("cluster drain 2 3")), "--replication-factor 1");
}

/// Summed over all nodes, metrics count each partition once.
fn watch(nodes: &[Node; 3]) {
    for (metric, expected) in [
        ("millstream_partitions", 9),
        ("millstream_follower_partitions", 18),
        ("millstream_active_controller", 1),
        ("millstream_under_replicated_partitions", 0),
        ("millstream_topic_high_watermarks{topic=\"t\"}", 600),
        ("millstream_group_lag_records{group=\"g\",topic=\"t\"}", 600),
        ("kafka_topic_partitions{topic=\"t\"}", 6),
    ] {
        await_sum(nodes, metric, expected);
    }
    let is_age = |name: &String| name.starts_with("millstream_group_partition_lag_seconds");
    eventually(
        || nodes.iter().flat_map(|it| it.metrics().into_keys()).filter(is_age).count(),
        |n| *n == 6,
    );
    let admins = nodes.each_ref().map(Node::admin_address).join(",");
    let top = finish(millstream(&words(&format!("top -n 1 -i 0.1 --admin {admins}"))), b"");
    let top = String::from_utf8(top.stdout).unwrap();
    assert_eq!(top.matches(" %").count(), 3, "{top}");
    assert_eq!(run(&nodes[2], "log-dirs describe --topic t").lines().count(), 1 + 18);
}

fn throttle_and_cancel(node: &Node) {
    run(node, "topics create big --partitions 1 -r 1");
    run(node, "topics reassign big --replicas 1 --execute");
    node.produce(&["big"], format!("{:0999}\n", 0).repeat(8000).as_bytes());
    let begin = "topics reassign big --replicas 2 --throttle 1KiB --execute --no-wait";
    run(node, begin);
    let moving = status(node, |it| it["reassignments"][0]["to"] == json!([2]));
    assert_eq!(moving["partitions"]["under_replicated"], 0, "{moving}");
    has(&run(node, "topics reassign big --replicas 2,1"), "would move 1 partition");
    let mut watch = node.command(&words("cluster status --watch --json"));
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.take(2).filter(|line| line.contains("copied_bytes")).count(), 2);
    watch.kill().unwrap();
    watch.wait().unwrap();
    has(&run(node, "topics reassign big --cancel"), "cancelled 1 move");
    status(node, |it| column(it, "replicas") == json!([10, 9, 9]));
    run(node, begin);
    has(&run(node, "topics reassign big --wait --throttle 1GiB"), "moved 1 partition");
    run(node, "topics alter big -r 2 --throttle 1KiB --no-wait");
    run(node, "configs set --topic big min.insync.replicas=2");
    status(node, |it| it["partitions"]["under_min_in_sync"] == 1);
    run(node, "configs set --topic big min.insync.replicas=1");
    has(&run(node, "topics alter big -r 2 --throttle 1GiB"), "moved 1 partition");
    run(node, "topics alter big -r 1");
    for resource in ["--topic big", "--broker 2"] {
        eventually(
            || run(node, &format!("configs describe {resource}")),
            |it| !it.contains("throttled"),
        );
    }
    run(node, "configs set --topic big min.insync.replicas=2");
    let warned = finish(node.command(&words("topics alter big -r 2 --dry-run")), b"").stderr;
    has(&String::from_utf8_lossy(&warned), "refuses acks=all");
    run(node, "configs set --broker 3 cordoned.log.dirs=*");
    has(&node.refuse(&words("topics alter big -r 3 --dry-run")), "and has 2 to choose from");
    run(node, "configs delete --broker 3 cordoned.log.dirs");
    has(&node.refuse(&words("topics trim big --partition 9 --before end")), "no partition 9");
    run(node, "topics delete big");
}

/// The exit code and the JSON of `cluster health`.
fn health(node: &Node, options: &str) -> (Option<i32>, Value) {
    let output = finish(node.command(&words(&format!("cluster health --json {options}"))), b"");
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap())
}

/// A throttle keeps a restarted node from catching up.
fn gate_a_restart(nodes: &mut [Node; 3]) {
    let [node, _, third] = nodes;
    // The third node counts as cordoned until its next heartbeat.
    let create = "topics create slow -p 1 -r 3 --set follower.replication.throttled.replicas=*";
    eventually(|| finish(node.command(&words(create)), b""), |it| it.status.success());
    run(node, "configs set --all-brokers follower.replication.throttled.rate=1kB/s");
    run(node, "topics create pair -p 1 -r 2");
    run(node, "topics reassign pair --replicas 1,3 --execute");
    has(&run(node, "cluster health --wait 1min"), "healthy: 3 nodes up");
    third.stop();
    assert_eq!(health(node, "").0, Some(3));
    // A broker that is down may keep a replica.
    status(node, |it| it["nodes"][2]["fenced"] == true);
    self_test::the_stopped_third_node_is_not_judged(node);
    node.produce(&["on-demand"], b"x\n");
    let described = run(node, "topics describe on-demand --json");
    let described: Value = serde_json::from_str(&described).unwrap();
    assert_eq!(described["partitions"][0]["replicas"].as_array().unwrap().len(), 3, "{described}");
    assert_eq!(setting(node.address, 2, "on-demand", "min.insync.replicas"), ("2".to_owned(), 1));
    run(node, "topics delete on-demand");
    has(&run(node, "topics reassign pair --replicas 2,3 --execute"), "moved 1 partition");
    run(node, "topics reassign pair --to 1,2,3");
    run(node, "topics reassign pair --replicas 2 --execute");
    has(&node.refuse(&words("topics reassign pair --replicas 2,3")), "unknown or down");
    run(node, "topics delete pair");
    node.produce(&["slow"], format!("{:0999}\n", 0).repeat(8000).as_bytes());
    third.restart();
    assert_eq!([third.page("/ready").0, third.page("/in-sync").0], [200, 503]);
    eventually(|| third.page("/in-sync").1, |it| it.starts_with("1 replica(s)"));
    let (code, verdict) = health(node, "--wait 1");
    assert_eq!((code, &verdict["healthy"]), (Some(3), &json!(false)), "{verdict}");
    has(&verdict["problems"].to_string(), "(in slow)");
    run(node, "cluster status");
    assert_eq!(node.page("/in-sync").0, 200);
    run(node, "configs delete --all-brokers follower.replication.throttled.rate");
    assert_eq!(health(node, "--wait 1min").1["problems"], json!([]));
    eventually(|| third.page("/in-sync"), |it| *it == (200, "in sync\n".to_owned()));
    run(node, "topics delete slow");
    run(node, "cluster elect-leaders");
}

/// The node that dies is the controller, and the only bootstrap address that the running command
/// has.
fn fail_over(nodes: &mut [Node; 3]) {
    let verify = nodes[0].command(&words("verify -t v -p 3 --rate 300 --duration 600 --json"));
    let verify = Load::start(verify);
    let written =
        |node: &Node| node.metrics().remove("millstream_topic_high_watermarks{topic=\"v\"}");
    eventually(|| written(&nodes[1]), |records| *records > Some(20.0));
    nodes[0].kill();
    let down = status(&nodes[1], |it| {
        it["partitions"]["under_replicated"] == 12 && it["nodes"][0]["fenced"] == true
    });
    assert_eq!(down["partitions"]["offline"], 0, "{down}");
    let shown = finish(nodes[1].command(&words("cluster status")), b"");
    assert_eq!(shown.status.code(), Some(3));
    has(&String::from_utf8_lossy(&shown.stdout), "node 1 is down");
    await_sum(&nodes[1..], "millstream_under_replicated_partitions", 12);
    has(&run(&nodes[1], "groups list --lag"), "600");
    signal(&verify.0, Signal::TERM);
    let result: Value = serde_json::from_str(&verify.output()).unwrap();
    assert!(result["longest_gap_seconds"].is_number(), "{result}");
    status(&nodes[1], |it| {
        it["quorum"]["voters"][0]["last_fetch_seconds"].as_f64().is_none_or(|it| it > 3.0)
    });
    has(&nodes[1].refuse(&words("cluster remove-voter 2")), "would lose its majority");
    nodes[0].restart();
    status(&nodes[0], |it| it["partitions"]["under_replicated"] == 0);
    has(&run(&nodes[0], "cluster elect-leaders t"), "elected 2 leaders");
}

fn shrink([node, _, third]: &mut [Node; 3]) {
    has(&run(node, "cluster remove-voter 3"), "the quorum has 2 voters");
    status(node, |it| it["quorum"]["observers"][0]["node"] == 3);
    has(&run(node, "cluster add-voter 3"), "of which 1 may fail");
    has(&node.refuse(&words("cluster add-voter 7")), "start it first");
    has(&node.refuse(&words("cluster unregister 3")), "cluster drain 3");
    run(node, "cluster remove-voter 3");
    run(node, "topics alter t --replication-factor 2");
    third.stop();
    let inspected = finish(millstream(&["inspect", third.data().to_str().unwrap(), "--json"]), b"");
    let inspected: Value = serde_json::from_slice(&inspected.stdout).unwrap();
    assert_eq!(inspected["warnings"], json!([]));
    let is_sound =
        |it: &Value| it["log_directory"].is_string() && it["recovery"]["fault"].is_null();
    assert!(inspected["partitions"].as_array().unwrap().iter().all(is_sound), "{inspected}");
    status(node, |it| it["nodes"][2]["fenced"] == true);
    run(node, "topics reassign v __consumer_offsets -r 2 --execute");
    has(&run(node, "cluster drain 3"), "broker 3 has no replicas");
    stay_cordoned(node, third);
    run(node, "cluster unregister 3");
    status(node, |it| column(it, "replicas") == json!([12, 12]));
    // The node registers again without its cordon.
    third.restart();
    eventually(
        || finish(node.command(&words("topics create wide -r 3")), b""),
        |it| it.status.success(),
    );
    run(node, "topics delete wide");
    third.stop();
}

/// The third node was drained while it was down.
fn stay_cordoned(node: &Node, third: &mut Node) {
    node.refuse(&words("topics create wide -r 3"));
    third.restart();
    has(&run(third, "cluster status"), "cluster uncordon 3");
    has(&third.refuse(&words("topics create wide -r 3")), "1 of them cordoned");
    run(node, "cluster uncordon 3");
    eventually(
        || finish(node.command(&words("topics create wide -r 3")), b""),
        |it| it.status.success(),
    );
    run(node, "topics delete wide");
    run(node, "cluster drain 3");
    run(node, "topics create narrow -p 6 -r 2");
    assert_eq!(status(node, |it| it["partitions"]["total"] == 18)["nodes"][2]["replicas"], 0);
    run(node, "topics delete narrow");
    third.stop();
    status(node, |it| it["nodes"][2]["fenced"] == true);
}

/// Without a controller, the metadata still lists the dead node as a leader and as in sync.
fn lose_the_majority([node, second, _]: &mut [Node; 3]) {
    let led =
        status(node, |it| it["nodes"][1]["leaders"].as_u64() > Some(0))["nodes"][1]["leaders"]
            .clone();
    second.kill();
    eventually(|| node.page("/in-sync"), |it| *it == (503, "there is no controller\n".to_owned()));
    let (code, verdict) = health(node, "--timeout 3");
    assert_eq!((code, &verdict["partitions"]["offline"]), (Some(3), &led), "{verdict}");
    has(&verdict["problems"].to_string(), "there is no controller");
}

#[test]
fn a_development_cluster_starts_and_ends_with_one_signal() {
    let (scratch, port) = (Folder::temporary(), free_ports(300));
    let line = format!("cluster dev --nodes 3 --port {port} --data {}", scratch.path().display());
    let busy_registry = std::net::TcpListener::bind(("127.0.0.1", port + 189)).unwrap();
    // `timeout` forwards signals, and stops the cluster if this test fails.
    let mut dev = Command::new("timeout");
    dev.args(["--foreground", "90"]).arg(binary()).args(words(&line));
    let mut dev = dev.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    let urls = lines.find(|line| line.starts_with("The schema registry is at ")).unwrap();
    let registries = urls.split(',').map(|it| it.split_once("http://").unwrap().1.parse().unwrap());
    let registries: Vec<std::net::SocketAddr> = registries.collect();
    assert_eq!([registries[0].port(), registries[2].port()], [port + 89, port + 289]);
    assert_ne!(registries[1], busy_registry.local_addr().unwrap());
    for address in registries {
        has(&millstream_testing::admin::get(address, "/schemas/types").unwrap(), "AVRO");
    }
    assert!(lines.any(|line| line.starts_with("Ctrl-C")));
    let ask =
        |line: &str| finish(millstream(&words(&format!("{line} -b 127.0.0.1:{port}"))), b"x\n");
    assert!(ask("produce t").status.success());
    let status: Value = serde_json::from_slice(&ask("cluster status --json").stdout).unwrap();
    assert_eq!(column(&status, "replicas"), json!([1, 1, 1]));
    has(&failure(millstream(&words(&line))), "choose other ports with --port");
    signal(&dev, Signal::TERM);
    assert!(dev.wait().unwrap().success());
    for node in 0..3 {
        eventually(|| TcpStream::connect(("127.0.0.1", port + 100 * node)).ok(), Option::is_none);
    }
}
