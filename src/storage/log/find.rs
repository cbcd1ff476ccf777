//! Finding a batch by timestamp.

use super::largest::LargestSearch;
use super::read::{Cursor, Landing, Load, ReadError, Step, done};
use super::segment::SealedSegment;
use super::tail::Ranges;
use super::{Log, Place, Untimed};
use crate::io::MemoryRange;
use crate::record::{BatchHeader, BatchTime};
use crate::types::{Offset, Position, Timestamp};

/// The record that a timestamp search looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampTarget {
    /// The first record with this timestamp or a later one, at or after this offset.
    AtOrAfter(Timestamp, Offset),
    /// The first record with the largest timestamp of all.
    Largest,
    /// Like `Largest`, among the records with this timestamp or a later one.
    LargestSince(Timestamp),
}

impl TimestampTarget {
    /// The first record of the whole log with this timestamp or a later one.
    pub fn since(timestamp: Timestamp) -> Self {
        Self::AtOrAfter(timestamp, Offset::ZERO)
    }

    fn first_offset(self, log: &Log) -> Offset {
        match self {
            Self::AtOrAfter(_, offset) => offset.max(log.start_offset()),
            Self::Largest | Self::LargestSince(_) => log.start_offset(),
        }
    }

    fn floor(self) -> Timestamp {
        match self {
            Self::AtOrAfter(timestamp, _) | Self::LargestSince(timestamp) => timestamp,
            Self::Largest => Timestamp::new(0),
        }
    }

    fn wants_largest(self) -> bool {
        !matches!(self, Self::AtOrAfter(..))
    }
}

/// A batch whose header matches the search. Its records may not: the matching ones can be before
/// the log start offset.
#[derive(Clone, Debug)]
pub struct FoundBatch {
    pub header: BatchHeader,
    pub bytes: Ranges,
    /// The records with this timestamp or a later one match.
    pub timestamp: Timestamp,
    /// Set if the search is for the match with the largest timestamp, instead of the first match.
    pub wants_largest: bool,
    /// Records before this offset are deleted.
    pub log_start: Offset,
}

impl FoundBatch {
    /// The rest of the search, if none of the batch's records matches.
    pub fn next_target(&self) -> TimestampTarget {
        TimestampTarget::AtOrAfter(self.timestamp, self.header.next_offset())
    }
}

/// A timestamp search in progress.
#[derive(Debug)]
pub struct TimestampSearch {
    target: TimestampTarget,
    /// The log's layout version when the search began. The search restarts if the version changes.
    layout: Option<u64>,
    /// No segment before this base offset has a match.
    from: Offset,
    timestamp: Timestamp,
    /// Raises `timestamp` before the search begins. Only the batch that contains the log start
    /// offset can then have a larger one, and the search comes to that batch first.
    largest: Option<Box<LargestSearch>>,
    walk: Option<Walk>,
}

/// State of a batch-by-batch scan of one segment.
#[derive(Debug)]
pub(super) struct Walk {
    cursor: Cursor,
    landing: Landing,
}

impl Walk {
    /// A scan of the segment `base` that begins at or before `offset`.
    pub(super) fn at(log: &Log, base: Offset, offset: Offset) -> Step<Self> {
        let Some(index) = log.offset_index(base) else { return Step::Load(Load::Offsets(base)) };
        let (position, landing) = index.floor(base, offset);
        let place = Place { segment_base_offset: base, position };
        Step::Done(Self { cursor: Cursor::at(place), landing: Landing(landing) })
    }

    /// Advances to the next matching batch, and stays there. `None` is the end of the segment.
    pub(super) fn next_match(
        &mut self,
        log: &Log,
        is_match: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Step<Option<BatchHeader>>, ReadError> {
        let Self { cursor, landing } = self;
        let size = log.segment_size(cursor.place.segment_base_offset).unwrap_or(Position::ZERO);
        loop {
            let result = match (cursor.place.position < size).then(|| cursor.header(log)) {
                None => Ok(None),
                Some(Ok(Step::Load(load))) => return Ok(Step::Load(load)),
                Some(Ok(Step::Done(header))) if landing.is_missed_by(&header) => {
                    cursor.place.position = Position::ZERO;
                    continue;
                }
                Some(Ok(Step::Done(header))) if !is_match(&header) => {
                    cursor.advance(header.total_bytes());
                    continue;
                }
                Some(Ok(Step::Done(header))) => Ok(Some(header)),
                Some(Err(error @ ReadError::Corrupt(_))) => Err(error),
                Some(Err(error)) => return Err(error),
            };
            if !landing.give_up() {
                return result.map(Step::Done);
            }
            // The index may not match this segment: scan from the start.
            cursor.place.position = Position::ZERO;
        }
    }
}

impl TimestampSearch {
    pub fn new(target: TimestampTarget) -> Self {
        let timestamp = target.floor();
        let largest = target.wants_largest().then(|| Box::new(LargestSearch::new(timestamp)));
        Self { target, layout: None, from: Offset::ZERO, timestamp, largest, walk: None }
    }

