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
}

impl ProducerIds {
    pub fn take(&mut self) -> Option<ProducerId> {
        let id = self.blocks.front_mut()?.next().expect("no block is empty");
        self.blocks.pop_front_if(|block| block.is_empty());
        self.left -= 1;
        Some(ProducerId::new(id))
    }

    /// Adds the block that begins with `first`.
    pub fn refill(&mut self, first: ProducerId) {
        self.blocks.push_back(first.get()..first.get() + PRODUCER_IDS_PER_BLOCK);
        self.left += PRODUCER_IDS_PER_BLOCK;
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
        self.refill(first);
    }

    /// Whether the prefetch in flight has taken longer than `BRIEF_PATIENCE`. The controller is
    /// then probably unavailable, and a request should not wait for more ids.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.ordered_at.is_some_and(|at| now.since(at) >= BRIEF_PATIENCE)
    }
}
