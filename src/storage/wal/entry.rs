//! The format of a WAL file: file header, commits, entries (`schema/internal/wal.fbs`).

use crate::formats::wal::{CommitHeader, EntryHeader, FileHeader};
use crate::formats::{UnknownVersion, VERSION, is_readable};
use crate::io::BLOCK_BYTES;
use crate::record::{Crc32c, crc32c};
use crate::types::{
    Lsn, Offset, PartitionIndex, PartitionSequence, Position, TopicPartition, Uuid,
};

const FILE_MAGIC: u64 = u64::from_le_bytes(*b"msWALfil");
const COMMIT_MAGIC: u64 = u64::from_le_bytes(*b"msWALcmt");

pub(crate) const COMMIT_HEADER_BYTES: usize = size_of::<CommitHeader>();
pub(crate) const ENTRY_HEADER_BYTES: usize = size_of::<EntryHeader>();
/// Entries start at multiples of this.
const ENTRY_ALIGNMENT: usize = 8;
/// Size of a record batch's header. The entry's CRC covers only this part of a batch, which
/// includes the batch's own CRC.
const BATCH_HEADER_BYTES: usize = 61;

/// Exclusive limit for decoded numbers, so that adding to them later cannot overflow, even for
/// forged values with a valid CRC.
const NUMBERS_BELOW: u64 = 1 << 62;
/// Maximum size of a commit, which must fit in one memory range.
const COMMIT_BYTES_MAX: usize = 1 << 31;

/// Size of the CRC at the start of each header. It covers the bytes after it.
const CRC_BYTES: usize = 4;

/// The kind of change that an entry records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// A record batch was appended at `position`.
    Append = 1,
    /// A copy of a segment's partial last block, from `position` on. It is logged when the WAL file
    /// with the block's original entries is about to be recycled, or when the block's only durable
    /// copy is in the segment and is about to be rewritten.
    Carry = 2,
    /// The log was truncated to `position`; its files may still be longer. The payload is as for
    /// `State`.
    Truncate = 3,
    /// The log start offset moved; the payload is the offset.
    LogStart = 4,
    /// Reserved; never written.
    Moved = 5,
    /// An entry of the journal (the node's own record of metadata); it belongs to no partition.
    Metadata = 6,
    /// Records how far startup accepted a previous run's WAL; the payload is that WAL's id and the
    /// last accepted LSN. Later startups ignore that WAL's later entries, which come from a write
    /// that was in flight at a crash.
    Fence = 7,
    /// The segment is synced up to `position`. The payload is the partition's state, in checkpoint
    /// format.
    State = 8,
    /// A [`LaneClaim`](super::LaneClaim), valid until the WAL has a checkpoint.
    Lane = 9,
    /// A round has synced batches in the segment, up to `position`. The payload has their outlines.
    Synced = 10,
}

impl EntryKind {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Append,
            2 => Self::Carry,
            3 => Self::Truncate,
            4 => Self::LogStart,
            5 => Self::Moved,
            6 => Self::Metadata,
            7 => Self::Fence,
            8 => Self::State,
            9 => Self::Lane,
            10 => Self::Synced,
            _ => return None,
        })
    }
}

/// An entry without its payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryMeta {
    pub kind: EntryKind,
    /// All zero for entries that belong to no partition.
    pub partition: TopicPartition,
    /// The partition's sequence after the change.
    pub sequence: PartitionSequence,
    /// The segment that the change touches.
    pub segment_base_offset: Offset,
    /// The position in that segment.
    pub position: Position,
}

impl EntryMeta {
    /// An entry that belongs to no partition.
    pub fn without_partition(kind: EntryKind) -> Self {
        Self {
            kind,
            partition: TopicPartition::default(),
            sequence: PartitionSequence::new(0),
            segment_base_offset: Offset::ZERO,
            position: Position::ZERO,
        }
    }
}

/// Identifies one use of a WAL file. A recycled file gets a new generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileIdentity {
    pub(crate) wal_id: u64,
    pub(crate) generation: u64,
}

/// Size of an entry, including its header and padding.
pub(crate) const fn entry_bytes(payload_bytes: usize) -> usize {
    (ENTRY_HEADER_BYTES + payload_bytes).next_multiple_of(ENTRY_ALIGNMENT)
}

