//! File systems with missing features, and mounts that change while a broker runs.

use millstream_testing::broker::{Broker, text};
use millstream_testing::requests::ensure_topic;

use crate::Scratch;
use crate::consumer::Consumer;
use crate::mount::{Kind, Mount, separate};
use crate::producer::{Producer, Shape};

const TOPIC: &str = "files";
const PARTITIONS: i32 = 2;
const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 20_000 };
const BATCHES: usize = 200;
const IMAGE_BYTES: u64 = 64 << 20;

/// ramfs has neither O_DIRECT nor fallocate, and does not report its size.
pub fn a_file_system_without_direct_writes_serves(scratch: &Scratch) -> Result<String, String> {
    separate()?;
    let mount = Mount::in_memory("ramfs", &scratch.path("mount"))?;
    let (data, log) = (mount.folder.join("data"), scratch.path("broker.log"));
    let mut producer = [Producer::new(1, TOPIC, PARTITIONS, SHAPE, scratch.seed)];
    let (mut consumer, mut checked) = (Consumer::new(TOPIC, PARTITIONS), 0);
    for is_killed in [true, false, false] {
        let broker = Broker::start(&data, 1, &log)?;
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
