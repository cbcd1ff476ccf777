//! Waits until the previous turn no longer disturbs the disk.
//!
//! After gigabytes of cached files are removed, a virtual disk may stall in bursts about two seconds
//! apart. The machine then hands the freed memory back to its host (free page reporting).

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::Result;

/// The disk must be quiet for longer than the pause between two bursts.
const QUIET_SECONDS_MAX: u64 = 3;
/// A durable write that takes this long counts as a stall.
const STALL: Duration = Duration::from_millis(40);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns once durable writes to `directory` have not stalled for a while. A turn of one second
/// is only a trial run, and does not wait.
pub(crate) fn await_quiet_disk(directory: &Path, turn_seconds: u64) -> Result<()> {
    let quiet = Duration::from_secs(turn_seconds.saturating_sub(1).min(QUIET_SECONDS_MAX));
    let path = directory.join("probe");
    let (file, start) = (File::create(&path)?, Instant::now());
    let mut quiet_since = start;
    while quiet_since.elapsed() < quiet {
        if start.elapsed() > PATIENCE {
            eprintln!("the disk still stalls after {PATIENCE:?}; measuring anyway");
            break;
        }
        let began = Instant::now();
        file.write_all_at(&[7; 4096], 0)?;
        file.sync_data()?;
        if began.elapsed() >= STALL {
            quiet_since = Instant::now();
        }
        thread::sleep(PROBE_INTERVAL);
    }
    Ok(fs::remove_file(path)?)
}
