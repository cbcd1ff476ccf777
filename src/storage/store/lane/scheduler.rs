//! Paces background requests between the commits of a device. Performs no I/O.
//!
//! A commit flushes the device's cache, so it waits for everything that was written before it.
//! Background requests therefore need credit, and each completed commit grants some: a fixed
//! amount, called a piece, plus a multiple of its own bytes. The pace thus follows both the load
//! and the device's response time. Requests may run in any order, so delaying one never affects
//! correctness.

use core::num::NonZeroU64;
use core::time::Duration;
use std::collections::VecDeque;

use crate::io::{BLOCK_BYTES, DiskOp, DiskRequest};
use crate::store::disk::SHARD_FLOOR;
use crate::types::Instant;

/// Background bytes allowed per committed byte. Each logged byte is also written to a segment, and
/// a growing write-ahead log may zero one byte for it in advance.
const LOG_CREDIT_PER_BYTE: usize = 2;
/// The floors of all shards' maintenance add up to at most these bytes a second.
const DISK_FLOOR: u64 = 16 << 20;
/// Maintenance bytes allowed per byte appended to a compacted or moving partition. Compaction reads
/// each new byte twice and writes it at most once, so this lets it keep up with producers.
const MAINTENANCE_CREDIT_PER_BYTE: usize = 3;
/// Maximum earned credit that is carried over to the next grant. Maintenance makes one request at a
/// time, so it needs several grants to spend the credit of one large commit.
const EARNED_KEPT_BYTES_MAX: usize = 4 << 20;
/// Appends to partitions that are neither compacted nor moving earn maintenance 1/4 of their bytes
/// as credit, so that maintenance also progresses when commits are few and large.
const MAINTENANCE_OTHER_BYTES_SHARE: usize = 4;
/// Maintenance has no deadline, so its fixed credit per grant is only 1/4 of `piece_bytes`.
const MAINTENANCE_PIECE_SHARE: usize = 4;
/// The bytes per second that maintenance still gets while it yields to a latency objective.
const MAINTENANCE_FLOOR: u64 = 4 << 20;
/// While no commit is in flight, the fixed credit (`piece_bytes`) is granted at this interval.
const GAP: Duration = Duration::from_millis(1);
/// The interval while only an allowance holds requests back. It saves an idle core wake-ups.
const ALLOWANCE_GAP: Duration = Duration::from_millis(4);
/// After this long without a commit, background requests run at full speed.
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
    maintenance_credit: i64,
    /// The credit for maintenance that appends to compacted or moving partitions have earned since
    /// the last grant.
    earned_bytes: usize,
    /// The part of `maintenance_credit` that came from `earned_bytes`, as of the last grant.
    earned_credit: usize,
    /// Like `earned_bytes`, for appends to other partitions, which earn nothing while maintenance yields.
    shared_bytes: usize,
    /// Until this instant, maintenance gets only [`MAINTENANCE_FLOOR`] and its `earned_bytes`.
    pub(crate) yields_until: Instant,
    /// The bytes a second that maintenance gets at most, apart from its `earned_bytes`.
    pub(crate) allowance: Option<NonZeroU64>,
    /// The allowance of the disk to which the last request of maintenance copied a partition.
    pub(crate) target_allowance: Option<NonZeroU64>,
    /// The compactions and moves of the other shards. Their floors add up to at most [`DISK_FLOOR`].
    pub(crate) other_jobs: u32,
    /// The time of the last turn.
    now: Instant,
    last_grant: Instant,
    next_grant: Instant,
    /// The device counts as busy with commits until this instant.
    busy_until: Instant,
    is_pacing: bool,
    /// Also set without commits, while there is an `allowance`.
    paces_maintenance: bool,
}

impl DiskScheduler {
    /// Creates a scheduler that grants a fixed credit of `piece_bytes` per commit. With 0, no
    /// request is ever held back.
    pub(super) fn new(piece_bytes: usize) -> Self {
        assert!(piece_bytes.is_multiple_of(BLOCK_BYTES));
        Self {
            piece_bytes,
            queues: Default::default(),
            zeros_are_next: false,
            rests: Vec::new(),
            log_credit: 0,
            maintenance_credit: 0,
            earned_bytes: 0,
            earned_credit: 0,
            shared_bytes: 0,
            yields_until: Instant::new(0),
            allowance: None,
            target_allowance: None,
            other_jobs: 0,
            now: Instant::new(0),
            last_grant: Instant::new(0),
            next_grant: Instant::new(0),
            busy_until: Instant::new(0),
            is_pacing: false,
            paces_maintenance: false,
        }
    }

