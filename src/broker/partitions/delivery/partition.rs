//! One group's view of one partition: which records are available, held or done with.
//!
//! Acquisitions exist only in memory. Every other change of state is pending until the share
//! coordinator has committed it. One write is in flight at a time, and carries all changes that
//! have gathered since the previous one.

use core::ops::RangeInclusive;
use core::time::Duration;

use super::spans::{Fate, Span, Spans};
use crate::coordinator::share::{DeliveryState, ShareState, StateBatch};
use crate::planted::{Bug, planted};
use crate::types::{Instant, LeaderEpoch, Offset};

/// As in Kafka, a write carries the start offset from before its changes. If no further write
/// follows within this time, the moved start offset gets a write of its own.
const START_WRITE_DELAY: Duration = Duration::from_secs(1);

/// Dead letters that are pending for longer than this after the last write count as stuck.
const LETTERS_STUCK_AFTER: Duration = Duration::from_secs(5);

/// The group's settings that a share partition follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeliveryRules {
    pub lock: Duration,
    pub deliveries_max: i16,
    /// No new records are acquired once this many offsets follow the first incomplete one.
    pub locks_max: i64,
    pub is_renewable: bool,
    pub has_dead_letters: bool,
}

impl DeliveryRules {
    pub(super) fn given_up(&self, cause: DeadCause) -> Fate {
        if self.has_dead_letters { Fate::Archiving(cause) } else { Fate::Archived }
    }

    /// The fate of records that are released, or whose lock expires.
    pub(super) fn released(&self, delivery_count: i16) -> Fate {
        match delivery_count >= self.deliveries_max {
            true => self.given_up(DeadCause::Exhausted),
            false => Fate::Available,
        }
    }
}

/// Why records go to the dead letter topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadCause {
    Rejected,
    /// The records have reached the limit of deliveries.
    Exhausted,
}

/// Offsets in the state `Archiving`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeadRange {
    pub first: Offset,
    pub last: Offset,
    pub delivery_count: i16,
    pub cause: DeadCause,
}

impl DeadRange {
    fn of(first: i64, span: &Span, cause: DeadCause) -> Self {
        let (first, last) = (Offset::new(first), Offset::new(span.end - 1));
        Self { first, last, delivery_count: span.delivery_count, cause }
    }
}

#[derive(Debug)]
pub struct SharePartition {
    pub rules: DeliveryRules,
    pub(super) spans: Spans,
    state_epoch: i32,
    /// The start offset that the share coordinator has.
    stored_start: i64,
    /// The start offset of the write in flight.
    writing: Option<i64>,
    /// When the last write ended, or the state was loaded.
    written_at: Instant,
    /// Set while a change that needs a write is not sent yet.
    pub(super) has_changes: bool,
    /// When a moved start offset is written without any change.
    start_due: Option<Instant>,
    /// Set from the end of a session until the start offset is stored.
    pub(super) is_closing: bool,
    /// No lock expires before this time.
    pub(super) first_expiry: Option<Instant>,
    log_start: i64,
    dead: Vec<DeadRange>,
}

impl SharePartition {
    /// Restores a share partition. The start offset of `state` must be known.
    pub fn new(mut state: ShareState, rules: DeliveryRules, now: Instant) -> Self {
        let start = state.start_offset.get();
        let (mut spans, mut dead) = (Spans::new(start), Vec::new());
        state.batches.sort_by_key(|batch| batch.first_offset);
        for batch in state.batches {
            let first = batch.first_offset.get().max(spans.end());
            let end = batch.last_offset.get().saturating_add(1);
            if first >= end {
                continue;
            }
            spans.push(Span::undelivered(first));
            let mut span = Span::undelivered(end);
            (span.delivery_count, span.batch) = (batch.delivery_count.max(0), Some(first..end));
            if batch.state != DeliveryState::Acquired {
                span.state = batch.state;
            }
            if span.state == DeliveryState::Archiving {
                // The cause is not stored, but the count usually shows it.
                let is_exhausted = span.delivery_count >= rules.deliveries_max;
                let cause = if is_exhausted { DeadCause::Exhausted } else { DeadCause::Rejected };
                dead.push(DeadRange::of(first, &span, cause));
            }
            spans.push(span);
        }
        let mut partition = Self {
            rules,
            spans,
            state_epoch: state.state_epoch,
            stored_start: start,
            writing: None,
            written_at: now,
            has_changes: false,
            start_due: None,
            is_closing: false,
            first_expiry: None,
            log_start: 0,
            dead,
        };
        partition.move_start(now);
        partition
    }

