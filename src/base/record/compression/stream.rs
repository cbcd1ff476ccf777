//! Streaming decompression, for callers that scan all records but keep none. A 1 MB batch can
//! expand to gigabytes.
//!
//! Memory use depends on the codec:
//!
//! - gzip: a 64 KiB buffer
//! - LZ4: one block, at most 4 MiB
//! - zstd: the window, of which at most 16 MiB are filled
//! - Snappy: one whole block, at most 22 times its compressed size

use std::io::Read;

use super::{Codec, DecompressError, gzip, lz4, resize_zeroed, snappy, zstd};

/// Maximum number of bytes decompressed at a time, for codecs that can pause at any byte.
const PIECE_BYTES: usize = 64 << 10;

enum Source<'a> {
    Stored(&'a [u8]),
    Gzip(gzip::Stream<'a>),
    Snappy(snappy::Blocks<'a>),
    Lz4(lz4::Blocks<'a>),
    Zstd(zstd::Stream<'a>),
}

/// A streaming decompressor that yields its output in pieces.
pub struct Decompressor<'a> {
    source: Source<'a>,
    buffer: Vec<u8>,
    /// The read position in `buffer`.
    at: usize,
    /// Bytes remaining until the output limit.
    left: usize,
}

impl core::fmt::Debug for Decompressor<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Decompressor({} bytes at hand)", self.buffer.len() - self.at)
    }
}

impl<'a> Decompressor<'a> {
    /// Starts to decompress `input`, with an output limit of `bytes_max`.
    ///
    /// # Errors
    ///
    /// Fails if the start of the input is corrupt.
    pub fn new(codec: Codec, input: &'a [u8], bytes_max: usize) -> Result<Self, DecompressError> {
        let source = match codec {
            Codec::None => Source::Stored(input),
            Codec::Gzip => Source::Gzip(gzip::Stream::new(input)),
            Codec::Snappy => Source::Snappy(snappy::Blocks::new(input)?),
            Codec::Lz4 => Source::Lz4(lz4::Blocks::new(input)?),
            Codec::Zstd => Source::Zstd(zstd::Stream::new(input)),
        };
        Ok(Self { source, buffer: Vec::new(), at: 0, left: bytes_max })
    }

    /// Returns the next piece of output, or an empty slice at the end.
    ///
    /// # Errors
    ///
    /// Fails if the input is corrupt or the output exceeds the limit.
    #[inline]
    pub fn fill(&mut self) -> Result<&[u8], DecompressError> {
        if self.at == self.buffer.len() {
            self.load()?;
        }
        Ok(&self.buffer[self.at..])
    }

    /// Consumes `count` of the bytes that [`Decompressor::fill`] returned.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        self.at += count;
        assert!(self.at <= self.buffer.len());
    }

    fn load(&mut self) -> Result<(), DecompressError> {
        let buffer = &mut self.buffer;
        self.at = match &mut self.source {
            Source::Stored(rest) => {
                let (piece, behind) = rest.split_at(rest.len().min(PIECE_BYTES));
                *rest = behind;
                buffer.clear();
                buffer.extend_from_slice(piece);
                0
            }
            Source::Gzip(stream) => read(stream, buffer)?,
            Source::Zstd(stream) => {
                buffer.clear();
                buffer.reserve_exact(PIECE_BYTES);
                stream.next(buffer)?;
                0
            }
            Source::Snappy(blocks) => {
                buffer.clear();
                while buffer.is_empty() && blocks.next(self.left, buffer)? {}
                0
            }
            Source::Lz4(blocks) => blocks.next(buffer)?,
        };
        let loaded = self.buffer.len() - self.at;
        self.left = self.left.checked_sub(loaded).ok_or(DecompressError::TooLarge)?;
        Ok(())
    }
}

/// Refills `buffer` from `stream`. Returns the start position of the new data, which is always 0.
fn read(stream: &mut impl Read, buffer: &mut Vec<u8>) -> Result<usize, DecompressError> {
    resize_zeroed(buffer, PIECE_BYTES);
    let read = stream.read(buffer).map_err(|_| DecompressError::Corrupt)?;
    buffer.truncate(read);
    Ok(0)
}
