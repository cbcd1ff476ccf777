//! Makes the changes of one shard's partitions on one disk durable.

mod admission;
mod allowance;
mod appending;
mod budget;
mod cadence;
mod checkpoint;
mod commit;
mod credit;
mod full;
mod handover;
mod pace;
mod recycling;
mod round;
mod rounds;
mod scheduler;
mod stall;
mod writing;

use self::admission::Admission;
use self::budget::{Budget, DURABLE_OPERATIONS};
use self::checkpoint::Checkpoints;
use self::commit::CommitLog;
use self::rounds::Rounds;
use super::directories::Directories;
use super::output::Outputs;
use super::table::{PartitionTable, StoredPartition};
use super::{AppendError, DiskPace, DiskShortage, DiskWork, Owner, StoreConfig};
use crate::io::{DiskError, DiskQueue, DiskRequest, DiskResult};
use crate::types::{Instant, Lsn, Now};
use crate::wal::Wal;

pub(super) use self::admission::{Lack, Queued};
pub(super) use self::appending::is_bulk;
pub(super) use self::checkpoint::StopPhase;
pub(super) use self::commit::Commit;
pub(super) use self::full::ReserveKind;
pub(super) use self::handover::{Handovers, PreviousLog};
pub use self::round::SHARED_SYNCS_MIN;
pub(super) use self::rounds::PendingBatch;
pub(super) use self::scheduler::{WorkClass, loads_device};
pub(super) use self::stall::StallChecks;
use self::stall::{StallWatch, stall_event};

/// The index of one of a shard's lanes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LaneIndex(u32);

impl LaneIndex {
    /// The lane in the first log directory.
    pub(super) const FIRST: Self = Self(0);

    pub(super) fn new(index: usize) -> Self {
        Self(index as u32)
    }

    pub(super) fn of(owner: Owner) -> Self {
        match owner {
            Owner::Lane(index) | Owner::LaneCheckpoint(index) => Self(index),
            _ => Self::FIRST,
        }
    }

    #[inline]
    pub(super) fn get(self) -> usize {
        self.0 as usize
    }

    fn checkpoint_queue(self, out: &mut Outputs) -> DiskQueue<'_> {
        out.queue(if self == Self::FIRST {
            Owner::Checkpoint
        } else {
            Owner::LaneCheckpoint(self.0)
        })
    }

    pub(super) fn queue(self, out: &mut Outputs) -> DiskQueue<'_> {
        out.queue(if self == Self::FIRST { Owner::Wal } else { Owner::Lane(self.0) })
    }
}

/// The write path of one shard on one disk. It performs no I/O, and knows no other lane.
///
/// A batch passes through these calls:
///
/// 1. [`Lane::defers`] chooses between the write-ahead log and a round, and [`Lane::admit`] finds
///    room for it. A batch without room waits in the lane's [`Admission`].
/// 2. [`Lane::append`] stages its entry in the log, or leaves it in the partition's tail for a round.
/// 3. At the end of the turn, [`Lane::continue_rounds`] syncs the segments of a round, and then stages
///    its entries. [`Lane::begin_commit`] writes all staged entries at once.
/// 4. [`Lane::completed`] takes the disk's result, and [`Lane::next_durable`] then returns the appends
///    that may be acknowledged.
///
/// Beside that, a checkpoint syncs the segments and frees files of the log (`checkpoint.rs`), and the
/// [`Budget`] paces all work that no client waits for. [`Lane::deadline`] says when a turn is due
/// although no disk result comes.
///
/// | state | from when | appends |
/// |---|---|---|
/// | open | its log is created | are taken, or wait for room |
/// | full | the device refused a commit, until it has space | are refused, but for those of `full.rs` |
/// | stalled | its disk completes nothing, until it does | are taken while there is room, then refused |
/// | closed | its directory failed, or had no space for a log; for good | have failed, or go to the first lane |
#[derive(Debug)]
pub(super) struct Lane {
    index: LaneIndex,
    log: CommitLog,
    admission: Admission,
    rounds: Rounds,
    checkpoints: Checkpoints,
    budget: Budget,
    watch: StallWatch,
}

impl Lane {
    pub(super) fn new(index: LaneIndex, wal: Wal, directory: usize, config: &StoreConfig) -> Self {
        Self {
            index,
            log: CommitLog::new(wal, directory),
            admission: Admission::default(),
            rounds: Rounds::default(),
            checkpoints: Checkpoints::default(),
            budget: Budget::new(config),
            watch: StallWatch::default(),
        }
    }

