//! Finds the segments that have lost their transaction index. Kafka writes none for a segment
//! without aborted transactions, so only the segment's markers tell the two cases apart.

use super::segments::Segment;
use crate::record::{EndTransactionMarker, Records};
use crate::types::ColdSort as _;
use crate::{Disk, Obstacle};

/// The node is offline while a start reads, and its transactional topics may have terabytes.
pub(super) const SEARCH_BYTES_MAX: u64 = 8 << 30;

/// Keeps as many segments as fit into `bytes_max`. Returns the size of the others.
pub(super) fn limit<T>(segments: &mut Vec<T>, bytes: impl Fn(&T) -> u64, bytes_max: u64) -> u64 {
    segments.cold_sort_by_key(&bytes);
    let mut total = 0;
    let fitting = segments.iter().take_while(|it| {
        total += bytes(it);
        total <= bytes_max
    });
    let fitting = fitting.count();
    segments.split_off(fitting).iter().map(bytes).sum()
}

pub(super) fn has_abort_marker(disk: Disk<'_>, segment: &Segment) -> Result<bool, Obstacle> {
    let mut has_abort = false;
    segment.walk(disk, 0, |batch| {
        if batch.header().attributes.is_control()
            && let Some(Ok(record)) = Records::new(batch.header(), batch.stored_section()).next()
        {
            has_abort |= EndTransactionMarker::from_record(&record).is_some_and(|it| !it.committed);
        }
    })?;
    Ok(has_abort)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_largest_segments_are_left_out_and_counted() {
        let mut sizes = vec![9, 4, 1, 6, 5];
        assert_eq!((super::limit(&mut sizes, |it| *it, 10), sizes), (15, vec![1, 4, 5]));
    }
}
