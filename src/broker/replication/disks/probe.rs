//! A short burst of synchronous writes, which is the same on all brokers. It shows the speed of an
//! idle disk, and whether a busy disk has any speed to spare.

use core::time::Duration;

use super::WINDOW;
use super::meter::{DiskWaits, WaitTimer};
use crate::io::{
    Buffer, DiskDone, DiskOp, DiskResult, FileHandle, FileName, MemoryRange, OpenMode,
};
use crate::types::Instant;

/// The file has no content of value. Its prefix makes all releases treat it like a reserve.
const FILE: &str = "reserve.probe";
/// A throttled disk completes some writes at once, so a probe needs more than that allowance.
const WRITES: u32 = 64;
const WRITE_BYTES: usize = 64 << 10;
const TIME_MAX: Duration = Duration::from_millis(250);

/// Has one disk request in flight for as long as it exists.
#[derive(Debug)]
pub(super) struct DiskProbe {
    opened: Option<(FileHandle, MemoryRange)>,
    writes: u32,
    begun: Instant,
    pub(super) timer: WaitTimer,
    pub(super) waits: DiskWaits,
    /// Creating and allocating the file may wait for the file system's journal, even on a sound disk.
    /// These waits count only while the probe is overdue. With an existing file each wait counts,
    /// since a disk may stall for the first request and then take all others at once.
    preparation: DiskWaits,
    is_allocated: bool,
}

impl DiskProbe {
    pub(super) fn begin(now: Instant, directory: &FileName) -> (Self, DiskOp) {
        let (timer, waits) = (WaitTimer::new(now), DiskWaits::default());
        let path = directory.join(FILE);
        let open = DiskOp::Open { path, mode: OpenMode::DirectSync, create: true };
        let (preparation, is_allocated) = (waits, false);
        (
            Self { opened: None, writes: 0, begun: now, timer, waits, preparation, is_allocated },
            open,
        )
    }

    /// The waits so far, if the probe is overdue.
    pub(super) fn overdue_waits(&self, now: Instant) -> Option<DiskWaits> {
        let mut waits = self.waits;
        waits.add(self.preparation);
        waits.add(self.timer.read(now));
        (now.since(self.begun) >= WINDOW).then_some(waits)
    }

    /// Returns the next request, or `None` at the end. An error ends the probe: failed and full
    /// disks are the store's concern.
    pub(super) fn answered(&mut self, now: Instant, result: DiskResult) -> Option<DiskOp> {
        if let Ok(DiskDone::Opened { len, .. }) = &result {
            self.is_allocated = *len >= WRITE_BYTES as u64;
        }
        let counts = self.is_allocated || self.writes > 1;
        let waits = if counts { &mut self.waits } else { &mut self.preparation };
        waits.add(self.timer.read(now));
        if let DiskDone::Opened { file, .. } = result.ok()? {
            // Some disks skip writes of zeros.
            let mut buffer = Buffer::with_capacity(WRITE_BYTES);
            buffer.extend(&vec![0x5a; WRITE_BYTES]);
            self.opened = Some((file, buffer.range(0..WRITE_BYTES)));
        }
        if self.writes == WRITES || self.waits.total() >= TIME_MAX {
            return None;
        }
        (self.writes, self.timer) = (self.writes + 1, WaitTimer::new(now));
        self.opened.clone().map(|(file, bytes)| DiskOp::Write { file, position: 0, bytes })
    }
}
