//! Plans a round: which partitions sync their new batches in their segments, and which log them
//! whole. A sync costs disk operations, and logging writes the bytes a second time.

use core::cmp::Reverse;

use crate::store::{DiskPace, DiskShortage, shared_syncs_min};

/// What a segment sync must save to be worth its operations.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoundTerms {
    /// A partition with fewer bytes is logged whole.
    partition_bytes_min: usize,
    /// A round may sync one segment for each such number of bytes that it carries.
    bytes_per_sync: usize,
    /// The number of syncs from which they are shared, if the driver can do that.
    shared_min: Option<usize>,
}

impl RoundTerms {
    /// `sync_bytes` is [`StoreConfig::sync_bytes`](crate::store::StoreConfig::sync_bytes).
    #[inline]
    pub(super) fn of(DiskPace { shortage, shares_syncs, .. }: DiskPace, sync_bytes: usize) -> Self {
        let (partition_bytes_min, bytes_per_sync) = match shortage {
            DiskShortage::Nothing => (sync_bytes, sync_bytes),
            DiskShortage::Bytes => (sync_bytes / 8, sync_bytes / 2),
            DiskShortage::Operations => (sync_bytes * 8, sync_bytes * 8),
        };
        let shared_min = shares_syncs.then_some(shared_syncs_min(shortage));
        Self { partition_bytes_min, bytes_per_sync, shared_min }
    }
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
    bytes >= partitions.max(12) * 2 * sync_bytes
}

/// Moves the partitions that sync their segments to the front, and returns their number. Each item
/// is a slot and its waiting bytes.
pub(super) fn plan_round(terms: RoundTerms, waiting: &mut [(u32, usize)]) -> usize {
    let is_large = |bytes: usize| bytes >= terms.partition_bytes_min;
    // The small ones keep their order of arrival.
    waiting.sort_by_key(|(_, bytes)| Reverse(if is_large(*bytes) { *bytes } else { 0 }));
    let round_bytes: usize = waiting.iter().map(|(_, bytes)| bytes).sum();
    let large = waiting.partition_point(|(_, bytes)| is_large(*bytes));
    let affordable = round_bytes / terms.bytes_per_sync;
    // A segment whose sync is shared costs one operation instead of two.
    match large.min(2 * affordable) {
        shared if terms.shared_min.is_some_and(|min| shared >= min) => shared,
        _ => large.min(affordable),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn synced(shortage: DiskShortage, kib: &[usize]) -> Vec<u32> {
        let mut waiting: Vec<_> = (0..).zip(kib.iter().map(|it| it << 10)).collect();
        let pace = DiskPace { shortage, ..DiskPace::default() };
        let count = plan_round(RoundTerms::of(pace, 64 << 10), &mut waiting);
        waiting[..count].iter().map(|(slot, _)| *slot).collect()
    }

    #[test]
    fn the_shortage_decides_which_partitions_are_worth_a_sync() {
        let round = [2, 16, 100, 600];
        assert_eq!(synced(DiskShortage::Bytes, &round), [3, 2, 1]);
        assert_eq!(synced(DiskShortage::Nothing, &round), [3, 2]);
        assert_eq!(synced(DiskShortage::Operations, &round), [3]);
    }

    #[test]
    fn a_round_syncs_twice_the_partitions_if_they_are_enough_to_share_a_flush() {
        let counts =
            [(16, true), (16, false), (4, true), (3, true)].map(|(partitions, shares_syncs)| {
                let pace =
                    DiskPace { shortage: DiskShortage::Bytes, shares_syncs, ..DiskPace::default() };
                plan_round(RoundTerms::of(pace, 64 << 10), &mut vec![(0, 16 << 10); partitions])
            });
        assert_eq!(counts, [16, 8, 4, 1]);
    }

    #[test]
    fn a_small_round_spends_its_few_syncs_on_the_largest_partitions() {
        assert_eq!(synced(DiskShortage::Bytes, &[16]), []);
        assert_eq!(synced(DiskShortage::Bytes, &[16, 20, 16, 24]), [3, 1]);
    }
}
