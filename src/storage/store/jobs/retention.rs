//! Retention: visits the partitions at an interval, finds their expired segments, and loads the
//! timestamps that it needs for that.

use core::time::Duration;
use std::collections::VecDeque;

use crate::config::{CleanupSettings, TierMode};
use crate::io::{DiskDone, DiskOp, DiskResult};
use crate::log::{
    Expired, FileKind, Lack, Load, ReadError, RetentionLimits, SeenTimes, SegmentScan, file_name,
};
use crate::partition::Partition;
use crate::planted::{Bug, planted};
use crate::record::Batches;
use crate::store::output::{JobOutput, Outputs};
use crate::store::table::{Claim, PartitionTable, StoredPartition};
use crate::store::{Owner, StoreConfig};
use crate::trace::Event;
use crate::types::{Instant, Now, Offset, TopicPartition};

/// Maximum partitions checked for retention in one event loop turn.
pub(crate) const LOOKS_PER_TURN: usize = 1000;
/// Maximum delay of the first check after startup, as in Kafka. Retention thus works even if the
/// broker restarts more often than `log.retention.check.interval.ms`.
const FIRST_LOOK: Duration = Duration::from_secs(30);

/// The information being loaded about a segment.
#[derive(Debug)]
enum Question {
    Times(Load),
    Batches { base: Offset, scan: SegmentScan, seen: SeenTimes },
    First { base: Offset, scan: SegmentScan },
    Modified(Offset),
}

#[derive(Debug)]
struct Asking {
    id: TopicPartition,
    /// The log's layout version when the request was made.
    layout: u64,
    question: Question,
}

#[derive(Debug, Default)]
pub(crate) struct Retention {
    next_check: Instant,
    /// Partitions that the current check has not visited yet.
    waiting: VecDeque<TopicPartition>,
    /// The disk request for which the check waits, with its partition's slot.
    asking: Option<(u32, Asking)>,
    /// Requests that were still in flight when the next check was due, with their partitions' slots.
    /// Checks go on, but read nothing else from these log directories, whose disks may hang.
    overdue: Vec<(u32, Asking)>,
}

fn limits_of(partition: &Partition) -> Option<RetentionLimits> {
    let CleanupSettings { delete, retention, retention_bytes, .. } = partition.settings.cleanup;
    delete.then_some(RetentionLimits { age_max: retention, bytes_max: retention_bytes })
}

/// The records that are due for deletion, and the next information to load about a segment.
pub(crate) fn find_expired(partition: &Partition, now: Now) -> (Option<Expired>, Option<Lack>) {
    let lack = partition.compaction_lack(now.trusted);
    let Some(limits) = limits_of(partition) else { return (None, lack) };
    let mut visible = partition.high_watermark().offset;
    if partition.settings.tiering.is_on() && !planted(Bug::DeleteBeforeUpload) {
        visible = visible.min(partition.tier.extent.uploaded_end);
    }
    let expired = partition.log.expired(&limits, now.trusted, visible);
    // A full disk may refuse to seal a segment, so the earlier ones must not wait for that.
    let is_due = matches!(expired.lack, None | Some(Lack::Seal))
        && expired.start_offset > partition.log.start_offset();
    let lack = expired.lack.or(lack);
    (is_due.then_some(expired), lack)
}

/// The next information about a segment that tiered storage needs.
pub(crate) fn tiering_lack(partition: &Partition, now: Now) -> Option<Lack> {
    let Partition { log, settings, tier, .. } = partition;
    // Without uploads, the leader of tiered storage expires the later segments too.
    let limits = limits_of(partition).filter(|_| settings.tiering == TierMode::ReadOnly);
    let visible = partition.high_watermark().offset;
    limits.and_then(|limits| log.expired(&limits, now.trusted, visible).lack).or_else(|| {
        // A delayed upload needs the age of its segment.
        let from = tier.extent.uploaded_end.max(log.start_offset());
        log.has_reached(settings.copy_lag?, from, now.timestamp).err()
    })
}

/// Whether the active segment must be sealed, because no append would end it in time.
pub(crate) fn must_seal(partition: &StoredPartition, lack: Option<Lack>, now: Now) -> bool {
    let log = &partition.log;
    // If the leader or DeleteRecords has moved the log start, retention finds nothing due, and the
    // segment would stay for ever (KAFKA-17020 for tiered topics).
    let is_spent = log.start_offset() == log.end_offset() && log.end().position.get() > 0;
    let has_aged = log.has_aged_untimed(partition.settings.log.segment_age_max, now.timestamp);
    (is_spent || has_aged || lack == Some(Lack::Seal)) && !partition.has_claim(Claim::Truncation)
}

impl Retention {
    /// Schedules the first check.
    pub(crate) fn begin(&mut self, now: Instant, interval: Duration) {
        self.next_check = now.after(interval.min(FIRST_LOOK));
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match (&self.asking, self.waiting.is_empty()) {
            (Some(_), _) => None,
            (None, true) => Some(self.next_check),
            (None, false) => Some(Instant::new(0)),
        }
    }

