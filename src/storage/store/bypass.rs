//! Appends that bypass the write-ahead log. The log makes each byte be written twice, which halves
//! the throughput when the disk is the bottleneck.
//!
//! A large batch therefore goes only to its partition's tail, as do a busy partition's batches
//! while a commit is in flight. These batches are synced in their segment as one group. The log
//! then gets the partition's state after the group, in checkpoint format, and the partial last
//! block. Once that is durable, the batches are acknowledged. This costs an extra sync, so a small
//! group is logged with the next commit instead.
//!
//! Invariant: the log has no entry of a partition that follows bytes missing from both the log and
//! the synced segments. A restart would find a gap.

use std::collections::{BTreeMap, VecDeque};

use super::append::Lack;
use super::saturation::LogSaturation;
use super::{AppendError, Appended, Owner, Reply, Store, StoreEvent, record};
use crate::io::{BLOCK_BYTES, DiskQueue};
use crate::log::{Log, Place};
use crate::partition::{LogEnd, Partition};
use crate::planted::{Bug, planted};
use crate::types::{Instant, Offset, PartitionSequence};
use crate::wal::{EntryKind, EntryMeta, Urgency};

/// Limit of a partition's bytes waiting for the next group, in units of the largest commit. Further
/// appends are held back.
const WAITING_COMMITS_MAX: usize = 4;
/// Minimum load for bypassing the log, over all partitions, in units of `group_bytes_min`. At a
/// lower load, such as a few clients with small batches, the extra wait costs more than the bypass
/// saves.
const GROUPS_LOGGED: usize = 4;
/// While the log's disk is saturated, a partition on another disk needs only 1/8 of `group_bytes_min`. With
/// less, the state and the carried block would load the log as much as the batches.
const RELIEVING_GROUP_SHARE: usize = 8;
/// Minimum group size per producer. Each group logs the state of all producers, up to 170 bytes
/// each, and must be far larger than that.
const BYTES_PER_PRODUCER_MIN: usize = 640;
/// Minimum group size per aborted transaction, which takes 32 bytes of state.
const BYTES_PER_ABORTED_MIN: usize = 128;

/// The group size from which logging the partition's state is cheaper than logging the batches.
fn state_costs(partition: &Partition) -> usize {
    let aborted = partition.log.recently_aborted(Offset::ZERO).len();
    partition.producers.len() * BYTES_PER_PRODUCER_MIN + aborted * BYTES_PER_ABORTED_MIN
}

/// An append that is not in the write-ahead log.
#[derive(Debug)]
pub(super) struct Unlogged {
    pub(super) place: Place,
    /// Zero for a duplicate that waits with the other appends.
    pub(super) bytes: usize,
    pub(super) end: LogEnd,
    pub(super) answer: Option<(Reply, Appended)>,
}

/// Appends that are being synced in their segment.
#[derive(Debug)]
struct Group {
    appends: VecDeque<Unlogged>,
    bytes: usize,
    /// End of the whole blocks that must be synced.
    synced: Place,
    /// The partition's encoded state after the group. Valid only while the partition is still at
    /// `sequence`.
    state: Vec<u8>,
    sequence: PartitionSequence,
    /// The partial last block.
    block: Option<(Place, Vec<u8>)>,
    /// [`LogSaturation::slow_commits`] when its sync began.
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
    /// Appends that arrived after the current group.
    waiting: VecDeque<Unlogged>,
    waiting_bytes: usize,
    /// Set if a checkpoint needs a logged state, which forces a group regardless of its size.
    wants_state: bool,
}

/// Bypass state of all partitions, by slot.
#[derive(Debug, Default)]
pub(super) struct Bypass {
    busy: BTreeMap<u32, Bypassing>,
    /// The latest logged states that no checkpoint has taken yet.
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

    /// Whether the partition has no state for a checkpoint until its segment sync completes.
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

    /// Requests a logged state of the partition for a checkpoint, unless one exists.
    pub(super) fn want_state(&mut self, slot: u32) {
        if let Some(it) = self.busy.get_mut(&slot) {
            it.wants_state |= !self.logged.contains_key(&slot);
        }
    }

