//! Moves share partitions to another shard together with their partition. They keep their locks and
//! their waiting fetches.

use std::collections::BTreeMap;

use super::fetches::stop_watching_log;
use super::{Delivery, HostedShare, ShareStage, memory_bytes};
use crate::store::Store;
use crate::types::{Instant, ShardId, TopicPartition};

/// The share partitions of one partition, in transit between two shards.
#[derive(Debug)]
pub(in crate::shard) struct TransferredShares(Vec<HostedShare>);

impl Delivery {
    /// Whether no share partition of the partition expects an answer on this shard.
    pub(in crate::shard) fn may_give_away(&self, partition: TopicPartition) -> bool {
        let ids = self.ids.get(&partition).into_iter().flat_map(BTreeMap::values);
        ids.filter_map(|id| self.shares.get(id)).all(|share| {
            share.reading.is_none()
                && matches!(&share.stage, ShareStage::Loaded(machine) if machine.is_settled())
        })
    }

    pub(in crate::shard) fn give_away(
        &mut self,
        partition: TopicPartition,
        shard: ShardId,
        store: &mut Store,
    ) -> TransferredShares {
        let mut shares = Vec::new();
        for id in self.ids.remove(&partition).into_iter().flat_map(BTreeMap::into_values) {
            let Some(share) = self.shares.remove(&id) else { continue };
            share.due.map(|due| self.timers.remove(&(due, id)));
            self.shares_bytes -= memory_bytes(&share.key);
            stop_watching_log(shard, store, id, partition);
            shares.push(*share);
        }
        TransferredShares(shares)
    }

    pub(in crate::shard) fn take_over(&mut self, TransferredShares(shares): TransferredShares) {
        for share in shares {
            // The next tick serves the waiting fetches, and makes the share partition watch the log.
            let (id, due) = (self.next_id(), Instant::new(0));
            self.timers.insert((due, id));
            self.insert(HostedShare { id, due: Some(due), ..share });
            self.due = Some(due);
        }
    }
}
