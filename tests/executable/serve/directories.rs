//! Several log directories: the placement of partitions, and the messages at startup if the
//! directories have changed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;

use millstream::protocol::Array;
use millstream::protocol::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use millstream::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition,
};

use millstream_testing::client::{ask, decode};
use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_topic;
use rustix::fs::{FlockOperation, flock};
use rustix::process::Signal;

use super::administration::produce;
use super::starting::{refused, started};

const ALL: &str = "log.dirs=a,b,c";

const LEADER_NOT_AVAILABLE: i16 = 5;
const STORAGE_ERROR: i16 = 56;

/// The partitions in each online directory, keyed by the last component of its path.
fn directories(address: SocketAddr) -> BTreeMap<String, Vec<String>> {
    let frame = ask(address, 5, &DescribeLogDirsRequest { topics: None });
    let response: DescribeLogDirsResponse<'_> = decode(&frame, 5);
    let mut found = BTreeMap::new();
    for result in response.results {
        let is_online = result.error_code == 0;
        assert_eq!(result.usable_bytes > 0, is_online, "{result:?}");
        if !is_online {
            assert_eq!((result.error_code, result.topics.len()), (STORAGE_ERROR, 0));
            continue;
        }
        let topics = result.topics.iter();
        let names = topics.flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(move |it| format!("{}-{}", topic.name, it.partition_index))
        });
        let mark = if result.is_cordoned { "!" } else { "" };
        let name = result.log_dir.rsplit('/').next().unwrap();
        found.insert(format!("{name}{mark}"), names.collect());
    }
    found
}

fn counts(address: SocketAddr) -> Vec<usize> {
    directories(address).values().map(Vec::len).collect()
}

#[test]
fn partitions_go_where_the_fewest_are_and_stay_there() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", ALL]);
    for name in ["a, ", "b, ", "c\n"] {
        assert!(broker.greeting.contains(&format!("/{name}")), "{}", broker.greeting);
    }
    assert_eq!(create_topic(broker.address, "t", 7, &[]), Ok(7));
    let before = directories(broker.address);
    assert_eq!(counts(broker.address).iter().sum::<usize>(), 7);
    assert!(counts(broker.address).iter().all(|count| (2..=3).contains(count)), "{before:?}");
    assert_eq!(create_topic(broker.address, "u", 2, &[]), Ok(2));
    assert_eq!(counts(broker.address), [3, 3, 3]);
    let before = directories(broker.address);
    assert_eq!(broker.stop_cleanly(), "");
    let ids = ["a", "b", "c"].map(|name| folder.read(&format!("{name}/meta.properties")));
    assert!(ids[0] != ids[1] && ids[1] != ids[2]);

    // Reorder the directories, add one, and cordon two.
    let arguments = ["--set", "log.dirs=c,new/d,a,b", "--set", "cordoned.log.dirs=new/d,b"];
    let broker = started(&folder, &arguments);
    assert_eq!(create_topic(broker.address, "v", 2, &[]), Ok(2));
    let mut after = directories(broker.address);
    assert_eq!(after.remove("d!"), Some(Vec::new()));
    assert_eq!(after.remove("b!").as_ref(), Some(&before["b"]));
    for name in ["a", "c"] {
        let inside = after.get_mut(name).unwrap();
        assert_eq!(inside.iter().filter(|name| name.starts_with("v-")).count(), 1, "{inside:?}");
        inside.retain(|name| !name.starts_with("v-"));
        assert_eq!(*inside, before[name]);
    }
    assert_eq!(broker.stop_cleanly(), "");
    assert_eq!(ids, ["a", "b", "c"].map(|name| folder.read(&format!("{name}/meta.properties"))));

    let broker = started(&folder, &["--set", ALL, "--set", "cordoned.log.dirs=*"]);
    let (code, words) = create_topic(broker.address, "w", 1, &[]).unwrap_err();
    assert!(code == 38 && words.contains("cordoned.log.dirs"), "{code} {words}");
}

