//! Hands the store's disk requests to the driver. Requests are counted per partition, and
//! background work goes through the scheduler.

use super::directories::FIRST;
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
        if self.scheduler.has_waiting() {
            self.release_requests(out);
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
                Some(class) => self.scheduler.hold(class, request),
                None => out.push(request),
            }
        }
        self.requests = requests;
    }

    fn release_requests(&mut self, out: &mut Vec<DiskRequest>) {
        let Self { scheduler, bypass, truncations, moves, transfers, .. } = self;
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

    /// The class under which the scheduler paces a request. `None` for requests that go to the disk
    /// at once.
    fn background_class(&self, owner: Owner, request: &DiskRequest) -> Option<WorkClass> {
        if !self.scheduler.is_pacing() || !loads_device(&request.op) {
            return None;
        }
        match owner {
            Owner::Wal if Wal::writes_zeros(request.token) => Some(WorkClass::Zeros),
            Owner::Log(slot) if self.is_beside_wal(slot) => Some(WorkClass::Segments),
            Owner::Compaction(slot) | Owner::Scrub(slot) if self.is_beside_wal(slot) => {
                Some(WorkClass::Maintenance)
            }
            // Pace only a move's writes. A read is charged by its requested length, which for a
            // small file is far more than the bytes actually read.
            Owner::Move(slot) if !matches!(request.op, DiskOp::Read { .. }) => {
                let is_to_wal = |target| self.directories.share_device(target, FIRST);
                (self.is_beside_wal(slot) || self.moves.target().is_some_and(is_to_wal))
                    .then_some(WorkClass::Maintenance)
            }
            _ => None,
        }
    }

    /// Whether a partition is on the device of the write-ahead log.
    pub(super) fn is_beside_wal(&self, slot: u32) -> bool {
        self.partitions.get(slot as usize).is_some_and(|partition| {
            self.directories.share_device(partition.log.log_directory().index, FIRST)
        })
    }

    /// Slows compaction, scrubbing and moves down to a floor until `until`.
    pub fn yield_until(&mut self, until: Instant) {
        self.scheduler.yields_until = self.scheduler.yields_until.max(until);
    }

    #[inline]
    pub fn is_yielding(&self, now: Instant) -> bool {
        now < self.scheduler.yields_until
    }

    pub(super) fn tick_scheduler(&mut self, now: Instant) {
        let is_late = self.stopping || self.waits_for_checkpoint() || self.checkpoint_is_late();
        self.scheduler.tick(now, self.awaits_commit(), is_late);
    }

    pub(super) fn scheduler_deadline(&self) -> Option<Instant> {
        self.scheduler.deadline(self.awaits_commit())
    }

    /// Whether background work should wait for the commit in flight. A commit that found the device
    /// full does not count, since background work may be needed to free space for it.
    fn awaits_commit(&self) -> bool {
        self.wal.is_committing() && !self.wal.is_refused()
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
