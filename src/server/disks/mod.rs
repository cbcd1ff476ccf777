//! One budget for each disk, shared by all cores: a core alone sees only its share of a disk.

mod counts;
mod rates;

use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) use self::rates::find_rates;
use super::shared_sync::SharedSyncs;
use crate::shard::{Shard, ShardConfig};
use crate::store::{DiskBudget, DiskPace, DiskShortage};
use crate::types::{Instant, Map};

/// The time between two reports of a core. They are rare and short, so the lock is hardly ever
/// contended.
const INTERVAL: Duration = Duration::from_millis(10);

/// A core's handle to the budgets, which are keyed by device number.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskBudgets {
    budgets: Arc<Mutex<Map<u64, DiskBudget>>>,
    /// The time of the last report, and the total duration of the core's turns until then.
    last: (Instant, u64),
    fixed: Option<DiskShortage>,
    /// The devices that were short of bytes at the last report, unless rounds had nothing to sync.
    short: Vec<u64>,
}

impl DiskBudgets {
    pub(super) fn of(config: &ShardConfig) -> Self {
        Self { fixed: config.settings.storage.disk_shortage, ..Self::default() }
    }

    pub(super) fn lacks_bytes(&self, device: u64) -> bool {
        self.short.contains(&device)
    }

    /// Not for a core, which must never wait for the lock.
    fn with<T>(&self, device: u64, work: impl FnOnce(&mut DiskBudget) -> T) -> T {
        let mut budgets = self.budgets.lock().expect("a panic ends the process");
        work(budgets.entry(device).or_insert_with(|| DiskBudget::new(self.fixed)))
    }

    /// Reports a shard's work if that is due. It never waits for another core.
    pub(super) fn exchange<T: Clone>(
        &mut self,
        shard: &mut Shard,
        now: Instant,
        turn_nanos: u64,
        syncs: &SharedSyncs<T>,
    ) {
        let elapsed = now.since(self.last.0);
        if elapsed >= INTERVAL
            && let Ok(mut budgets) = self.budgets.try_lock()
        {
            let is_busy = Duration::from_nanos(turn_nanos - self.last.1) > elapsed * 3 / 4;
            self.last = (now, turn_nanos);
            self.short.clear();
            let id = shard.id();
            shard.store_mut().pace_disks(now, &mut |device, work| {
                let work = if is_busy { work.without_waits() } else { *work };
                let budget = budgets.entry(device).or_insert_with(|| DiskBudget::new(self.fixed));
                let pace = budget.report(now, id, &work);
                tracing::trace!(target: "millstream::runtime::budgets", device, ?work, ?pace);
                let is_short = pace.shortage == DiskShortage::Bytes;
                // A shared sync also writes each changed index file, which outweighs the syncs of a
                // checkpoint alone. A round still counts on sharing, or it could never afford to begin.
                self.short.extend((is_short && !work.logs_whole).then_some(device));
                DiskPace { shares_syncs: is_short && syncs.are_possible(device, now), ..pace }
            });
        }
    }
}
