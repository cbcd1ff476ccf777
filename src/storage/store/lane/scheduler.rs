//! Paces background requests between the commits of a device. Performs no I/O.
//!
//! A commit flushes the device's cache, so it waits for everything that was written before it.
//! Segment writes and zeros therefore need credit, and each completed commit grants some: a fixed
//! amount, called a piece, plus a multiple of its own bytes. The pace thus follows both the load
//! and the device's response time. Maintenance keeps to its [`Allowance`]. Requests may run in any
//! order, so delaying one never affects correctness.

use core::time::Duration;
use std::collections::VecDeque;

use super::allowance::Allowance;
use super::earlier;
use crate::io::{BLOCK_BYTES, DiskOp, DiskRequest};
use crate::store::StoreConfig;
use crate::types::Instant;

/// Background bytes allowed per committed byte. Each logged byte is also written to a segment, and
/// a growing write-ahead log may zero one byte for it in advance.
const LOG_CREDIT_PER_BYTE: usize = 2;
/// While no commit is in flight, the fixed credit (`piece_bytes`) is granted at this interval.
const GAP: Duration = Duration::from_millis(1);
/// After this long without a commit, segment writes and zeros run at full speed.
const IDLE: Duration = Duration::from_millis(100);
/// A sync costs 1/4 of `piece_bytes` in credit; a read or write costs at least 1/16.
const SYNCS_PER_PIECE: usize = 4;
const TRANSFERS_PER_PIECE: usize = 16;

/// The kinds of background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WorkClass {
    /// Segment writes and syncs, for full chunks and for checkpoints.
    Segments,
    /// Zeroing of new write-ahead log files. Alternates with segments and shares their credit.
    Zeros,
    /// Compaction, scrubbing and moves. They have their own credit, so they never delay a
    /// checkpoint.
    Maintenance,
}

/// The background requests of one shard for one device.
#[derive(Debug)]
pub(crate) struct DiskScheduler {
    piece_bytes: usize,
    /// Waiting requests, indexed by [`WorkClass`].
    queues: [VecDeque<DiskRequest>; 3],
    zeros_are_next: bool,
    /// The unwritten remainder of each split write, while one part of that write is in flight. The
    /// write's owner gets one result, after the last part.
    rests: Vec<(WorkClass, DiskRequest)>,
    /// Credit for segment writes and zeroing, in bytes. Negative after a request that was larger
    /// than the credit.
    log_credit: i64,
    pub(crate) allowance: Allowance,
    /// The time of the last turn.
    now: Instant,
    next_grant: Instant,
    /// The device counts as busy with commits until this instant.
    busy_until: Instant,
    is_pacing: bool,
    may_hold: bool,
}

impl DiskScheduler {
    /// With a [`StoreConfig::background_piece_bytes`] of 0, no request is ever held back.
    pub(super) fn new(config: &StoreConfig) -> Self {
        assert!(config.background_piece_bytes.is_multiple_of(BLOCK_BYTES));
        Self {
            piece_bytes: config.background_piece_bytes,
            queues: Default::default(),
            zeros_are_next: false,
            rests: Vec::new(),
            log_credit: 0,
            allowance: Allowance::new(config.wal.commit_bytes_max),
            now: Instant::new(0),
            next_grant: Instant::new(0),
            busy_until: Instant::new(0),
            is_pacing: false,
            may_hold: false,
        }
    }

    pub(crate) fn paces(&self, class: WorkClass) -> bool {
        match class {
            WorkClass::Maintenance => self.may_hold && self.allowance.bytes_per_second().is_some(),
            WorkClass::Segments | WorkClass::Zeros => self.is_pacing,
        }
    }

    pub(super) fn holds_maintenance(&self) -> bool {
        !self.queues[WorkClass::Maintenance as usize].is_empty()
    }

    #[inline]
    pub(crate) fn has_waiting(&self) -> bool {
        self.queues.iter().any(|queue| !queue.is_empty())
    }

    pub(crate) fn hold(&mut self, class: WorkClass, request: DiskRequest) {
        self.queues[class as usize].push_back(request);
    }

    /// Grants credit for a durable commit of `bytes`.
    pub(super) fn committed(&mut self, bytes: usize, now: Instant) {
        self.grant(bytes, now);
        self.busy_until = now.after(IDLE);
    }

    /// Unused credit expires. If it accumulated, background requests could later run in one large
    /// burst and delay a commit.
    fn grant(&mut self, committed_bytes: usize, now: Instant) {
        let granted = self.piece_bytes + LOG_CREDIT_PER_BYTE * committed_bytes;
        self.log_credit = self.log_credit.min(0) + granted as i64;
        self.next_grant = now.after(GAP);
    }

    /// Updates the pacing state; call it at the end of each event loop turn. `is_late` means that
    /// background work has fallen behind, so nothing is held back.
    pub(super) fn tick(&mut self, now: Instant, is_committing: bool, is_late: bool) {
        self.may_hold = !is_late && self.piece_bytes > 0;
        (self.now, self.is_pacing) =
            (now, self.may_hold && (is_committing || now < self.busy_until));
        if !is_committing && now >= self.next_grant {
            self.grant(0, now);
        }
    }

