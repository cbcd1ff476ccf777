//! Measures the disk of a directory with direct I/O, in a file without a name.

use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::timing::{STREAMS, latency, noise, per_second, saturate, steady_rate};
use super::{SelfTestLimits, Speed, TestedDirectory, TestedNode};
use crate::freeing;
use crate::io::BLOCK_BYTES;
use crate::store::DiskRates;

const PIECE_BYTES: u64 = 1 << 20;
/// All brokers together take a tenth of the free space above `KEPT_BYTES`.
const FREE_SHARE: u64 = 10;
const KEPT_BYTES: u64 = 256 << 20;
/// Each rate of a budget is measured for this time, or with this many writes on a fast disk.
const RATES_TIME: Duration = Duration::from_millis(800);
const RATES_PIECES_MAX: u64 = 256;
const RATES_BLOCKS_MAX: u64 = 8192;
/// The writes in flight. A volume on a network needs many small ones to reach its limit.
const RATES_LARGE_STREAMS: usize = 4;
const RATES_SMALL_STREAMS: usize = 32;

/// The bytes that this node may write below `path`. The other brokers may use the same file system.
pub(super) fn room(node: &TestedNode, path: &Path, wanted: u64) -> Result<u64, String> {
    room_of(node.image.brokers.len().max(1) as u64, path, wanted)
}

fn room_of(brokers: u64, path: &Path, wanted: u64) -> Result<u64, String> {
    let space = rustix::fs::statvfs(path).map_err(failed("read the free space"))?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    match free.saturating_sub(KEPT_BYTES) / FREE_SHARE / brokers {
        ..PIECE_BYTES => Err(format!("only {} MiB are free, so nothing was written", free >> 20)),
        share => Ok(share.min(wanted)),
    }
}

pub(super) fn measure(
    node: &TestedNode,
    directory: &TestedDirectory,
    limits: SelfTestLimits,
) -> Result<Speed, String> {
    let path = Path::new(&directory.path);
    if !node.directories().contains(directory) {
        return Err("the node has no such directory".to_owned());
    }
    // The path of an offline directory may be an empty mount point on another disk.
    if directory.holds_partitions && !node.online_directories.iter().any(|it| it == path) {
        return Err("the directory is offline".to_owned());
    }
    let pieces = room(node, path, limits.bytes)? / PIECE_BYTES;
    let file = unnamed_file(path).map_err(failed("create a file"))?;
    let speed = exercise(&file, pieces, limits.duration());
    freeing::close(file.into());
    speed
}

/// Measures the rates of a disk's budget, in about 1.6 s at most. `others` returns the bytes and the
/// operations that the broker has written to that disk so far, which count too.
pub(crate) fn measure_rates(
    directory: &Path,
    others: impl Fn() -> (u64, u64),
) -> Result<DiskRates, String> {
    let pieces = room_of(1, directory, RATES_PIECES_MAX * PIECE_BYTES)? / PIECE_BYTES;
    let file = unnamed_file(directory).map_err(failed("create a file"))?;
    let rates = rates_of(&file, pieces, others);
    freeing::close(file.into());
    rates
}

fn rates_of(
    file: &File,
    pieces: u64,
    others: impl Fn() -> (u64, u64),
) -> Result<DiskRates, String> {
    rustix::fs::fcntl_setfl(file, OFlags::DIRECT).map_err(failed("use direct I/O"))?;
    allocate(file, pieces)?;
    let mut buffer = noise(PIECE_BYTES as usize + BLOCK_BYTES);
    let piece = &*aligned(&mut buffer);
    let write =
        |bytes: &[u8], position| file.write_all_at(bytes, position).map_err(failed("write"));

    let (begun, before) = (Instant::now(), others().0);
    let (rate, count) = steady_rate(RATES_LARGE_STREAMS, RATES_TIME, RATES_PIECES_MAX, |number| {
        write(piece, number % pieces * PIECE_BYTES)?;
        // Otherwise a cache in the disk would collect them all, and the next commit would wait for that.
        file.sync_data().map_err(failed("sync"))
    })?;
    let bytes_per_second =
        (rate * PIECE_BYTES as f64) as u64 + per_second(others().0 - before, begun);

    // Adjacent blocks could be merged into one write. Few places leave little to flush.
    let places =
        count.min(pieces).min(RATES_LARGE_STREAMS as u64) * PIECE_BYTES / (2 * BLOCK_BYTES as u64);
    let (begun, before) = (Instant::now(), others().1);
    let (rate, _) = steady_rate(RATES_SMALL_STREAMS, RATES_TIME, RATES_BLOCKS_MAX, |number| {
        write(&piece[..BLOCK_BYTES], number % places * 2 * BLOCK_BYTES as u64)
    })?;
    let operations_per_second = rate as u64 + per_second(others().1 - before, begun);
    Ok(DiskRates { bytes_per_second, operations_per_second })
}

