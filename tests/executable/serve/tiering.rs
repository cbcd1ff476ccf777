//! Tiered storage on one broker, with a directory as the bucket. `tests/chaos/cases/tiering.py` has
//! S3 and clusters.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use millstream::formats::VERSION;
use millstream::protocol::ErrorCode;
use millstream_testing::client::Client;
use millstream_testing::command::{failure, finish, millstream};
use millstream_testing::folder::{Folder, content};
use millstream_testing::node::Node;
use millstream_testing::requests::with_fetch;
use millstream_testing::waiting::eventually;
use serde_json::Value;

use super::starting::{refused, started};

pub(super) const MEBIBYTE: usize = 1 << 20;

/// A broker whose topic `t` is tiered and keeps nothing locally that is uploaded.
pub(super) struct Tiered {
    pub(super) node: Node,
    pub(super) bucket: Folder,
    /// All values so far, one in each line.
    pub(super) written: String,
}

pub(super) fn options(bucket: &Path) -> Vec<String> {
    let url = format!("remote.log.storage.url=file://{}", bucket.display());
    let settings = [
        "remote.log.storage.system.enable=true",
        &url,
        "remote.log.manager.task.interval.ms=50",
        "log.retention.check.interval.ms=50",
        "checkpoint.interval.ms=100",
        "share.coordinator.state.topic.num.partitions=1",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ];
    settings.into_iter().flat_map(|it| ["--set", it]).map(str::to_owned).collect()
}

pub(super) fn start_in(folder: Folder, bucket: &Path) -> Node {
    Node::start_in(folder, &options(bucket).iter().map(String::as_str).collect::<Vec<_>>())
}

const CLAIM: &str = "`millstream bucket claim ";

pub(super) fn logged_claim(node: &Node, bucket: &Path) -> Command {
    let log = eventually(|| node.last_words(), |log| log.contains(CLAIM));
    let words = log.rsplit(CLAIM).next().unwrap().split('`').next().unwrap().split(' ');
    let mut command = millstream(&["bucket", "claim", "--execute"]);
    command.args(words).args(options(bucket));
    command
}

impl Tiered {
    pub(super) fn start(segment_bytes: usize) -> Self {
        // A stalled disk would hold up the heartbeats that `restore` looks for.
        let bucket = Folder::in_memory();
        fs::create_dir(bucket.path().join("root")).unwrap();
        let node = start_in(Folder::temporary(), &bucket.path().join("root"));
        let tiered = Self { node, bucket, written: String::new() };
        let size = segment_bytes.to_string();
        let settings = [
            ("remote.storage.enable", "true"),
            ("local.retention.bytes", "0"),
            ("segment.bytes", &size),
        ];
        tiered.client().ensure_topic("t", 1, &settings).unwrap();
        tiered
    }

    fn client(&self) -> Client {
        Client::connect(self.node.bootstrap().parse().unwrap())
    }

    /// Writes records of 1 KiB, each with its offset.
    pub(super) fn write(&mut self, bytes: usize) {
        let first = self.end();
        let lines: String =
            (first..first + bytes as i64 / 1024).map(|it| format!("{it:01023}\n")).collect();
        self.node.produce(&["t", "--batch-bytes", "100000"], lines.as_bytes());
        self.written += &lines;
    }

    pub(super) fn end(&self) -> i64 {
        self.written.len() as i64 / 1024
    }

    pub(super) fn offset(&self, name: &str) -> Option<i64> {
        let output = finish(self.node.command(&["topics", "describe", "t", "--json"]), b"");
        // While the bucket is away, the command prints the local offsets and then fails.
        let is_away = String::from_utf8_lossy(&output.stderr).contains("storage are not known");
        assert_eq!(output.status.code(), Some(is_away.into()), "{output:?}");
        let described: Value = serde_json::from_slice(&output.stdout).unwrap();
        described["partitions"][0][name].as_i64()
    }

    #[track_caller]
    pub(super) fn wait_for_offset(&self, name: &str, least: i64) -> i64 {
        eventually(|| self.offset(name), |offset| *offset >= Some(least)).unwrap()
    }

