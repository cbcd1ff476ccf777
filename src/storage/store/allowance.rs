//! Limits the compaction, scrubbing and moves of all shards on a disk that keeps producers waiting.
//! Performs no I/O.
//!
//! A shard's scheduler knows only its own commits, and a packed load leaves most shards without
//! any. The allowance halves while windows are strained, and grows again in calm ones.

use core::num::NonZeroU64;

use super::disk_work::DiskRates;

/// The allowance keeps these bytes for each commit, and this part of the appended bytes. A single
/// log that always commits grants as much.
const BYTES_PER_COMMIT: u64 = 64 << 10;
const APPENDED_SHARE: u64 = 4;
/// The least bytes a second for all shards, and for each.
pub(super) const DISK_FLOOR: u64 = 16 << 20;
pub(super) const SHARD_FLOOR: u64 = 1 << 20;
/// The nth calm window adds n times this part, which doubles the allowance within about 25 windows.
const GROWTH_SHARE: u64 = 400;
const CALM_WINDOWS_MAX: u64 = 100;
/// A strained window cuts nothing unless another one came fewer than this many windows before it.
const ALERT_WINDOWS: u64 = 5;

#[derive(Debug, Default)]
pub(super) struct MaintenanceAllowance {
    bytes_per_second: Option<u64>,
    calm_windows: u64,
    alert_windows: u64,
}

impl MaintenanceAllowance {
    /// Returns whether maintenance takes so much that the strain may end with less of it.
    pub(super) fn strained(&mut self, work: DiskRates) -> bool {
        let is_repeated = std::mem::replace(&mut self.alert_windows, ALERT_WINDOWS) > 0;
        let floor = work.commits * BYTES_PER_COMMIT + work.appended_bytes / APPENDED_SHARE;
        let floor = floor.max(DISK_FLOOR);
        let used = work.maintenance_bytes.min(self.bytes_per_second.unwrap_or(u64::MAX));
        if is_repeated {
            self.calm_windows = 0;
            self.bytes_per_second = match used > floor {
                true => Some(floor.max(used / 2)),
                false => self.bytes_per_second.map(|it| it.max(floor)),
            };
        }
        used / 2 >= floor
    }

    pub(super) fn calm(&mut self, windows: u64) {
        self.alert_windows = self.alert_windows.saturating_sub(windows);
        for _ in 0..windows.min(CALM_WINDOWS_MAX) {
            self.calm_windows += 1;
            let kept = self.bytes_per_second.filter(|_| self.calm_windows < CALM_WINDOWS_MAX);
            self.bytes_per_second =
                kept.map(|it| it.saturating_add(it / GROWTH_SHARE * self.calm_windows));
        }
    }

    /// The bytes a second for each of `shards` shards with maintenance.
    pub(super) fn share(&self, shards: u64) -> Option<NonZeroU64> {
        NonZeroU64::new((self.bytes_per_second? / shards.max(1)).max(SHARD_FLOOR))
    }
}