    /// When a waiting request may get credit, unless a commit grants it.
    pub(super) fn deadline(&self, is_committing: bool) -> Option<Instant> {
        let [segments, zeros, maintenance] = self.queues.each_ref().map(|it| !it.is_empty());
        let grant = (!is_committing && (segments || zeros)).then_some(self.next_grant);
        earlier(grant, maintenance.then(|| self.allowance.deadline(self.now)))
    }

    pub(super) fn now(&self) -> Instant {
        self.now
    }

    /// Takes the requests of the classes that are not paced at the moment.
    pub(super) fn release_unpaced(&mut self, out: &mut Vec<DiskRequest>) {
        for class in [WorkClass::Segments, WorkClass::Zeros, WorkClass::Maintenance] {
            if !self.paces(class) {
                out.extend(self.queues[class as usize].drain(..));
            }
        }
    }

    /// Takes the next request for segments or zeros, if it has credit. A large write is split, but
    /// not into parts below `part_bytes_min`.
    pub(super) fn next_of_log(&mut self, part_bytes_min: u64) -> Option<DiskRequest> {
        let credit = usize::try_from(self.log_credit).ok().filter(|it| *it > 0)?;
        let mut classes = [WorkClass::Segments, WorkClass::Zeros];
        classes.rotate_left(usize::from(self.zeros_are_next));
        let take = |class: WorkClass| Some((class, self.queues[class as usize].pop_front()?));
        let (class, mut request) = classes.into_iter().find_map(take)?;
        self.zeros_are_next = class == WorkClass::Segments;
        let bytes_max = credit.max(part_bytes_min as usize).next_multiple_of(self.piece_bytes);
        self.rests.extend(split(&mut request, bytes_max).map(|rest| (class, rest)));
        self.log_credit -= self.cost(&request.op) as i64;
        Some(request)
    }

    /// Takes the requests of maintenance that have credit. Their writes are not split: those of a move
    /// are small, and the others only fill the page cache.
    pub(super) fn release_maintenance(&mut self, out: &mut Vec<DiskRequest>) {
        let class = WorkClass::Maintenance as usize;
        while let Some(request) = self.queues[class].front()
            && self.allowance.spend(self.cost(&request.op), self.now)
        {
            out.extend(self.queues[class].pop_front());
        }
    }

    /// Releases all requests of urgent owners, regardless of credit.
    pub(super) fn promote(&mut self, is_urgent: impl Fn(u32) -> bool, out: &mut Vec<DiskRequest>) {
        for queue in &mut self.queues {
            if queue.iter().any(|request| is_urgent(request.owner)) {
                let (urgent, others): (VecDeque<_>, _) =
                    queue.drain(..).partition(|request| is_urgent(request.owner));
                out.extend(urgent);
                *queue = others;
            }
        }
    }

    /// Handles a completed request. Returns `true` if it was one part of a split write that is not
    /// finished, so the write's owner must not get a result yet. A failed part fails the whole
    /// write.
    #[inline]
    pub(crate) fn continues(&mut self, owner: u32, token: u32, is_done: bool) -> bool {
        let is_rest =
            |(_, rest): &(WorkClass, DiskRequest)| rest.owner == owner && rest.token == token;
        let Some(at) = self.rests.iter().position(is_rest) else { return false };
        let (class, rest) = self.rests.swap_remove(at);
        if is_done {
            self.queues[class as usize].push_front(rest);
        }
        is_done
    }

    pub(super) fn cost(&self, op: &DiskOp) -> usize {
        let least = self.piece_bytes / TRANSFERS_PER_PIECE;
        match op {
            DiskOp::Write { bytes, .. } => bytes.len().max(least),
            DiskOp::Read { len, .. } => (*len).max(least),
            _ => self.piece_bytes / SYNCS_PER_PIECE,
        }
    }
}

/// Whether a request transfers data or flushes the device.
pub(crate) fn loads_device(op: &DiskOp) -> bool {
    matches!(
        op,
        DiskOp::Write { .. }
            | DiskOp::Read { .. }
            | DiskOp::Sync { .. }
            | DiskOp::SyncDirectory { .. }
    )
}

/// Shortens a write to `bytes_max`, and returns a request for the remaining bytes.
fn split(request: &mut DiskRequest, bytes_max: usize) -> Option<DiskRequest> {
    let DiskOp::Write { file, position, bytes } = &mut request.op else { return None };
    if bytes.len() <= bytes_max {
        return None;
    }
    let (file, position) = (file.clone(), *position + bytes_max as u64);
    let op = DiskOp::Write { file, position, bytes: bytes.slice(bytes_max..bytes.len()) };
    *bytes = bytes.slice(0..bytes_max);
    Some(DiskRequest { owner: request.owner, token: request.token, op })
}