    /// Closes the active segment, and waits until the local log is empty.
    pub(super) fn upload_all(&self) {
        self.node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
        self.wait_for_offset("local_start_offset", self.end());
        self.node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1h"]);
    }

    /// Leaves a transaction open that has at least `records` records.
    pub(super) fn abandon_transaction(&self, id: &str, records: usize) {
        let options = ["produce", "t", "--transactional-id", id, "--batch-bytes", "100000"];
        let mut producer = self.node.command(&options).stdin(Stdio::piped()).spawn().unwrap();
        let never = format!("{:01023}\n", -1).repeat(records + 100);
        producer.stdin.as_mut().unwrap().write_all(never.as_bytes()).unwrap();
        self.wait_for_offset("end_offset", records as i64);
        producer.kill().and_then(|()| producer.wait()).unwrap();
    }

    fn lose_disk(&mut self) {
        self.node.stop();
        let directory = self.node.data().join("t-0");
        content(&directory).into_iter().for_each(|(path, _)| fs::remove_file(path).unwrap());
        fs::write(directory.join("set-aside"), "").unwrap();
        self.node.restart();
    }

    /// Copies the data directory during a restart.
    pub(super) fn copy_disk(&mut self) -> Folder {
        self.node.stop();
        let folder = self.copy_stopped_disk();
        self.node.restart();
        folder
    }

    pub(super) fn copy_stopped_disk(&self) -> Folder {
        let folder = Folder::temporary();
        let copied = Command::new("cp").arg("-a").arg(self.node.data()).arg(folder.path()).status();
        assert!(copied.unwrap().success());
        folder
    }

    pub(super) fn set(&self, settings: &[&str]) {
        self.node.run(&[&["configs", "set", "--topic", "t"], settings].concat());
    }

    pub(super) fn assert_reads_from(&self, start: i64, options: &[&str]) {
        let read = self.node.run(&[&["consume", "t"], options].concat());
        let wanted = &self.written.as_bytes()[start as usize * 1024..];
        assert!(
            read == wanted,
            "{} bytes instead of {} with {options:?}",
            read.len(),
            wanted.len()
        );
    }

    pub(super) fn objects(&self, suffix: &str) -> Vec<PathBuf> {
        objects(self.bucket.path(), suffix)
    }

    fn fetch_error(&self, offset: i64) -> Option<ErrorCode> {
        with_fetch("t", offset, 0, |fetch| {
            self.client().ask(11, fetch, |answer| {
                let topic = answer.responses.iter().next().unwrap();
                ErrorCode::from_code(topic.partitions.iter().next().unwrap().error_code)
            })
        })
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, words: &str) {
        eventually(|| self.node.last_words(), |it| it.contains(words));
    }

    pub(super) fn wait_for_failed_fetch(&self, offset: i64, cause: &str) {
        let code =
            eventually(|| self.fetch_error(offset).unwrap(), |code| *code != ErrorCode::None);
        assert_eq!(code, ErrorCode::KafkaStorageError);
        self.wait_for_log(cause);
    }
}

/// Files may vanish while they are listed.
fn objects(folder: &Path, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let below = |path: PathBuf| if path.is_dir() { objects(&path, suffix) } else { vec![path] };
    let mut found: Vec<_> =
        paths.flat_map(below).filter(|it| it.to_str().unwrap().ends_with(suffix)).collect();
    found.sort();
    found
}

