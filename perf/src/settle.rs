//! Waits until the previous turn no longer disturbs the disk.
//!
//! After gigabytes of cached files are removed, a virtual disk may stall in bursts about two seconds
//! apart. The machine then hands the freed memory back to its host (free page reporting).
//! A machine that reclaims idle cached pages does the same minutes after a build, during some turn.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Once;
use std::thread;
use std::time::{Duration, Instant};

use crate::Result;

/// The disk must be quiet for longer than the pause between two bursts.
const QUIET_SECONDS_MAX: u64 = 3;
/// A durable write that takes this long counts as a stall.
const STALL: Duration = Duration::from_millis(40);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(30);
/// Cached files of less than this size may stay.
const CACHED_KIB_MAX: u64 = 192 << 10;

/// The size of the cached files that no process has mapped, from the text of `/proc/meminfo`.
fn unmapped_cache_kib(meminfo: &str) -> Option<u64> {
    let kib = |name: &str| -> Option<u64> {
        let rest = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse().ok()
    };
    Some((kib("Active(file):")? + kib("Inactive(file):")?).saturating_sub(kib("Mapped:")?))
}

fn drop_large_page_cache() -> Result<()> {
    static WARNING: Once = Once::new();
    if unmapped_cache_kib(&fs::read_to_string("/proc/meminfo")?) > Some(CACHED_KIB_MAX)
        && let Err(error) = fs::write("/proc/sys/vm/drop_caches", "1")
    {
        WARNING.call_once(|| eprintln!("cannot drop the page cache: {error}; measuring anyway"));
    }
    Ok(())
}

/// Returns once durable writes to `directory` have not stalled for a while. A turn of one second
/// is only a trial run, and does not wait.
pub(crate) fn await_quiet_disk(directory: &Path, turn_seconds: u64) -> Result<()> {
    let quiet = Duration::from_secs(turn_seconds.saturating_sub(1).min(QUIET_SECONDS_MAX));
    if turn_seconds > QUIET_SECONDS_MAX {
        drop_large_page_cache()?;
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_files_do_not_count_as_a_cache_to_drop() {
        let meminfo = "Active(file):  700 kB\nInactive(file):  300 kB\nMapped:  40 kB\n";
        assert_eq!(unmapped_cache_kib(meminfo), Some(960));
        assert_eq!(unmapped_cache_kib("Mapped:  40 kB"), None);
    }
}
