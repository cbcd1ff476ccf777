//! What enters a lane: batches, the other changes of partitions, and entries without a partition.

use super::commit::with_carried;
use super::round::light_load_bytes;
use super::{Lack, Lane, PendingBatch};
use crate::io::BLOCK_BYTES;
use crate::partition::Prepared;
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::store::directories::Directories;
use crate::store::output::Outputs;
use crate::store::synced::BatchOutline;
use crate::store::table::{Claim, PartitionTable, StoredPartition};
use crate::store::{DiskShortage, StoreConfig};
use crate::types::{Instant, Lsn, Offset};
use crate::wal::{EntryKind, EntryMeta, Logged, Urgency};

/// Whether `bytes` of one partition in a follower's fetch response are worth a sync. The response
/// shows the load before any commit does.
pub(crate) fn is_bulk(bytes: usize, response_bytes: usize, config: &StoreConfig) -> bool {
    bytes >= config.sync_bytes && response_bytes >= light_load_bytes(config.sync_bytes)
}

/// Whether the partition's batches may begin to wait for rounds. Its first batch never does:
/// logging that batch reserves the room that is later needed for the segment's partial last block.
fn may_defer(partition: &StoredPartition) -> bool {
    // A new partition writes no segment before its first commit, so a sync would never end. It
    // may need a generation all the same, after a move or a transfer.
    let is_new = partition.log.awaits_first_commit() && partition.end().offset == Offset::ZERO;
    partition.needed_generation().is_some() && !partition.must_carry() && !is_new
}

impl Lane {
    /// Whether a batch waits for a round instead of being logged at once. `is_bulk` is the result
    /// of [`is_bulk`] for a follower's batch.
    #[inline]
    pub(crate) fn defers(
        &mut self,
        (slot, partition): (u32, &mut StoredPartition),
        header: &BatchHeader,
        is_bulk: bool,
        config: &StoreConfig,
        directories: &Directories,
    ) -> bool {
        if self.rounds.has(slot) {
            return true;
        }
        let (wal, bytes) = (self.log.wal(), header.total_bytes());
        let light = light_load_bytes(config.sync_bytes);
        let gains = match self.budget.pace().shortage {
            // Coordinators' records are small, and much else waits for them.
            DiskShortage::Bytes => !partition.settings.is_internal,
            _ if is_bulk => true,
            // A disk that pauses must not fill its next commit, or all appends would wait for it.
            _ if wal.staged().1 >= light && partition.replica.quorum_end().is_some() => true,
            _ if bytes >= BLOCK_BYTES.min(config.sync_bytes / 4)
                && partition.acknowledges_from_memory(header) =>
            {
                self.rounds.is_streaming |= bytes + wal.staged().1 >= light / 2;
                self.rounds.is_streaming
            }
            _ if bytes >= config.sync_bytes => {
                let logged = wal.staged().1 + wal.committing_bytes();
                let directory = partition.log.log_directory().index;
                // The log's disk must not limit the throughput of other disks.
                bytes + logged + self.rounds.bytes >= light
                    || !directories.share_device(directory, self.log.directory())
            }
            _ => {
                wal.is_committing()
                    && partition.bytes_since_commit(wal.written().0) >= config.sync_bytes as u64
                    && wal.staged().1 >= light
            }
        };
        gains && may_defer(partition)
    }

    /// Adds an admitted batch to the write-ahead log, unless it `defers`. Call it before the batch
    /// enters the partition's tail, and [`Lane::await_durable`] after that.
    #[inline]
    pub(crate) fn append(
        &mut self,
        slot: u32,
        prepared: &Prepared,
        (head, body): (&[u8], &[u8]),
        defers: bool,
        table: &mut PartitionTable,
    ) {
        let partition = if defers { &mut table[slot] } else { table.change(slot) };
        let (log, header) = (&mut self.log, &prepared.header);
        if !defers {
            if partition.must_carry() && !planted(Bug::ForgetCarriedBlock) {
                log.wal_mut().keep_together(with_carried(header.total_bytes()), Urgency::Ordinary);
                log.carry(slot, partition, true);
            }
            log.log_batch(partition, prepared.place, head, body);
        }
        if self.budget.pace().shortage != DiskShortage::Nothing
            || defers && self.rounds.is_streaming
        {
            partition.log.gather_writes(true);
        }
        if header.attributes.is_transactional()
            && !partition.producers.has_open_transaction(header.producer_id)
        {
            // This batch opens a transaction: reserve write-ahead log room for its end marker. The
            // next checkpoint recomputes the reservation from the transactions still open.
            log.wal_mut().add_carried();
        }
    }

