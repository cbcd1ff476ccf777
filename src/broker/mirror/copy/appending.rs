//! Appends fetched batches in slices, straight from their receive buffers. A turn stays short, and
//! the next fetch is in flight meanwhile.

use core::ops::Range;
use core::time::Duration;
use std::collections::VecDeque;

use super::batches::{Likeness, intact_slice, lacks_records};
use super::checking::UNCOMMITTED;
use super::fetching::LaneName;
use super::pace::BacklogPace;
use super::partition::{CopyStage, Setback};
use super::{CopyHost, CopyShare, FetchClass, MirrorCopier};
use crate::config::StopCause;
use crate::record::BatchHeader;
use crate::store::AppendError;
use crate::types::{Instant, Now, Offset, TopicPartition};

/// The bytes of each class that one turn appends.
const TURN_BYTES: usize = 1 << 20;
/// A slice counts as at least this part of a turn.
const SLICE_COST_MIN: usize = TURN_BYTES / 256;
/// The slices of a backlog beside clients. One adds little to a commit.
const PACED_SLICE_BYTES: usize = 64 << 10;
/// A paced backlog makes up for a turn that is late by at most this time.
const LATENESS_MAX: Duration = Duration::from_millis(5);
/// A log that holds the others up for this long loses its held batches, and is checked again.
const PATIENCE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(5);
pub(super) const DISK_FULL: Setback = Setback::Local("this node's disk is full");

/// A partition's batches in a response.
#[derive(Debug)]
pub(super) struct HeldRun {
    pub(super) id: TopicPartition,
    /// The log end that the batches continue.
    pub(super) after: Offset,
    /// The offset to which an empty log moves first.
    pub(super) begins_at: Option<Offset>,
    pub(super) bytes: Range<usize>,
    /// A batch by which a source without topic ids has to show that this is still the copied topic.
    pub(super) earlier_batch: Option<BatchHeader>,
}

