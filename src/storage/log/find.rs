//! Finding a batch by timestamp.

use super::read::{Cursor, Landing, Load, ReadError, Step, done};
use super::segment::SealedSegment;
use super::tail::Ranges;
use super::{Log, Place};
use crate::io::MemoryRange;
use crate::record::BatchHeader;
use crate::types::{Offset, Position, Timestamp};

/// The record that a timestamp search looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampTarget {
    /// The first record with this timestamp or a later one, at or after this offset.
    AtOrAfter(Timestamp, Offset),
    /// The first record with the largest timestamp of all.
    Largest,
}

impl TimestampTarget {
    /// The first record of the whole log with this timestamp or a later one.
    pub fn since(timestamp: Timestamp) -> Self {
        Self::AtOrAfter(timestamp, Offset::ZERO)
    }

    fn first_offset(self, log: &Log) -> Offset {
        match self {
            Self::AtOrAfter(_, offset) => offset.max(log.start_offset()),
            Self::Largest => log.start_offset(),
        }
    }
}

/// A batch whose header matches the search. Its records may not: the matching ones can be before
/// the log start offset.
#[derive(Clone, Debug)]
pub struct FoundBatch {
    pub header: BatchHeader,
    pub bytes: Ranges,
    /// The record searched for is the batch's first one with this timestamp or a later one.
    pub timestamp: Timestamp,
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
    walk: Option<Walk>,
}

/// State of a batch-by-batch scan of one segment.
#[derive(Debug)]
struct Walk {
    cursor: Cursor,
    timestamp: Timestamp,
    landing: Landing,
}

impl TimestampSearch {
    pub fn new(target: TimestampTarget) -> Self {
        Self { target, layout: None, from: Offset::ZERO, walk: None }
    }

    /// Advances the search as far as possible without I/O. The result is `None` if no record
    /// matches.
    ///
    /// # Errors
    ///
    /// A segment is corrupt.
    pub fn step(&mut self, log: &Log) -> Result<Step<Option<FoundBatch>>, ReadError> {
        if self.layout.replace(log.layout) != Some(log.layout) {
            (self.walk, self.from) = (None, Offset::ZERO);
        }
        loop {
            if let Step::Load(load) = self.begin_walk(log) {
                return Ok(Step::Load(load));
            }
            let Some(Walk { cursor, timestamp, landing }) = &mut self.walk else {
                return Ok(Step::Done(None));
            };
            let base = cursor.place.segment_base_offset;
            let size = log.segment_size(base).unwrap_or(Position::ZERO);
            if cursor.place.position >= size {
                if landing.give_up() {
                    cursor.place.position = Position::ZERO;
                    continue;
                }
                // The scan reached the segment's end, so its matching records are deleted.
                // Try the next segment.
                let next = log.segment_after(base);
                let next = next.filter(|_| self.target != TimestampTarget::Largest);
                let Some(next) = next else { return Ok(Step::Done(None)) };
                (self.walk, self.from) = (None, next);
                continue;
            }
            let timestamp = *timestamp;
            let header = match cursor.header(log) {
                Ok(step) => done!(step),
                Err(ReadError::Corrupt(_)) if landing.give_up() => {
                    // The index does not match this segment: scan from the start.
                    cursor.place.position = Position::ZERO;
                    continue;
                }
                Err(error) => return Err(error),
            };
            if landing.is_missed_by(&header) {
                cursor.place.position = Position::ZERO;
                continue;
            }
            // A batch that compaction has emptied keeps its timestamp.
            let is_match = header.max_timestamp >= timestamp
                && header.record_count > 0
                && header.next_offset() > self.target.first_offset(log);
            if is_match && landing.give_up() {
                cursor.place.position = Position::ZERO;
                continue;
            }
            if is_match {
                let bytes = done!(cursor.bytes(log, header.total_bytes() as u64)?);
                let log_start = log.start_offset();
                let found = FoundBatch { header, bytes, timestamp, log_start };
                return Ok(Step::Done(Some(found)));
            }
            cursor.advance(header.total_bytes());
        }
    }

    /// Chooses where to start walking, if not yet chosen. Leaves `walk` unset if no segment
    /// matches.
    fn begin_walk(&mut self, log: &Log) -> Step<()> {
        if self.walk.is_none() {
            let candidate = match self.candidate(log) {
                Step::Done(candidate) => candidate,
                Step::Load(load) => return Step::Load(load),
            };
            let Some((base, offset, timestamp)) = candidate else { return Step::Done(()) };
            let Some(index) = log.offset_index(base) else {
                return Step::Load(Load::Offsets(base));
            };
            let (position, landing) = index.floor(base, offset);
            let place = Place { segment_base_offset: base, position };
            self.walk =
                Some(Walk { cursor: Cursor::at(place), timestamp, landing: Landing(landing) });
        }
        Step::Done(())
    }

    /// Supplies the bytes read for a [`Load::Bytes`].
    pub fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        if let Some(walk) = &mut self.walk {
            walk.cursor.loaded(load, bytes);
        }
    }

    /// Returns the segment to walk, the offset to start at, and the timestamp to look for.
    fn candidate(&self, log: &Log) -> Step<Option<(Offset, Offset, Timestamp)>> {
        let mut best: Option<(Offset, Offset, Timestamp)> = None;
        let (mut bases, first) = (log.segment_bases().peekable(), self.target.first_offset(log));
        while let Some(base) = bases.next() {
            let deleted = bases.peek().is_some_and(|next| *next <= first);
            if base < self.from || deleted {
                continue;
            }
            let largest = match log.largest_of(base) {
                Step::Done(largest) => largest,
                Step::Load(load) => return Step::Load(load),
            };
            let Some((largest, offset)) = largest else {
                // The time index is empty: either no record has a timestamp, or the index file is
                // missing. Unless a scan has already verified the segment, search it.
                let is_unknown = log.sealed_segment(base).is_some_and(|it| !it.is_verified);
                match self.target {
                    TimestampTarget::AtOrAfter(wanted, _) if is_unknown => {
                        return Step::Done(Some((base, base, wanted)));
                    }
                    _ => continue,
                }
            };
            match self.target {
                TimestampTarget::AtOrAfter(wanted, _) if largest >= wanted => {
                    return match log.time_floor(base, wanted) {
                        Step::Done(offset) => Step::Done(Some((base, offset.max(first), wanted))),
                        Step::Load(load) => Step::Load(load),
                    };
                }
                TimestampTarget::Largest if best.is_none_or(|(_, _, best)| largest > best) => {
                    best = Some((base, offset, largest));
                }
                _ => {}
            }
        }
        Step::Done(best)
    }
}

impl Log {
    /// The largest timestamp of a segment, and an offset in the batch that contains it.
    fn largest_of(&self, base: Offset) -> Step<Option<(Timestamp, Offset)>> {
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
