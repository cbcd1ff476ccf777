//! Retention and `DeleteRecords`, which advance log start offsets. The change is logged like an
//! append. Once it is durable, the request is acknowledged and files are removed.

use core::time::Duration;
use std::collections::VecDeque;

use super::lanes::LaneIndex;
use super::{Owner, Reply, Store, StoreEvent};
use crate::config::TierMode;
use crate::io::{DiskOp, DiskQueue, DiskResult};
use crate::log::{Expired, Lack, Load, RetentionLimits, SegmentScan};
use crate::partition::Partition;
use crate::planted::{Bug, planted};
use crate::record::Batches;
use crate::trace::Event;
use crate::types::{Instant, Lsn, Now, Offset, Timestamp, TopicPartition};
use crate::wal::{EntryKind, EntryMeta, Urgency};

/// Maximum partitions checked for retention in one event loop turn.
const LOOKS_PER_TURN: usize = 1000;
/// Maximum delay of the first check after startup, as in Kafka. Retention thus works even if the
/// broker restarts more often than `log.retention.check.interval.ms`.
const FIRST_LOOK: Duration = Duration::from_secs(30);

/// The immediate outcome of a deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deletion {
    /// The records were already deleted. Carries the log start offset.
    Done(Offset),
    /// [`StoreEvent::Deleted`] follows.
    Pending,
}

/// Why records cannot be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeleteError {
    /// The offset is negative or above the high watermark.
    OffsetOutOfRange,
    /// The write-ahead log has no room now.
    NoRoom,
    /// The broker is stopping.
    Stopping,
}

/// A change of the log start offset that is not yet durable.
#[derive(Clone, Copy, Debug)]
struct Move {
    lane: LaneIndex,
    lsn: Lsn,
    slot: u32,
    id: TopicPartition,
    start: Offset,
    reply: Option<Reply>,
}

/// The information being loaded about a segment.
#[derive(Debug)]
enum Question {
    Times(Load),
    Batches { base: Offset, scan: SegmentScan, largest: Option<(Timestamp, Offset)> },
    First { base: Offset, scan: SegmentScan },
}

#[derive(Debug)]
struct Asking {
    id: TopicPartition,
    /// The log's layout version when the request was made.
    layout: u64,
    question: Question,
}

#[derive(Debug, Default)]
pub(super) struct Retention {
    next_check: Instant,
    /// Partitions that the current check has not visited yet.
    waiting: VecDeque<TopicPartition>,
    /// The disk request in flight. Only one partition has one at a time.
    asking: Option<Asking>,
    moves: Vec<Move>,
}

impl Retention {
    /// Schedules the first check.
    pub(super) fn begin(&mut self, now: Instant, interval: Duration) {
        self.next_check = now.after(interval.min(FIRST_LOOK));
    }

    /// Whether the partition in `slot` has a new log start offset that is not yet durable.
    pub(super) fn is_moving_start(&self, slot: u32) -> bool {
        self.moves.iter().any(|moved| moved.slot == slot)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match (&self.asking, self.waiting.is_empty()) {
            (Some(_), _) => None,
            (None, true) => Some(self.next_check),
            (None, false) => Some(Instant::new(0)),
        }
    }
}

/// The offset in an [`EntryKind::LogStart`] entry.
pub(super) fn decode_log_start(payload: &[u8]) -> Option<Offset> {
    let offset = i64::from_le_bytes(*payload.first_chunk()?);
    (offset >= 0).then(|| Offset::new(offset))
}

impl Store {
    /// Checks partitions until one needs a disk request.
    pub(super) fn tick_retention(&mut self, now: Now) {
        if !self.recovered || self.stopping {
            return;
        }
        if self.retention.waiting.is_empty() && self.retention.next_check <= now.instant {
            self.retention.next_check = now.instant.after(self.config.retention_interval);
            self.figures.last_retention = Some(now.timestamp);
            self.retention.waiting = self.partitions().map(|partition| partition.id).collect();
        }
        for _ in 0..LOOKS_PER_TURN {
            if self.retention.asking.is_some() {
                break;
            }
            let Some(id) = self.retention.waiting.pop_front() else { break };
            if let Some(slot) = self.slot(id) {
                self.look(slot, id, now);
            }
        }
    }

