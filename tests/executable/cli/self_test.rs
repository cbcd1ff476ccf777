//! `millstream cluster self-test`. A busy machine makes any subject odd, so only the tests of the
//! verdicts look at rates.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use millstream::insight::self_test::{SelfTestRemark, SelfTestResults};
use millstream::protocol::messages::describe_node::{DescribeNodeRequest, DescribeNodeResponse};
use millstream::runtime::self_test::{SelfTestSubject, Speed, TestedDirectory};
use millstream::tier::ClusterKeys;
use millstream::types::ClusterId;
use millstream_testing::client::Client;
use millstream_testing::command::finish;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::cluster::{has, words};

const BRIEF: &str = "cluster self-test --duration 10ms --size 1MiB";

/// Null if the command could not run.
fn report(node: &Node) -> Value {
    let output = finish(node.command(&words(&format!("{BRIEF} --json"))), b"");
    let Ok(report) = serde_json::from_slice::<Value>(&output.stdout) else { return Value::Null };
    let has_passed = report["odd"] == json!([]) && report["not_judged"] == json!([]);
    assert_eq!(output.status.code(), Some(if has_passed { 0 } else { 3 }), "{report}");
    report
}

fn complete_report(node: &Node) -> Value {
    eventually(|| report(node), |it| it["not_judged"] == json!([]))
}

