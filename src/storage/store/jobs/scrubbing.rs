//! Scrubbing in a cluster: checks stored batches and repairs them from other replicas, one log at a
//! time and at a limited rate. Offsets at which a consumer is stuck come first, then unrepaired
//! damage, then the regular pass over all partitions.

use core::time::Duration;
use std::collections::VecDeque;

use super::rate::rate_beside;
use crate::io::{DiskOp, DiskResult};
use crate::log::{Load, LogScrub, ReadError, ScrubTarget, ScrubWant};
use crate::partition::Partition;
use crate::store::directories::DirectoryFault;
use crate::store::output::{JobOutput, Outputs};
use crate::store::table::PartitionTable;
use crate::store::{Owner, StoreConfig, StoreEvent};
use crate::trace::Event;
use crate::types::{Instant, Offset, TopicPartition};

/// Delay of the first pass: a node that has just started needs its disk for catching up.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(600);
/// Bytes checked from a suspected offset on: about twice the size of a fetch.
const SUSPECT_BYTES: u64 = 2 << 20;
const SUSPECTS_MAX: usize = 16;
/// After this many consecutive reads of one offset, the consumer is probably rejecting the batch.
const STUCK_READS: u8 = 3;
const RETRY_MIN: Duration = Duration::from_millis(100);
/// The pause between repair attempts doubles up to this attempt, at which a warning is logged for
/// the operator.
const PATIENT_ATTEMPTS: u32 = 9;

#[derive(Debug)]
struct ScrubTask {
    id: TopicPartition,
    /// All batches from here to the scrub's offset are intact.
    from: Offset,
    /// Bytes left to check at a suspected offset. `None` for the regular pass, which runs to the
    /// log end.
    bytes_left: Option<u64>,
    scrub: LogScrub,
}

impl ScrubTask {
    /// Whether the scrub can be interrupted: it is between two reads and has advanced past `from`.
    /// Without an index, a scrub has to read from the start of the segment to reach `from`. If it
    /// were interrupted before that, it would start over each time and might never advance.
    fn may_stop(&self) -> bool {
        self.scrub.is_between_windows() && self.scrub.offset() > self.from
    }
}

#[derive(Debug)]
struct KnownDamage {
    id: TopicPartition,
    offset: Offset,
    attempts: u32,
    retry_at: Instant,
}

/// The default of `socket.request.max.bytes`. An earlier run may have accepted such a batch.
const REQUEST_BYTES_DEFAULT: u64 = 100 << 20;

