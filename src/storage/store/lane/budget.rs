//! A lane's part of its disk: what it may spend, what it has spent, and the background requests that
//! wait for the rest.

use core::num::NonZeroU64;
use core::time::Duration;

use super::credit::{Credit, SAVED_TIME};
use super::scheduler::DiskScheduler;
use crate::io::{DiskOp, DiskRequest};
use crate::store::table::StoredPartition;
use crate::store::{DiskPace, DiskShortage, DiskWork, StoreConfig};
use crate::types::Instant;

/// A commit is a write and a flush. A sync is a write of the file system's journal and a flush.
pub(super) const DURABLE_OPERATIONS: u64 = 2;
/// Commits and rounds of at least this length show that the disk is at its limit.
const LONG_WAIT: Duration = Duration::from_millis(12);
/// A round may spend the operations of this time at most.
pub(super) const ROUND_TIME_MAX: Duration = Duration::from_millis(250);
/// A partition's logged bytes go to its segment once the disk needs this long for them.
const BEHIND_MICROS: u64 = 1500;
/// They also wait until they are worth this many operations.
const BEHIND_OPERATIONS: u64 = 4;

#[derive(Debug)]
pub(crate) struct Budget {
    pace: DiskPace,
    pub(super) operations: Credit,
    background_bytes: Credit,
    behind_bytes: u64,
    round_begun: Instant,
    /// Until this time a heavy load is logged at once, and goes to its segments in whole chunks.
    pub(super) lacks_operations_until: Instant,
    /// See [`DiskWork::logs_whole`].
    pub(super) logs_whole: bool,
    scheduler: DiskScheduler,
    /// Until this time maintenance yields to a latency objective.
    pub(crate) yields_until: Instant,
    work: DiskWork,
    /// Overlapping waits count once.
    waited_until: Instant,
}

impl Budget {
    pub(super) fn new(config: &StoreConfig) -> Self {
        Self {
            pace: DiskPace::default(),
            operations: Credit::default(),
            background_bytes: Credit::default(),
            behind_bytes: u64::MAX,
            round_begun: Instant::new(0),
            lacks_operations_until: Instant::new(0),
            logs_whole: false,
            scheduler: DiskScheduler::new(config),
            yields_until: Instant::new(0),
            work: DiskWork::default(),
            waited_until: Instant::new(0),
        }
    }

    #[inline]
    pub(crate) fn pace(&self) -> &DiskPace {
        &self.pace
    }

    #[inline]
    pub(crate) fn scheduler(&self) -> &DiskScheduler {
        &self.scheduler
    }

    #[inline]
    pub(crate) fn scheduler_mut(&mut self) -> &mut DiskScheduler {
        &mut self.scheduler
    }

    /// The logged bytes of a partition from which they are written to its segment. The first round of
    /// a burst has to write all that remain, so a slow disk keeps few.
    #[inline]
    pub(crate) fn behind_bytes(&self) -> u64 {
        self.behind_bytes
    }

    /// Counts a batch. `is_maintained` means that its partition is compacted or moving.
    #[inline]
    pub(crate) fn count_batch(&mut self, bytes: usize, is_maintained: bool) {
        self.work.appended_bytes += bytes as u64;
        if is_maintained {
            self.scheduler.allowance.earn(bytes);
        }
    }

    /// Counts a request of a partition's log that is about to complete.
    pub(crate) fn count_request(&mut self, partition: &StoredPartition, token: u32) {
        self.work.written_bytes += partition.log.bytes_of_write(token);
    }

    pub(crate) fn count_zeros(&mut self, op: &DiskOp) {
        if let DiskOp::Write { bytes, .. } = op {
            self.work.written_bytes += bytes.len() as u64;
            self.work.zero_bytes += bytes.len() as u64;
        }
    }

    /// Counts a request for segments or zeros that needs no credit, and that no round has paid for.
    pub(crate) fn count_unpaced(&mut self, op: &DiskOp) {
        self.work.operations += operations_of(op);
    }

    pub(crate) fn count_maintenance(&mut self, op: &DiskOp) {
        self.work.maintenance_bytes += self.scheduler.cost(op) as u64;
    }

    /// The time for which operations are saved up. A saturated disk ends its rounds unevenly, so
    /// those of a heavy load need what earlier ones have left, and all since the last one.
    #[inline]
    fn saved_time(&self, now: Instant) -> Duration {
        match self.pace.shortage {
            DiskShortage::Bytes => {
                now.since(self.round_begun).clamp(4 * SAVED_TIME, ROUND_TIME_MAX)
            }
            _ => SAVED_TIME,
        }
    }

