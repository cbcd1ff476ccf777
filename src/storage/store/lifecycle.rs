//! Tells the machines of a partition that enters the store, changes its role, or leaves: by
//! deletion, with a failed log directory, or for another shard.

use super::directories::{FIRST, directory_bit};
use super::jobs::transfers::is_free_to_leave;
use super::lane::LaneIndex;
use super::table::Claim;
use super::{
    AppendError, MissingRecords, PartitionSource, Recovery, RecoveryFault, Store, StoreEvent,
    StoreFault, TransferRoom, TransferredPartition,
};
use crate::io::{DiskError, DiskResult};
use crate::log::Log;
use crate::partition::{LeaderTerms, Partition, ReplicaRole};
use crate::types::{Instant, LeaderEpoch, Lsn, Now, Offset, ShardId, TopicPartition, Uuid};

impl Store {
    /// While set, the opened store takes no space in advance in the first log directory. A start on a
    /// full device sets it until every shard has a log.
    pub fn set_frugal(&mut self, is_frugal: bool) {
        self.lanes[LaneIndex::FIRST].wal_mut().set_frugal(is_frugal);
        self.directories.set_frugal(is_frugal);
    }

    /// Starts recovering the next waiting partitions.
    ///
    /// # Errors
    ///
    /// A partition cannot be served.
    pub fn recover(&mut self, recovery: &mut Recovery) -> Result<(), RecoveryFault> {
        self.lanes[LaneIndex::FIRST].wal_mut().set_earlier_bytes(recovery.earlier_bytes());
        while let Some(partition) = recovery.advance(&self.directories, &mut self.out) {
            self.add(partition);
        }
        if recovery.may_have_lost() {
            self.missing = MissingRecords::Unknown;
        }
        if recovery.is_done() {
            self.keep(recovery.take_offline().into_iter());
        }
        Ok(())
    }

    /// Handles the result of a recovery's disk request.
    ///
    /// # Errors
    ///
    /// The partition cannot be served.
    pub fn recovery_completed(
        &mut self,
        recovery: &mut Recovery,
        key: u32,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), RecoveryFault> {
        // Ignore a late result. A recovery ends as soon as its log directory fails, even if it
        // still has requests in flight.
        let Some(home) = recovery.home_of(key) else { return Ok(()) };
        if let Some(home) = self.log_directory(home).map(|home| home.index) {
            let out = &mut self.out;
            match recovery.completed(key, token, result, now, self.tails.chunks_mut(), out) {
                Ok(None) => return Ok(()),
                Ok(Some(partition)) => {
                    self.add(partition);
                    return self.recover(recovery);
                }
                Err(fault) => {
                    let Some(error) = fault.error.of_disk() else { return Err(fault) };
                    self.directory_failed(home, error).map_err(|_| fault)?;
                }
            }
        }
        recovery.give_up(key);
        self.recover(recovery)
    }

    /// Makes room for [`Store::recovered`], which must follow at once if this returns `true`. Each
    /// interrupted start adds a fence for each core and disk.
    pub fn has_room_for_fences(&mut self, count: usize) -> bool {
        self.lanes.prepare_opening(count, &mut self.out)
    }

    /// Ends the recovery. Begins the new write-ahead log with the `fences`: for each earlier
    /// write-ahead log, its id and the last LSN accepted from it.
    pub fn recovered(&mut self, fences: &[(u64, Lsn)]) {
        assert!(self.is_open() && !self.is_recovered);
        self.is_recovered = true;
        self.lanes.recovered(fences, &self.directories, &mut self.table);
        self.tails.share_among(self.lanes.len());
    }

    /// Creates an empty log for a partition.
    ///
    /// # Panics
    ///
    /// If the log directory is unknown or offline.
    pub fn new_log(&self, log_directory: Uuid, id: TopicPartition, name: &str) -> Log {
        self.directories.new_log(log_directory, id, name)
    }

    /// Adds a partition and returns its slot.
    ///
    /// # Panics
    ///
    /// If the store already has the partition.
    pub fn add(&mut self, mut partition: Partition) -> u32 {
        self.roles.assign(&mut partition);
        self.insert(partition)
    }

    fn insert(&mut self, partition: Partition) -> u32 {
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(0, partition.log.unreserved_bytes());
        let lane = match self.is_recovered {
            true => self.lanes.of_directory(partition.log.log_directory().index),
            false => LaneIndex::FIRST,
        };
        let slot = self.table.insert(partition, lane);
        self.lanes.forget_record(slot);
        self.tails.recount(lane);
        self.tails.note_full_chunks(slot, 0, &self.table);
        slot
    }

