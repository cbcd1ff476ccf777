//! Looks up record timestamps for monitoring. Each event loop iteration does only a few lookups,
//! with at most one disk read in flight, so that the lookups do not delay consumers.

use std::collections::VecDeque;

use super::{Effect, Effects};
use crate::partitions::{Answer, Ask, PartitionService, ShardView};
use crate::store::{Destination, Reply};
use crate::types::{Instant, Now, Offset, Timestamp, TopicPartition};

/// Maximum number of records looked up in one event loop iteration.
const LOOKS_PER_TURN: usize = 64;
/// Limit on queued lookups. Further lookups get `None` for every record.
const WAITING_MAX: usize = 4;
/// The timestamp reported if only markers and aborted records follow an offset. The next readable
/// record is not written yet, so it has no age.
const NOT_WRITTEN_YET: Timestamp = Timestamp::new(i64::MAX);

#[derive(Debug)]
struct Lookup {
    records: Vec<(TopicPartition, Offset)>,
    /// Results so far, for a prefix of `records`.
    found: Vec<Option<Timestamp>>,
}

/// The pending lookups of a shard, completed in order.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    waiting: VecDeque<Lookup>,
    /// Set while a record of the first lookup is being read.
    reading: bool,
}

impl Lookups {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let has_work = !self.waiting.is_empty() && !self.reading;
        has_work.then_some(Instant::new(0))
    }

    /// Queues a lookup. [`Effect::Timestamps`] carries the result.
    pub(super) fn push(&mut self, mut records: Vec<(TopicPartition, Offset)>) {
        let mut found = Vec::new();
        if self.waiting.len() >= WAITING_MAX {
            found = vec![None; records.len()];
            records.clear();
        }
        self.waiting.push_back(Lookup { records, found });
    }

    /// Advances the pending lookups.
    pub(super) fn tick(
        &mut self,
        now: Now,
        view: &ShardView,
        service: &mut PartitionService,
        effects: &mut Effects,
    ) {
        for _ in 0..LOOKS_PER_TURN {
            if self.reading {
                return;
            }
            let Some(first) = self.waiting.front() else { return };
            let Some(&(id, offset)) = first.records.get(first.found.len()) else {
                let done = self.waiting.pop_front().expect("just there");
                effects.push(Effect::Timestamps(done.found));
                continue;
            };
            let reply = Reply::new(view.shard, Destination::Lookup, 0);
            self.reading = true;
            if let Some(answer) = service.at(now, view).ask(id, Ask::At { offset }, reply) {
                self.looked_up(answer);
            }
        }
    }

    /// Records the result of the read in flight.
    pub(super) fn looked_up(&mut self, answer: Answer) {
        let found = match answer {
            Answer::Found(Ok(Some(record))) => Some(record.timestamp),
            Answer::Found(Ok(None)) => Some(NOT_WRITTEN_YET),
            _ => None,
        };
        self.reading = false;
        let first = self.waiting.front_mut().expect("a record of it was read");
        first.found.push(found.filter(|timestamp| *timestamp >= Timestamp::new(0)));
    }
}
