//! Measures a disk the way the broker uses it: direct I/O through its driver, with the access
//! patterns of the write-ahead log and of segments.

use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::device::Cache;
use super::{Finding, Grade};
use crate::cli::json::Json;
use crate::cli::units;
use crate::config::DriverSetting;
use crate::io::{
    BLOCK_BYTES, Buffer, DiskDone, DiskError, DiskOp, FileHandle, FileName, MemoryRange, OpenMode,
};
use crate::metrics::Histogram;
use crate::prng::Prng;
use crate::runtime::{Closer, Completion, Driver, Drivers, for_ring, perform, run_closer};

/// Maximum size of the test file. The file takes at most a quarter of the free space.
const FILE_BYTES: u64 = 256 << 20;
/// Size of each sequential read or write.
const LARGE_BYTES: usize = 1 << 20;
/// Number of sequential reads or writes in flight.
const DEPTH: usize = 4;
/// Time limit for each phase of the measurement.
const PART: Duration = Duration::from_millis(800);
/// Minimum plausible latency of a write to flash. If a device with a volatile cache completes
/// durable writes faster than this, it is not flushing its cache.
const FLUSH_NANOS_MIN: u64 = 15_000;
/// Durable writes are graded slow if their p99 latency exceeds this limit.
const SYNC_NANOS_MAX: u64 = 10_000_000;

/// The results of a disk measurement.
#[derive(Clone, Debug)]
pub(super) struct DiskFigures {
    /// Latencies of durable one-block writes, issued one at a time.
    pub(super) sync: Histogram,
    /// Throughput of large sequential writes.
    pub(super) write_bytes_per_second: u64,
    /// Throughput of large sequential reads.
    read_bytes_per_second: u64,
    /// Latencies of one-block reads at random positions.
    random_read: Histogram,
}

/// Measures the disk that holds `place`, using a temporary file.
///
/// # Errors
///
/// Fails if the directory is not writable or a disk operation fails.
pub(super) fn measure(place: &Path) -> io::Result<DiskFigures> {
    let space = rustix::fs::statvfs(place)?;
    // Leave free space for a broker that may be running on the same disk.
    let file_bytes = FILE_BYTES.min(space.f_bavail * space.f_frsize / 4);
    let file_bytes = file_bytes / LARGE_BYTES as u64 * LARGE_BYTES as u64;
    if file_bytes == 0 {
        return Err(io::Error::other("there is no room to write to"));
    }
    let (closer, closing) = Closer::new();
    thread::spawn(move || run_closer(&closing));
    // Root may run this in the node's directory, so it must not follow a link that is put there.
    let name = place.join(format!("millstream-check-{}", std::process::id()));
    let created = std::fs::File::create_new(&name)?;
    let path = FileName::new(&format!("/proc/self/fd/{}", created.as_raw_fd()));
    let open = |mode| {
        let opened = perform(&DiskOp::Open { path: path.clone(), mode, create: false }, &closer);
        match opened.map_err(failed)? {
            DiskDone::Opened { file, .. } => Ok::<_, io::Error>(file),
            other => unreachable!("a file was opened, not {other:?}"),
        }
    };
    let file = open(OpenMode::Direct);
    let synced = open(OpenMode::DirectSync);
    // Unlink the file now, so that it disappears however the process ends.
    std::fs::remove_file(name)?;
    let (driver, _) = Drivers::new(DriverSetting::Auto, 1, 1).open()?;
    Probe { driver, file: file?, synced: synced?, file_bytes }.run()
}

fn failed(error: DiskError) -> io::Error {
    io::Error::other(error.to_string())
}

struct Probe {
    driver: Driver<Instant>,
    file: FileHandle,
    /// The same file, opened so that a write completes only when it is durable.
    synced: FileHandle,
    file_bytes: u64,
}

impl Probe {
    fn run(mut self) -> io::Result<DiskFigures> {
        let (file, synced, file_bytes) = (self.file.clone(), self.synced.clone(), self.file_bytes);
        let large = noise(LARGE_BYTES);
        let begun = Instant::now();
        let mut written = 0;
        self.repeat(DEPTH, |at| {
            let position = at * LARGE_BYTES as u64;
            if position == file_bytes {
                return None;
            }
            written = position + LARGE_BYTES as u64;
            Some(DiskOp::Write { file: file.clone(), position, bytes: large.clone() })
        })?;
        self.repeat(1, |at| (at == 0).then(|| DiskOp::Sync { file: file.clone() }))?;
        let write_bytes_per_second = per_second(written, begun.elapsed());
        let small = noise(BLOCK_BYTES);
        let sync = self.repeat(1, |at| {
            let position = at * BLOCK_BYTES as u64 % written;
            Some(DiskOp::Write { file: synced.clone(), position, bytes: small.clone() })
        })?;
        let begun = Instant::now();
        let mut read = 0;
        self.repeat(DEPTH, |at| {
            let position = at * LARGE_BYTES as u64;
            if position >= written {
                return None;
            }
            read = position + LARGE_BYTES as u64;
            Some(DiskOp::Read { file: file.clone(), position, len: LARGE_BYTES })
        })?;
        let read_bytes_per_second = per_second(read, begun.elapsed());
        let mut dice = Prng::new(1);
        let random_read = self.repeat(1, |_| {
            let position = dice.below(written / BLOCK_BYTES as u64) * BLOCK_BYTES as u64;
            Some(DiskOp::Read { file: file.clone(), position, len: BLOCK_BYTES })
        })?;
        Ok(DiskFigures { sync, write_bytes_per_second, read_bytes_per_second, random_read })
    }

