//! Disks in memory whose speed is set, so that the disk is the limit and not the processor.

#[allow(unreachable_pub, reason = "the tests export this module")]
#[path = "../../tests/support/device.rs"]
mod device;

use std::io;
use std::path::Path;

use serde::Deserialize;

pub(crate) use self::device::{DeviceWrites, LimitedDevice, check_available};
use crate::Result;
use crate::figures::{DEVICE_BYTES, DEVICE_OPERATIONS, DEVICE_WRITES, Figures};
use crate::file_system::{JournaledFileSystem, LoopMount};

/// With so few dirty pages, seconds show what minutes would on a server.
const DIRTY_BYTES_MAX: u64 = 128 << 20;

/// The `disk` of a workload. A limit that is left out does not apply.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiskModel {
    file_system: JournaledFileSystem,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) writes_per_second: Option<u64>,
    /// If set, the limits apply before the broker starts and measures its disk.
    #[serde(default)]
    pub(crate) from_start: bool,
    /// If set, the disk has this size, and takes all its memory at once.
    size_bytes: Option<u64>,
}

pub(crate) struct MemoryDisk {
    pub(crate) model: DiskModel,
    /// Declared before the mount, so that it is restored first.
    pub(crate) device: LimitedDevice,
    _mount: LoopMount,
}

impl MemoryDisk {
    /// Mounts a new disk, with its limits only if they apply from the start. `file_system` overrides that of the model.
    pub(crate) fn over(
        directory: &Path,
        model: DiskModel,
        file_system: Option<JournaledFileSystem>,
    ) -> Result<Self> {
        let kind = file_system.unwrap_or(model.file_system);
        let mount = LoopMount::in_memory(directory, kind, model.size_bytes)?;
        let device = LimitedDevice::below(directory)?;
        device.bound_dirty_bytes(DIRTY_BYTES_MAX)?;
        let disk = Self { model, device, _mount: mount };
        if model.from_start {
            disk.apply_limits()?;
        }
        Ok(disk)
    }

    pub(crate) fn apply_limits(&self) -> io::Result<()> {
        self.device.limit(self.model.bytes_per_second, self.model.writes_per_second)
    }
}

/// The sum over all disks; `None` if there are none.
pub(crate) fn written(disks: &[MemoryDisk]) -> Option<DeviceWrites> {
    let mut sum = disks.first().map(|_| DeviceWrites::default())?;
    for disk in disks {
        let DeviceWrites { bytes, writes } = disk.device.written().ok()?;
        sum = DeviceWrites { bytes: sum.bytes + bytes, writes: sum.writes + writes };
    }
    Some(sum)
}

/// The figures of devices that took `written` while `bytes` of records were produced in `seconds`.
pub(crate) fn figures(written: DeviceWrites, bytes: f64, seconds: f64) -> Figures {
    let figures = [
        (DEVICE_BYTES, written.bytes as f64 / bytes),
        (DEVICE_WRITES, written.bytes as f64 / 1e6 / seconds),
        (DEVICE_OPERATIONS, written.writes as f64 / seconds),
    ];
    let finite = figures.into_iter().filter(|(_, value)| value.is_finite());
    finite.map(|(name, value)| (name.to_owned(), value)).collect()
}
