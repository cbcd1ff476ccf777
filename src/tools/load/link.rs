//! Connection and request types of the load generator, built on [`crate::protocol::Link`].

use crate::types::Instant;

pub(super) type Link = crate::protocol::Link<Outgoing>;
pub(super) type Request = crate::protocol::LinkRequest<Outgoing>;

/// A batch that is queued or in flight, kept until it is acknowledged.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    pub(super) partition: i32,
    /// Position of the batch among all batches of its producer.
    pub(super) number: u64,
    pub(super) bytes: Vec<u8>,
    /// Describes the current content of `bytes`: the index of the batch template it was copied
    /// from, and the number of records. Lets a reused buffer skip the copy.
    pub(super) holds: Option<(usize, usize)>,
    /// The due time of each record.
    pub(super) due: Vec<Instant>,
    pub(super) payload_bytes: u64,
}

impl AsRef<[u8]> for Outgoing {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