    #[inline]
    pub(super) fn index(&self) -> LaneIndex {
        self.index
    }

    #[inline]
    pub(super) fn log(&self) -> &CommitLog {
        &self.log
    }

    #[inline]
    pub(super) fn wal(&self) -> &Wal {
        self.log.wal()
    }

    /// For the files and the limits of the log. Entries are added through the lane.
    pub(super) fn wal_mut(&mut self) -> &mut Wal {
        self.log.wal_mut()
    }

    #[inline]
    pub(super) fn admission(&self) -> &Admission {
        &self.admission
    }

    pub(super) fn admission_mut(&mut self) -> &mut Admission {
        &mut self.admission
    }

    #[inline]
    pub(super) fn rounds(&self) -> &Rounds {
        &self.rounds
    }

    #[inline]
    pub(super) fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    #[inline]
    pub(super) fn checkpoints_mut(&mut self) -> &mut Checkpoints {
        &mut self.checkpoints
    }

    #[inline]
    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    #[inline]
    pub(super) fn budget_mut(&mut self) -> &mut Budget {
        &mut self.budget
    }

    /// Whether the lane's disk has stopped responding. Only a shard with several lanes checks that.
    pub(super) fn is_stalled(&self) -> bool {
        self.watch.is_stalled()
    }

    /// When a round or a delayed commit is due, or a background request gets credit.
    #[inline]
    pub(super) fn deadline(&self, may_commit: bool) -> Option<Instant> {
        let commit = self
            .log
            .deadline(self.budget.commit_due(self.log.commit_begun()))
            .filter(|_| may_commit);
        let credit = self.budget.scheduler().deadline(self.log.awaits_commit());
        earlier(earlier(commit, credit), self.rounds.deadline())
    }

    /// Commits the staged entries if that is due. Returns whether a commit has begun.
    #[inline]
    pub(super) fn begin_commit(&mut self, now: Now, is_stopping: bool, out: &mut Outputs) -> bool {
        let is_urgent = is_stopping || self.admission.lack().is_some();
        // A round has left the credit for its commits.
        let is_paid = self.budget.commit_due(self.log.commit_begun()) <= now.instant
            || self.rounds.queues.iter().any(|it| !self.log.has_settled(it.last_lsn));
        let has_begun =
            self.log.begin_commit(now.instant, is_paid, is_urgent, &mut self.index.queue(out));
        if has_begun {
            self.budget.spend(DURABLE_OPERATIONS, now.instant);
        }
        has_begun
    }

    /// Decides whether background requests are held back until the next turn.
    #[inline]
    pub(super) fn end_turn(&mut self, now: Instant, is_stopping: bool) {
        let is_late = is_stopping || self.admission.lacks_checkpoint() || self.log.is_closed();
        self.budget.scheduler_mut().tick(now, self.log.awaits_commit(), is_late);
    }

    /// Moves the held requests that may start now to `ready`. Clients wait for the partitions that
    /// a round syncs, and for the owners that `is_awaited` accepts, so their requests are not paced.
    /// `None` means that no client waits for any.
    pub(super) fn release_requests(
        &mut self,
        is_awaited: Option<impl Fn(Owner) -> bool>,
        ready: &mut Vec<DiskRequest>,
    ) {
        if let Some(is_awaited) = is_awaited {
            let is_urgent = |owner| {
                let owner = Owner::decode(owner);
                self.rounds.waits_for(owner) || is_awaited(owner)
            };
            self.budget.scheduler_mut().promote(is_urgent, ready);
        }
        self.budget.release(ready);
    }

