//! Finds out up to which version a member's metadata is current.
//!
//! A broker's metadata may lag by any time, even while it has a session. It then takes itself for
//! the leader of a partition whose newer records are elsewhere. The owner's stamps bound that lag
//! without a clock, since each is proposed only after the one before has reached the bucket:
//!
//! 1. A shard sees a number, *then* reads the stamp `c` in the bucket.
//! 2. The stamp `c + 1` reaches the bucket after that read, so `c + 2` is committed after it too.
//! 3. Metadata that has `c + 2` thus has each election and each topic from before that number.

use std::collections::VecDeque;

use crate::tier::OwnerStamp;

/// While the metadata lags, a later number replaces the last of this many.
const PENDING_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct MetadataBarrier {
    /// Rising numbers, each with the stamp that was read after it.
    pending: VecDeque<(u64, OwnerStamp)>,
    passed: Option<u64>,
}

impl MetadataBarrier {
    /// The highest number whose results are all in the leaders and topics that the shard knows.
    pub(super) fn passed(&self) -> Option<u64> {
        self.passed
    }

    pub(super) fn needs_stamp(&self, seen: u64) -> bool {
        Some(seen) > self.pending.back().map(|(number, _)| *number).or(self.passed)
    }

    pub(super) fn stamp_read(&mut self, seen: u64, stamp: OwnerStamp) {
        let is_full = self.pending.len() >= PENDING_MAX;
        self.pending.pop_back_if(|(_, last)| is_full || *last == stamp);
        self.pending.push_back((seen, stamp));
    }

    /// Takes the newest stamp of the shard's metadata.
    pub(super) fn stamp_applied(&mut self, own: OwnerStamp) {
        self.pending.retain(|(_, read)| read.has_incarnation_of(own));
        let is_passed = |(_, read): &mut (u64, OwnerStamp)| own.counter() >= read.counter() + 2;
        while let Some((number, _)) = self.pending.pop_front_if(is_passed) {
            self.passed = Some(number);
        }
    }
}