#[test]
fn a_start_says_what_is_wrong_with_its_directories_and_makes_none_anew() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", ALL]);
    assert_eq!(create_topic(broker.address, "t", 3, &[]), Ok(3));
    broker.stop_cleanly();
    let path = |name: &str| folder.path().join(name);
    let lock = File::open(path("b/.lock")).unwrap();
    flock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
    let errors = refused(&folder, &["--set", ALL]);
    assert!(errors.contains("b cannot be used: in use by another process"), "{errors}");
    drop(lock);

    // The disk with the write-ahead log is not mounted: its directory is gone, or empty.
    fs::rename(path("a"), path("aside")).unwrap();
    for _ in 0..2 {
        let errors = refused(&folder, &["--set", ALL]);
        assert!(
            errors.contains("none of the log directories has its write-ahead logs"),
            "{errors}"
        );
        assert!(!folder.has("a/meta.properties"));
    }
    fs::remove_dir_all(path("a")).unwrap();
    fs::rename(path("aside"), path("a")).unwrap();

    // A directory of another broker, and a copy of one.
    started(&folder, &["--data", "other"]).stop_cleanly();
    let errors = refused(&folder, &["--set", "log.dirs=a,b,c,other"]);
    assert!(errors.contains("other belongs to the cluster"), "{errors}");
    fs::create_dir(path("copy")).unwrap();
    fs::copy(path("b/meta.properties"), path("copy/meta.properties")).unwrap();
    let errors = refused(&folder, &["--set", "log.dirs=a,b,c,copy"]);
    assert!(errors.contains("has the directory.id of another log directory"), "{errors}");
    fs::create_dir_all(path("foreign/t-0")).unwrap();
    let errors = refused(&folder, &["--set", "log.dirs=a,b,c,foreign"]);
    assert!(
        errors.contains("has the directory t-0 of a partition, but no meta.properties"),
        "{errors}"
    );
    started(&folder, &["--set", ALL]).stop_cleanly();
}

/// The error codes of a topic's partitions, and their offline replicas.
fn codes(address: SocketAddr, topic: &str) -> Vec<(i16, Vec<i32>)> {
    let topics = [MetadataRequestTopic { name: Some(topic), ..Default::default() }];
    let request = MetadataRequest { topics: Some(Array::new(&topics)), ..Default::default() };
    let frame = ask(address, 12, &request);
    let response: MetadataResponse<'_> = decode(&frame, 12);
    let mut partitions: Vec<_> = response.topics.iter().flat_map(|it| it.partitions).collect();
    partitions.sort_by_key(|partition| partition.partition_index);
    let code = |it: &MetadataResponsePartition<'_>| {
        assert_eq!(it.leader_id < 0, it.error_code != 0);
        (it.error_code, it.offline_replicas.iter().collect())
    };
    partitions.iter().map(code).collect()
}

#[test]
fn what_is_in_a_missing_directory_is_offline_until_it_is_back() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", ALL]);
    assert_eq!(create_topic(broker.address, "t", 3, &[]), Ok(3));
    let before = directories(broker.address);
    let lost: usize = before["b"][0].strip_prefix("t-").unwrap().parse().unwrap();
    broker.stop_cleanly();
    let (path, aside) = (folder.path().join("b"), folder.path().join("aside"));
    fs::rename(&path, &aside).unwrap();
    // In the second round the mount point exists but is empty.
    for round in 1..3 {
        let broker = started(&folder, &["--set", ALL]);
        assert_eq!(counts(broker.address), [round, round]);
        for (partition, (code, offline)) in codes(broker.address, "t").into_iter().enumerate() {
            let expected = if partition == lost { LEADER_NOT_AVAILABLE } else { 0 };
            assert_eq!((code, offline.len()), (expected, usize::from(partition == lost)));
        }
        assert_eq!(create_topic(broker.address, &format!("u{round}"), 2, &[]), Ok(2));
        let errors = broker.stop_cleanly();
        assert!(errors.contains("/b/replaced") && errors.contains("mount its disk"), "{errors}");
        assert!(!folder.has("b/meta.properties"));
        let _ = fs::create_dir(&path);
    }
    fs::remove_dir(&path).unwrap();
    fs::rename(&aside, &path).unwrap();
    let broker = started(&folder, &["--set", ALL]);
    let mut after = directories(broker.address);
    after.values_mut().for_each(|names| names.retain(|name| name.starts_with("t-")));
    assert_eq!(after, before);
    assert!(codes(broker.address, "t").iter().all(|(code, _)| *code == 0));
    assert_eq!(broker.stop_cleanly(), "");
}