    fn look(&mut self, slot: u32, id: TopicPartition, now: Now) {
        let partition = &mut self.partitions[slot as usize];
        let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
        // Remove segments below the log start offset, such as those a previous run left behind.
        partition.log.remove_old(&mut queue);
        let mut lack = partition.compaction_lack(now.trusted);
        let cleanup = &partition.settings.cleanup;
        if cleanup.delete {
            let limits =
                RetentionLimits { age_max: cleanup.retention, bytes_max: cleanup.retention_bytes };
            let (high_watermark, tiering) =
                (partition.high_watermark().offset, partition.settings.tiering);
            let mut visible = high_watermark;
            if tiering.is_on() && !planted(Bug::DeleteBeforeUpload) {
                visible = visible.min(partition.tier.extent.uploaded_end);
            }
            let expired = partition.log.expired(&limits, now.trusted, visible);
            if expired.lack.is_none() && expired.start_offset > partition.log.start_offset() {
                self.expire(slot, &expired);
            }
            lack = expired.lack.or(lack);
            // Without uploads, the leader of tiered storage expires the later segments too.
            if lack.is_none() && tiering == TierMode::ReadOnly {
                lack = self.partition(slot).log.expired(&limits, now.trusted, high_watermark).lack;
            }
        }
        // A delayed upload needs the age of its segment.
        let Partition { log, settings, tier, .. } = self.partition(slot);
        if let (None, Some(lag)) = (lack, settings.copy_lag) {
            let from = tier.extent.uploaded_end.max(log.start_offset());
            lack = log.has_reached(lag, from, now.timestamp).err();
        }
        // Only the leader's retention moves the start of a tiered log. A follower's active segment
        // would otherwise stay for ever after its last record was deleted (KAFKA-17020).
        let Partition { log, settings, .. } = self.partition(slot);
        let is_spent = log.start_offset() == log.end_offset() && log.end().position.get() > 0;
        if is_spent && settings.tiering.is_on() && !self.is_truncating(slot) {
            self.seal_log(slot);
        }
        if let Some(lack) = lack {
            self.find_out(slot, id, lack);
        }
    }

    fn expire(&mut self, slot: u32, expired: &Expired) {
        // If the write-ahead log has no room to seal the active segment, the next check retries.
        if expired.with_active && !self.may_end_active(slot) {
            return;
        }
        let moved = self.move_log_start(slot, expired.start_offset, None);
        if moved && expired.with_active {
            self.end_active(slot);
        }
    }

    /// Prepares for sealing the active segment. Sealing rewrites the segment's partial last block,
    /// so the block is first copied into the write-ahead log if it has no other durable copy.
    /// Returns `false` if the write-ahead log has no room for the copy.
    pub(super) fn may_end_active(&mut self, slot: u32) -> bool {
        !self.partitions[slot as usize].must_carry() || self.carry(slot, true).is_some()
    }

    /// Seals the active segment; the next append starts a new one.
    pub(super) fn end_active(&mut self, slot: u32) {
        let partition = &mut self.partitions[slot as usize];
        let before = partition.log.unreserved_bytes();
        let snapshot = Some(partition.producers.segment_snapshot(partition.settings.tiering));
        let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
        partition.log.end_active(snapshot, &mut queue);
        let space = self.directories.space_of(partition.log.log_directory());
        space.reserved(before, partition.log.unreserved_bytes());
    }

    /// Loads the information that is missing to evaluate a partition's segments.
    fn find_out(&mut self, slot: u32, id: TopicPartition, lack: Lack) {
        let partition = &mut self.partitions[slot as usize];
        let (question, op) = match lack {
            Lack::Times(base) => {
                let load = Load::Times(base);
                let Some(op) = partition.log.load(load) else { return };
                (Question::Times(load), op)
            }
            Lack::Batches(base) => {
                let Some(scan) = partition.log.scan(base) else { return };
                let Some(op) = scan.ask() else { return partition.log.verified(base, None) };
                (Question::Batches { base, scan, largest: None }, op)
            }
            Lack::First(base) => {
                let Some(scan) = partition.log.scan(base) else { return };
                let Some(op) = scan.ask() else {
                    return partition.log.set_first_timestamp(base, None);
                };
                (Question::First { base, scan }, op)
            }
        };
        let layout = partition.log.layout();
        self.ask_for_retention(slot, Asking { id, layout, question }, op);
    }

    fn ask_for_retention(&mut self, slot: u32, asking: Asking, op: DiskOp) {
        self.retention.asking = Some(asking);
        DiskQueue::new(Owner::Retention(slot).encode(), &mut self.requests).push(0, op);
    }

    pub(super) fn retention_completed(&mut self, slot: u32, result: DiskResult, now: Now) {
        self.outstanding[slot as usize] -= 1;
        let Asking { id, layout, question } = self.retention.asking.take().expect("it asked");
        if self.slot(id) != Some(slot) {
            return self.continue_leaving();
        }
        let log = &mut self.partitions[slot as usize].log;
        if log.layout() != layout {
            // Segment files changed during the read, so its result may be stale. Start over.
            return self.look(slot, id, now);
        }
        let failed = match question {
            Question::Times(load) => {
                let failed = log.loaded(load, result).err();
                self.remember(slot, load);
                failed
            }
            Question::Batches { base, mut scan, mut largest } => match scan.completed(result) {
                Ok(bytes) => {
                    for batch in Batches::new(bytes.as_deref().unwrap_or(&[])) {
                        let header = batch.header();
                        let newest = largest.is_none_or(|(most, _)| header.max_timestamp > most);
                        if newest && header.max_timestamp.get() >= 0 {
                            largest = Some((header.max_timestamp, header.last_offset()));
                        }
                    }
                    if let Some(op) = scan.ask() {
                        let question = Question::Batches { base, scan, largest };
                        return self.ask_for_retention(slot, Asking { id, layout, question }, op);
                    }
                    log.verified(base, largest);
                    None
                }
                Err(error) => Some(error),
            },
            Question::First { base, mut scan } => match scan.completed(result) {
                Ok(Some(bytes)) => {
                    let first = Batches::new(&bytes).next().map(|it| it.header().max_timestamp);
                    log.set_first_timestamp(base, first.filter(|first| first.get() >= 0));
                    None
                }
                Ok(None) => {
                    let op = scan.ask().expect("no batch was seen");
                    return self.ask_for_retention(
                        slot,
                        Asking { question: Question::First { base, scan }, id, layout },
                        op,
                    );
                }
                Err(error) => Some(error),
            },
        };
        match failed {
            // An unreadable segment is reported, not deleted.
            Some(error) => {
                let directory = log_directory(self, slot).to_string();
                let problem = error.to_string();
                self.events.push(StoreEvent::Log(Event::LogDamaged { directory, problem }));
            }
            None => self.look(slot, id, now),
        }
    }

