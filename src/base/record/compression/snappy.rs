//! Snappy. The Java client uses the xerial library's framing: a 16-byte header, then blocks with
//! 4-byte length prefixes. Some clients send a single raw block instead, which Kafka also accepts.

use super::{DecompressError, reserve, resize_zeroed};

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
/// The framing version and the minimum compatible version, both 1. Readers ignore them.
const VERSIONS: &[u8; 8] = b"\0\0\0\x01\0\0\0\x01";
/// The uncompressed block size that the Java library uses.
const BLOCK_BYTES: usize = 32 * 1024;
/// Maximum ratio of output to input: a 3-byte element yields at most 64 bytes.
const EXPANSION_MAX: usize = 22;

pub(super) fn decompress(
    input: &[u8],
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    let mut blocks = Blocks::new(input)?;
    while blocks.next(bytes_max, out)? {}
    Ok(())
}

/// Decodes the input block by block.
pub(super) struct Blocks<'a> {
    rest: &'a [u8],
    framed: bool,
    ended: bool,
}

impl<'a> Blocks<'a> {
    pub(super) fn new(input: &'a [u8]) -> Result<Self, DecompressError> {
        let Some(rest) = input.strip_prefix(MAGIC) else {
            return Ok(Self { rest: input, framed: false, ended: false });
        };
        let rest = rest.get(VERSIONS.len()..).ok_or(DecompressError::Corrupt)?;
        Ok(Self { rest, framed: true, ended: rest.is_empty() })
    }

    /// Appends the next block to `out`, which may grow to `bytes_max` bytes. Returns `false` at the
    /// end of the input.
    pub(super) fn next(
        &mut self,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, DecompressError> {
        if self.ended {
            return Ok(false);
        }
        let mut block = std::mem::take(&mut self.rest);
        if self.framed {
            let (length, behind) = block.split_first_chunk().ok_or(DecompressError::Corrupt)?;
            let length = u32::from_be_bytes(*length) as usize;
            (block, self.rest) = behind.split_at_checked(length).ok_or(DecompressError::Corrupt)?;
        }
        self.ended = self.rest.is_empty();
        decompress_block(block, bytes_max, out)?;
        Ok(true)
    }
}

fn decompress_block(
    block: &[u8],
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    let announced = snap::raw::decompress_len(block).map_err(|_| DecompressError::Corrupt)?;
    if announced > block.len() * EXPANSION_MAX {
        return Err(DecompressError::Corrupt);
    }
    if announced > bytes_max - out.len() {
        return Err(DecompressError::TooLarge);
    }
    let start = out.len();
    reserve(out, announced, bytes_max);
    resize_zeroed(out, start + announced);
    let decoded = snap::raw::Decoder::new().decompress(block, &mut out[start..]);
    decoded.map(|_| ()).map_err(|_| DecompressError::Corrupt)
}

pub(super) fn compress(input: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(VERSIONS);
    let mut encoder = snap::raw::Encoder::new();
    for block in input.chunks(BLOCK_BYTES) {
        let length_at = out.len();
        let start = length_at + 4;
        resize_zeroed(out, start + snap::raw::max_compress_len(block.len()));
        let length = encoder.compress(block, &mut out[start..]).expect("there is room");
        out.truncate(start + length);
        out[length_at..start].copy_from_slice(&(length as u32).to_be_bytes());
    }
}
