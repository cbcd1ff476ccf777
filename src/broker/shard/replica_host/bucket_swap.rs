//! Asks the controller to change the cluster's state about its bucket.

use super::ReplicaHost;
use crate::controller::BucketSwap;
use crate::peers::Lane;
use crate::protocol::messages::alter_partition::{AlterPartitionRequest, SettingSwap};
use crate::protocol::{Array, Call};
use crate::types::Now;

/// Further requests are dropped. Their senders repeat them until the metadata shows the change.
const PENDING_MAX: usize = 4;

impl ReplicaHost<'_> {
    pub(in crate::shard) fn swap_bucket_setting(&mut self, now: Now, swap: &BucketSwap) {
        let Some((_, address)) = self.view.cluster.controller.clone() else { return };
        if self.peers.pending(Lane::Usage, &address) >= PENDING_MAX {
            return;
        }
        let (own, expected) = (super::own_follower_id(self.view), swap.expected.as_deref());
        let swaps = [SettingSwap { name: &swap.name, expected, value: &swap.value }];
        let request = AlterPartitionRequest {
            broker_id: own.node.get(),
            broker_epoch: own.broker_epoch.get(),
            millstream_bucket: Array::new(&swaps),
            ..Default::default()
        };
        let timeout = self.view.settings.replication.socket_timeout;
        self.caller().call(now, Lane::Usage, &address, Call::new(2..=3, &request), timeout, 0);
    }
}
