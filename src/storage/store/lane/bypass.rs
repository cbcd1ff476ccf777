//! Appends that bypass the write-ahead log. With that log, each byte is written twice, which halves
//! the throughput when the disk is the bottleneck.
//!
//! A large batch therefore goes only to its partition's in-memory tail, as do a busy partition's
//! batches while a commit is in flight. These batches are synced in their segment together, as a
//! *group*. The write-ahead log then gets the partition's state after the group, in checkpoint
//! format, and a copy of the segment's partial last block. Once those are durable, the batches are
//! acknowledged. This costs an extra sync, so a small group is written to the write-ahead log with
//! the next commit instead.
//!
//! Invariant: a partition's entry is added to the write-ahead log only if all of the partition's
//! earlier bytes are in that log or in a synced segment. Otherwise a restart would find a gap.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::saturation::LogSaturation;
use super::{Committer, Lack, LaneIndex};
use crate::io::BLOCK_BYTES;
use crate::log::{Log, Place};
use crate::partition::{LogEnd, Partition};
use crate::planted::{Bug, planted};
use crate::store::append::PendingAnswer;
use crate::store::directories::{Directories, FIRST};
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::store::{AppendError, Owner, StoreConfig};
use crate::types::{Instant, Offset, PartitionSequence};
use crate::wal::EntryKind;

/// Limit on a partition's bytes that wait for the next segment sync, as a multiple of
/// `commit_bytes_max`. Further appends are held back.
const WAITING_COMMITS_MAX: usize = 4;
/// Minimum pending bytes over all partitions for bypassing the write-ahead log, as a multiple of
/// `group_bytes_min`. At a lower load, such as a few clients with small batches, waiting for the
/// extra sync costs more than the bypass saves.
const GROUPS_LOGGED: usize = 4;
/// While the write-ahead log's disk is saturated, a partition on another disk bypasses that log
/// from 1/8 of `group_bytes_min` on. For fewer bytes, logging the partition's state and partial
/// last block would cost as much as logging the batches.
const RELIEVING_GROUP_SHARE: usize = 8;
/// Appends bypass the write-ahead log only if they have this many bytes for each producer of the
/// partition. A bypass logs the state of all producers instead, up to 170 bytes each, so smaller
/// appends would not save any writes.
const BYTES_PER_PRODUCER_MIN: usize = 640;
/// Minimum bytes of bypassed appends per aborted transaction, which adds 32 bytes to the logged
/// state.
const BYTES_PER_ABORTED_MIN: usize = 128;

/// The total size of appends from which logging the partition's state is cheaper than logging the
/// batches themselves.
fn state_costs(partition: &Partition) -> usize {
    let aborted = partition.log.recently_aborted(Offset::ZERO).len();
    partition.producers.len() * BYTES_PER_PRODUCER_MIN + aborted * BYTES_PER_ABORTED_MIN
}

/// Whether the partition may start to bypass the write-ahead log. Its first batch never does:
/// logging that batch reserves the write-ahead log room that is later needed to copy the
/// segment's partial last block.
fn may_begin_bypass(partition: &StoredPartition) -> bool {
    // A new partition writes no segment before its first commit, so a sync would never end. It
    // may need a generation all the same, after a move or a transfer.
    let is_new = partition.log.awaits_first_commit() && partition.end().offset == Offset::ZERO;
    partition.needed_generation().is_some() && !partition.must_carry() && !is_new
}

/// An append that is not yet durable.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) place: Place,
    /// Size of the batch. Zero for a duplicate batch, whose response only waits for the earlier
    /// appends.
    pub(crate) bytes: usize,
    pub(crate) end: LogEnd,
    pub(crate) answer: Option<PendingAnswer>,
}

/// A group of appends that bypass the write-ahead log and are being synced in their segment
/// together.
#[derive(Debug)]
struct Group {
    appends: VecDeque<PendingBatch>,
    bytes: usize,
    /// End of the whole blocks that must be synced.
    synced: Place,
    /// The partition's encoded state after these appends. Valid only while the partition's sequence
    /// number is still `sequence`.
    state: Vec<u8>,
    sequence: PartitionSequence,
    /// The place and bytes of the segment's partial last block, to be logged with the state.
    block: Option<(Place, Vec<u8>)>,
    /// The value of [`LogSaturation::slow_commits`] when the segment sync began.
    slow_commits: u64,
}

