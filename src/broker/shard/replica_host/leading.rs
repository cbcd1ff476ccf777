//! A leader's work at the end of an event loop iteration: serving follower fetches, checking
//! follower lag and sending AlterPartition.

use core::time::Duration;

use super::ReplicaHost;
use crate::peers::Lane;
use crate::protocol::CallResult;
use crate::shard::{Connections, Effects, Message, Parts};
use crate::trace::Event;
use crate::types::{Instant, Now, TopicPartition};

/// Number of follower lag checks per `replica.lag.time.max.ms`. A lagging follower leaves the ISR
/// at most two checks after that time has passed.
const CHECKS_PER_LAG_TIME: u32 = 4;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const ALTER_PARTITION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn deadline(parts: &Parts) -> Instant {
    if has_news_for_followers(parts) {
        return Instant::new(0);
    }
    let call = parts.leading.leaderships.deadline();
    let call = call.filter(|_| parts.cluster.controller.is_some());
    call.into_iter().fold(parts.leading.next_check, Instant::min)
}

#[inline]
pub(in crate::shard) fn has_news_for_followers(parts: &Parts) -> bool {
    let leading = &parts.leading;
    parts.store.has_news_for_followers()
        || !leading.sessions.woken.is_empty()
        || !leading.wakes.is_empty()
        || !leading.answers.is_empty()
}

/// Wakes the fetch sessions of followers whose partitions have changed, on this shard or another.
pub(in crate::shard) fn wake_followers(parts: &mut Parts, effects: &mut Effects) {
    while let Some(id) = parts.store.next_news_for_followers() {
        parts.leading.wake_followers(id);
    }
    while let Some(wake) = parts.leading.wakes.pop() {
        match wake.watcher.shard {
            shard if shard == parts.shard => parts.leading.sessions.wake(wake),
            shard => effects.send(shard, Message::Followed(wake)),
        }
    }
}

/// Checks all followers for lag. Also call when a broker's state changes: if a follower was fenced,
/// the high watermark and pending DeleteRecords requests can advance without it.
pub(in crate::shard) fn check_followers(now: Now, parts: &mut Parts, connections: &Connections) {
    let interval = parts.settings.replication.lag_time_max / CHECKS_PER_LAG_TIME;
    let next_check = now.instant.after(interval.max(CHECK_INTERVAL_MIN));
    parts.leading.next_check = next_check;
    let led: Vec<TopicPartition> = parts.leading.leaderships.by_partition.keys().copied().collect();
    let mut partitions = parts.partitions(now);
    for id in led {
        partitions.with_leadership(id, |leadership, facts| leadership.check_lag(facts, next_check));
    }
    parts.leading.sessions.retain(|it| connections.get(it).is_some());
}

impl ReplicaHost<'_> {
    /// Sends the pending ISR changes to the controller, if a call is due.
    pub(super) fn alter_partitions(&mut self, now: Now) {
        if self.parts.leading.leaderships.deadline().is_none() {
            return;
        }
        let own = self.own_follower_id();
        if let Some((_, address)) = self.parts.cluster.controller.clone()
            && let Some(call) = self.parts.leading.leaderships.next_call(now.instant, own)
        {
            self.caller().call(now, Lane::InSync, &address, call, ALTER_PARTITION_TIMEOUT, 0);
        }
    }

    pub(super) fn in_sync_answered(&mut self, now: Now, result: CallResult<'_>) {
        for id in self.parts.leading.leaderships.answered(now.instant, result) {
            self.parts.partitions(now).with_leadership(id, |_, _| ());
            // Make the followers fetch again: another one may now be able to join the ISR.
            self.parts.leading.wake_followers(id);
        }
        if self.parts.leading.leaderships.take_handover_refusal() {
            let problem = "the controller does not move leaderships off a full disk, as it is Apache \
                           Kafka or an older release: free space, or reassign the partitions";
            self.effects.log(Event::ClusterProblem(problem.to_owned()));
        }
    }
}
