//! Sends the controller the logs that [`LogReports`](crate::replication::LogReports) asks for.

use super::ReplicaHost;
use crate::metadata::NO_LEADER;
use crate::peers::Lane;
use crate::protocol::messages::alter_partition::{AlterPartitionRequest, EpochStart, ReportedLog};
use crate::protocol::{Array, Call};
use crate::types::{LeaderEpoch, Now, Offset, TopicPartition};

/// Keeps a request short, and the controller's turn with it.
const LOGS_PER_CALL_MAX: usize = 4096;

impl ReplicaHost<'_> {
    #[cold]
    pub(super) fn report_logs(&mut self, now: Now) {
        let (image, store, own) = (&self.view.image, self.service.store(), self.view.identity.node);
        let mut wanted = self.following.reports.begin_round(now.instant, |id, epoch| {
            let state = image.partition(id).filter(|it| it.leader_epoch == epoch);
            store.slot(id).is_some()
                && state.is_some_and(|it| it.leader == NO_LEADER || it.witnesses().contains(&own))
        });
        // A log that is still changing waits for a later round.
        wanted.retain(|(id, _)| {
            store
                .slot(*id)
                .is_some_and(|it| store.settlement(it).is_settled() && !store.is_truncating(it))
        });
        let Some((_, address)) = self.view.cluster.controller.clone() else { return };
        if self.peers.pending(Lane::Usage, &address) > 0 {
            return;
        }
        let timeout = self.view.settings.replication.socket_timeout;
        for some in wanted.chunks(LOGS_PER_CALL_MAX) {
            let call = self.report_of(some);
            self.caller().call(now, Lane::Usage, &address, call, timeout, 0);
        }
        // Without a session, the report may not arrive, and the controller would not count it.
        let has_session = self.view.cluster.session_until.is_some_and(|until| now.instant < until);
        for (id, epoch) in wanted.into_iter().filter(|_| has_session) {
            if self.view.image.partition(id).is_some_and(|it| it.leader == NO_LEADER)
                && let Some(slot) = self.service.store().slot(id)
            {
                self.service.partition_mut(slot).replica.reported_in = Some(epoch);
            }
        }
    }

    fn report_of(&self, replicas: &[(TopicPartition, LeaderEpoch)]) -> Call {
        let (store, own) = (self.service.store(), super::own_follower_id(self.view));
        let partition = |id| store.partition(store.slot(id).expect("the round has checked it"));
        let start = |(epoch, offset): &(LeaderEpoch, Offset)| EpochStart {
            leader_epoch: epoch.get(),
            start_offset: offset.get(),
        };
        let epochs_of = |id| Vec::from_iter(partition(id).epochs.entries().iter().map(start));
        let epochs = Vec::from_iter(replicas.iter().map(|(id, _)| epochs_of(*id)));
        let logs = replicas.iter().zip(&epochs).map(|((id, epoch), epochs)| {
            let partition = partition(*id);
            ReportedLog {
                topic_id: id.topic,
                partition_index: id.partition.get(),
                leader_epoch: epoch.get(),
                log_start_offset: partition.log.start_offset().get(),
                log_end_offset: partition.end().offset.get(),
                high_watermark: partition.high_watermark().offset.get(),
                was_in_sync: partition.replica.was_in_sync,
                epochs: Array::new(epochs),
            }
        });
        let logs = Vec::from_iter(logs);
        let request = AlterPartitionRequest {
            broker_id: own.node.get(),
            broker_epoch: own.broker_epoch.get(),
            millstream_logs: Array::new(&logs),
            ..Default::default()
        };
        Call::new(2..=3, &request)
    }
}
