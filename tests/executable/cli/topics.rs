//! `topics`, and the error messages of commands.

use std::net::TcpListener;

use millstream_testing::command::{failure, millstream};
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use serde_json::{Value, json};

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

#[test]
fn a_topic_is_created_listed_described_and_deleted() {
    let broker = Node::start();
    let create = ["topics", "create", "visits", "--partitions", "3", "--replication-factor", "1"];
    assert_eq!(text(broker.run(&create)), "created topic visits\n");
    assert_eq!(text(broker.run(&["topics", "create", "b"])), "created topic b\n");
    let listed = text(broker.run(&["topics", "list"]));
    assert_eq!(
        listed,
        "TOPIC   PARTITIONS  REPLICAS\nb                1         1\nvisits           3         1\n"
    );
    broker.produce(&["visits", "--partition", "1"], b"one\ntwo\n");
    let described = text(broker.run(&["topics", "describe", "visits"]));
    assert!(described.starts_with("topic         visits\n"), "{described}");
    assert!(described.contains("\n        1       1         1        1      0    2        2\n"));
    let described = broker.run(&["topics", "describe", "visits", "--json"]);
    let described: Value = serde_json::from_slice(&described).unwrap();
    assert_eq!(described["name"], "visits");
    assert_eq!(described["partitions"][1]["end_offset"], 2);
    assert_eq!(described["partitions"][2]["replicas"], json!([1]));
    let again = [&create[..], &["--if-not-exists"]].concat();
    assert_eq!(text(broker.run(&again)), "topic visits exists already\n");
    assert_eq!(text(broker.run(&["topics", "delete", "visits"])), "deleted topic visits\n");
    let gone = broker.run(&["topics", "delete", "visits", "--if-exists"]);
    assert_eq!(text(gone), "there is no topic visits\n");
    let listed = broker.run(&["topics", "list", "--json"]);
    let listed: Value = serde_json::from_slice(&listed).unwrap();
    assert_eq!(listed.as_array().unwrap().len(), 1);
    assert_eq!(listed[0]["name"], "b");
}

#[test]
fn several_topics_are_created_and_deleted_at_once() {
    let broker = Node::start();
    let created = text(broker.run(&["topics", "create", "a", "b", "-t", "c"]));
    assert_eq!(created, "created topic a\ncreated topic b\ncreated topic c\n");
    assert!(broker.refuse(&["topics", "delete", "a", "typo"]).contains("typo"));
    let deleted = text(broker.run(&["topics", "delete", "a", "b", "a", "typo", "--if-exists"]));
    assert_eq!(deleted, "there is no topic typo\ndeleted topic a\ndeleted topic b\n");
}

#[test]
fn errors_say_what_to_do() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t"]);
    for (arguments, expected) in [
        (&["topics", "create", "t"][..], "`millstream topics describe t`"),
        (&["topics", "create", "a b"], "INVALID_TOPIC_EXCEPTION"),
        (
            &["topics", "create", "u", "-r", "3"],
            "this needs 3 replicas, and the cluster has 1 broker",
        ),
        (&["topics", "describe", "nope"], "`millstream topics list`"),
        (&["topics", "delete", "nope"], "`millstream topics list`"),
        (&["consume", "nope"], "create it with `millstream topics create nope`"),
    ] {
        let message = broker.refuse(arguments);
        assert!(message.contains(expected), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
}

#[test]
fn what_the_brokers_keep_is_deleted_only_when_that_is_meant() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t"]);
    let commit = ["groups", "reset-offsets", "g", "--topic", "t", "--to", "0", "--execute"];
    broker.run(&commit);
    let delete = ["topics", "delete", "__consumer_offsets"];
    let message = broker.refuse(&delete);
    assert!(message.contains("every group would lose its members and its committed offsets"));
    let groups = || text(broker.run(&["groups", "list", "--json"])).trim().to_owned();
    assert!(groups().contains("\"g\""), "nothing is lost");
    broker.run(&[&delete[..], &["--internal"]].concat());
    assert_eq!(groups(), "[]");
}

