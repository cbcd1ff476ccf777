//! The buffer into which handlers write a response.

use std::collections::VecDeque;

use crate::connection::{Inserted, InsertedParts};
use crate::io::MemoryRange;
use crate::log::Part;
use crate::protocol::{Array, ArrayWriter, Field, Response, Writer, write_response};

/// Number of bytes at the start of a shared response that are copied for each client. They cover
/// the length, header and throttle time of a Metadata response.
const OWN_HEAD_BYTES: usize = 16;
/// A larger response leaves together with its buffer. A copy would double its memory, and each
/// shard would keep a buffer for the largest response that it has ever written.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// Buffer for one response: the encoded bytes and the parts to insert into them.
#[derive(Debug, Default)]
pub struct Responder {
    writer: Writer,
    parts: VecDeque<Part>,
}

/// A response that several connections can send without copying it.
#[derive(Debug)]
pub(crate) struct SharedFrame {
    head: Writer,
    rest: MemoryRange,
}

impl SharedFrame {
    pub(crate) fn is_unshared(&self) -> bool {
        self.rest.is_unshared()
    }
}

impl From<Part> for Inserted {
    #[inline]
    fn from(part: Part) -> Self {
        match part {
            Part::Memory(range) => Self::Memory(range),
            Part::File { file, position, len } => Self::File { file, position, len },
        }
    }
}

impl Responder {
    /// Turns the written response into a frame that other connections can send too. Everything
    /// after the first `OWN_HEAD_BYTES` moves into shared memory.
    pub(crate) fn share(&mut self) -> SharedFrame {
        let mut bytes = self.writer.cut_from(OWN_HEAD_BYTES);
        bytes.shrink_to_fit();
        let after_head = OWN_HEAD_BYTES..bytes.len();
        let rest = MemoryRange::from_vec(bytes).slice(after_head);
        self.parts.push_back(Part::Memory(rest.clone()));
        SharedFrame { head: self.writer.clone(), rest }
    }

    /// Replaces the buffer's contents with a shared response.
    pub(crate) fn repeat(&mut self, correlation_id: i32, frame: &SharedFrame) {
        self.writer.clone_from(&frame.head);
        self.writer.set_correlation_id(correlation_id);
        self.parts.clear();
        self.parts.push_back(Part::Memory(frame.rest.clone()));
    }

    /// Replaces the buffer's contents with an encoded response frame. The encoder leaves gaps for
    /// record data, and `parts` fill these gaps in order.
    pub fn respond<'a, M: Response<'a>>(
        &mut self,
        correlation_id: i32,
        version: i16,
        response: &M,
        parts: impl IntoIterator<Item = Part>,
    ) {
        self.writer.clear();
        self.parts.clear();
        self.parts.extend(parts);
        // Encoding cannot fail: all names and numbers were validated on arrival.
        write_response(&mut self.writer, correlation_id, version, response)
            .expect("a response that fits its frame");
    }

    /// Replaces the buffer's contents with a response that has the encoded `array`.
    pub(crate) fn respond_around<'a, T: Field<'a>, M: Response<'a>>(
        &mut self,
        correlation_id: i32,
        array: ArrayWriter,
        response: impl FnOnce(Array<'a, T>) -> M,
    ) {
        self.writer.clear();
        self.parts.clear();
        array
            .write_response(&mut self.writer, correlation_id, response)
            .expect("a response that fits its frame");
    }

    /// Whether [`Responder::take_bytes`] hands the buffer over instead of copying it.
    #[inline]
    pub fn is_too_large_to_keep(&self) -> bool {
        self.writer.bytes().len() > KEPT_BYTES_MAX
    }

    /// Returns the encoded bytes, without the inserted parts. Call it after all other methods.
    pub fn take_bytes(&mut self) -> Vec<u8> {
        if !self.is_too_large_to_keep() {
            return self.writer.bytes().to_vec();
        }
        let mut bytes = core::mem::take(&mut self.writer).into_bytes();
        bytes.shrink_to_fit();
        bytes
    }

    /// The encoded bytes, without the inserted parts.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        self.writer.bytes()
    }

    /// Length of the frame, including the inserted parts.
    pub fn len(&self) -> usize {
        self.writer.len()
    }

    pub fn is_empty(&self) -> bool {
        self.writer.is_empty()
    }

    /// Sets the response's throttle time, if its version has the field.
    pub fn set_throttle_time(&mut self, time: core::time::Duration) {
        self.writer.set_throttle_time_ms(i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
    }

    pub fn error_codes(&self) -> &[i16] {
        self.writer.error_codes()
    }

    /// Takes the parts to insert, each with its offset in the encoded bytes.
    ///
    /// # Panics
    /// Panics if the parts do not exactly fill the gaps that the encoder left for them.
    pub fn take_parts(&mut self) -> InsertedParts {
        let mut inserted = InsertedParts::with_capacity(self.parts.len());
        for cut in self.writer.cuts() {
            let mut left = cut.bytes as u64;
            while left > 0 {
                let part = self.parts.pop_front().expect("the parts fill the cuts");
                left = left.checked_sub(part.len()).expect("no part reaches over a cut");
                inserted.push((cut.position, part.into()));
            }
        }
        assert!(self.parts.is_empty(), "every part has its cut");
        inserted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{ApiKey, Message as _, ResponseHeader};

    #[test]
    fn an_answer_says_how_long_to_wait_and_what_went_wrong() {
        use crate::protocol::messages::produce::{
            PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
        };
        let partitions = [PartitionProduceResponse { error_code: 3, ..Default::default() }];
        let topics = [TopicProduceResponse {
            partition_responses: crate::protocol::Array::new(&partitions),
            ..Default::default()
        }];
        let responses = crate::protocol::Array::new(&topics);
        let response = ProduceResponse { responses, ..Default::default() };
        for version in [3, 8, 9, 12] {
            let mut responder = Responder::default();
            responder.respond(7, version, &response, []);
            responder.set_throttle_time(core::time::Duration::from_millis(1234));
            let (_, body) =
                ResponseHeader::split_frame(&responder.bytes()[4..], ApiKey::Produce, version)
                    .unwrap();
            let decoded = ProduceResponse::decode(body, version).unwrap();
            assert_eq!(decoded.throttle_time_ms, 1234);
            assert_eq!(responder.error_codes(), [3]);
            responder.respond(7, version, &ProduceResponse::default(), []);
            assert_eq!(responder.error_codes(), [0; 0]);
        }
    }
}
