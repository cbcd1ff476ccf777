//! A replica's knowledge of tiered storage.
//!
//! The local log of a tiered partition is an ordinary log, whose start is the *local* log start
//! offset. Replication sees only that log. The leader moves its start past uploaded records alone,
//! and followers follow it, so they delete nothing that is not in the bucket.

use super::{Partition, PartitionSettings};
use crate::types::{Instant, LeaderEpoch, Offset};

/// A leader's summary of the manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TierExtent {
    /// The log start offset over both tiers; 0 until the manifest is read.
    pub start: Offset,
    /// Local segments that end at or before this offset may be deleted.
    pub uploaded_end: Offset,
    pub bytes: u64,
    /// When the leader first saw the oldest record that is not uploaded.
    pub waiting_since: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicaTier {
    pub extent: TierExtent,
    /// The last epoch in which this replica, as leader, has compared its log with the bucket or has
    /// given that up.
    pub compared_in: Option<LeaderEpoch>,
    /// Set on a follower that has just looked for uploaded records to skip.
    pub has_looked: bool,
    /// The start of the leader's local log, on a follower whose log ends before it, or at it with
    /// unconfirmed records. The follower cannot go on without the bucket's answer.
    pub gap_end: Option<Offset>,
    /// The log start offset when tiering was turned on, if that happened in this run or the metadata
    /// calls the partition newly tiered; otherwise 0. The bucket is not expected to have earlier records.
    pub untiered_start: Offset,
    /// On the leader of a copy: the source's log start offset, which the manifest has to follow.
    pub source_start: Offset,
}

impl ReplicaTier {
    /// Whether a follower has to ask the bucket before it begins at `leader_start`. Without the
    /// uploaded producers it would, as leader, append their retries again.
    pub fn must_ask_before(&mut self, leader_start: Offset) -> bool {
        let has_answer =
            core::mem::take(&mut self.has_looked) && self.gap_end == Some(leader_start);
        self.gap_end = (!has_answer).then_some(leader_start);
        !has_answer
    }
}

impl Partition {
    pub fn configure(&mut self, settings: PartitionSettings) {
        if !self.settings.tiering.is_on() {
            self.tier.untiered_start = self.log.start_offset();
        }
        self.settings = settings;
    }

    /// The first offset that clients can read, in either tier.
    #[inline]
    pub fn log_start(&self) -> Offset {
        match self.settings.tiering.is_on() {
            true => self.log.start_offset().min(self.tier.extent.start),
            false => self.log.start_offset(),
        }
    }

    /// Whether a leader whose log may lack uploaded records has yet to compare it with the bucket.
    pub fn awaits_comparison(&self) -> bool {
        self.settings.tiering.is_on() && self.tier.compared_in != Some(self.leader_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_asks_until_the_bucket_has_answered_for_this_gap() {
        let (mut tier, [earlier, start]) = (ReplicaTier::default(), [9, 16].map(Offset::new));
        assert!(tier.must_ask_before(earlier));
        assert!(tier.must_ask_before(earlier), "the lookup has failed");
        tier.has_looked = true;
        assert!(tier.must_ask_before(start), "more was uploaded since");
        tier.has_looked = true;
        assert!(!tier.must_ask_before(start));
    }
}
