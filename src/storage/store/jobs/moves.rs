//! Moves partitions to other log directories, one at a time, while they serve appends and reads.
//!
//! Sealed segments are copied while appends continue. When little is left, appends pause until the
//! rest is sealed and copied, the copy is durable, and the metadata name the new directory. Both
//! directories therefore have everything that any checkpoint relies on, and a restart works with
//! either one.

use core::time::Duration;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::rate::{JobPace, rate_beside};
use crate::io::DiskResult;
use crate::log::{Log, LogDirectory, Relocation, RelocationError};
use crate::planted::{Bug, planted};
use crate::store::directories::{Directories, DirectoryFault, FIRST};
use crate::store::output::{JobOutput, Outputs};
use crate::store::table::{Claim, PartitionTable};
use crate::store::{Owner, StoreEvent, name_aside};
use crate::trace::Event;
use crate::types::{Instant, Now, Offset, TopicPartition, Uuid};

/// Suffix of the directory of an incomplete copy.
pub const FUTURE_SUFFIX: &str = "-future";
/// Once at most this many bytes are unsealed, a move pauses appends and copies the rest.
const REST_BYTES_MAX: u64 = 4 << 20;
/// Free space that a copy leaves on the target device, which may also hold the write-ahead log.
const SPARE_BYTES_MIN: u64 = 4 << 20;
/// Minimum pause after a move that failed or could not begin.
const PAUSE: Duration = Duration::from_secs(5);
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
    pace: JobPace,
}

impl RunningMove {
    fn holds_back(&self) -> bool {
        (Stage::Ending..=Stage::Deciding).contains(&self.stage)
    }

    fn enter(&mut self, stage: Stage, table: &mut PartitionTable) {
        self.stage = stage;
        match self.holds_back() {
            true => table[self.slot].claim(Claim::MoveEnd),
            false => table[self.slot].release(Claim::MoveEnd),
        }
    }

    fn is_asking(&self) -> bool {
        self.copy.as_ref().is_some_and(Relocation::is_asking)
    }

    fn bytes(&self) -> u64 {
        self.copy.as_ref().map_or(0, Relocation::bytes)
    }