#[test]
fn a_broker_that_is_not_there_is_named() {
    let address = free_address().to_string();
    for arguments in [&["topics", "list"][..], &["produce", "t"], &["consume", "t"]] {
        let mut command = millstream(arguments);
        command.args(["--bootstrap", &address]);
        let message = failure(command);
        assert!(message.contains(&format!("nothing listens on {address}")), "{message}");
        assert!(message.contains("millstream serve"), "{message}");
    }
    let message = failure(millstream(&["topics", "list", "--bootstrap", "localhost:none"]));
    assert!(message.contains("write HOST:PORT"), "{message}");
}

/// A listener that accepts connections and never responds stands in for a hung broker.
#[test]
fn a_broker_that_hangs_is_named_and_given_up_in_time() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let commands = [
        &["topics", "list"][..],
        &["groups", "list"],
        &["offsets", "list"],
        &["configs", "describe", "--topic", "t"],
        &["quotas", "list"],
        &["log-dirs", "list"],
        &["cluster", "status"],
        &["produce", "t"],
        &["consume", "t"],
        &["verify"],
        &["bench"],
    ];
    let gives_up = |arguments: &[&str]| {
        let mut command = millstream(arguments);
        command.args(["--bootstrap", &address, "--timeout", "5"]);
        let message = failure(command);
        let said = format!("{address} does not respond; waiting for ");
        assert!(message.contains(&said), "{arguments:?}: {message}");
        assert!(message.contains("no response in time"), "{arguments:?}: {message}");
    };
    // The commands only wait, so they all run at once.
    std::thread::scope(|scope| {
        for arguments in commands {
            scope.spawn(|| gives_up(arguments));
        }
    });
}

#[test]
fn something_else_that_listens_is_no_broker() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let greeting = b"HTTP/1.1 400 Bad Request\r\n\r\n";
        std::io::Write::write_all(&mut stream, greeting).unwrap();
    });
    let mut command = millstream(&["topics", "list"]);
    command.args(["--bootstrap", &address]);
    let message = failure(command);
    assert!(message.contains(&address), "{message}");
    server.join().unwrap();
}

#[test]
fn a_place_beyond_the_end_deletes_and_skips_nothing() {
    let broker = Node::start();
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    broker.run(&words("topics create t --partitions 2 --set retention.ms=7d"));
    let described = broker.run(&words("topics describe t"));
    assert!(String::from_utf8_lossy(&described).contains("retention.ms=604800000"));
    broker.produce(&words("t --partition 0"), b"1\n2\n3\n");
    broker.produce(&words("t --partition 1"), b"4\n");
    broker.run(&words("groups reset-offsets g -t t --to 0 --execute"));
    let file = broker.folder.path().join("offsets.csv");
    std::fs::write(&file, "t,0,1\nt,1,2\n").unwrap();
    let (trim, reset) = ("topics trim t --execute --before", "groups reset-offsets g --execute");
    for (command, place, expected) in [
        (trim, "1769860800000", "write --before @1769860800000"),
        (trim, "4", "write --before end"),
        (trim, "2", "partition 1, which is 1; each partition has its own offsets"),
        (trim, "@1769860800000000", "microseconds"),
        (trim, "2999-01-01", "in the future"),
        (reset, "-t t --to 1769860800", "seconds since 1970"),
        (reset, "-t t --to 2999-01-01", "in the future"),
        (reset, &format!("--file {}", file.display()), "beyond the end of t partition 1"),
        ("offsets delete --group g --topic t --partition", "2", "no partition 2"),
    ] {
        let message = broker.refuse(&format!("{command} {place}").split(' ').collect::<Vec<_>>());
        assert!(message.contains(expected), "{command} {place}: {message}");
    }
    assert_eq!(broker.run(&words("consume t")).len(), 8);
    let offsets = |line| String::from_utf8(broker.run(&words(line))).unwrap();
    assert_eq!(offsets("groups reset-offsets g -t t --shift 0 --csv"), "t,0,0\nt,1,0\n");
    assert_eq!(offsets("groups reset-offsets g -t t --to 2 --csv"), "t,0,2\nt,1,1\n");
    broker.run(&words("topics trim t --partition 0 --before 3 --execute"));
    assert_eq!(broker.run(&words("consume t")), b"4\n");
}
