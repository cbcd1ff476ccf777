//! Combines overlapping state batches.

use std::collections::BinaryHeap;

use super::request::StateBatch;
use crate::types::Offset;

/// Returns the state of each offset from `start_offset` on, as the fewest ordered and disjoint
/// batches. A `start_offset` of -1 keeps all offsets.
///
/// Where batches overlap, the higher delivery count wins, and then the higher state, as in Kafka.
/// The order of the batches therefore does not matter, and a repeated write changes nothing.
pub(super) fn combine<'a>(
    batches: impl IntoIterator<Item = &'a StateBatch>,
    start_offset: Offset,
) -> Vec<StateBatch> {
    let floor = if start_offset.get() == -1 { Offset::new(i64::MIN) } else { start_offset };
    let clipped = batches
        .into_iter()
        .map(|it| StateBatch { first_offset: it.first_offset.max(floor), ..*it });
    let mut sorted: Vec<_> = clipped.filter(|it| it.first_offset <= it.last_offset).collect();
    sorted.sort_by_key(|it| it.first_offset);

    let mut combined = Vec::<StateBatch>::with_capacity(sorted.len());
    let mut ahead = sorted.into_iter().peekable();
    // The batches that begin at or before `at`, with the winner on top.
    let mut begun = BinaryHeap::new();
    let mut at = floor;
    loop {
        while let Some(it) = ahead.next_if(|it| it.first_offset <= at) {
            begun.push((it.delivery_count, it.state, it.last_offset));
        }
        while begun.peek().is_some_and(|(.., last_offset)| *last_offset < at) {
            begun.pop();
        }
        let next = ahead.peek().map(|it| it.first_offset);
        let Some(&(delivery_count, state, end)) = begun.peek() else {
            let Some(next) = next else { return combined };
            at = next;
            continue;
        };
        let last_offset = next.map_or(end, |next| end.min(next.plus(-1)));
        match combined.last_mut() {
            Some(last)
                if (last.delivery_count, last.state) == (delivery_count, state)
                    && last.last_offset.plus(1) == at =>
            {
                last.last_offset = last_offset;
            }
            _ => combined.push(StateBatch { first_offset: at, last_offset, state, delivery_count }),
        }
        let Some(after) = last_offset.get().checked_add(1) else { return combined };
        at = Offset::new(after);
    }
}