    /// The earliest time at which the rate limit lets the copy continue.
    fn next_turn(&mut self, bytes_per_second: u64, now: Instant) -> Instant {
        self.pace.set_rate(bytes_per_second, self.bytes(), now);
        self.pace.next_turn(self.bytes())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Moves {
    wanted: BTreeMap<TopicPartition, Uuid>,
    under_way: Option<RunningMove>,
    /// The last partition whose move was attempted. The next search starts after it.
    tried: TopicPartition,
    /// The partition that the last search passed over because it was being compacted. The next
    /// search tries it first.
    compacted: Option<TopicPartition>,
    /// When to continue the current move or begin the next, unless a disk result does so earlier.
    next_turn: Instant,
    bytes_per_second: u64,
    /// The other shards with which this one shares the rate.
    other_shards: u32,
    /// Counter for unique directory names.
    names: u64,
    /// Number of completed moves.
    done: u64,
}

impl Moves {
    pub(crate) fn new(wal_id: u64) -> Self {
        Self { bytes_per_second: u64::MAX, names: wal_id, ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_due = match &self.under_way {
            Some(it) => !it.is_asking() && !it.awaits_log && it.stage <= Stage::Logging,
            None => !self.wanted.is_empty(),
        };
        is_due.then_some(self.next_turn)
    }

    /// Returns a unique part for a temporary directory name. The write-ahead log's id keeps it
    /// unique across runs.
    pub(crate) fn unique(&mut self) -> String {
        self.names = self.names.wrapping_add(1);
        format!("{:x}", self.names)
    }

    /// Whether a move of the partition is in progress or requested.
    pub(crate) fn involves(&self, id: TopicPartition) -> bool {
        self.wanted.contains_key(&id) || self.under_way.as_ref().is_some_and(|it| it.id == id)
    }

    /// The index of the log directory that is being copied to.
    pub(crate) fn target(&self) -> Option<usize> {
        self.under_way.as_ref().map(|it| it.target.index)
    }

    /// Whether the appends of a partition wait for the end of its move.
    pub(crate) fn holds_back(&self) -> bool {
        self.under_way.as_ref().is_some_and(RunningMove::holds_back)
    }

    /// Whether an abandoned copy may still occupy a directory name.
    pub(crate) fn is_ending(&self) -> bool {
        self.under_way.as_ref().is_some_and(|it| it.stage == Stage::GivenUp)
    }

    /// Whether the partition in `slot` is complete in both log directories, and waits for the
    /// metadata to record which one it continues in.
    pub(crate) fn is_deciding(&self, slot: u32) -> bool {
        self.under_way.as_ref().is_some_and(|it| it.slot == slot && it.stage == Stage::Deciding)
    }

    pub(crate) fn set_move_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
        self.share_with(self.other_shards);
    }

    pub(crate) fn share_with(&mut self, other_shards: u32) {
        self.other_shards = other_shards;
        if self
            .under_way
            .as_ref()
            .is_some_and(|it| it.stage == Stage::Copying && !it.pace.has_rate(self.rate()))
        {
            self.next_turn = Instant::new(0);
        }
    }

    fn rate(&self) -> u64 {
        rate_beside(self.other_shards, self.bytes_per_second)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.under_way.is_some()
    }

    pub(crate) fn want_move(
        &mut self,
        id: TopicPartition,
        target: Option<Uuid>,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let before = match target {
            Some(target) => self.wanted.insert(id, target),
            None => self.wanted.remove(&id),
        };
        if before == target {
            return;
        }
        self.next_turn = Instant::new(0);
        let under_way = self.under_way.as_ref().filter(|it| it.id == id);
        if under_way.is_some_and(|it| Some(it.target.id) != target) {
            self.give_move_up(table, out);
        }
    }

    pub(crate) fn moved(&self, id: TopicPartition) -> Option<(u64, Offset)> {
        let under_way = self.under_way.as_ref().filter(|it| it.id == id)?;
        under_way.copy.as_ref().map(|copy| (copy.bytes(), copy.copied()))
    }

    pub(crate) fn partitions_moved(&self) -> u64 {
        self.done
    }

    pub(crate) fn undecided_move(&self) -> Option<(TopicPartition, Uuid)> {
        let under_way = self.under_way.as_ref();
        under_way.filter(|it| it.stage == Stage::Deciding).map(|it| (it.id, it.target.id))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.under_way.is_none()
    }

    /// Whether it is time for [`Moves::begin_move`].
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.under_way.is_none() && !self.wanted.is_empty() && self.next_turn <= now
    }

    /// Call between two compactions, since the periodic search may never fall there. Returns whether
    /// a move has waited for the first, and is due now.
    pub(crate) fn end_wait_for_compaction(&mut self) -> bool {
        let has_waited = self.compacted.is_some() && self.under_way.is_none();
        if has_waited {
            self.next_turn = Instant::new(0);
        }
        has_waited
    }

    /// Continues the current move.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let rate = self.rate();
        while let Some(under_way) = &mut self.under_way
            && under_way.stage <= Stage::Logging
        {
            under_way.awaits_log = false;
            self.next_turn = under_way.next_turn(rate, now.instant);
            // Skip the rate limit in the last stages of a move, because appends wait for them.
            if under_way.stage == Stage::Copying && self.next_turn > now.instant {
                return;
            }
            let spare_bytes = directories.spare_bytes(under_way.target.index);
            if under_way.stage == Stage::Copying && spare_bytes < SPARE_BYTES_MIN {
                return self.move_failed(TOO_LITTLE_ROOM.to_owned(), now, table, out);
            }
            while let Some((token, op)) = under_way.copy.as_mut().and_then(Relocation::ask) {
                out.queue(Owner::Move(under_way.slot)).push(token, op);
            }
            if under_way.is_asking() || !self.all_is_copied(table, out) {
                return;
            }
        }
    }

