//! The commands that create, switch and delete a mirror.

use std::io::Write as _;
use std::process::Stdio;

use millstream_testing::command::{Load, failure, finish};
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use serde_json::{Value, json};

use super::{QUICK, attempt, await_text, create_mirror, run};

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/security/stores");
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

pub const SMALL: [&str; 4] =
    ["--set", "offsets.topic.num.partitions=1", "--set", "transaction.state.log.num.partitions=1"];

pub fn start(settings: &str) -> Node {
    let options = settings.lines().flat_map(|it| ["--set", it]);
    Node::start_with(&Vec::from_iter(SMALL.into_iter().chain(options)))
}

/// A source whose topics have the record `1`, and a target that has copied them.
pub fn mirrored(topics: &[&str]) -> (Node, Node) {
    let (source, target) = (start(""), start(""));
    for topic in topics {
        source.produce(&[topic], b"1\n");
    }
    create_mirror(&source, &target, "");
    for topic in topics {
        await_text(&target, &format!("consume {topic}"), "1\n");
    }
    (source, target)
}

#[track_caller]
pub fn expect(node: &Node, line: &str, code: i32, text: &str) -> String {
    let (found, output) = attempt(node, line);
    assert!(found == code && output.contains(text), "{line}: exit code {found}: {output}");
    output
}

pub fn ask(node: &Node, line: &str) -> Value {
    serde_json::from_str(&run(node, &format!("{line} --json"))).unwrap()
}

/// The offsets that a switch names as it fails its check.
#[track_caller]
pub fn source_only(node: &Node, line: &str) -> Value {
    let line = format!("{line} --json");
    let output = finish(node.command(&Vec::from_iter(line.split(' '))), b"");
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    serde_json::from_slice::<Value>(&output.stdout).unwrap()["source_only"].take()
}

#[track_caller]
pub fn assert_read_only(node: &Node, topic: &str) {
    let output = finish(node.command(&["produce", topic]), b"refused\n");
    assert!(String::from_utf8_lossy(&output.stderr).contains("POLICY_VIOLATION"), "{output:?}");
}

/// Writes the record `open` in a transaction that lasts until [`commit`].
pub fn begin(source: &Node, target: &Node, topic: &str) -> Load {
    let mut command = source.command(&[
        "produce",
        topic,
        "--transactional-id",
        topic,
        "--transaction-timeout",
        "600",
    ]);
    command.stdin(Stdio::piped());
    let mut producer = Load::start(command);
    producer.0.stdin.as_mut().unwrap().write_all(b"open\n").unwrap();
    await_text(target, &format!("consume {topic}"), "open\n");
    producer
}

pub fn commit(mut producer: Load) {
    drop(producer.0.stdin.take());
    producer.output();
}

pub fn offsets(topic: &str, first: i64, last: i64) -> Value {
    json!([{"topic": topic, "partition": 0, "first_offset": first, "last_offset": last, "offsets": last - first + 1}])
}

#[test]
fn promote_needs_evidence_and_notices_a_late_record() {
    let (source, target) = mirrored(&["a", "b"]);
    expect(&target, &format!("mirror create n --source {}", target.bootstrap()), 1, "own id");
    expect(
        &target,
        &format!("mirror create n --source {}", source.bootstrap()),
        1,
        "already has: a, b",
    );
    expect(&target, "mirror delete m", 1, "still mirrored: a, b");
    expect(&target, "mirror promote m --topics c", 1, "matches no");
    let promote = "mirror promote m --quiet-for 100ms --execute";
    run(&target, "mirror pause m");
    run(&target, "mirror resume m --topics a");
    expect(&target, promote, 1, "paused: b;");
    run(&target, "mirror resume m");

    let producer = begin(&source, &target, "a");
    await_text(&target, &format!("{promote} --wait 0"), "open transaction in: a-0");
    expect(&target, &format!("{promote} --topics b"), 0, "promoted 1 topic");
    target.produce(&["b"], b"2\n");
    commit(producer);
    assert_eq!(ask(&target, "mirror promote m")["executed"], false);
    assert_read_only(&target, "a");
    source.produce(&["c"], b"1\n");
    run(&source, "groups reset-offsets g -t a --to 1 --execute");
    expect(&target, promote, 0, "promoted 3 topics");
    assert_eq!(ask(&target, "groups describe g")["offsets"][0]["committed"], 1);
    assert_eq!(run(&target, "consume a --isolation read_committed"), "1\nopen\n");
    expect(&target, promote, 0, "promoted 3 topics");

    source.produce(&["c"], b"late\n");
    expect(&target, promote, 3, "the source has moved");
    run(&target, "mirror delete m");
    assert_eq!(
        (ask(&target, "mirror list"), run(&target, "consume b")),
        (json!([]), "1\n2\n".into())
    );
}

