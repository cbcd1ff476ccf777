//! Recompresses batches for topics whose `compression.type` differs from the producer's codec.

use super::building::write_batch;
use super::{BatchHeader, BuildError, Compression};

/// Appends the batch to `out` in another codec and returns the new header. `section` holds the
/// uncompressed records from [`super::Batch::section`].
///
/// Offsets, timestamps, producer fields, flags and the record bytes stay unchanged. Kafka
/// re-encodes the records instead (relative to the first timestamp, without attributes), but
/// readers cannot see the difference. As in Kafka, the caller should skip control batches and must
/// check the result against `max.message.bytes` again.
///
/// # Errors
///
/// Fails if the new batch is too long for its length field. `out` is then unchanged.
pub fn recompress(
    header: &BatchHeader,
    section: &[u8],
    compression: Compression,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, BuildError> {
    write_batch(*header, section, compression, out)
}
