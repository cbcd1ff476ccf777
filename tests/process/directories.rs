//! Three log directories, one on a disk that fails under load: its partitions are refused, all
//! others keep working, and no record is missing once the disk is back.

use std::path::PathBuf;

use millstream::prng::Prng;
use millstream::protocol::ErrorCode;
use millstream::protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use millstream_testing::broker::{Broker, text};
use millstream_testing::client::Client;
use millstream_testing::requests::create_new_topic;
use millstream_testing::waiting::eventually;

use crate::Scratch;
use crate::consumer::Consumer;
use crate::disk::Disk;
use crate::mount::{Kind, Mount, separate};
use crate::producer::{Producer, Shape};

/// Partitions are spread evenly, so each directory gets two of these single-partition topics.
const TOPICS: usize = 6;
const ON_THE_DISK: usize = 2;
const DISK_BYTES: u64 = 512 << 20;
const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 10_000 };
const BATCHES: usize = 30;
/// More batches than the tails of two partitions can hold.
const BATCHES_MAX: usize = 2_000;

/// A topic with its clients.
struct Topic {
    name: String,
    producer: Producer,
    consumer: Consumer,
}

impl Topic {
    fn new(index: usize, seed: u64) -> Self {
        let name = format!("t{index}");
        let producer = Producer::new(index as u32, &name, 1, SHAPE, seed);
        Self { producer, consumer: Consumer::new(&name, 1), name }
    }

    fn work(&mut self, broker: &Broker) -> Result<u64, String> {
        self.producer.produce(broker.address, BATCHES)?;
        self.check(broker)
    }

    fn check(&mut self, broker: &Broker) -> Result<u64, String> {
        self.consumer.read_all(broker.address).map_err(text)?;
        self.consumer.verify(std::slice::from_ref(&self.producer), true)
    }
}

/// The error code and topics that DescribeLogDirs reports for the directory on the failing disk.
fn told(broker: &Broker) -> Result<(i16, Vec<String>), String> {
    let mut connection = Client::open(broker.address).map_err(text)?;
    let request = DescribeLogDirsRequest { topics: None };
    let mut results = connection.call(4, &request)?.results.iter();
    let result = results.find(|result| result.log_dir.ends_with("/c"));
    let result = result.ok_or("a directory is not described")?;
    Ok((result.error_code, result.topics.iter().map(|topic| topic.name.to_owned()).collect()))
}

/// Checks that the topics on the other disks accept batches and return them all.
fn others_work(topics: &mut [Topic], gone: &[String], broker: &Broker) -> Result<u64, String> {
    let words = |why| format!("{why}: {}", broker.last_words());
    // The core that saw the failure refuses at once; the metadata follows a moment later.
    eventually(|| told(broker).unwrap().0, |code| *code == ErrorCode::KafkaStorageError.code());
    let others = topics.iter_mut().filter(|topic| !gone.contains(&topic.name));
    others.map(|topic| topic.work(broker)).sum::<Result<_, _>>().map_err(words)
}

pub fn a_failing_disk_takes_only_its_own(scratch: &Scratch) -> Result<String, String> {
    separate()?;
    let mut prng = Prng::new(scratch.seed);
    let disk = Disk::new(&scratch.folder, DISK_BYTES)?;
    Mount::make(&disk.path(), Kind::Ext4)?;
    let folder = scratch.path("mount");
    let mut mount = Mount::new(&disk.path(), &folder, Kind::Ext4)?;
    let names = [scratch.path("a"), scratch.path("b"), folder.join("c")];
    let directories = PathBuf::from(names.map(|path| path.display().to_string()).join(","));
    let log = scratch.path("broker.log");
    let start = || Broker::start(&directories, 2, &log);

    let mut topics: Vec<Topic> = (0..TOPICS).map(|index| Topic::new(index, scratch.seed)).collect();
    let mut broker = start()?;
    for topic in &topics {
        create_new_topic(broker.address, &topic.name, 1, &[])?;
    }
    let mut checked = 0;
    for is_killed in [true, false] {
        for topic in &mut topics {
            checked += topic.work(&broker)?;
        }
        let (code, gone) = told(&broker)?;
        if code != 0 || gone.len() != ON_THE_DISK {
            return Err(format!("{gone:?} are on the disk, with error {code}"));
        }
        disk.cut(&mut prng)?;
        // The broker notices the failure only when it accesses the disk.
        for topic in topics.iter_mut().filter(|topic| gone.contains(&topic.name)) {
            let code = topic.producer.produce_until_refused(broker.address, BATCHES_MAX)?;
            if !ErrorCode::from_code(code).is_some_and(ErrorCode::is_retriable) {
                return Err(format!("{} got {code}: {}", topic.name, broker.last_words()));
            }
        }
        checked += others_work(&mut topics, &gone, &broker)?;
        if is_killed {
            broker.kill()?
        } else {
            broker.stop()?
        }
        mount.unmount()?;

        broker = start()?;
        checked += others_work(&mut topics, &gone, &broker)?;
        broker.stop()?;
        disk.power_on();
        mount = Mount::new(&disk.path(), &folder, Kind::Ext4)?;
        broker = start()?;
        for topic in &mut topics {
            topic.producer.drain(broker.address)?;
            checked += topic.check(&broker)?;
        }
    }
    broker.stop()?;
    mount.unmount()?;
    let acknowledged: u64 = topics.iter().map(|topic| topic.producer.acknowledged_records()).sum();
    Ok(format!("{acknowledged} records acknowledged, {checked} comparisons, {:?}", disk.counts()))
}
