//! Hands the store's disk requests to the driver. Requests are counted per partition, and
//! background work goes through the scheduler.

use super::scheduler::{WorkClass, loads_device};
use super::set::Lanes;
use super::{CommitLane, Committer, LaneIndex};
use crate::io::{DiskOp, DiskRequest};
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{Owner, StoreConfig};
use crate::types::Instant;
use crate::wal::Wal;

impl Committer {
    /// Moves the held requests that may start now to `ready`. Clients wait for the partitions that
    /// a round syncs, and for those that `is_urgent` accepts, so their requests are not paced.
    pub(crate) fn release_requests(
        &mut self,
        is_urgent: Option<impl Fn(u32) -> bool>,
        ready: &mut Vec<DiskRequest>,
    ) {
        let hurries = |slot| is_urgent.as_ref().is_some_and(|it| it(slot));
        let is_awaited = |owner| match Owner::decode(owner) {
            Owner::Log(slot) | Owner::Move(slot) => self.deferred.is_syncing(slot) || hurries(slot),
            Owner::Compaction(slot) | Owner::Scrub(slot) => hurries(slot),
            _ => false,
        };
        for lane in self.lanes.iter_mut().filter(|lane| lane.scheduler().has_waiting()) {
            if !self.deferred.is_empty() || is_urgent.is_some() {
                lane.scheduler_mut().promote(is_awaited, ready);
            }
            lane.scheduler_mut().release(ready);
        }
    }

    pub(crate) fn tick_schedulers(
        &mut self,
        now: Instant,
        is_stopping: bool,
        config: &StoreConfig,
    ) {
        let is_late = is_stopping || self.checkpoint_is_late(LaneIndex::FIRST, config);
        self.lanes.first.tick_scheduler(now, is_late);
        for index in self.lanes.other_indexes() {
            let is_late = is_stopping || self.checkpoint_is_late(index, config);
            self.lanes[index].tick_scheduler(now, is_late);
        }
    }

    /// Moves the new requests to `ready`, or to a scheduler. `move_target` is the log directory to
    /// which a partition is being copied.
    pub(crate) fn sort_requests(
        &mut self,
        move_target: Option<usize>,
        ready: &mut Vec<DiskRequest>,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        for request in out.requests().drain(..) {
            let owner = Owner::decode(request.owner);
            table.request_sent(owner);
            match self.lanes.background_class(owner, &request, move_target, directories, table) {
                Some((lane, class)) if self.lanes[lane].scheduler().paces(class) => {
                    self.lanes[lane].scheduler_mut().hold(class, request)
                }
                _ => ready.push(request),
            }
        }
    }

    /// Whether a completed request was one part of a split write that is not finished.
    #[inline]
    pub(crate) fn continue_write(&mut self, owner: Owner, token: u32, is_done: bool) -> bool {
        let owner = owner.encode();
        let continues =
            |lane: &mut CommitLane| lane.scheduler_mut().continues(owner, token, is_done);
        continues(&mut self.lanes.first) || self.lanes.others.iter_mut().any(continues)
    }

    pub(crate) fn yield_until(&mut self, until: Instant) {
        for lane in self.lanes.iter_mut() {
            lane.scheduler_mut().yields_until = lane.scheduler().yields_until.max(until);
        }
    }

    pub(crate) fn share_floors(&mut self, other_jobs: u32) {
        self.lanes.iter_mut().for_each(|lane| lane.scheduler_mut().other_jobs = other_jobs);
    }
}

impl Lanes {
    #[inline]
    pub(crate) fn holds_requests(&self) -> bool {
        self.first.scheduler().has_waiting()
            || self.others.iter().any(|lane| lane.scheduler().has_waiting())
    }

    /// The log whose scheduler may pace a request, and the request's class. `None` for requests that
    /// go to the disk at once.
    fn background_class(
        &mut self,
        owner: Owner,
        request: &DiskRequest,
        move_target: Option<usize>,
        directories: &Directories,
        table: &PartitionTable,
    ) -> Option<(LaneIndex, WorkClass)> {
        let beside =
            |slot| self.lane_beside(table.get(slot)?.log.log_directory().index, directories);
        let (source, target) = match owner {
            _ if !loads_device(&request.op) => return None,
            Owner::Wal | Owner::Lane(_) if Wal::writes_zeros(request.token) => {
                return Some((LaneIndex::of(owner), WorkClass::Zeros));
            }
            Owner::Log(slot) => return Some((beside(slot)?, WorkClass::Segments)),
            Owner::Compaction(slot) | Owner::Scrub(slot) => (beside(slot), None),
            // Pace only a move's writes. A read is charged by its requested length, which for a
            // small file is far more than the bytes actually read.
            Owner::Move(slot) if !matches!(request.op, DiskOp::Read { .. }) => {
                (beside(slot), move_target.and_then(|it| self.lane_beside(it, directories)))
            }
            _ => return None,
        };
        Some((self.charge_maintenance(source, target, &request.op)?, WorkClass::Maintenance))
    }

    /// Counts a request of maintenance on the disks that it loads, and returns the log that paces it.
    fn charge_maintenance(
        &mut self,
        source: Option<LaneIndex>,
        target: Option<LaneIndex>,
        op: &DiskOp,
    ) -> Option<LaneIndex> {
        let both = || source.into_iter().chain(target.filter(|_| target != source));
        for lane in both() {
            let bytes = self[lane].scheduler().cost(op);
            self[lane].meter.maintained(bytes);
        }
        let target_allowance = target.and_then(|it| self[it].scheduler().allowance);
        if let Some(source) = source {
            let scheduler = self[source].scheduler_mut();
            scheduler.target_allowance = target_allowance;
            // Only this log earns the credit with which a limited move catches up with its appends.
            if scheduler.allowance.or(target_allowance).is_some() {
                return Some(source);
            }
        }
        both().find(|lane| self[*lane].scheduler().is_pacing())
    }

    #[inline]
    pub(crate) fn is_yielding(&self, now: Instant) -> bool {
        now < self.first.scheduler().yields_until
    }

    /// Whether a partition is on the device of its write-ahead log.
    pub(super) fn is_beside_wal(
        &self,
        partition: &StoredPartition,
        directories: &Directories,
    ) -> bool {
        self.lane_beside(partition.log.log_directory().index, directories) == Some(partition.lane())
    }
}
