//! Divides the memory for responses and the mirrors' rates among a broker's shards.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Copying, MirrorContext};
use crate::mirror::copy::{ByteDebt, CopyShare, MirrorCopier};
use crate::partitions::ShardView;
use crate::shard::borrowing::mirror_share_bytes;
use crate::shard::pools::PoolEntry;
use crate::store::Store;
use crate::types::Instant;

/// A backlog gives way for this long after a Produce request.
const PRODUCERS_LINGER: Duration = Duration::from_secs(1);
/// A shard that is not hungry lends all but this part of its memory for responses.
const FLOOR_SHARE: u64 = 4;
/// Batches above high watermarks take at most this part of the memory for tails.
const UNCOMMITTED_SHARE: usize = 4;
const UNCOMMITTED_BYTES_MAX: usize = 32 << 20;

/// The state of copying that a broker's shards have in common.
#[derive(Debug, Default)]
pub(in crate::shard) struct CopyLedger {
    /// The weight is the number of hungry shards.
    memory: PoolEntry,
    debts: BTreeMap<Arc<str>, ByteDebt>,
    producers_until: Instant,
}

/// A shard's part of the ledger, as of its last review.
#[derive(Debug, Default)]
pub(super) struct CopyDemand {
    memory: PoolEntry,
    /// The limit that new fetches meet. The entry has more while earlier ones hold more.
    target_bytes: Option<u64>,
    /// `None` unless this shard is among them.
    hungry_shards: Option<u64>,
    produce_requests: Option<u64>,
    producers_until: Instant,
}

impl CopyDemand {
    /// The share of each of the shard's `copiers`.
    pub(super) fn share(&self, ctx: &MirrorContext<'_>, copiers: usize) -> CopyShare {
        let store = ctx.service.store();
        let memory_bytes = self.target_bytes.unwrap_or_else(|| mirror_share_bytes(ctx.view, store));
        CopyShare {
            memory_bytes: memory_bytes as usize / copiers,
            uncommitted_bytes: (store.tail_bytes_max() / UNCOMMITTED_SHARE)
                .min(UNCOMMITTED_BYTES_MAX)
                / copiers,
            shards: self.hungry_shards.unwrap_or(ctx.view.shards.into()),
            has_producers: ctx.now.instant < self.producers_until,
            is_yielding: store.is_yielding(ctx.now.instant),
        }
    }
}

impl Copying {
    /// `produce_requests` is the shard's cumulative count.
    pub(in super::super) fn review(
        &mut self,
        now: Instant,
        (view, store): (&ShardView, &Store),
        produce_requests: u64,
        ledger: &mut CopyLedger,
    ) {
        let Self { copiers, demand, .. } = self;
        if demand.produce_requests.replace(produce_requests).is_some_and(|it| it < produce_requests)
        {
            ledger.producers_until = now.after(PRODUCERS_LINGER);
        }
        demand.producers_until = ledger.producers_until;
        ledger.debts.retain(|name, _| copiers.contains_key(name));
        for (name, copier) in &mut *copiers {
            copier.share_debt(now, ledger.debts.entry(name.clone()).or_insert(ByteDebt::new(now)));
        }
        let (share, is_hungry) =
            (mirror_share_bytes(view, store), copiers.values().any(|it| it.is_hungry(now)));
        let limit = if demand.memory.share == share { demand.memory.limit } else { share };
        let entry =
            PoolEntry { share, floor: share / FLOOR_SHARE, weight: is_hungry.into(), limit };
        ledger.memory.replace(demand.memory, entry);
        let (target, used) = (
            entry.target(ledger.memory),
            copiers.values().map(MirrorCopier::memory_bytes).sum::<usize>(),
        );
        demand.memory = PoolEntry { limit: target.max(limit.min(used as u64)), ..entry };
        ledger.memory.replace(entry, demand.memory);
        (demand.target_bytes, demand.hungry_shards) =
            (Some(target), is_hungry.then_some(ledger.memory.weight));
    }
}
