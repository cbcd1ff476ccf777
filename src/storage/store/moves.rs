//! Moves of partitions to other log directories: one at a time, while they are appended to and read.
//!
//! Sealed segments are copied while appends go on. When little is left, appends wait until that is sealed
//! and copied too, the copy is durable, and the metadata say that it counts. So whatever checkpoint a
//! restart finds, all that it counts on is in both directories, and it does not matter which of them the
//! metadata name by then.

use core::time::Duration;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::{Owner, Store, StoreEvent, StoreFault, name_aside};
use crate::io::{DiskQueue, DiskResult};
use crate::log::{LogDirectory, Relocation, RelocationError};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Instant, Now, Offset, TopicPartition, Uuid};

/// Behind the name of a copy that is not whole.
pub const FUTURE_SUFFIX: &str = "-future";
/// Appends wait while at most so much is written and copied.
const REST_BYTES_MAX: u64 = 4 << 20;
/// What copies leave of the space that a device can spare: the write-ahead log may be on it too.
const SPARE_BYTES_MIN: u64 = 4 << 20;
/// The shortest pause after a move that could not go on, or not begin.
const PAUSE: Duration = Duration::from_secs(5);
/// Nanoseconds in a second.
const NANOS: u128 = 1_000_000_000;
const TOO_LITTLE_ROOM: &str = "the device has too little room";

/// How far a move is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stage {
    /// Sealed segments are copied.
    Copying,
    /// The rest is, and appends wait.
    Ending,
    /// The copy gets its name.
    Naming,
    /// It is whole: the metadata decide.
    Deciding,
    /// It is not wanted any more, and removed once the disk has answered.
    GivenUp,
}

#[derive(Debug)]
struct UnderWay {
    slot: u32,
    id: TopicPartition,
    target: LogDirectory,
    /// None of a log that has no files.
    copy: Option<Relocation>,
    stage: Stage,
    /// A request has not been answered.
    is_asking: bool,
    /// Segments are being sealed.
    awaits_log: bool,
    begun: Instant,
    /// Since when it is copied at this rate, and how much was copied before.
    paced: Option<(Instant, u64)>,
}

#[derive(Debug)]
pub(super) struct Moves {
    wanted: BTreeMap<TopicPartition, Uuid>,
    under_way: Option<UnderWay>,
    /// The last one that was to begin: the next comes behind it.
    tried: TopicPartition,
    /// When there is something to do although nothing happens.
    next_turn: Instant,
    bytes_per_second: u64,
    /// Counts names, so that none is used twice.
    names: u64,
    /// Partitions that went on in another log directory.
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
            Some(it) => !it.is_asking && !it.awaits_log && it.stage <= Stage::Naming,
            None => !self.wanted.is_empty(),
        };
        is_due.then_some(self.next_turn)
    }

    /// What tells a name from all others that are not those of partitions: of two broker's lives too,
    /// by the write-ahead log's id.
    pub(super) fn unique(&mut self, wal_id: u64) -> String {
        self.names += 1;
        format!("{:x}", wal_id.wrapping_add(self.names))
    }

    /// Whether a partition is being moved, or is to be.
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

    /// Whether a copy that is not wanted may still have a name.
    pub(super) fn is_ending(&self) -> bool {
        self.under_way.as_ref().is_some_and(|it| it.stage == Stage::GivenUp)
    }

    /// Whether the partition in `slot` is in both directories.
    pub(super) fn is_deciding(&self, slot: u32) -> bool {
        self.under_way.as_ref().is_some_and(|it| it.slot == slot && it.stage == Stage::Deciding)
    }
}

impl UnderWay {
    fn bytes(&self) -> u64 {
        self.copy.as_ref().map_or(0, Relocation::bytes)
    }

