//! Appends that go past the write-ahead log. Each byte is written twice on the way through it, to the log
//! and to the segment; where the disk is what limits, that halves what it takes.
//!
//! So a large batch goes to its partition's tail only, and so do a busy partition's batches while a commit is
//! in flight. They are synced in their segment together. Then the log gets one entry with the partition's
//! state after them, as a checkpoint has it, and the bytes of the last block, which is not full. When that is
//! durable, they are acknowledged. The price is one more sync, so a group of few bytes is logged with the
//! next commit instead.
//!
//! What must hold: the log never has anything of a partition that stands behind bytes which neither it
//! nor a synced segment has. A restart would find a gap.

use std::collections::{BTreeMap, VecDeque};

use super::append::Lack;
use super::{AppendError, Appended, Owner, Reply, Store, StoreEvent, record};
use crate::io::{BLOCK_BYTES, DiskQueue};
use crate::log::{Log, Place};
use crate::partition::{LogEnd, Partition};
use crate::planted::{Bug, planted};
use crate::types::{Offset, PartitionSequence};
use crate::wal::{EntryKind, EntryMeta, Urgency};

/// Commits' worth of bytes that wait for the group before them; more are held back.
const WAITING_COMMITS_MAX: usize = 4;
/// Appends go past the log once this many groups' worth has come since a commit began, for all partitions
/// together. With less, as of a few clients with small batches, waiting for a group takes longer than the
/// bytes are worth.
const GROUPS_LOGGED: usize = 4;
/// Each group logs what is known of all producers, up to 170 bytes of each: a group has more by far.
const BYTES_PER_PRODUCER_MIN: usize = 640;
/// The same for aborted transactions, 32 bytes each.
const BYTES_PER_ABORTED_MIN: usize = 128;

/// The bytes that a group has to have before logging the partition's state is cheaper than logging them.
fn state_costs(partition: &Partition) -> usize {
    let aborted = partition.log.recently_aborted(Offset::ZERO).len();
    partition.producers.len() * BYTES_PER_PRODUCER_MIN + aborted * BYTES_PER_ABORTED_MIN
}

/// An append that the write-ahead log does not have.
#[derive(Debug)]
pub(super) struct Unlogged {
    pub(super) place: Place,
    /// None for a duplicate that waits with the others.
    pub(super) bytes: usize,
    pub(super) end: LogEnd,
    pub(super) answer: Option<(Reply, Appended)>,
}

/// Appends that are being synced in their segment.
#[derive(Debug)]
struct Group {
    appends: VecDeque<Unlogged>,
    bytes: usize,
    /// Where the whole blocks end that have to be synced.
    synced: Place,
    /// The state behind them, which follows the change with this number.
    state: Vec<u8>,
    sequence: PartitionSequence,
    /// The bytes behind the whole blocks.
    block: Option<(Place, Vec<u8>)>,
}

/// A partition's state as the write-ahead log has it.
#[derive(Debug)]
struct LoggedState {
    bytes: Vec<u8>,
    generation: u64,
    segment: Offset,
}

/// A partition some of whose appends the write-ahead log does not have.
#[derive(Debug, Default)]
struct Bypassing {
    group: Option<Group>,
    /// Those behind the group.
    waiting: VecDeque<Unlogged>,
    waiting_bytes: usize,
    /// A checkpoint found no logged state to take: there has to be a group, whatever it costs.
    wants_state: bool,
}

/// All of them, by their slots.
#[derive(Debug, Default)]
pub(super) struct Bypass {
    busy: BTreeMap<u32, Bypassing>,
    /// The last states that no checkpoint has taken.
    logged: BTreeMap<u32, LoggedState>,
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

    /// Whether the partition has no state for a checkpoint until its disk has answered.
    pub(super) fn awaits_segment(&self, slot: u32, log: &Log) -> bool {
        let group = self.busy.get(&slot).and_then(|it| it.group.as_ref());
        group.is_some_and(|group| log.synced() < group.synced)
            && !log.is_starved()
            && !self.logged.contains_key(&slot)
    }

    /// Appends that are not durable yet.
    pub(super) fn waiting(&self) -> usize {
        let grouped = |it: &Bypassing| it.group.as_ref().map_or(0, |group| group.appends.len());
        self.busy.values().map(|it| it.waiting.len() + grouped(it)).sum()
    }

    /// The bytes of those appends.
    fn pending_bytes(&self) -> usize {
        let grouped = |it: &Bypassing| it.group.as_ref().map_or(0, |group| group.bytes);
        self.busy.values().map(|it| it.waiting_bytes + grouped(it)).sum()
    }

    /// A checkpoint needs the partition's state: if the write-ahead log has none, it is about to.
    pub(super) fn want_state(&mut self, slot: u32) {
        if let Some(it) = self.busy.get_mut(&slot) {
            it.wants_state |= !self.logged.contains_key(&slot);
        }
    }

