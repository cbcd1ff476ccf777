//! The parts of checkpoints that involve several lanes.
//!
//! Each lane has its own checkpoints, on its own disk. The first lane's also have the claims on the
//! others, and stand in for those of a closed lane. The final checkpoint of a clean stop is shared: the
//! first lane writes it for all, so that the next start needs no other.

use super::Lanes;
use crate::io::{DiskError, DiskResult};
use crate::planted::{Bug, planted};
use crate::store::directories::Directories;
use crate::store::lane::{Lane, LaneIndex, StopPhase, earlier};
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::store::{StoreConfig, StoreEvent};
use crate::types::{Instant, Now};
use crate::wal::{LaneClaim, SlotWriter};

impl Lanes {
    /// When the next checkpoint or check for stalls is due.
    #[inline]
    pub(crate) fn upkeep_deadline(
        &self,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> Option<Instant> {
        let due = self.iter().map(|lane| lane.checkpoint_deadline(config, &self.handovers, table));
        due.fold(self.are_several().then_some(self.stalls.next), earlier)
    }

    #[inline]
    pub(crate) fn checkpoint_deadline(
        &self,
        lane: LaneIndex,
        config: &StoreConfig,
        table: &PartitionTable,
    ) -> Option<Instant> {
        self[lane].checkpoint_deadline(config, &self.handovers, table)
    }

    pub(crate) fn has_checkpoint_work(&self, lane: LaneIndex, table: &PartitionTable) -> bool {
        self[lane].has_checkpoint_work(&self.handovers, table)
    }

    /// Whether a checkpoint should begin before its interval has passed.
    #[inline]
    pub(crate) fn needs_checkpoint(
        &self,
        (lane, now): (LaneIndex, Instant),
        is_stopping: bool,
        config: &StoreConfig,
        table: &PartitionTable,
        out: &Outputs,
    ) -> bool {
        // A stop repeats checkpoints until all appends are durable, which a hung disk prevents.
        let stops = is_stopping && !self.iter().any(Lane::is_stalled);
        self[lane].needs_checkpoint(now, stops, config, table, out)
    }

    /// Leaves the checkpoints that closed lanes want to the first lane.
    pub(crate) fn stand_in_for_closed(&mut self) {
        for index in self.other_indexes() {
            if self[index].log().is_closed() && self[index].checkpoints_mut().take_want() {
                self[LaneIndex::FIRST].checkpoints_mut().want();
            }
        }
    }

    pub(crate) fn begin_checkpoint(
        &mut self,
        lane: LaneIndex,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if out.wants_checkpoint() {
            let open = self.iter_mut().filter(|lane| !lane.log().is_closed());
            open.for_each(|lane| lane.checkpoints_mut().want());
        }
        out.checkpoint_begun();
        self[lane].begin_checkpoint(now, table);
    }

    /// Seals the active segments of a lane's partitions for shutdown, once the appends of all lanes
    /// are durable.
    pub(crate) fn close_partitions(
        &mut self,
        lane: LaneIndex,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let is_quiet = self.open().all(|lane| lane.wal().is_idle()) && !self.has_deferred();
        if self[lane].checkpoints().stop_phase() == StopPhase::Running
            && is_quiet
            && !self.handovers.delays_stop(lane)
        {
            self[lane].close_partitions(directories, table, out);
        }
    }

    /// Advances a lane's current checkpoint as far as possible.
    pub(crate) fn advance_checkpoint(
        &mut self,
        index: LaneIndex,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let is_first = index == LaneIndex::FIRST;
        if self.all[index.get()].sync_partitions(directories, &self.handovers, table, out) {
            if is_first {
                self.carry_fences();
            }
            self[index].end_capture();
        }
        let lane = &self[index];
        let is_behind = |it: &Lane| !it.has_committed_capture() || it.checkpoints().awaits_disk();
        if !lane.checkpoints().is_captured()
            || !(lane.has_committed_capture() || (!is_first && planted(Bug::CheckpointBeforeLane)))
            || !self.is_claimed(index)
            || (planted(Bug::LaneWaitsForOthers) && self.iter().any(is_behind))
        {
            return;
        }
        let has_ended = |it: &Lane| it.checkpoints().stop_phase() == StopPhase::Closed;
        match lane.checkpoints().stop_phase() {
            StopPhase::Closing if !is_first => self[index].checkpoints_mut().end(),
            StopPhase::Closing if !self.iter().skip(1).all(has_ended) => {}
            _ => self.write_checkpoint(index, directories, table, out),
        }
    }

    fn write_checkpoint(
        &mut self,
        index: LaneIndex,
        directories: &Directories,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        let is_final = self[index].checkpoints().stop_phase() == StopPhase::Closing;
        let is_open = |lane: LaneIndex| !self.all[lane.get()].log().is_closed();
        self.handovers.cover_arrivals(index, is_open, table);
        let needed = self[index].needed_generation(&self.handovers, table);
        let needs_earlier = |lane: &Lane| match lane.log().is_closed() {
            true => lane.is_in_use(&self.handovers, table),
            false => lane.needed_generation(&self.handovers, table) == Some(0),
        };
        let drains = needed != Some(0) && !(is_final && self.iter().skip(1).any(needs_earlier));
        let fences = self.fence_generation().filter(|_| index == LaneIndex::FIRST && !is_final);
        let needed = needed.into_iter().chain(fences).min();
        self[index].plan_replay(needed, (drains, is_final), table, out);
        let mut content = SlotWriter::default();
        // The records of a closed lane may rely on a commit that has failed.
        let is_included = |it: &&Lane| it.index() == index || (is_final && !it.log().is_closed());
        for lane in self.iter().filter(is_included) {
            let kept = self.handovers.kept_records(lane.index());
            lane.checkpoints().records().chain(kept).for_each(|record| content.push(record));
        }
        if index == LaneIndex::FIRST {
            self.claims(is_final, directories, table).iter().for_each(|claim| content.claim(claim));
        }
        self[index].write_checkpoint(content, drains, out);
    }

    /// The claims on lanes for the first lane's next checkpoint.
    fn claims(
        &self,
        is_final: bool,
        directories: &Directories,
        table: &PartitionTable,
    ) -> Vec<LaneClaim> {
        let is_needed = |lane: &&Lane| match lane.log().is_closed() {
            true => lane.is_in_use(&self.handovers, table),
            false => !is_final || lane.needed_generation(&self.handovers, table).is_some(),
        };
        let own = self.iter().skip(1).filter(is_needed).map(|lane| lane.log().claim(directories));
        self.opening.inherited.iter().copied().chain(own).collect()
    }

    /// Handles a disk result of an open lane. Returns whether the checkpoint has become durable.
    pub(crate) fn checkpoint_completed(
        &mut self,
        index: LaneIndex,
        result: (u32, DiskResult),
        now: Now,
        is_stopping: bool,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> Result<bool, DiskError> {
        let (lane, handovers) = (&mut self.all[index.get()], &mut self.handovers);
        let is_final = lane.checkpoints().stop_phase() == StopPhase::Closing;
        let drains = lane.checkpoint_completed(result, now, is_stopping, handovers, table, out)?;
        let Some(drains) = drains else { return Ok(false) };
        let mut has_news = false;
        for lane in &mut self.all {
            let is_spent = lane.log().is_closed() && !lane.is_in_use(handovers, table);
            has_news |=
                (is_spent || (drains && (lane.index() == index || is_final))) && lane.drained();
        }
        if has_news && self.iter().all(|lane| lane.checkpoints().is_drained()) {
            out.events().push(StoreEvent::Drained);
        }
        if is_final {
            self[index].checkpoints_mut().end();
            out.events().push(StoreEvent::Stopped);
        }
        Ok(true)
    }

    /// Leaves a partition out of all further checkpoints.
    pub(crate) fn forget_record(&mut self, slot: u32) {
        self.iter_mut().for_each(|lane| _ = lane.checkpoints_mut().removed(slot));
    }
}
