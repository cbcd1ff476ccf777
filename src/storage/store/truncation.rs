//! Truncation: a follower removes the records that its new leader does not have. There is no fast
//! path.
//!
//! Appends are refused, and the whole log is sealed. The partition's state at the truncation point
//! is reconstructed and written to the write-ahead log. Once that entry is durable, the files are
//! shortened and synced. A second state entry then records that the log continues in a new segment.
//! A restart between the two entries ignores the file contents after the truncation point, like all
//! unsynced bytes. Every restart ignores the partition's write-ahead log entries before the first
//! state entry.

use std::collections::{BTreeMap, VecDeque};

use super::{AppendError, Owner, Store, StoreEvent, StoreFault, record};
use crate::io::{DiskError, DiskOp, DiskQueue, DiskResult};
use crate::log::{Chunks, ReadError, Shortening};
use crate::partition::{CutSearch, CutShortcut, Partition, Producers};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{Lsn, Now, Offset};
use crate::wal::{EntryKind, EntryMeta, Urgency};

/// Maximum concurrent truncations. Each holds a read buffer and one segment's indexes in memory.
const RUNNING_MAX: usize = 32;
/// `EBADMSG`, which file systems report for damaged data.
const DAMAGED: DiskError = DiskError::Other(74);

#[derive(Debug)]
enum TruncationStage {
    /// Waiting for a compaction or a move to release the segments.
    Claiming,
    Sealing(Option<Box<CutShortcut>>),
    Searching(Box<CutSearch>),
    /// Dropping all records and restarting the log at this offset.
    Emptying(Offset),
    /// Shortening the files, once the write-ahead log is durable up to this LSN.
    Shortening(Lsn, Box<Shortening>),
}

#[derive(Debug)]
struct RunningTruncation {
    stage: TruncationStage,
    /// Set if the last request ran out of space or file descriptors. It is retried after the next
    /// free space check.
    is_refused: bool,
}

#[derive(Debug, Default)]
pub(super) struct Truncations {
    /// The offset to truncate to, by partition index.
    offsets: BTreeMap<u32, Offset>,
    /// The new start offset of each log that is reset instead of truncated.
    new_starts: BTreeMap<u32, Offset>,
    /// The producers with which such a log begins, if any.
    new_producers: BTreeMap<u32, Producers>,
    queued: VecDeque<u32>,
    running: BTreeMap<u32, RunningTruncation>,
}

impl Truncations {
    pub(super) fn has(&self, slot: u32) -> bool {
        !self.is_empty() && self.offsets.contains_key(&slot)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    pub(super) fn retry(&mut self) {
        self.running.values_mut().for_each(|running| running.is_refused = false);
    }

    /// Cancels the truncation of a deleted or offline partition. Its state is recoverable at every
    /// stage.
    pub(super) fn forget(&mut self, slot: u32) {
        self.offsets.remove(&slot);
        self.new_starts.remove(&slot);
        self.new_producers.remove(&slot);
        self.queued.retain(|queued| *queued != slot);
        self.running.remove(&slot);
    }
}

impl Store {
    /// Removes the batches with records at or after `offset`. [`StoreEvent::Truncated`] follows,
    /// unless the partition is deleted, goes offline, or the store stops.
    pub fn truncate(&mut self, slot: u32, offset: Offset, now: Now) {
        let partition = &mut self.partitions[slot as usize];
        let offset = offset.clamp(partition.log.start_offset(), partition.end().offset);
        partition.replica.truncate(offset);
        if !self.is_truncating(slot) {
            self.truncations.queued.push_back(slot);
        }
        let lowest = self.truncations.offsets.entry(slot).or_insert(offset);
        *lowest = offset.min(*lowest);
        self.refuse_unreplicated(slot..=slot, AppendError::NotHere);
        self.refuse_queued(slot, now);
    }

    /// Removes all records and restarts the log at `start`, which may be any offset. Completes like
    /// a truncation.
    pub fn begin_anew(&mut self, slot: u32, start: Offset, now: Now) {
        self.truncate(slot, start, now);
        self.truncations.offsets.insert(slot, start);
        self.truncations.new_starts.insert(slot, start);
        self.truncations.new_producers.remove(&slot);
    }