    /// Issues the requests from `next`, with up to `depth` in flight, until `next` returns `None`
    /// or the phase times out. Returns their latencies.
    fn repeat(
        &mut self,
        depth: usize,
        mut next: impl FnMut(u64) -> Option<DiskOp>,
    ) -> io::Result<Histogram> {
        let (end, mut times, mut completions) =
            (Instant::now() + PART, Histogram::default(), Vec::new());
        let mut at = 0;
        loop {
            while self.driver.in_flight() < depth && (at == 0 || Instant::now() < end) {
                let Some(op) = next(at) else { break };
                let op = for_ring(op).expect("reads, writes and syncs");
                self.driver.start(Instant::now(), op);
                at += 1;
            }
            if self.driver.in_flight() == 0 {
                return Ok(times);
            }
            self.driver.turn(None, &mut completions)?;
            for completion in completions.drain(..) {
                let Completion::Disk(begun, result) = completion else { continue };
                result.map_err(failed)?;
                times.record(begun.elapsed().as_nanos() as u64);
            }
        }
    }
}

/// Returns random bytes, which a device cannot compress.
fn noise(len: usize) -> MemoryRange {
    let (mut buffer, mut dice) = (Buffer::contiguous(len), Prng::new(7));
    while buffer.remaining() > 0 {
        buffer.extend(&dice.next_u64().to_le_bytes());
    }
    buffer.range(0..len)
}

fn per_second(bytes: u64, time: Duration) -> u64 {
    (bytes as f64 / time.as_secs_f64()) as u64
}

impl DiskFigures {
    /// Grades the measurements, given the device's cache type.
    pub(super) fn findings(&self, cache: Cache) -> Vec<Finding> {
        let at = |histogram: &Histogram, part| histogram.quantile(part).unwrap_or(0);
        let times = |histogram: &Histogram| {
            let [half, most, nearly_all] =
                [0.5, 0.99, 0.999].map(|part| units::nanos(at(histogram, part)));
            format!("4 KiB in {half}, 99 % in {most}, 99.9 % in {nearly_all}")
        };
        let (half, most) = (at(&self.sync, 0.5), at(&self.sync, 0.99));
        let found = times(&self.sync);
        let durable = if cache == Cache::Unflushed {
            Finding::bad(
                "durable writes",
                format!("{found}: the kernel was told not to flush the cache of this device"),
                "write `write back` to queue/write_cache of the disk in /sys/block",
            )
        } else if cache == Cache::Volatile && half < FLUSH_NANOS_MIN {
            Finding::bad(
                "durable writes",
                format!("{found}: too fast for a device that flushes its cache, so it does not"),
                "on a virtual machine, ask for a disk whose host flushes (not cache=unsafe); else \
                 expect to lose acknowledged records when the power goes",
            )
        } else if most > SYNC_NANOS_MAX {
            let remedy = "use a disk with power-loss protection, or one that others use less";
            Finding::slow("durable writes", found, remedy)
        } else {
            Finding::good("durable writes", found)
        };
        let cache = match cache {
            Cache::Volatile => "volatile, and flushed for each commit",
            Cache::Unflushed => "volatile, and not flushed",
            Cache::None => "the device reports no volatile cache",
            Cache::Unknown => "unknown",
        };
        let rate = |bytes| format!("{}/s", units::bytes(bytes));
        let (write, read) = (self.write_bytes_per_second, self.read_bytes_per_second);
        let mut findings = vec![
            Finding::good("sequence", format!("writes {}, reads {}", rate(write), rate(read))),
            Finding::good("reads anywhere", times(&self.random_read)),
            durable,
        ];
        if findings.iter().all(|finding| finding.grade != Grade::Bad) {
            findings.push(Finding::good("write cache", cache));
        }
        findings
    }

    pub(super) fn to_json(&self) -> Json {
        let times = |histogram: &Histogram| {
            let at = |part| Json::Nanos(histogram.quantile(part).unwrap_or(0));
            Json::object([
                ("p50_seconds", at(0.5)),
                ("p99_seconds", at(0.99)),
                ("p999_seconds", at(0.999)),
            ])
        };
        Json::object([
            ("durable_write", times(&self.sync)),
            ("random_read", times(&self.random_read)),
            ("write_bytes_per_second", Json::Bytes(self.write_bytes_per_second)),
            ("read_bytes_per_second", Json::Bytes(self.read_bytes_per_second)),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(nanos: u64) -> DiskFigures {
        let mut sync = Histogram::default();
        (0..100).for_each(|_| sync.record(nanos));
        let random_read = sync.clone();
        let (write_bytes_per_second, read_bytes_per_second) = (1 << 30, 2 << 30);
        DiskFigures { sync, write_bytes_per_second, read_bytes_per_second, random_read }
    }

    #[test]
    fn a_device_that_does_not_flush_is_told_from_one_that_need_not() {
        for (nanos, cache, grade) in [
            (9_000, Cache::Volatile, Grade::Bad),
            (9_000, Cache::None, Grade::Good),
            (200_000, Cache::Unflushed, Grade::Bad),
            (200_000, Cache::Volatile, Grade::Good),
            (30_000_000, Cache::Unknown, Grade::Slow),
        ] {
            let worst = figures(nanos).findings(cache).iter().map(|it| it.grade).max();
            assert_eq!(worst, Some(grade), "{nanos} {cache:?}");
        }
    }
}
