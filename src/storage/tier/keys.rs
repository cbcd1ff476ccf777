//! The keys of the objects in the bucket.

use core::fmt;

use super::SCHEMA_IDS_AFTER;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

/// The name of a partition's manifest, the only object of its folder that is ever replaced.
pub const MANIFEST: &str = "manifest";
const SUFFIXES: [&str; 2] = [".log", ".meta"];

/// The folder of one cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterKeys(pub Uuid);

impl ClusterKeys {
    pub fn folder(self) -> String {
        format!("{}/", self.0)
    }

    pub fn topic(self, topic: Uuid) -> String {
        format!("{}/{topic}/", self.0)
    }

    /// The folder with one empty object for each deleted topic whose objects may still exist.
    pub fn deleted(self) -> String {
        format!("{}/deleted/", self.0)
    }

    /// The folder of the numbered backups of the metadata.
    pub fn backups(self) -> String {
        format!("{}/cluster/", self.0)
    }

    /// The folder of the backups of the `__consumer_offsets` topic with this id.
    pub fn offsets(self, topic: Uuid) -> String {
        format!("{}/offsets/{topic}/", self.0)
    }

    /// The folder of the earlier versions of those backups, and of the leaders' marks.
    pub fn history(self, topic: Uuid) -> String {
        format!("{}history/", self.offsets(topic))
    }

    /// The folder of the numbered backups of `_schemas`.
    pub fn schemas(self) -> String {
        format!("{}/schemas/", self.0)
    }

    pub fn schema_backup(self, number: u32) -> String {
        format!("{}{number}/", self.schemas())
    }

    pub fn schema_ids_after(self, id: i32) -> String {
        format!("{}{SCHEMA_IDS_AFTER}{id}", self.schemas())
    }

    /// The object that a running cluster rewrites in each task interval.
    pub fn heartbeat(self) -> String {
        format!("{}/heartbeat", self.0)
    }

    /// The object with the stamp of the cluster that may change the others.
    pub fn owner(self) -> String {
        format!("{}/owner", self.0)
    }

    /// The object that a restore writes.
    pub fn fence(self) -> String {
        format!("{}/restored", self.0)
    }

    pub fn partition(self, id: TopicPartition) -> PartitionKeys {
        PartitionKeys(format!("{}{}/", self.topic(id.topic), id.partition))
    }
}

/// The folder of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionKeys(String);

impl PartitionKeys {
    /// Parses `CLUSTER/TOPIC/PARTITION`, with or without a final slash.
    pub fn parse(folder: &str) -> Option<Self> {
        let (cluster, rest) = folder.trim_end_matches('/').split_once('/')?;
        let (topic, index) = rest.split_once('/')?;
        let partition = PartitionIndex::new(index.parse().ok().filter(|it| *it >= 0)?);
        let id = TopicPartition { topic: topic.parse().ok()?, partition };
        Some(ClusterKeys(cluster.parse().ok()?).partition(id))
    }

    pub fn cluster(&self) -> Option<ClusterKeys> {
        self.0.split_once('/')?.0.parse().ok().map(ClusterKeys)
    }

    pub fn folder(&self) -> String {
        self.0.clone()
    }

    pub fn manifest(&self) -> String {
        format!("{}{MANIFEST}", self.0)
    }

    /// The keys of a segment's batches and of its metadata.
    pub fn segment(&self, name: SegmentName) -> [String; 2] {
        SUFFIXES.map(|suffix| format!("{}{name}{suffix}", self.0))
    }
}

/// Identifies one attempt to upload a segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentName {
    pub base_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub random: u64,
}

impl SegmentName {
    /// The segment to which an object belongs; `None` if the name is not one that an upload makes.
    pub fn of_object(name: &str) -> Option<Self> {
        Self::parse(SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix))?)
    }

    pub(super) fn parse(stem: &str) -> Option<Self> {
        let mut parts = stem.split('-');
        let parsed = Self {
            base_offset: Offset::new(parts.next()?.parse().ok()?),
            leader_epoch: LeaderEpoch::new(parts.next()?.parse().ok()?),
            random: u64::from_str_radix(parts.next()?, 16).ok()?,
        };
        (parsed.to_string() == stem).then_some(parsed)
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}-{:016x}", self.base_offset.get(), self.leader_epoch, self.random)
    }
}
