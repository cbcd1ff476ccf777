//! Durable writers with several writes in flight. The best pattern depends on the device, so the
//! warm-up tries several and the fastest is measured.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::{Duration, Instant};

use millstream::prng::Prng;

use super::Trial;
use super::disk::{DEVICE_BLOCK_BYTES, DSYNC, FILE_BYTES, open_durable};
use crate::Result;
use crate::figures::{DEVICE_WRITES, Figures};

const MIB: usize = 1 << 20;
/// The producers, and the bytes of one transaction, in `workloads/transactions.toml`.
const PRODUCERS: usize = 10;
const TRANSACTION_BYTES: usize = 100 << 10;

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
    let mut fastest = (0.0, patterns[0]);
    for pattern in patterns {
        let rate = pattern.measure(&file, trial.warm_up / patterns.len() as u32)?;
        if rate > fastest.0 {
            fastest = (rate, *pattern);
        }
    }
    Ok(fastest.1.measure(&file, trial.time)?)
}

impl WritePattern {
    /// Returns the record bytes per second.
    fn measure(self, file: &File, time: Duration) -> io::Result<f64> {
        // Random data, like the generator's records, in case the device compresses.
        let mut prng = Prng::new(1);
        let words = (self.record_bytes + DEVICE_BLOCK_BYTES) / size_of::<u64>();
        let memory: Vec<u8> = (0..words).flat_map(|_| prng.next_u64().to_le_bytes()).collect();
        let aligned = &memory[memory.as_ptr().align_offset(DEVICE_BLOCK_BYTES)..];
        let start = Instant::now();
        let bytes = thread::scope(|scope| {
            let spawn = |at| scope.spawn(move || self.repeat(file, aligned, at, start + time));
            let threads: Vec<_> = (0..self.threads).map(spawn).collect();
            let written = threads.into_iter().map(|it| it.join().expect("a writer does not panic"));
            written.sum::<io::Result<usize>>()
        })?;
        Ok(bytes as f64 / start.elapsed().as_secs_f64())
    }

    /// Overwrites one thread's part of the file cyclically. Returns the record bytes written.
    fn repeat(self, file: &File, memory: &[u8], thread: usize, end: Instant) -> io::Result<usize> {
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