/// A partition's state as logged in the write-ahead log.
#[derive(Debug)]
struct LoggedState {
    bytes: Vec<u8>,
    generation: u64,
    segment: Offset,
}

/// A partition with appends that are not in the write-ahead log.
#[derive(Debug, Default)]
struct Bypassing {
    group: Option<Group>,
    /// Appends that arrived after the current segment sync began.
    waiting: VecDeque<PendingBatch>,
    waiting_bytes: usize,
    /// Set if a checkpoint needs the partition's state in the write-ahead log. The waiting appends
    /// are then synced in their segment however small they are.
    wants_state: bool,
}

impl Bypassing {
    /// Whether too many of the partition's bytes wait for its next segment sync, so that further
    /// appends are held back.
    ///
    /// The limit applies only on the first disk. Held-back batches occupy memory that
    /// all requests share, and one slow disk could exhaust it. On other disks, batches therefore
    /// wait in the partition's in-memory tail instead.
    fn is_full(&self, log: &Log, config: &StoreConfig, directories: &Directories) -> bool {
        self.waiting_bytes >= config.wal.commit_bytes_max * WAITING_COMMITS_MAX
            && directories.share_device(log.log_directory().index, FIRST)
    }
}

/// Tracks the partitions whose appends bypass the write-ahead log, by their index in the store.
#[derive(Debug, Default)]
pub(super) struct Bypass {
    busy: BTreeMap<u32, Bypassing>,
    /// Each partition's latest state in the write-ahead log, until a checkpoint takes it over.
    logged: BTreeMap<u32, LoggedState>,
    saturation: LogSaturation,
}

impl Bypass {
    pub(super) fn is_empty(&self) -> bool {
        self.busy.is_empty()
    }

    /// Whether the write-ahead log lacks some of the partition's appends.
    pub(super) fn has(&self, slot: u32) -> bool {
        self.busy.contains_key(&slot)
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = u32> {
        self.busy.keys().copied()
    }

    /// Whether a checkpoint must wait for the partition's segment sync. While a partition bypasses
    /// the write-ahead log, a checkpoint can record only a state that the partition has logged, and
    /// a state is logged only after a segment sync.
    pub(super) fn awaits_segment(&self, slot: u32, log: &Log) -> bool {
        let group = self.busy.get(&slot).and_then(|it| it.group.as_ref());
        group.is_some_and(|group| log.synced() < group.synced)
            && !log.is_starved()
            && !self.logged.contains_key(&slot)
    }

    /// Number of bypassed appends that are not yet durable.
    pub(super) fn waiting(&self) -> usize {
        let grouped = |it: &Bypassing| it.group.as_ref().map_or(0, |group| group.appends.len());
        self.busy.values().map(|it| it.waiting.len() + grouped(it)).sum()
    }

    /// Total bytes of the bypassed appends that are not yet durable.
    fn pending_bytes(&self) -> usize {
        let grouped = |it: &Bypassing| it.group.as_ref().map_or(0, |group| group.bytes);
        self.busy.values().map(|it| it.waiting_bytes + grouped(it)).sum()
    }

    /// Requests that the partition's state be written to the write-ahead log for a checkpoint to
    /// use, unless such a state exists.
    pub(super) fn want_state(&mut self, slot: u32) {
        if let Some(it) = self.busy.get_mut(&slot) {
            it.wants_state |= !self.logged.contains_key(&slot);
        }
    }

    /// Forgets the partition's state that was last written to the write-ahead log, because a newer
    /// state replaces it.
    pub(super) fn recorded(&mut self, slot: u32) {
        self.logged.remove(&slot);
    }

    pub(super) fn add(&mut self, slot: u32, append: PendingBatch) {
        let it = self.busy.entry(slot).or_default();
        it.waiting_bytes += append.bytes;
        it.waiting.push_back(append);
    }

    /// For a checkpoint of a partition that bypasses the write-ahead log: takes the partition's
    /// last logged state. If the partition has logged no state since the previous checkpoint,
    /// returns `None` and requests a state for the next checkpoint.
    pub(super) fn take_logged_state(
        &mut self,
        slot: u32,
        table: &mut PartitionTable,
    ) -> Option<Vec<u8>> {
        self.want_state(slot);
        let state = self.logged.remove(&slot)?;
        table[slot].recorded_as_logged(state.generation, state.segment);
        Some(state.bytes)
    }
}

impl Committer {
    /// Whether an append of `bytes` bypasses the write-ahead log for now.
    ///
    /// While a commit is in flight, a new append has to wait anyway. A busy partition's appends are
    /// then kept out of the write-ahead log provisionally. When the commit ends, their total size
    /// decides whether they are logged after all or synced in their segment. `is_bulk` is the
    /// result of [`Committer::is_bulk`] for a follower's batch.
    pub(crate) fn bypasses(
        &self,
        slot: u32,
        bytes: usize,
        is_bulk: bool,
        config: &StoreConfig,
        directories: &Directories,
        table: &mut PartitionTable,
    ) -> bool {
        let partition = &mut table[slot];
        if is_bulk && may_begin_bypass(partition) || self.bypass.has(slot) {
            return true;
        }
        if bytes >= self.group_bytes_min(partition, config, directories)
            && self.is_worth_a_sync(partition, bytes, config, directories)
        {
            return true;
        }
        let wal = self.lanes[partition.lane()].wal();
        if !wal.is_committing() {
            return false;
        }
        let commits = wal.written().0;
        let state_costs = state_costs(partition);
        let enough = config.group_bytes_min.max(state_costs) as u64;
        partition.bytes_since_commit(commits) >= enough
            && wal.staged().1 >= config.group_bytes_min * GROUPS_LOGGED
            && !partition.must_carry()
    }