/// Encodes the header in a file's first block.
pub(crate) fn file_header(identity: FileIdentity, first_lsn: Lsn, file_bytes: u64) -> [u8; 48] {
    let FileIdentity { wal_id, generation } = identity;
    let lsn = first_lsn.get();
    let make = |crc| FileHeader::new(crc, VERSION, FILE_MAGIC, wal_id, generation, lsn, file_bytes);
    let unsigned = make(0);
    make(crc32c(&unsigned.0[CRC_BYTES..])).0
}

/// Parses a file's first block; `None` if it is damaged or not a WAL header.
///
/// # Errors
///
/// This release does not read the file's version.
pub(crate) fn parse_file_header(
    block: &[u8],
) -> Result<Option<(FileIdentity, Lsn)>, UnknownVersion> {
    let Some(header) = block.first_chunk().copied().map(FileHeader) else { return Ok(None) };
    if header.magic() != FILE_MAGIC {
        return Ok(None);
    }
    if !is_readable(header.version()) {
        // Check the version before the CRC: a later version may compute the CRC differently, and
        // its file must not be mistaken for a damaged one.
        return Err(UnknownVersion(header.version()));
    }
    let valid =
        [header.generation(), header.first_lsn()].iter().all(|number| *number < NUMBERS_BELOW)
            && header.crc() == crc32c(&header.0[CRC_BYTES..]);
    let identity = FileIdentity { wal_id: header.wal_id(), generation: header.generation() };
    Ok(valid.then(|| (identity, Lsn::new(header.first_lsn()))))
}

/// A commit's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Commit {
    pub(crate) entries: u32,
    pub(crate) first_lsn: Lsn,
    pub(crate) durable_lsn: Lsn,
    /// Size of the header and the entries.
    pub(crate) bytes: usize,
}

impl Commit {
    pub(crate) fn encode(&self, identity: FileIdentity) -> [u8; COMMIT_HEADER_BYTES] {
        let mut header = CommitHeader::new(
            0,
            self.entries,
            COMMIT_MAGIC,
            identity.wal_id,
            identity.generation,
            self.first_lsn.get(),
            self.durable_lsn.get(),
            self.bytes as u64,
        );
        header.set_crc(crc32c(&header.0[CRC_BYTES..]));
        header.0
    }

    /// Parses the commit at the start of `block`, if it belongs to `identity`.
    pub(crate) fn parse(block: &[u8], identity: FileIdentity) -> Option<Self> {
        Self::parse_any(block).and_then(|(of, commit)| (of == identity).then_some(commit))
    }

    /// Parses the commit at the start of `block`, and returns it with its file identity.
    pub(crate) fn parse_any(block: &[u8]) -> Option<(FileIdentity, Self)> {
        let header = CommitHeader(*block.first_chunk()?);
        let valid =
            header.magic() == COMMIT_MAGIC && header.crc() == crc32c(&header.0[CRC_BYTES..]);
        if !valid {
            return None;
        }
        let identity = FileIdentity { wal_id: header.wal_id(), generation: header.generation() };
        let bytes = usize::try_from(header.bytes()).ok()?;
        if !(COMMIT_HEADER_BYTES..=COMMIT_BYTES_MAX).contains(&bytes) {
            return None;
        }
        let commit = Self {
            entries: header.entries(),
            first_lsn: Lsn::new(header.first_lsn()),
            durable_lsn: Lsn::new(header.durable_lsn()),
            bytes,
        };
        Some((identity, commit))
    }

    /// The commit's size, rounded up to whole blocks.
    pub(crate) fn padded_bytes(&self) -> usize {
        self.bytes.next_multiple_of(BLOCK_BYTES)
    }
}

/// The header of an entry whose payload is `head` followed by `body`.
pub(crate) fn entry_header(
    meta: &EntryMeta,
    identity: FileIdentity,
    lsn: Lsn,
    head: &[u8],
    body: &[u8],
) -> [u8; ENTRY_HEADER_BYTES] {
    let covered = covered_bytes(meta.kind, head.len() + body.len());
    let length = u32::try_from(head.len() + body.len()).expect("payloads stay below 4 GiB");
    let (high, low) = meta.partition.topic.halves();
    let mut header = EntryHeader::new(
        0,
        length,
        identity.wal_id,
        identity.generation,
        lsn.get(),
        high,
        low,
        meta.partition.partition.get(),
        u32::try_from(covered).expect("below the payload's length"),
        meta.sequence.get(),
        meta.segment_base_offset.get(),
        meta.position.get(),
        meta.kind as u8,
    );
    let mut crc = Crc32c::new();
    crc.update(&header.0[CRC_BYTES..]);
    let from_head = covered.min(head.len());
    crc.update(&head[..from_head]);
    crc.update(&body[..covered - from_head]);
    header.set_crc(crc.value());
    header.0
}