    /// The first offset whose delivery has not ended.
    pub fn start_offset(&self) -> Offset {
        Offset::new(self.spans.start())
    }

    /// The number of records that members hold.
    pub fn held_records(&self) -> u64 {
        let held = self.spans.iter().filter(|(_, span)| span.live_lock().is_some());
        held.map(|(first, span)| span.end.abs_diff(first)).sum()
    }

    /// Whether no write and no dead letter is pending.
    pub fn is_settled(&self) -> bool {
        let has_letters = self.spans.iter().any(|(_, span)| span.state == DeliveryState::Archiving);
        self.writing.is_none() && !self.has_changes && !has_letters
    }

    /// Whether the share coordinator's state is all that a successor would need.
    pub fn is_at_rest(&self) -> bool {
        self.is_settled() && self.spans.iter().all(|(_, span)| span.lock.is_none())
    }

    /// Whether a new load may replace this state, given that all sessions before the serial number
    /// `first_session` have ended. Their locks are lost. Pending dead letters would be written
    /// twice, so they prevent the load unless they are stuck.
    pub fn may_reload(&self, first_session: u64, now: Instant) -> bool {
        let mut locks = self.spans.iter().filter_map(|(_, span)| span.lock.as_ref());
        let is_quiet = self.writing.is_none() && !self.has_changes;
        locks.all(|lock| lock.holder.session < first_session)
            && (self.is_settled() || is_quiet && self.written_at.after(LETTERS_STUCK_AFTER) <= now)
    }

