//! `configs`, `quotas`, `log-dirs`, `groups`, `offsets` and `completions`.

use millstream_testing::command::{finish, millstream};
use millstream_testing::node::Node;
use serde_json::Value;

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

#[test]
fn settings_are_described() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--set", "retention.ms=3600000"]);
    let own = text(broker.run(&["configs", "describe", "--topic", "t"]));
    let mut lines = own.lines();
    assert!(lines.next().unwrap().starts_with("SETTING"), "{own}");
    assert!(lines.next().unwrap().starts_with("retention.ms  3600000"), "{own}");
    assert_eq!(lines.next(), None, "{own}");
    let all = json(&broker.run(&["configs", "describe", "--topic", "t", "--all", "--json"]));
    let row = all.as_array().unwrap().iter().find(|row| row["setting"] == "segment.bytes");
    assert_eq!(row.unwrap()["source"], "default");
    let all = json(&broker.run(&["configs", "describe", "--broker", "1", "--all", "--json"]));
    let row = all.as_array().unwrap().iter().find(|row| row["setting"] == "log.dirs");
    assert_eq!(row.unwrap()["source"], "file");
    let message = broker.refuse(&["configs", "describe", "--broker", "9"]);
    assert!(message.contains("there is no broker 9: the cluster has 1"), "{message}");
    let message = broker.refuse(&["configs", "describe", "--topic", "nope"]);
    assert!(message.contains("`millstream topics list`"), "{message}");
}

#[test]
fn dead_letters_come_by_a_command_that_says_whom_they_shut_out() {
    let mut broker = Node::start();
    let share = |broker: &Node| {
        let all = json(&broker.run(&["cluster", "features", "--json"]));
        let row = all.as_array().unwrap().iter().find(|row| row["feature"] == "share.version");
        ["level", "supported_max"].map(|field| row.unwrap()[field].as_i64().unwrap())
    };
    assert_eq!(share(&broker), [1, 2]);
    let raised = finish(broker.command(&["cluster", "set-feature", "share.version=2"]), b"");
    assert!(raised.status.success() && text(raised.stderr).contains("shuts out Kafka 4.3 nodes"));
    broker.stop();
    broker.restart();
    assert_eq!(share(&broker), [2, 2]);
    for (level, words) in [
        ("share.version=1", "add --downgrade"),
        ("share.version=3", "has no level 3"),
        ("later.version=1", "does not know the feature"),
    ] {
        let message = broker.refuse(&["cluster", "set-feature", level]);
        assert!(message.contains(words), "{message}");
    }
    broker.run(&["cluster", "set-feature", "share.version=1", "--downgrade"]);
    assert_eq!(share(&broker), [1, 2]);
}

/// Each row is a command and a part of its expected output or error message.
#[test]
fn what_is_altered_and_deleted_is_said_and_done() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "1", "--set", "segment.ms=7000"]);
    broker.produce(&["t"], b"one\n");
    broker.run(&["groups", "reset-offsets", "g", "--topic", "t", "--to", "1", "--execute"]);
    let data = broker.data().display().to_string();
    for (command, expected) in [
        ("configs set --topic t retention.ms=5000 --dry-run", Ok("would change topic t")),
        ("configs describe --topic t --json", Ok("segment.ms")),
        ("configs set --topic t retention.ms=5000", Ok("changed topic t")),
        ("configs describe --topic t", Ok("retention.ms   5000")),
        ("configs delete --topic t retention.ms", Ok("changed topic t")),
        ("configs delete --topic t retention.ms", Err("topic t has no retention.ms of its own")),
        ("configs set --topic t retention.ms=soon", Err("expected a whole number")),
        ("configs set --all-brokers log.retention.ms=6000", Ok("changed all brokers")),
        ("configs describe --topic t --all --json", Ok("\"retention.ms\",\"value\":\"6000\"")),
        ("topics alter t --partitions 3", Ok("topic t has 3 partitions")),
        ("topics alter t --partitions 2", Err("INVALID_PARTITIONS")),
        ("offsets list t --json", Ok("\"partition\":2")),
        ("log-dirs list", Ok(&*data)),
        ("log-dirs describe --topic t", Ok("current")),
        ("log-dirs describe --topic nope --json", Ok("[]")),
        ("groups describe g --json", Ok("\"committed\":1,")),
        ("offsets delete --group g --topic t", Ok("deleted the offsets of group g for t")),
        ("groups reset-offsets g --topic t --to 0 --execute", Ok("")),
        ("groups delete g", Ok("deleted group g")),
        ("groups delete g", Err("`millstream groups list`")),
        ("groups list --json", Ok("[]")),
    ] {
        let arguments: Vec<&str> = command.split(' ').collect();
        let (said, expected) = match expected {
            Ok(expected) => (text(broker.run(&arguments)), expected),
            Err(expected) => (broker.refuse(&arguments), expected),
        };
        assert!(said.contains(expected), "{command}: {said}");
    }
}

#[test]
fn offsets_are_listed_by_place_and_time() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "2"]);
    broker.produce(&["t", "--partition", "1"], b"one\ntwo\nthree\n");
    let listed = json(&broker.run(&["offsets", "list", "t", "--json"]));
    let ends: Vec<i64> =
        listed.as_array().unwrap().iter().map(|row| row["end"].as_i64().unwrap()).collect();
    assert_eq!(ends, [0, 3]);
    let listed = text(broker.run(&["offsets", "list", "t"]));
    assert_eq!(listed.lines().nth(2), Some("t              1      0    3        3"), "{listed}");
    let at = json(&broker.run(&["offsets", "list", "t", "--at", "1970-01-02", "--json"]));
    assert_eq!((&at[1]["partition"], &at[1]["offset"]), (&1.into(), &0.into()));
    broker.run(&["topics", "create", "u", "--partitions", "1"]);
    let all = json(&broker.run(&["offsets", "list", "--json"]));
    assert_eq!(all.as_array().unwrap().len(), 3, "without a name, all topics: {all}");
    let message = broker.refuse(&["offsets", "list", "nope"]);
    assert!(message.contains("`millstream topics list`"), "{message}");
}

