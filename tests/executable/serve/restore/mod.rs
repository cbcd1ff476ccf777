//! `millstream restore` from a directory as the bucket. `tests/chaos/cases/tiering.py` restores a
//! cluster from S3.

mod conflicts;
mod histories;
mod losses;
mod moments;
mod ownership;
mod pages;
mod producer_ids;
mod read_only;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use millstream::protocol::ErrorCode;
use millstream::record::{BatchBuilder, BatchOptions, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::client::Client;
use millstream_testing::command::{failure, finish, millstream};
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::starting::refused;
use super::tiering::{MEBIBYTE, Tiered, options, start_in};

struct Restore {
    folder: Folder,
    bucket: PathBuf,
}

impl Restore {
    fn of(it: &Tiered) -> Self {
        Self { folder: Folder::temporary(), bucket: it.bucket.path().join("root") }
    }

    fn command(&self, more: &[&str]) -> Command {
        let mut command = millstream(&["restore", "--data"]);
        command.arg(self.folder.path().join("data")).args(options(&self.bucket)).args(more);
        command
    }

    /// `Null` if the command fails.
    fn report(&self, more: &[&str]) -> Value {
        let output = self.command(more).arg("--json").output().unwrap();
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn execute(self, more: &[&str]) -> (Value, Node) {
        let report = self.report(&[more, &["--execute"]].concat());
        assert_eq!(report["restored"], true);
        (report, start_in(self.folder, &self.bucket))
    }
}

fn uploaded(bytes: usize) -> Tiered {
    let mut it = Tiered::start(MEBIBYTE);
    it.write(bytes);
    it.upload_all();
    it
}

#[track_caller]
fn assert_refuses_writes(node: &Node) {
    let (mut builder, mut batch) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let record = NewRecord { timestamp: Timestamp::new(1), key: None, value: None, headers: &[] };
    builder.append(&record).unwrap();
    builder.finish(&mut batch).unwrap();
    let mut client = Client::connect(node.bootstrap().parse().unwrap());
    assert_eq!(client.produce("t", Some(&batch)).code, ErrorCode::KafkaStorageError as i16);
}

#[test]
fn a_lost_broker_is_restored_from_its_bucket() {
    let mut it = uploaded(2 * MEBIBYTE);
    it.node.produce(&["t"], b"never uploaded\n");
    it.node.run(&["consume", "t", "--group", "early", "--from", "beginning", "-n", "100"]);
    it.node.run(&["consume", "t", "--group", "late", "--from", "beginning", "-n", "2049"]);
    it.node.run(&["quotas", "set", "--client-id", "batch", "producer_byte_rate=4321"]);
    it.node.run(&["topics", "create", "plain", "--partitions", "2", "--set", "retention.ms=777"]);
    let restore = Restore::of(&it);
    eventually(
        || restore.report(&[]),
        |plan| plan["lowered_offsets"] == 1 && plan["partitions"][0]["topic"] == "plain",
    );
    // The cluster's interval decides how long the command watches.
    let hasty = [
        "--execute",
        "--offsets",
        "newest",
        "--set",
        "remote.log.manager.task.interval.ms=86400000",
    ];
    let refusal = restore.command(&hasty).output().unwrap();
    let said = String::from_utf8(refusal.stderr).unwrap();
    assert!(!refusal.status.success() && said.contains("still writes to the bucket"), "{said}");
    for (options, words) in [
        (["--backup", "999"], "there is no such backup"),
        (["--set", "remote.log.url=x"], "unknown setting"),
    ] {
        assert!(failure(restore.command(&options)).contains(words), "{options:?}");
    }
    assert!(!restore.folder.has("data"));
    it.node.stop();

    let (result, node) = restore.execute(&["--offsets", "newest"]);
    assert_eq!([&result["groups"], &result["partitions"][2]["end_offset"]], [2, 2048]);
    // Either group may have written to the topic `plain`.
    let warnings = result["warnings"].as_array().unwrap().iter();
    let warned = warnings.map(|it| it.as_str().unwrap().split(" may skip").next().unwrap());
    assert_eq!(Vec::from_iter(warned), ["group early", "group late"]);
    it.node = node;
    it.write(MEBIBYTE);
    it.assert_reads_from(0, &[]);
    it.assert_reads_from(100, &["--group", "early", "-n", "2972"]);
    it.assert_reads_from(2048, &["--group", "late", "-n", "1024"]);
    let shown = |command: &[&str]| String::from_utf8(it.node.run(command)).unwrap();
    assert!(shown(&["topics", "describe", "plain"]).contains("777"));
    assert!(shown(&["quotas", "list", "--json"]).contains("4321"));
    it.upload_all();
}

#[test]
fn the_retention_of_a_lost_file_of_settings_comes_back() {
    let mut it = uploaded(1024);
    let mut lasting = options(&Restore::of(&it).bucket);
    lasting.extend(["--set", "log.retention.ms=31536000000"].map(str::to_owned));
    it.node.restart_with(&lasting.iter().map(String::as_str).collect::<Vec<_>>());
    it.node.run(&["topics", "create", "later"]);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |it| it["partitions"][0]["topic"] == "later");
    it.node.stop();
    let described = restore.execute(&[]).1.run(&["topics", "describe", "t", "--json"]);
    assert!(String::from_utf8(described).unwrap().contains("31536000000"));
}

#[test]
fn an_earlier_backup_deletes_no_record_and_repeats_no_producer_id() {
    let mut it = Tiered::start(MEBIBYTE);
    it.set(&["retention.ms=1"]);
    it.node.run(&["topics", "create", "later"]);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |it| it["partitions"][0]["topic"] == "later");
    let early = restore.report(&[])["backup"].to_string();
    it.set(&["retention.ms=-1"]);
    // Each producer is the first of its broker, and writes one batch with the same sequence.
    for _ in 0..3 {
        it.write(1024);
        it.upload_all();
        it.assert_reads_from(0, &[]);
        it.node.stop();
        let (result, node) = Restore::of(&it).execute(&["--backup", &early]);
        assert!(result["warnings"][0].as_str().unwrap().ends_with("records: retention.ms=1"));
        it.node = node;
    }
}

