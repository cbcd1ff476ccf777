//! A leader's work at the end of an event loop iteration: serving follower fetches, checking
//! follower lag and sending AlterPartition.

use core::time::Duration;

use crate::peers::Lane;
use crate::protocol::CallResult;
use crate::shard::{Effect, Message, Shard};
use crate::trace::Event;
use crate::types::{Instant, Now, TopicPartition};

/// Number of follower lag checks per `replica.lag.time.max.ms`. A lagging follower leaves the ISR
/// at most two checks after that time has passed.
const CHECKS_PER_LAG_TIME: u32 = 4;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const ALTER_PARTITION_TIMEOUT: Duration = Duration::from_secs(10);

impl Shard {
    pub(super) fn tick_leading(&mut self, now: Now) {
        if self.parts.leading.next_check <= now.instant {
            self.check_followers(now);
        }
        while self.has_news_for_followers() {
            self.serve_followers(now);
        }
        if self.parts.leading.leaderships.deadline().is_none() {
            return;
        }
        let own = self.own_follower_id();
        if let Some((_, address)) = self.parts.cluster.controller.clone()
            && let Some(call) = self.parts.leading.leaderships.next_call(now.instant, own)
        {
            self.call(now, Lane::InSync, &address, call, ALTER_PARTITION_TIMEOUT, 0);
        }
    }

    pub(super) fn leading_deadline(&self) -> Instant {
        if self.has_news_for_followers() {
            return Instant::new(0);
        }
        let call = self.parts.leading.leaderships.deadline();
        let call = call.filter(|_| self.parts.cluster.controller.is_some());
        call.into_iter().fold(self.parts.leading.next_check, Instant::min)
    }

    fn has_news_for_followers(&self) -> bool {
        let leading = &self.parts.leading;
        self.parts.store.has_news_for_followers()
            || !leading.sessions.woken.is_empty()
            || !leading.wakes.is_empty()
            || !leading.answers.is_empty()
    }

    fn serve_followers(&mut self, now: Now) {
        while let Some(id) = self.parts.store.next_news_for_followers() {
            self.parts.leading.wake_followers(id);
        }
        while let Some(wake) = self.parts.leading.wakes.pop() {
            match wake.watcher.shard {
                shard if shard == self.parts.shard => self.parts.leading.sessions.wake(wake),
                shard => self.send(shard, Message::Followed(wake)),
            }
        }
        while let Some(fetch) = self.parts.leading.sessions.woken.pop() {
            self.look_again(now, fetch);
        }
        while let Some((reply, answer)) = self.parts.leading.answers.pop() {
            self.deliver(now, reply, answer);
        }
    }

    /// Checks all followers for lag. Also runs when brokers change, since the high watermark and
    /// deletions do not wait for a fenced broker.
    pub(in crate::shard) fn check_followers(&mut self, now: Now) {
        let interval = self.parts.settings.replication.lag_time_max / CHECKS_PER_LAG_TIME;
        let next_check = now.instant.after(interval.max(CHECK_INTERVAL_MIN));
        self.parts.leading.next_check = next_check;
        let led: Vec<TopicPartition> =
            self.parts.leading.leaderships.by_partition.keys().copied().collect();
        let mut partitions = self.parts.partitions(now);
        for id in led {
            partitions
                .with_leadership(id, |leadership, facts| leadership.check_lag(facts, next_check));
        }
        self.parts.leading.sessions.retain(|it| self.connections.get(it).is_some());
    }

    pub(super) fn in_sync_answered(&mut self, now: Now, result: CallResult<'_>) {
        for id in self.parts.leading.leaderships.answered(now.instant, result) {
            self.parts.partitions(now).with_leadership(id, |_, _| ());
            // The next follower may be ready to join.
            self.parts.leading.wake_followers(id);
        }
        if self.parts.leading.leaderships.take_handover_refusal() {
            let problem = "the controller does not move leaderships off a full disk, as it is Apache \
                           Kafka or an older release: free space, or reassign the partitions";
            self.effects.push(Effect::Log(Event::ClusterProblem(problem.to_owned())));
        }
    }
}
