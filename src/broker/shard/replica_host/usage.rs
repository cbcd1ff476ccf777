//! Reports the sizes of the partitions that a shard leads to the controller, for `replica.balancing`.

use super::ReplicaHost;
use crate::partitions::{Leading, ShardView};
use crate::peers::Lane;
use crate::protocol::messages::alter_partition::{AlterPartitionRequest, LedPartition, ShardUsage};
use crate::protocol::{Array, Call};
use crate::types::{Instant, Now, ShardId};

/// Limit on the partitions of one report, which keeps it below the size limit of a request.
const PARTITIONS_MAX: usize = 200_000;

/// When the next report is due, if balancing is on.
#[inline]
pub(super) fn deadline(view: &ShardView, leading: &Leading) -> Option<Instant> {
    let settings = &view.settings.balancing;
    settings.measure.map(|_| leading.usage_reported_at.after(settings.interval))
}

impl ReplicaHost<'_> {
    #[cold]
    pub(super) fn report_usage(&mut self, now: Now) {
        self.service.leading_mut().usage_reported_at = now.instant;
        let own = super::own_follower_id(self.view);
        let controller = self.view.cluster.controller.clone();
        let Some((_, address)) = controller.filter(|_| own.broker_epoch.get() >= 0) else { return };
        let (store, bytes) =
            (self.service.store(), |count: u64| i64::try_from(count).unwrap_or(i64::MAX));
        let led = store.partitions().filter(|it| it.is_leader()).take(PARTITIONS_MAX);
        let led: Vec<LedPartition> = led
            .map(|it| LedPartition {
                topic_id: it.id.topic,
                partition_index: it.id.partition.get(),
                size_bytes: bytes(it.log.size_bytes()),
                appended_bytes: bytes(it.log.appended_bytes()),
            })
            .collect();
        // The first shard always reports, so that the controller hears of an empty broker.
        if led.is_empty() && self.view.shard != ShardId::FIRST
            || self.peers.pending(Lane::Usage, &address) > 0
        {
            return;
        }
        let disk = store.directories().filter_map(|it| it.space).max_by_key(|it| it.free_bytes);
        let usage = [ShardUsage {
            free_bytes: disk.map_or(-1, |it| bytes(it.free_bytes)),
            total_bytes: disk.map_or(-1, |it| bytes(it.total_bytes)),
            led: Array::new(&led),
        }];
        let request = AlterPartitionRequest {
            broker_id: own.node.get(),
            broker_epoch: own.broker_epoch.get(),
            millstream_usage: Array::new(&usage),
            ..Default::default()
        };
        let timeout = self.view.settings.replication.socket_timeout;
        self.caller().call(now, Lane::Usage, &address, Call::new(2..=3, &request), timeout, 0);
    }
}