#[test]
fn uploaded_records_are_read_searched_and_deleted_like_local_ones() {
    // The first segment has three chunks.
    let mut it = Tiered::start(9 * MEBIBYTE);
    it.write(10 * MEBIBYTE);
    thread::sleep(Duration::from_millis(5));
    let between = it.end();
    it.write(MEBIBYTE);
    let local_start = it.wait_for_offset("local_start_offset", 1);
    assert_eq!(it.offset("start_offset"), Some(0));
    assert_eq!(it.offset("last_uploaded_offset"), Some(local_start - 1));
    it.assert_reads_from(0, &[]);
    it.upload_all();
    it.node.restart();
    it.write(4096);
    it.assert_reads_from(4321, &["--from", "4321"]);
    let time =
        it.node.run(&["consume", "t", "--from", &between.to_string(), "-n", "1", "--format", "%t"]);
    it.assert_reads_from(between, &["--from", &format!("@{}", String::from_utf8(time).unwrap())]);
    let count = it.end().to_string();
    it.assert_reads_from(0, &["--share-group", "workers", "--from", "beginning", "-n", &count]);
    let metrics = it.node.metrics();
    let uploaded: u64 = it.objects(".log").iter().map(|it| fs::metadata(it).unwrap().len()).sum();
    assert_eq!(metrics["millstream_topic_tiered_bytes{topic=\"t\"}"], uploaded as f64);
    assert!(metrics["millstream_tiered_read_bytes_total"] > uploaded as f64, "{metrics:?}");
    assert_eq!(metrics["millstream_tiered_failures_total"], 0.0);

    it.node.run(&["topics", "trim", "t", "--before", "5000", "--execute"]);
    it.node.restart();
    eventually(|| it.fetch_error(4999), |code| *code == Some(ErrorCode::OffsetOutOfRange));
    it.assert_reads_from(5000, &[]);
    it.set(&["retention.bytes=1000000"]);
    assert_eq!(it.wait_for_offset("start_offset", local_start), local_start);
    eventually(|| [".log", ".meta"].map(|end| it.objects(end).len()), |counts| *counts == [1, 1]);
    it.assert_reads_from(local_start, &[]);
    it.set(&["retention.ms=1"]);
    eventually(|| it.objects(".log"), Vec::is_empty);
    it.assert_reads_from(it.end() - 4, &[]);
}

#[test]
fn size_retention_counts_each_record_once() {
    let mut it = Tiered::start(MEBIBYTE);
    it.set(&["local.retention.bytes=-2", "retention.bytes=5000000"]);
    it.write(4 * MEBIBYTE);
    it.wait_for_offset("last_uploaded_offset", 3000);
    it.node.stop();
    // The leftovers of failed uploads.
    let uploaded = it.objects(".log");
    let orphans = uploaded.iter().map(|object| {
        let (start, _random) = object.to_str().unwrap().rsplit_once('-').unwrap();
        let orphan = PathBuf::from(format!("{start}-{:016x}.log", 1));
        fs::copy(object, &orphan).map(|_| orphan).unwrap()
    });
    let orphans: Vec<_> = orphans.collect();
    it.node.restart();
    eventually(|| orphans.iter().find(|it| it.exists()), Option::is_none);
    assert!(uploaded.iter().all(|it| it.exists()));
    it.assert_reads_from(0, &[]);
    it.write(3 * MEBIBYTE);
    assert!(it.wait_for_offset("start_offset", 1) < 2500);
}

#[test]
fn aborted_records_stay_hidden_when_their_marker_is_in_a_later_segment() {
    let mut it = Tiered::start(MEBIBYTE);
    it.abandon_transaction("a", 2500);
    assert_eq!(it.offset("last_uploaded_offset"), None, "an open transaction is not uploaded");
    it.node.produce(&["t", "--transactional-id", "a"], b"kept\n");
    it.write(2 * MEBIBYTE);
    it.wait_for_offset("local_start_offset", 3001);
    let read = it.node.run(&["consume", "t", "--isolation", "read_committed"]);
    assert!(read == format!("kept\n{}", it.written).as_bytes(), "{} bytes", read.len());
}

