//! The generator's requests on a [`crate::protocol::Link`].

use crate::types::Instant;

pub(super) type Link = crate::protocol::Link<Outgoing>;
pub(super) type Request = crate::protocol::LinkRequest<Outgoing>;

/// A batch on its way, kept until it is acknowledged.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    pub(super) partition: i32,
    /// Its place among all batches of its producer.
    pub(super) number: u64,
    pub(super) bytes: Vec<u8>,
    /// The template whose records the bytes are, and how many of them.
    pub(super) holds: Option<(usize, usize)>,
    /// When each of its records was due.
    pub(super) due: Vec<Instant>,
    pub(super) payload_bytes: u64,
}

impl AsRef<[u8]> for Outgoing {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
