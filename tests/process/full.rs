//! A file system that fills up: appends are refused, all other requests are served, and appends
//! resume once there is space.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use millstream::protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig,
};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::broker::{Broker, text};
use millstream_testing::client::{Broken, Client};
use millstream_testing::requests::{create_new_topic, delete_topics};
use millstream_testing::waiting::eventually;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use crate::Scratch;
use crate::consumer::Consumer;
use crate::mount::{Kind, Mount, run, separate};
use crate::producer::{Producer, Shape};

const TOPIC: &str = "full";
const PARTITIONS: i32 = 2;
/// XFS needs at least 300 MiB.
const IMAGE_BYTES: u64 = 320 << 20;
/// Large enough that the reserve, 1/64 of the disk, has room for a new write-ahead log. The file is
/// sparse.
const LARGE_IMAGE_BYTES: u64 = 1 << 30;
const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 20_000 };
const BATCHES_BEFORE: usize = 100;
/// Free space that the test leaves for appends when it fills the disk.
const LEFT_BYTES: u64 = 24 << 20;
const BATCHES_MAX: usize = 3_000;
/// Options for a cluster of one node, which has a metadata log.
const CONTROLLER: &[&str] = &["--controller-listen", "127.0.0.1:0"];
/// A setting that accepts a value of 30 kB.
const BULKY_SETTING: &str = "leader.replication.throttled.replicas";
/// Enough changes to write three times the metadata log's reserve, or twelve hours of a cluster's
/// NoOps.
const BULKY_CHANGES: usize = 210;

/// A small file system with a broker's directory, and clients.
struct World {
    mount: Mount,
    log: PathBuf,
    options: &'static [&'static str],
    producers: Vec<Producer>,
    consumer: Consumer,
}

impl World {
    fn new(scratch: &Scratch, kind: Kind) -> Result<(Self, Broker), String> {
        Self::with_options(scratch, kind, IMAGE_BYTES, &[])
    }

    fn with_options(
        scratch: &Scratch,
        kind: Kind,
        image_bytes: u64,
        options: &'static [&'static str],
    ) -> Result<(Self, Broker), String> {
        separate()?;
        let image = scratch.path("image");
        File::create_new(&image).and_then(|file| file.set_len(image_bytes)).map_err(text)?;
        Mount::make(&image, kind)?;
        let mut world = Self {
            mount: Mount::new(&image, &scratch.path("mount"), kind)?,
            log: scratch.path("broker.log"),
            options,
            producers: vec![Producer::new(1, TOPIC, PARTITIONS, SHAPE, scratch.seed)],
            consumer: Consumer::new(TOPIC, PARTITIONS),
        };
        // Tests fill this file when the disk may have no room for a new one.
        File::create(world.mount.folder.join("last")).map_err(text)?;
        let broker = world.start()?;
        create_new_topic(broker.address, TOPIC, PARTITIONS, &[("segment.bytes", "1048576")])?;
        world.producers[0].produce(broker.address, BATCHES_BEFORE)?;
        Ok((world, broker))
    }

    fn directory(&self) -> PathBuf {
        self.mount.folder.join("data")
    }

    fn start(&self) -> Result<Broker, String> {
        let mut broker = Broker::spawn_as(&self.directory(), 1, &self.log, |command| {
            command.args(self.options);
        })?;
        broker.wait_until_serving()?;
        Ok(broker)
    }

    fn check(&mut self, broker: &Broker, complete: bool) -> Result<u64, String> {
        self.consumer.read_all(broker.address).map_err(text)?;
        self.consumer.verify(&self.producers, complete)
    }

    /// Fills the file system with a file until only `left_bytes` are free.
    fn fill(&self, name: &str, left_bytes: u64) -> Result<PathBuf, String> {
        let path = self.mount.folder.join(name);
        let file = File::options().create(true).append(true).open(&path).map_err(text)?;
        let mut end = file.metadata().map_err(text)?.len();
        for step in [1 << 20, 4096] {
            loop {
                let free = statvfs(&self.mount.folder).map_err(text)?;
                if free.f_bfree * free.f_frsize < left_bytes + step {
                    break;
                }
                match fallocate(&file, FallocateFlags::empty(), end, step) {
                    Ok(()) => end += step,
                    Err(Errno::NOSPC) => break,
                    Err(error) => return Err(text(error)),
                }
            }
        }
        Ok(path)
    }

    /// The size of the broker's reserve file; 0 until it is created.
    fn reserve_bytes(&self) -> u64 {
        std::fs::metadata(self.directory().join("reserve.0")).map_or(0, |file| file.len())
    }
}

