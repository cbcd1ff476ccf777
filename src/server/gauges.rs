//! One gauge for each disk, shared by all cores: a core alone sees only its share of a disk.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::shard::Shard;
use crate::store::DiskGauge;
use crate::types::{Instant, Map};

/// The time between two reports of a core. They are rare and short, so the lock is hardly ever
/// contended.
const INTERVAL: Duration = Duration::from_millis(20);

/// A core's handle to the gauges, which are keyed by device number.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskGauges {
    gauges: Arc<Mutex<Map<u64, DiskGauge>>>,
    next_report: Instant,
}

impl DiskGauges {
    /// Reports a shard's work if that is due. It never waits for another core.
    pub(super) fn exchange(&mut self, shard: &mut Shard, now: Instant) {
        if now >= self.next_report
            && let Ok(mut gauges) = self.gauges.try_lock()
        {
            self.next_report = now.after(INTERVAL);
            let id = shard.id();
            shard.store_mut().pace_disks(now, &mut |device, work| {
                gauges.entry(device).or_default().report(now, id, work)
            });
        }
    }
}