    /// Like [`Store::begin_anew`], for a log whose earlier records and their `producers` are in
    /// tiered storage.
    pub fn begin_after_uploaded(&mut self, slot: u32, end: Offset, producers: Producers, now: Now) {
        self.begin_anew(slot, end, now);
        self.truncations.new_producers.insert(slot, producers);
    }

    #[inline]
    pub fn is_truncating(&self, slot: u32) -> bool {
        self.truncations.has(slot)
    }

    pub(super) fn continue_truncations(&mut self, now: Now) {
        if self.stopping {
            return;
        }
        for (slot, running) in std::mem::take(&mut self.truncations.running) {
            self.continue_truncation(slot, running, now);
        }
        while self.truncations.running.len() < RUNNING_MAX
            && let Some(slot) = self.truncations.queued.pop_front()
        {
            let running = RunningTruncation { stage: TruncationStage::Claiming, is_refused: false };
            self.continue_truncation(slot, running, now);
        }
    }

    fn continue_truncation(&mut self, slot: u32, mut running: RunningTruncation, now: Now) {
        let offset = self.truncations.offsets[&slot];
        while !running.is_refused {
            let partition = &self.partitions[slot as usize];
            // Wait for disk requests and commits: they refer to bytes that truncation may remove.
            let is_durable = !self.bypass.has(slot) && !self.awaits_commit_of(slot);
            let is_quiet = is_durable && self.outstanding(slot) == 0;
            let new_start = self.truncations.new_starts.get(&slot).copied();
            running.stage = match &mut running.stage {
                TruncationStage::Claiming
                    if new_start.is_none() && offset >= partition.end().offset =>
                {
                    if !is_durable {
                        break;
                    }
                    self.truncations.offsets.remove(&slot);
                    return self.events.push(StoreEvent::Truncated(partition.id));
                }
                TruncationStage::Claiming => {
                    if !self.claim_segments(slot) {
                        break;
                    }
                    let shortcut = self.partitions[slot as usize].take_shortcut(offset, now);
                    TruncationStage::Sealing(shortcut.map(Box::new))
                }
                _ if !is_quiet => break,
                TruncationStage::Sealing(it) if partition.log.is_sealed_whole() => {
                    match new_start {
                        Some(start) => TruncationStage::Emptying(start),
                        None => {
                            let search = CutSearch::new(partition, offset, it.take().map(|it| *it));
                            TruncationStage::Searching(Box::new(search))
                        }
                    }
                }
                TruncationStage::Sealing(_) => {
                    self.seal_log(slot);
                    break;
                }
                TruncationStage::Searching(search) => {
                    let (op, counts) = (search.ask(partition), search.counts());
                    if self.ask_for_truncation(slot, op) || !self.has_truncation_room(slot, counts)
                    {
                        break;
                    }
                    let TruncationStage::Searching(search) = running.stage else { unreachable!() };
                    self.cut(slot, |partition, chunks| partition.truncate(*search, chunks, now))
                }
                TruncationStage::Emptying(start) => match self.empty(slot, *start) {
                    Some(next) => next,
                    None => break,
                },
                TruncationStage::Shortening(lsn, shortening) => {
                    let is_logged = self.lane_of(slot).wal.durable_lsn() >= *lsn
                        || planted(Bug::ShortenBeforeCommit);
                    if !is_logged
                        || self.ask_for_truncation(slot, shortening.ask())
                        || !self.has_truncation_room(slot, (0, 0))
                    {
                        break;
                    }
                    self.shortened(slot);
                    // `Claiming` ends the truncation, or repeats it for a lower offset.
                    TruncationStage::Claiming
                }
            };
        }
        self.truncations.running.insert(slot, running);
    }

    /// Restarts the log in memory. Returns `None` if the write-ahead log has no room for that.
    fn empty(&mut self, slot: u32, start: Offset) -> Option<TruncationStage> {
        let count = self.truncations.new_producers.get(&slot).map_or(0, Producers::len);
        self.has_truncation_room(slot, (count, 0)).then_some(())?;
        self.truncations.new_starts.remove(&slot);
        let producers = self.truncations.new_producers.remove(&slot).unwrap_or_default();
        Some(self.cut(slot, |partition, chunks| partition.begin_anew(start, producers, chunks)))
    }

