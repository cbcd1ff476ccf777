//! The checkpoint files, called slots, from which replay starts (`schema/internal/checkpoint.fbs`).
//! Two slots are written alternately, so that a power cut always leaves one intact.

use super::LaneClaim;
use crate::formats::checkpoint::SlotHeader;
use crate::formats::{UnknownVersion, VERSION, is_readable};
use crate::record::crc32c;

/// The names of the two alternating checkpoint files within a WAL's directory.
pub const SLOT_NAMES: [&str; 2] = ["checkpoint-0", "checkpoint-1"];
/// Maximum size of a checkpoint file: a hundred times the size for 100,000 partitions.
pub(super) const SLOT_BYTES_MAX: u64 = 1 << 30;

const MAGIC: u64 = u64::from_le_bytes(*b"msCKPslt");
const CRC_BYTES: usize = 4;
const HEADER_BYTES: usize = size_of::<SlotHeader>();
/// Size of the length prefix before each record.
const PREFIX_BYTES: usize = 4;

/// The contents of a checkpoint file that was read back intact.
#[derive(Clone, Debug)]
pub struct Slot {
    /// The checkpoint's number. Of the two checkpoint files, the one with the higher number is
    /// used.
    pub number: u64,
    /// Replay starts with this generation of the WAL's files.
    pub replay_generation: u64,
    partitions: usize,
    bytes: Vec<u8>,
}

impl Slot {
    /// The records of the partitions, each a FlatBuffers `checkpoint.Partition`.
    pub fn records(&self) -> impl Iterator<Item = &[u8]> {
        self.frames().take(self.partitions)
    }

    /// The encoded claims on lanes.
    pub(super) fn claims(&self) -> impl Iterator<Item = &[u8]> {
        self.frames().skip(self.partitions)
    }

    fn frames(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[HEADER_BYTES..];
        std::iter::from_fn(move || {
            let (length, behind) = rest.split_first_chunk::<PREFIX_BYTES>()?;
            let (record, behind) = behind.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = behind;
            Some(record)
        })
    }

    /// Whether the slot has the announced partitions, and its last record ends at its last byte.
    fn is_framed(&self) -> bool {
        let (mut count, mut bytes) = (0, HEADER_BYTES);
        for record in self.frames() {
            count += 1;
            bytes += PREFIX_BYTES + record.len();
        }
        count >= self.partitions && bytes == self.bytes.len()
    }
}

/// Builds the contents of a checkpoint file from the partitions' records.
#[derive(Debug)]
pub struct SlotWriter {
    bytes: Vec<u8>,
    partitions: u64,
}

impl Default for SlotWriter {
    fn default() -> Self {
        Self { bytes: vec![0; HEADER_BYTES], partitions: 0 }
    }
}

impl SlotWriter {
    /// Adds a partition's record.
    pub fn push(&mut self, record: &[u8]) {
        self.frame(record);
        self.partitions += 1;
    }

    /// Adds a claim. No partition's record may follow.
    pub fn claim(&mut self, claim: &LaneClaim) {
        self.frame(&claim.encode());
    }

    fn frame(&mut self, record: &[u8]) {
        let length = u32::try_from(record.len()).expect("records stay below 4 GiB");
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(record);
    }

    /// Returns the content of the checkpoint file.
    pub fn finish(mut self, wal_id: u64, number: u64, replay_generation: u64) -> Vec<u8> {
        let behind = (self.bytes.len() - HEADER_BYTES) as u64;
        let partitions = self.partitions;
        let make = |crc| {
            SlotHeader::new(
                crc,
                VERSION,
                MAGIC,
                wal_id,
                number,
                replay_generation,
                partitions,
                behind,
            )
        };
        self.bytes[..HEADER_BYTES].copy_from_slice(&make(0).0);
        let crc = crc32c(&self.bytes[CRC_BYTES..]);
        self.bytes[..HEADER_BYTES].copy_from_slice(&make(crc).0);
        self.bytes
    }
}

/// Parses a checkpoint file; `None` if it is torn or damaged.
///
/// # Errors
///
/// The file is intact, but this release does not read its version.
pub(super) fn parse_slot(bytes: &[u8]) -> Result<Option<Slot>, UnknownVersion> {
    let Some(header) = bytes.first_chunk().copied().map(SlotHeader) else { return Ok(None) };
    if header.magic() != MAGIC || header.crc() != crc32c(&bytes[CRC_BYTES..]) {
        return Ok(None);
    }
    if !is_readable(header.version()) {
        return Err(UnknownVersion(header.version()));
    }
    let (number, replay_generation) = (header.number(), header.replay_generation());
    let partitions = usize::try_from(header.partitions()).unwrap_or(usize::MAX);
    let slot = Slot { number, replay_generation, partitions, bytes: bytes.to_vec() };
    let is_whole = header.bytes() == (bytes.len() - HEADER_BYTES) as u64 && slot.is_framed();
    Ok(is_whole.then_some(slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(bytes: &[u8]) -> Option<Slot> {
        parse_slot(bytes).expect("this version")
    }

    #[test]
    fn a_later_version_is_told_from_damage() {
        let mut bytes = SlotWriter::default().finish(5, 6, 7);
        bytes[CRC_BYTES] = 99;
        assert!(parse_slot(&bytes).unwrap().is_none(), "a byte has changed");
        let crc = crc32c(&bytes[CRC_BYTES..]);
        bytes[..CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(parse_slot(&bytes).unwrap_err(), UnknownVersion(99));
    }

    #[test]
    fn a_slot_is_read_back_and_any_flipped_byte_is_noticed() {
        let mut writer = SlotWriter::default();
        writer.push(b"one");
        writer.push(b"");
        writer.push(b"three");
        let bytes = writer.finish(5, 6, 7);
        let slot = whole(&bytes).unwrap();
        assert_eq!((slot.number, slot.replay_generation), (6, 7));
        let records: Vec<_> = slot.records().collect();
        assert_eq!(records, [&b"one"[..], b"", b"three"]);
        for index in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[index] ^= 1;
            assert!(whole(&damaged).is_none(), "byte {index}");
        }
        assert!(whole(&bytes[..bytes.len() - 1]).is_none());
        assert!(whole(&[]).is_none());
    }

    /// The checkpoint file has a valid CRC but invalid lengths.
    #[test]
    fn records_that_reach_beyond_the_slot_make_it_no_slot() {
        let bytes = |lengths: &[u32], partitions| {
            let bytes = lengths.iter().flat_map(|length| length.to_le_bytes()).collect::<Vec<u8>>();
            let bytes = [vec![0; HEADER_BYTES], bytes].concat();
            SlotWriter { bytes, partitions }.finish(5, 6, 7)
        };
        assert!(whole(&bytes(&[0, 0], 2)).is_some());
        assert!(whole(&bytes(&[0, 0], 3)).is_none());
        for length in [1, 4, u32::MAX] {
            assert!(whole(&bytes(&[0, length], 2)).is_none(), "{length}");
        }
        let mut cut = SlotWriter { bytes: vec![0; HEADER_BYTES + 3], partitions: 0 };
        cut.bytes[HEADER_BYTES] = 1;
        assert!(whole(&cut.finish(5, 6, 7)).is_none());
    }
}
