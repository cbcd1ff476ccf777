//! A folder with two histories, and orders that span two incarnations of the owner.

use std::fs;
use std::path::PathBuf;

use millstream::tier::{BucketOwner, Manifest, SegmentMeta};
use millstream::types::{LeaderEpoch, Offset};
use millstream_testing::waiting::eventually;

use super::conflicts::{on_bucket, root, run_logged_command, set_aside, upload_one};
use super::ownership::{claim, wait_for_rounds};
use super::{Restore, Tiered, assert_refuses_writes, start_in, uploaded};

fn manifest(it: &Tiered) -> Manifest {
    Manifest::decode(&fs::read(it.objects("manifest").remove(0)).unwrap()).unwrap()
}

fn incarnation(it: &Tiered) -> u64 {
    let bytes = fs::read(it.objects("/owner").remove(0)).unwrap();
    BucketOwner::decode(&bytes).unwrap().stamp.incarnation()
}

/// Copies the objects of the first segment to those of an unnamed one.
fn copy_first_segment(it: &Tiered, random: u64) -> [PathBuf; 2] {
    let segment = manifest(it).segments[0].name;
    [".log", ".meta"].map(|suffix| {
        let object = it.objects(&format!("{segment}{suffix}")).remove(0);
        let (start, _random) = object.to_str().unwrap().rsplit_once('-').unwrap();
        let copy = PathBuf::from(format!("{start}-{random:016x}{suffix}"));
        fs::copy(&object, &copy).unwrap();
        copy
    })
}

#[test]
fn a_stopped_broker_that_claims_the_prefix_back_keeps_its_own_records() {
    let mut it = uploaded(1024);
    it.node.stop();
    let copy = start_in(it.copy_stopped_disk(), &root(&it));
    let original = core::mem::replace(&mut it.node, copy);
    claim(&it);
    upload_one(&mut it);
    it.node.stop();
    let (of_copy, away) = (incarnation(&it), it.bucket.path().join("away"));
    fs::rename(root(&it), &away).unwrap();
    it.node = original;
    it.node.restart();
    let own = format!("{:01023}\n", 77);
    it.node.produce(&["t"], own.as_bytes());
    it.written.replace_range(1024.., &own);
    it.node.stop();
    fs::rename(away, root(&it)).unwrap();
    it.node.restart();
    claim(&it);
    assert_ne!(incarnation(&it), of_copy);
    wait_for_rounds(&it);
    it.wait_for_log("the offsets from 1 to 2 in the bucket, so the partition takes no writes");
    assert_refuses_writes(&it.node);
    run_logged_command(&it);
    it.upload_all();
    it.assert_reads_from(0, &[]);
}

#[test]
fn a_manifest_from_before_a_continuation_serves_no_record_that_was_given_up() {
    let mut it = uploaded(1024);
    let path = it.objects("manifest").remove(0);
    let (common, disk) = (fs::read(&path).unwrap(), it.copy_disk());
    (0..2).for_each(|_| upload_one(&mut it));
    it.node.stop();
    let given_up = fs::read(&path).unwrap();
    it.node = start_in(disk, &root(&it));
    claim(&it);
    it.wait_for_log("the offsets from 1 to 3 in the bucket, so the partition takes no writes");
    run_logged_command(&it);
    it.written.truncate(1024);
    for value in [77, 78] {
        let own = format!("{value:01023}\n");
        it.node.produce(&["t"], own.as_bytes());
        it.written += &own;
        it.upload_all();
    }
    for earlier in [&given_up, &common] {
        it.node.stop();
        fs::write(&path, earlier).unwrap();
        it.node.restart();
        it.assert_reads_from(0, &[]);
        eventually(|| manifest(&it).set_aside.len(), |count| *count == 2);
    }
    it.node.stop();
    fs::write(&path, given_up).unwrap();
    it.node = Restore::of(&it).execute(&[]).1;
    it.assert_reads_from(0, &[]);
}

