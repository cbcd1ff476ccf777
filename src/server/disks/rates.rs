//! Finds each disk's rates: in the settings, in the file of an earlier measurement, or by measuring.
//! All of it happens beside the running broker, which assumes little meanwhile.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::DiskBudgets;
use super::counts::follow_counts;
use crate::config::StorageSettings;
use crate::observer::Observer;
use crate::self_test::measure_rates;
use crate::store::{DISK_RATES, DISK_WINDOW, DiskRates, UNKNOWN_DISK};

const TARGET: &str = "millstream::runtime::disks";
/// The longest wait for the cores.
const PATIENCE: Duration = Duration::from_secs(20);

/// The content of [`DISK_RATES`]. Any other content is measured again.
#[derive(Serialize, Deserialize)]
struct StoredRates {
    bytes_per_second: u64,
    operations_per_second: u64,
    /// The directory's inode and its file system's blocks. They change with a copy to another disk,
    /// and with a larger volume, which is often a faster one.
    place: (u64, u64),
}

/// Returns at once. Each disk gets a thread, so that a hung one delays no other. That thread then
/// follows the writes that the device takes.
pub(crate) fn find_rates(budgets: &DiskBudgets, observer: &Observer) {
    let (budgets, observer) = (budgets.clone(), observer.clone());
    spawn(move || {
        // The path of an offline directory may be an empty mount point on another disk.
        let cores = observer.read(PATIENCE, |core| {
            let store = core.shard.store();
            let online = store.directories().filter(|it| store.disk_pace(it.directory).is_some());
            let paths = Vec::from_iter(online.map(|it| PathBuf::from(&*it.directory.path)));
            (core.shard.settings().storage, paths)
        });
        let Some((settings, paths)) = cores.into_iter().flatten().next() else { return };
        let with_device = |path: PathBuf| Some((fs::metadata(&path).ok()?.dev(), path));
        let mut paths = Vec::from_iter(paths.into_iter().filter_map(with_device));
        paths.sort();
        paths.dedup_by_key(|(device, _)| *device);
        for (device, path) in paths {
            let budgets = budgets.clone();
            spawn(move || {
                learn(&budgets, device, &path, &settings);
                let shared = Arc::downgrade(&budgets.budgets);
                drop(budgets);
                follow_counts(&shared, device);
            });
        }
    });
}

fn spawn(work: impl FnOnce() + Send + 'static) {
    if let Err(error) = thread::Builder::new().name("disk-rates".to_owned()).spawn(work) {
        tracing::info!(target: TARGET, "the disks are not measured: cannot start a thread: {error}");
    }
}

fn learn(budgets: &DiskBudgets, device: u64, path: &Path, settings: &StorageSettings) {
    let given = (settings.disk_bytes_per_second, settings.disk_operations_per_second);
    let found = match given {
        (Some(_), Some(_)) => Ok((UNKNOWN_DISK, "set")),
        _ => stored_or_measured(path, || {
            await_filled_logs(|| budgets.with(device, |it| it.zero_bytes()));
            measure_rates(path, || budgets.with(device, |it| it.total()))
        }),
    };
    let found = found.or_else(|problem| match given {
        (None, None) => Err(problem),
        _ => Ok((UNKNOWN_DISK, "set, or else assumed")),
    });
    let name = path.display();
    match found {
        Ok((found, source)) => {
            let rates = DiskRates {
                bytes_per_second: given.0.unwrap_or(found.bytes_per_second),
                operations_per_second: given.1.unwrap_or(found.operations_per_second),
            };
            budgets.with(device, |it| it.know(rates));
            let (megabytes, operations) =
                (rates.bytes_per_second / 1_000_000, rates.operations_per_second);
            tracing::info!(
                target: TARGET,
                "the disk of {name} takes {megabytes} MB/s and {operations} writes a second, as {source}"
            );
        }
        Err(problem) => tracing::info!(
            target: TARGET,
            "the disk of {name} is not measured ({problem}), so the broker begins with low rates; \
             set disk.bytes.per.second and disk.operations.per.second if you know them"
        ),
    }
}

/// Each core fills its first log files at the start. Behind those large writes, a disk that is short
/// of bytes would seem to take few small ones.
fn await_filled_logs(zero_bytes: impl Fn() -> u64) {
    let (begun, mut before) = (Instant::now(), None);
    while before.replace(zero_bytes()) != before && begun.elapsed() < PATIENCE {
        thread::sleep(DISK_WINDOW);
    }
}

fn stored_or_measured(
    directory: &Path,
    measure: impl FnOnce() -> Result<DiskRates, String>,
) -> Result<(DiskRates, &'static str), String> {
    let inode = fs::metadata(directory).map_err(|it| it.to_string())?.ino();
    let blocks = rustix::fs::statvfs(directory).map_err(|it| it.to_string())?.f_blocks;
    let (path, place) = (directory.join(DISK_RATES), (inode, blocks));
    let stored =
        fs::read(&path).ok().and_then(|it| serde_json::from_slice::<StoredRates>(&it).ok());
    if let Some(StoredRates { bytes_per_second, operations_per_second, .. }) = stored
        .filter(|it| it.place == place && it.bytes_per_second.min(it.operations_per_second) > 0)
    {
        let rates = DiskRates { bytes_per_second, operations_per_second };
        return Ok((rates, "measured at an earlier start"));
    }
    let rates = measure()?;
    let DiskRates { bytes_per_second, operations_per_second } = rates;
    let stored = StoredRates { bytes_per_second, operations_per_second, place };
    match fs::write(path, serde_json::to_vec(&stored).expect("numbers")) {
        Ok(()) => Ok((rates, "measured now")),
        Err(_) => Ok((rates, "measured now; the result cannot be stored")),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn the_measurement_waits_until_a_window_has_brought_no_more_zeros() {
        let readings = RefCell::new([0, 4, 8, 8, 9].into_iter());
        await_filled_logs(|| readings.borrow_mut().next().unwrap());
        assert_eq!(readings.borrow_mut().next(), Some(9));
    }
}
