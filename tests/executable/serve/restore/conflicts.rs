//! A broker and a bucket that disagree, because one of them is from a backup or is the wrong one.
//! Each test follows the remedy that the broker or the manual gives.

use std::fs;
use std::path::PathBuf;

use millstream::tier::Manifest;
use millstream::types::Offset;
use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::{Folder, content};
use millstream_testing::waiting::eventually;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::ownership::{claim, wait_for_rounds};
use super::{MEBIBYTE, Restore, Tiered, assert_refuses_writes, options, start_in, uploaded};

pub(super) fn root(it: &Tiered) -> PathBuf {
    it.bucket.path().join("root")
}

pub(super) fn upload_one(it: &mut Tiered) {
    it.write(1024);
    it.upload_all();
}

pub(super) fn on_bucket(it: &Tiered, arguments: &[&str]) -> Vec<u8> {
    let output = millstream(&["bucket"]).args(arguments).args(options(&root(it))).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

pub(super) fn set_aside(it: &Tiered, more: &[&str]) -> Value {
    serde_json::from_slice(&on_bucket(it, &[&["set-aside", "--json"], more].concat())).unwrap()
}

pub(super) fn run_logged_command(it: &Tiered) {
    const COMMAND: &str = "`millstream bucket continue ";
    let log = eventually(|| it.node.last_words(), |log| log.contains(COMMAND));
    let words = log.rsplit(COMMAND).next().unwrap().split('`').next().unwrap().split(' ');
    on_bucket(it, &Vec::from_iter(["continue", "--execute"].into_iter().chain(words)));
}

pub(super) fn restart_on(it: &mut Tiered, prefix: &str) {
    let bucket = it.bucket.path().join(prefix);
    fs::create_dir_all(&bucket).unwrap();
    it.node.restart_with(&options(&bucket).iter().map(String::as_str).collect::<Vec<_>>());
}

/// A stopped broker with three uploaded records, and a manifest that has only the first.
fn with_earlier_manifest() -> Tiered {
    let mut it = uploaded(1024);
    let manifest = it.objects("manifest").remove(0);
    let earlier = fs::read(&manifest).unwrap();
    (0..2).for_each(|_| upload_one(&mut it));
    eventually(|| Restore::of(&it).report(&[]), |plan| plan["partitions"][0]["topic"] == "t");
    it.node.stop();
    fs::write(manifest, earlier).unwrap();
    it
}

#[test]
fn an_earlier_or_missing_manifest_gets_its_segments_back() {
    let mut it = with_earlier_manifest();
    let manifest = it.objects("manifest").remove(0);
    let earlier = fs::read(&manifest).unwrap();
    it.node.restart();
    it.assert_reads_from(0, &[]);
    fs::write(&manifest, earlier).unwrap();
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
    it.node.stop();
    fs::remove_file(manifest).unwrap();
    it.node.restart();
    run_logged_command(&it);
    it.assert_reads_from(0, &["--from", "@1000"]);
}

#[test]
fn a_restore_adopts_the_segments_after_an_earlier_manifest() {
    let mut it = with_earlier_manifest();
    it.node = Restore::of(&it).execute(&[]).1;
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_lost_log_begins_after_the_segments_that_an_earlier_manifest_lacks() {
    let mut it = with_earlier_manifest();
    fs::write(it.node.data().join("t-0/set-aside"), "").unwrap();
    it.node.restart();
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
}

/// The bucket looks as if another replica had begun the uploads with records that retention had removed
/// here. The chaos case `tiered_backlog` has such a replica.
#[test]
fn lost_uploads_do_not_pass_for_the_retention_before_the_topic_was_tiered() {
    let mut it = with_earlier_manifest();
    for suffix in [".log", ".meta"] {
        it.objects(suffix)[1..].iter().for_each(|object| fs::remove_file(object).unwrap());
    }
    let path = it.objects("manifest").remove(0);
    let manifest = Manifest::decode(&fs::read(&path).unwrap()).unwrap();
    fs::write(path, Manifest { untiered_end: Some(Offset::new(3)), ..manifest }.encode()).unwrap();
    it.node.restart();
    it.wait_for_failed_fetch(1, "the offsets from 1 to 3 are neither in the bucket nor");
    run_logged_command(&it);
    upload_one(&mut it);
    it.assert_reads_from(3, &["--from", "3"]);
}

#[test]
fn tiering_that_goes_off_and_on_while_the_bucket_is_away_deletes_the_earlier_segments() {
    for start in [2, 3] {
        let mut it = uploaded(2048);
        let (deleted, manifest) = (it.objects(".log"), it.objects("manifest").remove(0));
        let (earlier, away) = (fs::read(&manifest).unwrap(), it.bucket.path().join("away"));
        fs::rename(root(&it), &away).unwrap();
        it.set(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"]);
        (0..2).for_each(|_| it.write(1024));
        it.node.run(&["topics", "trim", "t", "--before", &start.to_string(), "--execute"]);
        it.set(&["remote.storage.enable=true"]);
        it.node.restart();
        fs::rename(away, root(&it)).unwrap();
        it.upload_all();
        it.assert_reads_from(start, &[]);
        eventually(|| deleted.iter().find(|object| object.exists()), Option::is_none);

        // The manifest of the deleted segments costs no later one.
        it.node.stop();
        fs::write(&manifest, earlier).unwrap();
        it.node.restart();
        upload_one(&mut it);
        it.assert_reads_from(start, &[]);
    }
}

#[test]
fn only_an_operator_accepts_a_hole_and_its_segments_come_back() {
    let mut it = with_earlier_manifest();
    let meta = it.objects(".meta").remove(1);
    let intact = fs::read(&meta).unwrap();
    fs::remove_file(&meta).unwrap();
    it.node.restart();
    it.wait_for_failed_fetch(1, "the offsets from 1 to 3 are neither in the bucket nor");
    run_logged_command(&it);
    it.wait_for_log("1 segment(s) in");
    upload_one(&mut it);
    assert_eq!(set_aside(&it, &[])[0]["state"], "in a hole");
    it.node.stop();
    fs::write(meta, intact).unwrap();
    assert_eq!(set_aside(&it, &["--bring-back"])[1]["state"], "brought back");
    it.node.restart();
    it.assert_reads_from(0, &[]);
}

/// Uploads one more record, and starts a broker from `disk`, which must leave the manifest alone even
/// as the owner.
fn go_back_to(it: &mut Tiered, disk: Folder) {
    upload_one(it);
    it.node.stop();
    let manifest = it.objects("manifest").remove(0);
    let newer = fs::read(&manifest).unwrap();
    it.node = start_in(disk, &root(it));
    assert_refuses_writes(&it.node);
    claim(it);
    it.wait_for_log("the offsets from 1 to 2 in the bucket, so the partition takes no writes");
    assert_refuses_writes(&it.node);
    assert_eq!(fs::read(manifest).unwrap(), newer);
}

#[test]
fn an_old_disk_deletes_nothing_by_its_settings_and_can_continue_after_the_bucket() {
    let mut it = uploaded(1024);
    it.set(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"]);
    eventually(|| it.objects(".log"), Vec::is_empty);
    let disk = it.copy_disk();
    it.set(&["remote.storage.enable=true"]);
    go_back_to(&mut it, disk);
    it.set(&["remote.storage.enable=true"]);
    it.node.stop();
    fs::write(it.node.data().join("t-0/set-aside"), "").unwrap();
    it.node.restart();
    upload_one(&mut it);
    it.assert_reads_from(1, &[]);
}

#[test]
fn an_old_disk_wins_on_an_operators_word_and_the_newer_records_can_be_downloaded() {
    let mut it = uploaded(1024);
    let disk = it.copy_disk();
    go_back_to(&mut it, disk);
    let newer = fs::read(it.objects(".log").pop().unwrap()).unwrap();
    run_logged_command(&it);
    it.written.truncate(1024);
    it.write(2048);
    it.upload_all();
    it.assert_reads_from(0, &[]);
    let copies = Folder::temporary();
    let listed = set_aside(&it, &["--bring-back", "--download", copies.path().to_str().unwrap()]);
    assert_eq!(listed[0]["state"], "offsets reused");
    assert!(content(copies.path()).iter().any(|(_, bytes)| *bytes == newer));
}

#[test]
fn an_old_disk_keeps_the_records_that_it_took_while_the_bucket_was_away() {
    let mut it = uploaded(1024);
    let disk = it.copy_disk();
    upload_one(&mut it);
    it.node.stop();
    let away = it.bucket.path().join("away");
    fs::rename(root(&it), &away).unwrap();
    it.node = start_in(disk, &root(&it));
    let own = format!("{:01023}\n", 77).repeat(2);
    it.node.produce(&["t"], own.as_bytes());
    it.written.replace_range(1024.., &own);
    it.node.stop();
    fs::rename(away, root(&it)).unwrap();
    it.node.restart();
    it.wait_for_log("the disks are from a backup");
    assert_refuses_writes(&it.node);
    claim(&it);
    it.wait_for_log("the offsets from 1 to 2 in the bucket, so the partition takes no writes");
    run_logged_command(&it);
    it.upload_all();
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_moved_disk_goes_on_once_its_records_are_found_in_the_bucket() {
    let mut it = uploaded(1024);
    it.set(&["local.retention.bytes=-2"]);
    it.write(3 * MEBIBYTE);
    it.wait_for_offset("last_uploaded_offset", 2000);
    it.node.stop();
    it.node = start_in(it.copy_stopped_disk(), &root(&it));
    let metas = Vec::from_iter(it.objects(".meta").into_iter().map(|it| (fs::read(&it), it)));
    for (_, meta) in &metas {
        fs::remove_file(meta).unwrap();
    }
    claim(&it);
    it.wait_for_log("so the two cannot be compared");
    for (bytes, meta) in metas {
        fs::write(meta, bytes.unwrap()).unwrap();
    }
    it.set(&["local.retention.bytes=0"]);
    it.upload_all();
    it.assert_reads_from(0, &[]);
}

#[test]
fn deleting_a_topic_on_an_old_disk_leaves_its_objects() {
    let mut it = uploaded(1024);
    let disk = it.copy_disk();
    go_back_to(&mut it, disk);
    it.node.run(&["topics", "delete", "t", "--yes"]);
    it.wait_for_log("so it is not emptied");
    wait_for_rounds(&it);
    it.node.restart();
    (0..3).for_each(|_| wait_for_rounds(&it));
    assert_eq!(it.objects(".log").len(), 2);
}

#[test]
fn the_uploads_of_a_copy_do_not_replace_the_records_of_the_original() {
    let mut it = uploaded(2048);
    let disk = it.copy_disk();
    // A deletion is answered only after the claim.
    it.node.run(&["topics", "trim", "t", "--before", "1", "--execute"]);
    let copy = start_in(disk, &root(&it));
    let original = core::mem::replace(&mut it.node, copy);
    let pid = Pid::from_raw(original.pid().cast_signed()).unwrap();
    // A broker that is frozen with a lock of the bucket's folder would block the copy for good. Its
    // only other lock of that kind is on its data directory.
    let freeze = || {
        kill_process(pid, Signal::CONT).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(10));
        kill_process(pid, Signal::STOP).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(50));
        let (locks, owner) = (fs::read_to_string("/proc/locks").unwrap(), original.pid());
        locks.matches(&format!("FLOCK  ADVISORY  WRITE {owner} ")).count()
    };
    eventually(freeze, |locks| *locks <= 1);
    claim(&it);
    it.node.produce(&["t"], b"of the copy\n");
    it.node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
    eventually(|| it.offset("local_start_offset"), |start| *start == Some(3));
    it.node.stop();
    kill_process(pid, Signal::CONT).unwrap();
    it.node = original;
    claim(&it);
    it.wait_for_log("the offsets from 2 to 3 in the bucket, so the partition takes no writes");
    assert_refuses_writes(&it.node);
    run_logged_command(&it);
    upload_one(&mut it);
    it.assert_reads_from(1, &[]);
}

#[test]
fn a_running_owner_is_continued_only_at_a_conflict_that_it_reports() {
    let mut it = uploaded(2048);
    let manifest = it.objects("manifest").remove(0);
    let folder = manifest.parent().unwrap().strip_prefix(root(&it)).unwrap().to_str().unwrap();
    let arguments = ["continue", folder, "--at", "1", "--execute"];
    for more in [&[][..], &["--conflict", "00000000"]] {
        let mut command = millstream(&["bucket"]);
        command.args(arguments).args(more).args(options(&root(&it)));
        let refusal = command.output().unwrap();
        let said = String::from_utf8_lossy(&refusal.stderr);
        assert!(!refusal.status.success() && said.contains("so nothing was changed"), "{said}");
    }
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
    it.node.stop();
    on_bucket(&it, &arguments);
}

#[test]
fn a_mistyped_prefix_gets_no_segment() {
    let mut it = uploaded(1024);
    restart_on(&mut it, "toor");
    it.write(1024);
    it.wait_for_failed_fetch(0, "uploads stop: check remote.log.storage.url");
    assert_eq!(it.objects("manifest").len(), 1);
    restart_on(&mut it, "root");
    upload_one(&mut it);
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_topic_that_has_deleted_records_can_become_tiered() {
    let it = uploaded(1024);
    it.node.run(&["topics", "create", "u", "--partitions", "1"]);
    it.node.produce(&["u"], b"deleted\nkept\n");
    it.node.run(&["topics", "trim", "u", "--before", "1", "--execute"]);
    it.node.run(&["configs", "set", "--topic", "u", "remote.storage.enable=true"]);
    eventually(|| it.objects("manifest").len(), |count| *count == 2);
}

#[test]
fn a_trimmed_topic_becomes_tiered_across_a_restart_without_the_bucket() {
    let mut it = uploaded(1024);
    it.node.run(&["topics", "create", "u", "--partitions", "1"]);
    it.node.produce(&["u"], b"deleted\nkept\n");
    it.node.run(&["topics", "trim", "u", "--before", "1", "--execute"]);
    let away = it.bucket.path().join("away");
    fs::rename(root(&it), &away).unwrap();
    let settings = ["remote.storage.enable=true", "local.retention.bytes=0"];
    it.node.run(&[&["configs", "set", "--topic", "u"][..], &settings].concat());
    it.node.restart();
    fs::rename(away, root(&it)).unwrap();
    it.node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
    let partition = || {
        let described = finish(it.node.command(&["topics", "describe", "u", "--json"]), b"");
        serde_json::from_slice::<Value>(&described.stdout).unwrap()["partitions"][0].take()
    };
    eventually(partition, |partition| partition["local_start_offset"] == 2);
    assert_eq!(it.node.run(&["consume", "u"]), b"kept\n");
}

#[test]
fn a_deleted_topic_can_be_restored_until_its_objects_have_waited() {
    let mut it = uploaded(1024);
    it.node.run(&["configs", "set", "--all-brokers", "remote.log.topic.delete.delay.ms=1h"]);
    it.node.run(&["topics", "create", "a"]);
    let restore = Restore::of(&it);
    let plan = eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["topic"] == "a");
    it.node.run(&["topics", "delete", "t", "--yes"]);
    it.node.restart();
    it.node.run(&["topics", "create", "0"]);
    eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["topic"] == "0");
    (0..2).for_each(|_| wait_for_rounds(&it));
    let copy =
        Restore::of(&it).execute(&["--read-only", "--backup", &plan["backup"].to_string()]).1;
    assert!(copy.run(&["consume", "t"]) == it.written.as_bytes());

    // A restored cluster still knows of the deletion.
    it.node.stop();
    it.node = restore.execute(&[]).1;
    it.node.run(&["configs", "set", "--all-brokers", "remote.log.topic.delete.delay.ms=0"]);
    eventually(|| it.objects(".log"), Vec::is_empty);
}

#[test]
fn a_cluster_that_lacks_a_tiered_topic_does_not_bury_its_backups() {
    let mut it = uploaded(1024);
    let (disk, restore, known) = (it.copy_disk(), Restore::of(&it), it.objects("manifest"));
    it.node.run(&[
        "topics",
        "create",
        "a",
        "--partitions",
        "1",
        "--set",
        "remote.storage.enable=true",
    ]);
    let first_topic = || restore.report(&[])["partitions"][0]["topic"].clone();
    eventually(first_topic, |topic| *topic == "a");
    let mut manifests = eventually(|| it.objects("manifest"), |all| all.len() == 2);
    it.node.stop();
    it.node = start_in(disk, &root(&it));
    claim(&it);
    it.wait_for_log("a new backup would hide its records");
    assert_eq!(first_topic(), "a");
    manifests.retain(|it| !known.contains(it));
    fs::rename(manifests[0].ancestors().nth(2).unwrap(), it.bucket.path().join("away")).unwrap();
    eventually(first_topic, |topic| *topic == "t");
}
