//! `millstream restore --read-only`.

use std::fs;

use millstream_testing::waiting::eventually;

use super::conflicts::upload_one;
use super::ownership::{all_objects, wait_for_rounds};
use super::{MEBIBYTE, Restore, Tiered, uploaded};

#[test]
fn a_copy_and_its_running_source_each_keep_their_own_records() {
    let mut it = uploaded(1024);
    upload_one(&mut it);
    it.node.run(&[
        "topics",
        "create",
        "a",
        "--partitions",
        "1",
        "--set",
        "remote.storage.enable=true",
    ]);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["topic"] == "a");
    let mut copy = restore.execute(&["--read-only"]).1;
    let expected = format!("{}of the copy\n", it.written);
    copy.produce(&["t"], b"of the copy\n");
    it.node.produce(&["a"], b"after the restore\n");
    (0..2).for_each(|_| upload_one(&mut it));
    eventually(|| it.objects(".log").len(), |count| *count == 5);
    copy.restart();
    assert!(copy.run(&["consume", "t"]) == expected.as_bytes());
    assert_eq!(copy.run(&["consume", "a"]), b"");
    it.assert_reads_from(0, &[]);

    it.node.run(&["topics", "trim", "t", "--before", "1", "--execute"]);
    let described =
        || serde_json::from_slice(&copy.run(&["topics", "describe", "t", "--json"])).unwrap();
    eventually(described, |it: &serde_json::Value| it["partitions"][0]["start_offset"] == 1);
    assert!(copy.run(&["consume", "t"]) == expected.as_bytes()[1024..]);
    copy.run(&["cluster", "health"]);
    copy.run(&["topics", "delete", "t", "--yes"]);
    wait_for_rounds(&it);
    it.assert_reads_from(1, &[]);
}

#[test]
fn a_copy_of_a_stopped_source_changes_no_object() {
    let mut it = uploaded(1024);
    let (restore, manifest) = (Restore::of(&it), it.objects("manifest").remove(0));
    let earlier = fs::read(&manifest).unwrap();
    upload_one(&mut it);
    eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["end_offset"] == 2);
    it.node.stop();
    // Only an owner may add the second segment to this manifest.
    fs::write(manifest, earlier).unwrap();
    let before = all_objects(&it);
    let (report, mut copy) = restore.execute(&["--read-only"]);
    assert_eq!(report["partitions"][0]["end_offset"], 1);
    copy.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
    copy.run(&["configs", "set", "--topic", "t", "retention.ms=1"]);
    copy.produce(&["t"], b"of the copy\n");
    copy.run(&["consume", "t", "--group", "g", "--from", "beginning", "-n", "2"]);
    let trimmed = copy.command(&["topics", "trim", "t", "--before", "1", "--execute"]).output();
    assert!(!trimmed.unwrap().status.success());
    let set = ["configs", "set", "--topic", "t", "remote.log.delete.on.disable=true"];
    copy.run(&[&set[..], &["remote.storage.enable=false"]].concat());
    assert!(
        copy.refuse(&[&set[..], &["remote.storage.enable=true"]].concat()).contains("read-only")
    );
    copy.run(&["topics", "delete", "t", "--yes"]);
    copy.restart();
    assert!(all_objects(&it) == before);
    it.node.restart();
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_copy_knows_the_outcomes_of_transactions_whose_markers_are_not_uploaded() {
    let it = Tiered::start(MEBIBYTE);
    it.abandon_transaction("a", 300);
    let kept = format!("{:01023}\n", 7).repeat(1200);
    it.node.produce(&["t", "--transactional-id", "b", "--batch-bytes", "100000"], kept.as_bytes());
    it.node.produce(&["t", "--transactional-id", "a"], b"never uploaded\n");
    let (end, restore) = (it.wait_for_offset("last_uploaded_offset", 1) + 1, Restore::of(&it));
    eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["end_offset"] == end);
    let read =
        restore.execute(&["--read-only"]).1.run(&["consume", "t", "--isolation", "read_committed"]);
    assert!(read.len() > 500 * 1024 && kept.as_bytes().starts_with(&read), "{}", read.len());
}