    /// Logs a new log start offset. Returns `false` if that is not possible now.
    pub(super) fn move_log_start(
        &mut self,
        slot: u32,
        start: Offset,
        reply: Option<Reply>,
    ) -> bool {
        let payload = start.get().to_le_bytes();
        // Do not move the log start past records that bypass the write-ahead log and are not yet
        // durable. After a crash, the log start could otherwise be beyond the log end.
        let is_known = start <= self.partitions[slot as usize].durable_end().offset;
        let lane = self.partitions[slot as usize].lane;
        if (self.bypass.has(slot) && !is_known)
            || self.is_truncating(slot)
            || !self.has_urgent_room(lane, payload.len())
        {
            return false;
        }
        let partition = &mut self.partitions[slot as usize];
        let place = partition.log.end();
        let id = partition.id;
        let meta = EntryMeta {
            kind: EntryKind::LogStart,
            partition: id,
            sequence: partition.sequence.next(),
            segment_base_offset: place.segment_base_offset,
            position: place.position,
        };
        let logged = self.lanes[lane].wal.append(&meta, &payload, &[], Urgency::MakesRoom);
        if partition.is_recorded() {
            self.checkpointer.changed(slot);
        }
        partition.log_start_moved(start, logged.generation);
        partition.unsettled.log_start = logged.lsn;
        self.retention.moves.push(Move { lane, lsn: logged.lsn, slot, id, start, reply });
        self.wake_followers(slot);
        true
    }

    /// Acknowledges the deletions that a log's latest commit made durable, and removes their files.
    pub(super) fn log_starts_committed(&mut self, lane: LaneIndex) {
        if self.retention.moves.is_empty() {
            return;
        }
        let durable = self.lanes[lane].wal.durable_lsn();
        for moved in self.retention.moves.extract_if(.., |it| it.lane == lane && it.lsn <= durable)
        {
            let Move { slot, id, start, reply, .. } = moved;
            self.events.extend(reply.map(|reply| StoreEvent::Deleted(reply, start)));
            if self.slots.get(&id) == Some(&slot) {
                let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
                self.partitions[slot as usize].log.start_committed(start, &mut queue);
            }
        }
    }

    /// Acknowledges the deletions that waited for a failed lane. The partition is now deleted, or
    /// its archive has the new log start offset.
    pub(super) fn end_deletions(&mut self, slot: u32) {
        for Move { start, reply, .. } in self.retention.moves.extract_if(.., |it| it.slot == slot) {
            self.events.extend(reply.map(|reply| StoreEvent::Deleted(reply, start)));
        }
    }

    /// Deletes the records before `offset`, or all visible records for `None`.
    ///
    /// # Errors
    ///
    /// The offset is out of range, or the log cannot be changed now.
    pub fn delete_records(
        &mut self,
        slot: u32,
        offset: Option<Offset>,
        reply: Reply,
    ) -> Result<Deletion, DeleteError> {
        let partition = &self.partitions[slot as usize];
        let visible = partition.high_watermark().offset;
        let known = if self.bypass.has(slot) {
            partition.durable_end().offset.min(visible)
        } else {
            visible
        };
        let start = offset.unwrap_or(known);
        if start < Offset::ZERO || start > visible {
            return Err(DeleteError::OffsetOutOfRange);
        }
        if self.stopping {
            return Err(DeleteError::Stopping);
        }
        let before = partition.log.start_offset();
        let id = partition.id;
        if start > before {
            let moved = self.move_log_start(slot, start, Some(reply));
            return if moved { Ok(Deletion::Pending) } else { Err(DeleteError::NoRoom) };
        }
        // The log start is already at or past `start`. If the deletion that moved it there is not
        // durable yet, the response must wait until it is.
        match self.retention.moves.iter().rev().find(|moved| moved.id == id) {
            None => Ok(Deletion::Done(before)),
            Some(last) => {
                self.retention.moves.push(Move { reply: Some(reply), ..*last });
                Ok(Deletion::Pending)
            }
        }
    }
}

fn log_directory(store: &Store, slot: u32) -> &crate::io::FileName {
    store.partitions[slot as usize].log.directory()
}
