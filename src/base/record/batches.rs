//! Iterates over consecutive batches in a byte range: a segment, a fetch response or a WAL entry.

use super::crc::crc32c;
use super::header::{CHECKED_FROM, HEADER_BYTES};
use super::{BatchHeader, Codec, DecompressError, HeaderError, Records, decompress};

/// A complete batch of format 2, borrowed from a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batch<'a> {
    header: BatchHeader,
    bytes: &'a [u8],
}

/// Why a batch's records cannot be decompressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SectionError {
    /// The attributes specify codec 5, 6 or 7, which do not exist.
    UnknownCodec(u8),
    /// The compressed data is corrupt, or its output exceeds the limit.
    Decompress(DecompressError),
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`, without checking its checksum or records.
    ///
    /// # Errors
    ///
    /// Fails if the batch is incomplete or is not of format 2.
    #[inline]
    pub fn first(bytes: &'a [u8]) -> Result<Self, HeaderError> {
        let header = BatchHeader::decode(bytes)?;
        match bytes.get(..header.total_bytes()) {
            Some(bytes) => Ok(Self { header, bytes }),
            None => Err(HeaderError::Partial { bytes_needed: header.total_bytes() }),
        }
    }

    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// All bytes of the batch, header included.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The records as they are stored, compressed or not.
    pub fn stored_section(&self) -> &'a [u8] {
        &self.bytes[HEADER_BYTES..]
    }

    /// Whether the checksum matches. It does not cover the base offset, the length or the leader
    /// epoch.
    pub fn checksum_holds(&self) -> bool {
        crc32c(&self.bytes[CHECKED_FROM..]) == self.header.crc
    }

    /// Returns the uncompressed records: borrowed from the batch, or decompressed into `scratch`.
    ///
    /// # Errors
    ///
    /// Fails if the codec is unknown, the data is corrupt, or the output exceeds `bytes_max`.
    pub fn section<'b>(
        &self,
        bytes_max: usize,
        scratch: &'b mut Vec<u8>,
    ) -> Result<&'b [u8], SectionError>
    where
        'a: 'b,
    {
        match self.header.attributes.codec() {
            Err(id) => Err(SectionError::UnknownCodec(id)),
            Ok(Codec::None) => Ok(self.stored_section()),
            Ok(codec) => {
                decompress(codec, self.stored_section(), bytes_max, scratch)
                    .map_err(SectionError::Decompress)?;
                Ok(scratch)
            }
        }
    }

    /// Iterates over the records, decompressing them as [`Batch::section`] does.
    ///
    /// # Errors
    ///
    /// See [`Batch::section`].
    pub fn records<'b>(
        &self,
        bytes_max: usize,
        scratch: &'b mut Vec<u8>,
    ) -> Result<Records<'b>, SectionError>
    where
        'a: 'b,
    {
        Ok(Records::new(&self.header, self.section(bytes_max, scratch)?))
    }
}

/// How a range of batches ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchesEnd {
    /// The range ends on a batch boundary.
    Exact,
    /// The range ends inside a batch, as a fetch response or a torn file may.
    Partial {
        /// The number of bytes needed, counted from [`Batches::position`]: the size of the whole
        /// batch if its length is known, otherwise the size of a header.
        bytes_needed: usize,
    },
    /// The next message has format 0 or 1.
    OldFormat(u8),
    /// The next bytes are not a batch.
    Garbage(HeaderError),
}

/// Yields each complete batch of a byte range in turn.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Batches<'a> {
    /// Creates an iterator over the batches in `bytes`, which must start on a batch boundary.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// The total size of the batches yielded so far.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Why iteration stops here; `None` if another batch follows.
    pub fn end(&self) -> Option<BatchesEnd> {
        let rest = &self.bytes[self.position..];
        if rest.is_empty() {
            return Some(BatchesEnd::Exact);
        }
        match Batch::first(rest) {
            Ok(_) => None,
            Err(HeaderError::Partial { bytes_needed }) => {
                Some(BatchesEnd::Partial { bytes_needed })
            }
            Err(HeaderError::OldFormat(magic)) => Some(BatchesEnd::OldFormat(magic)),
            Err(error) => Some(BatchesEnd::Garbage(error)),
        }
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Batch<'a>;

    fn next(&mut self) -> Option<Batch<'a>> {
        let batch = Batch::first(&self.bytes[self.position..]).ok()?;
        self.position += batch.bytes.len();
        Some(batch)
    }
}
