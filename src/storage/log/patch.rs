//! Decides which bytes of another replica's batches may replace damaged ones in place. Each replica compacts
//! by itself, so equal offsets do not imply equal bytes.

use core::ops::Range;

use super::LeaderEpochs;
use crate::record::{Batch, Batches};
use crate::types::Offset;

/// Byte ranges of the header fields that identify a batch.
const BASE_OFFSET: Range<usize> = 0..8;
const CHECKSUM: Range<usize> = 17..21;

/// Facts about the rest of a segment, from one batch on, that are known without reading it.
#[derive(Debug)]
pub(super) struct SegmentRest<'a> {
    /// The offset after the previous batch.
    pub(super) offset: Offset,
    pub(super) segment: Range<Offset>,
    pub(super) bytes_left: u64,
    pub(super) is_compacted: bool,
    pub(super) epochs: &'a LeaderEpochs,
}

impl SegmentRest<'_> {
    /// Whether `batch` may belong to this segment: its checksum is valid, and its offsets and
    /// leader epoch, which the checksum does not cover, fit the segment.
    pub(super) fn may_hold(&self, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        self.segment.contains(&header.base_offset)
            && self.segment.contains(&header.last_offset())
            && self.epochs.epoch_at(header.base_offset).is_none_or(|it| it == header.leader_epoch)
            && batch.checksum_holds()
    }
}

/// Returns the byte range of `copy` (another replica's batches) that repairs the first damage in
/// `own` (this replica's bytes). The two are equal before that range.
///
/// A batch of `copy` may overwrite the same position in `own` in any of these cases:
/// - `own` has the same base offset and checksum at that position.
/// - The batch ends exactly where the segment ends.
/// - Neither replica has removed any record up to that batch.
pub(super) fn find(rest: &SegmentRest<'_>, own: &[u8], copy: &[u8]) -> Option<Range<usize>> {
    let first = (0..copy.len()).find(|at| own.get(*at) != copy.get(*at))?;
    let agree = |at: usize, field: Range<usize>| {
        let field = at + field.start..at + field.end;
        own.get(field.clone()) == copy.get(field)
    };
    let (mut offset, mut is_whole) = (rest.offset, !rest.is_compacted);
    let (mut start, mut confirmed, mut presumed) = (0, 0, 0);
    for batch in Batches::new(copy).take_while(|batch| rest.may_hold(batch)) {
        let (header, end) = (batch.header(), start + batch.bytes().len());
        if header.base_offset < offset || end as u64 > rest.bytes_left {
            break;
        }
        is_whole &= offset.plus(header.record_count.into()) == header.next_offset();
        let is_last = end as u64 == rest.bytes_left && header.next_offset() == rest.segment.end;
        if agree(start, BASE_OFFSET) && agree(start, CHECKSUM) {
            confirmed = end;
        } else if is_whole || is_last {
            presumed = end;
        }
        if start > first && agree(0, start..end) {
            break;
        }
        (offset, start) = (header.next_offset(), end);
    }
    // If the range to overwrite holds an intact but different batch, the replicas' layouts differ,
    // perhaps from compaction under an earlier `cleanup.policy`. Then overwrite only the batches
    // whose base offset and checksum match.
    let is_other_batch = |at: usize| {
        !agree(at, CHECKSUM) && Batch::first(&own[at..]).is_ok_and(|batch| rest.may_hold(&batch))
    };
    let is_refuted = (confirmed..presumed.min(own.len())).any(is_other_batch);
    let end = if is_refuted { confirmed } else { confirmed.max(presumed) };
    (first < end).then_some(first..end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::types::{LeaderEpoch, Timestamp};

    /// Batches of one record each, all of the same length.
    fn batches(offsets: &[i64], epoch: i32) -> Vec<u8> {
        let mut bytes = Vec::new();
        for offset in offsets {
            let (base_offset, leader_epoch) = (Offset::new(*offset), LeaderEpoch::new(epoch));
            let options = BatchOptions { base_offset, leader_epoch, ..Default::default() };
            let (mut builder, timestamp) = (BatchBuilder::new(options), Timestamp::new(*offset));
            builder.append(&NewRecord { timestamp, key: None, value: None, headers: &[] }).unwrap();
            builder.finish(&mut bytes).unwrap();
        }
        bytes
    }

    /// Whether a segment that ends at offset 10 is repaired after it has lost its first `lost` bytes.
    fn is_repaired(offsets: &[i64], lost: usize, is_compacted: bool, copy: &[u8]) -> bool {
        let (intact, mut own) = (batches(offsets, 1), batches(offsets, 1));
        own[..lost].fill(0xff);
        let rest = SegmentRest {
            offset: Offset::ZERO,
            segment: Offset::ZERO..Offset::new(10),
            bytes_left: own.len() as u64,
            is_compacted,
            epochs: &[(LeaderEpoch::new(1), Offset::ZERO)].into_iter().collect(),
        };
        let Some(patch) = find(&rest, &own, copy) else { return false };
        own[patch.clone()].copy_from_slice(&copy[patch]);
        assert_eq!(own, intact);
        true
    }

    #[test]
    fn a_copy_that_is_known_to_have_the_same_layout_is_used() {
        assert!(is_repaired(&[0, 1, 2], 100, false, &batches(&[0, 1], 1)));
        assert!(is_repaired(&[2, 5, 7, 8], 100, true, &batches(&[2, 5, 7, 9], 1)));
        assert!(is_repaired(&[2, 9], 100, true, &batches(&[2, 9, 10], 1)));
    }

    #[test]
    fn a_copy_that_is_compacted_differently_diverged_or_damaged_is_not_used() {
        assert!(!is_repaired(&[2, 5, 7], 100, true, &batches(&[0, 1, 2, 3, 4, 5, 6, 7], 1)));
        assert!(!is_repaired(&[0, 1, 2], 100, false, &batches(&[1, 2, 3], 1)));
        assert!(!is_repaired(&[0, 1, 2], 100, false, &batches(&[0, 1, 2], 2)));
        assert!(!is_repaired(&[2, 5, 7], 10, false, &batches(&[0, 1, 2, 3], 1)));
        let mut damaged = batches(&[0, 1, 2], 1);
        damaged[30] ^= 1;
        assert!(!is_repaired(&[0, 1, 2], 100, false, &damaged));
    }
}