#[test]
fn a_cancelled_reverse_resumes_and_promote_awaits_settings() {
    let (source, target) = mirrored(&["a"]);
    let producer = begin(&source, &target, "a");
    let killed = Load::start(target.command(&["mirror", "reverse", "m", "--execute"]));
    await_text(&source, "mirror status m", "draining");
    drop(killed);
    expect(&source, "mirror failover m --execute", 0, "mirror resume");
    commit(producer);
    expect(&target, "mirror status m", 0, "takes no new topics");
    run(&target, "mirror resume m");
    assert_eq!(ask(&target, "mirror status m")["state"], "copying");

    run(&target, "configs set --all-brokers mirror.m.topics.interval.ms=2000");
    await_text(&target, "consume a --isolation read_committed", "open\n");
    run(&source, "configs set --topic a retention.ms=987654321");
    run(&target, "mirror promote m --quiet-for 0 --execute");
    expect(&target, "configs describe --topic a --json", 0, "987654321");

    run(&target, "mirror delete m");
    source.produce(&["a"], b"not the new mirror's\n");
    run(&target, &format!("mirror create m --source {} --topics b", source.bootstrap()));
    assert_eq!(ask(&target, "mirror reverse m --recopy")["deleted"], json!([]));
}

#[test]
fn an_interrupted_reverse_continues_and_can_be_reversed() {
    let (east, west) = mirrored(&["a", "b"]);
    let producer = begin(&east, &west, "a");
    let killed =
        Load::start(west.command(&["mirror", "reverse", "m", "--topics", "a", "--execute"]));
    await_text(&east, "mirror status m", "draining");
    drop(killed);
    assert_read_only(&east, "a");
    assert_read_only(&west, "a");
    commit(producer);
    expect(&west, "mirror reverse m --topics a --execute", 0, "reversed 1 topic");
    west.produce(&["a"], b"2\n");
    east.produce(&["b"], b"2\n");
    expect(&east, "mirror resume m", 0, "takes no new topics");
    expect(&west, "mirror reverse m --execute", 0, "reversed 2 topics");
    assert_read_only(&east, "b");
    west.produce(&["c"], b"1\n");

    expect(&east, "mirror reverse m --execute", 0, "reversed 3 topics");
    for (topic, records) in [("a", "1\nopen\n2\n3\n"), ("b", "1\n2\n3\n"), ("c", "1\n3\n")] {
        assert_read_only(&west, topic);
        east.produce(&[topic], b"3\n");
        await_text(&west, &format!("consume {topic} --isolation read_committed"), records);
    }
}

#[test]
fn the_way_back_from_a_failover_deletes_only_what_its_plan_names() {
    let (mut east, west) = mirrored(&["a", "b"]);
    run(&west, "mirror pause m");
    east.produce(&["a", "--batch-bytes", "1"], b"lost\nlost\nlost\n");
    east.kill();
    expect(&west, "mirror failover m", 0, "the failover loses");
    assert_read_only(&west, "a");
    for _ in 0..2 {
        expect(&west, "mirror failover m --execute", 0, "failed over 2 topics");
    }
    for topic in ["a", "b"] {
        west.produce(&[topic, "--batch-bytes", "1"], b"2\n3\n4\n");
    }
    east.restart();
    run(&east, "groups reset-offsets g -t b --to 1 --execute");
    run(&west, "groups reset-offsets g -t b --to 0 --execute");
    assert_eq!(ask(&west, "mirror reverse m")["source_only"], offsets("a", 1, 3));
    expect(&west, "mirror reverse m --execute", 1, "add --recopy");
    assert_eq!(ask(&east, "mirror list"), json!([]));
    assert_eq!(ask(&west, "mirror reverse m --recopy --execute")["deleted"], offsets("a", 0, 3));
    for topic in ["a", "b"] {
        await_text(&east, &format!("consume {topic}"), "1\n2\n3\n4\n");
    }

    assert_eq!(ask(&east, "groups describe g")["offsets"][0]["committed"], 0);

    let other = start("");
    other.produce(&["a"], b"other\n");
    let resume = format!("mirror resume m --source {}", other.bootstrap());
    expect(&east, &resume, 1, "another cluster");
    assert_eq!(ask(&east, &format!("{resume} --recopy"))["deleted"], offsets("a", 0, 4));
    expect(&east, &format!("{resume} --recopy --execute"), 0, "does not have them: b");
    await_text(&east, "consume a", "other\n");
    assert_eq!(run(&east, "consume b"), "1\n2\n3\n4\n");
}

