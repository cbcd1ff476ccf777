//! A start on Kafka's directories serves what Kafka served, also if Kafka has left work unfinished.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use millstream::consensus::KAFKA_BARRIER_FILE;
use millstream::record::Batches;
use millstream_testing::broker::Broker;
use millstream_testing::client::Client;

use super::{NEWEST, RELEASES, SETTINGS, STATES, Sample, base_offset, change, commands, run};

fn offsets(broker: &Broker, options: &[&str]) -> Vec<i64> {
    let lines = run(broker, &[&["consume", "--format", "%o\\n"], options].concat(), b"");
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

fn renamed(path: &Path, suffix: &str) -> PathBuf {
    PathBuf::from(format!("{}{suffix}", path.display()))
}

/// A retry of the last batch that Kafka appended gets its offset, and is not appended again.
fn assert_knows_last_producer(sample: &Sample, broker: &Broker) {
    let segment = fs::read(sample.files("plain-0", "log").pop().unwrap()).unwrap();
    let last = Batches::new(&segment).last().unwrap();
    let as_sent = [&[0; 8], &last.bytes()[8..]].concat();
    let retry = Client::connect(broker.address).produce("plain", Some(&as_sent));
    assert_eq!((retry.code, retry.base_offset), (0, last.header().base_offset.get()));
}

#[test]
fn everything_is_served_after_a_clean_stop_and_after_a_kill() {
    for (release, state) in RELEASES.into_iter().flat_map(|it| STATES.map(|state| (it, state))) {
        let sample = Sample::unpack(release, state);
        let segments = sample.files("plain-0", "log");
        let inodes = || Vec::from_iter(segments.iter().map(|it| it.metadata().unwrap().ino()));
        let (before, inodes_before) = (sample.content(), inodes());
        let (code, report) = sample.migrate("check");
        assert!(code == 0 && report.contains("ready for Millstream"), "{report}");
        assert_eq!(report.contains("after a clean stop"), state == "clean", "{report}");
        assert!(sample.content() == before, "the check has changed files");

        let broker = sample.serve();
        sample.assert_serves_all(&broker);
        assert_knows_last_producer(&sample, &broker);
        broker.kill().unwrap();

        let broker = sample.serve();
        sample.assert_serves_all(&broker);
        // A transaction that Kafka left open hides later records until it is aborted.
        run(&broker, &["produce", "exact", "--transactional-id", "abandoned"], b"later\n");
        let committed =
            || run(&broker, &["consume", "exact", "--isolation", "read_committed"], b"");
        let committed =
            std::iter::repeat_with(committed).take(1000).find(|it| it.ends_with("later\n"));
        assert!(!committed.unwrap().contains("never"));
        assert_eq!(inodes(), inodes_before, "segments were copied");
    }
}

#[test]
fn exports_and_imports_can_follow_each_other() {
    let sample = Sample::unpack(NEWEST, "clean");
    let of_kafka = |name: &str| sample.folder.read(name);
    let starts = ["a", "b"].map(|it| of_kafka(&format!("{it}/log-start-offset-checkpoint")));
    assert!(starts.concat().contains("trimmed 0 333"));
    let relied_on = |sample: &Sample| {
        let last =
            |partition, extension| fs::read(sample.files(partition, extension).pop().unwrap());
        let files = [("plain-0", "timeindex"), ("plain-0", "snapshot"), ("exact-0", "txnindex")];
        let mut files = files.map(|(partition, extension)| last(partition, extension).unwrap());
        // Kafka's snapshot has its producers in another order.
        files[1].drain(..6);
        files[1].sort_unstable();
        files
    };
    let before = relied_on(&sample);
    for _ in 0..2 {
        let broker = sample.serve();
        sample.assert_serves_all(&broker);
        assert!(sample.migrate("export").1.contains("in use by a running node"));
        broker.stop().unwrap();
        assert!(!sample.folder.has("a/log-start-offset-checkpoint"));
        let (code, text) = sample.migrate("export");
        assert!(code == 0 && text.contains("Start Kafka 4.3 or later"), "{text}");
        assert!(sample.migrate("export").1.contains("Kafka can already open"));
        assert!(!sample.folder.has("a/wal") && !sample.folder.has("a/metadata"));
        let starts = ["a", "b"].map(|it| of_kafka(&format!("{it}/log-start-offset-checkpoint")));
        assert!(starts.concat().contains("trimmed 0 333"));
        assert!(!of_kafka("b/.kafka_cleanshutdown").contains("-1"));
        assert_eq!(relied_on(&sample), before);
    }
}

#[test]
fn state_that_the_small_files_lack_is_read_from_the_segments() {
    let sample = Sample::unpack(NEWEST, "clean");
    fs::remove_file(sample.files("plain-0", "snapshot").pop().unwrap()).unwrap();
    fs::write(sample.partition("plain-1").join("leader-epoch-checkpoint"), [0; 9]).unwrap();
    change(&sample.files("keyed-0", "index").pop().unwrap(), |index| {
        *index = vec![0, 0, 0, 9, 0, 0, 0, 7]
    });
    change(&sample.files("exact-0", "txnindex").pop().unwrap(), |index| index.truncate(20));
    fs::remove_file(sample.partition("trimmed-0").join("partition.metadata")).unwrap();
    // Before Kafka 3.7, directories had no ids.
    for name in ["b", "meta"].map(|it| format!("{it}/meta.properties")) {
        sample.folder.write(&name, &sample.folder.read(&name).replace("directory.id", "#"));
    }
    let broker = sample.serve();
    sample.assert_serves_all(&broker);
    assert_knows_last_producer(&sample, &broker);
}

#[test]
fn a_torn_batch_ends_the_log_and_later_segments_are_kept_aside() {
    let sample = Sample::unpack(NEWEST, "killed");
    let (home, segments) = (sample.partition("plain-0"), sample.files("plain-0", "log"));
    fs::write(home.with_file_name("recovery-point-offset-checkpoint"), "").unwrap();
    let (torn, later) = (fs::read(&segments[1]).unwrap(), fs::read(&segments[2]).unwrap());
    let end = Batches::new(&torn).last().unwrap().header().base_offset.get();
    change(&segments[1], |bytes| *bytes.last_mut().unwrap() ^= 1);
    // A power cut can leave zeros right after the length of a batch, where its format is.
    let zeros = [&later[..12], &[0; 500]].concat();
    change(&sample.files("plain-1", "log").pop().unwrap(), |bytes| bytes.extend(zeros));
    let broker = sample.serve();
    run(&broker, &["produce", "plain", "--partition", "0"], b"next\n");
    assert_eq!(offsets(&broker, &["plain", "--partition", "0"]), Vec::from_iter(0..=end));
    assert_eq!(fs::read(renamed(&segments[2], ".0-stray")).unwrap(), later);
}

#[test]
fn an_interrupted_compaction_is_finished_or_dropped() {
    let sample = Sample::unpack(NEWEST, "killed");
    // A complete replacement of the first two segments, and an incomplete one of the third.
    let segments = sample.files("plain-0", "log");
    let merged = [fs::read(&segments[0]).unwrap(), fs::read(&segments[1]).unwrap()].concat();
    fs::write(renamed(&segments[0], ".swap"), &merged).unwrap();
    fs::rename(&segments[0], renamed(&segments[0], ".deleted")).unwrap();
    fs::write(renamed(&segments[2], ".swap"), "").unwrap();
    fs::write(renamed(&segments[2].with_extension("index"), ".cleaned"), "").unwrap();
    sample.assert_serves_all(&sample.serve());
    assert_eq!(fs::read(&segments[0]).unwrap(), merged);
    assert!(!segments[1].exists() && sample.files("plain-0", "swap").is_empty());
}

#[test]
fn gaps_and_empty_segments_of_kafkas_cleaner_are_read_over() {
    let sample = Sample::unpack(NEWEST, "clean");
    let (home, segments) = (sample.partition("keyed-0"), sample.files("keyed-0", "log"));
    let last = segments.last().unwrap();
    for base in [base_offset(last) - 1, 1550, 1600] {
        fs::write(home.join(format!("{base:020}.log")), "").unwrap();
    }
    let first = fs::read(&segments[0]).unwrap();
    let kept: Vec<_> = Batches::new(&first).collect();
    fs::write(&segments[0], &first[..first.len() - kept.last().unwrap().bytes().len()]).unwrap();
    let broker = sample.serve();
    assert_eq!(offsets(&broker, &["keyed"]).last(), Some(&1499));
    assert_eq!(offsets(&broker, &["keyed", "--from", "1520"]), [0; 0]);
    run(&broker, &["produce", "keyed", "--key-separator", ":"], b"k:v\n");
    assert_eq!(offsets(&broker, &["keyed", "--from", "1499"]), [1499, 1600]);
}

#[test]
fn an_index_entry_for_several_batches_is_used() {
    let sample = Sample::unpack(NEWEST, "clean");
    let segment = &sample.files("plain-0", "log")[0];
    let bytes = fs::read(segment).unwrap();
    let batches: Vec<_> = Batches::new(&bytes).collect();
    // A follower of Kafka 3 names the position of a fetch's first batch, and the last one's offset.
    let position = (batches[0].bytes().len() + batches[1].bytes().len()) as u32;
    let named = batches[4].header().last_offset().get();
    let entry = [(named as u32).to_be_bytes(), position.to_be_bytes()].concat();
    fs::write(segment.with_extension("index"), entry).unwrap();
    // A reader that distrusted the entry would start at this damage.
    change(segment, |bytes| bytes[batches[0].bytes().len() + 16] = 9);
    let (broker, from) = (sample.serve(), (named + 1).to_string());
    assert_eq!(
        offsets(&broker, &["plain", "--partition", "0", "--from", &from, "--max", "1"]),
        [named + 1]
    );
}

#[test]
fn missing_indexes_are_rebuilt_with_their_aborted_transactions() {
    for (state, extensions) in [
        ("clean", &["index", "timeindex", "txnindex"][..]),
        ("clean", &["index", "txnindex", "snapshot"]),
        ("killed", &["timeindex", "txnindex"]),
    ] {
        let sample = Sample::unpack(NEWEST, state);
        for extension in extensions {
            let files = ["exact-0", "keyed-0", "trimmed-0"].map(|it| sample.files(it, extension));
            files.concat().iter().for_each(|path| fs::remove_file(path).unwrap());
        }
        assert_eq!(sample.migrate("check").0, 0);
        sample.assert_serves_all(&sample.serve());
    }
}

#[test]
fn the_check_finds_an_abort_that_the_index_lacks() {
    for segment in 0..2 {
        let sample = Sample::unpack(NEWEST, "clean");
        fs::remove_file(&sample.files("exact-0", "txnindex")[segment]).unwrap();
        let (code, report) = sample.migrate("check");
        assert!(code == 3 && report.contains("txnindex is damaged or missing"), "{report}");
        fs::remove_file(commands(&report)[0].strip_prefix("rm ").unwrap()).unwrap();
        assert_eq!(sample.migrate("check").0, 0);
        sample.assert_serves_all(&sample.serve());
    }
}

#[test]
fn a_start_rebuilds_a_transaction_index_that_is_lost_alone() {
    for (lost, left) in [(0..1, None), (1..2, None), (0..2, None), (0..2, Some(0)), (0..1, Some(9))]
    {
        let sample = Sample::unpack(NEWEST, "clean");
        for path in &sample.files("exact-0", "txnindex")[lost] {
            match left {
                Some(bytes) => change(path, |index| index.truncate(bytes)),
                None => fs::remove_file(path).unwrap(),
            }
        }
        sample.assert_serves_all(&sample.serve());
    }
}

#[test]
fn a_broker_that_once_ran_with_zookeeper_moves_both_ways() {
    let sample = Sample::unpack(NEWEST, "clean");
    for name in ["a", "b", "meta"].map(|it| format!("{it}/meta.properties")) {
        let text = sample.folder.read(&name).replace("version=1", "version=0");
        sample.folder.write(&name, &text.replace("node.id", "broker.id"));
    }
    // The id then comes from the directories.
    sample.folder.write(SETTINGS, &sample.folder.read(SETTINGS).replace("node.id=7", ""));
    assert_eq!(sample.migrate("check").0, 0);
    let broker = sample.serve();
    sample.assert_serves_all(&broker);
    broker.stop().unwrap();
    assert_eq!(sample.migrate("export").0, 0);
    assert!(sample.folder.read("b/meta.properties").contains("broker.id=7"));
}

#[test]
fn kafka_is_barred_from_the_metadata_log_until_the_export() {
    let sample = Sample::unpack(NEWEST, "clean");
    let barrier = sample.path("meta/__cluster_metadata-0").join(KAFKA_BARRIER_FILE);
    sample.serve().stop().unwrap();
    // A restart must not remove it even for a moment.
    fs::write(&barrier, fs::read_to_string(&barrier).unwrap() + "kept").unwrap();
    sample.serve().stop().unwrap();
    assert_eq!(fs::read(&barrier).unwrap(), b"kept");
    assert!(sample.migrate("export").0 == 0 && !barrier.exists());
}
