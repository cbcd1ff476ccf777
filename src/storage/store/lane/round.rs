//! Plans a round: which partitions sync their new batches in their segments, and which log them
//! whole. A sync costs disk operations, and logging writes the bytes a second time.

use core::cmp::Reverse;
use core::time::Duration;

use super::budget::{DURABLE_OPERATIONS, ROUND_TIME_MAX};
use super::credit::SAVED_TIME;
use crate::store::{DiskPace, DiskRates, DiskShortage};

/// A driver that [shares syncs](DiskPace::shares_syncs) does so from this many at once.
pub const SHARED_SYNCS_MIN: usize = 4;
/// Each operation of a sync takes about this long of a processor and of the disk. It is not worth
/// saving fewer bytes than the disk writes meanwhile.
const OPERATION_MICROS: u64 = 53;
/// A round with syncs is slower, so it has none unless they cover this part of its bytes.
const SYNCED_SHARE_MIN: usize = 4;

/// What a segment sync must save, and what it costs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoundTerms {
    /// A partition with fewer bytes is logged whole.
    pub(super) partition_bytes_min: usize,
    /// A sync of this many bytes takes no more operations than logging them.
    ample_bytes: usize,
    shares_syncs: bool,
    /// The rates of the disk that the syncs load.
    pub(super) limit: Option<DiskRates>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RoundPlan {
    /// The number of partitions that sync their segments.
    pub(super) synced: usize,
    /// The number that would with enough operations.
    pub(super) gaining: usize,
    /// Set if some would gain, but the whole disk has too few operations for their syncs.
    pub(super) lacks_operations: bool,
}

impl RoundTerms {
    /// `sync_bytes` is [`StoreConfig::sync_bytes`](crate::store::StoreConfig::sync_bytes).
    #[inline]
    pub(super) fn of(pace: &DiskPace, shortage: DiskShortage, sync_bytes: usize) -> Self {
        let micros = OPERATION_MICROS * if pace.shares_syncs { 1 } else { 1 + DURABLE_OPERATIONS };
        let worth = pace.assumed.map_or(0, |it| it.bytes_per_second * micros / 1_000_000);
        let (ample_bytes, shares_syncs) = (sync_bytes * 8, pace.shares_syncs);
        let partition_bytes_min = match shortage {
            DiskShortage::Nothing => sync_bytes,
            DiskShortage::Bytes => (worth as usize).clamp(sync_bytes / 8, sync_bytes),
            DiskShortage::Operations => ample_bytes,
        };
        Self { partition_bytes_min, ample_bytes, shares_syncs, limit: pace.assumed }
    }

    /// The operations that write and sync `count` segments.
    pub(super) fn operations(self, count: usize) -> u64 {
        let syncs = if self.shares_syncs && count >= SHARED_SYNCS_MIN { 2 } else { count };
        count as u64 + syncs as u64 * DURABLE_OPERATIONS
    }

    /// The same with the round's commits: one for the logged partitions, and one for the others.
    pub(super) fn round_operations(self, count: usize) -> u64 {
        self.operations(count) + DURABLE_OPERATIONS * (1 + u64::from(count > 0))
    }

    /// Moves the partitions that sync their segments to the front: the largest, as far as
    /// `operations` allow. Each item is a slot and its waiting bytes.
    pub(super) fn plan(self, operations: u64, waiting: &mut [(u32, usize)]) -> RoundPlan {
        let is_large = |bytes: usize| bytes >= self.partition_bytes_min;
        // The small ones keep their order of arrival.
        waiting.sort_by_key(|(_, bytes)| Reverse(if is_large(*bytes) { *bytes } else { 0 }));
        let bytes = |part: &[(u32, usize)]| part.iter().map(|(_, bytes)| bytes).sum::<usize>();
        let gaining = |count: usize| match bytes(&waiting[..count]) * SYNCED_SHARE_MIN {
            enough if enough >= bytes(waiting) => count,
            _ => 0,
        };
        let large = gaining(waiting.partition_point(|(_, bytes)| is_large(*bytes)));
        let affordable = |operations: u64| {
            (0..=large).rfind(|count| self.round_operations(*count) <= operations).unwrap_or(0)
        };
        // Syncs that the whole disk has no operations for in time would only starve the commits.
        let micros = patience(bytes(waiting), self.limit).as_micros() as u64;
        let in_time =
            self.limit.map_or(u64::MAX, |it| it.operations_per_second * micros / 1_000_000);
        let ample = waiting[..large].partition_point(|(_, bytes)| *bytes >= self.ample_bytes);
        match gaining(affordable(in_time).max(ample)) {
            0 => RoundPlan { synced: 0, gaining: 0, lacks_operations: large > 0 },
            _ => RoundPlan {
                synced: gaining(affordable(operations)),
                gaining: large,
                lacks_operations: false,
            },
        }
    }
}

