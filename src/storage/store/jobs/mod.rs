//! Background work on partitions, one machine for each kind.
//!
//! A job borrows the table and the output, and marks its partition with a claim. It never touches a
//! write-ahead log or another job: it returns or queues its needs, and the store routes them.

pub(super) mod compaction;
pub(super) mod deletion;
pub(super) mod moves;
pub(super) mod removal;
pub(super) mod retention;
pub(super) mod scrubbing;
pub(super) mod transfers;
pub(super) mod truncation;

use core::time::Duration;

/// The time that `bytes` take at a limited rate.
fn time_for(bytes: u64, bytes_per_second: u64) -> Duration {
    let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(bytes_per_second.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}