    /// When it may go on, having copied as much as it has.
    fn next_turn(&mut self, bytes_per_second: u64, now: Instant) -> Instant {
        let bytes = self.bytes();
        let (since, before) = *self.paced.get_or_insert((now, bytes));
        let nanos = u128::from(bytes - before) * NANOS / u128::from(bytes_per_second.max(1));
        since.after(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

impl Store {
    /// Sets how much may be copied in a second from now on.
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

    /// The bytes that have been copied of a partition that is being moved, and the end of that.
    pub fn moved(&self, id: TopicPartition) -> Option<(u64, Offset)> {
        let under_way = self.moves.under_way.as_ref().filter(|it| it.id == id)?;
        under_way.copy.as_ref().map(|copy| (copy.bytes(), copy.copied()))
    }

    /// Partitions that have gone on in another log directory since the start.
    pub fn partitions_moved(&self) -> u64 {
        self.moves.done
    }

    /// The partition of which both directories have all, and the new one of them.
    pub fn undecided_move(&self) -> Option<(TopicPartition, Uuid)> {
        let under_way = self.moves.under_way.as_ref();
        under_way.filter(|it| it.stage == Stage::Deciding).map(|it| (it.id, it.target.id))
    }

    /// Goes on with the move under way, or begins one.
    pub(super) fn continue_moves(&mut self, now: Now) {
        if self.stopping || !self.recovered {
            return;
        }
        let is_due = !self.moves.wanted.is_empty() && self.moves.next_turn <= now.instant;
        if self.moves.under_way.is_none() && is_due && !self.is_removing() {
            self.begin_move(now);
        }
        while let Some(under_way) = &mut self.moves.under_way
            && !under_way.is_asking
            && under_way.stage <= Stage::Naming
        {
            under_way.awaits_log = false;
            self.moves.next_turn = under_way.next_turn(self.moves.bytes_per_second, now.instant);
            // Nobody waits for the first of it.
            if under_way.stage == Stage::Copying && self.moves.next_turn > now.instant {
                return;
            }
            let space = self.directories.space_of(&under_way.target);
            if under_way.stage == Stage::Copying && space.spare_bytes() < SPARE_BYTES_MIN {
                return self.move_failed(TOO_LITTLE_ROOM.to_owned(), now);
            }
            if let Some(op) = under_way.copy.as_mut().and_then(Relocation::ask) {
                under_way.is_asking = true;
                let owner = Owner::Move(under_way.slot).encode();
                return DiskQueue::new(owner, &mut self.requests).push(0, op);
            }
            if !self.all_is_copied() {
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
        let name = name_aside(log.name(), &self.moves.unique(self.wal.id()), FUTURE_SUFFIX);
        let copy = has_files.then(|| Relocation::new(log, &target, name));
        let (stage, begun) = (Stage::Copying, now.instant);
        let (is_asking, awaits_log) = (false, false);
        let paced = None;
        let under_way =
            UnderWay { slot, id, target, copy, stage, is_asking, awaits_log, begun, paced };
        self.moves.under_way = Some(under_way);
    }

    /// Nothing that the copy knows of is left: it learns of more, or takes the next stage. `false` where
    /// it waits for the log.
    fn all_is_copied(&mut self) -> bool {
        let under_way = self.moves.under_way.as_mut().expect("it copies");
        let (slot, stage) = (under_way.slot, under_way.stage);
        let log = &self.partitions[slot as usize].log;
        let copy = under_way.copy.as_mut().filter(|_| stage != Stage::Naming);
        let Some(copy) = copy else {
            under_way.stage = Stage::Deciding;
            self.events.push(StoreEvent::Copied(under_way.id, under_way.target.id));
            return true;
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
            // What is copied stays, and helps to leave the full device once the rest has got its space.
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

    /// Takes a step towards a log whose segments are all sealed. Without room, a later turn tries again.
    pub(super) fn seal_log(&mut self, slot: u32) {
        if !self.partitions[slot as usize].log.is_sealing() && self.may_end_active(slot) {
            self.end_active(slot);
            // A checkpoint frees what was logged for that.
            self.checkpointer.changed(slot);
        }
    }

    /// Drops the copy of a partition, unless the metadata may have chosen it. The move begins again later.
    pub(super) fn interrupt_move(&mut self, slot: u32) {
        let under_way = self.moves.under_way.as_ref();
        if under_way.is_some_and(|it| it.slot == slot && it.stage < Stage::Deciding) {
            self.give_move_up();
        }
    }

    /// Takes the answer to a request of the copy.
    pub(super) fn move_completed(
        &mut self,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        let under_way = self.moves.under_way.as_mut().expect("it asked");
        under_way.is_asking = false;
        if under_way.stage == Stage::GivenUp {
            self.remove_copy();
            return Ok(());
        }
        let copy = under_way.copy.as_mut().expect("it asked");
        let Err(error) = copy.completed(result) else { return Ok(()) };
        let target = under_way.target.clone();
        self.move_failed(error.to_string(), now);
        match error {
            RelocationError::Target(error) => self.directory_failed(target.index, error),
            _ => Ok(()),
        }
    }

    /// Gives the move up, and pauses for as long as it took: what it copied was in vain.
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

    /// A log directory has failed: nothing is copied there any more. Where the copy is whole already, the
    /// metadata may have decided for it.
    pub(super) fn give_move_up_to(&mut self, index: usize) {
        let under_way = self.moves.under_way.as_ref();
        if under_way.is_some_and(|it| it.target.index == index && it.stage < Stage::Deciding) {
            self.give_move_up();
        }
    }

    /// The partition under way stays where it is.
    fn give_move_up(&mut self) {
        let Some(under_way) = &mut self.moves.under_way else { return };
        if under_way.stage == Stage::GivenUp {
            return;
        }
        under_way.stage = Stage::GivenUp;
        self.partitions[under_way.slot as usize].log.claim(false);
        if !under_way.is_asking {
            self.remove_copy();
        }
        self.release_appends();
    }

    fn remove_copy(&mut self) {
        let under_way = self.moves.under_way.take().expect("it was given up");
        match &under_way.copy {
            Some(copy) if self.directories.is_online(&under_way.target) => {
                let (parent, name) = copy.place();
                let unique = self.moves.unique(self.wal.id());
                self.remove_directory(parent.clone(), name, &unique);
            }
            _ if self.is_removing() => {}
            _ => self.events.push(StoreEvent::Removed),
        }
    }

    /// The metadata have decided about [`Store::undecided_move`]: the partition goes on in the new
    /// directory, or in the old one. If that has failed by now, it goes offline.
    pub fn end_move(&mut self, is_moved: bool, now: Now) {
        let under_way = self.moves.under_way.as_ref().expect("it was undecided");
        let slot = under_way.slot;
        if is_moved {
            let UnderWay { id, target, .. } = self.moves.under_way.take().expect("just seen");
            self.moves.wanted.remove(&id);
            self.moves.done += 1;
            let log = &mut self.partitions[slot as usize].log;
            let (from, old) = (log.directory().to_string(), log.log_directory().clone());
            let on_disk = log.directory_on_disk();
            log.relocate(&target);
            log.claim(false);
            let to = log.directory().to_string();
            self.events.push(StoreEvent::Log(Event::Moved { from, to }));
            // With the new one failed meanwhile, the old one has the only copy that can be read.
            let is_spare = self.directories.is_online(&old) && self.directories.is_online(&target);
            if let Some((parent, name)) = on_disk.filter(|_| is_spare) {
                let unique = self.moves.unique(self.wal.id());
                self.remove_directory(parent, &name, &unique);
            }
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
