//! Remembers when a leader appended its records, and which consumers have caught up with them.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;

use super::LogEnd;
use crate::types::{Instant, NodeId, Offset};

/// Runs are merged while they span at most 1/8 of their age. Their number thus grows with the
/// logarithm of time, and the middle of a run dates its records to 1/16 of their age.
const AGE_PER_SPAN: u32 = 8;
/// A run of this age may span as much as its age.
const COARSE_AGE: Duration = Duration::from_secs(120);
/// A consumer that leaves new records unread for this long is forgotten.
const ABSENCE_MAX: Duration = Duration::from_secs(600);
const APPENDS_PER_MERGE: u32 = 32;
/// A consumer that is forgotten counts again once it has caught up.
const CONSUMERS_MAX: usize = 256;

/// Batches that were appended at about the same time.
#[derive(Clone, Copy, Debug)]
pub struct AppendRun {
    end: RunBoundary,
    first: Instant,
    last: Instant,
    /// When the leader had committed the run.
    pub stored: Option<Instant>,
    /// When the high watermark passed the run.
    pub visible: Option<Instant>,
    /// The follower that confirmed the run last.
    pub follower: Option<NodeId>,
}

impl AppendRun {
    pub fn appended(&self) -> Instant {
        self.first.after(self.last.since(self.first) / 2)
    }
}

#[derive(Clone, Copy, Debug)]
struct RunBoundary {
    offset: Offset,
    bytes: u64,
}

/// One partition's records in the response to a fetch.
#[derive(Clone, Copy, Debug)]
pub struct DeliveredRange {
    pub offset: Offset,
    pub bytes: u64,
    /// The offset up to which the consumer was allowed to read.
    pub readable_end: Offset,
}

#[derive(Clone, Copy, Debug)]
struct ConsumerTrack {
    last: DeliveredRange,
    asked: Instant,
    /// The records before this offset are counted. `None` while the consumer reads a backlog.
    counted: Option<Offset>,
}

#[derive(Debug)]
pub struct Timeline {
    start: RunBoundary,
    runs: Vec<AppendRun>,
    unmerged: u32,
    consumers: BTreeMap<SocketAddr, ConsumerTrack>,
}

impl Timeline {
    pub fn new(LogEnd { offset, bytes, .. }: LogEnd) -> Self {
        let start = RunBoundary { offset, bytes };
        Self { start, runs: Vec::new(), unmerged: 0, consumers: BTreeMap::new() }
    }

    pub(super) fn end_offset(&self) -> Offset {
        self.runs.last().map_or(self.start, |it| it.end).offset
    }

    pub(super) fn appended(&mut self, LogEnd { offset, bytes, .. }: LogEnd, now: Instant) {
        self.unmerged = (self.unmerged + 1) % APPENDS_PER_MERGE;
        if self.unmerged == 0 {
            self.merge(now);
        }
        let (end, first, last) = (RunBoundary { offset, bytes }, now, now);
        self.runs.push(AppendRun { end, first, last, stored: None, visible: None, follower: None });
    }

    pub(super) fn is_abandoned(&self, now: Instant) -> bool {
        self.consumers.is_empty()
            && self.runs.first().is_some_and(|it| now.since(it.first) > ABSENCE_MAX)
    }

    fn merge(&mut self, now: Instant) {
        let unread = |it: &ConsumerTrack| {
            self.runs.partition_point(|run| run.end.offset <= it.last.readable_end)
        };
        let absent_since = |it: &ConsumerTrack| {
            self.runs.get(unread(it)).map_or(now, |run| run.first).max(it.asked)
        };
        self.consumers.retain(|_, it| now.since(absent_since(it)) <= ABSENCE_MAX);
        let stage = |it: &AppendRun| (it.stored.is_some(), it.visible.is_some());
        self.runs.dedup_by(|next, run| {
            let age = now.since(next.last);
            let span_max = if age < COARSE_AGE { age / AGE_PER_SPAN } else { age };
            let merges = next.last.since(run.first) <= span_max && stage(run) == stage(next);
            if merges {
                *run = AppendRun { first: run.first, ..*next };
            }
            merges
        });
    }

