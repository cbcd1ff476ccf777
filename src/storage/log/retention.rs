//! Retention of a log. The log start offset advances, and once that is durable, the files of
//! earlier segments are removed one at a time.
//!
//! A segment's age is that of its newest record. A record without a time ages from its append
//! ([`Untimed`]). A segment without records expires with the next one. There is no
//! `file.delete.delay.ms`: readers hold open files, which stay readable until closed.

use core::time::Duration;
use std::collections::VecDeque;

use super::active::Active;
use super::segment::{FileKind, SealedSegment, file_name};
use super::token::{Step, Token};
use super::{Log, Place, SeenTimes, Untimed};
use crate::config::CopyLag;
use crate::io::{DiskOp, DiskQueue, FileName};
use crate::planted::{Bug, planted};
use crate::types::{Offset, Position, Timestamp};

/// How much of a log is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetentionLimits {
    /// A segment expires once all its records are older than this. `None` means no limit.
    pub age_max: Option<Duration>,
    /// Size limit. The oldest segment expires if the rest of the log has at least this many bytes.
    pub bytes_max: Option<u64>,
}

/// Information about a segment that must be loaded before the segment can be evaluated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lack {
    /// The segment's time index.
    Times(Offset),
    /// The largest timestamp among the segment's batches, found by scanning them.
    Batches(Offset),
    /// The timestamp of the segment's first batch.
    First(Offset),
    /// The modification time of the segment's file.
    Modified(Offset),
    /// The active segment has batches of an earlier run. It must be sealed before they can be read.
    Seal,
}

/// The result of a retention check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expired {
    /// The new log start offset. Never below the current one.
    pub start_offset: Offset,
    /// Set if the whole active segment has expired, so it must be sealed.
    pub with_active: bool,
    /// Information that must be loaded to decide whether further segments have expired.
    pub lack: Option<Lack>,
}

/// Totals removed by retention and compaction since startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Removed {
    /// Number of segments removed because they lay below the log start offset.
    pub segments: u64,
    pub bytes: u64,
    /// Bytes removed by compaction.
    pub compacted_bytes: u64,
}

/// Files that are to be removed.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// The log start offset that a restart would find.
    durable_start: Offset,
    waiting: VecDeque<FileName>,
    under_way: bool,
    pub(super) count: Removed,
}

impl Removals {
    pub(super) fn committed(&mut self, start: Offset) {
        self.durable_start = self.durable_start.max(start);
    }

    /// Lowers the durable log start offset: a log that is reset may start below its earlier start.
    pub(super) fn lower_start(&mut self, start: Offset) {
        self.durable_start = self.durable_start.min(start);
    }

    pub(super) fn removed(&mut self) {
        self.under_way = false;
    }

    /// Cancels all pending removals.
    pub(super) fn forget(&mut self) {
        self.waiting.clear();
        self.under_way = false;
    }
}

/// A segment as input to retention. `newest` is an error while its age is not known.
struct Candidate {
    end_offset: Offset,
    bytes: u64,
    newest: Result<Option<Timestamp>, Lack>,
}

impl Candidate {
    fn of(segment: &SealedSegment, horizon: Option<Timestamp>) -> Self {
        let newest = segment.newest_time(horizon);
        Self { end_offset: segment.end_offset, bytes: segment.size.get(), newest }
    }
}

/// The time of a segment's newest record. `lacks` names the cure if the batches have not been
/// seen, and if the time of their append is not known.
fn newest_time(
    seen: SeenTimes,
    horizon: Option<Timestamp>,
    lacks: [Lack; 2],
) -> Result<Option<Timestamp>, Lack> {
    let largest = seen.largest.map(|(timestamp, _)| timestamp);
    match seen.untimed {
        Untimed::Absent => Ok(largest),
        Untimed::Present { appended_until: time @ Some(_), .. } => Ok(largest.max(time)),
        // Records without a time, or a damaged index, can only make a segment look older than it
        // is. So an index that says "young" is enough.
        _ if largest.is_some() && largest >= horizon => Ok(largest),
        Untimed::Unknown => Err(lacks[0]),
        Untimed::Present { .. } => Err(lacks[1]),
    }
}