    /// Advances the search as far as possible without I/O. The result is `None` if no record
    /// matches.
    ///
    /// # Errors
    ///
    /// A segment is corrupt.
    pub fn step(&mut self, log: &Log) -> Result<Step<Option<FoundBatch>>, ReadError> {
        if *self.layout.get_or_insert(log.layout) != log.layout {
            *self = Self { layout: Some(log.layout), ..Self::new(self.target) };
        }
        if let Some(largest) = &mut self.largest {
            self.timestamp = done!(largest.step(log, &mut self.walk)?);
            self.largest = None;
        }
        let (timestamp, first) = (self.timestamp, self.target.first_offset(log));
        let opens_understated = !self.target.wants_largest();
        // A batch that compaction has emptied keeps its timestamp.
        let is_match = |header: &BatchHeader| {
            let is_late_enough = header.max_timestamp >= timestamp
                || (opens_understated && header.time() == BatchTime::Understated);
            is_late_enough && header.record_count > 0 && header.next_offset() > first
        };
        loop {
            if self.walk.is_none() {
                self.walk = done!(self.next_walk(log)?);
            }
            let Some(walk) = &mut self.walk else { return Ok(Step::Done(None)) };
            if let Some(header) = done!(walk.next_match(log, is_match)?) {
                let bytes = done!(walk.cursor.bytes(log, header.total_bytes() as u64)?);
                let (wants_largest, log_start) = (self.target.wants_largest(), log.start_offset());
                let found = FoundBatch { header, bytes, timestamp, wants_largest, log_start };
                return Ok(Step::Done(Some(found)));
            }
            // The segment's matching records are deleted.
            (self.from, self.walk) = (walk.cursor.place.segment_base_offset.plus(1), None);
        }
    }

    /// Supplies the bytes read for a [`Load::Bytes`].
    pub fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        if let Some(walk) = &mut self.walk {
            walk.cursor.loaded(load, bytes);
        }
    }

    /// Begins the scan of the next segment that may have a match.
    ///
    /// No index has the batches whose headers understate their times. The search opens those that
    /// follow the last batch that is known to be too old, since records are appended roughly in the
    /// order of their times. To open all of them, it would have to read the whole log.
    fn next_walk(&self, log: &Log) -> Result<Step<Option<Walk>>, ReadError> {
        let first = self.target.first_offset(log);
        let mut bases = log.bases_from(first).filter(|base| *base >= self.from).peekable();
        while let Some(base) = bases.next() {
            let may_hide_times = log.untimed_of(base).may_hide_times();
            let offset = match done!(log.largest_of(base)) {
                None if may_hide_times => base,
                Some((largest, _)) if largest >= self.timestamp => {
                    done!(log.time_floor(base, self.timestamp))
                }
                Some((_, offset)) if may_hide_times && !self.target.wants_largest() => {
                    let next = match bases.peek() {
                        Some(next) => done!(log.largest_of(*next)),
                        None => None,
                    };
                    if next.is_some_and(|(largest, _)| largest < self.timestamp) {
                        continue;
                    }
                    offset
                }
                _ => continue,
            };
            return Ok(Step::Done(Some(done!(Walk::at(log, base, offset.max(first))))));
        }
        Ok(Step::Done(None))
    }
}

impl Log {
    /// The base offsets of the segments that may have `first` or a later offset.
    pub(super) fn bases_from(&self, first: Offset) -> impl Iterator<Item = Offset> {
        let before = self.segment_bases().skip(1).take_while(|next| *next <= first).count();
        self.segment_bases().skip(before)
    }

    /// Whether an empty time index may mean a missing file, instead of records without timestamps.
    pub(super) fn is_unverified(&self, base: Offset) -> bool {
        self.sealed_segment(base).is_some_and(|it| it.untimed == Untimed::Unknown)
    }

    fn untimed_of(&self, base: Offset) -> Untimed {
        let active = self.active.iter().filter(|it| it.base() == base).map(|it| it.seen.untimed);
        let sealing = self.sealing.iter().filter(|it| it.base() == base).map(|it| it.untimed);
        let sealed = self.sealed_segment(base).map(|it| it.untimed);
        sealed.into_iter().chain(sealing).chain(active).next().unwrap_or_default()
    }

    /// The largest timestamp of a segment, and an offset in the batch that contains it.
    pub(super) fn largest_of(&self, base: Offset) -> Step<Option<(Timestamp, Offset)>> {
        if let Some(active) = self.active.as_ref().filter(|active| active.base() == base) {
            return Step::Done(active.largest());
        }
        if let Some(sealing) = self.sealing.iter().find(|sealing| sealing.base() == base) {
            return Step::Done(sealing.times.last(base));
        }
        match self.sealed_segment(base) {
            Some(SealedSegment { largest: Some(largest), .. }) => Step::Done(*largest),
            Some(_) => Step::Load(Load::Times(base)),
            None => Step::Done(None),
        }
    }