fn target(partition: &mut Partition, batch_bytes_max: u64) -> ScrubTarget<'_> {
    let end = partition.high_watermark().offset;
    let is_compacted = partition.settings.cleanup.compact;
    ScrubTarget {
        compacted_end: if is_compacted { end } else { partition.first_dirty_offset },
        log: &mut partition.log,
        epochs: &partition.epochs,
        end,
        batch_bytes_max: batch_bytes_max.max(REQUEST_BYTES_DEFAULT),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Scrubber {
    /// Zero while scrubbing is off.
    bytes_per_second: u64,
    /// The other shards with which this one shares the rate.
    other_shards: u32,
    interval: Duration,
    pass_at: Instant,
    /// The partitions that the pass has yet to finish, each with the offset that it has reached.
    pass: VecDeque<(TopicPartition, Offset)>,
    suspects: VecDeque<(TopicPartition, Offset)>,
    damage: Vec<KnownDamage>,
    task: Option<ScrubTask>,
    /// Set while a disk request or a fetch of another replica's batches is in flight.
    is_asking: bool,
    paused_until: Instant,
}

impl Scrubber {
    pub(crate) fn has_work(&self) -> bool {
        self.task.is_some() || !self.pass.is_empty() || !self.suspects.is_empty()
    }

    pub(crate) fn share_with(&mut self, other_shards: u32) {
        self.other_shards = other_shards;
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.bytes_per_second == 0 || self.is_asking {
            return None;
        }
        let next = || self.damage.iter().map(|it| it.retry_at).fold(self.pass_at, Instant::min);
        Some(if self.has_work() { self.paused_until } else { next().max(self.paused_until) })
    }

    /// Schedules a check of a log from `start` to its end, before the rest of the pass.
    pub(crate) fn check_next(&mut self, id: TopicPartition, start: Offset) {
        self.pass.retain(|(other, _)| *other != id);
        self.pass.push_front((id, start));
    }

    /// Schedules a check of a log from `start` to its end, after the rest of the pass.
    pub(crate) fn check_last(&mut self, id: TopicPartition, start: Offset) {
        self.pass.push_back((id, start));
    }

    /// Whether a partition has damage that is known or suspected.
    pub(crate) fn is_repairing(&self, id: TopicPartition) -> bool {
        self.damage.iter().any(|it| it.id == id)
            || self.suspects.iter().any(|it| it.0 == id)
            || self.task.as_ref().is_some_and(|it| it.id == id && it.bytes_left.is_some())
    }

    /// Whether the scrub of a partition is at a step at which it cannot be interrupted.
    pub(crate) fn is_reading(&self, id: TopicPartition) -> bool {
        self.task.as_ref().is_some_and(|it| it.id == id && (self.is_asking || !it.may_stop()))
    }

    /// Takes a partition out of the pass. Returns the offset that the pass had reached.
    pub(crate) fn take_unscrubbed(&mut self, id: TopicPartition) -> Option<Offset> {
        let running = self.task.take_if(|it| it.id == id).map(|it| it.scrub.offset());
        let waiting = self.pass.iter().filter(|it| it.0 == id).map(|it| it.1).min();
        self.pass.retain(|it| it.0 != id);
        running.into_iter().chain(waiting).min()
    }

    pub(crate) fn suspect(&mut self, id: TopicPartition, offset: Offset) {
        // While scrubbing is off, a suspicion would never end, and would tie the partition to its core.
        let is_on = self.bytes_per_second > 0;
        if is_on && self.suspects.len() < SUSPECTS_MAX && !self.suspects.contains(&(id, offset)) {
            self.suspects.push_back((id, offset));
        }
    }

    /// Chooses the task to run next. A check of suspected damage interrupts the regular pass.
    fn choose(&mut self, now: Instant) -> Option<ScrubTask> {
        if self.suspects.is_empty()
            && let Some(due) = self.damage.iter_mut().find(|it| it.retry_at <= now)
        {
            due.retry_at = now.after(RETRY_MIN * (1 << due.attempts.min(PATIENT_ATTEMPTS)));
            self.suspects.push_back((due.id, due.offset));
        }
        if let Some(task) = self.task.take() {
            let yields = task.bytes_left.is_none() && task.may_stop();
            if !yields || self.suspects.is_empty() {
                return Some(task);
            }
            self.pass.push_front((task.id, task.scrub.offset()));
        }
        let bytes_left = (!self.suspects.is_empty()).then_some(SUSPECT_BYTES);
        let (id, from) = self.suspects.pop_front().or_else(|| self.pass.pop_front())?;
        Some(ScrubTask { id, from, bytes_left, scrub: LogScrub::new(from) })
    }

    fn forget_damage(&mut self, task: &ScrubTask, end: Offset) {
        self.damage.retain(|it| it.id != task.id || !(task.from..end).contains(&it.offset));
    }

    pub(crate) fn begin(&mut self, now: Instant, bytes_per_second: u64, interval: Duration) {
        let pass_at = now.after(interval.min(FIRST_PASS_DELAY));
        *self = Self { bytes_per_second, interval, pass_at, ..Self::default() };
    }

    /// Counts repeated disk reads of one offset, and schedules a scrub there if a consumer seems
    /// stuck. The broker does not verify checksums when it serves fetches from files. A consumer
    /// that fetches the same offset again and again is the only hint of a corrupt batch.
    pub(crate) fn note_cold_read(&mut self, slot: u32, offset: Offset, table: &mut PartitionTable) {
        let partition = &mut table[slot];
        let (last, count) = partition.cold_reads;
        partition.cold_reads = (offset, if last == offset { count % STUCK_READS + 1 } else { 1 });
        if partition.cold_reads.1 == STUCK_READS {
            self.suspect(partition.id, offset);
        }
    }

    pub(crate) fn damaged_places(&self) -> usize {
        self.damage.len()
    }

    pub(crate) fn tick(
        &mut self,
        now: Instant,
        config: &StoreConfig,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        while self.deadline().is_some_and(|due| due <= now) {
            match self.choose(now) {
                Some(task) => self.continue_scrub(task, now, config, table, out),
                None => self.begin_pass(now, config, table),
            }
        }
    }

    fn begin_pass(&mut self, now: Instant, config: &StoreConfig, table: &PartitionTable) {
        let Self { pass, pass_at, interval, .. } = self;
        *pass_at = now.after(*interval);
        pass.extend(table.iter().map(|(_, it)| (it.id, it.log.start_offset())));
        // Scrub progress is lost at a restart. Begin at a partition chosen by this run's random id,
        // so that frequent restarts do not always scrub the same partitions.
        pass.rotate_left(config.wal_id as usize % pass.len().max(1));
    }

    fn continue_scrub(
        &mut self,
        mut task: ScrubTask,
        now: Instant,
        config: &StoreConfig,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let (id, is_pass) = (task.id, task.bytes_left.is_none());
        let Some(slot) = table.slot(id) else {
            return self.damage.retain(|it| it.id != id);
        };
        let partition = &mut table[slot];
        if partition.log.is_claimed() && !task.scrub.is_syncing() {
            self.paused_until = now.after(RETRY_MIN);
            return match is_pass {
                true => self.pass.push_back((id, task.scrub.offset())),
                false => self.suspect(id, task.from),
            };
        }
        let want = task.scrub.ask(&target(partition, config.batch_bytes_max));
        self.forget_damage(&task, task.scrub.offset());
        match want {
            ScrubWant::Disk(_) if task.bytes_left == Some(0) && task.may_stop() => {
                return;
            }
            ScrubWant::Disk(op) => {
                if let DiskOp::Read { len, .. } = op {
                    // Cap the bytes that count for the rate limit. A corrupt length field can cause
                    // a huge read, and the pause after that read would delay the repair.
                    let bytes = SUSPECT_BYTES.min(len as u64);
                    let rate = rate_beside(self.other_shards, self.bytes_per_second);
                    self.paused_until = now.after(Duration::from_micros(bytes * 1_000_000 / rate));
                    task.bytes_left = task.bytes_left.map(|left| left.saturating_sub(bytes));
                    out.figures_mut().scrubbed_bytes += len as u64;
                }
                out.queue(Owner::Scrub(slot)).push(0, op);
            }
            ScrubWant::Copy => self.ask_for_copy(slot, &task.scrub, now, table, out),
            ScrubWant::GiveUp(next) => {
                return self.pass.extend(next.filter(|_| is_pass).map(|offset| (id, offset)));
            }
            ScrubWant::Done => return self.forget_damage(&task, Offset::new(i64::MAX)),
        }
        (self.task, self.is_asking) = (Some(task), true);
    }

    fn ask_for_copy(
        &mut self,
        slot: u32,
        scrub: &LogScrub,
        now: Instant,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        let (partition, known) = (&table[slot], &mut self.damage);
        let (id, offset) = (partition.id, scrub.offset());
        let index = known.iter().position(|it| (it.id, it.offset) == (id, offset));
        let attempt = index.map_or(0, |index| known.remove(index).attempts);
        let retry_at = now.after(RETRY_MIN * (1 << attempt.min(PATIENT_ATTEMPTS)));
        known.push(KnownDamage { id, offset, attempts: attempt.saturating_add(1), retry_at });
        let offsets =
            [partition.log.start_offset(), partition.log_start()].map(|it| it.max(offset));
        out.events().push(StoreEvent::WantsCopy { id, offsets, attempt });
        let remedy = match attempt {
            0 => "asking the other replicas for a copy",
            PATIENT_ATTEMPTS => {
                "no in-sync replica has the same batches. If another one is intact, move this \
                 replica off the broker and back with `millstream topics reassign`"
            }
            _ => return,
        };
        let problem = format!("{}: {remedy}", ReadError::Corrupt(scrub.place()));
        let directory = partition.log.directory().to_string();
        out.log(Event::LogDamaged { directory, problem });
    }

    pub(crate) fn copy_arrived(&mut self, batches: &[u8]) {
        self.is_asking = false;
        self.task.iter_mut().for_each(|task| task.scrub.copied(batches));
    }

    pub(crate) fn completed(
        &mut self,
        slot: u32,
        result: DiskResult,
        config: &StoreConfig,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Result<(), DirectoryFault> {
        self.is_asking = false;
        let task = self.task.take().filter(|task| table.slot(task.id) == Some(slot));
        let Some(mut task) = task else {
            out.ask(JobOutput::LetGo);
            return Ok(());
        };
        let partition = &mut table[slot];
        let is_repaired =
            task.scrub.completed(&mut target(partition, config.batch_bytes_max), result);
        let (log, offset) = (&partition.log, task.scrub.offset());
        let (directory, segment) = (log.log_directory().index, log.segment_of(offset));
        if is_repaired == Ok(true) {
            let text = format!("{}: repaired the batches at offset {offset}", log.directory());
            out.log(Event::ClusterProblem(text));
            out.figures_mut().repairs += 1;
            out.ask(JobOutput::Repaired(task.id));
            // Damage tends to be clustered, so extend the check.
            task.bytes_left = task.bytes_left.map(|_| SUSPECT_BYTES);
            task.from = task.from.min(offset);
        }
        segment.into_iter().for_each(|base| out.ask(JobOutput::Loaded(slot, Load::Offsets(base))));
        self.task = Some(task);
        is_repaired.map(drop).map_err(|error| DirectoryFault(directory, error))
    }
}
