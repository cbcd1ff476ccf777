//! Passes partitions between the lanes of this shard, and to and from other shards. `lane/handover.rs`
//! has the rules that keep them recoverable meanwhile.

use super::Lanes;
use crate::planted::{Bug, planted};
use crate::store::directories::{Directories, directory_bit};
use crate::store::lane::{LaneIndex, PendingBatch, PreviousLog};
use crate::store::output::Outputs;
use crate::store::table::{Claim, PartitionTable, StoredPartition};
use crate::store::{StoreConfig, StoreEvent, record};
use crate::types::{Instant, ShardId, TopicPartition};
use crate::wal::EntryKind;

impl Lanes {
    /// Makes a partition whose entries are durable independent of its directory's lane, by logging
    /// its state to the first lane. Returns `false` if that has no room.
    pub(crate) fn leave_lane(
        &mut self,
        slot: u32,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let bytes = record::bytes_max(&table[slot], 0, 0);
        let has_room = self[LaneIndex::FIRST].has_urgent_room(bytes, directories, out);
        if has_room {
            self.change_lane(slot, LaneIndex::FIRST, table);
            let first = &mut self[LaneIndex::FIRST];
            first.log_state(slot, EntryKind::State, table);
            let state = PendingBatch::without_bytes(table[slot].end(), None);
            first.await_durable((slot, &table[slot]), state, None, false, None);
        }
        has_room
    }

    /// Lets a partition whose move has ended log to the lane of its directory. Its appends wait
    /// until its entries in the first lane are durable.
    pub(crate) fn settle_lane(&mut self, slot: u32, is_stopping: bool, table: &mut PartitionTable) {
        let partition = &table[slot];
        let own = self.of_directory(partition.log.log_directory().index);
        if own != partition.lane()
            && partition.lane() == LaneIndex::FIRST
            && table.is_listed(slot)
            && !is_stopping
            && !partition.has_claim(Claim::MoveEnd)
        {
            if !self[LaneIndex::FIRST].has_durable_entries(slot, table) {
                table[slot].claim(Claim::LaneChange);
                return self.unsettled.push(slot);
            }
            self.change_lane(slot, own, table);
            self[own].checkpoints_mut().want();
        }
        table[slot].release(Claim::LaneChange);
        self.release_appends();
    }

    /// Repeats [`Lanes::settle_lane`] for the partitions that had to wait.
    pub(crate) fn settle_lanes(&mut self, is_stopping: bool, table: &mut PartitionTable) {
        for slot in std::mem::take(&mut self.unsettled) {
            if table.has_claim(slot, Claim::LaneChange) {
                self.settle_lane(slot, is_stopping, table);
            } else {
                // The partition is gone, and its held-back appends still need their refusal.
                self.release_appends();
            }
        }
    }

    /// Moves a paused partition, whose entries are durable, to another lane with its appends.
    pub(crate) fn change_lane(&mut self, slot: u32, lane: LaneIndex, table: &mut PartitionTable) {
        let (id, previous, log) = (table[slot].id, table[slot].lane(), &table[slot].log);
        if previous == lane {
            return;
        }
        assert!(log.synced() >= log.end(), "the record that stays behind needs no entries");
        let source = PreviousLog::Lane(previous, table.record_of(slot));
        self[previous].hand_over(slot);
        self.forget_record(slot);
        let appends = self[previous].admission_mut().take(id);
        self[lane].admission_mut().hold_back(appends);
        table.unmark_changed(slot);
        table[slot].change_lane(lane);
        table.mark_changed(slot);
        self[lane].take_over(&table[slot]);
        if !planted(Bug::ForgetLeftPartition) {
            self.handovers.add_arrival(slot, &table[slot], source);
        }
    }

    /// Whether the partition's recovery needs only its lane, and that lane works.
    pub(crate) fn may_depart(&self, partition: &StoredPartition) -> bool {
        let lane = &self[partition.lane()];
        lane.checkpoints().is_drained()
            && !lane.is_stalled()
            && partition.needed_generation() != Some(0)
            && !self.handovers.has_arrival(partition.id)
    }

    /// Keeps the record and the entries of a partition that leaves for the shard `target`.
    pub(crate) fn depart(&mut self, slot: u32, stored: &StoredPartition, target: ShardId) {
        let generation = stored.needed_generation();
        assert_ne!(generation, Some(0), "no third log has entries that a restart needs");
        let record = self[stored.lane()].hand_over(slot);
        if !planted(Bug::ForgetTransferredPartition) {
            self.handovers.add_departure(stored, record, target);
        }
    }

    /// Whether the lanes of the directories in the mask `bits` work well enough to take more
    /// partitions.
    pub(crate) fn takes_arrivals(
        &mut self,
        bits: u64,
        now: Instant,
        config: &StoreConfig,
        directories: &Directories,
    ) -> bool {
        directories.spaces().filter(|it| bits & directory_bit(it.directory) != 0).all(|it| {
            let index = self.of_directory(it.directory.index);
            self[index].takes_arrivals(now, config)
        })
    }

    /// Takes a partition from the shard `source`. [`StoreEvent::TransferDurable`] follows.
    pub(crate) fn arrive(
        &mut self,
        slot: u32,
        source: ShardId,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let (id, partition) = (table[slot].id, &mut table[slot]);
        self[partition.lane()].take_over(partition);
        partition.arrived();
        if planted(Bug::ReleaseTransferEarly) {
            out.events().push(StoreEvent::TransferDurable(id, source));
        }
        self.handovers.add_arrival(slot, partition, PreviousLog::Shard(source));
        self[partition.lane()].checkpoints_mut().want();
    }

    pub(crate) fn forget_departure(
        &mut self,
        id: TopicPartition,
        target: ShardId,
        is_stopping: bool,
    ) {
        if let Some(lane) = self.handovers.forget_departure(id, target).filter(|_| !is_stopping) {
            self[lane].checkpoints_mut().want();
        }
    }
}
