//! Finds the log directories whose disks are slow or hung. See "A slow disk" in
//! `docs/replication.md`.
//!
//! Each shard's [`WaitMeter`] times appends until they are durable. The first shard's [`DiskJudge`]
//! compares these waits with those in the other brokers' [`DiskReport`]s, and publishes
//! [`DiskConditions`] to all shards. Partition leaders act on them.

mod judge;
mod meter;
mod probe;
mod record;
mod report;
#[cfg(test)]
mod tests;

use core::time::Duration;
use std::collections::BTreeMap;

pub use self::judge::{DiskJudge, JudgeFacts, JudgeOutput};
pub use self::meter::{AwaitedAppend, DiskWaits, WaitMeter};
pub use self::report::{DISK_REPORT_KIND, DiskReport};
use crate::types::{Instant, NodeId, Uuid};

/// Waits are summed up and judged in windows of this length.
const WINDOW: Duration = Duration::from_millis(500);

/// All shards end their windows at the same instants.
fn window_end(now: Instant) -> Instant {
    Instant::new((now.get() + 1).next_multiple_of(WINDOW.as_nanos() as u64))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum DiskCondition {
    #[default]
    Sound,
    /// The disk seems slow, but no probe has confirmed that. No slow replica gives way to it.
    Suspect,
    Slow,
    Hung,
}

impl DiskCondition {
    pub fn gives_way(self) -> bool {
        self >= Self::Slow
    }

    /// Whether a replica on the disk `other` may give way to one on this disk.
    pub(super) fn may_replace(self, other: Self) -> bool {
        self == Self::Sound || other == Self::Hung && self != Self::Hung
    }
}

/// The log directories of each broker that has one which is not sound.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskConditions(BTreeMap<NodeId, BTreeMap<Uuid, DiskCondition>>);

impl DiskConditions {
    pub fn any_gives_way(&self) -> bool {
        self.0.values().flat_map(BTreeMap::values).any(|it| it.gives_way())
    }

    /// The metadata may not name a replica's directory. The broker's best one then stands for it.
    pub fn of(&self, node: NodeId, directory: Uuid) -> DiskCondition {
        let known = self.0.get(&node).and_then(|all| all.get(&directory).or(all.values().min()));
        known.copied().unwrap_or_default()
    }

    pub fn worst_of(&self, node: NodeId) -> DiskCondition {
        self.0.get(&node).and_then(|all| all.values().max()).copied().unwrap_or_default()
    }
}

/// One shard's knowledge of slow disks.
#[derive(Debug, Default)]
pub struct DiskWatch {
    pub meter: WaitMeter,
    pub conditions: DiskConditions,
    /// Reports of other brokers, which the shard passes to the first shard.
    pub received: Vec<DiskReport>,
    /// When the leaders next act on `conditions`.
    pub review_at: Option<Instant>,
}