    /// Drops the logged state, because a checkpoint takes the partition's current state.
    pub(super) fn recorded(&mut self, slot: u32) {
        self.logged.remove(&slot);
    }

    pub(super) fn add(&mut self, slot: u32, append: Unlogged) {
        let it = self.busy.entry(slot).or_default();
        it.waiting_bytes += append.bytes;
        it.waiting.push_back(append);
    }
}

impl Store {
    /// Whether an append of `bytes` skips the write-ahead log for now. While a commit is in flight,
    /// logging it gains nothing, and when the commit ends, the size of the group is known.
    pub(super) fn bypasses(&mut self, slot: u32, bytes: usize) -> bool {
        if self.bypass.has(slot) {
            return true;
        }
        if bytes >= self.group_bytes_min(slot) && self.is_worth_a_sync(slot, bytes) {
            return true;
        }
        if !self.wal.is_committing() {
            return false;
        }
        let commits = self.wal.written().0;
        let partition = &mut self.partitions[slot as usize];
        let state_costs = state_costs(partition);
        let enough = self.config.group_bytes_min.max(state_costs) as u64;
        partition.bytes_since_commit(commits) >= enough
            && self.wal.staged().1 >= self.config.group_bytes_min * GROUPS_LOGGED
            && !partition.must_carry()
    }

    /// Whether a batch is large enough for its own sync, and the disk is busy enough to justify the
    /// wait. On other disks the size alone decides, or the write-ahead log's disk would limit all
    /// of them.
    fn is_worth_a_sync(&self, slot: u32, bytes: usize) -> bool {
        let logged_bytes = self.wal.staged().1 + self.wal.committing_bytes();
        let load_bytes = match self.is_beside_wal(slot) {
            true => bytes + logged_bytes + self.bypass.pending_bytes(),
            false => usize::MAX,
        };
        self.is_bulk(slot, bytes, load_bytes) && self.may_begin_bypass(slot)
    }

    /// Whether `bytes` of one partition, in a load of `response_bytes`, are synced in their
    /// segment. A follower knows the load from its fetch response, without waiting for a commit.
    pub(super) fn is_bulk(&self, slot: u32, bytes: usize, response_bytes: usize) -> bool {
        response_bytes >= self.config.group_bytes_min * GROUPS_LOGGED
            && bytes >= self.group_bytes_min(slot).max(state_costs(&self.partitions[slot as usize]))
    }

    /// Notes that a commit of `bytes` is durable.
    pub(super) fn watch_saturation(&mut self, bytes: usize, now: Instant) {
        let load_bytes = bytes + self.wal.staged().1 + self.bypass.pending_bytes();
        // During relief, a commit holds only the states of the groups that wait for it.
        let is_loaded = load_bytes >= self.config.group_bytes_min * GROUPS_LOGGED
            || (self.bypass.saturation.wants_relief() && self.waiting_appends().0 >= GROUPS_LOGGED);
        self.bypass.saturation.committed(self.figures.last_commit_time, is_loaded, now);
    }

    /// The bytes of a partition that justify a sync of its segment.
    #[inline]
    fn group_bytes_min(&self, slot: u32) -> usize {
        let relieves_log = self.bypass.saturation.wants_relief() && !self.is_beside_wal(slot);
        self.config.group_bytes_min / if relieves_log { RELIEVING_GROUP_SHARE } else { 1 }
    }

    /// A partition's first batch is always logged, which reserves the room for its carried block.
    pub(super) fn may_begin_bypass(&self, slot: u32) -> bool {
        let partition = &self.partitions[slot as usize];
        partition.needed_generation().is_some() && !partition.must_carry()
    }

    /// Whether so many bytes wait for the next group that further appends are held back.
    pub(super) fn bypass_is_full(&self, slot: u32) -> bool {
        self.bypass.busy.get(&slot).is_some_and(|it| self.is_full(slot, it))
    }