pub fn a_full_disk_refuses_and_recovers(scratch: &Scratch) -> Result<String, String> {
    let (world, broker) = World::new(scratch, Kind::Ext4)?;
    refuses_and_recovers(world, broker)
}

pub fn a_full_disk_of_a_controller_refuses_and_recovers(
    scratch: &Scratch,
) -> Result<String, String> {
    let (world, broker) = World::with_options(scratch, Kind::Ext4, IMAGE_BYTES, CONTROLLER)?;
    refuses_and_recovers(world, broker)
}

pub fn a_full_disk_is_freed_by_a_deletion(scratch: &Scratch) -> Result<String, String> {
    let (world, broker) = World::with_options(scratch, Kind::Ext4, LARGE_IMAGE_BYTES, &[])?;
    is_freed_by_a_deletion(world, broker)
}

pub fn a_full_disk_of_a_controller_is_freed_by_a_deletion(
    scratch: &Scratch,
) -> Result<String, String> {
    let (world, broker) = World::with_options(scratch, Kind::Ext4, LARGE_IMAGE_BYTES, CONTROLLER)?;
    is_freed_by_a_deletion(world, broker)
}

/// Replaces all settings of a topic with a single one. Returns the error code.
fn configure_topic(
    address: SocketAddr,
    topic: &str,
    name: &str,
    value: &str,
) -> Result<i16, Broken> {
    let configs = [AlterableConfig { name, value: Some(value) }];
    let configs = Array::new(&configs);
    let resources = [AlterConfigsResource { resource_type: 2, resource_name: topic, configs }];
    let request = AlterConfigsRequest { resources: Array::new(&resources), validate_only: false };
    let mut client = Client::open(address)?;
    Ok(client.call(2, &request)?.responses.iter().next().map_or(-1, |topic| topic.error_code))
}

fn make_bulky_change(address: SocketAddr, round: usize) -> Result<i16, Broken> {
    let value = vec![format!("1000000000:{}", 1_000_000_000 + round); 1400].join(",");
    configure_topic(address, TOPIC, BULKY_SETTING, &value)
}

/// Any writer on the disk can take the space that the metadata log frees for itself.
pub fn a_controller_without_its_reserve_still_deletes(scratch: &Scratch) -> Result<String, String> {
    const CHANGES: usize = 30;
    let (mut world, broker) =
        World::with_options(scratch, Kind::Ext4, LARGE_IMAGE_BYTES, CONTROLLER)?;
    eventually(|| world.reserve_bytes(), |bytes| *bytes > 0);
    // Records that wait for space in their segments would release the core's reserve themselves.
    broker.stop()?;
    let broker = world.start()?;
    let reserve = world.directory().join("__cluster_metadata-0/reserve");
    File::options().write(true).truncate(true).open(reserve).map_err(text)?;
    world.fill("ballast", 0)?;
    for round in 0..CHANGES {
        let code = make_bulky_change(broker.address, round);
        if !matches!(code, Ok(0)) {
            return Err(format!("AlterConfigs got {code:?}: {}", broker.last_words()));
        }
    }
    let checked = world.check(&broker, true)?;
    let codes = delete_topics(broker.address, &[TOPIC]).map_err(text)?;
    if codes != [0] {
        return Err(format!("DeleteTopics got {codes:?}: {}", broker.last_words()));
    }
    broker.kill()?;
    world.mount.unmount()?;
    Ok(format!("{checked} comparisons and {CHANGES} changes on a full disk"))
}