    /// Whether a batch should bypass the write-ahead log and get its own segment sync. The batch
    /// must be large. If the partition shares the write-ahead log's disk, that disk must also be
    /// busy. On another disk the size alone decides, so that the write-ahead log's disk does not
    /// limit the throughput of all disks.
    fn is_worth_a_sync(
        &self,
        partition: &StoredPartition,
        bytes: usize,
        config: &StoreConfig,
        directories: &Directories,
    ) -> bool {
        let wal = self.lanes[partition.lane()].wal();
        let logged_bytes = wal.staged().1 + wal.committing_bytes();
        let load_bytes = match self.lanes.is_beside_wal(partition, directories) {
            true => bytes + logged_bytes + self.bypass.pending_bytes(),
            false => usize::MAX,
        };
        self.is_bulk(partition, bytes, load_bytes, config, directories)
            && may_begin_bypass(partition)
    }

    /// Whether `bytes` of one partition are enough to bypass the write-ahead log, given a total
    /// load of `response_bytes`. A follower uses the size of its fetch response as the load, and so
    /// need not wait for a commit to measure it.
    pub(crate) fn is_bulk(
        &self,
        partition: &StoredPartition,
        bytes: usize,
        response_bytes: usize,
        config: &StoreConfig,
        directories: &Directories,
    ) -> bool {
        response_bytes >= config.group_bytes_min * GROUPS_LOGGED
            && bytes
                >= self.group_bytes_min(partition, config, directories).max(state_costs(partition))
    }

    /// Notes that the first log's commit of `bytes` is durable.
    pub(super) fn watch_saturation(
        &mut self,
        bytes: usize,
        took: Duration,
        now: Instant,
        config: &StoreConfig,
    ) {
        let load_bytes = bytes + self.lanes.first.wal().staged().1 + self.bypass.pending_bytes();
        // Once partitions bypass a saturated write-ahead log, few bytes may be pending although the
        // load is still high. So a large number of waiting appends also counts as load.
        let is_loaded = load_bytes >= config.group_bytes_min * GROUPS_LOGGED
            || (self.bypass.saturation.wants_relief() && self.waiting_appends().0 >= GROUPS_LOGGED);
        self.bypass.saturation.committed(took, is_loaded, now);
    }

    /// The bytes of a partition that justify a sync of its segment.
    #[inline]
    fn group_bytes_min(
        &self,
        partition: &StoredPartition,
        config: &StoreConfig,
        directories: &Directories,
    ) -> usize {
        let relieves_log = self.bypass.saturation.wants_relief()
            && !self.lanes.is_beside_wal(partition, directories);
        config.group_bytes_min / if relieves_log { RELIEVING_GROUP_SHARE } else { 1 }
    }