#[derive(Debug)]
pub(super) struct HeldFetch {
    pub(super) token: u64,
    pub(super) lane: LaneName,
    pub(super) buffer: Vec<u8>,
    /// The bytes of all its records.
    pub(super) bytes: usize,
    pub(super) runs: VecDeque<HeldRun>,
    pub(super) blocked_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct UncommittedSlice {
    id: TopicPartition,
    end: Offset,
    bytes: usize,
    at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct AppendQueue {
    /// By [`FetchClass`], oldest first.
    held: [VecDeque<HeldFetch>; 2],
    uncommitted: VecDeque<UncommittedSlice>,
    uncommitted_bytes: usize,
    next_paced_at: Instant,
    pace: BacklogPace,
    /// Set while held batches wait for a commit.
    pub(super) is_blocked: bool,
}

impl AppendQueue {
    pub(super) fn hold(&mut self, response: HeldFetch) {
        self.held[response.lane.1 as usize].push_back(response);
    }

    /// Charges an appended slice. `growth` is that of its partition, whose log ended at `after`.
    fn count_slice(
        &mut self,
        slice: UncommittedSlice,
        (after, growth): (Offset, &mut u64),
        allowance: &mut TurnAllowance,
    ) {
        allowance.bytes = allowance.bytes.saturating_sub(slice.bytes.max(SLICE_COST_MIN));
        self.uncommitted_bytes += slice.bytes;
        self.uncommitted.push_back(slice);
        // Only the backlog is paced, so a catch-up ends however fast the source grows.
        let offsets = slice.end.get().abs_diff(after.get());
        let free = offsets.min(*growth);
        *growth -= free;
        if let Some(rate) = allowance.rate {
            let charged = slice.bytes as f64 * (offsets - free) as f64 / offsets as f64;
            let late = slice.at.since(self.next_paced_at).saturating_sub(LATENESS_MAX);
            let time = Duration::from_nanos((charged * 1e9 / rate as f64) as u64);
            self.next_paced_at = self.next_paced_at.after(late + time);
        }
    }
}

/// The limits of one class in one turn.
#[derive(Debug)]
struct TurnAllowance {
    bytes: usize,
    uncommitted_bytes: usize,
    rate: Option<u64>,
}

enum SliceOutcome {
    Advanced,
    Blocked,
    Ended,
    Failed(Setback),
}

fn setback_of(error: AppendError) -> Setback {
    match error {
        AppendError::OutOfOrder | AppendError::TransactionOpen => {
            Setback::Suspected(StopCause::Damaged)
        }
        AppendError::StorageFull => DISK_FULL,
        _ => UNCOMMITTED,
    }
}

impl MirrorCopier {
    pub(super) fn append_held(&mut self, share: &CopyShare, host: &mut dyn CopyHost) {
        self.appends.is_blocked = false;
        self.settle_slices(host);
        // A backlog leaves room for the live partitions.
        let backlog = (
            share.uncommitted_bytes / 4 * 3,
            share.backlog_rate(self.terms.bytes_per_second, &self.appends.pace),
        );
        for (class, (uncommitted_bytes, rate)) in
            [(share.uncommitted_bytes, None), backlog].into_iter().enumerate()
        {
            let mut allowance = TurnAllowance { bytes: TURN_BYTES, uncommitted_bytes, rate };
            let mut held = core::mem::take(&mut self.appends.held[class]);
            held.retain_mut(|response| {
                self.append_response(response, &mut allowance, host);
                if response.runs.is_empty() {
                    let lane = self.brokers.lane(response.lane);
                    lane.held = (lane.held.0 - 1, lane.held.1 - response.bytes);
                    lane.spare = core::mem::take(&mut response.buffer);
                }
                !response.runs.is_empty()
            });
            self.appends.held[class] = held;
        }
        if self.appends.is_blocked {
            self.due.tick_at(self.now.instant.after(POLL));
        }
    }

    /// Call it in each turn, so that the pace sees when slices are committed.
    pub fn note_commits(&mut self, now: Now, host: &mut dyn CopyHost) {
        let Some(oldest) = self.appends.uncommitted.front() else { return };
        if host.log(oldest.id).is_none_or(|it| it.high_watermark >= oldest.end) {
            self.begin_input(now);
            self.settle_slices(host);
        }
    }

    /// Forgets the slices that are committed, and those of logs that have stalled.
    fn settle_slices(&mut self, host: &mut dyn CopyHost) {
        while let Some(&UncommittedSlice { id, end, bytes, at }) = self.appends.uncommitted.front()
        {
            if let (Some(copy), Some(log)) = (self.partitions.get_mut(&id), host.log(id)) {
                copy.ends.forget_before(log.high_watermark);
                if log.high_watermark < end && matches!(copy.stage, CopyStage::Fetching(_)) {
                    self.appends.pace.pending(self.now.instant, at);
                    if self.now.instant.since(at) < PATIENCE {
                        return;
                    }
                    self.drop_held(id, UNCOMMITTED, host);
                } else if log.high_watermark >= end {
                    self.appends.pace.committed(self.now.instant, at);
                }
            }
            self.appends.uncommitted.pop_front();
            self.appends.uncommitted_bytes -= bytes;
        }
    }

    pub(super) fn drop_held(
        &mut self,
        id: TopicPartition,
        setback: Setback,
        host: &mut dyn CopyHost,
    ) {
        self.copy(id).held.clear();
        self.retry(id, setback, host);
    }

    /// If it returns `false`, a tick follows when that may have changed.
    fn may_append(&mut self, allowance: &TurnAllowance) -> bool {
        if self.appends.uncommitted_bytes > allowance.uncommitted_bytes {
            self.appends.is_blocked = true;
            return false;
        }
        if allowance.rate.is_some() && self.due.waits_until(self.now, self.appends.next_paced_at) {
            return false;
        }
        if allowance.bytes == 0 {
            self.due.tick_at(self.now.instant);
        }
        allowance.bytes > 0
    }

    fn append_response(
        &mut self,
        response: &mut HeldFetch,
        allowance: &mut TurnAllowance,
        host: &mut dyn CopyHost,
    ) {
        let mut blocked = 0;
        while blocked < response.runs.len() {
            if !self.may_append(allowance) {
                return;
            }
            let mut run = response.runs.pop_front().expect("it is not empty");
            match self.append_slice(response, &mut run, allowance, host) {
                SliceOutcome::Ended => {}
                SliceOutcome::Failed(setback) => self.drop_held(run.id, setback, host),
                SliceOutcome::Advanced => {
                    response.blocked_since = None;
                    response.runs.push_front(run);
                }
                SliceOutcome::Blocked => {
                    blocked += 1;
                    response.runs.push_back(run);
                }
            }
        }
        self.appends.is_blocked |= blocked > 0;
    }

    fn append_slice(
        &mut self,
        response: &mut HeldFetch,
        run: &mut HeldRun,
        allowance: &mut TurnAllowance,
        host: &mut dyn CopyHost,
    ) -> SliceOutcome {
        let (now, id) = (self.now.instant, run.id);
        match self
            .partitions
            .get(&id)
            .and_then(|it| it.held.iter().position(|it| *it == response.token))
        {
            None => return SliceOutcome::Ended,
            Some(0) => {}
            Some(_) => return SliceOutcome::Blocked,
        }
        match host.log(id) {
            Some(log)
                if log.is_busy
                    && now.since(*response.blocked_since.get_or_insert(now)) < PATIENCE =>
            {
                return SliceOutcome::Blocked;
            }
            Some(log) if !log.is_busy && log.end == run.after => {}
            _ => return SliceOutcome::Failed(UNCOMMITTED),
        }
        if let Some(offset) = run.begins_at.take() {
            host.begin_at(id, offset);
            run.after = offset;
            return SliceOutcome::Advanced;
        }
        let batches = &response.buffer[run.bytes.clone()];
        let bytes_max = if allowance.rate.is_some() { PACED_SLICE_BYTES } else { TURN_BYTES };
        let Some(slice) = intact_slice(batches, bytes_max) else {
            return SliceOutcome::Failed(Setback::Suspected(StopCause::Damaged));
        };
        let Some((bytes, last)) = self.copy(id).rereader.pass_gaps(run.after, batches, slice)
        else {
            return SliceOutcome::Failed(Setback::Suspected(StopCause::Compacted));
        };
        let load_bytes = if allowance.rate.is_some() { bytes } else { response.bytes };
        if let Err(error) = host.append(id, &batches[..bytes], load_bytes) {
            return SliceOutcome::Failed(setback_of(error));
        }
        let (end, copy) =
            (last.next_offset(), self.partitions.get_mut(&id).expect("it has appended"));
        *self.copied_bytes.entry(copy.topic.name.clone()).or_default() += bytes as u64;
        copy.last_batch = Some(last);
        copy.recovered();
        let slice = UncommittedSlice { id, end, bytes, at: now };
        self.appends.count_slice(slice, (run.after, &mut copy.growth), allowance);
        (run.after, run.bytes.start) = (end, run.bytes.start + bytes);
        if !run.bytes.is_empty() {
            return SliceOutcome::Advanced;
        }
        copy.held.remove(0);
        if copy.stage == CopyStage::Fetching(FetchClass::CatchUp)
            && copy.held.is_empty()
            && !copy.is_behind()
        {
            self.enter(id, CopyStage::Fetching(FetchClass::Live));
        }
        SliceOutcome::Ended
    }

    /// Appends the later part of a batch that the source has merged, and checks the partition again.
    pub(super) fn append_uncopied(
        &mut self,
        id: TopicPartition,
        batch: &[u8],
        host: &mut dyn CopyHost,
    ) {
        let Some(log) = self.settled_log(id, host) else { return };
        let header = BatchHeader::decode(batch).expect("the comparison has built it");
        if log.end != header.base_offset {
            return self.retry(id, UNCOMMITTED, host);
        }
        let (now, copy) = (self.now, self.copy(id));
        if copy.rereader.is_proving() {
            return self.conclude(id, Likeness::Same, host);
        }
        let is_allowed = match copy.rereader.has_proven_gaps() {
            true => copy.rereader.pass_gaps(log.end, batch, (batch.len(), header)).is_some(),
            false => !lacks_records(&header) || !copy.may_miss_tombstones(now),
        };
        if !is_allowed {
            return self.retry(id, Setback::Suspected(StopCause::Compacted), host);
        }
        if let Err(error) = host.append(id, batch, batch.len()) {
            return self.retry(id, setback_of(error), host);
        }
        let copy = self.partitions.get_mut(&id).expect("it has appended");
        *self.copied_bytes.entry(copy.topic.name.clone()).or_default() += batch.len() as u64;
        copy.last_batch = Some(header);
        copy.recovered();
        self.rest(id, Duration::ZERO);
    }
}
