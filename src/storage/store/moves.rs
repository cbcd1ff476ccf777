//! Moves partitions to other log directories, one at a time, while they serve appends and reads.
//!
//! Sealed segments are copied while appends continue. When little is left, appends pause until the
//! rest is sealed and copied, the copy is durable, and the metadata name the new directory. Both
//! directories therefore have everything that any checkpoint relies on, and a restart works with
//! either one.

use core::time::Duration;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::directories::FIRST;
use super::lanes::LaneIndex;
use super::{Owner, Store, StoreEvent, StoreFault, name_aside, record};
use crate::io::{DiskQueue, DiskResult};
use crate::log::{LogDirectory, Relocation, RelocationError};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Instant, Now, Offset, TopicPartition, Uuid};
use crate::wal::EntryKind;

/// Suffix of the directory of an incomplete copy.
pub const FUTURE_SUFFIX: &str = "-future";
/// Once at most this many bytes are unsealed, a move pauses appends and copies the rest.
const REST_BYTES_MAX: u64 = 4 << 20;
/// Free space that a copy leaves on the target device, which may also hold the write-ahead log.
const SPARE_BYTES_MIN: u64 = 4 << 20;
/// Minimum pause after a move that failed or could not begin.
const PAUSE: Duration = Duration::from_secs(5);
const NANOS: u128 = 1_000_000_000;
const TOO_LITTLE_ROOM: &str = "the device has too little room";

/// Progress of a move.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stage {
    /// Copying sealed segments.
    Copying,
    /// Sealing and copying the rest, while appends wait.
    Ending,
    /// Renaming the copy to the partition's name.
    Naming,
    /// Committing the partition's state to the first write-ahead log, because the lanes of the old
    /// directory may be gone at the next start.
    Logging,
    /// The copy is complete. Waiting for the metadata to assign the partition to the new directory.
    Deciding,
    /// Abandoned. The copy is removed once its requests in flight complete.
    GivenUp,
}

#[derive(Debug)]
struct RunningMove {
    slot: u32,
    id: TopicPartition,
    target: LogDirectory,
    /// `None` if the log has no files.
    copy: Option<Relocation>,
    stage: Stage,
    /// Set while waiting for segments to be sealed, or for a commit.
    awaits_log: bool,
    begun: Instant,
    /// When the current rate limit took effect, and the bytes copied before that.
    paced: Option<(Instant, u64)>,
}

#[derive(Debug)]
pub(super) struct Moves {
    wanted: BTreeMap<TopicPartition, Uuid>,
    under_way: Option<RunningMove>,
    /// The last partition whose move was attempted. The next search starts after it.
    tried: TopicPartition,
    /// When to continue the current move or begin the next, unless a disk result does so earlier.
    next_turn: Instant,
    bytes_per_second: u64,
    /// Counter for unique directory names.
    names: u64,
    /// Number of completed moves.
    done: u64,
}

impl Default for Moves {
    fn default() -> Self {
        Self {
            wanted: BTreeMap::new(),
            under_way: None,
            tried: TopicPartition::default(),
            next_turn: Instant::new(0),
            bytes_per_second: u64::MAX,
            names: 0,
            done: 0,
        }
    }
}

impl Moves {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let is_due = match &self.under_way {
            Some(it) => !it.is_asking() && !it.awaits_log && it.stage <= Stage::Logging,
            None => !self.wanted.is_empty(),
        };
        is_due.then_some(self.next_turn)
    }

    /// Returns a unique part for a temporary directory name. The write-ahead log's id keeps it
    /// unique across runs.
    pub(super) fn unique(&mut self, wal_id: u64) -> String {
        self.names += 1;
        format!("{:x}", wal_id.wrapping_add(self.names))
    }

    /// Whether a move of the partition is in progress or requested.
    pub(super) fn involves(&self, id: TopicPartition) -> bool {
        self.wanted.contains_key(&id) || self.under_way.as_ref().is_some_and(|it| it.id == id)
    }

    /// Whether appends to the partition in `slot` have to wait.
    pub(super) fn hold_back(&self, slot: u32) -> bool {
        self.held_back() == Some(slot)
    }

    /// The index of the log directory that is being copied to.
    pub(super) fn target(&self) -> Option<usize> {
        self.under_way.as_ref().map(|it| it.target.index)
    }

    /// The partition whose appends wait for the end of its move.
    pub(super) fn held_back(&self) -> Option<u32> {
        let holds = Stage::Ending..=Stage::Deciding;
        self.under_way.as_ref().filter(|it| holds.contains(&it.stage)).map(|it| it.slot)
    }

    /// Whether an abandoned copy may still occupy a directory name.
    pub(super) fn is_ending(&self) -> bool {
        self.under_way.as_ref().is_some_and(|it| it.stage == Stage::GivenUp)
    }

    /// Whether the partition in `slot` is complete in both log directories, and waits for the
    /// metadata to record which one it continues in.
    pub(super) fn is_deciding(&self, slot: u32) -> bool {
        self.under_way.as_ref().is_some_and(|it| it.slot == slot && it.stage == Stage::Deciding)
    }
}

