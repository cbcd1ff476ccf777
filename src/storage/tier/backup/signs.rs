//! The two objects by which a restore and the brokers of the lost cluster learn of each other.

use core::time::Duration;

use crate::tier::envelope::{self, DAMAGED};
use crate::tier::manifest::NUMBERS_BELOW;
use crate::tier::{BucketDone, BucketError, BucketResult, ClusterKeys};
use crate::types::{ProducerId, Timestamp};

const HEARTBEAT_MAGIC: u64 = u64::from_le_bytes(*b"MILLBEAT");
const FENCE_MAGIC: u64 = u64::from_le_bytes(*b"MILLFENC");
/// No cluster hands out this many producer ids between two backups. A mirror's switch may skip
/// more, and keeps clear of the fence (`metadata/producer_jumps.rs`).
const PRODUCER_ID_STEP: i64 = 1 << 30;

fn seal_numbers<const N: usize>(magic: u64, numbers: [u64; N]) -> Vec<u8> {
    envelope::seal(magic, numbers.map(u64::to_le_bytes).as_flattened())
}

fn open_numbers<const N: usize>(magic: u64, bytes: &[u8]) -> Result<[u64; N], String> {
    let (numbers, _) = envelope::open(magic, bytes)?.as_chunks();
    let numbers = numbers.first_chunk::<N>().ok_or(DAMAGED)?.map(u64::from_le_bytes);
    if numbers.iter().all(|it| *it < NUMBERS_BELOW) { Ok(numbers) } else { Err(DAMAGED.to_owned()) }
}

/// A running cluster rewrites it in each task interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub written_at: Timestamp,
    pub interval: Duration,
}

impl Heartbeat {
    pub fn encode(self) -> Vec<u8> {
        let time = self.written_at.get().max(0).cast_unsigned();
        seal_numbers(HEARTBEAT_MAGIC, [time, self.interval.as_millis() as u64])
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let [time, millis] = open_numbers(HEARTBEAT_MAGIC, bytes)?;
        let written_at = Timestamp::new(time.cast_signed());
        Ok(Self { written_at, interval: Duration::from_millis(millis) })
    }
}

/// The first producer id of the cluster that was restored last. A broker whose next id is lower,
/// without the jumps of mirrors' switches, belongs to a lost cluster: it takes no writes, and
/// changes nothing in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RestoreFence(pub ProducerId);

impl RestoreFence {
    /// A fence beyond the ids that a cluster hands out after `next`. It rarely changes with `next`.
    pub fn beyond(next: ProducerId) -> Self {
        Self(ProducerId::new((next.get() / PRODUCER_ID_STEP + 2).saturating_mul(PRODUCER_ID_STEP)))
    }

    pub fn encode(self) -> Vec<u8> {
        seal_numbers(FENCE_MAGIC, [self.0.get().cast_unsigned()])
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        open_numbers(FENCE_MAGIC, bytes).map(|[id]| Self(ProducerId::new(id.cast_signed())))
    }

    /// Turns the result of reading the fence into an error if it excludes this broker.
    pub(in crate::tier) fn pass(
        result: BucketResult,
        keys: ClusterKeys,
        next: ProducerId,
    ) -> BucketResult {
        let BucketDone::Object(Some((bytes, _))) = result? else { return Ok(BucketDone::Done) };
        match Self::decode(&bytes) {
            Ok(Self(first)) if first <= next => Ok(BucketDone::Done),
            Ok(_) => Err(BucketError::Failed(
                "`millstream restore` has replaced this cluster: stop this broker".to_owned(),
            )),
            Err(what) => Err(BucketError::Failed(format!(
                "the object {} {what}: delete it, if no broker of a lost cluster can return",
                keys.fence()
            ))),
        }
    }
}
