//! What a lane knows of its disk, and the background requests that wait for that disk.

use super::meter::LaneMeter;
use super::scheduler::DiskScheduler;
use crate::io::DiskOp;
use crate::store::table::StoredPartition;
use crate::store::{DiskPace, DiskShortage, DiskWork, StoreConfig};
use crate::types::Instant;

#[derive(Debug)]
pub(crate) struct Budget {
    pace: DiskPace,
    pub(super) meter: LaneMeter,
    scheduler: DiskScheduler,
}

impl Budget {
    pub(super) fn new(config: &StoreConfig) -> Self {
        let scheduler = DiskScheduler::new(config.background_piece_bytes);
        Self { pace: DiskPace::default(), meter: LaneMeter::default(), scheduler }
    }

    #[inline]
    pub(crate) fn pace(&self) -> DiskPace {
        self.pace
    }

    #[inline]
    pub(crate) fn scheduler(&self) -> &DiskScheduler {
        &self.scheduler
    }

    #[inline]
    pub(crate) fn scheduler_mut(&mut self) -> &mut DiskScheduler {
        &mut self.scheduler
    }

    /// Counts a batch, which earns credit for background work. `is_maintained` means that the
    /// partition is compacted or moving.
    #[inline]
    pub(crate) fn count_batch(&mut self, bytes: usize, is_maintained: bool, is_large: bool) {
        if is_large {
            self.meter.took_large_batch(bytes);
        }
        self.scheduler.appended(bytes, is_maintained);
    }

    /// Counts a request of a partition's log that is about to complete.
    pub(crate) fn count_request(&mut self, partition: &StoredPartition, token: u32) {
        if let Some(bytes) = partition.log.bytes_of_request(token) {
            self.meter.wrote_segment(bytes);
        }
    }

    pub(crate) fn count_maintenance(&mut self, op: &DiskOp) {
        self.meter.maintained(self.scheduler.cost(op));
    }

    pub(super) fn committed(&mut self, bytes: usize, begun: Instant, now: Instant) {
        self.scheduler.committed(bytes, now);
        self.meter.committed(bytes, begun, now);
    }

    /// The work since the last call.
    pub(super) fn take_work(&mut self) -> DiskWork {
        DiskWork { holds_maintenance: self.scheduler.holds_maintenance(), ..self.meter.take() }
    }

    pub(super) fn follow(&mut self, pace: DiskPace) {
        let lacks_operations = pace.shortage == DiskShortage::Operations;
        self.pace = pace;
        self.scheduler.allowance = pace.maintenance_bytes_per_second;
        self.scheduler.saving_gap = lacks_operations.then_some(pace.gap);
        // A disk that wants few logs without a shortage was short of operations a moment ago.
        self.scheduler.avoids_bursts =
            lacks_operations || (pace.shortage == DiskShortage::Nothing && pace.wants_few_logs);
    }
}
