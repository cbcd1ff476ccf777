//! Finds the bytes of evicted chunks again, and tells readers what to use instead of those chunks.
//! `held.rs` decides when.

use super::read::{Part, Parts, ReadError, Step};
use super::{Log, Place};
use crate::io::{Buffer, MemoryRange};
use crate::types::{Map, Offset, Position};

/// Bytes of a segment that were once in the tail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentRange {
    /// The log's [`content_version`] at that time.
    pub(super) version: u64,
    pub(super) segment_base_offset: Offset,
    pub(super) start: Position,
    /// May lie in the padding after the segment's last batch.
    pub(super) end: Position,
}

/// Changes whenever a position in a segment may come to mean other bytes. Retention changes the
/// layout too, once for each segment, but leaves the remaining segments as they are.
pub(super) fn content_version(log: &Log) -> u64 {
    log.layout - log.removed().segments
}

impl SegmentRange {
    /// Ranges can be joined if this is equal.
    pub(super) fn segment(self) -> (u64, Offset) {
        (self.version, self.segment_base_offset)
    }

    pub(super) fn spanning(self, other: Self) -> Self {
        assert_eq!(self.segment(), other.segment());
        Self { start: self.start.min(other.start), end: self.end.max(other.end), ..self }
    }

    /// Resolves the range as the log has it now: in the file, except for a partial last block.
    ///
    /// # Errors
    ///
    /// The log no longer has these bytes, or cannot read them.
    pub fn step(&self, log: &Log) -> Result<Step<Parts>, ReadError> {
        let Self { version, segment_base_offset, start, end } = *self;
        let size = log.segment_size(segment_base_offset);
        let size = size.filter(|_| version == content_version(log)).ok_or(ReadError::Truncated)?;
        let place = Place { segment_base_offset, position: start };
        log.parts(place, end.min(size).get().saturating_sub(start.get()))
    }
}

/// What becomes of a reader's range of a recalled chunk.
#[derive(Debug)]
pub enum Recalled {
    /// These parts have the same bytes.
    Replaced(Parts),
    /// Nothing can take its place, and the reader must end.
    GivenUp,
}

#[derive(Debug)]
struct RecalledChunk {
    /// Keeps the address from being reused while a shard has yet to apply the recall.
    _memory: MemoryRange,
    /// The chunk's bytes, without padding. `None` if the chunk is given up.
    parts: Option<Parts>,
}

/// The chunks that a pool takes back from the readers of all shards.
#[derive(Debug, Default)]
pub struct Recall {
    /// By address. It is never iterated, so addresses decide no order.
    chunks: Map<usize, RecalledChunk>,
}

/// Up to `len` bytes of `parts`, after the first `skipped`.
fn slice(parts: &[Part], mut skipped: u64, mut len: u64) -> Parts {
    let mut sliced = Parts::new();
    for part in parts {
        let from = skipped.min(part.len());
        let taken = len.min(part.len() - from);
        (skipped, len) = (skipped - from, len - taken);
        match part {
            _ if taken == 0 => {}
            Part::Memory(range) => {
                sliced.push(Part::Memory(range.slice(from as usize..(from + taken) as usize)));
            }
            Part::File { file, position, .. } => {
                sliced.push(Part::File {
                    file: file.clone(),
                    position: position + from,
                    len: taken,
                });
            }
        }
    }
    sliced
}

impl Recall {
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Adds a chunk whose bytes begin `skipped_bytes` into `parts`.
    pub(super) fn replace(&mut self, chunk: &Buffer, parts: &[Part], skipped_bytes: u64) {
        self.insert(chunk, Some(slice(parts, skipped_bytes, chunk.len() as u64)));
    }

    pub(super) fn give_up(&mut self, chunk: &Buffer) {
        self.insert(chunk, None);
    }

    fn insert(&mut self, chunk: &Buffer, parts: Option<Parts>) {
        let memory = chunk.range(0..0);
        self.chunks.insert(memory.allocation().0, RecalledChunk { _memory: memory, parts });
    }

    /// Returns `None` if `range` is in none of the chunks.
    pub fn of(&self, range: &MemoryRange) -> Option<Recalled> {
        let (address, start) = range.allocation();
        let Some(parts) = &self.chunks.get(&address)?.parts else { return Some(Recalled::GivenUp) };
        let parts = slice(parts, start as u64, range.len() as u64);
        let bytes: u64 = parts.iter().map(Part::len).sum();
        assert_eq!(bytes, range.len() as u64, "the log has all that was read from the chunk");
        Some(Recalled::Replaced(parts))
    }
}
