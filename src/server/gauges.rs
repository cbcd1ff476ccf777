//! One gauge for each disk, shared by all cores: a core alone sees only its share of a disk.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::shared_sync::SharedSyncs;
use crate::shard::{Shard, ShardConfig};
use crate::store::{DiskGauge, DiskPace, DiskShortage};
use crate::types::{Instant, Map};

/// The time between two reports of a core. They are rare and short, so the lock is hardly ever
/// contended.
const INTERVAL: Duration = Duration::from_millis(20);

/// A core's handle to the gauges, which are keyed by device number.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskGauges {
    gauges: Arc<Mutex<Map<u64, DiskGauge>>>,
    /// The time of the last report, and the total duration of the core's turns until then.
    last: (Instant, u64),
    fixed: Option<DiskShortage>,
    /// The devices that had a shortage at the last report.
    short: Vec<(u64, DiskShortage)>,
}

impl DiskGauges {
    pub(super) fn of(config: &ShardConfig) -> Self {
        Self { fixed: config.settings.storage.disk_shortage, ..Self::default() }
    }

    pub(super) fn shortage(&self, device: u64) -> Option<DiskShortage> {
        Some(self.short.iter().find(|(it, _)| *it == device)?.1)
    }

    /// Reports a shard's work if that is due. It never waits for another core.
    pub(super) fn exchange<T: Clone>(
        &mut self,
        shard: &mut Shard,
        now: Instant,
        turn_nanos: u64,
        syncs: &mut SharedSyncs<T>,
    ) {
        let elapsed = now.since(self.last.0);
        if elapsed >= INTERVAL
            && let Ok(mut gauges) = self.gauges.try_lock()
        {
            let is_busy = Duration::from_nanos(turn_nanos - self.last.1) > elapsed * 3 / 4;
            self.last = (now, turn_nanos);
            self.short.clear();
            let id = shard.id();
            shard.store_mut().pace_disks(now, &mut |device, work| {
                let work = if is_busy { work.without_waits() } else { *work };
                let work = work.sparing(syncs.take_spared_operations(device));
                let gauge = gauges.entry(device).or_insert_with(|| DiskGauge::new(self.fixed));
                let (before, pace) = (gauge.pace(), gauge.report(now, id, &work));
                if pace != before {
                    tracing::debug!(target: "millstream::runtime::gauges", device, ?pace, "the disk's pace has changed");
                }
                let is_short = pace.shortage != DiskShortage::Nothing;
                self.short.extend(is_short.then_some((device, pace.shortage)));
                DiskPace { shares_syncs: is_short && syncs.are_possible(device, now), ..pace }
            });
        }
    }
}
