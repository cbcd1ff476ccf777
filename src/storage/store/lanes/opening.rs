//! Creates the lanes, sizes their logs, and keeps the entries by which a start finds them.

use super::Lanes;
use crate::store::StoreConfig;
use crate::store::directories::{Directories, FIRST};
use crate::store::lane::{Lane, LaneIndex};
use crate::store::output::Outputs;
use crate::store::start::encode_fence;
use crate::store::table::PartitionTable;
use crate::types::Lsn;
use crate::wal::{EntryKind, LANES_DIRECTORY, LaneClaim, Urgency, Wal};

#[derive(Debug, Default)]
pub(super) struct Opening {
    /// Set once it is decided which directories get lanes.
    is_planned: bool,
    /// The last startup entry in the first lane. No other lane commits until it is durable.
    last_lsn: Lsn,
    /// Claims of previous runs on lanes in offline directories. Checkpoints pass them on.
    pub(super) inherited: Vec<LaneClaim>,
    /// The fences of this run, each with the generation of the first lane's file that has it.
    fences: Vec<([u8; 16], u64)>,
}

impl Lanes {
    /// Whether the lane is open, and the startup entries are durable.
    #[inline]
    pub(super) fn is_claimed(&self, index: LaneIndex) -> bool {
        !self[index].log().is_closed()
            && self[LaneIndex::FIRST].wal().durable_lsn() >= self.opening.last_lsn
    }

    /// The first lane commits in any case, since it has the startup entries.
    #[inline]
    pub(super) fn may_commit(&self, index: LaneIndex) -> bool {
        index == LaneIndex::FIRST || self.is_claimed(index)
    }

    /// Whether a lane cannot commit because the first one has no space for its claim.
    #[inline]
    pub(crate) fn claim_lacks_space(&self, lane: LaneIndex) -> bool {
        self[LaneIndex::FIRST].log().lacks_space() && !self.is_claimed(lane)
    }

    pub(crate) fn are_ready(&self) -> bool {
        self.opening.is_planned && self.open().all(|lane| lane.wal().is_ready())
    }

    /// Creates the other lanes, once the devices and their free space are known.
    pub(crate) fn plan(
        &mut self,
        config: &StoreConfig,
        directories: &Directories,
        out: &mut Outputs,
    ) {
        if self.opening.is_planned || !directories.are_known() {
            return;
        }
        self.opening.is_planned = true;
        for place in directories.spaces().map(|it| it.directory) {
            let spare_bytes = directories.spare_bytes(place.index);
            if directories.share_device(place.index, FIRST)
                || config.lane_spare_bytes.is_none_or(|needed| spare_bytes < needed)
            {
                continue;
            }
            // The first log's id is random, and its archives take the ids that follow it.
            let wal_id = config.wal_id.wrapping_add((place.index as u64) << 32);
            let mut wal = Wal::new(wal_id, &place.path.join(LANES_DIRECTORY), config.wal);
            let index = LaneIndex::new(self.len());
            wal.create_with_parent(&mut index.queue(out));
            self.all.push(Lane::new(index, wal, place.index, config));
        }
        let count = self.len() as u64;
        for lane in self.iter_mut().filter(|_| count > 1) {
            lane.wal_mut().share_limit(count);
            lane.checkpoints_mut().set_other_lanes(count - 1);
        }
    }

    /// Moves each log's limit towards `target`. Returns the bytes by which they stay above it.
    pub(crate) fn resize(&mut self, target: u64, table: &PartitionTable, out: &mut Outputs) -> u64 {
        let mut excess = 0;
        for lane in self.iter_mut().filter(|lane| !lane.log().is_closed()) {
            let index = lane.index();
            let above = lane.wal_mut().resize(target, &mut index.queue(out)) - target;
            // A log with changes gets a checkpoint anyway.
            let is_quiet = lane.checkpoints().is_idle() && table.changed(index).is_empty();
            if above > 0 && is_quiet && lane.wal().is_oversized() {
                lane.checkpoints_mut().want();
            }
            excess += above;
        }
        excess
    }

    pub(crate) fn inherit_claims(&mut self, claims: Vec<LaneClaim>) {
        self.opening.inherited = claims;
    }

    pub(crate) fn prepare_opening(&mut self, fences: usize, out: &mut Outputs) -> bool {
        let count = fences + self.len() + self.opening.inherited.len();
        self[LaneIndex::FIRST].wal_mut().prepare_opening(count, &mut LaneIndex::FIRST.queue(out))
    }

    /// Ends the recovery: logs the fences, claims the lanes, and assigns them to the recovered
    /// partitions.
    pub(crate) fn recovered(
        &mut self,
        fences: &[(u64, Lsn)],
        directories: &Directories,
        table: &mut PartitionTable,
    ) {
        let count = self.len() as u64;
        let (first, others) = self.all.split_first_mut().expect("there is a first lane");
        for (wal_id, last) in fences {
            let fence = encode_fence(*wal_id, *last);
            self.opening.fences.push((fence, first.log_entry(EntryKind::Fence, &fence).generation));
        }
        let open = others.iter().map(Lane::log).filter(|log| !log.is_closed());
        let inherited = self.opening.inherited.iter().copied();
        for claim in open.map(|log| log.claim(directories)).chain(inherited) {
            first.log_entry(EntryKind::Lane, &claim.encode());
        }
        let earlier_bytes = first.wal().earlier_bytes().div_ceil(count);
        self.opening.last_lsn = first.wal().last_lsn();
        self.iter_mut().for_each(|lane| lane.wal_mut().set_earlier_bytes(earlier_bytes));
        for (_, partition) in table.iter_mut() {
            partition.begin_in_lane(self.of_directory(partition.log.log_directory().index));
        }
        for slot in table.replace_changed(LaneIndex::FIRST, Vec::new()) {
            table.mark_changed(slot);
        }
    }

    /// The oldest generation of the first lane with fences that another lane still needs.
    pub(super) fn fence_generation(&self) -> Option<u64> {
        let is_needed = self.iter().skip(1).any(|lane| !lane.checkpoints().is_drained());
        self.opening.fences.iter().map(|(_, generation)| *generation).min().filter(|_| is_needed)
    }

    /// Logs needed fences again, so that a lane that hangs after the start keeps no file of the
    /// first.
    pub(super) fn carry_fences(&mut self) {
        if self.fence_generation().is_none() {
            return;
        }
        let first = &mut self.all[LaneIndex::FIRST.get()];
        let newest = first.wal().newest_generation();
        for (fence, generation) in &mut self.opening.fences {
            if *generation < newest && first.wal_mut().has_room(fence.len(), Urgency::MakesRoom) {
                *generation = first.log_entry(EntryKind::Fence, fence).generation;
            }
        }
    }
}
