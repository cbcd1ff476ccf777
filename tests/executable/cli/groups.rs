//! Group offsets, lag and members: `groups` and `consume --group`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use millstream::client::Cluster;
use millstream::client::groups::commit;
use millstream::types::Offset;
use millstream_testing::command::{finish, signal, wait};
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use rustix::process::Signal;
use serde_json::Value;

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

#[test]
fn the_lag_is_the_same_for_people_and_for_prometheus() {
    let mut broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "2"]);
    for record in ["one\n", "two\n", "three\n"] {
        broker.produce(&["t", "--partition", "1"], record.as_bytes());
    }
    broker.produce(&["t", "--partition", "0"], b"only\n");
    let waited = Duration::from_millis(300);
    thread::sleep(waited);
    let reset = ["groups", "reset-offsets", "readers", "--topic", "t", "--to", "1", "--execute"];
    broker.run(&reset);
    // After a restart the record is no longer in memory.
    for _ in 0..2 {
        let described = json(&broker.run(&["groups", "describe", "readers", "--json"]));
        let [none, two] = [&described["offsets"][0], &described["offsets"][1]];
        assert_eq!((&none["lag"], &none["lag_seconds"]), (&0.into(), &0.into()), "{described}");
        assert_eq!(two["lag"], 2, "{described}");
        let age = two["lag_seconds"].as_f64().unwrap();
        assert!(age >= waited.as_secs_f64(), "{described}");

        let metrics = broker.metrics();
        let of = |name: &str, labels: &str| {
            let name = format!("millstream_group_{name}{{group=\"readers\",topic=\"t\"{labels}}}");
            *metrics.get(&name).unwrap_or_else(|| panic!("{name}"))
        };
        assert_eq!(of("lag_records", ""), 2.0);
        assert!((age..age + 60.0).contains(&of("lag_seconds", "")));
        assert_eq!(of("partition_lag_records", ",partition=\"0\""), 0.0);
        assert_eq!(of("partition_lag_seconds", ",partition=\"0\""), 0.0);
        assert_eq!(of("partition_lag_records", ",partition=\"1\""), 2.0);
        assert!(of("partition_lag_seconds", ",partition=\"1\"") >= age);
        assert_eq!(metrics["millstream_groups{state=\"Empty\"}"], 1.0);
        assert_eq!(metrics["millstream_group_members{group=\"readers\"}"], 0.0);
        broker.stop();
        broker.restart();
    }
}

/// The records that a group would read next may be deleted, and its offset may be beyond the log
/// end.
#[test]
fn the_lag_time_outlives_retention_and_a_wrong_offset_is_named() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "1"]);
    broker.produce(&["t"], b"1\n2\n3\n4\n5\n");
    broker.run(&["groups", "reset-offsets", "g", "--topic", "t", "--to", "1", "--execute"]);
    broker.run(&["topics", "trim", "t", "--before", "3", "--execute"]);
    thread::sleep(Duration::from_millis(5));
    let described = json(&broker.run(&["groups", "describe", "g", "--json"]));
    let offset = &described["offsets"][0];
    assert_eq!(offset["lag"], 2, "{described}");
    assert!(offset["lag_seconds"].as_f64().unwrap() > 0.0, "{described}");
    let listed = json(&broker.run(&["groups", "list", "--lag", "--json"]));
    assert_eq!((&listed[0]["group"], &listed[0]["lag"]), (&"g".into(), &2.into()));

    // `reset-offsets` stays within the log, but other clients may commit beyond it.
    let beyond = [(("t".to_owned(), 0), Offset::new(8))].into();
    commit(&mut Cluster::new(&broker.bootstrap()).unwrap(), "g", None, &beyond).unwrap();
    assert!(String::from_utf8(broker.run(&["groups", "describe", "g"])).unwrap().contains(" -3 "));
    for command in [["groups", "describe", "--all-groups"], ["groups", "list", "--lag"]] {
        let said = String::from_utf8(finish(broker.command(&command), b"").stderr).unwrap();
        assert!(said.contains("beyond the end of the log"), "{command:?}: {said}");
    }
}

#[test]
fn a_group_is_moved_to_a_time_by_steps_and_to_what_a_file_says() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "1"]);
    // A time at least a millisecond away from the records before and after it.
    let moment = || {
        thread::sleep(Duration::from_millis(2));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
        thread::sleep(Duration::from_millis(2));
        format!("@{now}")
    };
    broker.produce(&["t"], b"1\n");
    let between = moment();
    broker.produce(&["t"], b"2\n3\n4\n");
    let behind = moment();
    let file = broker.folder.path().join("offsets.csv");
    std::fs::write(&file, "t,0,2\n").unwrap();
    let of_topic = ["--topic", "t"];
    for (place, offset) in [
        (["--to", &between], 1),
        (["--shift", "2"], 3),
        (["--shift", "-1"], 2),
        (["--shift", "9"], 4),
        (["--to", "-3"], 1),
        (["--to", "latest"], 4),
        (["--back", "1h"], 0),
        (["--to", &behind], 4),
        (["--to", "1970-01-02T00:00:00Z"], 0),
        (["--back", "0s"], 4),
        (["--file", file.to_str().unwrap()], 2),
    ] {
        let topic = if place[0] == "--file" { &[][..] } else { &of_topic };
        let reset = [&["groups", "reset-offsets", "g", "--csv"], &place[..], topic].concat();
        let expected = format!("t,0,{offset}\n").into_bytes();
        assert_eq!(broker.run(&reset), expected, "{place:?}");
        assert_eq!(broker.run(&[&reset[..], &["--execute"]].concat()), expected, "{place:?}");
        let described = json(&broker.run(&["groups", "describe", "g", "--json"]));
        assert_eq!(described["offsets"][0]["committed"], offset, "{place:?}");
    }
}