    pub(crate) fn begin_move(
        &mut self,
        now: Now,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        self.next_turn = now.instant.after(PAUSE);
        let behind = (Bound::Excluded(self.tried), Bound::Unbounded);
        let first = self.compacted.and_then(|id| self.wanted.get_key_value(&id));
        let is_compacted = |id: &TopicPartition| {
            table.slot(*id).is_some_and(|slot| table.has_claim(slot, Claim::Compaction))
        };
        self.compacted = self.wanted.keys().copied().find(is_compacted);
        let wanted = first.into_iter().chain(self.wanted.range(behind)).chain(&self.wanted);
        let mut found = wanted.filter_map(|(id, target)| {
            let (slot, target) = (table.slot(*id)?, directories.log_directory(*target)?);
            table[slot].has_free_segments().then(|| (*id, slot, target.clone()))
        });
        let Some((id, slot, target)) = found.next() else { return };
        self.tried = id;
        let room_needed = table[slot].log.size_bytes() + SPARE_BYTES_MIN;
        if directories.spare_bytes(target.index) < room_needed {
            return out.log(not_moved(&table[slot].log, &target, TOO_LITTLE_ROOM.to_owned()));
        }
        table[slot].claim(Claim::Move);
        let log = &table[slot].log;
        let has_files = log.directory_on_disk().is_some() || !log.is_sealed_whole();
        let name = name_aside(log.name(), &self.unique(), FUTURE_SUFFIX);
        let is_on_one_device = directories.share_device(log.log_directory().index, target.index);
        let copy = has_files.then(|| Relocation::new(log, &target, name, is_on_one_device));
        let (stage, begun) = (Stage::Copying, now.instant);
        let (awaits_log, pace) = (false, JobPace::new(begun, self.rate()));
        let under_way = RunningMove { slot, id, target, copy, stage, awaits_log, begun, pace };
        self.under_way = Some(under_way);
    }

    /// Called when all queued files are copied: queues newly sealed segments, or advances the
    /// stage. Returns `false` if the move must wait.
    fn all_is_copied(&mut self, table: &mut PartitionTable, out: &mut Outputs) -> bool {
        let under_way = self.under_way.as_mut().expect("it copies");
        let (slot, stage) = (under_way.slot, under_way.stage);
        let log = &table[slot].log;
        let copy = under_way.copy.as_mut().filter(|_| stage < Stage::Naming);
        let Some(copy) = copy else {
            out.ask(JobOutput::Copied(slot));
            return false;
        };
        let forgets = planted(Bug::MoveWithoutRest) && stage == Stage::Ending;
        if !forgets && copy.take_sealed(log) {
            return true;
        }
        if log.is_sealed_whole() {
            copy.finish(log);
            under_way.enter(Stage::Naming, table);
            return true;
        }
        under_way.awaits_log = true;
        if log.is_starved() {
            // The source device is full, so the last segment cannot be sealed now. Keep the copy,
            // stop pausing appends, and finish the move once there is space.
            under_way.enter(Stage::Copying, table);
            out.ask(JobOutput::ReleaseAppends);
            return false;
        }
        if log.unsealed_bytes() <= REST_BYTES_MAX {
            under_way.enter(Stage::Ending, table);
        }
        out.ask(JobOutput::SealLog(slot));
        false
    }

    /// Continues after [`JobOutput::Copied`]. `is_durable` means that all entries of the partition
    /// are durable. Returns whether it must now log its state to the first write-ahead log.
    pub(crate) fn copied(
        &mut self,
        is_durable: bool,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let under_way = self.under_way.as_mut().expect("it has copied");
        let needs_no_lane = table[under_way.slot].log.log_directory().index == FIRST
            || is_durable && under_way.stage == Stage::Logging;
        under_way.awaits_log = !needs_no_lane;
        if needs_no_lane {
            under_way.enter(Stage::Deciding, table);
            out.events().push(StoreEvent::Copied(under_way.id, under_way.target.id));
            return false;
        }
        under_way.enter(under_way.stage.max(Stage::Naming), table);
        is_durable
    }

    pub(crate) fn state_logged(&mut self, table: &mut PartitionTable) {
        self.under_way.as_mut().expect("it asked").enter(Stage::Logging, table);
    }

    /// Abandons a partition's move and removes the copied files; the move begins again later. Does
    /// nothing once the copy is complete, because the metadata may already name the new directory.
    pub(crate) fn interrupt_move(
        &mut self,
        slot: u32,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let under_way = self.under_way.as_ref();
        if under_way.is_some_and(|it| it.slot == slot && it.stage < Stage::Deciding) {
            self.give_move_up(table, out);
        }
    }

