//! Producer ids that this shard may assign. In a cluster they are prefetched, so that producers can
//! start while there is no controller.

use core::ops::Range;
use std::collections::VecDeque;

use super::controller::BRIEF_PATIENCE;
use crate::controller::PRODUCER_IDS_PER_BLOCK;
use crate::types::{Instant, ProducerId};

/// The next block is prefetched when the number of unused ids falls to this threshold.
const RESERVE: i64 = PRODUCER_IDS_PER_BLOCK * 9 / 10;

#[derive(Debug, Default)]
pub struct ProducerIds {
    /// Ranges of unused ids. No range is empty.
    blocks: VecDeque<Range<i64>>,
    left: i64,
    /// Set while a prefetch is in flight.
    ordered_at: Option<Instant>,
    /// Lower ids occur in the records that a mirror has copied.
    first_unmirrored: i64,
}

impl ProducerIds {
    pub fn take(&mut self) -> Option<ProducerId> {
        let id = self.blocks.front_mut()?.next().expect("no block is empty");
        self.blocks.pop_front_if(|block| block.is_empty());
        self.left -= 1;
        Some(ProducerId::new(id))
    }

    /// Adds the block that begins with `first`, for a request that waits. That request gets an id
    /// even if [`Self::skip_below`] has passed the block, since it began before the switch.
    pub fn refill(&mut self, first: ProducerId) {
        let end = first.get() + PRODUCER_IDS_PER_BLOCK;
        let start = self.first_unmirrored.clamp(first.get(), end - 1);
        self.blocks.push_back(start..end);
        self.left += end - start;
    }

    /// Drops the ids below `first`, also those of a prefetch in flight.
    pub fn skip_below(&mut self, first: ProducerId) {
        if first.get() > self.first_unmirrored {
            self.first_unmirrored = first.get();
            self.blocks.retain_mut(|block| {
                block.start = block.start.max(first.get());
                !block.is_empty()
            });
            self.left = self.blocks.iter().map(|it| it.end - it.start).sum();
        }
    }

    /// Returns `true` if the caller must now fetch a block of ids from the controller and pass it
    /// to [`ProducerIds::ordered_arrived`].
    pub fn order(&mut self, now: Instant) -> bool {
        let is_due = self.left <= RESERVE && self.ordered_at.is_none();
        if is_due {
            self.ordered_at = Some(now);
        }
        is_due
    }

    pub fn ordered_arrived(&mut self, first: ProducerId) {
        self.ordered_at = None;
        if first.get() + PRODUCER_IDS_PER_BLOCK > self.first_unmirrored {
            self.refill(first);
        }
    }

    /// Whether the prefetch in flight has taken longer than `BRIEF_PATIENCE`. The controller is
    /// then probably unavailable, and a request should not wait for more ids.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.ordered_at.is_some_and(|at| now.since(at) >= BRIEF_PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_ids_leave_the_stock_and_a_late_prefetch() {
        let mut ids = ProducerIds::default();
        ids.refill(ProducerId::new(0));
        ids.skip_below(ProducerId::new(2500));
        assert!(ids.order(Instant::new(0)));
        ids.ordered_arrived(ProducerId::new(1000));
        assert_eq!(ids.take(), None);
        ids.ordered_arrived(ProducerId::new(2000));
        assert_eq!((ids.take(), ids.left), (Some(ProducerId::new(2500)), 499));
    }
}
