//! Manifests that are long enough to have pages.

use std::fs;

use millstream::tier::{Manifest, RemoteSegment, SegmentName};
use millstream::types::{LeaderEpoch, Offset, Timestamp};
use millstream_testing::waiting::eventually;

use super::conflicts::{root, run_logged_command, set_aside};
use super::ownership::claim;
use super::{MEBIBYTE, Restore, Tiered, options, start_in};

/// Uploads `count` segments of one record.
fn upload(it: &mut Tiered, count: i64) {
    let lines: String = (it.end()..it.end() + count).map(|it| format!("{it:01023}\n")).collect();
    it.node.produce(&["t", "--batch-bytes", "1"], lines.as_bytes());
    it.written += &lines;
    it.upload_all();
}

fn with_segments(count: i64) -> Tiered {
    let mut it = Tiered::start(MEBIBYTE);
    it.set(&["internal.segment.bytes=2000"]);
    upload(&mut it, count);
    it
}

#[test]
fn segments_in_pages_are_read_searched_rebuilt_restored_and_deleted() {
    let mut it = with_segments(20);
    upload(&mut it, 30);
    let pages = it.objects(".page");
    assert_eq!(pages.len(), 3);
    let time = it.node.run(&["consume", "t", "--from", "20", "-n", "1", "--format", "%t"]);
    it.assert_reads_from(20, &["--from", &format!("@{}", String::from_utf8(time).unwrap())]);
    fs::write(&pages[0], "damaged").unwrap();
    it.assert_reads_from(0, &[]);
    it.wait_for_log("was rebuilt");
    eventually(|| pages.iter().find(|it| it.exists()), Option::is_none);

    eventually(|| Restore::of(&it).report(&[]), |plan| plan["partitions"][0]["topic"] == "t");
    it.node.stop();
    it.objects(".page").iter().for_each(|page| fs::remove_file(page).unwrap());
    it.node = Restore::of(&it).execute(&[]).1;
    it.assert_reads_from(0, &[]);
    it.set(&["retention.bytes=11000"]);
    eventually(|| it.objects(".log").len(), |count| *count == 11);
    it.assert_reads_from(39, &[]);
    it.set(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"]);
    eventually(|| [".log", ".meta", ".page"].map(|end| it.objects(end)).concat(), Vec::is_empty);
}

#[test]
fn an_earlier_root_whose_pages_were_trimmed_gets_its_segments_back() {
    let mut it = with_segments(20);
    let (manifest, page) = (it.objects("manifest").remove(0), it.objects(".page").remove(0));
    let earlier = fs::read(&manifest).unwrap();
    upload(&mut it, 20);
    let trim = ["topics", "trim", "t", "--before", "16", "--execute"];
    it.node.run(&trim);
    eventually(|| page.exists(), |exists| !exists);
    it.node.stop();
    fs::write(manifest, earlier).unwrap();
    it.node.restart();
    it.assert_reads_from(16, &["--from", "16"]);
    it.wait_for_log("was rebuilt");
    it.wait_for_failed_fetch(0, "the segments from offset 0 to 16 are missing");
    it.node.run(&trim);
    it.assert_reads_from(16, &[]);
}

#[test]
fn a_page_that_cannot_be_read_does_not_stop_uploads() {
    let mut it = with_segments(20);
    let page = it.objects(".page").remove(0);
    fs::remove_file(&page).and_then(|()| fs::create_dir(&page)).unwrap();
    it.set(&["retention.bytes=11000"]);
    it.wait_for_log("cannot write the manifest");
    upload(&mut it, 14);
    assert_eq!(it.objects(".log").len(), 34);
    fs::remove_dir(page).unwrap();
    eventually(|| it.objects(".log").len(), |count| *count == 11);
    it.assert_reads_from(23, &[]);
}

#[test]
fn a_cut_in_a_page_sets_all_later_segments_aside() {
    let mut it = with_segments(20);
    let disk = it.copy_disk();
    upload(&mut it, 20);
    assert_eq!(it.objects(".page").len(), 2);
    it.node.stop();
    it.node = start_in(disk, &root(&it));
    claim(&it);
    run_logged_command(&it);
    it.written.truncate(20 * 1024);
    upload(&mut it, 1);
    eventually(|| it.objects(".page").len(), |count| *count == 1);
    it.assert_reads_from(0, &[]);
    assert_eq!(set_aside(&it, &[]).as_array().unwrap().len(), 20);
    assert_eq!(it.objects(".log").len(), 41);
}

/// The cut is within the pages of the earlier root. Its leader has the epoch of the later uploads.
#[test]
fn a_root_from_before_a_continuation_gets_the_later_history_with_or_without_its_pages() {
    let mut it = with_segments(20);
    let disk = it.copy_disk();
    upload(&mut it, 20);
    it.node.stop();
    let with_bytes = |path| (fs::read(&path).unwrap(), path);
    let (given_up, manifest) = with_bytes(it.objects("manifest").remove(0));
    let pages = Vec::from_iter(it.objects(".page").into_iter().map(with_bytes));
    it.node = start_in(disk, &root(&it));
    claim(&it);
    run_logged_command(&it);
    it.written.truncate(20 * 1024);
    // Each has five records, so one of them spans the end of the earlier pages.
    it.set(&["internal.segment.bytes=6000"]);
    let own = format!("{:01023}\n", 77).repeat(25);
    it.node.produce(&["t", "--batch-bytes", "1"], own.as_bytes());
    it.written += &own;
    it.upload_all();
    assert_eq!(it.objects(".cut").len(), 20);
    for (has_pages, is_restored) in [(true, false), (false, false), (false, true)] {
        it.node.stop();
        fs::write(&manifest, &given_up).unwrap();
        it.objects(".page").iter().for_each(|page| fs::remove_file(page).unwrap());
        for (bytes, page) in pages.iter().filter(|_| has_pages) {
            fs::write(page, bytes).unwrap();
        }
        match is_restored {
            true => it.node = Restore::of(&it).execute(&[]).1,
            false => it.node.restart(),
        }
        it.assert_reads_from(0, &[]);
        eventually(|| set_aside(&it, &[]).as_array().unwrap().len(), |count| *count == 20);
    }
}

/// The segments have no objects. The empty logs continue after them, as after the loss of a disk.
#[test]
fn long_flat_manifests_fit_into_memory_bytes() {
    let mut it = Tiered::start(MEBIBYTE);
    let mut options = options(&root(&it));
    options.extend(["--set", "memory.bytes=67108864", "--set", "cores=1"].map(str::to_owned));
    // The wait of a lost log for the bucket is not under test.
    options.extend(["--set", "remote.list.offsets.request.timeout.ms=1d"].map(str::to_owned));
    it.node.restart_with(&Vec::from_iter(options.iter().map(String::as_str)));
    let tiered = ["--set", "remote.storage.enable=true", "--set", "retention.ms=-1"];
    it.node.run(&[&["topics", "create", "u", "--partitions", "199"][..], &tiered].concat());
    it.set(&["retention.ms=-1"]);
    let manifests = eventually(|| it.objects("manifest"), |all| all.len() == 200);
    let empty = mebibytes(&it, "VmHWM:");
    it.node.stop();
    let (leader_epoch, time) = (LeaderEpoch::new(0), Timestamp::new(1));
    let segments = (0..10_000).map(Offset::new).map(|base_offset| RemoteSegment {
        name: SegmentName { base_offset, leader_epoch, random: 1 },
        end_offset: base_offset.plus(1),
        bytes: 100,
        first_timestamp: time,
        largest_timestamp: time,
        uploaded_at: time,
    });
    let (segments, end) = (segments.collect(), Offset::new(10_000));
    let flat = Manifest { segments, end, writer: 1, ..Manifest::default() }.encode();
    manifests.iter().for_each(|path| fs::write(path, &flat).unwrap());
    for name in (0..199).map(|index| format!("u-{index}")).chain(["t-0".to_owned()]) {
        let directory = it.node.data().join(name);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("set-aside"), "").unwrap();
    }
    it.node.restart();
    // The mapped part of the executable depends on the build. The release binary has under 32 MiB.
    // The kernel may evict some of it after the peak.
    let mut mapped = 0;
    for path in &manifests {
        let length = || {
            mapped = mapped.max(mebibytes(&it, "RssFile:"));
            fs::metadata(path).unwrap().len()
        };
        eventually(length, |bytes| *bytes < 1024);
    }
    let peak = mebibytes(&it, "VmHWM:");
    println!(
        "{peak} MiB at the peak, {mapped} MiB of it files, and {empty} MiB with empty manifests"
    );
    assert!(peak - mapped <= 32);
}

fn mebibytes(it: &Tiered, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", it.node.pid())).unwrap();
    let mut words = status.split_whitespace().skip_while(|word| *word != field);
    words.nth(1).unwrap().parse::<u64>().unwrap() >> 10
}
