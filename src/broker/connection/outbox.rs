//! A connection's send queue: owned bytes, memory ranges and file ranges, in order.

use std::collections::VecDeque;

use super::pipeline::Inserted;
use crate::io::{BLOCK_BYTES, Buffer, FileHandle, MemoryRange};
use crate::metrics::Mark;

#[derive(Debug)]
enum Segment {
    /// This many bytes, taken in order from the outbox's own buffer.
    Own(usize),
    Memory(MemoryRange),
    File {
        file: FileHandle,
        position: u64,
        len: u64,
    },
}

/// A contiguous piece of unsent data.
#[derive(Debug)]
pub enum Piece<'a> {
    Bytes(&'a [u8]),
    File { file: &'a FileHandle, position: u64, len: u64 },
}

/// Bytes sent to a connection, by source.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SentBytes {
    /// Headers and small responses.
    pub own: u64,
    /// Sent directly from shared memory ranges.
    pub memory: u64,
    /// Sent directly from files.
    pub file: u64,
}

/// The sending side of a connection.
#[derive(Debug, Default)]
pub struct Outbox {
    own: Vec<u8>,
    /// Index of the first unsent byte in `own`.
    own_start: usize,
    segments: VecDeque<Segment>,
    bytes: u64,
    pinned_bytes: u64,
    sent: SentBytes,
    sent_bytes: u64,
    /// For each queued response, the value that [`Outbox::sent_bytes`] has once the response is
    /// fully sent, and the mark that identifies its request.
    marks: VecDeque<(u64, Mark)>,
}