    /// Raises a partition's leader epoch.
    pub fn set_leader_epoch(&mut self, slot: u32, epoch: LeaderEpoch) {
        let partition = &mut self.table[slot];
        assert!(epoch >= partition.leader_epoch, "leader epochs never go back");
        partition.leader_epoch = epoch;
    }

    /// Makes this replica the leader. Its in-sync followers have the batches before `replicated`.
    ///
    /// # Panics
    ///
    /// During a truncation.
    pub fn lead(&mut self, slot: u32, terms: LeaderTerms, replicated: Offset) {
        assert!(!self.is_truncating(slot), "a leader's log does not shrink");
        self.table[slot].replica.role = ReplicaRole::Leader(terms);
        self.set_replicated(slot, Some(replicated));
    }

    /// Lets a standalone broker serve a partition again after [`Store::resign`].
    pub fn lead_alone(&mut self, slot: u32) {
        self.table[slot].replica.role = ReplicaRole::Standalone;
        self.table[slot].set_replicated(None);
    }

    /// Ends a partition's role when its leader changes. Waiting producers and fetches get
    /// responses, queued fetched batches are dropped, and the high watermark is frozen.
    pub fn resign(&mut self, slot: u32, now: Now) {
        self.watermarks.resign(slot, &mut self.table, &mut self.out);
        self.dismiss_clients(slot, now);
    }

    /// Fails the waiting appends of a partition and wakes its waiting fetches.
    pub fn dismiss_clients(&mut self, slot: u32, now: Now) {
        self.watermarks.refuse_unreplicated(slot..=slot, AppendError::NotHere, &mut self.out);
        self.refuse_queued(slot, now);
        self.watermarks.wake_all(slot, &mut self.table, &mut self.out);
    }

    /// Ends a replica's role and seals its log. [`Store::is_removing`] is true until that is done.
    pub fn seal_stray(&mut self, id: TopicPartition, now: Now) {
        if let Some(slot) = self.slot(id) {
            self.resign(slot, now);
            self.removals.seal(&mut self.table[slot]);
        }
    }

    /// Deletes a partition. The metadata must already durably record that its topic is deleted or
    /// that this replica is removed.
    pub fn remove(&mut self, id: TopicPartition, now: Now) {
        self.close(id, false, now);
    }

    /// Like [`Store::remove`], but keeps the directory under another name. Call
    /// [`Store::seal_stray`] first.
    pub fn set_aside(&mut self, id: TopicPartition, now: Now) {
        self.close(id, true, now);
    }

    fn close(&mut self, id: TopicPartition, is_stray: bool, now: Now) {
        let Some(slot) = self.slot(id) else { return };
        if self.roles.is_member() {
            // Refuse the queued appends now. If the partition were assigned to this node again,
            // they would otherwise be appended to the new replica.
            self.refuse_queued(slot, now);
        }
        self.retire(slot);
        self.lanes.forget_record(slot);
        self.removals.close(slot, self.lane_of(slot).wal().last_lsn(), is_stray);
        self.continue_removals();
        self.continue_checkpoint(now);
    }

    /// Removes the partition in `slot` from lookups, and ends its pending work.
    fn retire(&mut self, slot: u32) {
        let id = self.table[slot].id;
        self.watermarks.wake_all(slot, &mut self.table, &mut self.out);
        self.table.unlist(slot);
        let error = if self.is_online(slot) { AppendError::NotHere } else { AppendError::Offline };
        self.watermarks.refuse_unreplicated(slot..=slot, error, &mut self.out);
        self.truncations.forget(slot, &mut self.table);
        self.lanes[self.table[slot].lane()].retire(slot, error, &mut self.table, &mut self.out);
        self.compactor.forget_compaction_of(id);
        self.want_move(id, None);
    }

    /// Frees the slot and memory of a partition that has no requests in flight.
    fn drop_partition(&mut self, slot: u32) -> Partition {
        let mut partition = self.table.remove(slot);
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(partition.log.unreserved_bytes(), 0);
        partition.log.discard(self.tails.chunks_mut());
        self.reading.forget_reads_of(slot);
        self.deletions.end_deletions(slot, &mut self.out);
        partition
    }

