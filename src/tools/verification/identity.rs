//! A value that says who wrote it, and whether it is whole.

use crate::record::Crc32c;

/// Other records in the same topic do not begin like this.
const MAGIC: [u8; 4] = *b"MSv1";
/// Magic, run, producer, partition, number, checksum.
const HEAD_BYTES: usize = 4 + 8 + 4 + 4 + 8 + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = 4;

/// Which record it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Identity {
    /// Tells the records of one verification from those of others.
    pub run: u64,
    /// Who wrote it.
    pub producer: u32,
    /// Where it belongs.
    pub partition: i32,
    /// The how many-th it is of this producer in this partition, from 0 on.
    pub number: u64,
}

/// A value that began as one of ours and is not whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damaged;

impl Identity {
    /// The number of each record in a transaction that its producer will abort.
    pub const ABORTED: u64 = 1 << 63;
    /// The length of a value without filler.
    pub const BYTES_MIN: usize = HEAD_BYTES;

    /// A value of this identity, `filler_bytes` longer than it must be.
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

    /// The identity that a value has; none when it is somebody else's.
    ///
    /// # Errors
    /// It is one of ours, and was changed or cut.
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

/// Of everything but the checksum itself.
fn checksum(value: &[u8]) -> u32 {
    let mut checksum = Crc32c::new();
    checksum.update(&value[..HEAD_BYTES - CHECKSUM_BYTES]);
    checksum.update(&value[HEAD_BYTES..]);
    checksum.value()
}