fn allocate(file: &File, pieces: u64) -> Result<(), String> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, pieces * PIECE_BYTES) {
        Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(failed("allocate a file")(error)),
    }
}

fn failed<E: Into<io::Error>>(action: &'static str) -> impl Fn(E) -> String {
    move |error| format!("cannot {action}: {}", error.into())
}

fn unnamed_file(directory: &Path) -> io::Result<File> {
    let (flags, mode) = (OFlags::RDWR | OFlags::CLOEXEC, Mode::from_raw_mode(0o600));
    match rustix::fs::open(directory, flags | OFlags::TMPFILE, mode) {
        Err(Errno::OPNOTSUPP) => {
            let path = directory.join(".self-test");
            let file = rustix::fs::open(&path, flags | OFlags::CREATE | OFlags::NOFOLLOW, mode)?;
            fs::remove_file(path).map(|()| file.into())
        }
        opened => Ok(opened?.into()),
    }
}

/// The part of a buffer that is aligned for direct I/O.
fn aligned(buffer: &mut [u8]) -> &mut [u8] {
    let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    &mut buffer[start..][..PIECE_BYTES as usize]
}

fn exercise(file: &File, pieces: u64, duration: Duration) -> Result<Speed, String> {
    let is_direct = rustix::fs::fcntl_setfl(file, OFlags::DIRECT).is_ok();
    allocate(file, pieces)?;
    let mut buffers = vec![noise(PIECE_BYTES as usize + BLOCK_BYTES); STREAMS];
    let write = |bytes: &[u8], position, flags| {
        let written = rustix::io::pwritev2(file, &[IoSlice::new(bytes)], position, flags);
        let is_whole = written.map_err(failed("write"))? == bytes.len();
        is_whole.then_some(()).ok_or_else(|| "a write was incomplete".to_owned())
    };

    // The page cache must not collect more bytes than the disk can take in time.
    let flags = if is_direct { ReadWriteFlags::empty() } else { ReadWriteFlags::DSYNC };
    let begun = Instant::now();
    let writes = saturate(&mut buffers, duration / 2, u64::MAX, |buffer, number| {
        write(aligned(buffer), number % pieces * PIECE_BYTES, flags)
    })?;
    file.sync_data().map_err(failed("sync"))?;
    let write_bytes_per_second = per_second(writes * PIECE_BYTES, begun);
    let written_bytes = writes.min(pieces) * PIECE_BYTES;

    let block = &aligned(&mut buffers[0])[..BLOCK_BYTES];
    let mut speed = latency(duration / 4, |number| {
        write(block, number * BLOCK_BYTES as u64 % written_bytes, ReadWriteFlags::DSYNC)
    })?;

    if is_direct {
        let begun = Instant::now();
        let reads = saturate(&mut buffers, duration / 4, u64::MAX, |buffer, number| {
            let position = number * PIECE_BYTES % written_bytes;
            file.read_exact_at(aligned(buffer), position).map_err(failed("read"))
        })?;
        speed.read_bytes_per_second = Some(per_second(reads * PIECE_BYTES, begun));
    }
    let device = Some(file.metadata().map_err(failed("identify the disk"))?.dev());
    Ok(Speed { write_bytes_per_second, device, ..speed })
}
