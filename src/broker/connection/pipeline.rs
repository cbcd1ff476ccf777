//! Sends responses in request order, even if they become ready out of order.

use std::collections::VecDeque;

use smallvec::SmallVec;

use super::outbox::Outbox;
use crate::io::{FileHandle, MemoryRange};
use crate::metrics::Mark;

/// A request's sequence number on its connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Turn(u64);

/// A part of a response that is sent from shared memory or a file without copying.
#[derive(Clone, Debug)]
pub enum Inserted {
    Memory(MemoryRange),
    File { file: FileHandle, position: u64, len: u64 },
}

/// The inserted parts of a response, each with its offset in the encoded bytes, in ascending order.
pub type InsertedParts = SmallVec<(usize, Inserted), 4>;

/// An encoded response, and the parts to insert into it when it is sent.
#[derive(Clone, Debug)]
pub struct Response {
    /// Identifies the request.
    pub mark: Mark,
    /// The encoded bytes, starting with the length prefix.
    pub bytes: Vec<u8>,
    pub inserted: InsertedParts,
}

impl Response {
    /// Total length, including the inserted parts.
    fn len(&self) -> u64 {
        let part = |(_, part): &(usize, Inserted)| match part {
            Inserted::Memory(range) => range.len() as u64,
            Inserted::File { len, .. } => *len,
        };
        self.bytes.len() as u64 + self.inserted.iter().map(part).sum::<u64>()
    }

    fn send(self, outbox: &mut Outbox) {
        if self.inserted.is_empty() {
            outbox.take_over(self.bytes);
            return outbox.mark(self.mark);
        }
        write_out(self.mark, &self.bytes, self.inserted, outbox);
    }
}

/// Writes a response directly to the outbox. The response must be next in order.
pub fn write_out(mark: Mark, bytes: &[u8], inserted: InsertedParts, outbox: &mut Outbox) {
    let mut at = 0;
    for (place, part) in inserted {
        outbox.write(|own| own.extend_from_slice(&bytes[at..place]));
        at = place;
        outbox.push(part);
    }
    outbox.write(|own| own.extend_from_slice(&bytes[at..]));
    outbox.mark(mark);
}

#[derive(Debug)]
enum Slot {
    Waiting,
    Ready(Box<Response>),
    /// The request gets no response.
    Silent,
}

/// The requests of a connection whose responses are not in the outbox yet.
#[derive(Debug, Default)]
pub struct Pipeline {
    slots: VecDeque<Slot>,
    first: u64,
    bytes: u64,
    /// `bytes` without the inserted parts.
    own_bytes: usize,
}

impl Pipeline {
    /// Memory held by responses that wait for earlier responses.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        self.own_bytes
    }

    /// Number of outstanding requests.
    #[inline]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Total length of the responses that wait for earlier responses.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Reserves the slot for a new request.
    pub fn begin(&mut self) -> Turn {
        self.slots.push_back(Slot::Waiting);
        Turn(self.first + self.slots.len() as u64 - 1)
    }

    /// Whether the request at `turn` is the next to be answered.
    pub fn is_next(&self, turn: Turn) -> bool {
        turn.0 == self.first
    }

    /// Whether `turn` is the most recent request.
    pub fn is_last(&self, turn: Turn) -> bool {
        turn.0 + 1 == self.first + self.slots.len() as u64
    }

    /// Records that the response for `turn` was written directly to the outbox.
    ///
    /// # Panics
    /// Panics if `turn` is not next in order.
    pub fn answered(&mut self, turn: Turn, outbox: &mut Outbox) {
        assert!(self.is_next(turn));
        self.advance();
        self.flush(outbox);
    }

    /// Sends the response for `turn` once all earlier responses are ready. `None` means that the
    /// request gets no response.
    pub fn respond(&mut self, turn: Turn, response: Option<Response>, outbox: &mut Outbox) {
        let index = usize::try_from(turn.0 - self.first).expect("answered once");
        self.bytes += response.as_ref().map_or(0, Response::len);
        self.own_bytes += response.as_ref().map_or(0, |response| response.bytes.len());
        self.slots[index] =
            response.map_or(Slot::Silent, |response| Slot::Ready(Box::new(response)));
        self.flush(outbox);
    }

    /// As [`Outbox::replace_memory`], for the responses that wait for earlier ones.
    pub fn replace_memory<P: Iterator<Item = Inserted>>(
        &mut self,
        mut replacement: impl FnMut(&MemoryRange) -> Option<P>,
    ) {
        for slot in &mut self.slots {
            let Slot::Ready(response) = slot else { continue };
            for (place, part) in std::mem::take(&mut response.inserted) {
                if let Inserted::Memory(range) = &part
                    && let Some(parts) = replacement(range)
                {
                    response.inserted.extend(parts.map(|part| (place, part)));
                } else {
                    response.inserted.push((place, part));
                }
            }
        }
    }

    fn advance(&mut self) {
        self.slots.pop_front();
        self.first += 1;
    }

    fn flush(&mut self, outbox: &mut Outbox) {
        while let Some(slot) = self.slots.pop_front_if(|slot| !matches!(slot, Slot::Waiting)) {
            self.first += 1;
            if let Slot::Ready(response) = slot {
                self.bytes -= response.len();
                self.own_bytes -= response.bytes.len();
                response.send(outbox);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::outbox::Piece;
    use super::*;
    use crate::types::Instant;

    const MARK: Mark = Mark { api: crate::protocol::ApiKey::Fetch, ready: Instant::new(7) };

    fn response(text: &str) -> Option<Response> {
        let bytes = text.as_bytes().to_vec();
        Some(Response { mark: MARK, bytes, inserted: SmallVec::new() })
    }

    #[test]
    fn a_response_waits_for_those_before_it() {
        let (mut pipeline, mut outbox) = (Pipeline::default(), Outbox::default());
        let turns: Vec<Turn> = (0..4).map(|_| pipeline.begin()).collect();
        pipeline.respond(turns[2], response("c"), &mut outbox);
        pipeline.respond(turns[1], None, &mut outbox);
        assert!(outbox.is_empty() && pipeline.is_next(turns[0]));
        assert_eq!(pipeline.bytes(), 1);
        let memory = Inserted::Memory(MemoryRange::copy_of(b"xy"));
        let inserted = [(1, memory)].into();
        let first = Response { mark: MARK, bytes: b"ab".to_vec(), inserted };
        pipeline.respond(turns[0], Some(first), &mut outbox);
        pipeline.answered(turns[3], &mut outbox);
        assert!(pipeline.is_empty() && pipeline.bytes() == 0);
        let sent: Vec<u8> = outbox
            .pieces()
            .flat_map(|piece| match piece {
                Piece::Bytes(bytes) => bytes.to_vec(),
                Piece::File { .. } => unreachable!(),
            })
            .collect();
        assert_eq!(sent, b"axybc");
        outbox.sent(3);
        assert_eq!(outbox.take_sent_mark(), None, "half a response");
        outbox.sent(1);
        assert_eq!((outbox.take_sent_mark(), outbox.take_sent_mark()), (Some(MARK), None));
        outbox.sent(1);
        assert_eq!((outbox.take_sent_mark(), outbox.take_sent_mark()), (Some(MARK), None));
    }
}
