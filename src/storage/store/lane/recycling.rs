//! Decides which files of a write-ahead log a checkpoint makes unnecessary, and frees them.
//!
//! Generation 0 stands for entries in another log than the partition's own: that of a previous run,
//! of another shard, or of another directory. While a partition needs it, its lane frees no file.

use super::full::marker_reserve;
use super::{Handovers, Lack, Lane};
use crate::io::BLOCK_BYTES;
use crate::planted::{Bug, planted};
use crate::store::StoreEvent;
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::types::Instant;

impl Lane {
    /// Copies a segment's partial last block into the newest write-ahead log file, if the partition
    /// needs an older write-ahead log file only for that block. The older file can then be
    /// recycled.
    pub(super) fn carry_old_block(
        &mut self,
        slot: u32,
        handovers: &Handovers,
        table: &mut PartitionTable,
    ) {
        let (partition, first_recent) =
            (&table[slot], self.checkpoints.files.first_recent_generation);
        let is_old = |needed: &u64| *needed < first_recent.max(1);
        let Some(needed) = partition.needed_generation().filter(is_old) else { return };
        let old = needed == 0 || (self.copies_free_a_file(handovers) && self.wal().wants_files());
        if old && self.rounds.has(slot) {
            self.rounds.want_state(slot);
        } else if old && partition.is_recorded() && partition.log.is_clean() {
            self.log.carry(slot, &mut table[slot], false);
        }
    }

    /// Whether the log's oldest file can be recycled once no partition needs it. It cannot while
    /// recovery needs previous runs' logs, or metadata or a transfer needs that file.
    fn copies_free_a_file(&self, handovers: &Handovers) -> bool {
        let metadata = self.checkpoints.metadata_generation;
        let mut kept = metadata.into_iter().chain(handovers.kept_generation(self.index));
        self.checkpoints.is_drained() && kept.all(|it| it > self.wal().oldest_generation())
    }

    /// Whether a partition's round may use the reserve, which has room for one copy of each
    /// partition. Copies that free no file would repeat at each checkpoint, and would take the room
    /// of the partitions that keep the oldest file.
    pub(super) fn may_renew(&self, partition: &StoredPartition, handovers: &Handovers) -> bool {
        partition.needed_generation().is_none_or(|needed| {
            needed <= self.wal().oldest_generation()
                || (needed < self.checkpoints.files.first_recent_generation
                    && self.copies_free_a_file(handovers))
        })
    }

    /// The oldest generation of the log that recovery needs in addition to the captured records.
    pub(crate) fn needed_generation(
        &self,
        handovers: &Handovers,
        table: &PartitionTable,
    ) -> Option<u64> {
        let own = table.in_lane(self.index).filter_map(|partition| partition.needed_generation());
        let metadata = self.checkpoints.metadata_generation;
        own.chain(metadata).chain(handovers.departed_generation(self.index)).min()
    }

    /// Whether the lane has the state of any partition. A closed lane does until its partitions are
    /// archived, and those that left it are in other checkpoints.
    pub(crate) fn is_in_use(&self, handovers: &Handovers, table: &PartitionTable) -> bool {
        table.in_lane(self.index).next().is_some() || handovers.has_left(self.index)
    }

    /// Sets the generation with which replay starts by the checkpoint that is about to be written,
    /// and reserves room for the next checkpoint's copies of partial blocks and for markers. `needed`
    /// is the oldest generation that anything needs.
    pub(crate) fn plan_replay(
        &mut self,
        needed: Option<u64>,
        (drains, is_final): (bool, bool),
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        // The final checkpoint points past the newest write-ahead log file, so that startup
        // replays nothing after a clean stop.
        let newest = self.wal().newest_generation() + u64::from(is_final);
        if self.checkpoints.metadata_generation.is_some_and(|generation| generation < newest) {
            out.events().push(StoreEvent::MetadataIsOld);
        }
        let oldest = self.wal().oldest_generation();
        self.checkpoints.files.next_generation = match needed {
            _ if planted(Bug::RecycleBeforeSync) => newest,
            _ if !drains => oldest,
            needed => needed.unwrap_or(newest).max(oldest),
        };
        let partitions = || table.in_lane(self.index);
        let carried = partitions().filter(|it| it.needed_generation().is_some()).count();
        let open = partitions().map(|it| it.producers.open_transaction_count()).sum();
        self.log.wal_mut().set_carried(carried + marker_reserve(open));
    }

    /// Frees the files that the durable checkpoint does not need. If appends still wait for room,
    /// requests another checkpoint or gives up.
    pub(super) fn recycle(
        &mut self,
        now: Instant,
        handovers: &Handovers,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        let waits = self.admission.lacks_checkpoint();
        let (wal, files) = (self.log.wal_mut(), &mut self.checkpoints.files);
        let freed = wal.recycle(files.next_generation);
        // Another checkpoint is worth trying if this one increased the free room in the write-ahead
        // log, or if some partitions still have unrecorded changes.
        let another_helps =
            (freed && wal.free_bytes() > files.free_bytes) || !table.changed(self.index).is_empty();
        // Do not give up on freeing room while partitions wait for rounds: once those capture
        // their state, a later checkpoint can recycle the files that they still need.
        files.freed_nothing = waits && self.rounds.is_empty() && wal.is_starved() && !another_helps;
        let frees_more = another_helps && wal.wants_files();
        // Entries on a full disk may have used up the reserve. Without room for the copies, no
        // checkpoint would ever free a file.
        let grows = self.copies_free_a_file(handovers)
            && self.log.wal_mut().grow_if_exhausted(&mut self.index.queue(out));
        self.checkpoints.is_wanted |= (frees_more || grows) && waits;
        self.watch_room(now, out);
    }

    /// Begins or ends the refusal of appends that would wait for this log in vain.
    fn watch_room(&mut self, now: Instant, out: &mut Outputs) {
        let admission = &mut self.admission;
        let bytes = admission.room.awaited_bytes(admission.wanted_bytes).max(BLOCK_BYTES);
        let has_room = self.log.lacks(bytes) != Some(Lack::Checkpoint);
        admission.room.checkpointed(self.log.wal(), has_room, now, |event| out.log(event));
        if admission.room.is_blocked() {
            admission.release();
        }
    }
}
