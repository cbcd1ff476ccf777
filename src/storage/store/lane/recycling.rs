//! Decides which files of the write-ahead logs a checkpoint makes unnecessary, and frees them.
//!
//! Generation 0 stands for entries in another log than the partition's own: that of a previous run,
//! of another shard, or of another directory. While a partition needs it, its lane frees no file.

use super::full::marker_reserve;
use super::{Committer, Lack, LaneIndex};
use crate::io::BLOCK_BYTES;
use crate::planted::{Bug, planted};
use crate::store::StoreEvent;
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::types::Instant;
use crate::wal::LaneClaim;

impl Committer {
    /// Copies a segment's partial last block into the newest write-ahead log file, if the partition
    /// needs an older write-ahead log file only for that block. The older file can then be
    /// recycled.
    pub(super) fn carry_old_block(&mut self, slot: u32, table: &mut PartitionTable) {
        let partition = &table[slot];
        let lane = &self.lanes[partition.lane()];
        let (wal, checkpoints) = (lane.wal(), lane.checkpoints());
        let is_old = |needed: &u64| *needed < checkpoints.first_recent_generation.max(1);
        let Some(needed) = partition.needed_generation().filter(is_old) else { return };
        let old = needed == 0 || (self.copies_free_a_file(partition.lane()) && wal.wants_files());
        if old && self.deferred.has(slot) {
            self.deferred.want_state(slot);
        } else if old && partition.is_recorded() && partition.log.is_clean() {
            self.lanes[partition.lane()].carry(slot, &mut table[slot], false);
        }
    }

    /// Whether the log's oldest file can be recycled once no partition needs it. It cannot while
    /// recovery needs previous runs' logs, or metadata or a transfer needs that file.
    fn copies_free_a_file(&self, index: LaneIndex) -> bool {
        let lane = &self.lanes[index];
        let metadata = lane.checkpointer.metadata_generation;
        let mut kept = metadata.into_iter().chain(self.handovers.kept_generation(index));
        lane.checkpointer.is_drained() && kept.all(|it| it > lane.wal().oldest_generation())
    }

    /// Whether a partition's round may use the reserve, which has room for one copy of each
    /// partition. Copies that free no file would repeat at each checkpoint, and would take the room
    /// of the partitions that keep the oldest file.
    pub(super) fn may_renew(&self, partition: &StoredPartition) -> bool {
        let lane = &self.lanes[partition.lane()];
        partition.needed_generation().is_none_or(|needed| {
            needed <= lane.wal().oldest_generation()
                || (needed < lane.checkpoints().first_recent_generation
                    && self.copies_free_a_file(partition.lane()))
        })
    }

    /// The oldest generation of a log that recovery needs in addition to the captured records.
    fn needed_generation(&self, lane: LaneIndex, table: &PartitionTable) -> Option<u64> {
        let own = table.in_lane(lane).filter_map(|partition| partition.needed_generation());
        let metadata = self.lanes[lane].checkpointer.metadata_generation;
        own.chain(metadata).chain(self.handovers.departed_generation(lane)).min()
    }

    /// Whether a lane has the state of any partition. A closed lane does until its partitions are
    /// archived, and those that left it are in other checkpoints.
    pub(super) fn is_in_use(&self, lane: LaneIndex, table: &PartitionTable) -> bool {
        table.in_lane(lane).next().is_some() || self.handovers.has_left(lane)
    }

    /// Sets the generation with which a log's replay starts by the checkpoint that is about to be
    /// written, and reserves room for the next checkpoint's copies of partial blocks and for
    /// markers. Returns whether the checkpoint's partitions need no logs of previous runs.
    pub(super) fn plan_replay(
        &mut self,
        index: LaneIndex,
        is_final: bool,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let needed = self.needed_generation(index, table);
        let needs_earlier = |it: LaneIndex| match self.lanes[it].is_closed() {
            true => self.is_in_use(it, table),
            false => self.needed_generation(it, table) == Some(0),
        };
        let drains =
            needed != Some(0) && !(is_final && self.lanes.other_indexes().any(needs_earlier));
        let fences =
            self.lanes.fence_generation().filter(|_| index == LaneIndex::FIRST && !is_final);
        let lane = &mut self.lanes[index];
        // The final checkpoint points past the newest write-ahead log file, so that startup
        // replays nothing after a clean stop.
        let newest = lane.wal().newest_generation() + u64::from(is_final);
        if lane.checkpointer.metadata_generation.is_some_and(|generation| generation < newest) {
            out.events().push(StoreEvent::MetadataIsOld);
        }
        let oldest = lane.wal().oldest_generation();
        lane.plan_replay(match needed.into_iter().chain(fences).min() {
            _ if planted(Bug::RecycleBeforeSync) => newest,
            _ if !drains => oldest,
            needed => needed.unwrap_or(newest).max(oldest),
        });
        let carried = table.in_lane(index).filter(|it| it.needed_generation().is_some()).count();
        let open = table.in_lane(index).map(|it| it.producers.open_transaction_count()).sum();
        lane.set_carried(carried + marker_reserve(open));
        drains
    }

    /// The claims on lanes for the first log's next checkpoint.
    pub(super) fn claims(
        &self,
        is_final: bool,
        directories: &Directories,
        table: &PartitionTable,
    ) -> Vec<LaneClaim> {
        let is_needed = |it: &LaneIndex| match self.lanes[*it].is_closed() {
            true => self.is_in_use(*it, table),
            false => !is_final || self.needed_generation(*it, table).is_some(),
        };
        let own = self
            .lanes
            .other_indexes()
            .filter(is_needed)
            .map(|it| self.lanes[it].claim(directories));
        self.lanes.inherited.iter().copied().chain(own).collect()
    }

    /// Frees a log's files after a checkpoint has become durable. If appends still wait for room,
    /// requests another checkpoint or gives up.
    pub(super) fn recycle(&mut self, index: LaneIndex, table: &PartitionTable, out: &mut Outputs) {
        let (has_changes, waits) = (!table.changed(index).is_empty(), self.lacks_checkpoint(index));
        // Do not give up on freeing room while partitions wait for rounds: once those capture
        // their state, a later checkpoint can recycle the files that they still need.
        let may_give_up = waits && !self.has_deferred_in(index, table);
        let another_helps = self.lanes[index].recycle(has_changes, may_give_up);
        // Entries on a full disk may have used up the reserve. Without room for the copies, no
        // checkpoint would ever free a file.
        let grows = self.copies_free_a_file(index)
            && self.lanes[index].grow_if_exhausted(&mut index.queue(out));
        if (another_helps || grows) && waits {
            self.want_checkpoint(index, out);
        }
        self.watch_room(index, out);
    }

    /// Begins or ends the refusal of appends that would wait for this log in vain.
    fn watch_room(&mut self, index: LaneIndex, out: &mut Outputs) {
        let lane = &mut self.lanes[index];
        // The checkpoint has just ended.
        let now = lane.checkpointer.ran_until(Instant::new(0));
        let mut room = std::mem::take(&mut lane.admission.room);
        let bytes = room.awaited_bytes(lane.admission.wanted_bytes).max(BLOCK_BYTES);
        let has_room = lane.lacks(bytes) != Some(Lack::Checkpoint);
        room.checkpointed(lane.wal(), has_room, now, |event| out.log(event));
        lane.admission.room = room;
        if lane.admission.room.is_blocked() {
            self.release_appends();
        }
    }
}