    #[inline(never)]
    pub(super) fn progressed(
        &mut self,
        stored: Offset,
        visible: Offset,
        follower: Option<NodeId>,
        now: Instant,
    ) {
        for run in self.runs.iter_mut().rev().take_while(|it| it.visible.is_none()) {
            run.follower = follower;
            run.stored = run.stored.or((run.end.offset <= stored).then_some(now));
            run.visible = (run.end.offset <= visible).then_some(now);
        }
    }

    /// Calls `count` with each run of `range` and the number of its delivered records, unless the
    /// consumer reads a backlog. `asked` is the arrival of the fetch.
    pub fn delivered(
        &mut self,
        consumer: SocketAddr,
        asked: Instant,
        range: DeliveredRange,
        count: impl FnMut(&AppendRun, u64),
    ) {
        let at = self.runs.partition_point(|it| it.end.offset <= range.offset);
        // After a seek or a rebalance, the consumer has to catch up again.
        let track = self.consumers.get(&consumer);
        let track = track
            .filter(|it| it.last.offset < range.offset && range.offset <= it.last.readable_end);
        let has_caught_up = track.is_some_and(|it| range.offset == it.last.readable_end)
            || self.runs.get(at).is_some_and(|it| it.visible.is_none_or(|time| time >= asked));
        let from = track.and_then(|it| it.counted).or(has_caught_up.then_some(range.offset));
        let counted = from
            .filter(|_| range.offset >= self.start.offset)
            .map(|from| self.walk(at, from, range, count));
        self.consumers.insert(consumer, ConsumerTrack { last: range, asked, counted });
        if self.consumers.len() > CONSUMERS_MAX
            && let Some((&oldest, _)) = self.consumers.iter().min_by_key(|(_, it)| it.asked)
        {
            self.consumers.remove(&oldest);
        }
    }

    /// Counts the records of `range` from `counted` on, and returns their end. A read knows only its
    /// size, so the records of a run are taken to be equally large.
    fn walk(
        &self,
        at: usize,
        mut counted: Offset,
        range: DeliveredRange,
        mut count: impl FnMut(&AppendRun, u64),
    ) -> Offset {
        let mut start = self.runs[..at].last().map_or(self.start, |it| it.end);
        let mut bytes_left = range.bytes as f64;
        for run in &self.runs[at..] {
            let record_bytes = run.end.bytes.saturating_sub(start.bytes) as f64
                / (run.end.offset.get() - start.offset.get()) as f64;
            let first = start.offset.max(range.offset).get();
            let readable = run.end.offset.min(range.readable_end).get() - first;
            let records = readable.min((bytes_left / record_bytes).round() as i64);
            if records <= 0 {
                break;
            }
            if let Ok(new @ 1..) = u64::try_from(first + records - first.max(counted.get())) {
                count(run, new);
                counted = Offset::new(first + records);
            }
            (start, bytes_left) = (run.end, bytes_left - readable as f64 * record_bytes);
        }
        counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;

    /// The record at offset N has 100 bytes, and is appended in millisecond N.
    fn timeline(records: u64) -> Timeline {
        let mut timeline = Timeline::new(LogEnd::default());
        for end in 1..=records {
            let (offset, now) = (Offset::new(end as i64), Instant::new((end - 1) * MILLI));
            timeline.appended(LogEnd { offset, bytes: 100 * end, ..LogEnd::default() }, now);
            timeline.progressed(offset, offset, None, now);
        }
        timeline
    }

    #[test]
    fn a_consumer_counts_from_catching_up_until_it_seeks() {
        let (mut timeline, consumer) = (timeline(1000), ([127, 0, 0, 1], 1).into());
        for (offset, records, end, expected) in [
            (0, 100, 200, 0),
            (100, 200, 300, 0),
            (300, 50, 900, 50),
            (350, 550, 900, 550),
            (10, 100, 1000, 0),
        ] {
            let [offset, readable_end] = [offset, end].map(Offset::new);
            let (range, mut sum) =
                (DeliveredRange { offset, bytes: 100 * records, readable_end }, 0);
            timeline.delivered(consumer, Instant::new(2000 * MILLI), range, |_, it| sum += it);
            assert_eq!(sum, expected, "{range:?}");
        }
    }

    #[test]
    fn few_runs_date_many_records() {
        let runs = timeline(100_000).runs;
        assert!(runs.len() < 160, "{}", runs.len());
        for run in runs {
            let last = run.end.offset.get() as u64 - 1;
            assert!(last * MILLI - run.appended().get() <= (100_000 - last) * MILLI / 16);
        }
    }
}
