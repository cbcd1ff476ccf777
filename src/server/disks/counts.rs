//! Reads the kernel's count of a device's writes, which includes those of the file system.

use std::sync::{Mutex, Weak};
use std::{fs, thread};

use rustix::fs::{major, minor};

use crate::store::{DISK_WINDOW, DiskBudget};
use crate::types::Map;

/// Returns when the broker has ended, or at once if the file system is not on one block device.
pub(super) fn follow_counts(budgets: &Weak<Mutex<Map<u64, DiskBudget>>>, device: u64) {
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    if !fs::exists(&path).unwrap_or(false) {
        return;
    }
    loop {
        // A reading fails while the process is out of descriptors. The next one then covers both.
        let writes = fs::read_to_string(&path).ok().and_then(|stat| writes_of(&stat));
        let Some(shared) = budgets.upgrade() else { return };
        if let Some(writes) = writes {
            let mut budgets = shared.lock().expect("a panic ends the process");
            budgets.entry(device).and_modify(|budget| budget.count_device_writes(writes));
        }
        thread::sleep(DISK_WINDOW);
    }
}

/// The fields are those of the kernel's `Documentation/block/stat.rst`.
fn writes_of(stat: &str) -> Option<u64> {
    stat.split_whitespace().nth(4)?.parse().ok()
}
