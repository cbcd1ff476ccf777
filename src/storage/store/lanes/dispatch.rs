//! Hands the store's disk requests to the driver. Requests are counted per partition, and
//! background work goes through the scheduler.

use super::Lanes;
use crate::io::{DiskOp, DiskRequest};
use crate::store::Owner;
use crate::store::directories::Directories;
use crate::store::lane::{Lane, LaneIndex, WorkClass, loads_device};
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::wal::Wal;

impl Lanes {
    #[inline]
    pub(crate) fn holds_requests(&self) -> bool {
        self.iter().any(|lane| lane.budget().scheduler().has_waiting())
    }

    /// Moves the held requests that may start now to `ready`. Clients wait for the partitions that
    /// `is_urgent` accepts, so their requests are not paced.
    pub(crate) fn release_requests(
        &mut self,
        is_urgent: Option<impl Fn(u32) -> bool>,
        ready: &mut Vec<DiskRequest>,
    ) {
        let may_be_awaited = is_urgent.is_some() || self.has_deferred();
        for at in 0..self.all.len() {
            let (before, rest) = self.all.split_at_mut(at);
            let (lane, after) = rest.split_first_mut().expect("it is a lane's index");
            let is_awaited = |owner: Owner| match owner {
                // During a move, a lane may hold the requests of another lane's round.
                _ if before.iter().chain(&*after).any(|it| it.rounds().waits_for(owner)) => true,
                Owner::Log(slot)
                | Owner::Move(slot)
                | Owner::Compaction(slot)
                | Owner::Scrub(slot) => is_urgent.as_ref().is_some_and(|it| it(slot)),
                _ => false,
            };
            if lane.budget().scheduler().has_waiting() {
                lane.release_requests(may_be_awaited.then_some(is_awaited), ready);
            }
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
            match self.background_class(owner, &request, move_target, directories, table) {
                Some((lane, class)) if self[lane].budget().scheduler().paces(class) => {
                    self[lane].budget_mut().scheduler_mut().hold(class, request)
                }
                Some((lane, WorkClass::Segments | WorkClass::Zeros))
                    if !self[lane].rounds().waits_for(owner) =>
                {
                    self[lane].budget_mut().count_unpaced(&request.op);
                    ready.push(request);
                }
                _ => ready.push(request),
            }
        }
    }

    /// Whether a completed request was one part of a split write that is not finished.
    #[inline]
    pub(crate) fn continue_write(&mut self, owner: Owner, token: u32, is_done: bool) -> bool {
        let owner = owner.encode();
        let mut budgets = self.iter_mut().map(Lane::budget_mut);
        budgets.any(|budget| budget.scheduler_mut().continues(owner, token, is_done))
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
        let beside = |slot| self.beside(table.get(slot)?.log.log_directory().index, directories);
        let (source, target) = match owner {
            _ if !loads_device(&request.op) => return None,
            Owner::Wal | Owner::Lane(_) if Wal::writes_zeros(request.token) => {
                self[LaneIndex::of(owner)].budget_mut().count_zeros(&request.op);
                return Some((LaneIndex::of(owner), WorkClass::Zeros));
            }
            Owner::Log(slot) => return Some((beside(slot)?, WorkClass::Segments)),
            Owner::Compaction(slot) | Owner::Scrub(slot) => (beside(slot), None),
            // Pace only a move's writes. A read is charged by its requested length, which for a
            // small file is far more than the bytes actually read.
            Owner::Move(slot) if !matches!(request.op, DiskOp::Read { .. }) => {
                (beside(slot), move_target.and_then(|it| self.beside(it, directories)))
            }
            _ => return None,
        };
        let lane = self.charge_maintenance(source, target, &request.op)?;
        // The requests of other jobs must not free those of a move from its target's allowance.
        if target.is_some() || move_target.is_none() {
            let allowance = target.and_then(|it| self[it].budget().scheduler().allowance.own);
            self[lane].budget_mut().scheduler_mut().allowance.target = allowance;
        }
        Some((lane, WorkClass::Maintenance))
    }

    /// Counts a request of maintenance on the disks that it loads, and returns the log that paces it.
    fn charge_maintenance(
        &mut self,
        source: Option<LaneIndex>,
        target: Option<LaneIndex>,
        op: &DiskOp,
    ) -> Option<LaneIndex> {
        let both = source.into_iter().chain(target.filter(|_| target != source));
        both.for_each(|lane| self[lane].budget_mut().count_maintenance(op));
        // Only the source's log earns the credit with which a move catches up with its appends.
        source.or(target)
    }
}