    /// Held-back batches use memory that all requests share. Batches for another disk, which may be
    /// slow on its own, therefore wait in their tail instead.
    fn is_full(&self, slot: u32, it: &Bypassing) -> bool {
        it.waiting_bytes >= self.config.wal.commit_bytes_max * WAITING_COMMITS_MAX
            && self.is_beside_wal(slot)
    }

    /// Advances all partitions with bypassed appends. `has_begun` means that a commit has just
    /// begun, so the next one is empty and has room for appends that did not fit before.
    pub(super) fn continue_bypass(&mut self, has_begun: bool) {
        if self.bypass.is_empty() {
            return;
        }
        let mut busy = std::mem::take(&mut self.bypass.busy);
        let mut has_room = false;
        for (slot, it) in &mut busy {
            let was_full = self.is_full(*slot, it);
            self.end_group(*slot, it);
            // An earlier sync may already cover the next group, and then no disk result follows.
            while it.group.is_none()
                && !it.waiting.is_empty()
                && self.begin_group(*slot, it, has_begun)
            {
                self.end_group(*slot, it);
            }
            has_room |= was_full && !self.is_full(*slot, it);
        }
        busy.retain(|_, it| it.group.is_some() || !it.waiting.is_empty());
        self.bypass.busy = busy;
        if has_room {
            self.release_appends();
        }
    }

    /// Logs the partition's state once its group is synced.
    fn end_group(&mut self, slot: u32, it: &mut Bypassing) {
        let partition = &mut self.partitions[slot as usize];
        let (synced, is_starved) = (partition.log.synced(), partition.log.is_starved());
        let is_due =
            |group: &mut Group| synced >= group.synced || is_starved || planted(Bug::LogUnsynced);
        let Some(group) = it.group.take_if(is_due) else { return };
        let is_synced = synced >= group.synced || planted(Bug::LogUnsynced);
        // The log start has moved, or the segment has no space: requeue the group's appends.
        if group.sequence != partition.sequence || !is_synced {
            it.waiting_bytes += group.bytes;
            group.appends.into_iter().rev().for_each(|append| it.waiting.push_front(append));
            return;
        }
        let bytes = group.state.len() + 2 * BLOCK_BYTES;
        if !self.has_state_room(bytes, it.wants_state) {
            it.group = Some(group);
            return;
        }
        let partition = &mut self.partitions[slot as usize];
        // The state and the block must be in one commit, or a crash could leave a gap.
        self.wal.keep_together(bytes, Urgency::MakesRoom);
        let sequence = partition.sequence.next();
        let meta = |kind, place: Place| EntryMeta {
            kind,
            partition: partition.id,
            sequence,
            segment_base_offset: place.segment_base_offset,
            position: place.position,
        };
        let state = meta(EntryKind::State, group.synced);
        let mut logged = self.wal.append(&state, &group.state, &[], Urgency::MakesRoom);
        let block = group.block.filter(|_| !planted(Bug::ForgetRestOfGroup));
        if let Some((place, bytes)) = &block {
            let carry = meta(EntryKind::Carry, *place);
            logged = self.wal.append(&carry, bytes, &[], Urgency::MakesRoom);
        }
        if partition.is_recorded() {
            self.checkpointer.changed(slot);
        }
        partition.state_logged(logged.generation, block.map(|(place, _)| place));
        let (generation, segment) = (logged.generation, group.synced.segment_base_offset);
        let state = LoggedState { bytes: group.state, generation, segment };
        self.bypass.logged.insert(slot, state);
        if std::mem::take(&mut it.wants_state) && self.waits_for_checkpoint() {
            self.checkpointer.hurry();
        }
        if group.bytes < self.config.group_bytes_min {
            self.bypass.saturation.small_group_synced(group.slow_commits);
        }
        for Unlogged { end, answer, .. } in group.appends {
            self.commits.push(logged.lsn, slot, end, answer);
        }
    }

    /// Whether a state entry can be logged now. It waits like an append, unless a checkpoint needs
    /// it. It then replaces the partition's carried block, and may use the room reserved for those
    /// blocks.
    pub(super) fn has_state_room(&mut self, bytes: usize, is_wanted: bool) -> bool {
        let Some(lack) = self.lacks_log(bytes) else { return true };
        if lack > Lack::Commit {
            self.checkpointer.hurry();
        }
        is_wanted && self.wal.has_room(bytes, Urgency::MakesRoom)
    }

