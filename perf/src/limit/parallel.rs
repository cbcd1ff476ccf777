//! Durable writers with several writes in flight. The best pattern depends on the device, so the
//! warm-up tries several and the fastest is measured.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use millstream::io::{Buffer, CONTIGUOUS_BYTES};
use millstream::prng::Prng;
use rustix::fs::{FallocateFlags, OFlags, fallocate};

use super::Trial;
use super::disk::{DEVICE_BLOCK_BYTES, DSYNC, FILE_BYTES, open_durable};
use crate::Result;
use crate::figures::{DEVICE_WRITES, Figures};

const MIB: usize = 1 << 20;
/// The producers, and the bytes of one transaction, in `workloads/transactions.toml`.
const PRODUCERS: usize = 10;
const TRANSACTION_BYTES: usize = 100 << 10;

/// The appending writer reserves space in steps of this size, as a segment does.
const RESERVATION_BYTES: usize = 64 << 20;

/// Threads that each repeat the same durable writes.
#[derive(Clone, Copy)]
struct WritePattern {
    threads: usize,
    record_bytes: usize,
    /// Size of a second write that follows each write of records; 0 for none.
    commit_bytes: usize,
}

/// Measures the device's highest durable write throughput.
pub(super) fn write(trial: &Trial<'_>) -> Result<Figures> {
    let patterns = [(4, MIB), (8, MIB), (2, 4 * MIB), (4, 4 * MIB)];
    let patterns = patterns.map(|(threads, record_bytes)| WritePattern {
        threads,
        record_bytes,
        commit_bytes: 0,
    });
    let mb_per_second = measure_fastest(trial, &patterns)? / 1e6;
    Ok(["produced MB/s", DEVICE_WRITES].map(|name| (name.to_owned(), mb_per_second)).into())
}

/// Measures durable appends to new files. A log cannot overwrite, and some devices take new blocks
/// more slowly than used ones.
pub(super) fn append(trial: &Trial<'_>, files: usize, record_bytes: usize) -> Result<Figures> {
    let pattern = WritePattern { threads: files, record_bytes, commit_bytes: 0 };
    let append = |name: &str, time| {
        pattern.measure(time, |memory, thread, end| {
            pattern.append(&trial.directory.join(format!("{name}-{thread}")), memory, end)
        })
    };
    // A broker keeps the records of its warm-up too.
    append("warm-up", trial.warm_up)?;
    let mb_per_second = append("measured", trial.time)? / 1e6;
    Ok(["produced MB/s", DEVICE_WRITES].map(|name| (name.to_owned(), mb_per_second)).into())
}

/// A transaction waits for its records and then for its commit. The producers of one thread share
/// both writes, as in a group commit.
pub(super) fn commit_transactions(trial: &Trial<'_>) -> Result<Figures> {
    let patterns = [1, 2, 5, 10].map(|threads| WritePattern {
        threads,
        record_bytes: PRODUCERS / threads * TRANSACTION_BYTES,
        commit_bytes: DEVICE_BLOCK_BYTES,
    });
    let bytes_per_second = measure_fastest(trial, &patterns)?;
    Ok(Figures::from([
        ("produced MB/s".to_owned(), bytes_per_second / 1e6),
        ("transactions a second".to_owned(), bytes_per_second / TRANSACTION_BYTES as f64),
    ]))
}

/// Returns the record bytes per second of the fastest pattern.
fn measure_fastest(trial: &Trial<'_>, patterns: &[WritePattern; 4]) -> Result<f64> {
    let file = open_durable(trial.directory, DSYNC)?;
    let overwrite = |pattern: WritePattern, time| {
        pattern.measure(time, |memory, thread, end| pattern.overwrite(&file, memory, thread, end))
    };
    let mut fastest = (0.0, patterns[0]);
    for pattern in patterns {
        let rate = overwrite(*pattern, trial.warm_up / patterns.len() as u32)?;
        if rate > fastest.0 {
            fastest = (rate, *pattern);
        }
    }
    Ok(overwrite(fastest.1, trial.time)?)
}

impl WritePattern {
    /// Runs `write` on each thread, with the bytes to write, the thread's number and the end of the
    /// run. Returns the record bytes per second.
    fn measure(
        self,
        time: Duration,
        write: impl Fn(&[u8], usize, Instant) -> io::Result<usize> + Sync,
    ) -> io::Result<f64> {
        // Random data, like the generator's records, in case the device compresses.
        let mut prng = Prng::new(1);
        let mut memory = Buffer::contiguous(self.record_bytes.max(CONTIGUOUS_BYTES));
        while memory.remaining() > 0 {
            memory.extend(&prng.next_u64().to_le_bytes());
        }
        let aligned = memory.filled();
        let start = Instant::now();
        let bytes = thread::scope(|scope| {
            let write = &write;
            let spawn = |at| scope.spawn(move || write(aligned, at, start + time));
            let threads: Vec<_> = (0..self.threads).map(spawn).collect();
            let written = threads.into_iter().map(|it| it.join().expect("a writer does not panic"));
            written.sum::<io::Result<usize>>()
        })?;
        Ok(bytes as f64 / start.elapsed().as_secs_f64())
    }

    /// Appends to a new file. Returns the bytes written.
    fn append(self, path: &Path, memory: &[u8], end: Instant) -> io::Result<usize> {
        let flags = (OFlags::DIRECT | DSYNC).bits() as i32;
        let file = File::options().write(true).create_new(true).custom_flags(flags).open(path)?;
        let mut position = 0;
        while Instant::now() < end {
            if position % RESERVATION_BYTES == 0 {
                fallocate(
                    &file,
                    FallocateFlags::empty(),
                    position as u64,
                    RESERVATION_BYTES as u64,
                )?;
            }
            file.write_all_at(&memory[..self.record_bytes], position as u64)?;
            position += self.record_bytes;
        }
        Ok(position)
    }

    /// Overwrites one thread's part of the file cyclically. Returns the record bytes written.
    fn overwrite(
        self,
        file: &File,
        memory: &[u8],
        thread: usize,
        end: Instant,
    ) -> io::Result<usize> {
        let step = self.record_bytes + self.commit_bytes;
        let steps = FILE_BYTES / self.threads / step;
        let mut count = 0;
        while Instant::now() < end {
            let at = (thread * steps + count % steps) * step;
            file.write_all_at(&memory[..self.record_bytes], at as u64)?;
            if self.commit_bytes > 0 {
                file.write_all_at(&memory[..self.commit_bytes], (at + self.record_bytes) as u64)?;
            }
            count += 1;
        }
        Ok(count * self.record_bytes)
    }
}
