//! Cuts a stream into the pieces that become chunks of the cache without a further copy.

use std::io::{self, Read};

use crate::tier::CHUNK_BYTES;

/// Reads up to `len` bytes. The first error should end the iteration.
pub(crate) fn pieces(reader: impl Read, len: u64) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let mut reader = reader.take(len);
    core::iter::from_fn(move || {
        let len = reader.limit().min(CHUNK_BYTES.into());
        let mut piece = Vec::with_capacity(len as usize);
        let read = reader.by_ref().take(len).read_to_end(&mut piece);
        if reader.limit() == 0 {
            // An HTTP connection is reused only once its body has reported its end.
            let _ = reader.get_mut().read(&mut [0]);
        }
        read.map(|count| (count > 0).then_some(piece)).transpose()
    })
}