    /// Starts syncing the waiting appends as a group. Returns `false` if they are too small for
    /// that, and are logged with the next commit or the one after it instead. If they do not fit
    /// even when a commit `has_begun`, they are synced anyway.
    fn begin_group(&mut self, slot: u32, it: &mut Bypassing, has_begun: bool) -> bool {
        let partition = &self.partitions[slot as usize];
        let state_costs = state_costs(partition);
        let is_worth_it = it.waiting_bytes >= self.group_bytes_min(slot).max(state_costs);
        let is_starved = partition.log.is_starved();
        if is_starved || !(is_worth_it || it.wants_state) {
            if self.wal.is_committing() && !has_begun {
                // More appends may have arrived by the end of that commit.
                return false;
            }
            let lack = self.log_waiting(slot, it);
            let waits = lack == Some(Lack::Commit) && !has_begun;
            if lack.is_none() || waits || is_starved {
                return false;
            }
        }
        let partition = &mut self.partitions[slot as usize];
        let log = partition.log.checkpoint_to_come();
        let sequence = partition.sequence;
        let state = record::encode(self.checkpointer.builder(), partition, &log, sequence.next());
        let block = partition.log.partial_block();
        let appends = std::mem::take(&mut it.waiting);
        let bytes = std::mem::take(&mut it.waiting_bytes);
        let (synced, slow_commits) = (log.synced, self.bypass.saturation.slow_commits());
        it.group = Some(Group { appends, bytes, synced, state, sequence, block, slow_commits });
        if !planted(Bug::LogUnsynced) {
            let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
            partition.log.sync(&mut queue);
        }
        true
    }

    /// Logs the waiting appends like new ones. If some remain, returns the reason.
    fn log_waiting(&mut self, slot: u32, it: &mut Bypassing) -> Option<Lack> {
        while let Some(first) = it.waiting.front() {
            let (place, bytes) = (first.place, first.bytes);
            if bytes > 0 {
                if let Some(lack) = self.lacks_log(bytes) {
                    if lack > Lack::Commit {
                        self.checkpointer.hurry();
                    }
                    return Some(lack);
                }
                // A sync may have let the tail evict the batch, and then only the segment has it.
                let batch = self.partitions[slot as usize].log.in_memory(place, bytes);
                let Some(batch) = batch else { return Some(Lack::Checkpoint) };
                self.log_batch(slot, place, &batch, &[]);
            }
            let Unlogged { end, answer, .. } = it.waiting.pop_front().expect("just seen");
            it.waiting_bytes -= bytes;
            self.commits.push(self.wal.last_lsn(), slot, end, answer);
        }
        None
    }

    /// Takes the last logged state of a bypassing partition for a checkpoint. If none was logged
    /// since the previous checkpoint, requests one for the next.
    pub(super) fn take_logged_state(&mut self, slot: u32) -> Option<Vec<u8>> {
        self.bypass.want_state(slot);
        let state = self.bypass.logged.remove(&slot)?;
        self.partitions[slot as usize].recorded_as_logged(state.generation, state.segment);
        Some(state.bytes)
    }

    /// Fails the bypassed appends of a partition that is deleted or offline.
    pub(super) fn end_bypass(&mut self, slot: u32, error: AppendError) {
        self.bypass.logged.remove(&slot);
        let Some(it) = self.bypass.busy.remove(&slot) else { return };
        let grouped = it.group.into_iter().flat_map(|group| group.appends);
        let replies = grouped.chain(it.waiting).filter_map(|append| append.answer);
        let answers = replies.map(|(reply, _)| StoreEvent::Appended(reply, Err(error)));
        self.events.extend(answers);
        // The partition's state now differs from the logged one, so it needs a new sequence.
        let partition = &mut self.partitions[slot as usize];
        partition.sequence = partition.sequence.next();
        self.release_appends();
    }
}