/// On a disk without a free block, a killed broker starts, serves, and changes its metadata.
fn is_freed_by_a_deletion(mut world: World, broker: Broker) -> Result<String, String> {
    let reserve_bytes = eventually(|| world.reserve_bytes(), |bytes| *bytes > 0);
    world.producers[0].produce(broker.address, 7 * BATCHES_BEFORE)?;
    let directory = world.directory();
    let usage = || {
        let du = std::process::Command::new("du").args(["-ak", "-t64K"]).arg(&directory).output();
        du.map_or_else(text, |du| String::from_utf8_lossy(&du.stdout).into_owned())
    };
    let succeeds = |broker: &Broker, what: &str, result: Result<i16, Broken>| match result {
        Ok(0) => Ok(()),
        other => Err(format!("{what} got {other:?}: {}\n{}", broker.last_words(), usage())),
    };
    let ballast = world.fill("ballast", 0)?;
    for round in 0..BULKY_CHANGES {
        succeeds(&broker, "AlterConfigs", make_bulky_change(broker.address, round))?;
    }
    std::fs::remove_file(ballast).map_err(text)?;
    eventually(|| world.reserve_bytes(), |bytes| *bytes == reserve_bytes);
    broker.kill()?;
    world.fill("ballast", 0)?;
    let broker = world.start()?;
    let checked = world.check(&broker, true)?;
    world.fill("last", 0)?;
    succeeds(
        &broker,
        "DeleteTopics",
        delete_topics(broker.address, &[TOPIC]).map(|codes| codes[0]),
    )?;
    eventually(|| world.reserve_bytes(), |bytes| *bytes > 0);
    create_new_topic(broker.address, "next", 1, &[])
        .map_err(|why| format!("{why}: {}", broker.last_words()))?;
    Producer::new(2, "next", 1, SHAPE, 1).produce(broker.address, 10)?;
    broker.stop()?;
    world.mount.unmount()?;
    Ok(format!("{checked} comparisons and {BULKY_CHANGES} changes on a full disk"))
}

/// The reserve, of 16 MiB, has room for the new logs of only three cores.
pub fn many_cores_start_on_a_full_disk(scratch: &Scratch) -> Result<String, String> {
    const CORES: u16 = 12;
    let (mut world, broker) = World::with_options(scratch, Kind::Xfs, LARGE_IMAGE_BYTES, &[])?;
    broker.stop()?;
    let (mut broker, mut checked) = (Broker::start(&world.directory(), CORES, &world.log)?, 0);
    world.producers[0].produce(broker.address, BATCHES_BEFORE)?;
    let logs = || std::fs::read_dir(world.directory().join("wal")).unwrap().flatten();
    let complete = || logs().filter(|log| log.path().join("02.wal").exists()).count();
    eventually(complete, |count| *count >= usize::from(CORES));
    broker.kill()?;
    let ballast = world.fill("ballast", 0)?;
    broker = Broker::start(&world.directory(), CORES, &world.log)?;
    for end in [Broker::kill, Broker::stop] {
        checked += world.check(&broker, true)?;
        end(broker)?;
        broker = Broker::start(&world.directory(), CORES, &world.log)?;
    }
    checked += world.check(&broker, true)?;
    if std::fs::read_to_string(&world.log).map_err(text)?.contains("cores, because") {
        return Err(format!("a start has left cores unused: {}", broker.last_words()));
    }
    delete_and_end(world, broker, &ballast)?;
    Ok(format!("three starts with {CORES} cores, {checked} comparisons"))
}

/// The earlier logs have room for far fewer than 64 new ones. Another program takes all space that a
/// start leaves, so that the later logs get no free file.
pub fn more_cores_than_before_start_on_a_full_disk(scratch: &Scratch) -> Result<String, String> {
    let (mut world, mut broker) = World::with_options(scratch, Kind::Xfs, LARGE_IMAGE_BYTES, &[])?;
    let (mut ballast, mut checked) = (PathBuf::new(), 0);
    let unused_reserve = world.directory().join("reserve.40");
    std::fs::write(&unused_reserve, [0; 4096]).map_err(text)?;
    for end in [Broker::kill, Broker::stop, Broker::kill] {
        end(broker)?;
        ballast = world.fill("ballast", 0)?;
        broker = Broker::start(&world.directory(), 64, &world.log)?;
        checked += world.check(&broker, true)?;
    }
    if !std::fs::read_to_string(&world.log).map_err(text)?.contains("too full for more") {
        return Err(format!("no notice names the cores: {}", broker.last_words()));
    }
    if unused_reserve.exists() {
        return Err("a core that does not run has kept its reserve".to_owned());
    }
    delete_and_end(world, broker, &ballast)?;
    Ok(format!("three starts, {checked} comparisons"))
}

