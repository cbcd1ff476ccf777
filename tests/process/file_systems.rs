//! File systems with missing features, moves between file systems, and mounts that change while a
//! broker runs.

use std::path::PathBuf;

use millstream::prng::Prng;
use millstream_testing::broker::{Broker, text};
use millstream_testing::command::millstream;
use millstream_testing::requests::ensure_topic;

use crate::Scratch;
use crate::consumer::Consumer;
use crate::lives::{End as _, PowerCut};
use crate::mount::{Kind, Mount, run, separate};
use crate::producer::{Producer, Shape};

const TOPIC: &str = "files";
const PARTITIONS: i32 = 2;
const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 20_000 };
const BATCHES: usize = 200;
const IMAGE_BYTES: u64 = 64 << 20;
/// Enough for XFS and Btrfs.
const LARGE_IMAGE_BYTES: u64 = 512 << 20;

/// ramfs has neither O_DIRECT nor fallocate, and does not report its size.
pub fn a_file_system_without_direct_writes_serves(scratch: &Scratch) -> Result<String, String> {
    separate()?;
    let mount = Mount::in_memory("ramfs", &scratch.path("mount"))?;
    let (data, log) = (mount.folder.join("data"), scratch.path("broker.log"));
    let mut producer = [Producer::new(1, TOPIC, PARTITIONS, SHAPE, scratch.seed)];
    let (mut consumer, mut checked) = (Consumer::new(TOPIC, PARTITIONS), 0);
    for (run, is_killed) in (0..).zip([true, true, false, false]) {
        let mut broker = Broker::spawn_as(&data, 1, &log, |it| crate::drivers::vary(it, run))?;
        broker.wait_until_serving()?;
        ensure_topic(broker.address, TOPIC, PARTITIONS, &[("segment.bytes", "1048576")])?;
        producer[0].produce(broker.address, BATCHES)?;
        consumer.read_all(broker.address).map_err(text)?;
        checked += consumer.verify(&producer, true)?;
        if is_killed { broker.kill()? } else { broker.stop()? }
    }
    let written = std::fs::read_to_string(&log).map_err(text)?;
    for lack in ["no O_DIRECT", "no fallocate"] {
        if !written.contains(lack) {
            return Err(format!("the log does not say that there is {lack}"));
        }
    }
    mount.unmount()?;
    Ok(format!(
        "{} records acknowledged, {checked} comparisons",
        producer[0].acknowledged_records()
    ))
}

/// A move uses direct I/O, whose rules for the end of a file depend on the file system. The power is
/// cut right after the last move.
pub fn partitions_move_between_file_systems(scratch: &Scratch) -> Result<String, String> {
    let mut first = PowerCut::new(&scratch.folder, Kind::Ext4)?;
    let mut mounts = vec![Mount::in_memory("tmpfs", &scratch.path("tmpfs"))?];
    for kind in [Kind::Xfs, Kind::Btrfs] {
        let image = scratch.path(&format!("{kind:?}.image"));
        let file = std::fs::File::create_new(&image).map_err(text)?;
        file.set_len(LARGE_IMAGE_BYTES).map_err(text)?;
        Mount::make(&image, kind)?;
        mounts.push(Mount::new(&image, &scratch.path(&format!("{kind:?}")), kind)?);
    }
    let others = mounts.iter().map(|mount| mount.folder.join("data"));
    let directories = [first.directory()].into_iter().chain(others);
    let directories: Vec<String> = directories.map(|path| text(path.display())).collect();
    let (all, log) = (PathBuf::from(directories.join(",")), scratch.path("broker.log"));
    let broker = Broker::start(&all, 1, &log)?;
    ensure_topic(broker.address, TOPIC, PARTITIONS, &[("segment.bytes", "1048576")])?;
    let mut producer = [Producer::new(1, TOPIC, PARTITIONS, SHAPE, scratch.seed)];
    for directory in directories.iter().rev() {
        producer[0].produce(broker.address, BATCHES / 4)?;
        let address = text(broker.address);
        run(&mut millstream(&["log-dirs", "move", TOPIC, directory, "--bootstrap", &address]))?;
    }
    first.end(broker, &mut Prng::new(scratch.seed))?;
    let broker = Broker::start(&all, 1, &log)?;
    let mut consumer = Consumer::new(TOPIC, PARTITIONS);
    consumer.read_all(broker.address).map_err(text)?;
    let checked = consumer.verify(&producer, true)?;
    broker.stop()?;
    if !(0..PARTITIONS).all(|it| first.directory().join(format!("{TOPIC}-{it}")).is_dir()) {
        return Err("the partitions are not in the directory of their last move".to_owned());
    }
    mounts.into_iter().try_for_each(Mount::unmount)?;
    first.unmount()?;
    Ok(format!("{checked} records compared after {} moves", directories.len()))
}

/// Records acknowledged after the mount would be hidden under the mount point, where no startup
/// finds them.
pub fn a_disk_that_is_mounted_later_is_noticed(scratch: &Scratch) -> Result<String, String> {
    separate()?;
    let (image, folder) = (scratch.path("image"), scratch.path("mount"));
    let file = std::fs::File::create_new(&image).map_err(text)?;
    file.set_len(IMAGE_BYTES).map_err(text)?;
    Mount::make(&image, Kind::Ext4)?;
    let mut broker = Broker::start(&folder, 1, &scratch.path("broker.log"))?;
    ensure_topic(broker.address, TOPIC, PARTITIONS, &[])?;
    let mount = Mount::new(&image, &folder, Kind::Ext4)?;
    let (code, words) = (broker.wait()?, broker.last_words());
    if code == Some(0) || !words.contains("another directory") {
        return Err(format!("the broker ended with {code:?}: {words}"));
    }
    mount.unmount()?;
    Broker::start(&folder, 1, &scratch.path("broker.log"))?.stop()?;
    Ok(format!("the broker ended with {code:?} and said why"))
}
