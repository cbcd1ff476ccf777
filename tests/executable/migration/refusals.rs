//! Obstacles are named before any file changes, by the start and by `migrate check` alike.

use std::fs::{self, File};

use millstream::record::{BatchBuilder, BatchOptions, Batches, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::command::{failure, millstream};
use rustix::fs::{FlockOperation, fcntl_lock};

use super::{NEWEST, Sample, change, run};

pub(super) fn assert_refused(sample: &Sample, words: &str) {
    let (refusal, (code, report)) = (sample.refusal(), sample.migrate("check"));
    assert!(refusal.contains(words) && refusal.contains("Nothing was changed"), "{refusal}");
    assert!(code == 3 && report.contains(words) && report.contains("cure: "), "{report}");
}

/// Appends a record in Kafka's encoding to the metadata log.
pub(super) fn append_metadata(sample: &Sample, value: &[u8]) {
    change(&sample.path("meta/__cluster_metadata-0/00000000000000000000.log"), |log| {
        let last = *Batches::new(log).last().unwrap().header();
        let (base_offset, leader_epoch) = (last.next_offset(), last.leader_epoch);
        let mut batch =
            BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..Default::default() });
        let timestamp = Timestamp::new(1);
        batch
            .append(&NewRecord { timestamp, key: None, value: Some(value), headers: &[] })
            .unwrap();
        batch.finish(log).unwrap();
    });
}

#[test]
fn old_messages_are_refused_in_any_segment() {
    let message =
        [&[0; 8][..], &[0, 0, 0, 25, 1, 2, 3, 4, 1, 0], &[1; 8], &[255; 4], b"\0\0\0\x03old"]
            .concat();
    for (state, index) in [("clean", 1), ("killed", 0)] {
        let sample = Sample::unpack(NEWEST, state);
        fs::write(&sample.files("plain-1", "log")[index], &message).unwrap();
        assert_refused(&sample, "plain-1 has messages of format 1");
    }
    // Only the check reads on in a sealed segment.
    let sample = Sample::unpack(NEWEST, "clean");
    change(&sample.files("plain-1", "log")[0], |segment| segment.extend(&message));
    change(&sample.files("plain-0", "log")[0], |segment| segment[200] ^= 1);
    let (code, report) = sample.migrate("check");
    assert!(code == 3 && report.contains("plain-1 has messages of format 1"), "{report}");
    assert!(report.contains("plain-0/00000000000000000000.log is damaged at byte"), "{report}");
    sample.serve();
}

#[test]
fn tiered_topics_and_unknown_features_are_refused() {
    let sample = Sample::unpack(NEWEST, "clean");
    append_metadata(&sample, b"\x01\x04\x00\x02\x06plain\x16remote.storage.enable\x05true\x00");
    assert_refused(&sample, "topic plain uses tiered storage");
    append_metadata(&sample, b"\x01\x0c\x00\x0egroup.version\x00\x63\x00");
    assert_refused(&sample, "group.version has level 99");
    sample.set("remote.log.storage.system.enable=true");
    assert!(
        sample.migrate("check").1.contains("remote.log.storage.system.enable keeps Millstream")
    );
}

#[test]
fn a_missing_or_foreign_directory_is_refused() {
    let sample = Sample::unpack(NEWEST, "clean");
    for (setting, words) in [
        ("log.dirs=a", "Kafka had replicas in a log directory with the id"),
        ("log.dirs=a,b,unmounted", "unmounted has no meta.properties"),
        ("log.dirs=a,b\nmetadata.log.dir=", "__cluster_metadata-0 is missing or empty"),
        ("metadata.log.dir=unmounted", "is not formatted"),
        ("metadata.log.dir=a/metadata", "which Millstream needs for itself"),
        (
            "metadata.log.dir=meta\nnode.id=8\ncontroller.quorum.voters=8@127.0.0.1:1",
            "another node",
        ),
    ] {
        sample.set(setting);
        assert_refused(&sample, words);
    }
    let sample = Sample::unpack(NEWEST, "clean");
    let (home, other) =
        (sample.partition("keyed-0"), ["a/keyed-0", "b/keyed-0"].map(|it| sample.path(it)));
    let copy = other.into_iter().find(|path| *path != home).unwrap();
    fs::create_dir(&copy).unwrap();
    assert_refused(&sample, "are the same partition");
    fs::remove_dir(&copy).unwrap();
    let segment = sample.files("keyed-0", "log").remove(0);
    fs::rename(&segment, sample.path("linked")).unwrap();
    std::os::unix::fs::symlink(sample.path("linked"), &segment).unwrap();
    assert_refused(&sample, "is not a regular file");
    fs::rename(&home, sample.path("away")).unwrap();
    assert_refused(&sample, "keyed-0 is missing, but had records");
    fs::rename(sample.path("away"), copy.with_extension("05bcf8724bdd46b282a378a97fd14f3d-future"))
        .unwrap();
    assert_refused(&sample, "is the only copy of keyed-0");
    sample
        .folder
        .write("a/meta.properties", "version=0\nbroker.id=7\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n");
    append_metadata(&sample, b"\x01\x15\x00\x01\x00");
    let properties = sample.folder.read("a/meta.properties");
    let cluster = sample.folder.read("b/meta.properties").replace("directory.id", "#");
    sample.folder.write("a/meta.properties", &cluster);
    assert_refused(&sample, "an unfinished migration from ZooKeeper");
    sample.folder.write("a/meta.properties", &properties);
    sample.set("metadata.log.dir=");
    assert_refused(&sample, "in ZooKeeper mode");
}

