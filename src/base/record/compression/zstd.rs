//! Zstandard (RFC 8878).
//!
//! If the caller needs all output, frames are decoded in one call. This avoids the streaming
//! decoder, which allocates a window of the size that the frame header requests (up to 128 MiB)
//! even for a small output.

use std::io::Cursor;

use ::zstd::zstd_safe::{self, DCtx, DParameter, InBuffer, OutBuffer, zstd_sys::ZSTD_ErrorCode};

use super::DecompressError;

/// The smallest output buffer to try.
const OUTPUT_BYTES_MIN: usize = 16 * 1024;
/// Size of the first output buffer as a multiple of the input size, for frames that do not declare
/// their size. For frames that do, `EXPANSION_BELIEVED` is the largest multiple.
const EXPANSION_FIRST: usize = 8;
const EXPANSION_BELIEVED: usize = 64;
/// If the output buffer is too small, it grows by this factor and decoding starts again.
const GROWTH: usize = 4;

pub(super) fn decompress(
    input: &[u8],
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    let mut capacity = capacity_first(input, bytes_max)?;
    loop {
        out.reserve_exact(capacity);
        match zstd_safe::decompress(out, input) {
            // zstd may fill the vector's whole capacity, which can exceed `bytes_max`, so check the
            // length too.
            Ok(length) if length > bytes_max => return Err(DecompressError::TooLarge),
            Ok(_) => return Ok(()),
            Err(code) if code != OUTPUT_TOO_SMALL => return Err(DecompressError::Corrupt),
            Err(_) if out.capacity() >= bytes_max => return Err(DecompressError::TooLarge),
            Err(_) => {}
        }
        let grown = out.capacity().saturating_mul(GROWTH);
        capacity = grown.max(OUTPUT_BYTES_MIN).min(bytes_max);
        // Free the old buffer before allocating a larger one; its content is not needed.
        *out = Vec::new();
    }
}

/// Log2 of the largest window, as in Kafka's reader: 128 MiB, which level 22 needs.
const WINDOW_LOG_MAX: u32 = 27;

/// The most memory that a stream may fill. Levels up to 19 have windows of at most 8 MiB. A larger
/// window is only address space until the output reaches it, so it limits the output instead.
const FILLED_BYTES_MAX: usize = 16 << 20;

/// A streaming decoder.
pub(super) struct Stream<'a> {
    context: DCtx<'static>,
    input: InBuffer<'a>,
    output_bytes: usize,
    is_in_frame: bool,
}

impl<'a> Stream<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        let mut context = DCtx::create();
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).expect("a valid size");
        Self { context, input: InBuffer::around(input), output_bytes: 0, is_in_frame: true }
    }

    /// Replaces the content of `out` by the next bytes, up to its capacity. It is empty at the end.
    pub(super) fn next(&mut self, out: &mut Vec<u8>) -> Result<(), DecompressError> {
        out.clear();
        while out.is_empty() && (self.is_in_frame || self.input.pos < self.input.src.len()) {
            let before = self.input.pos;
            let wanted =
                self.context.decompress_stream(&mut OutBuffer::around(out), &mut self.input);
            self.is_in_frame = wanted.map_err(|_| DecompressError::Corrupt)? != 0;
            if self.is_in_frame && out.is_empty() && self.input.pos == before {
                return Err(DecompressError::Corrupt);
            }
        }
        self.output_bytes += out.len();
        match self.output_bytes.min(self.context.sizeof()) > FILLED_BYTES_MAX {
            true => Err(DecompressError::TooLarge),
            false => Ok(()),
        }
    }
}

/// Chooses the output capacity for the first decoding attempt. The size that the frame declares is
/// untrusted, so the capacity is capped at a multiple of the input size.
fn capacity_first(input: &[u8], bytes_max: usize) -> Result<usize, DecompressError> {
    let at_least = |expansion: usize| {
        input.len().saturating_mul(expansion).max(OUTPUT_BYTES_MIN).min(bytes_max)
    };
    match zstd_safe::get_frame_content_size(input) {
        Err(_) => Err(DecompressError::Corrupt),
        Ok(None) => Ok(at_least(EXPANSION_FIRST)),
        Ok(Some(bytes)) if bytes > bytes_max as u64 => Err(DecompressError::TooLarge),
        Ok(Some(bytes)) => Ok(at_least(EXPANSION_BELIEVED).min(bytes as usize)),
    }
}

/// The zstd error code for an output buffer that is too small. The library returns error codes
/// negated, in an unsigned type.
const OUTPUT_TOO_SMALL: usize =
    (ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize).wrapping_neg();

pub(super) fn compress(level: i32, input: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.reserve(zstd_safe::compress_bound(input.len()));
    let mut output = Cursor::new(out);
    output.set_position(start as u64);
    let written = zstd_safe::compress(&mut output, input, level);
    written.expect("there is room, and the library has memory");
}