impl RunningMove {
    fn is_asking(&self) -> bool {
        self.copy.as_ref().is_some_and(Relocation::is_asking)
    }

    fn bytes(&self) -> u64 {
        self.copy.as_ref().map_or(0, Relocation::bytes)
    }

    /// The earliest time at which the rate limit lets the copy continue.
    fn next_turn(&mut self, bytes_per_second: u64, now: Instant) -> Instant {
        let bytes = self.bytes();
        let (since, before) = *self.paced.get_or_insert((now, bytes));
        let nanos = u128::from(bytes - before) * NANOS / u128::from(bytes_per_second.max(1));
        since.after(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

impl Store {
    /// Sets the rate limit for moves.
    pub fn set_move_rate(&mut self, bytes_per_second: u64) {
        let before = core::mem::replace(&mut self.moves.bytes_per_second, bytes_per_second);
        if let Some(under_way) = &mut self.moves.under_way
            && before != bytes_per_second
        {
            under_way.paced = None;
            self.moves.next_turn = Instant::new(0);
        }
    }

    /// Sets the log directory that a partition is to be moved to, if any.
    pub fn want_move(&mut self, id: TopicPartition, target: Option<Uuid>) {
        let before = match target {
            Some(target) => self.moves.wanted.insert(id, target),
            None => self.moves.wanted.remove(&id),
        };
        if before == target {
            return;
        }
        self.moves.next_turn = Instant::new(0);
        let under_way = self.moves.under_way.as_ref().filter(|it| it.id == id);
        if under_way.is_some_and(|it| Some(it.target.id) != target) {
            self.give_move_up();
        }
    }

    /// The bytes copied so far of a moving partition, and the offset that the copy has reached.
    pub fn moved(&self, id: TopicPartition) -> Option<(u64, Offset)> {
        let under_way = self.moves.under_way.as_ref().filter(|it| it.id == id)?;
        under_way.copy.as_ref().map(|copy| (copy.bytes(), copy.copied()))
    }

    /// Number of partitions moved to another log directory since startup.
    pub fn partitions_moved(&self) -> u64 {
        self.moves.done
    }

    /// The partition that is complete in both directories, and the id of its target directory.
    pub fn undecided_move(&self) -> Option<(TopicPartition, Uuid)> {
        let under_way = self.moves.under_way.as_ref();
        under_way.filter(|it| it.stage == Stage::Deciding).map(|it| (it.id, it.target.id))
    }

    /// Continues the current move, or begins one.
    pub(super) fn continue_moves(&mut self, now: Now) {
        if self.stopping || !self.recovered {
            return;
        }
        let is_due = !self.moves.wanted.is_empty() && self.moves.next_turn <= now.instant;
        if self.moves.under_way.is_none() && is_due && !self.is_removing() {
            self.begin_move(now);
        }
        while let Some(under_way) = &mut self.moves.under_way
            && under_way.stage <= Stage::Logging
        {
            under_way.awaits_log = false;
            self.moves.next_turn = under_way.next_turn(self.moves.bytes_per_second, now.instant);
            // Skip the rate limit in the last stages of a move, because appends wait for them.
            if under_way.stage == Stage::Copying && self.moves.next_turn > now.instant {
                return;
            }
            let space = self.directories.space_of(&under_way.target);
            if under_way.stage == Stage::Copying && space.spare_bytes() < SPARE_BYTES_MIN {
                return self.move_failed(TOO_LITTLE_ROOM.to_owned(), now);
            }
            let owner = Owner::Move(under_way.slot).encode();
            while let Some((token, op)) = under_way.copy.as_mut().and_then(Relocation::ask) {
                DiskQueue::new(owner, &mut self.requests).push(token, op);
            }
            if under_way.is_asking() || !self.all_is_copied() {
                return;
            }
        }
    }

    fn begin_move(&mut self, now: Now) {
        self.moves.next_turn = now.instant.after(PAUSE);
        let behind = (Bound::Excluded(self.moves.tried), Bound::Unbounded);
        let wanted = self.moves.wanted.range(behind).chain(&self.moves.wanted);
        let mut found = wanted.filter_map(|(id, target)| {
            let (slot, target) = (self.slot(*id)?, self.log_directory(*target)?);
            let is_free =
                !self.partitions[slot as usize].log.is_claimed() && !self.is_truncating(slot);
            is_free.then(|| (*id, slot, target.clone()))
        });
        let Some((id, slot, target)) = found.next() else { return };
        self.moves.tried = id;
        let log = &mut self.partitions[slot as usize].log;
        let room_needed = log.size_bytes() + SPARE_BYTES_MIN;
        if self.directories.space_of(&target).spare_bytes() < room_needed {
            return self.not_moved(slot, &target, TOO_LITTLE_ROOM.to_owned());
        }
        log.claim(true);
        let has_files = log.directory_on_disk().is_some() || !log.is_sealed_whole();
        let name = name_aside(log.name(), &self.moves.unique(self.config.wal_id), FUTURE_SUFFIX);
        let is_on_one_device =
            self.directories.share_device(log.log_directory().index, target.index);
        let copy = has_files.then(|| Relocation::new(log, &target, name, is_on_one_device));
        let (stage, begun) = (Stage::Copying, now.instant);
        let (awaits_log, paced) = (false, None);
        let under_way = RunningMove { slot, id, target, copy, stage, awaits_log, begun, paced };
        self.moves.under_way = Some(under_way);
    }

    /// Called when all queued files are copied: queues newly sealed segments, or advances the
    /// stage. Returns `false` if the move must wait.
    fn all_is_copied(&mut self) -> bool {
        let under_way = self.moves.under_way.as_mut().expect("it copies");
        let (slot, stage) = (under_way.slot, under_way.stage);
        let log = &self.partitions[slot as usize].log;
        let copy = under_way.copy.as_mut().filter(|_| stage < Stage::Naming);
        let Some(copy) = copy else {
            let next = self.stage_after_copy(slot, stage);
            let under_way = self.moves.under_way.as_mut().expect("just seen");
            (under_way.stage, under_way.awaits_log) = (next, next < Stage::Deciding);
            if next == Stage::Deciding {
                self.events.push(StoreEvent::Copied(under_way.id, under_way.target.id));
            }
            return false;
        };
        let forgets = planted(Bug::MoveWithoutRest) && stage == Stage::Ending;
        if !forgets && copy.take_sealed(log) {
            return true;
        }
        if log.is_sealed_whole() {
            copy.finish(log);
            under_way.stage = Stage::Naming;
            return true;
        }
        under_way.awaits_log = true;
        if log.is_starved() {
            // The source device is full, so the last segment cannot be sealed now. Keep the copy,
            // stop pausing appends, and finish the move once there is space.
            under_way.stage = Stage::Copying;
            self.release_appends();
            return false;
        }
        if log.unsealed_bytes() <= REST_BYTES_MAX {
            under_way.stage = Stage::Ending;
        }
        self.seal_log(slot);
        false
    }

    /// Makes a partition whose copy is complete independent of its old directory's lanes.
    fn stage_after_copy(&mut self, slot: u32, stage: Stage) -> Stage {
        let partition = &self.partitions[slot as usize];
        if partition.log.log_directory().index == FIRST {
            return Stage::Deciding;
        }
        let (end, state_bytes) = (partition.end(), record::bytes_max(partition, 0, 0));
        if !self.has_durable_entries(slot) {
            return stage.max(Stage::Naming);
        }
        if stage == Stage::Logging {
            return Stage::Deciding;
        }
        if !self.has_metadata_room(state_bytes) {
            return Stage::Naming;
        }
        self.change_lane(slot, LaneIndex::FIRST);
        self.log_state(slot, EntryKind::State);
        self.lanes.first.await_last(slot, end, None);
        Stage::Logging
    }

    /// Starts sealing the active segment, unless a segment is already being sealed. Does nothing if
    /// the write-ahead log lacks room for that; the caller tries again later.
    pub fn seal_log(&mut self, slot: u32) {
        if !self.partitions[slot as usize].log.is_sealing() && self.may_end_active(slot) {
            self.end_active(slot);
            // Sealing may have copied the segment's partial last block into the write-ahead log.
            // Mark the partition as changed, so that a checkpoint frees the room of that copy.
            self.checkpointer.changed(slot);
        }
    }

    /// Abandons a partition's move and removes the copied files; the move begins again later. Does
    /// nothing once the copy is complete, because the metadata may already name the new directory.
    pub(super) fn interrupt_move(&mut self, slot: u32) {
        let under_way = self.moves.under_way.as_ref();
        if under_way.is_some_and(|it| it.slot == slot && it.stage < Stage::Deciding) {
            self.give_move_up();
        }
    }

    /// Handles the result of one of the copy's disk requests.
    pub(super) fn move_completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let under_way = self.moves.under_way.as_mut().expect("it asked");
        let outcome = under_way.copy.as_mut().expect("it asked").completed(token, result);
        if under_way.stage == Stage::GivenUp {
            if !under_way.is_asking() {
                self.remove_copy();
            }
            return Ok(());
        }
        let Err(error) = outcome else { return Ok(()) };
        let target = under_way.target.clone();
        self.move_failed(error.to_string(), now);
        match error {
            RelocationError::Target(error) => self.directory_failed(target.index, error),
            _ => Ok(()),
        }
    }

    /// Abandons the move, and pauses for at least as long as the wasted attempt took.
    fn move_failed(&mut self, problem: String, now: Now) {
        let under_way = self.moves.under_way.as_ref().expect("it failed");
        let (slot, target) = (under_way.slot, under_way.target.clone());
        let pause = now.instant.since(under_way.begun).max(PAUSE);
        self.not_moved(slot, &target, problem);
        self.give_move_up();
        self.moves.next_turn = now.instant.after(pause);
    }

    fn not_moved(&mut self, slot: u32, target: &LogDirectory, problem: String) {
        let directory = self.partitions[slot as usize].log.directory().to_string();
        let to = target.path.to_string();
        self.events.push(StoreEvent::Log(Event::NotMoved { directory, to, problem }));
    }

    /// Abandons a move to a failed log directory. A complete copy is kept, since the metadata may
    /// already name it.
    pub(super) fn give_move_up_to(&mut self, index: usize) {
        let under_way = self.moves.under_way.as_ref();
        if under_way.is_some_and(|it| it.target.index == index && it.stage < Stage::Deciding) {
            self.give_move_up();
        }
    }

    /// Abandons the current move; the partition stays where it is.
    fn give_move_up(&mut self) {
        let Some(under_way) = &mut self.moves.under_way else { return };
        if under_way.stage == Stage::GivenUp {
            return;
        }
        under_way.stage = Stage::GivenUp;
        let slot = under_way.slot;
        self.partitions[slot as usize].log.claim(false);
        if !under_way.is_asking() {
            self.remove_copy();
        }
        self.settle_lane(slot);
        self.release_appends();
    }

    fn remove_copy(&mut self) {
        let under_way = self.moves.under_way.take().expect("it was given up");
        match &under_way.copy {
            Some(copy) if self.directories.is_online(&under_way.target) => {
                let (parent, name) = copy.place();
                let unique = self.moves.unique(self.config.wal_id);
                self.remove_directory(parent.clone(), name, &unique);
            }
            _ if self.is_removing() => {}
            _ => self.events.push(StoreEvent::Removed),
        }
    }

    /// Applies the metadata's decision on [`Store::undecided_move`]: the partition continues in the
    /// new or the old directory. If that directory has failed, the partition goes offline.
    pub fn end_move(&mut self, is_moved: bool, now: Now) {
        let under_way = self.moves.under_way.as_ref().expect("it was undecided");
        let slot = under_way.slot;
        if is_moved {
            let RunningMove { id, target, .. } = self.moves.under_way.take().expect("just seen");
            self.moves.wanted.remove(&id);
            self.moves.done += 1;
            let log = &mut self.partitions[slot as usize].log;
            let (from, old) = (log.directory().to_string(), log.log_directory().clone());
            let on_disk = log.directory_on_disk();
            log.relocate(&target);
            log.claim(false);
            let to = log.directory().to_string();
            self.events.push(StoreEvent::Log(Event::Moved { from, to }));
            // Remove the partition's old files only if both directories are online. If the new
            // directory has failed meanwhile, the old files are the only readable copy.
            let is_spare = self.directories.is_online(&old) && self.directories.is_online(&target);
            if let Some((parent, name)) = on_disk.filter(|_| is_spare) {
                let unique = self.moves.unique(self.config.wal_id);
                self.remove_directory(parent, &name, &unique);
            }
            self.settle_lane(slot);
            self.release_appends();
        } else {
            self.give_move_up();
        }
        self.moves.next_turn = now.instant;
        let home = self.partitions[slot as usize].log.log_directory().clone();
        if !self.directories.is_online(&home) {
            self.take_partition_offline(slot);
            self.continue_offline();
        }
    }
}