#[test]
fn the_groups_of_the_other_directories_are_listed_while_one_is_missing() {
    let folder = Folder::on_disk();
    let options = ["--set", ALL, "--set", "offsets.topic.num.partitions=3"];
    let run = |address: SocketAddr, line: &str| {
        let line = format!("{line} --bootstrap {address}");
        finish(millstream(&line.split(' ').collect::<Vec<_>>()), b"")
    };
    let broker = started(&folder, &options);
    assert_eq!(create_topic(broker.address, "t", 1, &[]), Ok(1));
    // Each of these groups has a partition of its own, and so a directory.
    for group in ["g0", "g1", "g2"] {
        let reset = format!("groups reset-offsets {group} --topic t --to beginning --execute");
        assert!(run(broker.address, &reset).status.success());
    }
    broker.stop_cleanly();
    fs::rename(folder.path().join("b"), folder.path().join("aside")).unwrap();
    let broker = started(&folder, &options);
    let list = || run(broker.address, "groups list --timeout 1");
    let count = |output: &[u8]| String::from_utf8_lossy(output).matches("Empty").count();
    let listed = millstream_testing::waiting::eventually(list, |it| count(&it.stdout) == 2);
    assert_eq!(listed.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&listed.stderr).contains("groups may be missing"));
}

#[test]
fn a_new_disk_takes_the_place_of_a_lost_one_with_one_start() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", ALL]);
    assert_eq!(create_topic(broker.address, "t", 3, &[]), Ok(3));
    assert_eq!(produce(broker.address, "t", 3, 100), [0; 3]);
    let before = directories(broker.address);
    broker.stop_cleanly();
    fs::rename(folder.path().join("b"), folder.path().join("old")).unwrap();
    // The offline directory is listed with its path.
    let broker = started(&folder, &["--set", ALL]);
    let frame = ask(broker.address, 5, &DescribeLogDirsRequest { topics: None });
    let response: DescribeLogDirsResponse<'_> = decode(&frame, 5);
    let offline = response.results.iter().filter(|it| it.error_code == STORAGE_ERROR);
    assert_eq!(offline.map(|it| it.log_dir.ends_with("/b")).collect::<Vec<_>>(), [true]);
    broker.stop_cleanly();

    folder.write("b/replaced", "");
    let broker = started(&folder, &["--set", ALL]);
    assert_eq!(directories(broker.address), before);
    assert_eq!(produce(broker.address, "t", 3, 100), [0; 3]);
    assert!(!folder.has("b/replaced"));
    assert!(broker.end_by(Signal::KILL).errors.contains("log directory replaced"));

    // The old disk has the only copy of its records.
    let broker = started(&folder, &["--set", "log.dirs=a,b,c,old"]);
    assert!(codes(broker.address, "t").iter().all(|(code, _)| *code == 0));
    let errors = broker.stop_cleanly();
    assert!(errors.contains("/old/t-") && errors.contains("-stray"), "{errors}");
}

#[test]
fn partitions_of_an_unknown_writer_in_another_directory_end_the_start() {
    let folder = Folder::on_disk();
    for (name, id) in [("a", 'A'), ("b", 'Q')] {
        let id = format!("directory.id=MkU3OEVBNTcwNTJENDM2Q{id}");
        let text = format!("version=1\nnode.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n{id}\n");
        folder.write(&format!("{name}/meta.properties"), &text);
    }
    let segment = "00000000000000000000.log";
    folder.write(&format!("a/__cluster_metadata-0/{segment}"), "");
    folder.write(&format!("b/orders-0/{segment}"), "bytes");
    // A metadata log in log.dirs is used regardless of the order and of metadata.log.dir.
    for setting in ["log.dirs=a,b", "log.dirs=b,a\nmetadata.log.dir=meta"] {
        let roles = "node.id=1\nprocess.roles=broker\ncontroller.listener.names=CONTROLLER";
        let text = format!("{roles}\ncontroller.quorum.voters=2@127.0.0.1:1\n{setting}\n");
        folder.write("node.properties", &text);
        let errors = refused(&folder, &["--config", "node.properties"]);
        assert!(
            errors.contains("Nothing was changed") && errors.contains("b/orders-0"),
            "{errors}"
        );
        assert!(!folder.has("a/wal") && !folder.has("b/wal"));
        assert_eq!(folder.read(&format!("b/orders-0/{segment}")), "bytes");
    }
}