impl SealedSegment {
    /// The time of the segment's newest record, if it has one. A time before `horizon` is returned
    /// only once it is verified against the batches; a later one may be too early.
    ///
    /// # Errors
    ///
    /// Names the information that must be loaded first.
    pub fn newest_time(&self, horizon: Option<Timestamp>) -> Result<Option<Timestamp>, Lack> {
        let base = self.base_offset;
        let seen =
            SeenTimes { largest: self.largest.ok_or(Lack::Times(base))?, untimed: self.untimed };
        newest_time(seen, horizon, [Lack::Batches(base), Lack::Modified(base)])
    }
}

impl Log {
    /// Records the timestamp read from the first batch of a sealed segment.
    pub fn set_first_timestamp(&mut self, base: Offset, first: Option<Timestamp>) {
        if let Some(segment) = self.sealed_at(base) {
            segment.first_timestamp = Some(first);
        }
    }

    /// Records the modification time of a sealed segment's file.
    pub fn set_modified(&mut self, base: Offset, time: Timestamp) {
        if let Some(segment) = self.sealed_at(base) {
            segment.untimed.appended_by(time);
        }
    }

    fn sealed_at(&mut self, base: Offset) -> Option<&mut SealedSegment> {
        let at = self.sealed.binary_search_by_key(&base, |segment| segment.base_offset);
        self.sealed.get_mut(at.ok()?)
    }

    /// Notes that the last batch, whose header states no time, was appended at `now`.
    #[cold]
    pub fn untimed_appended(&mut self, now: Timestamp) {
        let active = self.active.as_mut().expect("a batch was appended");
        active.seen.untimed.appended_by(now);
        active.untimed_since.get_or_insert(now);
    }

    /// Whether the active segment has taken records without a time for longer than `age_max`.
    pub fn has_aged_untimed(&self, age_max: Duration, now: Timestamp) -> bool {
        let since = self.active.as_ref().and_then(|active| active.untimed_since);
        let age = since.and_then(|it| u64::try_from(now.get().saturating_sub(it.get())).ok());
        age.is_some_and(|millis| Duration::from_millis(millis) > age_max)
    }

    /// Finds the segments that have expired at `now`. Only segments below `visible`, the high
    /// watermark, can expire.
    pub fn expired(&self, limits: &RetentionLimits, now: Timestamp, visible: Offset) -> Expired {
        let age_max = limits.age_max.and_then(|age| i64::try_from(age.as_millis()).ok());
        let horizon = age_max.map(|age| Timestamp::new(now.get().saturating_sub(age)));
        let sealed = self.sealed.iter().map(|segment| Candidate::of(segment, horizon));
        let active = self.active.iter().filter(|active| active.size > Position::ZERO);
        let active = active.filter(|_| self.sealing.is_empty()).map(|active| Candidate {
            end_offset: self.end_offset,
            bytes: active.size.get(),
            newest: newest_time(active.seen, horizon, [Lack::Seal; 2]),
        });
        let mut over = limits.bytes_max.and_then(|max| self.size_bytes().checked_sub(max));
        let (mut start, mut lack) = (self.start_offset, None);
        for candidate in sealed.chain(active) {
            if candidate.end_offset > visible {
                break;
            }
            over = over.and_then(|over| over.checked_sub(candidate.bytes));
            if over.is_some() {
                start = start.max(candidate.end_offset);
                continue;
            }
            match (horizon, candidate.newest) {
                (None, _) => break,
                (Some(_), Err(unknown)) => {
                    lack = Some(unknown);
                    break;
                }
                (Some(horizon), Ok(Some(newest))) if newest >= horizon => break,
                (Some(_), Ok(Some(_))) => start = start.max(candidate.end_offset),
                (Some(_), Ok(None)) => {}
            }
        }
        let with_active = start == self.end_offset && start > self.start_offset;
        let with_active = with_active && self.active.is_some();
        Expired { start_offset: start, with_active, lack }
    }

