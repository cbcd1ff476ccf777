//! Hands the store's disk requests to the driver. Requests are counted per partition, and
//! background work goes through the scheduler.

use super::lanes::LaneIndex;
use super::scheduler::{WorkClass, loads_device};
use super::{Owner, Store};
use crate::io::{DiskOp, DiskRequest};
use crate::types::Instant;
use crate::wal::Wal;

impl Store {
    /// Moves the disk requests that may start now to `out`.
    #[inline]
    pub fn take_requests(&mut self, out: &mut Vec<DiskRequest>) {
        if !self.requests.is_empty() {
            self.sort_requests(out);
        }
        if self.lanes.first.scheduler.has_waiting() || !self.lanes.others.is_empty() {
            self.lanes.indexes().for_each(|lane| self.release_requests(lane, out));
        }
    }

    fn sort_requests(&mut self, out: &mut Vec<DiskRequest>) {
        let mut requests = std::mem::take(&mut self.requests);
        for request in requests.drain(..) {
            let owner = Owner::decode(request.owner);
            if let Owner::Log(slot)
            | Owner::Retention(slot)
            | Owner::Compaction(slot)
            | Owner::Scrub(slot)
            | Owner::Truncation(slot) = owner
            {
                let slot = slot as usize;
                if self.outstanding.len() <= slot {
                    self.outstanding.resize(slot + 1, 0);
                }
                self.outstanding[slot] += 1;
            }
            match self.background_class(owner, &request) {
                Some((lane, class)) => self.lanes[lane].scheduler.hold(class, request),
                None => out.push(request),
            }
        }
        self.requests = requests;
    }

    fn release_requests(&mut self, lane: LaneIndex, out: &mut Vec<DiskRequest>) {
        let Self { lanes, bypass, truncations, moves, transfers, .. } = self;
        let scheduler = &mut lanes[lane].scheduler;
        if !scheduler.has_waiting() {
            return;
        }
        let (leaving, is_ending_move) = (&transfers.leaving, moves.held_back().is_some());
        if !bypass.is_empty() || !truncations.is_empty() || is_ending_move || !leaving.is_empty() {
            let is_urgent = |owner| match Owner::decode(owner) {
                Owner::Log(slot) | Owner::Move(slot) => {
                    bypass.has(slot)
                        || truncations.has(slot)
                        || moves.hold_back(slot)
                        || leaving.contains(&slot)
                }
                _ => false,
            };
            scheduler.promote(is_urgent, out);
        }
        scheduler.release(out);
    }

    /// The log whose scheduler paces a request, and the request's class. `None` for requests that
    /// go to the disk at once.
    fn background_class(
        &self,
        owner: Owner,
        request: &DiskRequest,
    ) -> Option<(LaneIndex, WorkClass)> {
        let (lane, class) = match owner {
            Owner::Wal | Owner::Lane(_) if Wal::writes_zeros(request.token) => {
                (LaneIndex::of(owner), WorkClass::Zeros)
            }
            Owner::Log(slot) => (self.lane_beside_partition(slot)?, WorkClass::Segments),
            Owner::Compaction(slot) | Owner::Scrub(slot) => {
                (self.lane_beside_partition(slot)?, WorkClass::Maintenance)
            }
            // Pace only a move's writes. A read is charged by its requested length, which for a
            // small file is far more than the bytes actually read.
            Owner::Move(slot) if !matches!(request.op, DiskOp::Read { .. }) => {
                let target = self.moves.target().and_then(|target| self.lane_beside(target));
                let mut both = self.lane_beside_partition(slot).into_iter().chain(target);
                (both.find(|lane| self.lanes[*lane].scheduler.is_pacing())?, WorkClass::Maintenance)
            }
            _ => return None,
        };
        let is_paced = self.lanes[lane].scheduler.is_pacing() && loads_device(&request.op);
        is_paced.then_some((lane, class))
    }

    fn lane_beside_partition(&self, slot: u32) -> Option<LaneIndex> {
        self.lane_beside(self.partitions.get(slot as usize)?.log.log_directory().index)
    }

    /// Whether a partition is on the device of its write-ahead log.
    pub(super) fn is_beside_wal(&self, slot: u32) -> bool {
        self.lane_beside_partition(slot) == Some(self.partitions[slot as usize].lane)
    }

    /// Slows compaction, scrubbing and moves down to a floor until `until`.
    pub fn yield_until(&mut self, until: Instant) {
        for lane in self.lanes.iter_mut() {
            lane.scheduler.yields_until = lane.scheduler.yields_until.max(until);
        }
    }

    #[inline]
    pub fn is_yielding(&self, now: Instant) -> bool {
        now < self.lanes.first.scheduler.yields_until
    }

    pub(super) fn tick_schedulers(&mut self, now: Instant) {
        let is_late = self.stopping || self.waits_for_checkpoint() || self.checkpoint_is_late();
        let first = &mut self.lanes.first;
        first.scheduler.tick(now, first.awaits_commit(), is_late);
        for lane in &mut self.lanes.others {
            lane.scheduler.tick(now, lane.awaits_commit(), is_late || lane.is_closed);
        }
    }

    /// Number of a partition's uncompleted requests, including those not yet submitted.
    pub(super) fn outstanding(&self, slot: u32) -> usize {
        let owners = [
            Owner::Log(slot),
            Owner::Retention(slot),
            Owner::Compaction(slot),
            Owner::Truncation(slot),
            Owner::Scrub(slot),
        ];
        let owners = owners.map(Owner::encode);
        let asked = self.outstanding.get(slot as usize).copied().unwrap_or(0);
        let new = self.requests.iter().filter(|request| owners.contains(&request.owner));
        asked as usize + new.count()
    }
}
