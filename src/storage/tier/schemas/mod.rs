//! The backups of the topic `_schemas`, which is compacted and so cannot be tiered.
//!
//! A backup is a numbered folder. Its immutable pieces have the topic's committed batches, and its
//! index lists them. A log that does not continue the newest backup begins the next one, and no
//! broker deletes an earlier backup.

mod writer;

use core::fmt;

pub use self::writer::{SchemaBackupStep, SchemaBackupWriter, SchemaLogFacts};
use super::envelope::{self, DAMAGED};
use super::manifest::NUMBERS_BELOW;
use crate::record::{Batches, BatchesEnd, Record, SECTION_BYTES_MAX};
use crate::types::{LeaderEpoch, Offset, Timestamp, Uuid};

/// The name of a backup's index, the only object of its folder that is ever replaced.
pub const SCHEMA_INDEX: &str = "index";
/// Begins the name of an empty object beside the backups. A registry may have given the ids that
/// follow the number in that name, even if no backup has them.
pub const SCHEMA_IDS_AFTER: &str = "ids-after-";
const FORMAT: u32 = 14;
const INDEX_MAGIC: u64 = u64::from_le_bytes(*b"MILLSCHI");
const PIECE_MAGIC: u64 = u64::from_le_bytes(*b"MILLSCHP");

/// The numbers of the backups among the names of the folder `schemas`, oldest first.
pub fn schema_backup_numbers(names: &[String]) -> Vec<u32> {
    let parse = |name: &String| {
        name.strip_suffix('/')?.parse().ok().filter(|number| format!("{number}/") == *name)
    };
    let mut all: Vec<u32> = names.iter().filter_map(parse).collect();
    all.sort_unstable();
    all
}

/// Identifies one attempt to write a piece.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SchemaPiece {
    start: u64,
    random: u64,
}

impl SchemaPiece {
    pub fn parse(name: &str) -> Option<Self> {
        let (start, random) = name.split_once('-')?;
        let (start, random) = (start.parse().ok()?, u64::from_str_radix(random, 16).ok()?);
        Some(Self { start, random }).filter(|parsed| parsed.to_string() == name)
    }

    /// Passes the records of a piece's object to `take`.
    ///
    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8], take: &mut dyn FnMut(Record<'_>)) -> Result<(), String> {
        let mut batches = Batches::new(envelope::open(PIECE_MAGIC, bytes)?);
        for batch in batches.by_ref() {
            for record in batch.records(SECTION_BYTES_MAX, &mut Vec::new()).map_err(|_| DAMAGED)? {
                take(record.map_err(|_| DAMAGED)?);
            }
        }
        match batches.end() {
            Some(BatchesEnd::Exact) => Ok(()),
            _ => Err(DAMAGED.to_owned()),
        }
    }
}

impl fmt::Display for SchemaPiece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:016x}", self.start, self.random)
    }
}

/// One leadership of `_schemas`. Its log loses no committed record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SchemaLeadership {
    pub topic: Uuid,
    /// Of the bucket's owner. After a restore or a claim, leader epochs may be lower than before.
    pub incarnation: u64,
    pub epoch: LeaderEpoch,
}

/// Stored as numbers of 64 bits, in the order of the fields.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SchemaIndex {
    pub writer: SchemaLeadership,
    pub written_at: Timestamp,
    start: Offset,
    end: Offset,
    /// The checksum of the batch before `end`, by which a new leader recognizes its log.
    last_crc: u32,
    /// The number of pieces after the log was last copied from its start.
    copied_pieces: u32,
    pub pieces: Vec<SchemaPiece>,
}

impl SchemaIndex {
    pub fn encode(&self) -> Vec<u8> {
        let SchemaLeadership { topic, incarnation, epoch } = self.writer;
        let mut numbers = vec![topic.halves().0, topic.halves().1, incarnation];
        let signed = [epoch.get().into(), self.written_at.get(), self.start.get(), self.end.get()];
        numbers.extend(signed.map(|it| it.max(0).cast_unsigned()));
        numbers.extend([self.last_crc, self.copied_pieces].map(u64::from));
        numbers.extend(self.pieces.iter().flat_map(|it| [it.start, it.random]));
        let body: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
        envelope::seal_as(FORMAT, INDEX_MAGIC, &body)
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (numbers, _) = envelope::open(INDEX_MAGIC, bytes)?.as_chunks();
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        Self::of_numbers(&numbers).ok_or_else(|| DAMAGED.to_owned())
    }

    fn of_numbers(numbers: &[u64]) -> Option<Self> {
        let (&[high, low, incarnation, epoch, time, start, end, crc, copied], pieces) =
            numbers.split_first_chunk()?;
        let signed = |number: u64| (number < NUMBERS_BELOW).then_some(number.cast_signed());
        let epoch = LeaderEpoch::new(epoch.try_into().ok()?);
        let (pieces, _) = pieces.as_chunks();
        Some(Self {
            writer: SchemaLeadership { topic: Uuid::from_halves(high, low), incarnation, epoch },
            written_at: Timestamp::new(signed(time)?),
            start: Offset::new(signed(start)?),
            end: Offset::new(signed(end)?),
            last_crc: crc.try_into().ok()?,
            copied_pieces: copied.try_into().ok()?,
            pieces: pieces.iter().map(|&[start, random]| SchemaPiece { start, random }).collect(),
        })
    }
}

#[cfg(test)]
mod tests;
