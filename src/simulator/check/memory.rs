//! Memory stays within its bounds.

use crate::broker::SimBroker;
use crate::shard::{Pool, Shard};
use crate::store::Store;

/// Bytes by which the in-memory tails may exceed their limit. This covers one append that was
/// admitted just below the limit, and memory that a send still references.
const SLACK_BYTES: usize = 256 << 10;
/// Size of the largest simulated request. One plain and one transactional request may exceed the
/// limit on bytes in flight between cores.
const REQUEST_BYTES_MAX: usize = 96 << 10;
/// Batches in flight to other cores may take 1/`LENT_SHARE` of a shard's request memory.
const LENT_SHARE: usize = 4;
/// The most tail memory that a run may have. Each start draws its own limits.
const REPLAYED_BYTES_MAX: usize = 1 << 20;

/// The tails that a shard has from its start. Replay must hold all that the earlier run had logged,
/// even if that run had more memory. After the start, this allowance only shrinks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplayedTails {
    bytes: usize,
    is_start_over: bool,
}

impl ReplayedTails {
    fn follow(&mut self, store: &Store) -> usize {
        let most = if self.is_start_over { self.bytes } else { REPLAYED_BYTES_MAX };
        self.bytes = store.tail_bytes().min(most);
        self.is_start_over |= store.may_resize();
        self.bytes
    }
}

pub(crate) fn check(broker: Option<&mut SimBroker>) -> Result<(), String> {
    let Some(broker) = broker else { return Ok(()) };
    // A stopped shard may have lent its share.
    let sum = |bytes: &dyn Fn(&Shard) -> u64| {
        broker.shards.iter().map(|it| it.as_ref().map(bytes)).sum::<Option<u64>>()
    };
    let limits = [
        (Pool::Tails, sum(&|it| it.store().tail_bytes_max() as u64)),
        (Pool::Requests, sum(&|it| it.pool_limit(Pool::Requests))),
        (Pool::Logs, sum(&|it| it.store().logs_target_bytes())),
    ];
    for (pool, limit) in limits {
        if limit > sum(&|it| it.pool_share(pool)) {
            return Err(format!("the shards have borrowed more than the pool `{}`", pool.name()));
        }
    }
    for (shard, replayed) in broker.shards.iter_mut().zip(&mut broker.replayed) {
        let Some(shard) = shard else { continue };
        let (tails, most) = (shard.store().tail_bytes(), shard.store().tail_bytes_max());
        if tails > most.max(replayed.follow(shard.store())) + SLACK_BYTES {
            return Err(format!("tails hold {tails} of {most} bytes"));
        }
        let lent = shard.lent_bytes();
        let most = shard.pool_limit(Pool::Requests) as usize / LENT_SHARE;
        if lent > most + most.max(2 * REQUEST_BYTES_MAX) {
            return Err(format!("{lent} bytes are on their way to other cores"));
        }
    }
    Ok(())
}
