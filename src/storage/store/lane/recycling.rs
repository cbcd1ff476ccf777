//! Decides which files of the write-ahead logs a checkpoint makes unnecessary, and frees them.
//!
//! Generation 0 stands for entries in another log than the partition's own: that of a previous run,
//! of another shard, or of another directory. While anything needs it, no log frees a file.

use super::full::marker_reserve;
use super::{Committer, LaneIndex};
use crate::planted::{Bug, planted};
use crate::store::StoreEvent;
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::wal::LaneClaim;

impl Committer {
    /// Copies a segment's partial last block into the newest write-ahead log file, if the partition
    /// needs an older write-ahead log file only for that block. The older file can then be
    /// recycled.
    pub(super) fn carry_old_block(&mut self, slot: u32, table: &mut PartitionTable) {
        let partition = &table[slot];
        let lane = &self.lanes[partition.lane()];
        let (wal, checkpoints) = (lane.wal(), lane.checkpoints());
        // A file counts as old if it precedes the one that was newest when this checkpoint began.
        // So a block that this checkpoint has already copied is not copied again.
        let is_old = |needed: &u64| *needed < checkpoints.newest_generation.max(1);
        let Some(needed) = partition.needed_generation().filter(is_old) else { return };
        // Copying helps only if the oldest write-ahead log file can then be recycled. It cannot
        // while recovery needs previous runs' logs, or metadata or a transfer needs that file.
        let metadata = self.metadata_generation(partition.lane());
        let mut kept = metadata.into_iter().chain(self.handovers.kept_generation(partition.lane()));
        let frees = self.checkpointer.is_drained() && kept.all(|it| it > wal.oldest_generation());
        let old = needed == 0 || (frees && wal.wants_files());
        if old && self.bypass.has(slot) {
            self.bypass.want_state(slot);
        } else if old && partition.is_recorded() && partition.log.is_clean() {
            self.lanes[partition.lane()].carry(slot, &mut table[slot], false);
        }
    }

    fn metadata_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.checkpointer.metadata_generation.filter(|_| lane == LaneIndex::FIRST)
    }

    /// The oldest generation of a log that recovery needs. Also reserves the room for the next
    /// checkpoint's copies of partial blocks, and for markers.
    fn needed_generation(&mut self, lane: LaneIndex, table: &PartitionTable) -> Option<u64> {
        let own = || table.iter().map(|(_, it)| it).filter(|it| it.lane() == lane);
        let needed = || own().filter_map(|partition| partition.needed_generation());
        let open = own().map(|partition| partition.producers.open_transaction_count()).sum();
        let (carried, departed) = (needed().count(), self.handovers.departed_generation(lane));
        let oldest = needed().chain(self.metadata_generation(lane)).chain(departed).min();
        self.lanes[lane].set_carried(carried + marker_reserve(open));
        oldest
    }

    /// Sets the generation with which each log's replay starts by the checkpoint that is about to
    /// be written. Returns whether that checkpoint makes the logs of previous runs unnecessary, and
    /// its claims on lanes.
    pub(super) fn plan_replay(
        &mut self,
        is_final: bool,
        directories: &Directories,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> (bool, Vec<LaneClaim>) {
        let needs: Vec<_> =
            self.lanes.indexes().map(|lane| self.needed_generation(lane, table)).collect();
        let (drains, mut claims) = (!needs.contains(&Some(0)), self.lanes.inherited.clone());
        for (index, needed) in self.lanes.indexes().zip(needs) {
            let metadata = self.metadata_generation(index);
            let (lane, wal) = (&self.lanes[index], self.lanes[index].wal());
            // The final checkpoint points past the newest write-ahead log file, so that startup
            // replays nothing after a clean stop.
            let newest = wal.newest_generation() + u64::from(is_final);
            if metadata.is_some_and(|generation| generation < newest) {
                out.events().push(StoreEvent::MetadataIsOld);
            }
            let generation = match needed {
                _ if lane.is_closed() => lane.checkpoints().replay_generation,
                _ if planted(Bug::RecycleBeforeSync) => newest,
                _ if !drains => wal.oldest_generation(),
                needed => needed.unwrap_or(newest).max(wal.oldest_generation()),
            };
            // A partition that has left a lane needs it as generation 0.
            let is_needed = needed.is_some() || !drains || !(is_final || lane.is_closed());
            if index != LaneIndex::FIRST && is_needed && wal.is_ready() {
                claims.push(lane.claim(generation, directories));
            }
            self.lanes[index].plan_replay(generation);
        }
        (drains, claims)
    }

    /// Frees a log's files after a checkpoint has become durable. If appends still wait for room,
    /// requests another checkpoint or gives up.
    pub(super) fn recycle(&mut self, index: LaneIndex, table: &PartitionTable, out: &mut Outputs) {
        let may_free = |slot: &u32| {
            let partition = &table[*slot];
            partition.lane() == index || partition.needed_generation() == Some(0)
        };
        let has_changes = table.changed().iter().any(may_free);
        let waits = self.lacks_checkpoint(index);
        // Do not give up on freeing room while partitions bypass the write-ahead log: once they log
        // their state, a later checkpoint can recycle the files that they still need.
        if self.lanes[index].recycle(has_changes, waits && self.bypass.is_empty()) && waits {
            out.want_checkpoint();
        }
    }
}