impl Outbox {
    /// Number of unsent bytes.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Unsent bytes in memory ranges, which the outbox keeps alive.
    pub fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes
    }

    /// Capacity of the outbox's own buffer.
    #[inline]
    pub fn capacity_bytes(&self) -> usize {
        self.own.capacity()
    }

    /// Appends bytes that `write` puts at the end of the buffer.
    pub fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let before = self.own.len();
        write(&mut self.own);
        let added = self.own.len() - before;
        if added == 0 {
            return;
        }
        self.bytes += added as u64;
        match self.segments.back_mut() {
            Some(Segment::Own(len)) => *len += added,
            _ => self.segments.push_back(Segment::Own(added)),
        }
    }

    /// Appends `bytes`. If they exceed an empty buffer, they become the buffer instead of being copied.
    pub fn take_over(&mut self, bytes: Vec<u8>) {
        let is_replaced = self.own.is_empty() && bytes.len() > self.own.capacity();
        self.write(|own| if is_replaced { *own = bytes } else { own.extend_from_slice(&bytes) });
    }

    pub fn push_memory(&mut self, range: MemoryRange) {
        self.bytes += range.len() as u64;
        self.pinned_bytes += range.len() as u64;
        self.segments.push_back(Segment::Memory(range));
    }

    pub fn push_file(&mut self, file: FileHandle, position: u64, len: u64) {
        self.bytes += len;
        self.segments.push_back(Segment::File { file, position, len });
    }

    /// Exchanges each memory range for which `replacement` returns parts with the same bytes. The
    /// driver may have begun to send the range: it counts only bytes.
    pub fn replace_memory<P: Iterator<Item = Inserted>>(
        &mut self,
        mut replacement: impl FnMut(&MemoryRange) -> Option<P>,
    ) {
        if self.pinned_bytes == 0 {
            return;
        }
        let bytes = self.bytes;
        for _ in 0..self.segments.len() {
            let segment = self.segments.pop_front().expect("they were counted");
            if let Segment::Memory(range) = &segment
                && let Some(parts) = replacement(range)
            {
                self.bytes -= range.len() as u64;
                self.pinned_bytes -= range.len() as u64;
                parts.for_each(|part| self.push(part));
            } else {
                self.segments.push_back(segment);
            }
        }
        assert_eq!(self.bytes, bytes, "the client has been told the length of its response");
    }

    #[inline]
    pub(super) fn push(&mut self, part: Inserted) {
        match part {
            Inserted::Memory(range) => self.push_memory(range),
            Inserted::File { file, position, len } => self.push_file(file, position, len),
        }
    }

    /// Marks the current end of the queue as the end of a response.
    pub fn mark(&mut self, mark: Mark) {
        self.marks.push_back((self.sent_bytes + self.bytes, mark));
    }

    /// Pops the mark of the next fully sent response.
    pub fn take_sent_mark(&mut self) -> Option<Mark> {
        let sent = self.sent_bytes;
        self.marks.pop_front_if(|(end, _)| *end <= sent).map(|(_, mark)| mark)
    }

    /// Iterates over the unsent data in order.
    pub fn pieces(&self) -> impl Iterator<Item = Piece<'_>> {
        let mut at = self.own_start;
        self.segments.iter().map(move |segment| match segment {
            Segment::Own(len) => {
                at += len;
                Piece::Bytes(&self.own[at - len..at])
            }
            Segment::Memory(range) => Piece::Bytes(range),
            Segment::File { file, position, len } => {
                Piece::File { file, position: *position, len: *len }
            }
        })
    }

    /// Returns the front of the queue as memory ranges that stay valid when the outbox changes.
    /// Bytes from the outbox's own buffer are copied, at most `BLOCK_BYTES` in total. Stops at that
    /// limit, at a file range, at `pieces_max` or at `bytes_max`.
    pub fn shared_front(&self, pieces_max: usize, bytes_max: usize) -> Vec<MemoryRange> {
        let (mut ranges, mut bytes_left) = (Vec::new(), bytes_max);
        let (mut own, mut copies) =
            (&self.own[self.own_start..], Buffer::with_capacity(BLOCK_BYTES));
        for segment in self.segments.iter().take(pieces_max) {
            let range = match segment {
                Segment::Own(len) if *len <= copies.remaining().min(bytes_left) => {
                    let (piece, rest) = own.split_at(*len);
                    own = rest;
                    copies.extend(piece);
                    copies.range(copies.len() - len..copies.len())
                }
                Segment::Memory(range) if bytes_left > 0 => {
                    range.slice(0..range.len().min(bytes_left))
                }
                _ => break,
            };
            bytes_left -= range.len();
            ranges.push(range);
        }
        ranges
    }

    /// Drops the first `bytes` of the queue after they were sent.
    ///
    /// # Panics
    /// Panics if fewer bytes are queued.
    pub fn sent(&mut self, mut bytes: u64) {
        self.bytes -= bytes;
        self.sent_bytes += bytes;
        while bytes > 0 {
            let segment = self.segments.front_mut().expect("bytes are counted");
            let (part, done) = match segment {
                Segment::Own(len) => {
                    let part = bytes.min(*len as u64);
                    *len -= part as usize;
                    self.own_start += part as usize;
                    self.sent.own += part;
                    (part, *len == 0)
                }
                Segment::Memory(range) => {
                    let part = bytes.min(range.len() as u64);
                    self.sent.memory += part;
                    self.pinned_bytes -= part;
                    let done = part == range.len() as u64;
                    if !done {
                        *range = range.slice(part as usize..range.len());
                    }
                    (part, done)
                }
                Segment::File { position, len, .. } => {
                    let part = bytes.min(*len);
                    *position += part;
                    *len -= part;
                    self.sent.file += part;
                    (part, *len == 0)
                }
            };
            bytes -= part;
            if done {
                self.segments.pop_front();
            }
        }
        self.compact();
    }

    fn compact(&mut self) {
        if self.own_start == self.own.len() {
            self.own.clear();
            self.own_start = 0;
        } else if self.own_start > self.own.len() / 2 {
            self.own.drain(..self.own_start);
            self.own_start = 0;
        }
    }

    /// Returns and resets the counts of sent bytes.
    pub fn take_sent(&mut self) -> SentBytes {
        std::mem::take(&mut self.sent)
    }

    /// Frees the spare memory of an idle connection.
    pub fn rest(&mut self) {
        if self.own.is_empty() {
            self.own = Vec::new();
        }
        self.segments.shrink_to_fit();
        self.marks.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(outbox: &Outbox) -> Vec<u8> {
        let mut bytes = Vec::new();
        for piece in outbox.pieces() {
            let Piece::Bytes(piece) = piece else { panic!("no files here") };
            bytes.extend_from_slice(piece);
        }
        bytes
    }

    #[test]
    fn whatever_is_sent_first_the_rest_follows() {
        for step in 1..12 {
            let mut outbox = Outbox::default();
            outbox.write(|own| own.extend_from_slice(b"head"));
            outbox.push_memory(MemoryRange::copy_of(b"memory"));
            outbox.write(|own| own.extend_from_slice(b"between"));
            outbox.write(|own| own.extend_from_slice(b"more"));
            outbox.push_memory(MemoryRange::copy_of(b"end"));
            let whole = b"headmemorybetweenmoreend";
            let mut at = 0;
            while !outbox.is_empty() {
                assert_eq!(content(&outbox), &whole[at..]);
                let shared = outbox.shared_front(64, 9);
                let shared: Vec<u8> = shared.iter().flat_map(|range| range.to_vec()).collect();
                assert!(shared.len() <= 9 && whole[at..].starts_with(&shared));
                assert!(at > 0 || shared == b"headmemor");
                let part = step.min(whole.len() - at);
                outbox.sent(part as u64);
                at += part;
            }
            assert_eq!(outbox.pinned_bytes(), 0);
            assert_eq!(outbox.take_sent(), SentBytes { own: 15, memory: 9, file: 0 });
        }
    }
}