fn covered_bytes(kind: EntryKind, payload_bytes: usize) -> usize {
    if kind == EntryKind::Append { payload_bytes.min(BATCH_HEADER_BYTES) } else { payload_bytes }
}

/// The header and payload of the entry at the start of `bytes`. `None` if it is incomplete, belongs
/// to another file identity, or fails its CRC.
fn whole_entry(bytes: &[u8], identity: FileIdentity) -> Option<(EntryHeader, &[u8])> {
    let header = EntryHeader(*bytes.first_chunk()?);
    let length = usize::try_from(header.length()).ok()?;
    let payload = bytes.get(ENTRY_HEADER_BYTES..)?.get(..length)?;
    let covered = payload.get(..usize::try_from(header.covered()).ok()?)?;
    let is_foreign =
        header.wal_id() != identity.wal_id || header.generation() != identity.generation;
    let mut crc = Crc32c::new();
    crc.update(&header.0[CRC_BYTES..]);
    crc.update(covered);
    (!is_foreign && crc.value() == header.crc()).then_some((header, payload))
}

/// Why an entry cannot be parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoEntry {
    /// The entry is missing or was only partly written.
    Torn,
    /// The entry is intact, but this release does not know its kind.
    Unknown(u8),
}

/// Parses the entry at the start of `bytes` into its metadata, LSN and payload length. The caller
/// must check a record batch's own CRC.
pub(crate) fn parse_entry(
    bytes: &[u8],
    identity: FileIdentity,
) -> Result<(EntryMeta, Lsn, usize), NoEntry> {
    let (header, payload) = whole_entry(bytes, identity).ok_or(NoEntry::Torn)?;
    let kind = EntryKind::from_byte(header.kind()).ok_or(NoEntry::Unknown(header.kind()))?;
    let length = payload.len();
    let numbers =
        [header.sequence(), header.position(), header.segment_base_offset().cast_unsigned()];
    if header.covered() as usize != covered_bytes(kind, length)
        || numbers.iter().any(|number| *number >= NUMBERS_BELOW)
    {
        return Err(NoEntry::Torn);
    }
    let topic = Uuid::from_halves(header.topic_high(), header.topic_low());
    let partition = PartitionIndex::new(header.partition());
    let meta = EntryMeta {
        kind,
        partition: TopicPartition { topic, partition },
        sequence: PartitionSequence::new(header.sequence()),
        segment_base_offset: Offset::new(header.segment_base_offset()),
        position: Position::new(header.position()),
    };
    Ok((meta, Lsn::new(header.lsn()), length))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: FileIdentity = FileIdentity { wal_id: 7, generation: 1 };

    /// The numbers are invalid although the CRC is valid.
    #[test]
    fn numbers_that_nobody_wrote_make_no_commit_and_no_entry() {
        let commit = |bytes| {
            let (first_lsn, durable_lsn) = (Lsn::new(1), Lsn::new(0));
            let commit = Commit { entries: 0, first_lsn, durable_lsn, bytes };
            Commit::parse(&commit.encode(IDENTITY), IDENTITY).is_some()
        };
        assert!(commit(COMMIT_HEADER_BYTES));
        for bytes in [0, COMMIT_HEADER_BYTES - 1, usize::MAX] {
            assert!(!commit(bytes), "a commit of {bytes} bytes would never be passed over");
        }
        let entry = |sequence, base, position| {
            let meta = EntryMeta {
                kind: EntryKind::Carry,
                partition: TopicPartition::default(),
                sequence: PartitionSequence::new(sequence),
                segment_base_offset: Offset::new(base),
                position: Position::new(position),
            };
            let header = entry_header(&meta, IDENTITY, Lsn::new(1), &[], &[]);
            parse_entry(&header, IDENTITY).is_ok()
        };
        assert!(entry(1, 2, 3));
        assert!(!entry(u64::MAX, 2, 3) && !entry(1, -1, 3) && !entry(1, 2, u64::MAX));
        let file = |lsn| parse_file_header(&file_header(IDENTITY, Lsn::new(lsn), 4096));
        assert!(file(1).unwrap().is_some() && file(u64::MAX).unwrap().is_none());
    }
}
