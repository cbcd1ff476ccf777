//! Memory stays within its bounds.

use crate::broker::SimBroker;

/// Bytes by which the in-memory tails may exceed their limit. This covers one append that was
/// admitted just below the limit, and memory that a send still references.
const SLACK_BYTES: usize = 256 << 10;
/// Size of the largest simulated request. One plain and one transactional request may exceed the
/// limit on bytes in flight between cores.
const REQUEST_BYTES_MAX: usize = 96 << 10;

pub(crate) fn check(broker: Option<&mut SimBroker>) -> Result<(), String> {
    let Some(broker) = broker else { return Ok(()) };
    let lent_bytes_max = broker.lent_bytes_max + broker.lent_bytes_max.max(2 * REQUEST_BYTES_MAX);
    for shard in broker.shards.iter_mut().flatten() {
        let (tails, most) = (shard.store().tail_bytes(), shard.store().tail_bytes_max());
        if tails > most + SLACK_BYTES {
            return Err(format!("tails hold {tails} of {most} bytes"));
        }
        let lent = shard.lent_bytes();
        if lent > lent_bytes_max {
            return Err(format!("{lent} bytes are on their way to other cores"));
        }
    }
    Ok(())
}