#[test]
fn a_bucket_that_is_away_or_damaged_loses_nothing_and_resets_no_consumer() {
    let mut it = Tiered::start(MEBIBYTE);
    it.write(3 * MEBIBYTE);
    it.upload_all();
    let (uploaded, [root, away]) =
        (it.end(), ["root", "away"].map(|name| it.bucket.path().join(name)));
    fs::rename(&root, &away).unwrap();
    it.node.restart();
    it.write(3 * MEBIBYTE);
    it.wait_for_failed_fetch(0, "root: No such file or directory");
    assert_eq!(it.offset("local_start_offset"), Some(uploaded));
    it.assert_reads_from(uploaded, &["--from", &uploaded.to_string()]);
    let lag = || it.node.metrics()["millstream_topic_upload_lag_seconds{topic=\"t\"}"];
    eventually(lag, |seconds| *seconds > 0.0);
    fs::rename(&away, &root).unwrap();
    it.wait_for_offset("local_start_offset", uploaded + 1);

    for suffix in [".log", ".meta", "manifest"] {
        it.node.stop();
        let object = it.objects(suffix).remove(0);
        let intact = fs::read(&object).unwrap();
        let mut damaged = intact.clone();
        damaged[intact.len() / 2] ^= 1;
        fs::write(&object, damaged).unwrap();
        it.node.restart();
        it.wait_for_failed_fetch(0, &format!("{suffix} is damaged"));
        it.node.stop();
        fs::remove_file(&object).unwrap();
        it.node.restart();
        it.wait_for_failed_fetch(0, &format!("{suffix} is missing"));
        fs::write(&object, intact).unwrap();
    }
    it.assert_reads_from(0, &[]);
}

