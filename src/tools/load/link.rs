//! The generator's requests on a [`crate::protocol::Link`].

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
    /// The template index and the record count that `bytes` currently holds.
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
