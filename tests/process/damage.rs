//! Files that are damaged after they were written: the broker never serves older state instead, and
//! reports the damage to the operator.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Instant;

use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::broker::{Broker, text};
use millstream_testing::client::{Broken, Client};
use millstream_testing::requests::ensure_topic;
use millstream_testing::waiting::{PATIENCE, eventually};

use crate::Scratch;
use crate::consumer::Consumer;
use crate::producer::{Producer, Shape};

const TOPIC: &str = "damage";
const SHAPE: Shape = Shape { records_max: 10, filler_bytes_max: 20_000 };
const BATCHES: usize = 60;

fn newest_snapshot(data: &Path) -> Result<PathBuf, String> {
    let entries = std::fs::read_dir(data.join("metadata")).map_err(text)?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let snapshots = paths.filter(|path| path.extension().is_some_and(|it| it == "snapshot"));
    snapshots.max().ok_or_else(|| "there is no snapshot".to_owned())
}

fn names(data: &Path) -> Result<Vec<std::ffi::OsString>, String> {
    let entries = std::fs::read_dir(data).map_err(text)?;
    let mut names: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.file_name())).collect();
    names.sort();
    Ok(names)
}

/// A topic that only the newest snapshot knows must neither vanish nor have its directory renamed.
pub fn a_damaged_snapshot_ends_the_start(scratch: &Scratch) -> Result<String, String> {
    let (data, log) = (scratch.path("data"), scratch.path("broker.log"));
    let broker = Broker::start(&data, 2, &log)?;
    ensure_topic(broker.address, TOPIC, 2, &[])?;
    let mut producer = Producer::new(1, TOPIC, 2, SHAPE, scratch.seed);
    producer.produce(broker.address, BATCHES)?;
    broker.stop()?;
    // The next startup removes the write-ahead log that recorded the topic's creation.
    Broker::start(&data, 2, &log)?.stop()?;
    let (snapshot, before) = (newest_snapshot(&data)?, names(&data)?);
    let whole = std::fs::read(&snapshot).map_err(text)?;
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    std::fs::write(&snapshot, damaged).map_err(text)?;
    for _ in 0..2 {
        let mut broker = Broker::spawn(&data, 2, &log)?;
        let (code, words) = (broker.wait()?, broker.last_words());
        if code == Some(0) || !words.contains(&*snapshot.display().to_string()) {
            return Err(format!("a start on a damaged snapshot ended with {code:?}: {words}"));
        }
    }
    let mut after = names(&data)?;
    after.retain(|name| before.contains(name));
    let gone = before.iter().filter(|name| !after.contains(name) && *name != "clean-shutdown");
    if let Some(name) = gone.into_iter().next() {
        return Err(format!("{} is gone", name.display()));
    }
    std::fs::write(&snapshot, whole).map_err(text)?;
    let broker = Broker::start(&data, 2, &log)?;
    let mut consumer = Consumer::new(TOPIC, 2);
    consumer.read_all(broker.address).map_err(text)?;
    let checked = consumer.verify(&[producer], true)?;
    broker.stop()?;
    Ok(format!("2 starts refused, {checked} comparisons with the file restored"))
}

/// The error code of a fetch from the first partition.
fn fetch(broker: &Broker) -> Result<i16, Broken> {
    let list = [FetchPartition { partition_max_bytes: 8 << 20, ..Default::default() }];
    let topics = [FetchTopic { topic: TOPIC, partitions: Array::new(&list), ..Default::default() }];
    let request = FetchRequest {
        max_bytes: 8 << 20,
        session_epoch: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    let mut client = Client::open(broker.address)?;
    let mut data = client.call(12, &request)?.responses.iter().flat_map(|topic| topic.partitions);
    Ok(data.next().map_or(-1, |data| data.error_code))
}

/// A sealed segment is truncated, as by a file system that lost part of it.
pub fn a_segment_that_cannot_be_read_is_told_of(scratch: &Scratch) -> Result<String, String> {
    let (data, log) = (scratch.path("data"), scratch.path("broker.log"));
    let broker = Broker::start(&data, 1, &log)?;
    ensure_topic(broker.address, TOPIC, 1, &[("segment.bytes", "1048576")])?;
    Producer::new(1, TOPIC, 1, SHAPE, scratch.seed).produce(broker.address, BATCHES)?;
    broker.stop()?;
    let broker = Broker::start(&data, 1, &log)?;
    let segment = data.join(format!("{TOPIC}-0/00000000000000000000.log"));
    let file = File::options().write(true).open(&segment).map_err(text)?;
    file.set_len(64 << 10).map_err(text)?;
    let (until, mut ended) = (Instant::now() + PATIENCE, 0);
    let code = loop {
        match fetch(&broker) {
            Ok(0) => return Err("a consumer is shown what is not there".to_owned()),
            Ok(code) => break code,
            Err(Broken::Connection(_)) if Instant::now() < until => ended += 1,
            Err(error) => return Err(format!("{error}: {}", broker.last_words())),
        }
    };
    let expected = Some(ErrorCode::KafkaStorageError);
    let words = eventually(|| broker.last_words(), |it| it.contains("00000000000000000000.log"));
    if ErrorCode::from_code(code) != expected {
        return Err(format!("a consumer gets {code}, and the log says: {words}"));
    }
    let metrics = broker.metrics()?;
    let counted = metrics.lines().find(|line| line.starts_with("millstream_read_failures_total "));
    if counted.is_none_or(|line| line.ends_with(" 0")) {
        return Err(format!("counted is {counted:?}"));
    }
    broker.stop()?;
    Ok(format!("{ended} connections ended, then error {code}; {}", counted.unwrap_or_default()))
}