    /// Drops the deleted partitions whose last request has completed.
    pub(super) fn continue_removals(&mut self) {
        let mut unchecked = self.removals.closing_count();
        while unchecked > 0 {
            let Self { lanes, removals, table, out, .. } = self;
            let let_go =
                |slot: u32, lsn, out: &mut _| lanes[table[slot].lane()].let_go(slot, lsn, out);
            let closed = removals.next_closed(&mut unchecked, let_go, table, out);
            let Some((slot, is_stray)) = closed else { return };
            let partition = self.drop_partition(slot);
            let Some((parent, name)) = partition.log.directory_on_disk() else {
                self.out.events().push(StoreEvent::Removed);
                continue;
            };
            let unique = match is_stray {
                true => self.moves.unique(),
                false => partition.id.topic.to_string(),
            };
            let stray_in = is_stray.then_some(partition.log.log_directory().index);
            self.removals.put_away(parent, &name, &unique, stray_in, &mut self.out);
        }
    }

    /// Drops deleted and offline partitions that no longer have requests in flight.
    pub(super) fn continue_leaving(&mut self) {
        self.continue_removals();
        self.continue_offline();
    }

    /// Takes a failed log directory and its partitions offline.
    ///
    /// # Errors
    ///
    /// The first log directory failed, or the process has too many open files. The broker cannot
    /// continue.
    pub(super) fn directory_failed(
        &mut self,
        index: usize,
        error: DiskError,
    ) -> Result<(), StoreFault> {
        let directory = self.directories.place(index).clone();
        // Both cases are fatal: the first directory holds the journal, and the limit on
        // open files affects every directory, not only this one.
        if index == FIRST || error == DiskError::TooManyOpenFiles {
            return Err(StoreFault::Log(directory.path, error));
        }
        if self.directories.set_offline(index) {
            self.out.events().push(StoreEvent::DirectoryFailed(directory, error));
            self.take_offline(index);
        }
        Ok(())
    }

    /// Takes a log directory offline after another shard reported its failure.
    pub fn set_offline(&mut self, id: Uuid, now: Now) {
        let Some(index) = self.log_directory(id).map(|directory| directory.index) else { return };
        if self.directories.set_offline(index) {
            self.take_offline(index);
            self.continue_checkpoint(now);
        }
    }

    fn take_offline(&mut self, index: usize) {
        self.lanes.close(index, &mut self.out);
        self.lanes.plan(&self.config, &self.directories, &mut self.out);
        self.moves.give_move_up_to(index, &mut self.table, &mut self.out);
        self.route_jobs();
        let mut inside = self.table.listed_in(|place| place.index == index);
        // Skip a partition whose move has a complete copy in another directory. It may continue
        // there; `Store::end_move` decides.
        inside.retain(|slot| !self.moves.is_deciding(*slot));
        inside.into_iter().for_each(|slot| self.take_partition_offline(slot));
        self.continue_leaving();
    }

    pub(super) fn take_partition_offline(&mut self, slot: u32) {
        self.retire(slot);
        self.offline.close(slot, self.lane_of(slot).wal().last_lsn());
    }

    /// Archives the data from previous runs of partitions whose log directory is unavailable.
    pub fn keep(&mut self, sources: impl Iterator<Item = PartitionSource>) {
        let sources = sources.inspect(|_| self.missing = self.missing.max(MissingRecords::Offline));
        if self.offline.keep(sources) {
            self.next_archive();
        }
    }

    /// Writes all newly offline partitions to one archive, once none of them has requests in
    /// flight.
    pub(super) fn continue_offline(&mut self) {
        let is_closed = |(slot, lsn): &(u32, Lsn)| {
            self.lane_of(*slot).log().has_settled(*lsn) && !self.table.awaits_disk(*slot, &self.out)
        };
        if !self.offline.closing().is_empty() && self.offline.closing().iter().all(is_closed) {
            self.offline.keep_closed(&mut self.table);
            self.next_archive();
        }
    }

    pub(super) fn next_archive(&mut self) {
        let spare_bytes = self.directories.spare_bytes(FIRST);
        self.offline.next_archive(spare_bytes, self.is_recovered, &self.config, &mut self.out);
    }

    pub(super) fn archive_completed(
        &mut self,
        token: u32,
        result: DiskResult,
    ) -> Result<(), StoreFault> {
        if let Some(slots) =
            self.offline.completed(token, result, self.is_recovered, &mut self.out)?
        {
            for slot in slots {
                self.lanes.forget_record(slot);
                self.drop_partition(slot);
                // The next checkpoint gives up the logs that only this partition needed.
                self.out.want_checkpoint();
            }
            self.next_archive();
        }
        Ok(())
    }

