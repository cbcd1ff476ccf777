//! The objects from which `millstream restore` rebuilds a cluster's metadata and committed offsets.

mod signs;
mod watch;
mod writer;

use core::fmt;

use flatbuffers::FlatBufferBuilder;

use super::envelope::{self, DAMAGED};
use crate::formats::tier as format;
use crate::types::{Offset, PartitionIndex, Timestamp};

pub use self::signs::{Heartbeat, RestoreFence};
pub use self::watch::FenceWatch;
pub use self::writer::{BackupRound, BackupWriter};

const CLUSTER_MAGIC: u64 = u64::from_le_bytes(*b"MILLCLUS");
const OFFSETS_MAGIC: u64 = u64::from_le_bytes(*b"MILLOFFS");

/// The name of a backup of the metadata. Backups are ordered by number, because clocks may be wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BackupName {
    pub number: u32,
    pub written_at: Timestamp,
}

impl BackupName {
    /// The backups among the names of a folder, oldest first.
    pub fn all_of(names: &[String]) -> Vec<Self> {
        let parse = |name: &String| {
            let (number, millis) = name.split_once('-')?;
            let written_at = Timestamp::new(millis.parse().ok()?);
            Some(Self { number: number.parse().ok()?, written_at })
                .filter(|parsed| parsed.to_string() == *name)
        };
        let mut all: Vec<_> = names.iter().filter_map(parse).collect();
        all.sort_unstable();
        all
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{}", self.number, self.written_at.get())
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterBackup {
    pub cluster_id: String,
    /// A journal entry without partitions, brokers and secrets.
    pub entry: Vec<u8>,
    /// The partition count and the replication factor of each topic of the entry, in its order.
    pub shapes: Vec<(u32, u32)>,
}

impl ClusterBackup {
    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let (counts, factors): (Vec<u32>, Vec<u32>) = self.shapes.iter().copied().unzip();
        let arguments = format::ClusterBackupArgs {
            cluster_id: Some(builder.create_string(&self.cluster_id)),
            entry: Some(builder.create_vector(&self.entry)),
            partition_counts: Some(builder.create_vector(&counts)),
            replication_factors: Some(builder.create_vector(&factors)),
        };
        let table = format::ClusterBackup::create(&mut builder, &arguments);
        builder.finish(table, None);
        envelope::seal(CLUSTER_MAGIC, builder.finished_data())
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = envelope::open(CLUSTER_MAGIC, bytes)?;
        let table = flatbuffers::root::<format::ClusterBackup<'_>>(body).map_err(|_| DAMAGED)?;
        let [counts, factors] = [table.partition_counts(), table.replication_factors()]
            .map(|list| list.into_iter().flatten());
        Ok(Self {
            cluster_id: table.cluster_id().ok_or(DAMAGED)?.to_owned(),
            entry: table.entry().ok_or(DAMAGED)?.bytes().to_vec(),
            shapes: counts.zip(factors).collect(),
        })
    }
}

/// The committed offsets of one group in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackedUpOffsets {
    pub group: String,
    pub topic: String,
    pub offsets: Vec<(PartitionIndex, Offset)>,
}

impl BackedUpOffsets {
    pub fn encode_all(all: impl Iterator<Item = Self>) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let mut tables = Vec::new();
        for Self { group, topic, offsets } in all {
            let (partitions, offsets): (Vec<i32>, Vec<i64>) =
                offsets.iter().map(|(partition, offset)| (partition.get(), offset.get())).unzip();
            let arguments = format::CommittedOffsetsArgs {
                group: Some(builder.create_string(&group)),
                topic: Some(builder.create_string(&topic)),
                partitions: Some(builder.create_vector(&partitions)),
                offsets: Some(builder.create_vector(&offsets)),
            };
            tables.push(format::CommittedOffsets::create(&mut builder, &arguments));
        }
        let committed = Some(builder.create_vector(&tables));
        let arguments = format::OffsetsBackupArgs { committed };
        let table = format::OffsetsBackup::create(&mut builder, &arguments);
        builder.finish(table, None);
        envelope::seal(OFFSETS_MAGIC, builder.finished_data())
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, String> {
        let body = envelope::open(OFFSETS_MAGIC, bytes)?;
        let limits = flatbuffers::VerifierOptions { max_tables: body.len(), ..Default::default() };
        let table = flatbuffers::root_with_opts::<format::OffsetsBackup<'_>>(&limits, body);
        let decode = |it: format::CommittedOffsets<'_>| {
            let partitions = it.partitions()?.iter().map(PartitionIndex::new);
            let offsets = partitions.zip(it.offsets()?.iter().map(Offset::new)).collect();
            Some(Self { group: it.group()?.to_owned(), topic: it.topic()?.to_owned(), offsets })
        };
        let all = table.ok().and_then(|it| it.committed()?.iter().map(decode).collect());
        all.ok_or_else(|| DAMAGED.to_owned())
    }
}
