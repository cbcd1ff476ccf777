//! Checks the open flags of a running broker's write-ahead log, as procfs reports them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millstream_testing::broker::{Broker, text};
use millstream_testing::command::while_frozen;
use millstream_testing::requests::ensure_topic;
use millstream_testing::waiting::eventually;

use crate::Scratch;
use crate::producer::{Producer, Shape};

const TOPIC: &str = "descriptors";
const CORES: u16 = 2;
/// Readings in which every file has O_DSYNC.
const READINGS: usize = 20;
const BATCHES_BETWEEN: u64 = 50;

/// The flags of every open file of the write-ahead logs.
fn wal_flags(pid: u32, directory: &Path) -> Result<Vec<u32>, String> {
    let wal = std::fs::canonicalize(directory.join("wal")).map_err(text)?;
    let mut all = Vec::new();
    for entry in std::fs::read_dir(format!("/proc/{pid}/fd")).map_err(text)? {
        let entry = entry.map_err(text)?;
        let target = std::fs::read_link(entry.path()).map_err(text)?;
        if !target.starts_with(&wal) || target.extension().is_none_or(|end| end != "wal") {
            continue;
        }
        let info = format!("/proc/{pid}/fdinfo/{}", entry.file_name().to_string_lossy());
        let info = std::fs::read_to_string(info).map_err(text)?;
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = flags.ok_or("fdinfo without flags")?;
        all.push(u32::from_str_radix(flags.trim(), 8).map_err(text)?);
    }
    Ok(all)
}

/// Every descriptor has O_DIRECT. All have O_DSYNC too, except for files that are being zeroed.
/// None has O_SYNC, which would make each commit wait for the file system's journal.
pub fn the_log_is_written_past_the_cache(scratch: &Scratch) -> Result<String, String> {
    let directory = scratch.path("data");
    let broker = Broker::start(&directory, CORES, &scratch.path("broker.log"))?;
    ensure_topic(broker.address, TOPIC, 4, &[])?;
    let shape = Shape { records_max: 5, filler_bytes_max: 1500 };
    let mut producer = Producer::new(1, TOPIC, 4, shape, scratch.seed);
    let (address, stop) = (broker.address, Arc::new(AtomicBool::new(false)));
    let (progress, stopped) = (Arc::clone(&producer.progress), Arc::clone(&stop));
    let producing = std::thread::spawn(move || producer.run(address, &stopped).map(|()| producer));
    let batches = || progress.load(Ordering::Relaxed);
    // A running broker would open and close files while its descriptors are read one by one.
    let look = || while_frozen(broker.pid(), || wal_flags(broker.pid(), &directory)).unwrap();
    let mut descriptors = 0;
    for _ in 0..READINGS {
        let before = batches();
        descriptors =
            eventually(look, |flags| being_zeroed(flags) == 0 && flags.len() >= CORES.into()).len();
        eventually(batches, |now| *now >= before + BATCHES_BETWEEN || producing.is_finished());
    }
    stop.store(true, Ordering::Relaxed);
    let acknowledged = producing.join().map_err(|_| "a producer panicked")??.acknowledged_records();
    broker.stop()?;
    Ok(format!(
        "{descriptors} descriptors, all O_DIRECT|O_DSYNC, {acknowledged} records acknowledged"
    ))
}

/// Checks the flags, and returns the number of files without O_DSYNC.
fn being_zeroed(all: &[u32]) -> usize {
    let synchronous = libc::O_DSYNC as u32;
    let with_metadata = libc::O_SYNC as u32 & !synchronous;
    for flags in all {
        assert!(flags & libc::O_DIRECT as u32 != 0, "a WAL file has no O_DIRECT: {flags:o}");
        assert!(flags & with_metadata == 0, "a WAL file has O_SYNC, not O_DSYNC: {flags:o}");
    }
    // A zeroed file stays open until the closing thread runs, so a core may have several.
    all.iter().filter(|flags| *flags & synchronous == 0).count()
}
