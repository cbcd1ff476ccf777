//! Decides when a shard reports the logs of its replicas to the controller, which elects by them.
//!
//! A replica is reported while its partition has no leader, and while it refuses to cut
//! records. The controller keeps reports only in memory, so they are repeated.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::types::{Instant, LeaderEpoch, TopicPartition};

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct LogReports {
    /// Each replica with the leader epoch in which it is reported, and since when.
    wanted: BTreeMap<TopicPartition, (LeaderEpoch, Instant)>,
    due: Option<Instant>,
    pause: Duration,
}

impl LogReports {
    /// Reports the replica for as long as its partition is in `epoch`. Returns for how long that
    /// has been wanted.
    pub fn want(&mut self, now: Instant, id: TopicPartition, epoch: LeaderEpoch) -> Duration {
        if let Some((_, since)) = self.wanted.get(&id).filter(|(known, _)| *known == epoch) {
            return now.since(*since);
        }
        self.wanted.insert(id, (epoch, now));
        (self.due, self.pause) = (Some(now), Duration::ZERO);
        Duration::ZERO
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Begins a round of reports. Forgets the replicas for which `is_wanted` no longer holds, and
    /// returns the others.
    pub fn begin_round(
        &mut self,
        now: Instant,
        is_wanted: impl Fn(TopicPartition, LeaderEpoch) -> bool,
    ) -> Vec<(TopicPartition, LeaderEpoch)> {
        self.wanted.retain(|id, (epoch, _)| is_wanted(*id, *epoch));
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        self.due = (!self.wanted.is_empty()).then(|| now.after(self.pause));
        self.wanted.iter().map(|(id, (epoch, _))| (*id, *epoch)).collect()
    }
}