#[test]
fn what_is_asked_for_too_vaguely_is_said_so() {
    let broker = Node::start();
    let refused = |arguments: &[&str], words: &str| {
        let message = broker.refuse(arguments);
        assert!(message.contains(words), "{arguments:?}: {message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    };
    refused(&["quotas", "set", "producer_byte_rate=1"], "--client-id ID");
    let wrong = |arguments: &[&str], words: &str| {
        let output = finish(millstream(arguments), b"");
        let message = text(output.stderr);
        assert_eq!(output.status.code(), Some(2), "{message}");
        assert!(message.contains(words), "{arguments:?}: {message}");
    };
    wrong(&["quotas", "set", "--ip", "1.1.1.1", "rate"], "write QUOTA=NUMBER");
    wrong(&["groups", "reset-offsets", "g", "--all-topics"], "--to <PLACE>");
    wrong(&["groups", "reset-offsets", "g", "--all-topics", "--back", "2"], "write 90s, 15m");
    wrong(&["configs", "describe"], "--topic <NAME>");
}

#[test]
fn shells_complete_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let output = finish(millstream(&["completions", shell]), b"");
        let script = text(output.stdout);
        assert!(output.status.success());
        for word in ["millstream", "MILLSTREAM_COMPLETE"] {
            assert!(script.contains(word), "{shell}: {word}");
        }
    }
}

#[test]
fn commands_options_values_topics_and_groups_are_completed() {
    let broker = Node::start();
    broker.run(&["topics", "create", "visits"]);
    broker.run(&["groups", "reset-offsets", "readers", "-t", "visits", "--to", "0", "--execute"]);
    let address = broker.bootstrap();
    let complete = |words: &[&str]| {
        // Call it as the fish script does: the last word is the one to complete.
        let mut command = millstream(&["--", "millstream"]);
        command.args(words).env("MILLSTREAM_COMPLETE", "fish");
        command.env("MILLSTREAM_BOOTSTRAP", &address);
        text(finish(command, b"").stdout)
    };
    for (words, expected) in [
        (&["gro"][..], "groups"),
        (&["groups", "reset-offsets", "--exec"], "--execute"),
        (&["produce", "visits", "--compression", "z"], "zstd"),
        (&["consume", "visits", "--from", "be"], "beginning"),
        (&["groups", "reset-offsets", "readers", "--to", ""], "latest"),
        (&["consume", "vi"], "visits"),
        (&["consume", "visits", "--group", "re"], "readers"),
        (&["groups", "describe", ""], "readers"),
        (&["configs", "set", "--topic", "visits", "retention.m"], "retention.ms="),
    ] {
        let offered = complete(words);
        assert!(offered.contains(expected), "{words:?}: {offered}");
    }
    let elsewhere = ["consume", "--bootstrap", "127.0.0.1:1", "vi"];
    assert_eq!(complete(&elsewhere), "", "the cluster that was named is asked");
}

#[test]
fn a_setting_without_effect_is_said_to_have_none() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t"]);
    let set = |setting| {
        let command = broker.command(&["configs", "set", "--topic", "t", setting]);
        super::complaints(&finish(command, b"").stderr)
    };
    assert_eq!(set("retention.ms=5000"), "");
    let said = set("flush.ms=1000");
    assert!(said.starts_with("millstream: flush.ms has no effect: "), "{said}");
}

#[test]
fn a_cluster_describes_its_nodes() {
    let mut broker = Node::start();
    let status = json(&broker.run(&["cluster", "status", "--json"]));
    assert_eq!(status["controller"], 1);
    let node = &status["nodes"][0];
    assert_eq!((&node["node"], &node["address"]), (&1.into(), &broker.bootstrap().into()));
    assert_eq!(node["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(node["listeners"], format!("PLAINTEXT://{}", broker.bootstrap()));
    assert!(node["features"]["metadata.version"].as_i64().unwrap() > 0, "{status}");
    let shown = text(broker.run(&["cluster", "status"]));
    assert!(shown.contains("controller  node 1"), "{shown}");
    broker.stop();
    assert!(broker.refuse(&["cluster", "status"]).contains("nothing listens on"));
}

#[test]
fn quotas_outlive_a_restart_and_are_taken_away() {
    let mut broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "1"]);
    broker.run(&["quotas", "set", "--client-id", "millstream", "producer_byte_rate=20000"]);
    let listed = json(&broker.run(&["quotas", "list", "--json"]));
    assert_eq!(listed[0]["entity"]["client-id"], "millstream");
    broker.stop();
    broker.restart();
    let value = "x".repeat(1000) + "\n";
    broker.produce(&["t"], value.repeat(150).as_bytes());
    broker.produce(&["t"], value.repeat(150).as_bytes());
    broker.run(&["quotas", "delete", "--client-id", "millstream", "producer_byte_rate"]);
    let listed = json(&broker.run(&["quotas", "list", "--json"]));
    assert_eq!(listed, serde_json::json!([]));
}
