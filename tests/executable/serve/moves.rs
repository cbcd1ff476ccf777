//! Partitions that move from one log directory to another, by Kafka's requests and by our command.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

use millstream::protocol::Array;
use millstream::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use millstream::protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use millstream_testing::client::{ask, decode};
use millstream_testing::command::{Load, millstream};
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_topic;
use millstream_testing::waiting::eventually;

use super::administration::produce_to;
use super::starting::started;

const ALL: &str = "log.dirs=a,b,c";

/// A command for the broker at `address`.
fn command(folder: &Folder, address: SocketAddr, arguments: &[&str]) -> Command {
    let mut command = millstream(arguments);
    command.args(["--bootstrap", &address.to_string()]);
    command.current_dir(folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn told(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).into_owned()
}

/// The replicas of `t` in each directory, keyed by the last component of its path.
fn replicas(address: SocketAddr) -> BTreeMap<String, Vec<DescribeLogDirsPartition>> {
    let frame = ask(address, 5, &DescribeLogDirsRequest { topics: None });
    let response: DescribeLogDirsResponse<'_> = decode(&frame, 5);
    let mut found = BTreeMap::new();
    for result in response.results {
        let name = result.log_dir.rsplit('/').next().unwrap().to_owned();
        let topics = result.topics.iter().filter(|topic| topic.name == "t");
        found.insert(name, topics.flat_map(|topic| topic.partitions).collect());
    }
    found
}

/// The directory of partition 0 of `t`, and the directory that it is being copied to, if any.
fn home(address: SocketAddr) -> (String, Option<String>) {
    let replicas = replicas(address);
    let find = |is_future| {
        let has = |replica: &DescribeLogDirsPartition| replica.is_future_key == is_future;
        let mut found = replicas.iter().filter(|(_, inside)| inside.iter().any(has));
        found.next().map(|(name, _)| name.clone())
    };
    (find(false).unwrap(), find(true))
}

/// Requests a move of partitions 0 and 9 of `t`. Returns their error codes.
fn alter(folder: &Folder, address: SocketAddr, directory: &str) -> Vec<i16> {
    let path = folder.path().join(directory);
    let topics = [AlterReplicaLogDirTopic { name: "t", partitions: Array::new(&[0, 9]) }];
    let path = path.to_str().unwrap();
    let dirs = [AlterReplicaLogDir { path, topics: Array::new(&topics) }];
    let frame = ask(address, 2, &AlterReplicaLogDirsRequest { dirs: Array::new(&dirs) });
    let response: AlterReplicaLogDirsResponse<'_> = decode(&frame, 2);
    let topic = response.results.iter().next().unwrap();
    topic.partitions.iter().map(|partition| partition.error_code).collect()
}

#[test]
fn a_copy_is_shown_while_it_goes_on_and_another_wish_takes_its_place() {
    let folder = Folder::on_disk();
    // So slow that a megabyte takes minutes.
    let slow = "replica.alter.log.dirs.io.max.bytes.per.second=10000";
    let broker = started(&folder, &["--set", ALL, "--set", slow]);
    let address = broker.address;
    create_topic(address, "t", 1, &[("segment.bytes", "1048576")]).unwrap();
    for _ in 0..10 {
        assert_eq!(produce_to(address, "t", 0, 500_000, None), 0);
    }
    let (first, none) = home(address);
    assert_eq!(none, None);
    let others: Vec<&str> = ["a", "b", "c"].into_iter().filter(|name| *name != first).collect();
    assert_eq!(alter(&folder, address, others[0]), [0, 3]);
    assert_eq!(home(address), (first.clone(), Some(others[0].to_owned())));
    let copy = replicas(address)[others[0]][0];
    assert!(copy.offset_lag > 0 && copy.partition_size < 5_000_000, "{copy:?}");
    assert_eq!(alter(&folder, address, others[1]), [0, 3]);
    assert_eq!(home(address), (first.clone(), Some(others[1].to_owned())));
    // The move continues after a restart.
    broker.stop_cleanly();
    let broker = started(&folder, &["--set", ALL, "--set", slow]);
    let address = broker.address;
    assert_eq!(home(address), (first.clone(), Some(others[1].to_owned())));
    assert_eq!(alter(&folder, address, &first), [0, 3], "the current one ends it");
    assert_eq!(home(address), (first.clone(), None));
    assert_eq!(alter(&folder, address, "elsewhere"), [57, 57]);
    assert_eq!(broker.stop_cleanly(), "");
    let broker = started(&folder, &["--set", ALL]);
    for name in others {
        let left = fs::read_dir(folder.path().join(name)).unwrap();
        let left = left.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let left: Vec<String> = left.filter(|name| name.starts_with("t-")).collect();
        assert!(left.iter().all(|name| name.ends_with("-delete")), "{left:?}");
    }
    assert_eq!(produce_to(broker.address, "t", 0, 10, None), 0);
}

#[test]
fn partitions_move_under_load_and_nothing_is_lost_or_doubled() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", ALL]);
    let address = broker.address;
    // At full speed, the length of a move would depend on how much faster the disk is than the producers.
    let write =
        ["verify", "--topic", "t", "--partitions", "3", "--duration", "600", "--rate", "5000"];
    let write = [&write[..], &["--set", "segment.bytes=1048576", "--journal", "journal"]].concat();
    let mut writer = command(&folder, address, &write);
    writer.stderr(Stdio::inherit());
    let writer = Load::start(writer);
    let stored_bytes =
        || replicas(address).values().flatten().map(|it| it.partition_size).sum::<i64>();
    for _ in 0..3 {
        for name in ["a", "b", "c"] {
            let before = stored_bytes();
            eventually(stored_bytes, |bytes| *bytes > before + 500_000);
            let path = folder.path().join(name);
            let path = path.to_str().unwrap();
            let output = command(&folder, address, &["log-dirs", "move", "t", path]).output();
            let output = output.unwrap();
            assert!(output.status.success(), "{}", told(&output));
            assert_eq!(replicas(address)[name].len(), 3);
        }
    }
    writer.interrupt();
    let before = replicas(address);
    broker.stop_cleanly();
    let broker = started(&folder, &["--set", ALL]);
    assert_eq!(replicas(broker.address), before);
    let again = command(&folder, broker.address, &["verify", "--again", "journal"]).output();
    let again = again.unwrap();
    assert!(again.status.success(), "{}", told(&again));

    let refused = |arguments: &[&str], words: &str| {
        let output = command(&folder, broker.address, arguments).output().unwrap();
        assert!(!output.status.success() && told(&output).contains(words), "{}", told(&output));
    };
    refused(&["log-dirs", "move", "t", "/elsewhere"], "has no data directory /elsewhere");
    refused(&["log-dirs", "move", "t:7", "/elsewhere"], "has this partition of t");
    refused(&["log-dirs", "move", "t:x", "/elsewhere"], "write visits, or visits:3");
}
