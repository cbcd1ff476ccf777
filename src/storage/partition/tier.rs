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