fn measured(report: &Value, field: &str) -> Value {
    report["measurements"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

pub(super) fn each_pair_is_measured(nodes: &[Node; 3]) {
    let report = complete_report(&nodes[0]);
    assert_eq!(measured(&report, "node"), json!([1, 1, 1, 2, 2, 2, 3, 3, 3]));
    assert_eq!(measured(&report, "peer"), json!([null, 2, 3, null, 1, 3, null, 1, 2]));
    assert_eq!(report["expected"]["replication_factor"], 3);
}

pub(super) fn the_stopped_third_node_is_not_judged(node: &Node) {
    let output = finish(node.command(&words(BRIEF)), b"");
    let text = String::from_utf8(output.stdout).unwrap();
    has(&text, "could not be judged: node 3: ");
    assert!(!text.contains("expect at most") && !text.contains("no odd one out"), "{text}");
    assert_eq!(output.status.code(), Some(3));
}

fn order(subject: &Value, millis: u64, bytes: u64) -> String {
    json!({"measure": {"subject": subject, "limits": {"millis": millis, "bytes": bytes}}})
        .to_string()
}

fn request(name: &str) -> DescribeNodeRequest<'_> {
    DescribeNodeRequest { kind: 101, name, ..Default::default() }
}

fn document(response: DescribeNodeResponse<'_>) -> String {
    String::from_utf8(response.document.to_vec()).unwrap()
}

#[test]
fn a_standalone_broker_measures_only_its_own_equipment_and_leaves_nothing() {
    let bucket = Folder::temporary();
    let mut node = Node::start_with(&words(&format!(
        "--set remote.log.storage.system.enable=true --set remote.log.storage.url=file://{}",
        bucket.path().display()
    )));
    let properties = fs::read_to_string(node.data().join("meta.properties")).unwrap();
    let id = properties.lines().find_map(|it| ClusterId::parse(it.strip_prefix("cluster.id=")?));
    let folder = format!("{}self-test-1", ClusterKeys(id.unwrap().digest()).folder());
    bucket.write(&format!("{folder}/7"), "left by a killed node");
    bucket.write(&format!("{folder}/notes"), "not an object of the self-test");
    let report = complete_report(&node);
    assert_eq!(measured(&report, "kind"), json!(["disk", "bucket"]));
    assert_eq!(report["passed"], true);
    let left = fs::read_dir(bucket.path().join(&folder)).unwrap().map(|it| it.unwrap().file_name());
    assert_eq!(Vec::from_iter(left), ["notes"]);

    // A single disk is never odd, so only the failing bucket can cause the exit code.
    fs::remove_dir_all(bucket.path().join(&folder)).unwrap();
    bucket.write(&folder, "a file in place of the folder");
    let output = finish(node.command(&words(BRIEF)), b"");
    has(&String::from_utf8_lossy(&output.stdout), "could not be judged: bucket from node 1: ");
    assert_eq!(output.status.code(), Some(3));

    let connect = || Client::connect(node.bootstrap().parse().unwrap());
    let ask = |order: &str| document(connect().call(0, &request(order)).unwrap());
    let disk = |path: &Value| json!({"disk": {"path": path, "holds_partitions": true}});
    let own = disk(&report["measurements"][0]["directory"]);
    has(&ask(&order(&disk(&json!(bucket.path())), 10, 1 << 20)), "no such directory");
    has(&ask(&order(&json!({"link": 2}), 10, 1 << 20)), "no such broker");
    has(&ask(&order(&own, 20_001, 1 << 20)), "outside of the node's limits");
    has(&ask(&order(&own, 10, 0)), "outside of the node's limits");
    has(&ask("{"), "does not know");

    // The loop orders again, in case the measurement ends before this thread has seen it.
    let (long, mut clients) = (order(&own, 20_000, 2 << 20), Vec::new());
    let unnamed_sizes = || {
        let open = fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().flatten();
        let files = open.filter_map(|it| fs::metadata(it.path()).ok());
        Vec::from_iter(files.filter(|it| it.is_file() && it.nlink() == 0).map(|it| it.len()))
    };
    let look = || {
        clients.push(connect());
        clients.last_mut().unwrap().submit(0, &request(&long)).unwrap();
        (unnamed_sizes(), ask("\"describe\""))
    };
    eventually(look, |(sizes, it)| {
        sizes.contains(&(2 << 20)) && it.contains("another measurement")
    });
    node.kill();
}

fn disk(path: &str) -> SelfTestSubject {
    SelfTestSubject::Disk(TestedDirectory { path: path.to_owned(), holds_partitions: path != "/m" })
}

/// Equal nodes with two disks of 600 B/s, a slow disk for metadata, and links of 1,500 B/s.
fn results(nodes: i32, change: impl Fn(i32, &SelfTestSubject, &mut Speed)) -> SelfTestResults {
    let mut results = SelfTestResults::default();
    for node in 1..=nodes {
        let own = [
            (disk("/a"), 600),
            (disk("/b"), 600),
            (disk("/m"), 10),
            (SelfTestSubject::Bucket, 100),
        ];
        let links =
            (1..=nodes).filter(|it| *it != node).map(|it| (SelfTestSubject::Link(it), 1500));
        for (device, (subject, rate)) in (0..).zip(own.into_iter().chain(links)) {
            let mut speed = Speed {
                write_bytes_per_second: rate,
                read_bytes_per_second: Some(rate),
                median_nanos: 100_000,
                p99_nanos: 200_000,
                device: Some(device),
            };
            change(node, &subject, &mut speed);
            results.speeds.insert((node, subject), speed);
        }
    }
    results
}

/// The results with a change to one subject of node 2.
fn with(nodes: i32, subject: &SelfTestSubject, change: fn(&mut Speed)) -> SelfTestResults {
    let mut results = results(nodes, |_, _, _| {});
    change(results.speeds.get_mut(&(2, subject.clone())).unwrap());
    results
}

#[test]
fn only_a_subject_that_is_much_slower_than_its_kind_is_odd() {
    let odd = |it: SelfTestResults| Vec::from_iter(it.odd_ones().into_iter().map(|it| it.subject));
    let (disk, link, bucket) = (&disk("/b"), &SelfTestSubject::Link(1), &SelfTestSubject::Bucket);
    let (none, named) = ([""; 0], ["disk /b of node 2"]);
    assert_eq!(odd(with(3, disk, |it| it.write_bytes_per_second = 300)), none);
    assert_eq!(odd(with(3, disk, |it| it.write_bytes_per_second = 299)), named);
    assert_eq!(odd(with(3, disk, |it| it.read_bytes_per_second = Some(299))), named);
    assert_eq!(odd(with(3, disk, |it| it.read_bytes_per_second = None)), none);
    assert_eq!(odd(with(3, disk, |it| it.median_nanos = 1_100_000)), none);
    assert_eq!(odd(with(3, disk, |it| it.median_nanos = 1_100_001)), named);
    assert_eq!(odd(with(3, bucket, |it| it.write_bytes_per_second = u64::MAX)), none);
    assert_eq!(odd(with(3, bucket, |it| it.median_nanos = u64::MAX)), ["bucket from node 2"]);
    for nodes in [2, 3, 5] {
        let slow_link = with(nodes, link, |it| it.write_bytes_per_second = 1);
        assert_eq!(odd(slow_link), ["network from node 2 to node 1"]);
    }
    for nodes in [3, 5] {
        let slow_card = results(nodes, |node, subject, speed| {
            if matches!(subject, SelfTestSubject::Link(peer) if node == 2 || *peer == 2) {
                speed.write_bytes_per_second = 150;
            }
        });
        assert_eq!(odd(slow_card), ["network from node 2", "network to node 2"]);
    }
}

#[test]
fn the_slowest_subject_limits_the_expected_rate() {
    let expected = |results: SelfTestResults| {
        let it = results.expected_rate().unwrap();
        let tiered = it.tiered_bytes_per_second.unwrap();
        format!("{} x{}, {tiered} tiered, {}", it.bytes_per_second, it.replicas, it.limited_by)
    };
    let even = |nodes| results(nodes, |_, _, _| {});
    assert_eq!(expected(even(1)), "1200 x1, 100 tiered, disk /a of node 1");
    assert_eq!(expected(even(6)), "2400 x3, 600 tiered, disk /a of node 1");
    let one_device = with(3, &disk("/b"), |it| it.device = Some(0));
    assert_eq!(expected(one_device), "600 x3, 300 tiered, disk /a of node 2");
    let slow_link = with(3, &SelfTestSubject::Link(3), |it| it.write_bytes_per_second = 90);
    assert_eq!(expected(slow_link), "90 x3, 90 tiered, network from node 2 to node 3");
    let unjudged = vec![SelfTestRemark { subject: "node 4".to_owned(), reason: String::new() }];
    assert_eq!(SelfTestResults { unjudged, ..even(3) }.expected_rate(), None);
}
