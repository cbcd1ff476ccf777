//! Fetches intact copies of damaged batches from another replica, for the store's background scrub.

use core::time::Duration;

use super::ReplicaHost;
use crate::peers::Lane;
use crate::protocol::CallResult;
use crate::replication::{copied_batches, fetch_copy};
use crate::types::{Now, Offset, TopicPartition};

const COPY_TIMEOUT: Duration = Duration::from_secs(10);

impl ReplicaHost<'_> {
    pub(in crate::shard) fn begin_scrubbing(&mut self, now: Now) {
        let settings = &self.view.settings.replication;
        let rate = settings.scrub_bytes_per_second;
        self.service.store_mut().begin_scrubbing(now.instant, rate, settings.scrub_interval);
    }

    /// Fetches intact batches from another in-sync replica. Each attempt tries the next replica.
    pub(in crate::shard) fn ask_for_copy(
        &mut self,
        now: Now,
        id: TopicPartition,
        offsets: [Offset; 2],
        attempt: u32,
    ) {
        let source = self.view.image.partition(id).and_then(|state| {
            let mut others =
                state.in_sync_replicas.iter().filter(|it| **it != self.view.identity.node);
            let (attempt, count) = (attempt as usize, others.clone().count());
            let offset = offsets[attempt.checked_div(count)? % offsets.len()];
            Some((*others.nth(attempt % count)?, fetch_copy(id, state.leader_epoch, offset)))
        });
        let source = source.and_then(|(id, call)| Some((self.caller().broker_peer(id)?, call)));
        let Some((peer, call)) = source else { return self.service.store_mut().copy_arrived(&[]) };
        self.caller().call_peer(now, Lane::Repair, peer, call, COPY_TIMEOUT, 0);
    }

    pub(super) fn copy_answered(&mut self, result: CallResult<'_>) {
        self.service
            .store_mut()
            .copy_arrived(result.ok().and_then(copied_batches).unwrap_or_default());
        self.caller().hang_up(|lane, _| lane == Lane::Repair);
    }
}