    /// When [`SharePartition::expire`] or [`SharePartition::take_write`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        let write = match self.writing {
            Some(_) => None,
            None if self.has_changes || self.is_closing => Some(Instant::new(0)),
            None => self.start_due,
        };
        write.into_iter().chain(self.first_expiry).min()
    }

    pub(super) fn note_expiry(&mut self, expires: Instant) {
        self.first_expiry = Some(self.first_expiry.map_or(expires, |first| first.min(expires)));
    }

    /// Ends the deliveries whose locks have expired. Returns the number of their records.
    pub fn expire(&mut self, now: Instant) -> u64 {
        if self.first_expiry.is_none_or(|first| first > now) {
            return 0;
        }
        let mut records = 0;
        for (first, span) in self.spans.iter_mut() {
            if span.live_lock().is_some_and(|lock| lock.expires <= now) {
                span.begin_change(self.rules.released(span.delivery_count));
                records += span.end.abs_diff(first);
            }
        }
        self.has_changes |= records > 0;
        let locks = self.spans.iter().filter_map(|(_, span)| span.live_lock());
        self.first_expiry = locks.map(|lock| lock.expires).min();
        records
    }

    /// Skips the offsets below the log start, once the next record to deliver is among them.
    pub fn follow_log_start(&mut self, log_start: Offset, now: Instant) {
        let log_start = log_start.get();
        if self.spans.start() >= log_start || self.next_offset().get() >= log_start {
            return;
        }
        self.log_start = log_start;
        self.spans.push(Span::undelivered(log_start));
        for (_, span) in self.spans.within(self.spans.start()..log_start) {
            if span.is_available() {
                span.state = DeliveryState::Archived;
            }
        }
        self.move_start(now);
    }

    /// The first offset that can be acquired, now or once the log has it.
    pub fn next_offset(&self) -> Offset {
        let available = self.spans.iter().find(|(_, span)| span.is_available());
        Offset::new(available.map_or(self.spans.end(), |(first, _)| first))
    }

    /// Takes the ranges that are ready for the dead letter topic.
    pub fn take_dead(&mut self) -> Vec<DeadRange> {
        std::mem::take(&mut self.dead)
    }

    /// Ends the state `Archiving` of offsets whose dead letters are written.
    pub fn archived(&mut self, first: Offset, last: Offset) {
        for (_, span) in self.spans.within(first.get()..last.get().saturating_add(1)) {
            if span.state == DeliveryState::Archiving && span.change.is_none() {
                span.begin_change(Fate::Archived);
                self.has_changes = true;
            }
        }
    }

    /// Makes a write due if the start offset has passed one of `offsets` only in memory, and returns
    /// whether it has. Until that write is stored, a successor may deliver those records again.
    pub fn store_start_after(&mut self, offsets: RangeInclusive<i64>) -> bool {
        let first = self.stored_start.max(*offsets.start());
        let is_unstored = first <= *offsets.end() && first < self.spans.start();
        self.has_changes |= is_unstored;
        is_unstored
    }

    /// Returns the next write, if one is due. [`SharePartition::written`] must follow.
    pub fn take_write(&mut self, leader_epoch: LeaderEpoch, now: Instant) -> Option<ShareState> {
        if self.writing.is_some() {
            return None;
        }
        let start = self.spans.start();
        if !std::mem::take(&mut self.has_changes) {
            let is_due = std::mem::take(&mut self.is_closing)
                || self.start_due.is_some_and(|due| due <= now);
            if !is_due || start <= self.stored_start {
                return None;
            }
        }
        (self.writing, self.start_due) = (Some(start), None);
        let (mut batches, mut complete) = (Vec::<StateBatch>::new(), 0);
        for (first, span) in self.spans.iter_mut() {
            complete += if span.will_be_complete() { span.end - first } else { 0 };
            let Some(change) = &mut span.change else { continue };
            change.is_sent = true;
            let (state, delivery_count) = (change.fate.state(), span.delivery_count);
            let (first_offset, last_offset) = (Offset::new(first), Offset::new(span.end - 1));
            match batches.last_mut() {
                Some(last)
                    if last.last_offset.get() + 1 == first
                        && (last.state, last.delivery_count) == (state, delivery_count) =>
                {
                    last.last_offset = last_offset;
                }
                _ => batches.push(StateBatch { first_offset, last_offset, state, delivery_count }),
            }
        }
        Some(ShareState {
            state_epoch: self.state_epoch,
            leader_epoch,
            start_offset: Offset::new(start),
            delivery_complete_count: i32::try_from(complete).unwrap_or(i32::MAX),
            batches,
        })
    }

    /// Ends the write in flight. If it has failed, records return to their holder while their lock
    /// lasts. Its other changes take effect all the same: losing them only repeats work.
    pub fn written(&mut self, is_stored: bool, now: Instant) {
        let Some(start) = self.writing.take() else { return };
        self.written_at = now;
        if is_stored {
            self.stored_start = start;
        }
        let (mut completed, mut first_expiry) = (Vec::new(), self.first_expiry);
        for (first, span) in self.spans.iter_mut() {
            let Some(change) = span.change.take_if(|change| change.is_sent) else { continue };
            let fate = match span.lock.as_ref().filter(|_| !is_stored) {
                None => change.fate,
                Some(lock) if lock.expires <= now => self.rules.released(span.delivery_count),
                Some(lock) => {
                    first_expiry = first_expiry.into_iter().chain([lock.expires]).min();
                    continue;
                }
            };
            (span.state, span.lock) = (fate.state(), None);
            match fate {
                Fate::Available => {}
                Fate::Archiving(cause) => self.dead.push(DeadRange::of(first, span, cause)),
                Fate::Acknowledged | Fate::Archived => completed.push(first),
            }
        }
        self.first_expiry = first_expiry;
        self.move_start(now);
        for first in completed {
            self.spans.join_complete(first);
        }
    }

    fn move_start(&mut self, now: Instant) {
        let mut gone = self.log_start;
        if planted(Bug::ShareStartPastUnacknowledged) {
            gone = self.spans.iter().rfind(|it| it.1.is_complete()).map_or(gone, |it| it.0);
        }
        self.spans.trim(|span| {
            let is_bound = span.change.is_some() || span.state == DeliveryState::Archiving;
            span.is_complete() || span.end <= gone && !is_bound
        });
        if self.spans.start() > self.stored_start {
            self.start_due.get_or_insert(now.after(START_WRITE_DELAY.min(self.rules.lock)));
        } else {
            self.start_due = None;
        }
    }
}
