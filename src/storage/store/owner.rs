//! Identifies the component that issued a disk request.

/// Number of low bits of an encoded [`Owner`] that hold its index; the high bits hold its kind.
const INDEX_BITS: u32 = 28;

/// A component of the shard that issues disk requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    /// The write-ahead log in the first log directory.
    Wal,
    /// The write-ahead log with this index, which is above 0, in another log directory.
    Lane(u32),
    /// The checkpoint of [`Owner::Wal`].
    Checkpoint,
    /// The checkpoint of the [`Owner::Lane`] with this index.
    LaneCheckpoint(u32),
    /// The log of the partition with this index.
    Log(u32),
    /// A pending read or search.
    Read(u32),
    /// The replay of an earlier write-ahead log.
    Replay(u32),
    /// The recovery of a partition's log.
    Recovery(u32),
    /// Free space and the reserve of a log directory.
    Space(u32),
    /// The removal of a deleted partition's directory.
    Removal(u32),
    /// Reads for the retention check of the partition with this index.
    Retention(u32),
    /// The compaction of the partition with this index.
    Compaction(u32),
    /// The writing of an archive, which keeps the unsynced data of offline partitions.
    Archive,
    /// The move of the partition with this index to another log directory.
    Move(u32),
    /// The truncation of the partition with this index.
    Truncation(u32),
    /// The scrub of the partition with this index.
    Scrub(u32),
    /// Components outside the store: startup and metadata.
    Outside(u32),
}

impl Owner {
    /// The partition that stays in the store until this owner's requests have completed.
    pub(super) fn slot(self) -> Option<u32> {
        match self {
            Self::Log(slot)
            | Self::Retention(slot)
            | Self::Compaction(slot)
            | Self::Scrub(slot)
            | Self::Truncation(slot) => Some(slot),
            _ => None,
        }
    }

    pub fn encode(self) -> u32 {
        let (kind, index) = match self {
            Self::Wal => (0, 0),
            Self::Lane(index) => (0, index),
            Self::Checkpoint => (1, 0),
            Self::LaneCheckpoint(index) => (1, index),
            Self::Log(slot) => (2, slot),
            Self::Read(key) => (3, key),
            Self::Replay(key) => (4, key),
            Self::Recovery(key) => (5, key),
            Self::Space(directory) => (6, directory),
            Self::Removal(key) => (7, key),
            Self::Outside(part) => (8, part),
            Self::Retention(slot) => (9, slot),
            Self::Compaction(slot) => (10, slot),
            Self::Archive => (11, 0),
            Self::Move(slot) => (12, slot),
            Self::Truncation(slot) => (13, slot),
            Self::Scrub(slot) => (14, slot),
        };
        assert!(index >> INDEX_BITS == 0);
        kind << INDEX_BITS | index
    }

    /// The inverse of [`Owner::encode`].
    ///
    /// # Panics
    ///
    /// If `owner` is not a result of [`Owner::encode`].
    pub fn decode(owner: u32) -> Self {
        let index = owner & ((1 << INDEX_BITS) - 1);
        match owner >> INDEX_BITS {
            0 if index == 0 => Self::Wal,
            0 => Self::Lane(index),
            1 if index == 0 => Self::Checkpoint,
            1 => Self::LaneCheckpoint(index),
            2 => Self::Log(index),
            3 => Self::Read(index),
            4 => Self::Replay(index),
            5 => Self::Recovery(index),
            6 => Self::Space(index),
            7 => Self::Removal(index),
            8 => Self::Outside(index),
            9 => Self::Retention(index),
            10 => Self::Compaction(index),
            11 => Self::Archive,
            12 => Self::Move(index),
            13 => Self::Truncation(index),
            14 => Self::Scrub(index),
            kind => unreachable!("no part of the shard has the number {kind}"),
        }
    }
}