    /// Handles the result of one of the copy's disk requests.
    pub(crate) fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        let under_way = self.under_way.as_mut().expect("it asked");
        let outcome = under_way.copy.as_mut().expect("it asked").completed(token, result);
        if under_way.stage == Stage::GivenUp {
            if !under_way.is_asking() {
                self.remove_copy(out);
            }
            return Ok(());
        }
        let Err(error) = outcome else { return Ok(()) };
        let target = under_way.target.clone();
        self.move_failed(error.to_string(), now, table, out);
        match error {
            RelocationError::Target(error) => Err(DirectoryFault(target.index, error)),
            _ => Ok(()),
        }
    }

    /// Abandons the move, and pauses for at least as long as the wasted attempt took.
    fn move_failed(
        &mut self,
        problem: String,
        now: Now,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let under_way = self.under_way.as_ref().expect("it failed");
        let pause = now.instant.since(under_way.begun).max(PAUSE);
        out.log(not_moved(&table[under_way.slot].log, &under_way.target, problem));
        self.give_move_up(table, out);
        self.next_turn = now.instant.after(pause);
    }

    /// Abandons a move to a failed log directory. A complete copy is kept, since the metadata may
    /// already name it.
    pub(crate) fn give_move_up_to(
        &mut self,
        index: usize,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let under_way = self.under_way.as_ref();
        if under_way.is_some_and(|it| it.target.index == index && it.stage < Stage::Deciding) {
            self.give_move_up(table, out);
        }
    }

    /// Abandons the current move; the partition stays where it is.
    fn give_move_up(&mut self, table: &mut PartitionTable, out: &mut Outputs) {
        let Some(under_way) = &mut self.under_way else { return };
        if under_way.stage == Stage::GivenUp {
            return;
        }
        under_way.enter(Stage::GivenUp, table);
        let slot = under_way.slot;
        table[slot].release(Claim::Move);
        if !under_way.is_asking() {
            self.remove_copy(out);
        }
        out.ask(JobOutput::MoveEnded(slot));
    }

    fn remove_copy(&mut self, out: &mut Outputs) {
        let under_way = self.under_way.take().expect("it was given up");
        let Some(copy) = under_way.copy else { return out.ask(JobOutput::NameFreed) };
        let (index, (parent, name)) = (under_way.target.index, copy.place());
        out.ask(JobOutput::RemoveDirectory { index, parent: parent.clone(), name: name.into() });
    }

    /// Applies the metadata's decision on the undecided move. Returns the partition's slot.
    pub(crate) fn end_move(
        &mut self,
        is_moved: bool,
        now: Now,
        directories: &Directories,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> u32 {
        let under_way = self.under_way.as_ref().expect("it was undecided");
        let slot = under_way.slot;
        if is_moved {
            let RunningMove { id, target, .. } = self.under_way.take().expect("just seen");
            self.wanted.remove(&id);
            self.done += 1;
            let log = &mut table[slot].log;
            let (from, old) = (log.directory().to_string(), log.log_directory().clone());
            let on_disk = log.directory_on_disk();
            log.relocate(&target);
            let to = log.directory().to_string();
            table[slot].release(Claim::Move);
            table[slot].release(Claim::MoveEnd);
            out.log(Event::Moved { from, to });
            // Remove the partition's old files only if both directories are online. If the new
            // directory has failed meanwhile, the old files are the only readable copy.
            let is_spare = directories.is_online(&old) && directories.is_online(&target);
            if let Some((parent, name)) = on_disk.filter(|_| is_spare) {
                out.ask(JobOutput::RemoveDirectory { index: old.index, parent, name });
            }
            out.ask(JobOutput::MoveEnded(slot));
        } else {
            self.give_move_up(table, out);
        }
        self.next_turn = now.instant;
        slot
    }
}

fn not_moved(log: &Log, target: &LogDirectory, problem: String) -> Event {
    Event::NotMoved { directory: log.directory().to_string(), to: target.path.to_string(), problem }
}