    /// A checkpoint takes the partition's state as it is.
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
    /// Whether an append of `bytes` to a partition is not logged now. While a commit is in flight, that would
    /// bring nothing: when it ends, it is known how much has come.
    pub(super) fn bypasses(&mut self, slot: u32, bytes: usize) -> bool {
        if self.bypass.has(slot) {
            return true;
        }
        if bytes >= self.config.group_bytes_min && self.is_worth_a_sync(slot, bytes) {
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

    /// Whether a batch is worth a sync by itself, and the disk has enough to do to pay for the wait. Large
    /// batches of other disks always are: the disk of the write-ahead log would be the limit for all of them.
    fn is_worth_a_sync(&self, slot: u32, bytes: usize) -> bool {
        let logged_bytes = self.wal.staged().1 + self.wal.committing_bytes();
        let load_bytes = match self.is_beside_wal(slot) {
            true => bytes + logged_bytes + self.bypass.pending_bytes(),
            false => usize::MAX,
        };
        self.is_bulk(slot, bytes, load_bytes) && self.may_begin_bypass(slot)
    }

    /// Whether a follower syncs `bytes` of a response with `response_bytes` in their segment. It knows how
    /// much has come without waiting for a commit.
    pub(super) fn is_bulk(&self, slot: u32, bytes: usize, response_bytes: usize) -> bool {
        let group_bytes_min = self.config.group_bytes_min;
        response_bytes >= group_bytes_min * GROUPS_LOGGED
            && bytes >= group_bytes_min.max(state_costs(&self.partitions[slot as usize]))
    }

    /// A partition's first batch is logged in any case: that reserves the room for its carried block.
    pub(super) fn may_begin_bypass(&self, slot: u32) -> bool {
        let partition = &self.partitions[slot as usize];
        partition.needed_generation().is_some() && !partition.must_carry()
    }

    /// Whether so much waits for a group already that more is held back.
    pub(super) fn bypass_is_full(&self, slot: u32) -> bool {
        self.bypass.busy.get(&slot).is_some_and(|it| self.is_full(slot, it))
    }

    /// Batches that are held back take the memory of all requests. So those of another disk, which may be slow
    /// by itself, wait in their tail.
    fn is_full(&self, slot: u32, it: &Bypassing) -> bool {
        it.waiting_bytes >= self.config.wal.commit_bytes_max * WAITING_COMMITS_MAX
            && self.is_beside_wal(slot)
    }

    /// Goes on with all partitions some of whose appends the write-ahead log does not have. When a commit
    /// `has_begun`, there is room for what found none in those before, and nothing new has come yet.
    pub(super) fn continue_bypass(&mut self, has_begun: bool) {
        if self.bypass.is_empty() {
            return;
        }
        let mut busy = std::mem::take(&mut self.bypass.busy);
        let mut has_room = false;
        for (slot, it) in &mut busy {
            let was_full = self.is_full(*slot, it);
            self.end_group(*slot, it);
            // An earlier sync may have covered all of the next one: no answer of the disk tells of that.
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

    /// Logs the state behind a group, once it is synced.
    fn end_group(&mut self, slot: u32, it: &mut Bypassing) {
        let partition = &mut self.partitions[slot as usize];
        let (synced, is_starved) = (partition.log.synced(), partition.log.is_starved());
        let is_due =
            |group: &mut Group| synced >= group.synced || is_starved || planted(Bug::LogUnsynced);
        let Some(group) = it.group.take_if(is_due) else { return };
        let is_synced = synced >= group.synced || planted(Bug::LogUnsynced);
        // The log start has moved since, or the segment gets no space: on with those that wait.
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
        // The state without the block, or the other way round, would be a gap.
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
        self.scheduler.bypassed(group.bytes);
        for Unlogged { end, answer, .. } in group.appends {
            self.commits.push(logged.lsn, slot, end, answer);
        }
    }

    /// Whether a state can be logged now. It waits like others, unless a checkpoint wants it: then it takes
    /// the place of the partition's carried block, and must not wait behind the carried blocks of others.
    pub(super) fn has_state_room(&mut self, bytes: usize, is_wanted: bool) -> bool {
        let Some(lack) = self.lacks_log(bytes) else { return true };
        if lack > Lack::Commit {
            self.checkpointer.hurry();
        }
        is_wanted && self.wal.has_room(bytes, Urgency::MakesRoom)
    }

    /// Begins to sync those that wait. `false` where they are few: the write-ahead log gets them with its
    /// next commit, or with the one after it, which `has_begun` to be filled; else they are synced all
    /// the same.
    fn begin_group(&mut self, slot: u32, it: &mut Bypassing, has_begun: bool) -> bool {
        let partition = &self.partitions[slot as usize];
        let state_costs = state_costs(partition);
        let is_worth_it = it.waiting_bytes >= self.config.group_bytes_min.max(state_costs);
        let is_starved = partition.log.is_starved();
        if is_starved || !(is_worth_it || it.wants_state) {
            if self.wal.is_committing() && !has_begun {
                // When that ends, there may be more.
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
        it.group = Some(Group { appends, bytes, synced: log.synced, state, sequence, block });
        if !planted(Bug::LogUnsynced) {
            let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
            partition.log.sync(&mut queue);
        }
        true
    }

    /// Logs appends as if they had just come. Answers what those lack that are left.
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
                // Only the segment has what another sync has covered meanwhile.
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

    /// A checkpoint takes a partition whose last appends the write-ahead log does not have: as that has
    /// it. Where it does not since the last one, it will for the next.
    pub(super) fn take_logged_state(&mut self, slot: u32) -> Option<Vec<u8>> {
        self.bypass.want_state(slot);
        let state = self.bypass.logged.remove(&slot)?;
        self.partitions[slot as usize].recorded_as_logged(state.generation, state.segment);
        Some(state.bytes)
    }

    /// A partition is deleted or offline: nobody waits for its last appends any more.
    pub(super) fn end_bypass(&mut self, slot: u32, error: AppendError) {
        self.bypass.logged.remove(&slot);
        let Some(it) = self.bypass.busy.remove(&slot) else { return };
        let grouped = it.group.into_iter().flat_map(|group| group.appends);
        let replies = grouped.chain(it.waiting).filter_map(|append| append.answer);
        let answers = replies.map(|(reply, _)| StoreEvent::Appended(reply, Err(error)));
        self.events.extend(answers);
        // Whoever takes its state now takes another than the write-ahead log has.
        let partition = &mut self.partitions[slot as usize];
        partition.sequence = partition.sequence.next();
        self.release_appends();
    }
}
