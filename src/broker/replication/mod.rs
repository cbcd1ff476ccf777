//! Replication of partitions by Kafka's protocol, as state machines without I/O: the leader's view of its
//! followers, changes of in-sync replicas, and the follower's fetcher. See `docs/replication.md`.

mod disk_patience;
mod disk_quorum;
mod disks;
mod fetcher;
mod follower;
mod in_sync;
mod leader;
mod log_reports;
mod move_throttle;
mod relay;
mod requests;
mod space;
mod succession;
mod successors;
#[cfg(test)]
mod tests;
mod throttle;

use core::time::Duration;

use crate::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};

pub use self::disk_patience::DiskPatience;
pub use self::disks::{
    AwaitedAppend, DISK_REPORT_KIND, DiskCondition, DiskConditions, DiskJudge, DiskReport,
    DiskWaits, DiskWatch, JudgeFacts, JudgeOutput, WaitMeter,
};
pub use self::fetcher::{FetcherCall, FetcherContext, FollowerStep, OffsetLookup, ReplicaFetcher};
pub use self::follower::{FollowerLog, LogRepair, ReturningReplica, UnfitBatch};
pub use self::in_sync::Leaderships;
pub use self::leader::{FollowerWatcher, HandoverMode, LeaderFacts, LeaderPolicy, Leadership};
pub use self::log_reports::LogReports;
pub use self::move_throttle::{MoveThrottle, MovingReplica};
pub use self::relay::{
    ExtraConnection, FetchRelay, FetchedOffsets, RelayMessage, RelayedResponse, RelayedResult,
    ReportedStep, StepReport, carrier_of,
};
pub use self::requests::{copied_batches, fetch_copy};
pub use self::space::SpaceWatch;
pub use self::succession::{Successions, awaits_predecessor};
pub use self::successors::{Successor, Successors};
pub use self::throttle::ReplicationThrottle;

/// Identifies one incarnation of a follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FollowerId {
    pub node: NodeId,
    pub broker_epoch: BrokerEpoch,
}

/// A follower's position in one partition, as sent in a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FetchPosition {
    /// The current leader epoch, as known to the follower.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub offset: Offset,
    /// The end of the records on its disk, while it fetches ahead of that disk.
    pub durable: Option<Offset>,
    /// The epoch of the follower's last batch, or -1 if there is none.
    pub last_epoch: LeaderEpoch,
    pub log_start: Offset,
    /// The follower's log directory is full. A fetch signals this by requesting 0 bytes of the
    /// partition.
    pub lacks_space: bool,
}

impl FetchPosition {
    pub fn durable_end(&self) -> Offset {
        self.durable.map_or(self.offset, |it| it.min(self.offset))
    }
}

/// Replication metrics of one shard. Partition counts are gauges; the others are cumulative.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicationFigures {
    pub leaders: u64,
    pub followers: u64,
    pub under_replicated: u64,
    pub under_min_in_sync: u64,
    pub at_min_in_sync: u64,
    pub reassigning: u64,
    pub with_disk_quorum: u64,
    pub in_sync_shrinks: u64,
    pub in_sync_expansions: u64,
    pub in_sync_failures: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The largest lag of a local follower behind its leader's high watermark, in offsets.
    pub follower_lag_max: u64,
    /// Connections to leaders, and those of them that relieve a saturated one.
    pub connections: u64,
    pub extra_connections: u64,
    pub truncations: u64,
    pub scrubbed_bytes: u64,
    pub repairs: u64,
    pub damaged_places: u64,
}

/// Exponential backoff. It starts at only 1 ms, since most failures come from a peer that receives
/// the same metadata update a moment later than this node.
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