#[test]
fn a_secured_source_is_checked_before_anything_is_stored() {
    let files = Folder::temporary();
    let folder = files.path().display();
    let source = start(&format!(
        "listener.security.protocol.map=PLAINTEXT:SASL_SSL\nsasl.enabled.mechanisms=PLAIN\n\
         listener.name.plaintext.plain.sasl.jaas.config={PLAIN} user_admin=\"a\" user_reader=\"top-secret\";\n\
         listener.name.plaintext.ssl.client.auth=required\nsuper.users=User:admin\n\
         ssl.keystore.location={STORES}/bag-attributes.pem\nssl.truststore.location={STORES}/ca.pem\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    ));
    let target = start(&format!(
        "config.providers=file\nconfig.providers.file.param.allowed.paths={folder}\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider"
    ));
    let librdkafka = format!(
        "security.protocol=sasl_ssl\nsasl.mechanisms=PLAIN\nssl.ca.location={STORES}/ca.pem\n\
         ssl.keystore.location={STORES}/keytool.p12\nssl.keystore.password=store-secret\nsasl.username=admin\n"
    );
    let java = format!(
        "\u{feff}{QUICK}security.protocol=SASL_SSL \nsasl.mechanism=PLAIN\nsession.timeout.ms=45000\n\
         sasl.jaas.config={PLAIN} \\\n  username='reader' password='${{file:{folder}/secrets:reader}}';\n\
         ssl.truststore.location={STORES}/trust.jks\nssl.keystore.location={STORES}/key-password.jks\n\
         ssl.keystore.password=store-secret\nssl.key.password=key-secret\n"
    );
    files.write("admin", &format!("{librdkafka}sasl.password=a"));
    files.write("secrets", "reader=top-secret");
    let admin = format!("--command-config={folder}/admin");
    source.produce(&["a", &admin], b"1\n");
    let create =
        format!("mirror create m --source {} --source-config {folder}/file", source.bootstrap());
    files.write("file", &librdkafka);
    let mut command = target.command(&Vec::from_iter(create.split(' ')));
    command.env("MILLSTREAM_PASSWORD", "a");
    assert!(failure(command).contains("sasl.password"));
    run(&source, &format!("acls create --principal reader --operation describe --topic a {admin}"));
    for (line, message) in [
        ("sasl.mechanism=AWS_MSK_IAM", "AWS IAM"),
        ("sasl.mechanism=GSSAPI", "Kerberos"),
        ("mirror.acl=true", "expected one of mirror."),
        ("mirror.acls=true", "DESCRIBE on the cluster"),
        ("mirror.groups=g", "DESCRIBE on groups: g"),
        ("", "READ on topics: a; and DESCRIBE_CONFIGS on topics: a"),
    ] {
        files.write("file", &format!("{java}{line}").replace('\n', "\r\n"));
        assert!(!expect(&target, &create, 1, message).contains("-secret"));
    }
    assert_eq!(ask(&target, "mirror list"), json!([]));
    let rights = format!(
        "--principal reader --operation read --operation describe-configs --topic a {admin}"
    );
    run(&source, &format!("acls create {rights}"));
    expect(&target, &create, 0, "ignored in --source-config: session.timeout.ms\n");
    await_text(&target, "consume a", "1\n");
    run(&source, &format!("acls create --principal reader --operation describe --group g {admin}"));
    run(&source, &format!("groups reset-offsets g -t a --to 1 --execute {admin}"));
    await_text(&target, "mirror verify m", "passed: 1 equal record in 1 partition; 1 group");
    expect(&target, "mirror promote m --topics a --quiet-for 0 --execute", 0, "promoted 1 topic");
    assert_eq!(ask(&target, "groups describe g")["offsets"][0]["committed"], 1);

    files.write("file", &format!("{librdkafka}sasl.password=wrong"));
    expect(&target, &format!("mirror resume m --source-config {folder}/file"), 1, "the source: ");
    run(&target, &format!("mirror resume m --source-config {folder}/admin"));
    source.produce(&["b", &admin], b"1\n");
    expect(&target, "mirror promote m --quiet-for 0 --execute", 0, "promoted 2 topics");
}