#[test]
fn a_broker_that_returns_after_a_restore_harms_nothing() {
    let mut it = uploaded(MEBIBYTE);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |it| it["partitions"][0]["end_offset"] == 1024);
    it.node.stop();
    let mut lost = core::mem::replace(&mut it.node, restore.execute(&[]).1);
    lost.restart();
    assert_refuses_writes(&lost);
    for command in ["health", "doctor"] {
        let output = eventually(
            || finish(lost.command(&["cluster", command]), b""),
            |it| String::from_utf8_lossy(&it.stdout).contains("replaced"),
        );
        assert_eq!(output.status.code(), Some(3));
    }
    lost.run(&["topics", "create", "stray"]);
    lost.run(&["topics", "delete", "t", "--yes"]);
    ownership::wait_for_rounds(&it);
    assert!(it.objects("").iter().all(|it| !it.to_str().unwrap().contains("/deleted/")));
    it.assert_reads_from(0, &[]);
    assert_eq!(Restore::of(&it).report(&[])["partitions"][0]["topic"], "t");
}

#[test]
fn backups_go_on_after_the_last_tiered_topic() {
    let it = uploaded(1024);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |it| it["partitions"][0]["topic"] == "t");
    it.node.run(&["topics", "delete", "t", "--yes"]);
    it.node.run(&["topics", "create", "u"]);
    eventually(|| restore.report(&[]), |it| it["partitions"][0]["topic"] == "u");
}

#[test]
fn missing_objects_and_an_interruption_are_named() {
    let mut it = uploaded(1024);
    it.node.run(&["consume", "t", "--group", "g", "--from", "beginning", "-n", "1"]);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |plan| plan["groups"] == 1 && plan["warnings"] == json!([]));
    eventually(|| it.objects("/0").len(), |count| *count == 1);
    it.node.stop();
    let [manifest, offsets, segment] =
        ["manifest", "/0", ".log"].map(|end| it.objects(end).remove(0));
    let intact = fs::read(&manifest).unwrap();
    fs::write(&manifest, "x").unwrap();
    assert!(failure(restore.command(&[])).contains("manifest is damaged: put it back"));
    fs::remove_file(&manifest).unwrap();
    assert!(failure(restore.command(&[])).contains("manifest is missing: put it back"));
    fs::write(&manifest, millstream::tier::Manifest::default().encode()).unwrap();
    let warnings = restore.report(&["--read-only"])["warnings"].to_string();
    assert!(warnings.contains("t has 1 segment after the restored records"), "{warnings}");
    fs::write(&manifest, intact).unwrap();
    fs::remove_dir_all(offsets.parent().unwrap()).unwrap();
    fs::remove_file(segment).unwrap();
    let plan = restore.report(&[]);
    assert_eq!(plan["partitions"][0]["missing_segments"], 1);
    assert!(plan["warnings"][1].as_str().unwrap().contains("lacks the groups in 1 partition"));
    assert!(failure(restore.command(&["--execute"])).contains("--accept-loss group-offsets"));

    let mut interrupted =
        restore.command(&["--execute", "--accept-loss", "group-offsets"]).spawn().unwrap();
    let directory = restore.folder.path().join("data");
    // A restore takes longer than this loop needs to see it begin.
    while !restore.folder.has("data/meta.properties") {
        assert!(interrupted.try_wait().unwrap().is_none());
    }
    interrupted.kill().and_then(|()| interrupted.wait()).unwrap();
    let said = refused(&restore.folder, &["--data", directory.to_str().unwrap()]);
    assert!(said.contains("is incomplete: empty it"), "{said}");
    assert!(failure(restore.command(&["--execute"])).contains("is not empty"));
}