#[test]
fn only_the_records_that_are_brought_back_are_no_longer_given_up() {
    let mut it = uploaded(1024);
    upload_one(&mut it);
    // One segment of two batches.
    (0..2).for_each(|_| it.write(1024));
    it.upload_all();
    it.node.stop();
    let (path, segments) = (it.objects("manifest").remove(0), manifest(&it).segments);
    let folder = path.parent().unwrap().strip_prefix(root(&it)).unwrap().to_str().unwrap();
    let continue_at = |at| on_bucket(&it, &["continue", folder, "--at", at, "--execute"]);
    let cut = |index: usize, at| path.with_file_name(format!("{}.{at}.cut", segments[index].name));
    continue_at("1");
    assert!(cut(1, 1).exists() && cut(2, 1).exists());
    continue_at("3");
    set_aside(&it, &["--bring-back"]);
    assert_eq!(it.objects(".cut"), [cut(2, 3)]);
    continue_at("4");
    it.node.restart();
    it.written.truncate(3 * 1024);
    it.assert_reads_from(0, &["-n", "3"]);
}

#[test]
fn tiering_that_goes_off_and_on_after_a_claim_deletes_the_former_owners_segments() {
    let mut it = uploaded(2048);
    it.node.stop();
    let (deleted, path) = (it.objects(".log"), it.objects("manifest").remove(0));
    let intact = fs::read(&path).unwrap();
    fs::write(&path, "unreadable").unwrap();
    it.node = start_in(it.copy_stopped_disk(), &root(&it));
    claim(&it);
    turn_off_and_on_before_reading(it, &deleted, &intact);
}

#[test]
fn tiering_that_goes_off_and_on_after_a_restore_deletes_the_former_owners_segments() {
    let mut it = uploaded(2048);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["end_offset"] == 2);
    it.node.stop();
    let (deleted, path) = (it.objects(".log"), it.objects("manifest").remove(0));
    let intact = fs::read(&path).unwrap();
    assert_eq!(restore.report(&["--execute"])["restored"], true);
    fs::write(&path, "unreadable").unwrap();
    it.node = start_in(restore.folder, &root(&it));
    turn_off_and_on_before_reading(it, &deleted, &intact);
}

/// The new owner gets the former owner's manifest, which is `intact`, only after the change.
fn turn_off_and_on_before_reading(mut it: Tiered, deleted: &[PathBuf], intact: &[u8]) {
    wait_for_rounds(&it);
    it.set(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"]);
    it.write(1024);
    it.set(&["remote.storage.enable=true"]);
    it.node.stop();
    fs::write(it.objects("manifest").remove(0), intact).unwrap();
    it.node.restart();
    it.assert_reads_from(2, &[]);
    it.upload_all();
    eventually(|| deleted.iter().find(|object| object.exists()), Option::is_none);
    it.node.restart();
    it.assert_reads_from(2, &[]);
}

#[test]
fn an_unnamed_segment_is_deleted_only_if_it_has_the_served_records() {
    let mut it = uploaded(1024);
    it.node.stop();
    let ([failed, _], [losing, meta]) = (copy_first_segment(&it, 1), copy_first_segment(&it, 2));
    let mut other =
        SegmentMeta::decode(&fs::read(&meta).unwrap(), &manifest(&it).segments[0]).unwrap();
    other.epochs = [(LeaderEpoch::new(9), Offset::ZERO)].into_iter().collect();
    fs::write(meta, other.encode()).unwrap();
    it.node.restart();
    eventually(|| failed.exists(), |exists| !exists);
    assert!(losing.exists());
    assert_eq!(set_aside(&it, &[])[0]["state"], "offsets reused");

    // The epochs of a former owner's upload prove nothing.
    it.node.stop();
    let [inherited, _] = copy_first_segment(&it, 3);
    it.node = start_in(it.copy_stopped_disk(), &root(&it));
    claim(&it);
    eventually(|| manifest(&it).set_aside.len(), |count| *count == 2);
    assert!(inherited.exists());
    it.assert_reads_from(0, &[]);
}