/// How long a round of `bytes` may wait for its operations. That costs no throughput for as long as
/// the disk needs for those bytes anyway.
pub(super) fn patience(bytes: usize, assumed: Option<DiskRates>) -> Duration {
    let micros = assumed.map_or(0, |it| bytes as u64 * 1_000_000 / it.bytes_per_second);
    Duration::from_micros(micros).clamp(SAVED_TIME, ROUND_TIME_MAX)
}

/// The bytes in flight below which a disk without a shortage logs each batch at once: one commit is
/// faster than a sync and a commit.
#[inline]
pub(super) const fn light_load_bytes(sync_bytes: usize) -> usize {
    4 * sync_bytes
}

/// Whether a round's partial blocks and syncs are so small a part of it that more batches would save
/// nothing.
pub(super) fn is_ripe(bytes: usize, partitions: usize, sync_bytes: usize) -> bool {
    bytes >= partitions.max(4) * 2 * sync_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn synced(pace: DiskPace, operations: u64, kib: &[usize]) -> Vec<u32> {
        let mut waiting: Vec<_> = (0..).zip(kib.iter().map(|it| it << 10)).collect();
        let plan = RoundTerms::of(&pace, pace.shortage, 64 << 10).plan(operations, &mut waiting);
        waiting[..plan.synced].iter().map(|(slot, _)| *slot).collect()
    }

    fn pace(shortage: DiskShortage, megabytes: u64) -> DiskPace {
        let rates =
            DiskRates { bytes_per_second: megabytes * 1_000_000, operations_per_second: 3000 };
        DiskPace { shortage, assumed: Some(rates), ..DiskPace::default() }
    }

    #[test]
    fn the_shortage_and_the_disk_decide_which_partitions_are_worth_a_sync() {
        let synced = |shortage, disk| synced(pace(shortage, disk), u64::MAX, &[2, 16, 100, 600]);
        assert_eq!(synced(DiskShortage::Bytes, 100), [3, 2, 1]);
        assert_eq!(synced(DiskShortage::Bytes, 2000), [3, 2]);
        assert_eq!(synced(DiskShortage::Nothing, 100), [3, 2]);
        assert_eq!(synced(DiskShortage::Operations, 100), [3]);
    }

    #[test]
    fn the_same_operations_sync_more_partitions_if_they_share_a_flush() {
        let counts = [true, false].map(|shares_syncs| {
            synced(DiskPace { shares_syncs, ..pace(DiskShortage::Bytes, 100) }, 22, &[16; 16]).len()
        });
        assert_eq!(counts, [14, 6]);
    }

    #[test]
    fn a_disk_of_few_operations_logs_many_small_partitions_whatever_credit_it_has_saved() {
        let assumed = Some(DiskRates { bytes_per_second: 30_000_000, operations_per_second: 300 });
        let pace = DiskPace { assumed, shares_syncs: true, ..pace(DiskShortage::Bytes, 30) };
        let mut waiting = Vec::from_iter((0..64).map(|slot| (slot, 20 << 10)));
        let plan = RoundTerms::of(&pace, pace.shortage, 64 << 10).plan(u64::MAX, &mut waiting);
        assert_eq!(plan, RoundPlan { synced: 0, gaining: 0, lacks_operations: true });
        assert_eq!(synced(pace, u64::MAX, &[200; 8]).len(), 8);
        assert_eq!(synced(pace, u64::MAX, &[520]), [0]);
    }

    #[test]
    fn few_operations_go_to_the_largest_partitions_or_to_none() {
        let pace = pace(DiskShortage::Bytes, 100);
        assert_eq!(synced(pace, 10, &[16, 20, 16, 24]), [3, 1]);
        assert_eq!(synced(pace, 10, &[16; 9]), []);
        assert_eq!(synced(pace, 0, &[600]), []);
    }
}