    fn shortened(&mut self, slot: u32) {
        let log = &mut self.partitions[slot as usize].log;
        log.shortened();
        log.claim(false);
        self.log_state(slot, EntryKind::State);
    }

    fn claim_segments(&mut self, slot: u32) -> bool {
        self.interrupt_move(slot);
        self.interrupt_compaction(slot);
        let log = &mut self.partitions[slot as usize].log;
        let is_free = !log.is_claimed();
        log.claim(true);
        is_free
    }

    /// Queues `op`, if any. Returns whether there was one.
    fn ask_for_truncation(&mut self, slot: u32, op: Option<DiskOp>) -> bool {
        let mut queue = DiskQueue::new(Owner::Truncation(slot).encode(), &mut self.requests);
        op.map(|op| queue.push(0, op)).is_some()
    }

    /// Whether the write-ahead log has room for the partition's state, if it had `producers` more
    /// producers and `aborted` more aborted transactions.
    fn has_truncation_room(&mut self, slot: u32, (producers, aborted): (usize, usize)) -> bool {
        let bytes = record::bytes_max(&self.partitions[slot as usize], producers, aborted);
        self.has_state_room(slot, bytes, false)
    }

    fn cut(
        &mut self,
        slot: u32,
        in_memory: impl FnOnce(&mut Partition, &mut Chunks) -> Shortening,
    ) -> TruncationStage {
        let partition = &mut self.partitions[slot as usize];
        let shortening = in_memory(partition, &mut self.chunks);
        partition.truncated();
        self.figures.truncations += 1;
        self.bypass.recorded(slot);
        TruncationStage::Shortening(self.log_state(slot, EntryKind::Truncate), Box::new(shortening))
    }

    /// Logs the state of a partition whose bytes are all synced.
    pub(super) fn log_state(&mut self, slot: u32, kind: EntryKind) -> Lsn {
        let partition = &mut self.partitions[slot as usize];
        let (log, sequence) = (partition.log.checkpoint(), partition.sequence.next());
        let state = record::encode(self.checkpointer.builder(), partition, &log, sequence);
        let (segment_base_offset, position) = (log.synced.segment_base_offset, log.synced.position);
        let meta =
            EntryMeta { kind, partition: partition.id, sequence, segment_base_offset, position };
        let logged = self.lanes[partition.lane].wal.append(&meta, &state, &[], Urgency::MakesRoom);
        partition.state_logged(logged.generation, None);
        self.checkpointer.changed(slot);
        logged.lsn
    }

    pub(super) fn truncation_completed(
        &mut self,
        slot: u32,
        result: DiskResult,
        now: Now,
    ) -> Result<(), StoreFault> {
        self.outstanding[slot as usize] -= 1;
        let Some(running) = self.truncations.running.get_mut(&slot) else {
            self.continue_leaving();
            return Ok(());
        };
        let partition = &self.partitions[slot as usize];
        let (result, may_repeat) = match &mut running.stage {
            TruncationStage::Searching(search) => (search.completed(partition, result, now), true),
            TruncationStage::Shortening(_, files) => (
                result.map(|done| files.succeeded(done)).map_err(ReadError::Disk),
                files.may_repeat(),
            ),
            stage => unreachable!("{stage:?} asks the disk for nothing"),
        };
        let error = match result {
            Ok(()) => return Ok(()),
            Err(ReadError::Disk(DiskError::Full | DiskError::TooManyOpenFiles)) if may_repeat => {
                running.is_refused = true;
                return Ok(());
            }
            Err(ReadError::Disk(error)) => error,
            Err(error) => {
                let (directory, problem) =
                    (partition.log.directory().to_string(), error.to_string());
                self.events.push(StoreEvent::Log(Event::LogDamaged { directory, problem }));
                DAMAGED
            }
        };
        self.directory_failed(partition.log.log_directory().index, error)
    }
}
