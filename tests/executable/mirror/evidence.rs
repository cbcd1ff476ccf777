//! `status`, the metrics, the doctor and `migrate` at the target of a mirror.

use std::io::Write as _;
use std::process::Stdio;

use millstream_testing::command::{Load, failure, finish, millstream};
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::{attempt, await_text, create_mirror, run};

#[track_caller]
fn await_status(target: &Node, holds: impl FnMut(&Value) -> bool) -> Value {
    eventually(|| serde_json::from_str(&run(target, "mirror status m --json")).unwrap(), holds)
}

fn metric(target: &Node, name: &str) -> Option<f64> {
    target.metrics().remove(&format!("millstream_mirror_{name}{{mirror=\"m\",topic=\"t\"}}"))
}

#[test]
fn the_lag_is_unknown_and_grows_older_while_the_source_is_silent() {
    let (mut source, mut target) = (Node::start(), Node::start_with(&["--cores", "2"]));
    assert_eq!(run(&target, "mirror list --json"), "[]\n");
    run(&source, "topics create t --partitions 1");
    let mut produce = source.command(&[
        "produce",
        "t",
        "--transactional-id",
        "open",
        "--transaction-timeout",
        "600",
    ]);
    let mut producer = Load(produce.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    producer.0.stdin.as_mut().unwrap().write_all(b"open\n").unwrap();
    create_mirror(&source, &target, "");
    await_status(&target, |it| {
        it["open_transactions"] == 1
            && it["lag_records"] == 0
            && it["offsets_age_seconds"].is_number()
    });
    assert_eq!(metric(&target, "lag_records"), Some(0.0));
    assert!(metric(&target, "bytes_total") > Some(0.0));
    assert_eq!(run(&target, "transactions list --hanging --json"), "[]\n");
    let (_, report) = attempt(&target, "cluster doctor");
    assert!(
        report.contains("mirror m: a failover now would lose") && !report.contains("hanging"),
        "{report}"
    );

    source.kill();
    let silent =
        await_status(&target, |it| it["lag_records"].is_null() && it["problems"] != json!([]));
    let later = silent["lag_seconds"].as_f64().map(|it| it + 0.2);
    eventually(|| metric(&target, "lag_seconds"), |seconds| *seconds > later);
    await_text(&target, "cluster doctor", "an unknown number of records, from the last");
    target.restart();
    let restarted = await_status(&target, |it| it["lag_seconds"].is_number());
    assert!(
        restarted["lag_records"].is_null() && restarted["offsets_age_seconds"].is_null(),
        "{restarted}"
    );
    assert!(restarted["lag_seconds"].as_f64() >= Some(0.2), "{restarted}");
    assert_eq!(
        (metric(&target, "lag_records"), metric(&target, "unconfirmed_partitions")),
        (None, Some(1.0))
    );
    assert!(run(&target, "mirror status m").contains("would lose an unknown number of records"));
    assert!(run(&target, "mirror list").contains("unknown"));
}

#[test]
fn a_user_who_may_only_describe_sees_a_stop_without_hidden_names() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [authorizer, "allow.everyone.if.no.acl.found=true", "admin.login.enable=false"];
    let target = Node::start_with(settings.map(|it| ["--set", it]).as_flattened());
    let source = Node::start();
    run(&source, "topics create t --partitions 1 --config retention.bytes=1000000000");
    source.produce(&["t"], b"a\n");
    source.produce(&["secret"], b"a\n");
    create_mirror(&source, &target, "");
    await_status(&target, |it| it["topics"][1]["partitions"][0]["end"] == 1);
    run(&target, "mirror pause m --topics t|secret");
    source.produce(&["t"], b"b\nc\nd\n");
    let paused = await_text(&target, "mirror status m --topics t", "at least 3 records");
    assert!(paused.contains("retention.bytes may pass the copy of t"), "{paused}");
    run(&source, "topics trim t --before 3 --execute");
    attempt(&target, "mirror resume m --topics t");

    run(&target, "acls create --principal other --operation all --topic secret");
    run(&target, "acls create --principal ANONYMOUS --operation describe --topic t --cluster");
    let status = await_status(&target, |it| it["stopped_partitions"] == 1);
    let stop = &status["topics"][0]["partitions"][0]["stopped"];
    assert_eq!((&stop["cause"], &stop["lost_offsets"]), (&json!("overtaken"), &json!(2)));
    assert!(status["hidden_topics"] == 1 && !status.to_string().contains("secret"), "{status}");
    assert_eq!(
        ["stopped_partitions", "lost_offsets_total"].map(|it| metric(&target, it)),
        [Some(1.0), Some(2.0)]
    );
    let (_, report) = attempt(&target, "cluster doctor");
    assert!(
        report.contains("problem: mirror m: t-0 stopped")
            && report.contains("--topics 't' --recopy"),
        "{report}"
    );
}

#[test]
fn the_planned_move_works_and_the_way_back_to_kafka_waits_for_its_end() {
    let (source, mut target) = (Node::start(), Node::start());
    source.produce(&["t"], b"a\n");
    let plan = run(&source, "migrate plan --by mirror").replace('\'', "");
    let commands =
        Vec::from_iter(plan.lines().filter_map(|it| it.trim().strip_prefix("millstream ")));
    let [health, create, status, verify, promote, delete] = commands[..] else { panic!("{plan}") };
    for line in [health, create, status] {
        run(&target, line);
    }
    await_text(&target, status, "lose 0 records");
    run(&target, verify);
    for (line, code) in [("migrate check --to kafka", 3), ("migrate plan --to kafka", 1)] {
        let found = attempt(&target, line);
        assert!(found.0 == code && found.1.contains("mirror old exists"), "{found:?}");
    }
    let data = target.data();
    let offline = |verb| millstream(&["migrate", verb, "--data", data.to_str().unwrap()]);
    target.stop();
    assert!(failure(offline("export")).contains("mirror old exists"));

    target.restart();
    run(&target, &format!("{promote} --quiet-for 100ms"));
    run(&target, delete);
    let warning = "less than producer.id.expiration.ms ago";
    target.stop();
    let output = finish(offline("check"), b"");
    assert!(String::from_utf8_lossy(&output.stdout).contains(warning), "{output:?}");
    target.restart();
    let report = run(&target, "migrate check --to kafka");
    let cure = report.split_once(warning).and_then(|it| it.1.split('`').nth(1)).unwrap();
    run(&target, cure.strip_prefix("millstream ").unwrap());
    assert!(!run(&target, "migrate check --to kafka").contains("mirror"));
    assert_eq!(run(&target, "consume t --from beginning"), "a\n");
}