    /// Begins a check of all partitions if one is due.
    pub(crate) fn tick(
        &mut self,
        now: Now,
        config: &StoreConfig,
        table: &PartitionTable,
        out: &mut Outputs,
    ) {
        if now.instant < self.next_check {
            return;
        }
        self.overdue.extend(self.asking.take_if(|_| table.has_several_lanes()));
        if self.waiting.is_empty() {
            self.next_check = now.instant.after(config.retention_interval);
            out.figures_mut().last_retention = Some(now.timestamp);
            self.waiting = table.iter().map(|(_, partition)| partition.id).collect();
        }
    }

    /// The next partition to visit, unless the check waits for the disk.
    pub(crate) fn next_partition(&mut self) -> Option<TopicPartition> {
        self.waiting.pop_front_if(|_| self.asking.is_none())
    }

    /// Loads the information that is missing to evaluate a partition's segments.
    pub(crate) fn find_out(
        &mut self,
        slot: u32,
        lack: Lack,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        let directory = |slot: u32| table[slot].log.log_directory().index;
        if self.asking.iter().chain(&self.overdue).any(|it| directory(it.0) == directory(slot)) {
            return;
        }
        let partition = &mut table[slot];
        let (question, op) = match lack {
            Lack::Times(base) => {
                let load = Load::Times(base);
                let Some(op) = partition.log.load(load) else { return };
                (Question::Times(load), op)
            }
            Lack::Batches(base) => {
                let Some(scan) = partition.log.scan(base) else { return };
                let seen = SeenTimes::default();
                let Some(op) = scan.ask() else { return partition.log.verified(base, seen) };
                (Question::Batches { base, scan, seen }, op)
            }
            Lack::First(base) => {
                let Some(scan) = partition.log.scan(base) else { return };
                let Some(op) = scan.ask() else {
                    return partition.log.set_first_timestamp(base, None);
                };
                (Question::First { base, scan }, op)
            }
            // While a job has the segments, their files may have other names.
            Lack::Modified(base) if !partition.log.is_claimed() => {
                let path = partition.log.directory().join(&file_name(base, FileKind::Log));
                (Question::Modified(base), DiskOp::Modified { path })
            }
            Lack::Modified(_) | Lack::Seal => return,
        };
        let (id, layout) = (partition.id, partition.log.layout());
        self.ask(slot, Asking { id, layout, question }, op, out);
    }

    fn ask(&mut self, slot: u32, asking: Asking, op: DiskOp, out: &mut Outputs) {
        self.overdue.extend(self.asking.replace((slot, asking)));
        out.queue(Owner::Retention(slot)).push(0, op);
    }

    /// Handles a disk result. Returns whether to visit the partition again.
    pub(crate) fn completed(
        &mut self,
        slot: u32,
        result: DiskResult,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> bool {
        let overdue = self.overdue.extract_if(.., |it| it.0 == slot).next();
        let (_, Asking { id, layout, question }) =
            overdue.or_else(|| self.asking.take()).expect("it asked");
        if table.slot(id) != Some(slot) {
            out.ask(JobOutput::LetGo);
            return false;
        }
        let log = &mut table[slot].log;
        if log.layout() != layout {
            // Segment files changed during the read, so its result may be stale. Start over.
            return true;
        }
        let failed = match question {
            Question::Times(load) => {
                let failed = log.loaded(load, result).err();
                out.ask(JobOutput::Loaded(slot, load));
                failed
            }
            Question::Batches { base, mut scan, mut seen } => match scan.completed(result) {
                Ok(bytes) => {
                    Batches::new(bytes.as_deref().unwrap_or(&[]))
                        .for_each(|it| seen.see(it.header()));
                    if let Some(op) = scan.ask() {
                        let question = Question::Batches { base, scan, seen };
                        self.ask(slot, Asking { id, layout, question }, op, out);
                        return false;
                    }
                    log.verified(base, seen);
                    None
                }
                Err(error) => Some(error),
            },
            Question::First { base, mut scan } => match scan.completed(result) {
                Ok(Some(bytes)) => {
                    let first = Batches::new(&bytes).next();
                    log.set_first_timestamp(
                        base,
                        first.and_then(|it| it.header().max_timestamp.known()),
                    );
                    None
                }
                Ok(None) => {
                    let op = scan.ask().expect("no batch was seen");
                    let question = Question::First { base, scan };
                    self.ask(slot, Asking { id, layout, question }, op, out);
                    return false;
                }
                Err(error) => Some(error),
            },
            Question::Modified(base) => match result {
                Ok(DiskDone::Modified(time)) => {
                    log.set_modified(base, time);
                    None
                }
                Ok(done) => unreachable!("a modification time was answered by {done:?}"),
                Err(error) => Some(ReadError::Disk(error)),
            },
        };
        let Some(error) = failed else { return true };
        // An unreadable segment is reported, not deleted.
        let (directory, problem) = (log.directory().to_string(), error.to_string());
        out.log(Event::LogDamaged { directory, problem });
        false
    }
}
