//! Files that the broker does not expect: it sets them aside or refuses to start.

use std::fs;
use std::path::Path;

use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::content;
use millstream_testing::node::Node;

use super::inspect::inspect;

const FIRST: &str = "t-0/00000000000000000000.log";

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

fn names(data: &Path) -> Vec<String> {
    let entries = fs::read_dir(data).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn a_deleted_topics_directory_is_not_the_next_topics_and_a_foreign_one_is_kept() {
    let mut broker = Node::start();
    let data = broker.data();
    broker.produce(&["again"], b"old 1\nold 2\nold 3\n");
    broker.stop();
    let aside = data.parent().unwrap().join("aside");
    copy(&data.join("again-0"), &aside);
    broker.restart();
    broker.run(&["topics", "delete", "again"]);
    broker.stop();
    assert!(!data.join("again-0").exists());
    // As if the power had failed before the rename was durable.
    copy(&aside, &data.join("again-0"));
    copy(&aside, &data.join("foreign-0"));
    let metadata = data.join("foreign-0/partition.metadata");
    fs::write(&metadata, "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABQ\n").unwrap();

    broker.restart();
    let (again, foreign): (Vec<_>, Vec<_>) = names(&data)
        .into_iter()
        .filter(|name| name.starts_with("again-") || name.starts_with("foreign-"))
        .partition(|name| name.starts_with("again-"));
    assert!(again.iter().all(|name| name.ends_with("-delete")), "{again:?}");
    assert!(foreign.len() == 1 && foreign[0].ends_with("-stray"), "{foreign:?}");
    broker.produce(&["again"], b"new\n");
    assert_eq!(broker.run(&["consume", "again"]), b"new\n");
}

/// A segment from another broker's partition.
fn foreign_segment() -> Vec<u8> {
    let mut broker = Node::start();
    broker.produce(&["t"], &b"precious\n".repeat(5000));
    broker.stop();
    fs::read(broker.data().join(FIRST)).unwrap()
}

fn kept_in_strays(data: &Path, bytes: &[u8]) -> usize {
    let strays = names(data).into_iter().filter(|name| name.ends_with("-stray"));
    strays.flat_map(|name| content(&data.join(name))).filter(|(_, found)| found == bytes).count()
}

/// Asserts that two startups are refused and change nothing, as `inspect` predicts. Returns the
/// error message.
fn refusal(broker: &Node) -> String {
    let data = broker.data();
    // A kill may interrupt the removal of an old write-ahead log; every startup finishes it.
    let is_waste = |path: &Path| {
        path.starts_with(data.join("wal")) && path.to_string_lossy().contains("-delete/")
    };
    let is_kept = |path: &Path| !path.ends_with(".lock") && !is_waste(path);
    let kept = || content(&data).into_iter().filter(|(path, _)| is_kept(path));
    let before: Vec<_> = kept().collect();
    let [message, _] = [(); 2].map(|()| {
        let mut command = millstream(&["serve", "--cores", "1", "--set", "admin.listen="]);
        command.args(["--listen", &broker.bootstrap(), "--data"]).arg(&data);
        let output = finish(command, b"");
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    });
    assert!(kept().eq(before), "{message}");
    let (_, warnings) = inspect(&data, &[]);
    let foretold = warnings.trim().strip_prefix("millstream: a start would fail: ").unwrap();
    assert!(message.replace("\\\"", "\"").contains(foretold), "{message} {warnings}");
    message
}

#[test]
fn segments_that_the_broker_did_not_write_are_set_aside() {
    let foreign = foreign_segment();
    let mut broker = Node::start_with(&["--set", "checkpoint.interval.ms=600000"]);
    let data = broker.data();
    broker.produce(&["t"], b"own\n");
    broker.run(&["topics", "create", "empty"]);
    fs::create_dir(data.join("backup-to-delete")).unwrap();
    let later = "t-0/00000000000000007000.log";
    let rounds = [
        (FIRST, false),
        ("empty-0/00000000000000000000.log", false),
        (later, false),
        (later, true),
    ];
    for (round, (name, is_clean)) in rounds.into_iter().enumerate() {
        if is_clean {
            broker.stop()
        } else {
            broker.kill()
        }
        fs::create_dir_all(data.join(name).parent().unwrap()).unwrap();
        fs::write(data.join(name), &foreign).unwrap();
        let (_, warnings) = inspect(&data, &[]);
        assert!(warnings.contains("a start would set aside"), "{name}: {warnings}");
        broker.restart();
        assert_eq!(kept_in_strays(&data, &foreign), round + 1, "{name}");
        assert_eq!(broker.run(&["consume", "t"]), b"own\n");
    }
    assert!(data.join("backup-to-delete").exists());
}

#[test]
fn a_replaced_or_extended_segment_ends_the_start_until_the_partition_is_given_up() {
    let foreign = foreign_segment();
    let mut broker = Node::start();
    let data = broker.data();
    broker.produce(&["t"], b"own\n");
    broker.produce(&["other"], b"stays\n");
    broker.stop();
    let own = fs::read(data.join(FIRST)).unwrap();
    fs::write(data.join(FIRST), [&own[..], &foreign].concat()).unwrap();
    assert!(refusal(&broker).contains(&format!("has records after byte {}", own.len())));

    fs::write(data.join(FIRST), &own).unwrap();
    broker.restart();
    broker.kill();
    fs::write(data.join(FIRST), &foreign).unwrap();
    assert!(refusal(&broker).contains("has other records than this broker wrote"));
    let metadata = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABQ\n";
    fs::write(data.join("t-0/partition.metadata"), metadata).unwrap();
    let message = refusal(&broker);
    assert!(message.contains("AAAAAAAAAAAAAAAAAAAABQ") && message.contains("t-0/set-aside"));

    fs::write(data.join("t-0/set-aside"), "").unwrap();
    broker.restart();
    broker.produce(&["t"], b"new\n");
    broker.restart();
    assert_eq!(broker.run(&["consume", "t"]), b"new\n");
    assert_eq!(broker.run(&["consume", "other"]), b"stays\n");
    assert_eq!(kept_in_strays(&data, &foreign), 1);
}

#[test]
fn what_kafka_has_written_and_what_no_log_knows_ends_the_start() {
    let mut broker = Node::start();
    let data = broker.data();
    broker.produce(&["t"], b"own\n");
    broker.stop();
    let (own, marker) = (fs::read(data.join(FIRST)).unwrap(), data.join("clean-shutdown"));
    let checkpoint = data.join("recovery-point-offset-checkpoint");
    fs::write(&checkpoint, "0\n1\nt 0 2\n").unwrap();
    fs::remove_file(marker).unwrap();
    fs::write(data.join(FIRST), own.repeat(2)).unwrap();
    assert!(refusal(&broker).contains("Apache Kafka has run"));
    fs::write(data.join(FIRST), &own).unwrap();
    fs::create_dir(data.join("added-0")).unwrap();
    assert!(refusal(&broker).contains("added-0"));

    // After a startup without Kafka's data, Kafka's old files are not blamed for later damage.
    fs::remove_dir(data.join("added-0")).unwrap();
    broker.restart();
    broker.stop();
    assert!(!checkpoint.exists() && checkpoint.with_extension("old").exists());
    fs::remove_dir_all(data.join("wal")).unwrap();
    fs::create_dir(data.join("wal")).unwrap();
    assert!(refusal(&broker).contains("no write-ahead log knows its segments"));
}

#[test]
fn recovered_records_do_not_count_as_appended_bytes() {
    let mut broker = Node::start();
    let appended =
        |broker: &Node| broker.metrics()["millstream_topic_appended_bytes_total{topic=\"t\"}"];
    broker.produce(&["t"], b"one\n");
    let first = appended(&broker);
    broker.restart();
    assert_eq!(appended(&broker), 0.0);
    broker.produce(&["t"], b"two\n");
    assert!(first > 0.0 && appended(&broker) == first);
}