#[test]
fn turning_it_off_or_deleting_the_topic_empties_the_bucket() {
    let mut it = Tiered::start(MEBIBYTE);
    it.write(2 * MEBIBYTE);
    it.upload_all();
    let off = ["configs", "set", "--topic", "t", "remote.storage.enable=false"];
    assert!(it.node.refuse(&off).contains("remote.log.delete.on.disable=true"));
    it.set(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"]);
    eventually(|| it.objects(".log"), Vec::is_empty);
    let start = it.end();
    it.write(2 * MEBIBYTE);
    it.set(&["remote.storage.enable=true"]);
    it.upload_all();
    it.assert_reads_from(start, &[]);

    it.set(&["remote.log.copy.disable=true", "local.retention.bytes=-2"]);
    let uploaded = it.objects(".log");
    it.write(2 * MEBIBYTE);
    it.assert_reads_from(start, &[]);
    assert_eq!(it.objects(".log"), uploaded);
    let uploaded_end = it.offset("last_uploaded_offset").unwrap() + 1;
    it.node.restart();
    it.set(&["retention.ms=1"]);
    it.wait_for_offset("start_offset", uploaded_end + 1);

    // The deletion outlasts a restart during which the bucket is away.
    let [root, away] = ["root", "away"].map(|name| it.bucket.path().join(name));
    fs::rename(&root, &away).unwrap();
    it.node.run(&["topics", "delete", "t", "--yes"]);
    (0..2).for_each(|_| it.node.restart());
    fs::rename(&away, &root).unwrap();

    let stay = [".lock", "/cluster/", "/offsets/", "/heartbeat", "/owner"];
    let stays = |path: &str| stay.iter().any(|part| path.contains(part));
    eventually(|| it.objects(""), |all| all.iter().all(|it| stays(it.to_str().unwrap())));
}

#[test]
fn a_partition_that_lost_its_disk_continues_after_its_uploaded_records() {
    let mut it = Tiered::start(MEBIBYTE);
    it.write(2 * MEBIBYTE);
    it.upload_all();
    it.node.produce(&["t"], b"never uploaded\n");
    let meta = it.objects(".meta").pop().unwrap();
    let intact = fs::read(&meta).unwrap();
    fs::write(&meta, "damaged").unwrap();
    it.lose_disk();
    assert_eq!(it.wait_for_offset("end_offset", 1), it.end());
    fs::write(&meta, intact).unwrap();
    it.write(MEBIBYTE);
    it.assert_reads_from(0, &[]);
}

#[test]
fn groups_go_back_to_the_uploaded_end_of_a_partition_that_lost_its_disk() {
    let mut it = Tiered::start(MEBIBYTE);
    it.write(2048);
    it.upload_all();
    it.write(2048);
    let groups = [["--group", "g"], ["--share-group", "s"]];
    for group in groups {
        it.assert_reads_from(0, &[&group[..], &["--from", "beginning", "-n", "4"]].concat());
    }
    it.lose_disk();
    it.written.truncate(2048);
    it.write(5 * 1024);
    for group in groups {
        let first = it.node.run(&[&["consume", "t", "-n", "1"][..], &group].concat());
        assert_eq!(String::from_utf8(first).unwrap().trim().parse(), Ok(2), "{group:?}");
    }
}

#[test]
fn uploaded_transactions_keep_their_outcomes_when_their_markers_are_lost() {
    let mut it = Tiered::start(MEBIBYTE);
    it.abandon_transaction("a", 300);
    let kept = format!("{:01023}\n", 7).repeat(1200);
    it.node.produce(&["t", "--transactional-id", "b", "--batch-bytes", "100000"], kept.as_bytes());
    it.node.produce(&["t", "--transactional-id", "a"], b"never uploaded\n");
    let committed = |it: &Tiered| it.node.run(&["consume", "t", "--isolation", "read_committed"]);
    let uploaded_end = it.wait_for_offset("last_uploaded_offset", 1) + 1;
    it.lose_disk();
    it.wait_for_offset("end_offset", uploaded_end + 2);
    it.node.produce(&["t", "--transactional-id", "a"], b"later\n");
    let read = eventually(|| committed(&it), |read| read.ends_with(b"later\n"));
    let earlier = &read[..read.len() - 6];
    assert!(earlier.len() > 500 * 1024 && kept.as_bytes().starts_with(earlier), "{}", read.len());
}

#[test]
fn a_marker_waits_until_a_lost_log_continues_after_the_bucket() {
    let mut it = Tiered::start(MEBIBYTE);
    it.write(1024);
    it.upload_all();
    it.abandon_transaction("a", 300);
    let [root, away] = ["root", "away"].map(|name| it.bucket.path().join(name));
    fs::rename(&root, &away).unwrap();
    it.lose_disk();
    thread::scope(|scope| {
        scope.spawn(|| it.node.produce(&["t", "--transactional-id", "a"], b"later\n"));
        let listed = || String::from_utf8(it.node.run(&["transactions", "list"])).unwrap();
        let state = eventually(listed, |it| !it.contains("Ongoing"));
        fs::rename(&away, &root).unwrap();
        assert!(state.contains("PrepareAbort"), "{state}");
    });
    let committed = || it.node.run(&["consume", "t", "--isolation", "read_committed"]);
    eventually(committed, |read| *read == format!("{}later\n", it.written).as_bytes());
}

#[test]
fn settings_that_would_lose_records_are_refused() {
    let mut it = Tiered::start(MEBIBYTE);
    for (settings, words) in [
        (&["cleanup.policy=compact"][..], "a compacted topic cannot be tiered"),
        (&["retention.ms=5", "local.retention.ms=6"], "must not be more than retention.ms"),
        (
            &["retention.bytes=5", "local.retention.bytes=-1"],
            "must not be more than retention.bytes",
        ),
        (&["remote.log.copy.disable=true"], "local.retention.bytes must be -2 or equal"),
    ] {
        let said = it.node.refuse(&[&["configs", "set", "--topic", "t"], settings].concat());
        assert!(said.contains(words), "{said}");
    }
    it.node.stop();
    let (folder, data) = (Folder::temporary(), it.node.data());
    let said = refused(&folder, &["--data", data.to_str().unwrap()]);
    assert!(said.contains("topic t is tiered, but tiered storage is off"), "{said}");
    let mut export = millstream_testing::command::millstream(&["migrate", "export", "--data"]);
    export.arg(&data);
    let said = failure(export);
    assert!(said.contains("topic t uses tiered storage"), "{said}");

    let on = ["--set", "remote.log.storage.system.enable=true"];
    assert!(refused(&folder, &on).contains("set remote.log.storage.url"));
    let said =
        refused(&folder, &[&on[..], &["--set", "remote.log.storage.url=s3://a/../b"]].concat());
    assert!(said.contains("expected file:///DIRECTORY, or s3://BUCKET/PREFIX"), "{said}");
    let login = ["--set", "remote.log.storage.url=s3://key:hunter2@bucket"];
    assert!(!refused(&folder, &[on, login].concat()).contains("hunter2"));
    let plain = started(&folder, &[]);
    let mut client = Client::connect(plain.address);
    let said = client.ensure_topic("u", 1, &[("remote.storage.enable", "true")]).unwrap_err();
    assert!(said.contains("got 40: ") && said.contains("which is off"), "{said}");
}

/// The first format with tiered storage.
const FIRST_FORMAT: u32 = 9;

/// Unpacks the data directory and the bucket that `tests/released/make-tiered` has kept.
fn released(format: u32) -> (Folder, PathBuf) {
    let kept = fs::File::open(format!("tests/released/format-{format}/tiered.tar.zst")).unwrap();
    let folder = Folder::temporary();
    fs::write(folder.path().join("tiered.tar"), zstd::decode_all(kept).unwrap()).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-S", "-xf", "tiered.tar"]).current_dir(folder.path());
    assert!(tar.status().unwrap().success());
    let bucket = folder.path().join("bucket");
    (folder, bucket)
}

#[track_caller]
fn assert_has_numbers(node: &Node, last: u32, format: u32) {
    let numbers: String = (1..=last).map(|it| format!("{it}\n")).collect();
    let read = node.run(&["consume", "old", "--isolation", "read_committed"]);
    assert!(read == numbers.as_bytes(), "format {format}");
    assert!(node.metrics()["millstream_tiered_read_bytes_total"] > 0.0, "format {format}");
}

#[test]
fn the_bucket_of_each_released_format_is_read_and_continued() {
    for format in FIRST_FORMAT..=VERSION {
        let (folder, bucket) = released(format);
        let mut node = start_in(folder, &bucket);
        assert_has_numbers(&node, 5000, format);
        node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
        node.produce(&["old"], b"5001\n");
        let partition = || {
            let described = node.run(&["topics", "describe", "old", "--json"]);
            serde_json::from_slice::<Value>(&described).unwrap()["partitions"][0].take()
        };
        let is_uploaded =
            |it: &Value| it["local_start_offset"] == it["end_offset"].as_i64().unwrap();
        // Since format 16, a broker notices that its files are a copy.
        let needs_claim = || format >= 16 && node.last_words().contains(CLAIM);
        eventually(partition, |it| is_uploaded(it) || needs_claim());
        if needs_claim() {
            assert!(logged_claim(&node, &bucket).status().unwrap().success(), "format {format}");
        }
        eventually(partition, is_uploaded);
        assert_has_numbers(&node, 5001, format);
        // Earlier archives have no `.cut` objects, and no manifest from before them.
        if let Ok(earlier) = fs::read(bucket.with_file_name("earlier-manifest")) {
            node.stop();
            fs::write(objects(&bucket, "manifest").remove(0), earlier).unwrap();
            node.restart();
            assert_has_numbers(&node, 5001, format);
        }
    }
}

#[test]
fn the_bucket_of_each_released_format_is_restored() {
    for format in FIRST_FORMAT..=VERSION {
        let ((_kept, bucket), folder) = (released(format), Folder::temporary());
        let restore = |more: &[&str]| {
            let mut restore = millstream(&["restore", "--execute", "--json", "--data"]);
            restore.arg(folder.path().join("data")).args(options(&bucket)).args(more);
            restore.output().unwrap()
        };
        if (11..16).contains(&format) {
            let said = String::from_utf8(restore(&[]).stderr).unwrap();
            assert!(said.contains("lost: readers. The bucket does not prove"), "{format}: {said}");
        }
        let output = restore(&["--accept-loss", "results"]);
        assert!(output.status.success(), "format {format}: {output:?}");
        let node = start_in(folder, &bucket);
        assert_has_numbers(&node, 5000, format);
        if format >= 14 {
            let schemas = String::from_utf8(node.run(&["consume", "_schemas"])).unwrap();
            assert!(schemas.contains("old-value") && schemas.ends_with("{\"id\":100007}\n"));
        }
        // Earlier archives have no group, and no versions of the offsets.
        if format >= 11 {
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert!(report["moment"]["time"].is_string(), "{report}");
            assert_eq!(
                node.run(&["consume", "old", "--group", "readers", "--max", "1"]),
                b"1235\n"
            );
        }
    }
}
