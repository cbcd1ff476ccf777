//! Interactive prompts and output of commands, on a terminal that `script` provides.

use std::io::Read as _;
use std::process::{Command, Stdio};

use millstream_testing::command::{binary, failure, finish, millstream, wait};
use millstream_testing::node::Node;

/// Runs a command with `keys` as input. Returns whether it succeeded, and the terminal's output.
fn typed(broker: &Node, line: &str, keys: &str) -> (bool, String) {
    let binary = binary().display().to_string();
    let line = format!("{binary} {line} --bootstrap-server {}", broker.bootstrap());
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]);
    let output = finish(script, keys.as_bytes());
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_deletion_asks_unless_the_command_has_the_answer() {
    let broker = Node::start();
    for (line, keys, asks, deletes) in [
        ("topics delete t", "\n", true, false),
        ("topics delete t", "no\n", true, false),
        ("topics trim t --before end --execute", "", false, false),
        ("topics delete t", "y\n", true, true),
        ("topics delete t --yes", "", false, true),
    ] {
        broker.run(&[
            "topics",
            "create",
            "t",
            "--if-not-exists",
            "--config",
            "retention.ms=9000000",
        ]);
        let (succeeded, screen) = typed(&broker, line, keys);
        assert_eq!(screen.contains("[y/N]"), asks, "{line}: {screen}");
        assert_eq!(succeeded, deletes || !asks, "{line}: {screen}");
        assert_eq!(broker.run(&["topics", "list", "--json"]).starts_with(b"[]"), deletes, "{line}");
    }
}

#[test]
fn the_live_view_of_bench_is_redrawn() {
    let (succeeded, screen) = typed(&Node::start(), "bench --warm-up 0 -d 4 --rate 100", "");
    let moves_up = regex::Regex::new(r"\x1b\[\d+A").unwrap();
    assert!(succeeded && moves_up.is_match(&screen), "{screen:?}");
}

#[test]
fn a_mistyped_group_is_named_before_it_is_created() {
    let broker = Node::start_with(&["--set", "group.initial.rebalance.delay.ms=0"]);
    broker.produce(&["t"], b"record\n");
    let said = |group: &str| {
        let (succeeded, screen) = typed(&broker, &format!("consume t --group {group}"), "");
        assert!(succeeded, "{screen}");
        screen
    };
    assert!(said("billing").contains("group billing is new"));
    assert!(!said("billing").contains("is new"));
    assert!(said("biling").contains("group biling is new; did you mean billing?"));
}

#[test]
fn a_refused_connection_is_named_while_it_is_retried() {
    let mut broker = Node::start();
    broker.produce(&["t"], b"record\n");
    let line = ["consume", "t", "--follow", "--timeout", "3", "--brokers", &broker.bootstrap()];
    let mut consume = millstream(&line);
    let mut child = consume.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0; 7]).unwrap();
    broker.kill();
    wait(&mut child);
    let message = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    let said = format!("{} refuses connections; trying for", broker.bootstrap());
    assert!(message.contains(&said), "{message}");
}

#[test]
fn a_given_timeout_waits_for_a_broker_that_does_not_listen_yet() {
    let mut broker = Node::start();
    broker.stop();
    let line = ["consume", "t", "--timeout", "3", "--brokers", &broker.bootstrap()];
    let message = failure(millstream(&line));
    assert!(message.contains("refuses connections; trying for"), "{message}");
}