    pub(super) fn available_operations(&self, now: Instant) -> u64 {
        self.operations.available(now, self.saved_time(now))
    }

    /// When the commit after one at `last_begun` may begin. Those of a heavy load that is logged take
    /// a third of the operations at most. Its segments need as many, and small commits would waste them.
    #[inline]
    pub(super) fn commit_due(&self, last_begun: Instant) -> Instant {
        let paid = self.operations.due(0);
        if self.pace.shortage != DiskShortage::Operations {
            return paid;
        }
        paid.max(
            last_begun.after(self.operations.time_for(3 * DURABLE_OPERATIONS).min(self.pace.gap)),
        )
    }

    /// Pays for operations that begin now.
    #[inline]
    pub(super) fn spend(&mut self, operations: u64, now: Instant) {
        self.work.operations += operations;
        self.operations.spend(operations, now, self.saved_time(now));
    }

    pub(super) fn begin_round(&mut self, operations: u64, now: Instant) {
        self.spend(operations, now);
        self.round_begun = now;
    }

    pub(super) fn committed(&mut self, bytes: usize, begun: Instant, now: Instant) {
        self.scheduler.committed(bytes, now);
        self.work.written_bytes += bytes as u64;
        self.waited(begun, now);
    }

    /// Counts the time for which a commit or a round has run. It need not have ended.
    #[inline]
    pub(super) fn waited(&mut self, begun: Instant, now: Instant) {
        if now.since(begun) >= LONG_WAIT {
            self.work.waited += now.since(begun.max(self.waited_until));
            self.waited_until = now;
        }
    }

    /// Takes the background requests that may start now.
    pub(super) fn release(&mut self, ready: &mut Vec<DiskRequest>) {
        let now = self.scheduler.now();
        self.scheduler.release_unpaced(ready);
        // Commits take each credit as it comes. Background work would starve if it could not borrow one.
        let borrowed = now.after(self.operations.time_for(DURABLE_OPERATIONS));
        while self.operations.is_paid(borrowed)
            && self.background_bytes.is_paid(now)
            && let Some(request) = self.scheduler.next_of_log(self.operation_bytes())
        {
            let bytes = match &request.op {
                DiskOp::Write { bytes, .. } => bytes.len() as u64,
                _ => 0,
            };
            self.spend(operations_of(&request.op), now);
            self.background_bytes.spend(bytes, now, SAVED_TIME);
            ready.push(request);
        }
        self.scheduler.release_maintenance(ready);
    }

    /// The bytes that are worth an operation of their own.
    fn operation_bytes(&self) -> u64 {
        let rates = self.pace.assumed;
        rates.map_or(0, |it| BEHIND_OPERATIONS * it.bytes_per_second / it.operations_per_second)
    }

    /// The work since the last call.
    pub(super) fn take_work(&mut self, now: Instant) -> DiskWork {
        DiskWork {
            holds_maintenance: self.scheduler.holds_maintenance(),
            yields: now < self.yields_until,
            logs_whole: self.logs_whole,
            ..std::mem::take(&mut self.work)
        }
    }

    /// `may_defer` means that the log and the tails have room for more bytes that no segment has yet.
    pub(super) fn follow(&mut self, now: Instant, pace: DiskPace, may_defer: bool) {
        let logs_all = pace.shortage == DiskShortage::Bytes && now < self.lacks_operations_until;
        self.logs_whole &= pace.shortage == DiskShortage::Bytes;
        let shortage = if logs_all { DiskShortage::Operations } else { pace.shortage };
        self.pace = DiskPace { shortage, ..pace };
        self.scheduler.allowance.own = pace.maintenance_bytes_per_second;
        self.operations.per_second = pace.operations_per_second;
        // Without that room the segments catch up, even if clients then wait for the disk.
        let least = if may_defer { 0 } else { pace.load + pace.load / 4 };
        self.background_bytes.per_second =
            pace.background_bytes_per_second.and_then(|it| NonZeroU64::new(it.get().max(least)));
        self.behind_bytes = pace.assumed.filter(|_| !logs_all).map_or(u64::MAX, |it| {
            (it.bytes_per_second * BEHIND_MICROS / 1_000_000).max(self.operation_bytes())
        });
    }
}

fn operations_of(op: &DiskOp) -> u64 {
    match op {
        DiskOp::Read { .. } => 0,
        DiskOp::Write { .. } => 1,
        _ => DURABLE_OPERATIONS,
    }
}