    /// Whether the first segment with records from `offset` on has reached `lag`. As in Kafka, a
    /// timestamp in the future delays nothing; nor does a missing one.
    ///
    /// # Errors
    ///
    /// Names the information that must be loaded first.
    pub fn has_reached(&self, lag: CopyLag, offset: Offset, now: Timestamp) -> Result<bool, Lack> {
        // The active segment must still be closed in time, or steady writes would delay it for ever.
        let Some(segment) = self.sealed_after(offset) else { return Ok(true) };
        if lag.bytes.is_some_and(|bytes| self.bytes_from(segment.end_offset) >= bytes) {
            return Ok(true);
        }
        let Some(age_min) = lag.age else { return Ok(false) };
        let largest = segment.largest.ok_or(Lack::Times(segment.base_offset))?;
        let age =
            largest.and_then(|(at, _)| u64::try_from(now.get().saturating_sub(at.get())).ok());
        Ok(age.is_none_or(|millis| Duration::from_millis(millis) >= age_min))
    }

    /// Starts a scan of the sealed segment at `base`.
    pub fn scan(&self, base: Offset) -> Option<super::SegmentScan> {
        let segment = self.sealed_segment(base)?;
        let path = segment.path(self.directory(), FileKind::Log);
        Some(super::SegmentScan::new(path, base, segment.size))
    }

    /// Records the result of a full scan.
    pub fn verified(&mut self, base: Offset, seen: SeenTimes) {
        if let Some(segment) = self.sealed_at(base) {
            (segment.largest, segment.untimed) = (Some(seen.largest), seen.untimed);
        }
    }

    /// Advances the log start offset. Files are removed after [`Log::start_committed`].
    ///
    /// # Panics
    ///
    /// If `start` is below the log start offset or above the log end offset.
    pub fn advance_start(&mut self, start: Offset) {
        assert!((self.start_offset..=self.end_offset).contains(&start));
        self.start_offset = start;
    }

    /// Seals the active segment; the next append starts a new one. An empty active segment is not
    /// sealed, because its successor would have the same base offset.
    pub fn end_active(&mut self, snapshot: Option<Vec<u8>>, queue: &mut DiskQueue<'_>) {
        let has_batches = |active: &mut Active| active.size > Position::ZERO;
        let Some(active) = self.active.take_if(has_batches) else { return };
        self.tail.end_segment();
        self.stopped = Some(Place { segment_base_offset: self.end_offset, ..Place::default() });
        self.seal(active, self.end_offset, snapshot);
        self.pump(queue);
    }

    /// Notes that the log start offset is durable, so earlier segments can be removed.
    pub fn start_committed(&mut self, start: Offset, queue: &mut DiskQueue<'_>) {
        self.removals.committed(start);
        self.remove_old(queue);
    }

    /// Totals removed since startup.
    pub fn removed(&self) -> Removed {
        self.removals.count
    }