    pub(crate) fn is_pacing(&self) -> bool {
        self.is_pacing
    }

    pub(crate) fn paces(&self, class: WorkClass) -> bool {
        if class == WorkClass::Maintenance { self.paces_maintenance } else { self.is_pacing }
    }

    fn lowest_allowance(&self) -> Option<NonZeroU64> {
        self.allowance.into_iter().chain(self.target_allowance).min()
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

    /// Earns maintenance credit for an append. `is_maintained` means that the partition is
    /// compacted or moving, so maintenance must keep up with it.
    #[inline]
    pub(super) fn appended(&mut self, bytes: usize, is_maintained: bool) {
        match is_maintained {
            true => self.earned_bytes += bytes * MAINTENANCE_CREDIT_PER_BYTE,
            false => self.shared_bytes += bytes / MAINTENANCE_OTHER_BYTES_SHARE,
        }
    }

    /// Grants new credit. Unused credit expires, except for [`EARNED_KEPT_BYTES_MAX`]. If it
    /// accumulated, background requests could later run in one large burst and delay a commit.
    fn grant(&mut self, committed_bytes: usize, now: Instant) {
        let log = self.piece_bytes + LOG_CREDIT_PER_BYTE * committed_bytes;
        let mut granted =
            self.piece_bytes / MAINTENANCE_PIECE_SHARE + std::mem::take(&mut self.shared_bytes);
        let at_rate = |rate: u64| {
            let micros = now.since(self.last_grant).min(IDLE).as_micros() as u64;
            (micros.saturating_mul(rate) / 1_000_000) as usize
        };
        let shared = |floor: u64| floor.min(DISK_FLOOR / (u64::from(self.other_jobs) + 1));
        if let Some(rate) = self.lowest_allowance().map(NonZeroU64::get) {
            let allowed = at_rate(if rate > SHARD_FLOOR { rate } else { shared(rate) });
            granted = if self.is_pacing { granted.min(allowed) } else { allowed };
        }
        if now < self.yields_until {
            granted = granted.min(at_rate(shared(MAINTENANCE_FLOOR)));
        }
        let unspent = usize::try_from(self.maintenance_credit).unwrap_or(0);
        let kept = unspent.min(self.earned_credit).min(EARNED_KEPT_BYTES_MAX);
        self.earned_credit = kept + std::mem::take(&mut self.earned_bytes);
        let maintenance = granted + self.earned_credit;
        self.log_credit = self.log_credit.min(0) + log as i64;
        self.maintenance_credit = self.maintenance_credit.min(0) + maintenance as i64;
        let gap = if self.paces_maintenance && !self.is_pacing { ALLOWANCE_GAP } else { GAP };
        (self.last_grant, self.next_grant) = (now, now.after(gap));
    }

    /// Updates the pacing state; call it at the end of each event loop turn. `is_late` means that
    /// background work has fallen behind, so nothing is held back.
    pub(super) fn tick(&mut self, now: Instant, is_committing: bool, is_late: bool) {
        let is_busy = is_committing || now < self.busy_until;
        let may_hold = !is_late && self.piece_bytes > 0;
        (self.now, self.is_pacing) = (now, may_hold && is_busy);
        self.paces_maintenance = may_hold && (is_busy || self.lowest_allowance().is_some());
        if !is_committing && now >= self.next_grant {
            self.grant(0, now);
        }
    }

    /// When [`DiskScheduler::tick`] next grants credit, if a request waits for it.
    pub(super) fn deadline(&self, is_committing: bool) -> Option<Instant> {
        (!is_committing && self.has_waiting()).then_some(self.next_grant)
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
        while self.maintenance_credit > 0
            && let Some(request) = self.queues[WorkClass::Maintenance as usize].pop_front()
        {
            self.maintenance_credit -= self.cost(&request.op) as i64;
            out.push(request);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{AnsweringDisk, DiskDone, FileHandle, FileName, OpenMode};

    const MIB: usize = 1 << 20;

    fn opened() -> FileHandle {
        let open =
            DiskOp::Open { path: FileName::new("a"), mode: OpenMode::ReadOnly, create: false };
        let Ok(DiskDone::Opened { file, .. }) = AnsweringDisk::new(0).answer(open) else {
            panic!()
        };
        file
    }

    /// The megabytes that maintenance reads during 100 commits of 1 MiB in one second.
    fn maintenance_reads(is_maintained: bool, yields: bool) -> usize {
        let file = opened();
        let (mut scheduler, mut released) = (DiskScheduler::new(MIB / 4), Vec::new());
        for token in 0..1000 {
            let op = DiskOp::Read { file: file.clone(), position: 0, len: MIB };
            scheduler.hold(WorkClass::Maintenance, DiskRequest { owner: 0, token, op });
        }
        scheduler.yields_until = Instant::new(if yields { u64::MAX } else { 0 });
        for now in (1..=100).map(|commit| Instant::new(commit * 10_000_000)) {
            scheduler.appended(MIB, is_maintained);
            scheduler.committed(MIB, now);
            scheduler.tick(now, true, false);
            scheduler.release_maintenance(&mut released);
        }
        released.len()
    }

    /// A move has one small request at a time, so it spends the credit of a commit over many grants.
    #[test]
    fn a_move_that_yields_keeps_up_with_rare_and_large_commits_to_its_partition() {
        let (mut scheduler, mut released) = (DiskScheduler::new(MIB / 4), Vec::new());
        scheduler.yields_until = Instant::new(u64::MAX);
        let file = opened();
        for millisecond in 1..=1000 {
            let now = Instant::new(millisecond * 1_000_000);
            if millisecond % 50 == 1 {
                scheduler.appended(MIB, true);
                scheduler.committed(MIB, now);
            }
            if !scheduler.has_waiting() {
                let op = DiskOp::Read { file: file.clone(), position: 0, len: MIB / 4 };
                scheduler.hold(WorkClass::Maintenance, DiskRequest { owner: 0, token: 0, op });
            }
            scheduler.tick(now, false, false);
            scheduler.release_maintenance(&mut released);
        }
        assert!((60..=65).contains(&(released.len() / 4)), "{} MiB", released.len() / 4);
    }

    #[test]
    fn the_floors_of_many_shards_do_not_add_up() {
        let total_mib = |shards: u32, yields: bool| {
            let mut scheduler = DiskScheduler::new(64 * MIB);
            scheduler.other_jobs = shards - 1;
            match yields {
                true => scheduler.yields_until = Instant::new(u64::MAX),
                false => scheduler.allowance = NonZeroU64::new(SHARD_FLOOR),
            }
            scheduler.committed(0, Instant::new(100_000_000));
            (10 * shards as usize * scheduler.maintenance_credit as usize).div_ceil(MIB)
        };
        assert_eq!([1, 4, 192].map(|shards| total_mib(shards, true)), [4, 16, 16]);
        assert_eq!([1, 16, 192].map(|shards| total_mib(shards, false)), [1, 16, 16]);
    }

    #[test]
    fn maintenance_saves_only_a_bounded_part_of_what_it_has_earned() {
        let mut scheduler = DiskScheduler::new(MIB / 4);
        for now in (1..=100).map(|commit| Instant::new(commit * 10_000_000)) {
            scheduler.appended(MIB, true);
            scheduler.committed(MIB, now);
        }
        assert!(scheduler.maintenance_credit < 8 * MIB as i64, "{}", scheduler.maintenance_credit);
    }

    #[test]
    fn maintenance_is_slow_beside_other_topics_and_keeps_up_with_its_own() {
        assert!((30..35).contains(&maintenance_reads(false, false)));
        assert!((300..320).contains(&maintenance_reads(true, false)));
    }

    #[test]
    fn maintenance_yields_down_to_its_floor_and_still_keeps_up_with_its_own_topics() {
        assert!((4..=5).contains(&maintenance_reads(false, true)));
        assert!((300..306).contains(&maintenance_reads(true, true)));
    }
}