    fn time_floor(&self, base: Offset, timestamp: Timestamp) -> Step<Offset> {
        if let Some(active) = self.active.as_ref().filter(|active| active.base() == base) {
            return Step::Done(active.times.floor(base, timestamp));
        }
        if let Some(sealing) = self.sealing.iter().find(|sealing| sealing.base() == base) {
            return Step::Done(sealing.times.floor(base, timestamp));
        }
        match self.sealed_segment(base).and_then(|segment| segment.times.as_ref()) {
            Some(times) => Step::Done(times.floor(base, timestamp)),
            None => Step::Load(Load::Times(base)),
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::log::offset_index::OffsetIndex;
    use crate::log::{Chunks, LogDirectory, LogSettings};
    use crate::record::{BatchBuilder, BatchOptions, HEADER_BYTES, NewRecord};
    use crate::types::Instant;

    /// A log with one record for each timestamp, two records per segment. A negated timestamp
    /// stands for a batch without records.
    fn log(timestamps: &[i64]) -> Log {
        let mut chunks = Chunks::new(1 << 20);
        let mut log = Log::new(&LogDirectory::only("/data"), "a-0", Vec::new());
        for (offset, timestamp) in (0..).zip(timestamps) {
            let options = BatchOptions { base_offset: Offset::new(offset), ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            let (is_empty, timestamp) = (*timestamp < 0, Timestamp::new(timestamp.abs()));
            let record = NewRecord { timestamp, key: None, value: Some(b"v"), headers: &[] };
            if is_empty {
                builder.extend_max_timestamp(timestamp);
                builder.extend_to(Offset::new(offset)).unwrap();
            } else {
                builder.append(&record).unwrap();
            }
            let mut bytes = Vec::new();
            builder.finish(&mut bytes).unwrap();
            let settings = LogSettings {
                segment_bytes: 2 * bytes.len() as u64,
                segment_age_max: Duration::MAX,
                index_interval_bytes: 4096,
                index_bytes_max: 1 << 20,
            };
            let header = BatchHeader::decode(&bytes).unwrap();
            let place = log.place_for(&header, &settings);
            let parts = bytes.split_at(HEADER_BYTES);
            log.append(place, &header, parts, &settings, || None, &mut chunks, Instant::new(0));
        }
        log
    }

    fn find(log: &Log, target: TimestampTarget) -> Option<i64> {
        match TimestampSearch::new(target).step(log).unwrap() {
            Step::Done(found) => found.map(|found| found.header.base_offset.get()),
            Step::Load(load) => panic!("{load:?}"),
        }
    }

    #[test]
    fn an_index_of_other_content_leads_nobody_astray() {
        let mut log = log(&[100, 200]);
        let second = log.end().position.get() / 2;
        // The wrong index entry points at another batch in the first round, and into the middle of
        // a batch in the second.
        for position in [second, 7] {
            let mut index = OffsetIndex::default();
            index.push(Offset::ZERO, Offset::ZERO, Position::new(position));
            log.active.as_mut().unwrap().offsets = index;
            let first = TimestampTarget::since(Timestamp::new(50));
            assert_eq!(find(&log, first), Some(0), "{position}");
        }
    }

    #[test]
    fn a_search_passes_empty_batches_and_continues_after_an_offset() {
        let log = log(&[-500, -600, -700, 100, 550, 560, -900]);
        let at = |(time, offset)| {
            find(&log, TimestampTarget::AtOrAfter(Timestamp::new(time), Offset::new(offset)))
        };
        assert_eq!([(0, 0), (500, 0), (600, 0)].map(at), [Some(3), Some(4), None]);
        assert_eq!([(0, 4), (0, 5), (0, 6), (0, 7)].map(at), [Some(4), Some(5), None, None]);
    }

    /// Tries all logs of five batches with three timestamps, and each log start offset.
    #[test]
    fn the_largest_timestamp_is_that_of_a_record_that_is_still_there() {
        let choices = [-3, -2, 1, 2, 3];
        for number in 0..5_usize.pow(5) {
            let times = [0, 1, 2, 3, 4].map(|at| choices[number / 5_usize.pow(at) % 5]);
            let mut log = log(&times);
            for start in 0..5 {
                log.advance_start(Offset::new(start));
                let left = (start..5).rev().filter(|at| times[*at as usize] > 0);
                let expected = left.max_by_key(|at| times[*at as usize]);
                assert_eq!(find(&log, TimestampTarget::Largest), expected, "{times:?}, {start}");
            }
        }
    }

    #[test]
    fn what_is_deleted_does_not_hide_what_follows_in_later_segments() {
        let mut log = log(&[700, 100, 900, 200, 800, 300]);
        let at = |timestamp| TimestampTarget::since(Timestamp::new(timestamp));
        assert_eq!(
            [0, 500, 800, 901].map(|it| find(&log, at(it))),
            [Some(0), Some(0), Some(2), None]
        );
        log.advance_start(Offset::new(1));
        assert_eq!([0, 500, 800].map(|it| find(&log, at(it))), [Some(1), Some(2), Some(2)]);
        log.advance_start(Offset::new(3));
        assert_eq!([0, 500, 801].map(|it| find(&log, at(it))), [Some(3), Some(4), None]);
        log.advance_start(Offset::new(4));
        assert_eq!(find(&log, TimestampTarget::Largest), Some(4));
    }
}