    /// Whether a partition may be transferred to another shard. It must have no long-running work,
    /// such as a compaction or a repair, that would continue after its client requests are paused.
    pub fn may_transfer(&self, slot: u32) -> bool {
        let partition = &self.table[slot];
        let (id, log) = (partition.id, &partition.log);
        // A claim ends with its slot. Wanted moves and damage are kept by id, and also apply to a
        // partition that is added later, so a claim cannot stand for them.
        !self.is_stopping
            && is_free_to_leave(partition)
            && self.lanes.may_depart(partition)
            && self.directories.all_have_room(directory_bit(log.log_directory()), None)
            && self.directories.is_online(log.log_directory())
            && !self.moves.involves(id)
            && !self.scrubber.is_repairing(id)
    }

    /// The room that a partition would need in another store, after evicting its durable chunks.
    pub fn transfer_room(&mut self, slot: u32) -> TransferRoom {
        let log = &mut self.table[slot].log;
        while log.evict(self.tails.chunks_mut()) {}
        TransferRoom {
            tail_bytes: log.tail_bytes(),
            unreserved_bytes: log.unreserved_bytes(),
            directories: directory_bit(log.log_directory()),
        }
    }

    /// Whether all changes of a partition are durable, and no pending work refers to it.
    pub fn is_at_rest(&self, slot: u32) -> bool {
        let id = self.table[slot].id;
        // A scrub holds no claim: its task outlives a removal, and then applies to the same id.
        !self.table.awaits_disk(slot, &self.out)
            && self.lane_of(slot).is_committed(slot)
            && !self.lane_of(slot).admission().has_queued_for(id)
            && !self.table[slot].has_claim(Claim::LogStart)
            && !self.reading.has(slot)
            && !self.scrubber.is_reading(id)
    }

    /// Removes a partition for transfer to the shard `target`.
    ///
    /// # Panics
    ///
    /// Unless [`Store::may_transfer`] and [`Store::is_at_rest`] are true.
    pub fn give_away(&mut self, slot: u32, target: ShardId) -> TransferredPartition {
        assert!(self.may_transfer(slot) && self.is_at_rest(slot));
        self.reading.unload_segments(slot, &mut self.table);
        self.lanes.depart(slot, &self.table[slot], target);
        self.table.unlist(slot);
        let (id, partition) = (self.table[slot].id, self.table.remove(slot));
        self.compactor.forget_compaction_of(id);
        self.tails.chunks_mut().discount(partition.log.tail_bytes());
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(partition.log.unreserved_bytes(), 0);
        TransferredPartition {
            partition,
            answers: self.watermarks.take(slot),
            unscrubbed: self.scrubber.take_unscrubbed(id),
            usage_bytes: self.table.replace_usage(slot, 0),
        }
    }

    /// Sets `room` aside until [`Store::take_over`]. Returns `false` if this store cannot spare it.
    pub fn expect_partitions(&mut self, room: TransferRoom, now: Instant) -> bool {
        let has_room = !self.is_stopping
            && self.lanes.takes_arrivals(room.directories, now, &self.config, &self.directories)
            && self.directories.all_have_room(room.directories, Some(room.unreserved_bytes))
            && self.tails.reserve(room.tail_bytes, &mut self.table);
        if has_room {
            self.directories.count_unreserved(room.directories, 0, room.unreserved_bytes);
            self.transfers.expect(room);
        }
        has_room
    }

    /// Adds the partitions transferred from the shard `source`. The list may be empty.
    pub fn take_over(&mut self, source: ShardId, partitions: Vec<TransferredPartition>) {
        for room in self.transfers.take_expected() {
            self.tails.chunks_mut().discount(room.tail_bytes);
            self.directories.count_unreserved(room.directories, room.unreserved_bytes, 0);
        }
        for TransferredPartition { partition, answers, unscrubbed, usage_bytes } in partitions {
            let id = partition.id;
            self.tails.chunks_mut().count(partition.log.tail_bytes());
            let slot = self.insert(partition);
            self.lanes.arrive(slot, source, &mut self.table, &mut self.out);
            self.table.replace_usage(slot, usage_bytes);
            self.watermarks.restore(slot, answers);
            unscrubbed.into_iter().for_each(|offset| self.scrubber.check_last(id, offset));
            if !self.is_online(slot) {
                self.take_partition_offline(slot);
            }
        }
        self.continue_offline();
    }

    /// Sets the partitions that are about to leave. Empty when the transfer is over.
    pub fn set_leaving(&mut self, slots: Vec<u32>) {
        self.transfers.set_leaving(slots);
    }

    /// Handles the [`StoreEvent::TransferDurable`] from the shard `target`.
    pub fn forget_departure(&mut self, id: TopicPartition, target: ShardId) {
        self.lanes.forget_departure(id, target, self.is_stopping);
    }
}
