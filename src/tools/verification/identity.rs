//! Self-identifying record values, protected by a checksum.

use crate::record::Crc32c;

/// Prefix that distinguishes verification values from other records in the topic.
const MAGIC: [u8; 4] = *b"MSv1";
/// Size of the header: magic, run, producer, partition, number and checksum.
const HEAD_BYTES: usize = 4 + 8 + 4 + 4 + 8 + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = 4;

/// The unique identity of a verification record, encoded in its value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Identity {
    /// Id that distinguishes this run's records from those of other runs.
    pub run: u64,
    /// The producer that wrote the record.
    pub producer: u32,
    /// The partition that the record was written to.
    pub partition: i32,
    /// The record's sequence number for this producer and partition, starting at 0.
    pub number: u64,
}

/// Error: a value starts with the magic prefix but is truncated or corrupt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damaged;

impl Identity {
    /// The `number` of every record in a transaction that its producer is going to abort.
    pub const ABORTED: u64 = 1 << 63;
    /// The length of a value without filler.
    pub const BYTES_MIN: usize = HEAD_BYTES;

    /// Encodes the identity as a value, padded with `filler_bytes` bytes.
    pub fn encode(self, filler_bytes: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(HEAD_BYTES + filler_bytes);
        value.extend_from_slice(&MAGIC);
        value.extend_from_slice(&self.run.to_be_bytes());
        value.extend_from_slice(&self.producer.to_be_bytes());
        value.extend_from_slice(&self.partition.to_be_bytes());
        value.extend_from_slice(&self.number.to_be_bytes());
        value.extend_from_slice(&[0; CHECKSUM_BYTES]);
        value.extend((0..filler_bytes as u64).map(|index| (index * 31 + self.number) as u8));
        let checksum = checksum(&value).to_be_bytes();
        value[HEAD_BYTES - CHECKSUM_BYTES..HEAD_BYTES].copy_from_slice(&checksum);
        value
    }

    /// Decodes a value's identity. Returns `None` if it is not a verification value.
    ///
    /// # Errors
    ///
    /// Fails if the value has the magic prefix but is truncated or corrupt.
    pub fn decode(value: &[u8]) -> Result<Option<Self>, Damaged> {
        if !value.starts_with(&MAGIC) {
            return Ok(None);
        }
        let Some(head) = value.first_chunk::<HEAD_BYTES>() else { return Err(Damaged) };
        if head[HEAD_BYTES - CHECKSUM_BYTES..] != checksum(value).to_be_bytes() {
            return Err(Damaged);
        }
        let long = |at: usize| head[at..at + 8].try_into().map_or(0, u64::from_be_bytes);
        let (producer, partition) = ((long(12) >> 32) as u32, long(12) as u32 as i32);
        Ok(Some(Self { run: long(4), producer, partition, number: long(20) }))
    }
}

/// Computes the CRC32C of the whole value except its checksum field.
fn checksum(value: &[u8]) -> u32 {
    let mut checksum = Crc32c::new();
    checksum.update(&value[..HEAD_BYTES - CHECKSUM_BYTES]);
    checksum.update(&value[HEAD_BYTES..]);
    checksum.value()
}
