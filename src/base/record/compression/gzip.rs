//! Gzip (RFC 1952). Input may have several members; Kafka writes one.

use std::io::{Read as _, Write as _};

use super::DecompressError;

/// Size of the first output allocation. The output buffer then doubles each time it fills up.
const STEP_BYTES: usize = 16 * 1024;

/// A streaming decoder.
pub(super) type Stream<'a> = flate2::bufread::MultiGzDecoder<&'a [u8]>;

pub(super) fn decompress(
    input: &[u8],
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    let mut decoder = Stream::new(input);
    loop {
        // Read one byte past the limit to detect oversized output.
        let step = out.len().max(STEP_BYTES).min(bytes_max.saturating_add(1) - out.len());
        out.reserve_exact(step);
        let read = decoder.by_ref().take(step as u64).read_to_end(out);
        let read = read.map_err(|_| DecompressError::Corrupt)?;
        if out.len() > bytes_max {
            return Err(DecompressError::TooLarge);
        }
        if read < step {
            return Ok(());
        }
    }
}

pub(super) fn compress(level: i32, input: &[u8], out: &mut Vec<u8>) {
    let level = match u32::try_from(level) {
        Ok(level) => flate2::Compression::new(level),
        Err(_) => flate2::Compression::default(),
    };
    let mut encoder = flate2::write::GzEncoder::new(out, level);
    let written = encoder.write_all(input).and_then(|()| encoder.try_finish());
    written.expect("a vector takes every byte");
}
