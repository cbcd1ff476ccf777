//! Compression of a batch's records, compatible with Kafka's Java client.
//!
//! Decompression never exceeds its output limit. It allocates for actual output only, regardless of
//! the length that the input declares.

mod gzip;
mod lz4;
mod snappy;
mod stream;
mod zstd;

use core::fmt;
use core::ops::RangeInclusive;

pub(super) use self::lz4::has_linked_blocks;
pub use self::stream::Decompressor;

/// The compression codecs, with their ids in the batch attributes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Codec {
    /// Not compressed.
    #[default]
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Snappy blocks in the Java library's framing, or a single raw block.
    Snappy = 2,
    /// The LZ4 frame format.
    Lz4 = 3,
    /// RFC 8878 (KIP-110).
    Zstd = 4,
}

impl Codec {
    /// All codecs, in id order.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Looks up a codec by its id on the wire.
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.get(usize::from(id)).copied()
    }

    /// The codec's id on the wire.
    pub const fn id(self) -> u8 {
        self as u8
    }

    /// Looks up a codec by its name in Kafka's settings and tools.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// The codec's name in Kafka's settings and tools.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// The valid range of `compression.<codec>.level` (KIP-390); `None` for codecs without levels.
    /// Gzip also accepts -1 for its default.
    pub const fn levels(self) -> Option<RangeInclusive<i32>> {
        match self {
            Self::None | Self::Snappy => None,
            Self::Gzip => Some(1..=9),
            Self::Lz4 => Some(1..=17),
            Self::Zstd => Some(-131_072..=22),
        }
    }

    /// Kafka's default for `compression.<codec>.level`; 0 for codecs without levels.
    pub const fn level_default(self) -> i32 {
        match self {
            Self::None | Self::Snappy => 0,
            Self::Gzip => -1,
            Self::Lz4 => 9,
            Self::Zstd => 3,
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A codec with a valid compression level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Compression {
    codec: Codec,
    level: i32,
}

impl Compression {
    /// A codec at its default level.
    pub const fn new(codec: Codec) -> Self {
        Self { codec, level: codec.level_default() }
    }

    /// Creates a codec with a compression level; `None` if the codec does not have this level.
    ///
    /// The lz4 level is validated but ignored: all levels use the fast mode, like Kafka's default,
    /// because only the C library implements the high-compression mode.
    pub fn with_level(codec: Codec, level: i32) -> Option<Self> {
        let exists = codec.levels().is_some_and(|levels| levels.contains(&level));
        (exists || level == codec.level_default()).then_some(Self { codec, level })
    }

    pub const fn codec(self) -> Codec {
        self.codec
    }
}

/// Why decompression failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecompressError {
    /// The output would be larger than the limit.
    TooLarge,
    /// The input is malformed, is truncated, has trailing bytes, or fails its checksum.
    Corrupt,
}

/// Decompresses `input` into `out`, replacing its content. After an error, the content of `out` is
/// unspecified.
///
/// # Errors
///
/// Fails if the output exceeds `bytes_max` or the input is corrupt.
pub fn decompress(
    codec: Codec,
    input: &[u8],
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    out.clear();
    match codec {
        Codec::None if input.len() > bytes_max => Err(DecompressError::TooLarge),
        Codec::None => {
            out.extend_from_slice(input);
            Ok(())
        }
        Codec::Gzip => gzip::decompress(input, bytes_max, out),
        Codec::Snappy => snappy::decompress(input, bytes_max, out),
        Codec::Lz4 => lz4::decompress(input, bytes_max, out),
        Codec::Zstd => zstd::decompress(input, bytes_max, out),
    }
}

/// Compresses `input` and appends the result to `out`.
///
/// # Panics
///
/// Panics if the codec's library runs out of memory.
pub fn compress(compression: Compression, input: &[u8], out: &mut Vec<u8>) {
    match compression.codec {
        Codec::None => out.extend_from_slice(input),
        Codec::Gzip => gzip::compress(compression.level, input, out),
        Codec::Snappy => snappy::compress(input, out),
        Codec::Lz4 => lz4::compress(input, out),
        Codec::Zstd => zstd::compress(compression.level, input, out),
    }
}

/// Reserves `additional` bytes. Capacity doubles up to `bytes_max`, and beyond that grows only as
/// needed.
fn reserve(out: &mut Vec<u8>, additional: usize, bytes_max: usize) {
    if out.capacity() - out.len() < additional {
        let doubled = out.capacity().saturating_mul(2).min(bytes_max);
        out.reserve_exact(additional.max(doubled - out.len().min(doubled)));
    }
}

/// Like `resize` with zeros. An unoptimized `resize` writes one byte at a time, which would take most
/// of the time of tests with compressed batches.
fn resize_zeroed(bytes: &mut Vec<u8>, len: usize) {
    if cfg!(debug_assertions) {
        bytes.extend_from_slice(&vec![0; len.saturating_sub(bytes.len())]);
    }
    bytes.resize(len, 0);
}

#[cfg(test)]
mod tests;
