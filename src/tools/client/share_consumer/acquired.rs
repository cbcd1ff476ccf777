//! Picks a consumer's acquired records out of the batches of a ShareFetch response.

use core::ops::Range;
use std::collections::VecDeque;

use crate::client::fetcher::DECOMPRESSED_BYTES_MAX;
use crate::load::AcknowledgeType;
use crate::protocol::messages::share_fetch::AcquiredRecords;
use crate::record::{Batches, BatchesEnd, Record};
use crate::types::Offset;

/// Passes each acquired record with its delivery count to `take`, and the result to `acknowledge`.
/// Acquired offsets without a record are acknowledged as gaps.
///
/// # Errors
///
/// Returns the offset of a damaged batch. Nothing from there on is acknowledged.
pub(super) fn deliver(
    bytes: &[u8],
    mut acquired: VecDeque<AcquiredRecords>,
    mut take: impl FnMut(&Record<'_>, i16) -> AcknowledgeType,
    mut acknowledge: impl FnMut(Range<i64>, AcknowledgeType),
) -> Result<(), Offset> {
    let (mut batches, mut scratch) = (Batches::new(bytes), Vec::new());
    for batch in &mut batches {
        let (Some(next), header) = (acquired.front(), batch.header()) else { break };
        if header.last_offset().get() < next.first_offset || header.attributes.is_control() {
            continue;
        }
        let base = header.base_offset;
        if !batch.checksum_holds() {
            return Err(base);
        }
        for record in batch.records(DECOMPRESSED_BYTES_MAX, &mut scratch).map_err(|_| base)? {
            let record = record.map_err(|_| base)?;
            let offset = record.offset.get();
            if let Some(deliveries) = advance(&mut acquired, offset, &mut acknowledge) {
                acknowledge(offset..offset.saturating_add(1), take(&record, deliveries));
            }
        }
    }
    if let Some(next) = acquired.front()
        && matches!(batches.end(), Some(BatchesEnd::OldFormat(_) | BatchesEnd::Garbage(_)))
    {
        return Err(Offset::new(next.first_offset));
    }
    advance(&mut acquired, i64::MAX, &mut acknowledge);
    Ok(())
}

/// Removes the offsets up to `offset` from `acquired`, and acknowledges those before it as gaps.
/// Returns the delivery count of `offset` if it is acquired.
fn advance(
    acquired: &mut VecDeque<AcquiredRecords>,
    offset: i64,
    acknowledge: &mut impl FnMut(Range<i64>, AcknowledgeType),
) -> Option<i16> {
    loop {
        let next = *acquired.front().filter(|next| next.first_offset <= offset)?;
        acquired.pop_front();
        let gap = next.first_offset..offset.min(next.last_offset.saturating_add(1));
        if !gap.is_empty() {
            acknowledge(gap, AcknowledgeType::Gap);
        }
        if offset < next.last_offset {
            acquired.push_front(AcquiredRecords { first_offset: offset + 1, ..next });
        }
        if offset <= next.last_offset {
            return Some(next.delivery_count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquired_offsets_without_a_record_are_gaps() {
        let range = |(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        let mut acquired = VecDeque::from([(2, 6, 1), (9, 9, 3), (11, 12, 1)].map(range));
        let mut gaps = Vec::new();
        let counts = [1, 2, 5, 8, 9, i64::MAX]
            .map(|offset| advance(&mut acquired, offset, &mut |gap, _| gaps.push(gap)));
        assert_eq!(counts, [None, Some(1), Some(1), None, Some(3), None]);
        assert_eq!(gaps, [3..5, 6..7, 11..13]);
    }
}
