//! Measures sequential writes to a file.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rustix::fs::{Advice, OFlags, fadvise};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::{Trial, Used};
use crate::Result;
use crate::figures::{Figures, of_histogram};

/// Size of the zero-filled file that is overwritten cyclically, like a write-ahead log.
pub(super) const FILE_BYTES: usize = 256 << 20;
pub(super) const DEVICE_BLOCK_BYTES: usize = 4096;
const RECORD_BYTES: usize = 1 << 10;
/// Size at which the buffered writer starts a new file, as a log rolls its segment.
const SEGMENT_BYTES: usize = 1 << 30;

/// `OFlags::DSYNC` of rustix 1.1 is `O_SYNC`, which waits for the file system's journal too.
pub(super) const DSYNC: OFlags = OFlags::from_bits_retain(0o10_000);

/// A writer that bypasses the page cache. Each write is durable when it returns.
struct Durable {
    file: File,
    memory: Vec<u8>,
    /// Offset of the first block-aligned byte in `memory`; direct I/O needs alignment.
    from: usize,
    position: usize,
}

/// Creates a file of [`FILE_BYTES`] zeros, and opens it for direct writes with this `sync` flag.
pub(super) fn open_durable(directory: &Path, sync: OFlags) -> Result<File> {
    let path = directory.join("durable");
    let zeros = vec![0; 1 << 20];
    let file = File::create(&path)?;
    for at in (0..FILE_BYTES).step_by(zeros.len()) {
        file.write_all_at(&zeros, at as u64)?;
    }
    file.sync_all()?;
    // A direct write would first have to evict the cached pages that it covers.
    fadvise(&file, 0, None, Advice::DontNeed)?;
    let flags = (OFlags::DIRECT | sync).bits() as i32;
    Ok(File::options().write(true).custom_flags(flags).open(path)?)
}

impl Durable {
    fn new(directory: &Path, bytes_max: usize, sync: OFlags) -> Result<Self> {
        let file = open_durable(directory, sync)?;
        let memory = vec![7; bytes_max + DEVICE_BLOCK_BYTES];
        let from = memory.as_ptr().align_offset(DEVICE_BLOCK_BYTES);
        Ok(Self { file, memory, from, position: 0 })
    }

    fn write(&mut self, bytes: usize) -> Result<()> {
        if self.position + bytes > FILE_BYTES {
            self.position = 0;
        }
        self.file.write_all_at(&self.memory[self.from..][..bytes], self.position as u64)?;
        self.position += bytes;
        Ok(())
    }
}

pub(super) fn histogram() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1_000, 120_000_000_000, 3)?)
}

/// Writes blocks of `block` bytes durably, as fast as the device accepts them.
pub(super) fn write_durably(directory: &Path, time: Duration, block: usize) -> Result<Figures> {
    let mut target = Durable::new(directory, block, DSYNC)?;
    let (start, used, mut took, mut bytes) = (Instant::now(), Used::now()?, histogram()?, 0);
    while start.elapsed() < time {
        let asked = Instant::now();
        target.write(block)?;
        took.saturating_record(asked.elapsed().as_nanos() as u64);
        bytes += block as u64;
    }
    finish(start, used, bytes, &took)
}

/// Writes `rate` records per second, combining all due records in one write. Latency is measured
/// from the time each record was due.
pub(super) fn write_at_rate(trial: &Trial<'_>, rate: u64, sync: OFlags) -> Result<Figures> {
    let mut target = Durable::new(trial.directory, FILE_BYTES / 4, sync)?;
    keep_rate(&mut target, trial.warm_up, rate)?;
    keep_rate(&mut target, trial.time, rate)
}

/// Like [`write_at_rate`], while a thread on another core wakes up as often, as a client would.
pub(super) fn write_beside_client(trial: &Trial<'_>, rate: u64) -> Result<Figures> {
    let allowed = sched_getaffinity(None)?;
    let mut cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
    let (own, other) = cores.next().zip(cores.next()).ok_or("this limit needs two cores")?;
    let pin = |core| {
        let mut only = CpuSet::new();
        only.set(core);
        sched_setaffinity(None, &only)
    };
    let (end, ended) = channel::<()>();
    let interval = Duration::from_nanos(1_000_000_000 / rate);
    let client = thread::spawn(move || {
        pin(other).map(|()| while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {})
    });
    pin(own)?;
    let figures = write_at_rate(trial, rate, DSYNC);
    drop(end);
    // Later turns inherit this thread's cores.
    sched_setaffinity(None, &allowed)?;
    client.join().expect("the client does not panic")?;
    figures
}

fn keep_rate(target: &mut Durable, time: Duration, rate: u64) -> Result<Figures> {
    let (start, used, mut took) = (Instant::now(), Used::now()?, histogram()?);
    let due = |count: u64| start + Duration::from_nanos(count * 1_000_000_000 / rate);
    let mut written = 0;
    while start.elapsed() < time {
        thread::sleep(due(written).saturating_duration_since(Instant::now()));
        let until = (start.elapsed().as_nanos() * u128::from(rate) / 1_000_000_000) as u64 + 1;
        let bytes = (until - written) as usize * RECORD_BYTES;
        target.write(bytes.next_multiple_of(DEVICE_BLOCK_BYTES).min(FILE_BYTES / 4))?;
        for count in written..until {
            took.saturating_record(due(count).elapsed().as_nanos() as u64);
        }
        written = until;
    }
    finish(start, used, written * RECORD_BYTES as u64, &took)
}

/// Writes to the page cache without syncing.
pub(super) fn write_to_cache(directory: &Path, time: Duration, block: usize) -> Result<Figures> {
    let path = directory.join("cached");
    let (memory, mut file, mut position) = (vec![7; block], File::create(&path)?, 0);
    let (start, used, mut took, mut bytes) = (Instant::now(), Used::now()?, histogram()?, 0);
    while start.elapsed() < time {
        let asked = Instant::now();
        if position >= SEGMENT_BYTES {
            std::fs::remove_file(&path)?;
            (file, position) = (File::create(&path)?, 0);
        }
        file.write_all_at(&memory, position as u64)?;
        took.saturating_record(asked.elapsed().as_nanos() as u64);
        position += block;
        bytes += block as u64;
    }
    finish(start, used, bytes, &took)
}

fn finish(start: Instant, used: Used, bytes: u64, took: &Histogram<u64>) -> Result<Figures> {
    let mut figures = used.figures(bytes)?;
    let seconds = start.elapsed().as_secs_f64();
    figures.insert("produced MB/s".to_owned(), bytes as f64 / 1e6 / seconds);
    figures.extend(of_histogram("ack", took));
    Ok(figures)
}
