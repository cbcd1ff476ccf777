//! Clusters with one id on one prefix: only the owner changes it.

use std::fs;
use std::path::PathBuf;

use millstream_testing::command::finish;
use millstream_testing::folder::content;
use millstream_testing::waiting::eventually;

use super::conflicts::{restart_on, root, upload_one};
use super::{MEBIBYTE, Tiered, assert_refuses_writes, start_in, uploaded};
use crate::serve::tiering::logged_claim;

pub(super) fn claim(it: &Tiered) {
    let output = logged_claim(&it.node, &root(it)).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Lets ten task intervals of the running owner pass.
pub(super) fn wait_for_rounds(it: &Tiered) {
    let heartbeat = eventually(|| it.objects("heartbeat").pop(), Option::is_some).unwrap();
    for _ in 0..10 {
        let before = fs::read(&heartbeat).unwrap();
        eventually(|| fs::read(&heartbeat).unwrap(), |now| *now != before);
    }
}

pub(super) fn all_objects(it: &Tiered) -> Vec<(PathBuf, Vec<u8>)> {
    content(it.bucket.path())
}

#[test]
fn a_copy_of_a_running_cluster_changes_nothing_and_cannot_claim() {
    let mut it = uploaded(2048);
    let disk = it.copy_disk();
    it.node.run(&["topics", "trim", "t", "--before", "1", "--execute"]);
    let (segments, copy) = (it.objects(".log"), start_in(disk, &root(&it)));
    copy.produce(&["t"], b"of the copy\n");
    copy.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
    copy.run(&["configs", "set", "--topic", "t", "retention.ms=1"]);
    wait_for_rounds(&it);
    assert_eq!(it.objects(".log"), segments);
    assert_eq!(copy.run(&["consume", "t", "--from", "2"]), b"of the copy\n");

    let refusal = logged_claim(&copy, &root(&it)).output().unwrap();
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("still writes"), "{refusal:?}");
    let health = eventually(
        || finish(copy.command(&["cluster", "health"]), b""),
        |it| String::from_utf8_lossy(&it.stdout).contains("bucket claim"),
    );
    assert_eq!(health.status.code(), Some(3));
    copy.run(&["topics", "delete", "t", "--yes"]);
    wait_for_rounds(&it);
    upload_one(&mut it);
    it.assert_reads_from(1, &[]);
    assert!(!copy.last_words().contains("bucket continue"));
}

#[test]
fn a_copy_of_a_stopped_broker_changes_nothing_until_it_is_claimed() {
    let mut it = uploaded(2048);
    it.node.stop();
    let (before, copy) = (all_objects(&it), start_in(it.copy_stopped_disk(), &root(&it)));
    copy.run(&["topics", "delete", "t", "--yes"]);
    eventually(|| copy.last_words(), |log| log.contains("it is a copy, or it has moved"));
    assert!(all_objects(&it) == before);
    drop(copy);
    it.node.restart();
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);

    it.node.stop();
    it.node = start_in(it.copy_stopped_disk(), &root(&it));
    claim(&it);
    upload_one(&mut it);
    it.node.restart();
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_replaced_broker_takes_no_writes_after_a_start_without_the_bucket_until_it_is_claimed() {
    let mut it = uploaded(1024);
    it.node.stop();
    let copy = start_in(it.copy_stopped_disk(), &root(&it));
    let original = core::mem::replace(&mut it.node, copy);
    claim(&it);
    it.node.run(&["topics", "trim", "t", "--before", "1", "--execute"]);
    it.node.stop();
    it.node = original;
    it.node.restart();
    it.wait_for_log("has replaced this cluster");
    // The verdict precedes this topic in the journal.
    it.node.run(&["topics", "create", "later"]);
    let away = it.bucket.path().join("away");
    fs::rename(root(&it), &away).unwrap();
    it.node.restart();
    assert_refuses_writes(&it.node);
    fs::rename(away, root(&it)).unwrap();
    claim(&it);
    upload_one(&mut it);
    it.assert_reads_from(1, &[]);
}

#[test]
fn an_old_disk_with_all_records_deletes_nothing_until_it_is_claimed() {
    let mut it = uploaded(2048);
    let disk = it.copy_disk();
    it.node.run(&["topics", "trim", "t", "--before", "1", "--execute"]);
    it.node.stop();
    let before = all_objects(&it);
    it.node = start_in(disk, &root(&it));
    it.set(&["retention.ms=1"]);
    it.node.run(&["topics", "delete", "t", "--yes"]);
    it.node.restart();
    it.wait_for_log("the disks are from a backup");
    assert!(all_objects(&it) == before);
    claim(&it);
    eventually(|| it.objects(".log"), Vec::is_empty);
}

#[test]
fn a_mistyped_prefix_is_noticed_before_any_record_has_left_the_disk() {
    let mut it = Tiered::start(MEBIBYTE);
    eventually(|| it.objects("manifest").len(), |count| *count == 1);
    restart_on(&mut it, "toor");
    it.write(2 * MEBIBYTE);
    it.wait_for_log("check remote.log.storage.url");
    assert_eq!(fs::read_dir(it.bucket.path().join("toor")).unwrap().count(), 0);
    restart_on(&mut it, "root");
    it.upload_all();
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_cluster_moves_to_a_copy_of_its_prefix() {
    let mut it = uploaded(1024);
    it.node.stop();
    fs::rename(root(&it), it.bucket.path().join("moved")).unwrap();
    restart_on(&mut it, "moved");
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_lost_log_waits_for_the_claim_and_an_empty_one_does_not() {
    let mut it = uploaded(1024);
    it.node.run(&[
        "topics",
        "create",
        "a",
        "--partitions",
        "1",
        "--set",
        "remote.storage.enable=true",
    ]);
    eventually(|| it.objects("manifest").len(), |count| *count == 2);
    it.node.stop();
    fs::remove_file(it.objects("/owner").remove(0)).unwrap();
    for partition in ["a-0", "t-0"] {
        fs::create_dir_all(it.node.data().join(partition)).unwrap();
        fs::write(it.node.data().join(partition).join("set-aside"), "").unwrap();
    }
    it.node.restart();
    it.node.produce(&["a"], b"served without an owner\n");
    assert!(!it.node.last_words().contains("the bucket has not answered"));
    claim(&it);
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
}