#[test]
fn damage_in_synced_bytes_is_not_cut_off() {
    let sample = Sample::unpack(NEWEST, "clean");
    change(&sample.files("plain-0", "log").pop().unwrap(), |segment| {
        *segment.last_mut().unwrap() ^= 1
    });
    assert_refused(&sample, "although Kafka had synced it");
}

#[test]
fn damage_in_a_metadata_log_that_kafka_has_closed_is_not_cut_off() {
    for release in super::RELEASES {
        let sample = Sample::unpack(release, "clean");
        change(&sample.path("meta/__cluster_metadata-0/00000000000000000000.log"), |log| {
            let middle = log.len() / 2;
            log[middle] ^= 0xff;
        });
        assert_refused(&sample, "but Kafka closed it at");
    }
}

#[test]
fn a_running_kafka_keeps_its_directories() {
    let sample = Sample::unpack(NEWEST, "killed");
    for name in ["a", "b", "meta"] {
        let lock = File::create(sample.path(name).join(".lock")).unwrap();
        fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
        let errors = sample.try_serve().err().unwrap().errors;
        assert!(errors.contains("in use") && !sample.folder.has("a/wal"), "{errors}");
    }
    // Nor can Kafka start beside Millstream.
    let _broker = sample.serve();
    assert!(sample.migrate("check").1.contains("its directories were not read"));
    for name in ["a", "b", "meta"] {
        let lock = File::options().write(true).open(sample.path(name).join(".lock")).unwrap();
        assert!(fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).is_err(), "{name}");
    }
}

#[test]
fn an_export_needs_all_records_in_the_segments_and_a_directory_that_kafka_accepts() {
    let sample = Sample::unpack(NEWEST, "clean");
    let refused = |words: &str| {
        let (before, (code, errors)) = (sample.content(), sample.migrate("export"));
        assert!(code == 1 && errors.contains(words), "{errors}");
        assert_eq!(sample.migrate("check").0, 3);
        assert!(sample.content() == before, "files have changed: {errors}");
    };
    let broker = sample.serve();
    run(&broker, &["produce", "untouched"], b"only in the write-ahead log\n");
    broker.kill().unwrap();
    refused("stop it with SIGTERM");
    let broker = sample.serve();
    run(&broker, &["cluster", "set-feature", "share.version=2", "--yes"], b"");
    broker.stop().unwrap();
    let (code, text) = sample.migrate("check");
    assert!(code == 0 && text.contains("Kafka 4.4"), "{text}");
    for part in ["b", "meta"] {
        let errors =
            failure(millstream(&["migrate", "export", sample.path(part).to_str().unwrap()]));
        assert!(errors.contains("but not its write-ahead logs"), "{errors}");
    }
    // Kafka does not look for partitions in metadata.log.dir.
    sample.folder.write("meta/kafka-1/meta.properties", "stays");
    fs::create_dir(sample.path("b/lost+found")).unwrap();
    refused("lost+found");
    fs::remove_dir(sample.path("b/lost+found")).unwrap();
    fs::rename(sample.path("b"), sample.path("unmounted")).unwrap();
    refused("mount its disk");
    fs::rename(sample.path("unmounted"), sample.path("b")).unwrap();

    // Kafka would delete a stray's records below the log start offset of its namesake.
    sample.folder.write("b/trimmed-0.ab-stray/00000000000000000000.log", "kept");
    assert_eq!(sample.migrate("export").0, 0);
    let aside = "b/__cluster_metadata-0.aside-stray/trimmed-0.ab-stray/00000000000000000000.log";
    assert_eq!(sample.folder.read(aside), "kept");
    assert_eq!(
        run(&sample.serve(), &["consume", "untouched"], b""),
        "only in the write-ahead log\n"
    );
    assert!(sample.folder.has(aside) && sample.folder.has("meta/kafka-1"));
}

#[test]
fn a_raised_feature_names_the_release_that_can_return() {
    let sample = Sample::unpack("3.7.2", "clean");
    // Operators delete this file to force a recovery.
    fs::remove_file(sample.path("a/recovery-point-offset-checkpoint")).unwrap();
    fs::remove_file(sample.path("b/recovery-point-offset-checkpoint")).unwrap();
    for (feature, release) in [("group.version=0", "3.7"), ("group.version=1", "4.0")] {
        let broker = sample.serve();
        run(&broker, &["cluster", "set-feature", feature, "--yes"], b"");
        let plan = run(&broker, &["migrate", "plan", "--to", "kafka"], b"");
        assert!(plan.contains(&format!("start Kafka {release} or later")), "{plan}");
        assert_eq!(run(&broker, &["migrate", "plan"], b""), "all nodes run Millstream\n");
        broker.stop().unwrap();
        assert!(sample.migrate("export").1.contains(&format!("Start Kafka {release} or later")));
    }
}