    /// Whether the bytes that wait for the partition's next segment sync have reached their limit.
    /// Further appends are then held back.
    pub(crate) fn bypass_is_full(
        &self,
        slot: u32,
        config: &StoreConfig,
        directories: &Directories,
        table: &PartitionTable,
    ) -> bool {
        self.bypass
            .busy
            .get(&slot)
            .is_some_and(|it| it.is_full(&table[slot].log, config, directories))
    }

    /// Advances all partitions with appends that bypass the write-ahead log. `begun` is a log whose
    /// commit has just begun, so its next commit is empty and has room for appends that did not fit
    /// before.
    pub(crate) fn continue_bypass(
        &mut self,
        begun: Option<LaneIndex>,
        config: &StoreConfig,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if self.bypass.is_empty() {
            return;
        }
        let mut busy = std::mem::take(&mut self.bypass.busy);
        let mut has_room = false;
        for (slot, it) in &mut busy {
            let was_full = it.is_full(&table[*slot].log, config, directories);
            let has_begun = begun == Some(table[*slot].lane());
            self.end_group(*slot, it, config, table, out);
            // An earlier sync may already cover the new group. No disk result would then arrive to
            // end the group, so try to end it at once.
            while it.group.is_none()
                && !it.waiting.is_empty()
                && let bytes_min = self.group_bytes_min(&table[*slot], config, directories)
                && self.begin_group(*slot, it, bytes_min, has_begun, table, out)
            {
                self.end_group(*slot, it, config, table, out);
            }
            has_room |= was_full && !it.is_full(&table[*slot].log, config, directories);
        }
        busy.retain(|_, it| it.group.is_some() || !it.waiting.is_empty());
        self.bypass.busy = busy;
        if has_room {
            self.release_appends();
        }
    }

    /// Writes the partition's state to the write-ahead log once its group of appends is synced in
    /// the segment.
    fn end_group(
        &mut self,
        slot: u32,
        it: &mut Bypassing,
        config: &StoreConfig,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let partition = &mut table[slot];
        let (synced, is_starved) = (partition.log.synced(), partition.log.is_starved());
        let is_due =
            |group: &mut Group| synced >= group.synced || is_starved || planted(Bug::LogUnsynced);
        let Some(group) = it.group.take_if(is_due) else { return };
        let is_synced = synced >= group.synced || planted(Bug::LogUnsynced);
        // Put the appends back if the group's encoded state is out of date (the log start offset
        // moved during the sync), or if a full disk prevented the sync.
        if group.sequence != partition.sequence || !is_synced {
            it.waiting_bytes += group.bytes;
            group.appends.into_iter().rev().for_each(|append| it.waiting.push_front(append));
            return;
        }
        let bytes = group.state.len() + 2 * BLOCK_BYTES;
        if !self.has_state_room(slot, bytes, it.wants_state, table, out) {
            it.group = Some(group);
            return;
        }
        let partition = table.change(slot);
        let index = partition.lane();
        let lane = &mut self.lanes[index];
        // Log the state and the partial last block in one commit. Otherwise a crash could keep the
        // state but lose the records in that block.
        lane.keep_together(bytes);
        let state = partition.next_entry(EntryKind::State, group.synced);
        let mut logged = lane.log_urgent(&state, &group.state);
        let block = group.block.filter(|_| !planted(Bug::ForgetRestOfGroup));
        if let Some((place, bytes)) = &block {
            let carry = partition.next_entry(EntryKind::Carry, *place);
            logged = lane.log_urgent(&carry, bytes);
        }
        partition.state_logged(logged.generation, block.map(|(place, _)| place));
        let (generation, segment) = (logged.generation, group.synced.segment_base_offset);
        let state = LoggedState { bytes: group.state, generation, segment };
        self.bypass.logged.insert(slot, state);
        if std::mem::take(&mut it.wants_state) && self.lacks_checkpoint(index) {
            self.want_checkpoint(table[slot].lane(), out);
        }
        if group.bytes < config.group_bytes_min {
            self.bypass.saturation.small_group_synced(group.slow_commits);
        }
        for PendingBatch { end, answer, .. } in group.appends {
            self.lanes[index].await_last(slot, end, answer);
        }
    }

