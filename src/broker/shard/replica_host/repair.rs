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
        offset: Offset,
        attempt: u32,
    ) {
        let source = self.view.image.partition(id).and_then(|state| {
            let mut others =
                state.in_sync_replicas.iter().filter(|it| **it != self.view.identity.node);
            let index = (attempt as usize).checked_rem(others.clone().count())?;
            Some((*others.nth(index)?, state.leader_epoch))
        });
        let source = source.and_then(|(id, epoch)| Some((self.caller().broker_peer(id)?, epoch)));
        let Some((peer, epoch)) = source else { return self.service.store_mut().copy_arrived(&[]) };
        self.caller().call_peer(
            now,
            Lane::Repair,
            peer,
            fetch_copy(id, epoch, offset),
            COPY_TIMEOUT,
            0,
        );
    }

    pub(super) fn copy_answered(&mut self, result: CallResult<'_>) {
        self.service
            .store_mut()
            .copy_arrived(result.ok().and_then(copied_batches).unwrap_or_default());
        self.caller().hang_up(|lane, _| lane == Lane::Repair);
    }
}
