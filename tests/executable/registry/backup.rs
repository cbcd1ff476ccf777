//! The backup of `_schemas` in a directory as the bucket, and its restore.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use millstream_testing::command::{failure, finish, millstream};
use millstream_testing::folder::{Folder, content};
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::Registry;

const PRODUCE: [&str; 3] = ["_schemas", "--key-separator", "|"];

/// A bucket, with the options of the brokers and commands that use it.
struct SchemaBucket(Folder, Vec<String>);

impl SchemaBucket {
    /// Also starts a broker with a tiered topic.
    fn with_broker(setting: &str) -> (Self, Node) {
        let folder = Folder::in_memory();
        let url = format!("remote.log.storage.url=file://{}", folder.path().display());
        let interval = "remote.log.manager.task.interval.ms=50";
        let settings = ["remote.log.storage.system.enable=true", &url, interval, setting];
        let bucket = Self(folder, settings.map(|it| format!("--set={it}")).into());
        let node = bucket.start(Folder::temporary());
        create(&node, "t", "remote.storage.enable=true");
        bucket.await_plan(|it| it["backup"].is_u64());
        (bucket, node)
    }

    fn start(&self, folder: Folder) -> Node {
        Node::start_in(folder, &self.1.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn command(&self, folder: &Folder, more: &[&str]) -> Command {
        let mut command = millstream(&["restore", "--data"]);
        command.arg(folder.path().join("data")).args(&self.1).args(more);
        command
    }

    /// `Null` if the command fails.
    fn plan(&self, more: &[&str]) -> Value {
        let output = self.command(&Folder::temporary(), more).arg("--json").output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    #[track_caller]
    fn await_plan(&self, holds: impl FnMut(&Value) -> bool) -> Value {
        eventually(|| self.plan(&[]), holds)
    }

    /// Returns the command's output, and the restored broker.
    fn restore(&self, more: &[&str]) -> (String, Node) {
        let folder = Folder::temporary();
        let output = finish(self.command(&folder, &[more, &["--execute"]].concat()), b"");
        assert!(output.status.success(), "{output:?}");
        (String::from_utf8(output.stdout).unwrap(), self.start(folder))
    }

    fn path(&self, key: &str) -> PathBuf {
        fs::read_dir(self.0.path()).unwrap().next().unwrap().unwrap().path().join(key)
    }

    fn await_rounds(&self) {
        let heartbeat = || fs::read(self.path("heartbeat")).unwrap();
        for _ in 0..10 {
            let before = heartbeat();
            eventually(heartbeat, |now| *now != before);
        }
    }
}

fn create(node: &Node, topic: &str, setting: &str) {
    node.run(&["topics", "create", topic, "--partitions", "1", "--set", setting]);
}

fn schema_line(id: i32, text: &str) -> String {
    format!("{{ \"key\": {id}}}|{{\"id\":{id}, \"schema\":\"{text}\"}}\n")
}

fn records(node: &Node) -> String {
    String::from_utf8(node.run(&["consume", "_schemas", "--format", "%k|%v\\n"])).unwrap()
}

#[track_caller]
fn assert_warns(plan: &Value, words: &str) {
    assert!(plan["warnings"].to_string().contains(words), "{plan}");
}

#[test]
fn a_restored_registry_has_its_schemas_and_repeats_no_id() {
    let registry = Registry(free_address());
    let (bucket, mut node) = SchemaBucket::with_broker(&registry.setting());
    // This cluster and the next one are lost before a backup has the topic.
    bucket.await_plan(|it| it["schemas"]["highest_id"] == 100_000);
    node.kill();
    assert_eq!(bucket.plan(&["--execute"])["restored"], true);
    let (_, mut node) = bucket.restore(&[]);
    registry.await_loaded();
    let described = String::from_utf8(node.run(&["topics", "describe", "_schemas"])).unwrap();
    assert!(described.contains("min.insync.replicas=1") && described.contains("max.message.bytes"));
    assert_eq!(registry.register("kept", r#""string""#), 200_001);
    assert_eq!(registry.register("gone", r#""int""#), 200_002);
    registry.ok("DELETE /subjects/gone", &Value::Null);
    registry.ok("DELETE /subjects/gone?permanent=true", &Value::Null);
    let count = records(&node).lines().count();
    bucket.await_plan(|it| it["schemas"]["records"] == count && it["warnings"] == json!([]));
    node.kill();

    let (said, _node) = bucket.restore(&[]);
    assert!(said.contains("ids begin after 300002") && !said.contains("warning"), "{said}");
    registry.await_loaded();
    assert_eq!(registry.get("/subjects?deleted=true"), json!(["kept"]));
    assert_eq!(registry.get("/schemas/ids/200001")["schema"], r#""string""#);
    assert_eq!(registry.register("new", r#""long""#), 300_003);
    bucket.await_plan(|it| it["schemas"]["highest_id"] == 400_003 && it["warnings"] == json!([]));
}

#[test]
fn the_topic_of_another_registry_comes_back_byte_for_byte() {
    let (bucket, mut node) = SchemaBucket::with_broker("transaction.state.log.num.partitions=1");
    assert!(bucket.plan(&[])["schemas"].is_null() && !bucket.path("schemas").exists());
    // A file in place of the folder fails this backup alone.
    fs::write(bucket.path("schemas"), "").unwrap();
    create(&node, "_schemas", "cleanup.policy=compact");
    let transactional = [&PRODUCE[..], &["--transactional-id", "x", "--batch-bytes", "1"]].concat();
    let mut command = node.command(&[&["produce"], &transactional[..]].concat());
    let mut aborted = command.stdin(Stdio::piped()).spawn().unwrap();
    aborted.stdin.as_mut().unwrap().write_all(schema_line(999_999, "").as_bytes()).unwrap();
    eventually(|| records(&node), |it| !it.is_empty());
    aborted.kill().and_then(|()| aborted.wait()).unwrap();
    let large = schema_line(1, &"x".repeat(2 << 20));
    node.produce(&[&transactional[..], &["--compression", "zstd"]].concat(), large.as_bytes());
    let many: String = (2..=3000).map(|id| schema_line(id, &"y".repeat(800))).collect();
    node.produce(&PRODUCE, many.as_bytes());
    eventually(|| node.last_words(), |log| log.contains("cannot back up _schemas"));
    let health = || finish(node.command(&["cluster", "health", "--json"]), b"").stdout;
    let age = || serde_json::from_slice::<Value>(&health()).unwrap()["backup_age_ms"].as_u64();
    eventually(age, |age| *age > Some(500));

    // After a restart, the records are only in files.
    node.stop();
    fs::remove_file(bucket.path("schemas")).unwrap();
    node.restart();
    bucket.await_plan(|it| {
        it["schemas"]["records"] == 3000 && it["schemas"]["backup_time"].is_string()
    });
    let before = content(&bucket.path("schemas"));
    node.restart();
    let (said, copy) = bucket.restore(&["--read-only"]);
    assert!(said.contains("3000 schemas in 3000 records"), "{said}");
    assert!(said.contains("belongs to another registry"), "{said}");
    let key = r#"{"keytype":"NOOP","subject":null,"magic":0,"millstream":"highestId"}"#;
    assert!(records(&copy) == format!("{large}{many}{key}|{{\"id\":103000}}\n"));
    let described = String::from_utf8(copy.run(&["topics", "describe", "_schemas"])).unwrap();
    assert!(described.contains("compact") && !described.contains("max.message.bytes"));
    bucket.await_rounds();
    assert!(content(&bucket.path("schemas")) == before);
}

#[test]
fn a_new_topic_erases_no_backup_and_faulty_objects_are_named() {
    let (bucket, mut node) = SchemaBucket::with_broker("schema.registry.listen=");
    create(&node, "_schemas", "cleanup.policy=compact");
    let plan = bucket.await_plan(|it| it["schemas"]["highest_id"] == 100_000);
    assert_warns(&plan, "_schemas has no backup");
    node.produce(&PRODUCE, schema_line(7, "old").as_bytes());
    bucket.await_plan(|it| it["schemas"]["backup_time"].is_string());
    node.run(&["topics", "delete", "_schemas", "--yes"]);
    create(&node, "_schemas", "cleanup.policy=compact");
    let plan = bucket.await_plan(|it| it["warnings"].to_string().contains("another topic"));
    assert_eq!(plan["schemas"]["schemas"], 1);
    node.produce(&PRODUCE, schema_line(1, "new").as_bytes());
    let plan = bucket.await_plan(|it| it["schemas"]["backup"] == 2);
    node.stop();
    assert_eq!(plan["schemas"]["highest_id"], 100_007);
    assert_warns(&plan, "1 schema that the restored one lacks: --schemas-backup 1");
    assert_eq!(bucket.plan(&["--schemas-backup", "1"])["schemas"]["backup"], 1);
    let refusal = |more: &[&str]| failure(bucket.command(&Folder::temporary(), more));
    assert!(refusal(&["--schemas-backup", "3"]).contains("no such backup"));

    let (piece, _) = content(&bucket.path("schemas/2")).into_iter().min().unwrap();
    fs::write(&piece, "x").unwrap();
    assert!(refusal(&[]).contains("is damaged: put it back"));
    fs::remove_file(piece).unwrap();
    assert_warns(&bucket.plan(&[]), "may lack schemas");
    fs::remove_dir_all(bucket.path("schemas/2")).unwrap();
    fs::write(bucket.path("schemas/1/index"), "x").unwrap();
    let plan = bucket.plan(&[]);
    assert_warns(&plan, "index is damaged");
    assert_eq!(plan["schemas"]["schemas"], 1);
}