    /// Drops the segments before the durable log start offset, and queues the removal of the next
    /// file.
    pub fn remove_old(&mut self, queue: &mut DiskQueue<'_>) {
        let durable = if planted(Bug::RemoveBeforeLogStart) {
            self.start_offset
        } else {
            self.removals.durable_start
        };
        let checkpointed = self.checkpointed;
        let is_free = !self.is_claimed;
        let is_old = |first: &mut SealedSegment| {
            is_free && first.end_offset <= durable && first.base_offset < checkpointed
        };
        while let Some(first) = self.sealed.pop_front_if(is_old) {
            self.layout += 1;
            self.removals.count.segments += 1;
            self.removals.count.bytes += first.size.get();
            let names = FileKind::ALL.map(|kind| file_name(first.base_offset, kind));
            let paths = names.map(|name| self.directory.join(&name));
            self.removals.waiting.extend(paths);
        }
        if self.removals.under_way {
            return;
        }
        if let Some(path) = self.removals.waiting.pop_front() {
            self.removals.under_way = true;
            let token = Token { step: Step::Remove, serial: 0, number: 0 };
            queue.push(token.encode(), DiskOp::Remove { path });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogDirectory;

    const DAY: i64 = 86_400_000;

    fn segment(base: i64, end: i64, largest: Option<i64>) -> SealedSegment {
        let (base, end) = (Offset::new(base), Offset::new(end));
        let mut segment = SealedSegment::new(base, end, Position::new(100));
        segment.largest = Some(largest.map(|largest| (Timestamp::new(largest), base)));
        segment.untimed = Untimed::Absent;
        segment
    }

    fn log(segments: Vec<SealedSegment>) -> Log {
        let mut log = Log::new(&LogDirectory::only("/data"), "a-0", Vec::new());
        log.end_offset = segments.last().map_or(Offset::ZERO, |last| last.end_offset.plus(5));
        log.sealed = segments.into();
        log
    }

    fn expired(log: &Log, days: Option<u64>, bytes_max: Option<u64>) -> (i64, Option<Lack>) {
        let age_max = days.map(|days| Duration::from_secs(days * 86_400));
        let limits = RetentionLimits { age_max, bytes_max };
        let expired = log.expired(&limits, Timestamp::new(10 * DAY), log.end_offset);
        assert!(!expired.with_active);
        (expired.start_offset.get(), expired.lack)
    }

    #[test]
    fn segments_go_by_age_in_their_order() {
        let days = [Some(2), Some(1), Some(5), Some(1)];
        let segments = (0..)
            .zip(days)
            .map(|(at, day)| segment(at * 10, at * 10 + 10, day.map(|day| day * DAY)));
        let log = log(segments.collect());
        assert_eq!(expired(&log, None, None), (0, None));
        assert_eq!(expired(&log, Some(9), None), (0, None), "as old as may be");
        assert_eq!(expired(&log, Some(7), None), (20, None));
        assert_eq!(expired(&log, Some(4), None), (40, None));
    }

    #[test]
    fn a_segment_without_records_goes_with_the_one_behind_it() {
        let none = |at| segment(at, at + 10, None);
        let log = log(vec![none(0), segment(10, 20, Some(DAY)), none(20), none(30)]);
        assert_eq!(expired(&log, Some(9), None), (0, None));
        assert_eq!(expired(&log, Some(8), None), (20, None));
    }

    #[test]
    fn segments_go_by_size_and_never_below_it() {
        let log = log((0..4).map(|at| segment(at * 10, at * 10 + 10, None)).collect());
        assert_eq!(expired(&log, None, Some(400)), (0, None));
        assert_eq!(expired(&log, None, Some(301)), (0, None));
        assert_eq!(expired(&log, None, Some(300)), (10, None));
        assert_eq!(expired(&log, None, Some(150)), (20, None));
    }

    #[test]
    fn nothing_above_the_high_watermark_goes() {
        let log = log((0..4).map(|at| segment(at * 10, at * 10 + 10, Some(DAY))).collect());
        let limits = RetentionLimits { age_max: Some(Duration::ZERO), bytes_max: Some(0) };
        let visible = log.expired(&limits, Timestamp::new(10 * DAY), Offset::new(29));
        assert_eq!(visible.start_offset.get(), 20);
    }

    /// An index that lost its last entries makes a segment look older than it is.
    #[test]
    fn an_index_alone_decides_only_what_stays() {
        let mut one = segment(0, 10, Some(DAY));
        one.untimed = Untimed::Unknown;
        let mut log = log(vec![one, segment(10, 20, Some(DAY))]);
        assert_eq!(expired(&log, Some(9), None), (0, None));
        assert_eq!(expired(&log, Some(8), None), (0, Some(Lack::Batches(Offset::ZERO))));
        let largest = Some((Timestamp::new(DAY), Offset::ZERO));
        log.verified(Offset::ZERO, SeenTimes { largest, untimed: Untimed::Absent });
        assert_eq!(expired(&log, Some(8), None), (20, None));
        log.sealed[0].largest = None;
        assert_eq!(expired(&log, Some(8), None), (0, Some(Lack::Times(Offset::ZERO))));
    }
}
