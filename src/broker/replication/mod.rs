//! Replication of partitions by Kafka's protocol, as state machines without I/O: the leader's view of its
//! followers, changes of in-sync replicas, and the follower's fetcher. See `docs/replication.md`.

mod fetcher;
mod follower;
mod in_sync;
mod leader;
mod requests;
mod space;
#[cfg(test)]
mod tests;
mod throttle;

use core::time::Duration;

use crate::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};

pub use self::fetcher::{FetcherCall, FetcherContext, FollowerStep, OffsetLookup, ReplicaFetcher};
pub use self::follower::{FollowerLog, LogRepair, UnfitBatch};
pub use self::in_sync::Leaderships;
pub use self::leader::{FollowerWatcher, LeaderFacts, LeaderPolicy, Leadership};
pub use self::requests::{copied_batches, fetch_copy};
pub use self::space::SpaceWatch;
pub use self::throttle::ReplicationThrottle;

/// The process that sends a follower's requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FollowerId {
    pub node: NodeId,
    pub broker_epoch: BrokerEpoch,
}

/// What a follower reports of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FetchPosition {
    /// The epoch of the leader that it follows.
    pub leader_epoch: LeaderEpoch,
    /// Its log end offset.
    pub offset: Offset,
    /// The epoch of its last batch; -1 without one.
    pub last_epoch: LeaderEpoch,
    pub log_start: Offset,
    /// Its log directory is full. A fetch says so by asking for 0 bytes of the partition.
    pub lacks_space: bool,
}

/// Replication on one shard. The counts of partitions are current; the others are cumulative.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicationFigures {
    pub leaders: u64,
    pub followers: u64,
    pub under_replicated: u64,
    pub under_min_in_sync: u64,
    pub at_min_in_sync: u64,
    pub reassigning: u64,
    pub in_sync_shrinks: u64,
    pub in_sync_expansions: u64,
    pub in_sync_failures: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The most offsets by which a follower here is below its leader's high watermark.
    pub follower_lag_max: u64,
    pub truncations: u64,
    pub scrubbed_bytes: u64,
    pub repairs: u64,
    pub damaged_places: u64,
}

/// Pauses between retries. They begin at a millisecond, since most failures come from a node that gets the
/// same metadata a moment later.
#[derive(Clone, Copy, Debug, Default)]
struct RetryPause {
    failures: u32,
}

impl RetryPause {
    fn next(&mut self, max: Duration) -> Duration {
        const FIRST: Duration = Duration::from_millis(1);
        let pause = FIRST * (1 << self.failures.min(20));
        self.failures = self.failures.saturating_add(1);
        pause.min(max).max(FIRST)
    }

    /// Whether the failures have lasted for seconds, which is worth a log line.
    fn is_lasting(self) -> bool {
        self.failures >= 12
    }
}
