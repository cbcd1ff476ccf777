//! Every transaction ends: after the faults have stopped, the last stable offset of each partition
//! reaches its high watermark, in internal topics too.

use crate::client::TIMEOUT_MILLIS_MAX;
use crate::shard::Shard;

/// Longest time that a transaction may stay open after the last fault.
pub(crate) const WITHIN_NANOS: u64 = (TIMEOUT_MILLIS_MAX + 10_000) * 1_000_000;

pub(crate) fn check(shard: &Shard) -> Result<(), String> {
    for partition in shard.store().partitions() {
        let (stable, end) = (partition.last_stable().offset, partition.high_watermark().offset);
        if stable < end {
            return Err(format!("{:?} stays stable up to {stable} of {end}", partition.id));
        }
    }
    Ok(())
}