    /// Keeps the append until [`Lane::next_durable`] returns it. A duplicate has no `batch`.
    /// `early` is the time of an acknowledgement from memory, after which the write may be delayed.
    #[inline]
    pub(crate) fn await_durable(
        &mut self,
        (slot, partition): (u32, &StoredPartition),
        append: PendingBatch,
        batch: Option<(&BatchHeader, &[u8])>,
        defers: bool,
        early: Option<Instant>,
    ) {
        if defers {
            let outline = batch.map(|(header, body)| BatchOutline::of(header, body));
            return self.rounds.add(slot, partition, (append, outline), early);
        }
        self.log.await_last(slot, append.end, append.answer);
        early.into_iter().for_each(|now| self.log.unawaited(now));
    }

    /// Whether all appends of the partition are durable.
    pub(crate) fn is_committed(&self, slot: u32) -> bool {
        !self.rounds.has(slot) && !self.log.awaits_commit_of(slot)
    }

    /// Whether all changes of the partition are in the write-ahead log, and durable there.
    pub(crate) fn has_durable_entries(&self, slot: u32, table: &PartitionTable) -> bool {
        self.is_committed(slot)
            && !table[slot].has_claim(Claim::LogStart)
            && !table[slot].has_claim(Claim::Truncation)
    }

    /// Prepares for sealing the active segment. Sealing rewrites the segment's partial last block,
    /// so the block is first copied into the write-ahead log if it has no other durable copy.
    /// Returns `false` if the write-ahead log has no room for the copy.
    pub(crate) fn may_end_active(&mut self, slot: u32, table: &mut PartitionTable) -> bool {
        let partition = &mut table[slot];
        !partition.must_carry() || self.log.carry(slot, partition, true).is_some()
    }

    /// Logs a new log start offset. Returns `None` if that is not possible now.
    pub(crate) fn log_start_offset(
        &mut self,
        slot: u32,
        start: Offset,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Option<Lsn> {
        let payload = start.get().to_le_bytes();
        // Do not move the log start past records that wait for a round and are not yet
        // durable. After a crash, the log start could otherwise be beyond the log end.
        let is_known = start <= table[slot].durable_end().offset;
        if (self.rounds.has(slot) && !is_known)
            || table[slot].has_claim(Claim::Truncation)
            || !self.has_urgent_room(payload.len(), directories, out)
        {
            return None;
        }
        let partition = table.change(slot);
        if self.log.wal().durable_lsn() >= partition.unsettled.log_start {
            partition.unsettled.earlier_start = partition.log.start_offset();
        }
        let meta = partition.next_entry(EntryKind::LogStart, partition.log.end());
        let logged = self.log.log_urgent(&meta, &payload);
        partition.log_start_moved(start, logged.generation);
        partition.unsettled.log_start = logged.lsn;
        out.wake_followers(partition);
        Some(logged.lsn)
    }

    /// Whether a partition's state of `bytes` can be logged now. It waits for room like an append.
    pub(crate) fn has_state_room(&mut self, bytes: usize) -> bool {
        let lack = self.log.lacks(bytes);
        self.checkpoints.is_wanted |= lack > Some(Lack::Commit);
        lack.is_none()
    }

    /// Logs the state of a partition whose bytes are all synced.
    pub(crate) fn log_state(
        &mut self,
        slot: u32,
        kind: EntryKind,
        table: &mut PartitionTable,
    ) -> Lsn {
        if kind == EntryKind::Truncate {
            self.rounds.recorded(slot);
        }
        let log = table[slot].log.checkpoint();
        let state = table.next_record_of(slot, &log);
        let partition = &mut table[slot];
        let meta = partition.next_entry(kind, log.synced);
        let logged = self.log.log_urgent(&meta, &state);
        partition.state_logged(logged.generation, None);
        table.mark_changed(slot);
        logged.lsn
    }

    /// Logs an entry that belongs to no partition: one of the journal, a fence or a claim. It may use
    /// the reserve, and the caller has made sure of the room.
    pub(crate) fn log_entry(&mut self, kind: EntryKind, payload: &[u8]) -> Logged {
        self.log.log_urgent(&EntryMeta::without_partition(kind), payload)
    }
}