    /// Handles a disk result of the open log. Returns whether a commit has become durable.
    pub(super) fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        now: Instant,
        out: &mut Outputs,
    ) -> Result<bool, DiskError> {
        let durable = self.log.completed(token, result, &mut self.index.queue(out))?;
        if let Some(bytes) = durable {
            out.figures_mut().committed(self.log.commit_begun(), now);
            self.budget.committed(bytes, self.log.commit_begun(), now);
        }
        Ok(durable.is_some())
    }

    /// Takes the next work whose entry is durable.
    #[inline]
    pub(super) fn next_durable(&mut self) -> Option<Commit> {
        self.log.next_durable()
    }

    /// Passes the disk's device number and the lane's work to `budget`, and follows the answer.
    pub(super) fn pace_disk(
        &mut self,
        now: Instant,
        config: &StoreConfig,
        directories: &Directories,
        budget: &mut dyn FnMut(u64, &DiskWork) -> DiskPace,
    ) {
        for queue in &mut self.rounds.queues {
            queue.is_on_other_disk =
                !directories.share_device(queue.directory, self.log.directory());
        }
        if self.log.awaits_commit() {
            self.budget.waited(self.log.commit_begun(), now);
        }
        let device = directories.device(self.log.directory()).unwrap_or_default();
        let pace = budget(device, &self.budget.take_work(now));
        // The records of a burst may wait for their segments: what the disk writes in a second, if
        // that takes at most half of the log and of the memory.
        let room =
            config.wal.bytes_max.min(config.tail_bytes_max as u64) / self.checkpoints.lanes();
        let room = pace.assumed.map_or(0, |it| it.bytes_per_second.min(room / 2));
        self.budget.follow(now, pace, self.wal().live_bytes() < room);
        // Zeros would get so little of the disk that the log would be full before its next file had them.
        self.log.wal_mut().skip_zeros(pace.shortage == DiskShortage::Bytes);
    }

    /// Notes a completed write or sync on the lane's disk.
    pub(super) fn disk_responded(&mut self) {
        self.watch.progressed();
    }

    /// Looks whether the disk hangs. `may_write` means that the lane's rounds and checkpoints wait
    /// neither for disk space nor for another lane.
    pub(super) fn check_stall(
        &mut self,
        may_write: bool,
        directories: &Directories,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        let has_writes = self.checkpoints.awaits_disk() || !self.rounds.is_empty();
        // Only segments that have their space show that a full disk hangs, since it gets no commits.
        let awaits_segments = (self.rounds.syncing_slots().chain(self.checkpoints.syncing_slots()))
            .any(|slot| table.log_awaits_disk(*slot) && !table[*slot].log.is_starved());
        let is_pending = self.log.awaits_commit()
            || (may_write && !self.log.lacks_space() && has_writes)
            || awaits_segments;
        if let Some(is_stalled) = self.watch.check(is_pending) {
            out.log(stall_event(&directories.place(self.log.directory()).path, is_stalled));
            self.admission.release();
        }
    }

    /// Takes no more entries, and fails the appends that waited for a commit.
    pub(super) fn close(&mut self, out: &mut Outputs) {
        self.watch = StallWatch::default();
        self.checkpoints.end();
        self.log.close(out);
    }

    /// Takes a partition from another lane, of this shard or of another.
    pub(super) fn take_over(&mut self, partition: &StoredPartition) {
        self.log.reserve_for(partition);
    }

    /// Gives up a partition whose entries are durable. Returns its last checkpoint record.
    pub(super) fn hand_over(&mut self, slot: u32) -> Option<Vec<u8>> {
        assert!(!self.rounds.has(slot), "no batch of a partition that leaves waits for a round");
        self.rounds.recorded(slot);
        self.checkpoints.set_aside(slot);
        self.checkpoints.removed(slot)
    }

    /// Ends the work on a deleted or offline partition. Checkpoints keep its last record.
    pub(super) fn retire(
        &mut self,
        slot: u32,
        error: AppendError,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if self.rounds.fail(slot, error, out) {
            // The state in memory includes the failed appends, but the last logged state does not.
            // Advance the sequence number, so that two different states never share one.
            let partition = &mut table[slot];
            partition.sequence = partition.sequence.next();
            self.admission.release();
        }
        self.checkpoints.set_aside(slot);
        if error == AppendError::Offline && !self.checkpoints.is_drained() {
            // Until the archive is durable, only a previous run's log may have the record.
            table[slot].arrived();
        }
    }

    /// Whether a deleted partition, whose entries end at `lsn`, no longer waits for this lane.
    pub(super) fn let_go(&mut self, slot: u32, lsn: Lsn, out: &mut Outputs) -> bool {
        if self.log.is_stuck() {
            // Only this removal may free the space for which the commit waits.
            self.log.drop_commits_of(slot, out);
        }
        self.log.has_settled(lsn) || self.log.is_stuck()
    }
}

/// The earlier of two deadlines.
#[inline]
pub(super) fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}
