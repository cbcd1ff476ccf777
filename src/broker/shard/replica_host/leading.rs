//! A leader's work at the end of an event loop iteration: serving follower fetches, checking
//! follower lag and sending AlterPartition.

use core::time::Duration;

use super::ReplicaHost;
use crate::partitions::{PartitionService, ShardView};
use crate::peers::Lane;
use crate::protocol::CallResult;
use crate::replication::Successor;
use crate::shard::{Connections, Effects, Message};
use crate::trace::Event;
use crate::types::{Instant, Now, ShardId, TopicPartition};

/// Number of follower lag checks per `replica.lag.time.max.ms`. A lagging follower leaves the ISR
/// at most two checks after that time has passed.
const CHECKS_PER_LAG_TIME: u32 = 4;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const ALTER_PARTITION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn deadline(view: &ShardView, service: &PartitionService) -> Instant {
    if service.has_news_for_followers() {
        return Instant::new(0);
    }
    let call = service.leading().leaderships.deadline();
    let call = call.filter(|_| view.cluster.controller.is_some());
    call.into_iter().fold(service.leading().next_check, Instant::min)
}

/// Wakes the fetch sessions of followers whose partitions have changed, on this shard or another.
pub(in crate::shard) fn wake_followers(
    shard: ShardId,
    service: &mut PartitionService,
    effects: &mut Effects,
) {
    while let Some(id) = service.store_mut().next_news_for_followers() {
        service.leading_mut().wake_followers(id);
    }
    while let Some(wake) = service.leading_mut().wakes.pop() {
        match wake.watcher.shard {
            own if own == shard => service.leading_mut().sessions.wake(wake),
            other => effects.send(other, Message::Followed(wake)),
        }
    }
}

/// Checks all followers for lag. Also call when a broker's state changes: if a follower was fenced,
/// the high watermark and pending DeleteRecords requests can advance without it.
pub(in crate::shard) fn check_followers(
    now: Now,
    view: &ShardView,
    service: &mut PartitionService,
    connections: &Connections,
) {
    let interval = view.settings.replication.lag_time_max / CHECKS_PER_LAG_TIME;
    let next_check = now.instant.after(interval.max(CHECK_INTERVAL_MIN));
    service.leading_mut().next_check = next_check;
    let led: Vec<TopicPartition> =
        service.leading().leaderships.by_partition.keys().copied().collect();
    let mut partitions = service.at(now, view);
    for id in led {
        partitions.review_policy(id);
        partitions.with_leadership(id, |leadership, facts| leadership.check_lag(facts, next_check));
    }
    service.leading_mut().sessions.retain(|it| connections.get(it).is_some());
}

/// Sends the clients of this node to the new leaders. The sender's own clients are dismissed only
/// now, so that the shards of their connections know the successors first.
pub(in crate::shard) fn take_successors(
    now: Now,
    view: &mut ShardView,
    service: &mut PartitionService,
    successors: &[Successor],
) {
    view.successors.add(&view.image, successors);
    for &Successor { id, epoch, .. } in successors {
        if service.at(now, view).with_leadership(id, |it, _| it.replace_in(epoch)) == Some(true) {
            let store = service.store_mut();
            store.dismiss_clients(store.slot(id).expect("it is led"), now);
            service.leading_mut().wake_followers(id);
        }
    }
}

impl ReplicaHost<'_> {
    /// Sends the pending ISR changes to the controller, if a call is due.
    pub(super) fn alter_partitions(&mut self, now: Now) {
        if self.service.leading().awaits_disk() {
            self.service.at(now, self.view).continue_after_disk();
        }
        if self.service.leading().leaderships.deadline().is_none() {
            return;
        }
        let own = super::own_follower_id(self.view);
        if let Some((_, address)) = self.view.cluster.controller.clone()
            && let Some(call) = self.service.leading_mut().leaderships.next_call(now.instant, own)
        {
            self.caller().call(now, Lane::InSync, &address, call, ALTER_PARTITION_TIMEOUT, 0);
        }
    }

    pub(super) fn in_sync_answered(&mut self, now: Now, result: CallResult<'_>) {
        for id in self.service.leading_mut().leaderships.answered(now.instant, result) {
            self.service.at(now, self.view).with_leadership(id, |_, _| ());
            // Make the followers fetch again: another one may now be able to join the ISR.
            self.service.leading_mut().wake_followers(id);
        }
        let successors = self.service.leading_mut().leaderships.take_successors();
        if !successors.is_empty() {
            self.effects.send_to_all(|| Message::Succeeded(successors.as_slice().into()));
        }
        if self.service.leading_mut().leaderships.take_handover_refusal() {
            let problem = "the controller does not move leaderships off a full disk or a slow one, \
                           as it is Apache Kafka or an older release: free space, repair the \
                           disk, or reassign the partitions";
            self.effects.log(Event::ClusterProblem(problem.to_owned()));
        }
    }
}