/// Disables the initial rebalance delay, so that no test waits for more members.
const AT_ONCE: [&str; 2] = ["--set", "group.initial.rebalance.delay.ms=0"];

#[test]
fn a_group_goes_on_where_its_last_member_stopped() {
    let broker = Node::start_with(&AT_ONCE);
    broker.run(&["topics", "create", "t", "--partitions", "1"]);
    broker.produce(&["t"], b"1\n2\n3\n4\n5\n6\n");
    let consume = |more: &[&str]| {
        let arguments = [&["consume", "t", "--group", "g"], more].concat();
        String::from_utf8(broker.run(&arguments)).unwrap()
    };
    assert_eq!(consume(&["--max", "2"]), "1\n2\n");
    assert_eq!(consume(&["--max", "1", "--follow"]), "3\n");
    assert_eq!(consume(&[]), "4\n5\n6\n");
    assert_eq!(consume(&[]), "");
    // Without a committed offset, --from applies, and the resulting position is committed.
    let late = ["consume", "t", "--group", "late", "--from", "end"];
    assert_eq!(broker.run(&late), b"");
    broker.produce(&["t"], b"7\n");
    assert_eq!((broker.run(&late), consume(&[])), (b"7\n".to_vec(), "7\n".to_owned()));
    // The members left explicitly, so the group is empty before their sessions expire.
    let described = json(&broker.run(&["groups", "describe", "g", "--json"]));
    assert_eq!(
        (&described["state"], &described["offsets"][0]["lag"]),
        (&"Empty".into(), &0.into())
    );
}

/// A `consume --follow` member that runs until it is stopped.
struct Follower {
    child: Child,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Follower {
    fn new(broker: &Node) -> Self {
        let mut command = broker.command(&["consume", "t", "--group", "g", "--follow"]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let lines = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&lines);
        thread::spawn(move || {
            output.lines().map_while(Result::ok).for_each(|line| seen.lock().unwrap().push(line));
        });
        Self { child, lines }
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().clone()
    }

    fn stop(mut self) {
        signal(&self.child, Signal::TERM);
        wait(&mut self.child);
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn members_share_a_topic_and_outlive_each_other_and_the_broker() {
    let mut broker = Node::start_with(&AT_ONCE);
    broker.run(&["topics", "create", "t", "--partitions", "2"]);
    let owners = |broker: &Node| {
        // The group does not exist until a member has joined.
        let described = finish(broker.command(&["groups", "describe", "g", "--json"]), b"");
        let described = serde_json::from_slice(&described.stdout).unwrap_or(Value::Null);
        let offsets = described["offsets"].as_array().cloned().unwrap_or_default();
        offsets.iter().filter_map(|it| it["member"].as_str().map(str::to_owned)).collect::<Vec<_>>()
    };
    let mut produced = Vec::new();
    let mut produce = |broker: &Node, name: &str| {
        for partition in ["0", "1"] {
            let record = format!("{name}{partition}");
            broker.produce(&["t", "--partition", partition], record.as_bytes());
            produced.push(record);
        }
        produced.clone()
    };
    let one = Follower::new(&broker);
    eventually(|| owners(&broker), |it| it.len() == 2);
    let all = produce(&broker, "alone");
    eventually(|| one.lines(), |it| it.len() == all.len());
    let other = Follower::new(&broker);
    eventually(|| owners(&broker), |owners| owners.len() == 2 && owners[0] != owners[1]);
    let all = produce(&broker, "shared");
    let both = || [one.lines(), other.lines()].concat();
    eventually(both, |lines| lines.len() == all.len());
    assert_eq!((one.lines().len(), other.lines().len()), (3, 1));

    broker.restart();
    let all = produce(&broker, "restarted");
    // Records that were uncommitted when the broker was killed are delivered again.
    eventually(both, |lines| all.iter().all(|record| lines.contains(record)));
    let before = one.lines();
    one.stop();
    let all = produce(&broker, "left");
    eventually(
        || other.lines(),
        |lines| all.iter().all(|record| lines.contains(record) || before.contains(record)),
    );
    other.stop();
    assert_eq!(broker.run(&["consume", "t", "--group", "g"]), b"", "all is committed");
}