fn delete_and_end(world: World, broker: Broker, ballast: &Path) -> Result<(), String> {
    let codes = delete_topics(broker.address, &[TOPIC]).map_err(text)?;
    if codes != [0] {
        return Err(format!("DeleteTopics got {codes:?}: {}", broker.last_words()));
    }
    std::fs::remove_file(ballast).map_err(text)?;
    broker.stop()?;
    world.mount.unmount()
}

/// On Btrfs every write needs new space, even an overwrite of a zero-filled file.
pub fn a_full_btrfs_refuses_and_recovers(scratch: &Scratch) -> Result<String, String> {
    let (world, broker) = World::new(scratch, Kind::Btrfs)?;
    refuses_and_recovers(world, broker)
}

/// A reflink backup shares blocks with the write-ahead log, so the log's next writes need new
/// space.
pub fn a_full_disk_with_a_copied_log_refuses_and_recovers(
    scratch: &Scratch,
) -> Result<String, String> {
    let (world, broker) = World::new(scratch, Kind::Xfs)?;
    let copy = ["-a", "--reflink=always"];
    let (log, backup) = (world.directory().join("wal"), world.mount.folder.join("backup"));
    run(std::process::Command::new("cp").args(copy).arg(log).arg(backup))?;
    refuses_and_recovers(world, broker)
}

fn refuses_and_recovers(mut world: World, broker: Broker) -> Result<String, String> {
    let reserve_bytes = eventually(|| world.reserve_bytes(), |bytes| *bytes > 0);
    let ballast = world.fill("ballast", LEFT_BYTES)?;
    let code = world.producers[0].produce_until_refused(broker.address, BATCHES_MAX)?;
    let words = || broker.last_words();
    if ErrorCode::from_code(code) != Some(ErrorCode::KafkaStorageError) {
        return Err(format!("a produce to a full disk got {code}: {}", words()));
    }
    let last = world.fill("last", 0)?;
    let mut checked = world.check(&broker, false).map_err(|why| format!("{why}: {}", words()))?;
    let again = world.producers[0].produce_until_refused(broker.address, 1)?;
    if again != code {
        return Err(format!("a produce to a full disk got {again}"));
    }
    for path in [&ballast, &last] {
        std::fs::remove_file(path).map_err(text)?;
    }
    world.producers[0].drain(broker.address).map_err(|why| format!("{why}: {}", words()))?;
    world.producers[0].produce(broker.address, BATCHES_BEFORE)?;
    checked += world.check(&broker, true)?;
    eventually(|| world.reserve_bytes(), |bytes| *bytes == reserve_bytes);
    broker.stop()?;
    let broker = world.start()?;
    checked += world.check(&broker, true)?;
    broker.stop()?;
    let acknowledged = world.producers[0].acknowledged_records();
    let refusals = world.producers[0].refusals.len();
    world.mount.unmount()?;
    Ok(format!(
        "{acknowledged} records acknowledged, {refusals} refusals with code {code}, {checked} \
         comparisons, {reserve_bytes} bytes in reserve"
    ))
}

pub fn a_start_on_a_full_disk_is_clear(scratch: &Scratch) -> Result<String, String> {
    let (mut world, broker) = World::new(scratch, Kind::Ext4)?;
    broker.kill()?;
    let ballast = world.fill("ballast", 0)?;
    let started = world.start();
    let what = match started {
        Ok(broker) => {
            let checked = world.check(&broker, true)?;
            broker.kill()?;
            format!("it serves, {checked} comparisons")
        }
        Err(why) if says_that_it_is_full(&why) => format!("it says: {why}"),
        Err(why) => return Err(format!("no clear reason: {why}")),
    };
    std::fs::remove_file(&ballast).map_err(text)?;
    let broker = world.start()?;
    let checked = world.check(&broker, true)?;
    world.producers[0].produce(broker.address, BATCHES_BEFORE)?;
    broker.stop()?;
    world.mount.unmount()?;
    Ok(format!("on a full disk {what}; {checked} comparisons with space"))
}

fn says_that_it_is_full(why: &str) -> bool {
    let why = why.to_lowercase();
    !why.contains("panicked")
        && ["full", "no space", "no room"].iter().any(|word| why.contains(word))
}