    /// Whether a partition's state of `bytes` can be written to the write-ahead log now. Normally
    /// the state waits for room like an append. If a checkpoint needs the state (`is_wanted`), it
    /// may use the room reserved for copying each segment's partial last block. The partition needs
    /// no separate copy of its block then.
    pub(crate) fn has_state_room(
        &mut self,
        slot: u32,
        bytes: usize,
        is_wanted: bool,
        table: &PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let Some(lack) = self.lanes[table[slot].lane()].lacks(bytes) else { return true };
        if lack > Lack::Commit {
            self.want_checkpoint(table[slot].lane(), out);
        }
        is_wanted && self.lanes[table[slot].lane()].has_reserve(bytes)
    }

    /// Starts syncing the waiting appends in their segment, as one group. Returns `false` if they
    /// are too small to be worth a sync; they then go into the write-ahead log with one of the next
    /// two commits.
    ///
    /// `has_begun` means that a commit has just begun, so the next commit is empty. Small appends
    /// that do not fit even into that empty commit are synced in their segment anyway.
    fn begin_group(
        &mut self,
        slot: u32,
        it: &mut Bypassing,
        bytes_min: usize,
        has_begun: bool,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let partition = &table[slot];
        let state_costs = state_costs(partition);
        let is_worth_it = it.waiting_bytes >= bytes_min.max(state_costs);
        let is_starved = partition.log.is_starved();
        if is_starved || !(is_worth_it || it.wants_state) {
            if self.lanes[table[slot].lane()].wal().is_committing() && !has_begun {
                // Wait for the commit in flight to end. By then, enough appends may have arrived to
                // be worth a segment sync.
                return false;
            }
            let lack = self.log_waiting(slot, it, table, out);
            let waits = lack == Some(Lack::Commit) && !has_begun;
            if lack.is_none() || waits || is_starved {
                return false;
            }
        }
        let (log, sequence) = (table[slot].log.checkpoint_to_come(), table[slot].sequence);
        let state = table.next_record_of(slot, &log);
        let partition = &mut table[slot];
        let block = partition.log.partial_block();
        let appends = std::mem::take(&mut it.waiting);
        let bytes = std::mem::take(&mut it.waiting_bytes);
        let (synced, slow_commits) = (log.synced, self.bypass.saturation.slow_commits());
        it.group = Some(Group { appends, bytes, synced, state, sequence, block, slow_commits });
        if !planted(Bug::LogUnsynced) {
            partition.log.sync(&mut out.queue(Owner::Log(slot)));
        }
        true
    }

    /// Writes the waiting appends to the write-ahead log after all. If some do not fit, returns the
    /// reason.
    fn log_waiting(
        &mut self,
        slot: u32,
        it: &mut Bypassing,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Option<Lack> {
        while let Some(first) = it.waiting.front() {
            let (place, bytes) = (first.place, first.bytes);
            if bytes > 0 {
                if let Some(lack) = self.lanes[table[slot].lane()].lacks(bytes) {
                    if lack > Lack::Commit {
                        self.want_checkpoint(table[slot].lane(), out);
                    }
                    return Some(lack);
                }
                // The batch is copied from memory. If a segment sync has allowed its eviction, it
                // can no longer go into the write-ahead log.
                let batch = table[slot].log.in_memory(place, bytes);
                let Some(batch) = batch else { return Some(Lack::Checkpoint) };
                self.lanes[table[slot].lane()].log_batch(table.change(slot), place, &batch, &[]);
            }
            let PendingBatch { end, answer, .. } = it.waiting.pop_front().expect("just seen");
            it.waiting_bytes -= bytes;
            self.lanes[table[slot].lane()].await_last(slot, end, answer);
        }
        None
    }

    /// Fails the bypassed appends of a partition that is deleted or offline.
    pub(super) fn end_bypass(
        &mut self,
        slot: u32,
        error: AppendError,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.bypass.logged.remove(&slot);
        let Some(it) = self.bypass.busy.remove(&slot) else { return };
        let grouped = it.group.into_iter().flat_map(|group| group.appends);
        out.refuse(grouped.chain(it.waiting).filter_map(|append| append.answer), error);
        // The state in memory includes the failed appends, but the last logged state does not.
        // Advance the sequence number, so that two different states never share one.
        let partition = &mut table[slot];
        partition.sequence = partition.sequence.next();
        self.release_appends();
    }
}
