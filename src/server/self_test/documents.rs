//! The JSON that the command and a node exchange. Later releases only add fields and variants.

use core::ops::RangeInclusive;
use core::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SelfTestOrder {
    /// Asks for the node's [`NodeEquipment`].
    Describe,
    Measure {
        subject: SelfTestSubject,
        limits: SelfTestLimits,
    },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SelfTestSubject {
    /// One of the directories in the node's [`NodeEquipment`].
    Disk(TestedDirectory),
    /// The network to the broker with this id.
    Link(i32),
    Bucket,
}

/// The bounds of one measurement.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SelfTestLimits {
    pub millis: u64,
    /// The space on a disk or in the bucket.
    pub bytes: u64,
}

impl SelfTestLimits {
    pub const MILLIS: RangeInclusive<u64> = 10..=20_000;
    pub const BYTES: RangeInclusive<u64> = 1 << 20..=16 << 30;

    pub fn duration(self) -> Duration {
        Duration::from_millis(self.millis)
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SelfTestAnswer {
    Equipment(NodeEquipment),
    Speed(Speed),
    Problem(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeEquipment {
    pub directories: Vec<TestedDirectory>,
    pub has_bucket: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TestedDirectory {
    pub path: String,
    /// False for a separate `metadata.log.dir`.
    pub holds_partitions: bool,
}

/// The result of a measurement.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Speed {
    /// The rate of writes, sends or uploads.
    pub write_bytes_per_second: u64,
    /// `None` for a link, and for a disk whose reads would come from the page cache.
    pub read_bytes_per_second: Option<u64>,
    /// The latency of a disk's durable writes, a link's round trips, or a bucket's small reads.
    pub median_nanos: u64,
    pub p99_nanos: u64,
    /// The number of a disk's file system on its node.
    pub device: Option<u64>,
}
