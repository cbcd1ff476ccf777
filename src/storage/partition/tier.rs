//! A replica's knowledge of tiered storage.
//!
//! The local log of a tiered partition is an ordinary log, whose start is the *local* log start
//! offset. Replication sees only that log. The leader moves its start past uploaded records alone,
//! and followers follow it, so they delete nothing that is not in the bucket.

use super::Partition;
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
    /// The leader's log start for which a follower has asked the bucket. Cleared if the bucket may
    /// have producers that the lookup did not yield.
    pub asked_start: Option<Offset>,
}

/// The next step of a follower whose log ends before the leader's local log begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GapStep {
    AskBucket,
    BackOff,
    BeginWithoutProducers,
}

impl ReplicaTier {
    /// A replica without the uploaded producers would, as leader, append their retries again.
    pub fn gap_step(&mut self, leader_start: Offset) -> GapStep {
        if !core::mem::take(&mut self.has_looked) {
            self.asked_start = Some(leader_start);
            GapStep::AskBucket
        } else if self.asked_start.take() == Some(leader_start) {
            GapStep::BeginWithoutProducers
        } else {
            GapStep::BackOff
        }
    }
}

impl Partition {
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
    use super::GapStep::{AskBucket, BackOff, BeginWithoutProducers};
    use super::*;

    #[test]
    fn a_follower_does_without_producers_only_if_the_bucket_has_none() {
        let (mut tier, start) = (ReplicaTier::default(), Offset::new(16));
        for (asked, step) in
            [(None, BackOff), (Some(9), BackOff), (Some(16), BeginWithoutProducers)]
        {
            assert_eq!(tier.gap_step(start), AskBucket);
            (tier.has_looked, tier.asked_start) = (true, asked.map(Offset::new));
            assert_eq!(tier.gap_step(start), step);
        }
    }
}
