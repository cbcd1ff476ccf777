//! A version of the committed offsets, and the names in the folder of the history.

use core::fmt;
use std::collections::BTreeMap;

use flatbuffers::FlatBufferBuilder;

use super::{FORMAT, SHARES_FORMAT};
use crate::formats::history as format;
use crate::tier::BackedUpOffsets;
use crate::tier::envelope::{self, DAMAGED};
use crate::tier::manifest::NUMBERS_BELOW;
use crate::types::{PartitionIndex, Timestamp, Uuid};

const MAGIC: u64 = u64::from_le_bytes(*b"MILLVERS");
const MARKS_PREFIX: &str = "ends-";
/// Of the marks that are made with all steps in the [module's comment](super). Earlier releases list
/// them like their own.
pub(super) const CONFIRMED_MARKS_PREFIX: &str = "ends-16-";
/// The partitions of `__share_group_state` have the numbers from this one on. Earlier releases must
/// parse these names too, since each coordinator has to number its versions above all others.
const FIRST_SHARE_PARTITION: i32 = 1 << 30;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct VersionName {
    pub number: u64,
    /// The partition of `__consumer_offsets`, or a [`VersionName::share_partition`].
    pub partition: PartitionIndex,
    /// Only for display.
    pub taken_at: Timestamp,
}

impl VersionName {
    /// The number that stands for a partition of `__share_group_state`.
    pub fn share_partition(index: PartitionIndex) -> PartitionIndex {
        PartitionIndex::new(FIRST_SHARE_PARTITION | index.get())
    }

    /// Whether the version has the start offsets of share groups, instead of committed offsets.
    pub fn has_share_groups(self) -> bool {
        self.partition.get() >= FIRST_SHARE_PARTITION
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.splitn(3, '-');
        let parsed = Self {
            number: parts.next()?.parse().ok().filter(|it| *it < NUMBERS_BELOW)?,
            partition: PartitionIndex::new(parts.next()?.parse().ok()?),
            taken_at: Timestamp::new(parts.next()?.parse().ok()?),
        };
        (parsed.to_string() == name).then_some(parsed)
    }
}

impl fmt::Display for VersionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}-{}", self.number, self.partition, self.taken_at.get())
    }
}

#[derive(Debug, Default)]
pub struct HistoryListing {
    /// By the partition in their names, oldest first.
    pub versions: BTreeMap<PartitionIndex, Vec<VersionName>>,
    /// The names of the objects with [`EndMarks`](super::EndMarks).
    pub marks: Vec<String>,
}

impl HistoryListing {
    pub fn of(mut names: Vec<String>) -> Self {
        names.sort_unstable();
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for name in names.iter().filter_map(|name| VersionName::parse(name)) {
            versions.entry(name.partition).or_default().push(name);
        }
        names.retain(|name| name.starts_with(MARKS_PREFIX));
        Self { versions, marks: names }
    }

    /// Whether the marks of this name are proof. Those of a release before format 16 may be of a
    /// deposed leader, and say nothing about new topics.
    pub fn has_confirmed_marks(name: &str) -> bool {
        name.starts_with(CONFIRMED_MARKS_PREFIX)
    }

    pub fn highest_number(&self) -> Option<u64> {
        self.versions.values().flatten().map(|it| it.number).max()
    }
}

/// The positions of the groups of one coordinator. Each entry has the id of its topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetsVersion(pub Vec<(Uuid, BackedUpOffsets)>);

impl OffsetsVersion {
    pub fn encode(self) -> Vec<u8> {
        self.encode_as(FORMAT)
    }

    /// An earlier release cannot read a version of share groups, which it would restore as consumer
    /// groups.
    pub(super) fn encode_for(self, name: VersionName) -> Vec<u8> {
        self.encode_as(if name.has_share_groups() { SHARES_FORMAT } else { FORMAT })
    }

    fn encode_as(self, format_version: u32) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let ids: Vec<_> = self.0.iter().map(|(id, _)| format::TopicId::new(&id.bytes())).collect();
        let offsets = BackedUpOffsets::encode_all(self.0.into_iter().map(|(_, it)| it));
        let arguments = format::OffsetsVersionArgs {
            offsets: Some(builder.create_vector(&offsets)),
            topic_ids: Some(builder.create_vector(&ids)),
        };
        let table = format::OffsetsVersion::create(&mut builder, &arguments);
        builder.finish(table, None);
        envelope::seal_as(format_version, MAGIC, builder.finished_data())
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = envelope::open(MAGIC, bytes)?;
        let table = flatbuffers::root::<format::OffsetsVersion<'_>>(body).map_err(|_| DAMAGED)?;
        let offsets = BackedUpOffsets::decode_all(table.offsets().ok_or(DAMAGED)?.bytes())?;
        let ids = table.topic_ids().filter(|it| it.len() == offsets.len()).ok_or(DAMAGED)?;
        Ok(Self(ids.iter().map(|id| Uuid::from_bytes(id.0)).zip(offsets).collect()))
    }
}
