//! Limits of the whole broker that busy shards borrow from idle ones. After each turn the driver
//! adds up what the shards use, and tells each shard the total of the others.

use crate::store::JobCounts;

/// The use of the shared limits by one shard, or by several together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LimitUse(pub [u32; Self::COUNTS]);

impl LimitUse {
    pub const COUNTS: usize = 4;

    pub(super) fn new(jobs: JobCounts, borrowed_sessions: usize) -> Self {
        Self([jobs.scrubs, jobs.moves, jobs.compactions, borrowed_sessions as u32])
    }

    pub(super) fn split(self) -> (JobCounts, usize) {
        let Self([scrubs, moves, compactions, borrowed_sessions]) = self;
        (JobCounts { scrubs, moves, compactions }, borrowed_sessions as usize)
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self(core::array::from_fn(|index| self.0[index] + other.0[index]))
    }
}
