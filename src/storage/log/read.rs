//! Resolves an offset to ranges in memory and in files.
//!
//! A read never blocks. It returns a [`Load`] for the missing data, the caller loads it, and the
//! read resumes. In between, the read holds only the loaded bytes.

use core::cmp::Ordering;
use core::fmt;
use std::sync::Arc;

use smallvec::SmallVec;

use super::offset_index::OffsetIndex;
use super::segment::{FileKind, INDEX_BYTES_MAX, SealedSegment, file_name};
use super::tail::{Found, Ranges};
use super::time_index::TimeIndex;
use super::transaction_index::{AbortedSearch, AbortedTransaction};
use super::{Log, Place};
use crate::io::{
    DiskDone, DiskError, DiskOp, DiskResult, FileHandle, MemoryRange, OpenMode, round_down_to_block,
};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::types::{Offset, Position};

/// Minimum bytes read from a segment file when scanning for a batch header. The wanted batch is
/// usually within this distance of an index entry; larger batches each have their own entry.
const WINDOW_BYTES: u64 = 8 << 10;

/// A range of a log's bytes, in memory or in a segment file, ready to be sent.
#[derive(Clone, Debug)]
pub enum Part {
    Memory(MemoryRange),
    /// Bytes of a segment that will not be written again.
    File {
        /// The file, as it was when the read began.
        file: FileHandle,
        position: u64,
        len: u64,
    },
}

impl Part {
    /// Length in bytes.
    pub fn len(&self) -> u64 {
        match self {
            Self::Memory(range) => range.len() as u64,
            Self::File { len, .. } => *len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Parts in log order.
pub type Parts = SmallVec<Part, 2>;

/// Data that must be loaded before a read can continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    /// A sealed segment's offset index.
    Offsets(Offset),
    /// A sealed segment's time index.
    Times(Offset),
    /// A sealed segment's transaction index.
    Aborted(Offset),
    /// A segment's open file.
    File(Offset),
    /// Bytes of a segment.
    Bytes {
        segment_base_offset: Offset,
        /// Position of the first byte in the segment.
        position: Position,
        len: usize,
    },
}

/// Why a read failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadError {
    /// The disk request failed.
    Disk(DiskError),
    /// The segment has no valid record batch at this place.
    Corrupt(Place),
    /// The transaction index of the segment is damaged.
    CorruptAborted(Offset),
    /// The log start offset has moved past the requested offset.
    BelowLogStart,
    /// A truncation has removed part of the requested range.
    Truncated,
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(error) => write!(f, "cannot be read: {error}"),
            Self::CorruptAborted(base) => {
                write!(f, "{} is damaged", file_name(*base, FileKind::TransactionIndex))
            }
            Self::BelowLogStart | Self::Truncated => f.write_str("what was to be read is deleted"),
            Self::Corrupt(place) => write!(
                f,
                "segment {} is damaged at byte {}",
                place.segment_base_offset, place.position
            ),
        }
    }
}

/// The outcome of one attempt: a result, or a request to load data first.
#[derive(Debug)]
pub enum Step<T> {
    Done(T),
    /// Load this, then retry.
    Load(Load),
}

/// Unwraps a `Step::Done`, or returns the `Step::Load` to the caller.
macro_rules! done {
    ($step:expr) => {
        match $step {
            Step::Done(value) => value,
            Step::Load(load) => return Ok(Step::Load(load)),
        }
    };
}
pub(super) use done;

/// Bytes of a segment that were loaded.
#[derive(Clone, Debug)]
struct Window {
    segment_base_offset: Offset,
    position: Position,
    bytes: MemoryRange,
}

/// A position for walking batches, with the bytes loaded for it.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    pub(super) place: Place,
    window: Option<Window>,
}

impl Cursor {
    pub(super) fn at(place: Place) -> Self {
        Self { place, window: None }
    }

    /// Supplies the bytes read for a [`Load::Bytes`].
    pub(super) fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        let Load::Bytes { segment_base_offset, position, .. } = load else {
            unreachable!("only bytes are kept with a read")
        };
        self.window = Some(Window { segment_base_offset, position, bytes });
    }

    pub(super) fn header(&self, log: &Log) -> Result<Step<BatchHeader>, ReadError> {
        let mut header = [0; HEADER_BYTES];
        let ranges = done!(self.bytes(log, HEADER_BYTES as u64)?);
        let mut filled = 0;
        for range in &ranges {
            header[filled..filled + range.len()].copy_from_slice(range);
            filled += range.len();
        }
        let corrupt = ReadError::Corrupt(self.place);
        if filled < HEADER_BYTES {
            return Err(corrupt);
        }
        Ok(Step::Done(BatchHeader::decode(&header).map_err(|_| corrupt)?))
    }

    /// Advances past one batch.
    pub(super) fn advance(&mut self, batch_bytes: usize) {
        self.place.position = self.place.position.plus(batch_bytes as u64);
    }

    /// Returns `len` bytes at the cursor, from the in-memory tail, from the bytes loaded from the
    /// file, or from both. Returns fewer only at the end of the segment.
    pub(super) fn bytes(&self, log: &Log, len: u64) -> Result<Step<Ranges>, ReadError> {
        let Place { segment_base_offset, position } = self.place;
        let size = log.segment_size(segment_base_offset).ok_or(ReadError::Corrupt(self.place))?;
        let end = position.plus(len).min(size);
        let mut at = position;
        let mut ranges = Ranges::new();
        while at < end {
            let wanted = end.get() - at.get();
            let tail = log.tail.ranges(segment_base_offset, at, wanted);
            if let Some(first) = tail.first()
                && !first.is_empty()
            {
                at = at.plus(tail.iter().map(|range| range.len() as u64).sum());
                ranges.extend(tail);
                continue;
            }
            match self.loaded_range(segment_base_offset, at, wanted) {
                Some(range) => {
                    at = at.plus(range.len() as u64);
                    ranges.push(range);
                }
                // Load from the cursor rather than from `at`: only the latest load is kept, so it
                // must cover the whole range.
                None => return Ok(Step::Load(log.load_bytes(self.place, len, at))),
            }
        }
        Ok(Step::Done(ranges))
    }

    fn loaded_range(&self, base: Offset, at: Position, wanted: u64) -> Option<MemoryRange> {
        let window = self.window.as_ref().filter(|window| window.segment_base_offset == base)?;
        let from = at.get().checked_sub(window.position.get())?;
        let from = usize::try_from(from).ok().filter(|from| *from < window.bytes.len())?;
        let to = window.bytes.len().min(from + usize::try_from(wanted).ok()?);
        Some(window.bytes.slice(from..to))
    }
}

/// The batch boundary at which a read must stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadEnd {
    pub offset: Offset,
    /// The place of `offset`, if known, which saves a search.
    pub place: Option<Place>,
}

/// The range and size limits of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadLimits {
    /// The first batch returned holds this offset.
    pub offset: Offset,
    pub end: ReadEnd,
    /// At most this many bytes; the last batch may be cut off.
    pub bytes_max: u64,
    /// The first batch is returned whole however large it is.
    pub first_whole: bool,
}

/// A read in progress.
#[derive(Debug)]
pub struct Read {
    limits: ReadLimits,
    /// The log's layout version when the read began. The read restarts if the version changes.
    layout: Option<u64>,
    first: BatchSearch,
    /// Looks for the end of the read, once the first batch is found.
    end: Option<Box<BatchSearch>>,
    aborted: Option<Box<AbortedSearch>>,
}

impl Read {
    pub fn new(limits: ReadLimits) -> Self {
        Self { limits, layout: None, first: BatchSearch::default(), end: None, aborted: None }
    }

    /// A read that also finds the aborted transactions among its records.
    pub fn with_aborted(limits: ReadLimits) -> Self {
        Self { aborted: Some(Box::default()), ..Self::new(limits) }
    }

    pub fn offset(&self) -> Offset {
        self.limits.offset
    }

    /// Takes the aborted transactions that a finished read found. The list may include transactions
    /// that begin after the last record read.
    pub fn take_aborted(&mut self) -> Vec<AbortedTransaction> {
        self.aborted.take().map(|search| search.found).unwrap_or_default()
    }

    /// Advances the read as far as possible without I/O.
    ///
    /// # Errors
    ///
    /// The segment is corrupt or unreadable, or the requested range has been deleted.
    pub fn step(&mut self, log: &Log) -> Result<Step<Parts>, ReadError> {
        self.begin(log)?;
        let ReadLimits { offset, end, .. } = self.limits;
        let (place, first_bytes) = done!(self.first.step(log, offset)?);
        let base = place.segment_base_offset;
        let limit = done!(self.limit(log, base)?);
        let len =
            self.bytes_wanted(first_bytes).min(limit.get().saturating_sub(place.position.get()));
        let parts = match self.first.cursor {
            None => {
                log.tail.ranges(base, place.position, len).into_iter().map(Part::Memory).collect()
            }
            Some(_) => {
                let whole = log.whole_batches(place, len, first_bytes);
                // If the second batch may be cut off, an empty first one comes alone. Its length then
                // shows that the read has no record.
                let is_cut = whole == len && place.position.plus(len) < limit;
                let is_alone = is_cut && first_bytes == HEADER_BYTES as u64;
                done!(log.parts(place, if is_alone { len.min(first_bytes) } else { whole })?)
            }
        };
        if let Some(search) = self.aborted.as_mut().filter(|_| len > 0) {
            done!(search.step(log, offset, end.offset.min(log.segment_end_offset(base))));
        }
        Ok(Step::Done(parts))
    }

    /// Like [`Read::step`], but stops at the header of the first batch.
    ///
    /// # Errors
    ///
    /// As for [`Read::step`].
    pub fn header_step(&mut self, log: &Log) -> Result<Step<BatchHeader>, ReadError> {
        self.begin(log)?;
        let (place, _) = done!(self.first.step(log, self.limits.offset)?);
        self.first.cursor.get_or_insert_with(|| Cursor::at(place)).header(log)
    }

    fn begin(&mut self, log: &Log) -> Result<(), ReadError> {
        if self.layout.replace(log.layout).is_some_and(|before| before != log.layout) {
            (self.first, self.end) = (BatchSearch::default(), None);
            self.aborted = self.aborted.take().map(|_| Box::default());
            // Compaction may have moved batches, so forget the byte position at which the read
            // ends. It is looked up again from the end offset.
            self.limits.end.place = None;
            if self.limits.end.offset > log.end_offset {
                return Err(ReadError::Truncated);
            }
        }
        match self.limits.offset < log.start_offset {
            true => Err(ReadError::BelowLogStart),
            false => Ok(()),
        }
    }

    /// Supplies the bytes read for a [`Load::Bytes`].
    pub fn loaded(&mut self, load: Load, bytes: MemoryRange) {
        let end = self.end.as_deref_mut().filter(|_| !self.first.is_loading);
        if let Some(cursor) = &mut end.unwrap_or(&mut self.first).cursor {
            cursor.loaded(load, bytes);
        }
    }

    /// How far the segment at `base` may be read.
    fn limit(&mut self, log: &Log, base: Offset) -> Result<Step<Position>, ReadError> {
        let size = log.segment_size(base).unwrap_or(Position::ZERO);
        let ReadEnd { offset, place } = self.limits.end;
        let end = match place {
            _ if planted(Bug::ReadUnreplicated) => log.durable_end.max(place.unwrap_or(log.end())),
            Some(place) => place,
            None if offset >= log.segment_end_offset(base) => return Ok(Step::Done(size)),
            None => done!(self.end.get_or_insert_default().step(log, offset)?).0,
        };
        Ok(Step::Done(match end.segment_base_offset.cmp(&base) {
            Ordering::Less => Position::ZERO,
            Ordering::Equal => end.position.min(size),
            Ordering::Greater => size,
        }))
    }

    /// The number of bytes to read, given the first batch's size. Returns 0 if that batch does not
    /// fit: a consumer cannot use a partial batch.
    fn bytes_wanted(&self, first_bytes: u64) -> u64 {
        match self.limits.bytes_max {
            bytes_max if self.limits.first_whole => bytes_max.max(first_bytes),
            bytes_max if bytes_max < first_bytes => 0,
            bytes_max => bytes_max,
        }
    }
}

/// The last offset that an index entry names, until a walk from the entry's position has met the
/// batch that ends there. A stale entry may point at other batches. That batch is usually the first
/// one, but Kafka's followers and its cleaner have indexed several batches by one entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Landing(pub(super) Option<Offset>);

impl Landing {
    /// Checks the walk's next batch. Returns true if the batch shows that the entry is wrong.
    pub(super) fn is_missed_by(&mut self, header: &BatchHeader) -> bool {
        let last = header.last_offset();
        self.0.take_if(|named| last >= *named).is_some_and(|named| last != named)
    }

    /// Ends the check. Returns true if the walk has not confirmed the entry.
    pub(super) fn give_up(&mut self) -> bool {
        self.0.take().is_some()
    }
}

/// Finds the batch that holds an offset, or the next one.
#[derive(Debug, Default)]
pub(super) struct BatchSearch {
    /// `None` if the batch is in the in-memory tail.
    pub(super) cursor: Option<Cursor>,
    landing: Landing,
    /// Set if the index was wrong, so the segment is scanned from its start.
    index_distrusted: bool,
    is_loading: bool,
}

impl BatchSearch {
    /// Advances the search. When done, returns the place and length of the batch for `offset`.
    #[inline]
    pub(super) fn step(
        &mut self,
        log: &Log,
        offset: Offset,
    ) -> Result<Step<(Place, u64)>, ReadError> {
        if self.cursor.is_none()
            && let Some(Found { segment_base_offset, position, bytes }) = log.tail.find(offset)
        {
            return Ok(Step::Done((Place { segment_base_offset, position }, bytes as u64)));
        }
        self.is_loading = true;
        let bytes = done!(self.find(log, offset)?);
        self.is_loading = false;
        Ok(Step::Done((self.cursor.as_ref().expect("found").place, bytes)))
    }

    /// Moves the cursor to the batch that holds `offset` and returns the batch's length.
    fn find(&mut self, log: &Log, offset: Offset) -> Result<Step<u64>, ReadError> {
        if self.cursor.is_none() {
            let (place, landing) = done!(log.floor(offset));
            self.cursor = Some(Cursor::at(place));
            self.landing = Landing(landing);
        }
        loop {
            let cursor = self.cursor.as_mut().expect("just made");
            let first = cursor.place.segment_base_offset;
            let size = log.segment_size(first).unwrap_or(Position::ZERO);
            if cursor.place.position >= size {
                if self.landing.give_up() {
                    self.distrust_index();
                    continue;
                }
                // The offset is in a gap that compaction left at the segment's end.
                let next = log.segment_after(first).ok_or(ReadError::Corrupt(cursor.place))?;
                cursor.place = Place { segment_base_offset: next, position: Position::ZERO };
                continue;
            }
            let header = match cursor.header(log) {
                Ok(step) => done!(step),
                Err(error @ ReadError::Disk(_)) => return Err(error),
                Err(error) if self.index_distrusted => return Err(error),
                Err(_) => {
                    self.distrust_index();
                    continue;
                }
            };
            if self.landing.is_missed_by(&header) {
                self.distrust_index();
                continue;
            }
            let is_last = cursor.place.position.plus(header.total_bytes() as u64) >= size;
            let skips = planted(Bug::SkipBehindGap) && header.base_offset > offset && !is_last;
            if header.last_offset() >= offset && !skips {
                return Ok(Step::Done(header.total_bytes() as u64));
            }
            cursor.advance(header.total_bytes());
        }
    }

    fn distrust_index(&mut self) {
        (self.index_distrusted, self.landing) = (true, Landing(None));
        let cursor = self.cursor.as_mut().expect("an index was used");
        cursor.place.position = Position::ZERO;
    }
}

impl Log {
    pub(super) fn sealed_segment(&self, base: Offset) -> Option<&SealedSegment> {
        let at = self.sealed.binary_search_by_key(&base, |segment| segment.base_offset).ok()?;
        self.sealed.get(at)
    }

    fn sealed_segment_mut(&mut self, base: Offset) -> Option<&mut SealedSegment> {
        let at = self.sealed.binary_search_by_key(&base, |segment| segment.base_offset).ok()?;
        self.sealed.get_mut(at)
    }

    /// The base offsets of all segments, oldest first.
    pub fn segment_bases(&self) -> impl DoubleEndedIterator<Item = Offset> {
        let sealed = self.sealed.iter().map(|segment| segment.base_offset);
        let sealing = self.sealing.iter().map(super::active::Sealing::base);
        sealed.chain(sealing).chain(self.active.iter().map(super::active::Active::base))
    }

    pub fn segment_after(&self, base: Offset) -> Option<Offset> {
        self.segment_bases().find(|other| *other > base)
    }

    /// The offset at which the next segment begins, or the log ends.
    pub(super) fn segment_end_offset(&self, base: Offset) -> Offset {
        let sealing = self.sealing.iter().find(|sealing| sealing.base() == base);
        let sealed = || self.sealed_segment(base).map(|segment| segment.end_offset);
        sealing.map(|sealing| sealing.end_offset).or_else(sealed).unwrap_or(self.end_offset)
    }

    /// The base offset of the last segment that begins at or before `offset`.
    pub fn segment_of(&self, offset: Offset) -> Option<Offset> {
        self.segment_bases().rfind(|base| *base <= offset)
    }

    /// The size of a segment's batches, without padding or reserved space.
    pub(super) fn segment_size(&self, base: Offset) -> Option<Position> {
        if let Some(active) = self.active.as_ref().filter(|active| active.base() == base) {
            return Some(active.size);
        }
        let sealing = self.sealing.iter().find(|sealing| sealing.base() == base);
        sealing
            .map(|sealing| sealing.size)
            .or_else(|| self.sealed_segment(base).map(|segment| segment.size))
    }

    /// Looks up `offset` in the offset index. Returns a place at or before the batch that holds
    /// `offset`, and the entry's offset for a [`Landing`].
    pub(super) fn floor(&self, offset: Offset) -> Step<(Place, Option<Offset>)> {
        let segment = self.segment_of(offset);
        let base = segment.or_else(|| self.segment_bases().next()).unwrap_or_default();
        let (position, landing) = match self.offset_index(base) {
            Some(index) => index.floor(base, offset),
            None => return Step::Load(Load::Offsets(base)),
        };
        Step::Done((Place { segment_base_offset: base, position }, landing))
    }

    pub(super) fn offset_index(&self, base: Offset) -> Option<&OffsetIndex> {
        if let Some(active) = self.active.as_ref().filter(|active| active.base() == base) {
            return Some(&active.offsets);
        }
        if let Some(sealing) = self.sealing.iter().find(|sealing| sealing.base() == base) {
            return Some(&sealing.offsets);
        }
        self.sealed_segment(base)?.offsets.as_deref()
    }

    /// Shortens a read of `len` bytes from a sealed segment so that it ends at an indexed batch
    /// boundary, and returns the new length. The first batch (`first_bytes` long) is never cut off
    /// by this, even if the index is stale.
    fn whole_batches(&self, place: Place, len: u64, first_bytes: u64) -> u64 {
        let Place { segment_base_offset: base, position } = place;
        let end = position.plus(len);
        let sealed = self.sealed_segment(base).filter(|sealed| end < sealed.size);
        let index = sealed.and_then(|sealed| sealed.offsets.as_ref());
        let boundary = index.and_then(|index| index.last_start(position, end));
        boundary.map_or(len, |it| (it.get() - position.get()).max(first_bytes).min(len))
    }

    /// Returns `len` bytes from `place`, from the in-memory tail where possible and otherwise from
    /// the file.
    ///
    /// # Errors
    ///
    /// An earlier send of this file range failed because the range is unreadable.
    pub(super) fn parts(&self, place: Place, len: u64) -> Result<Step<Parts>, ReadError> {
        let Place { segment_base_offset: base, position: mut at } = place;
        let end = at.plus(len);
        let mut parts = Parts::new();
        while at < end {
            let left = end.get() - at.get();
            let before = at;
            for range in self.tail.ranges(base, at, left) {
                at = at.plus(range.len() as u64);
                parts.push(Part::Memory(range));
            }
            if at > before {
                continue;
            }
            let Some(file) = self.file_of(base) else { return Ok(Step::Load(Load::File(base))) };
            let in_memory = self.tail.start_behind(base, at).unwrap_or(end);
            let file_end = self.unchanging(base).min(in_memory);
            let len = left.min(file_end.get().saturating_sub(at.get()));
            assert!(len > 0, "what left the tail was durable");
            if let Some(error) = file.failure(at.get(), len) {
                return Err(ReadError::Disk(error));
            }
            parts.push(Part::File { file: file.clone(), position: at.get(), len });
            at = at.plus(len);
        }
        Ok(Step::Done(parts))
    }

    /// End of the part of a segment's file that is never rewritten. Beyond this position the file
    /// may hold garbage, and the valid bytes are in the in-memory tail.
    pub(super) fn unchanging(&self, base: Offset) -> Position {
        let writer = self.writer_of(base);
        let blocks = writer.map(|writer| Position::new(round_down_to_block(writer.synced())));
        blocks.or_else(|| self.segment_size(base)).unwrap_or(Position::ZERO)
    }

    /// The file of a segment, once it is open for reading.
    fn file_of(&self, base: Offset) -> Option<&FileHandle> {
        match self.writer_of(base) {
            Some(writer) => writer.reader.as_ref(),
            None => self.sealed_segment(base)?.file.as_ref(),
        }
    }

    /// The load needed to read `wanted` bytes from `place`, as far as they are on disk. `missing`
    /// is the first byte that is not in memory.
    fn load_bytes(&self, place: Place, wanted: u64, missing: Position) -> Load {
        let Place { segment_base_offset, position } = place;
        if self.file_of(segment_base_offset).is_none() {
            return Load::File(segment_base_offset);
        }
        let size = self.segment_size(segment_base_offset).unwrap_or(Position::ZERO);
        let end = position.plus(wanted.max(WINDOW_BYTES));
        let end = end.min(self.unchanging(segment_base_offset)).min(size);
        assert!(end > missing, "what left the tail was durable");
        let len = usize::try_from(end.get() - position.get()).expect("fits into memory");
        Load::Bytes { segment_base_offset, position, len }
    }

    fn writer_of(&self, base: Offset) -> Option<&super::SegmentWriter> {
        let active = self.active.iter().map(|active| &active.writer);
        let sealing = self.sealing.iter().map(|sealing| &sealing.writer);
        active.chain(sealing).find(|writer| writer.base_offset == base)
    }

    fn writer_mut_of(&mut self, base: Offset) -> Option<&mut super::SegmentWriter> {
        let active = self.active.iter_mut().map(|active| &mut active.writer);
        let sealing = self.sealing.iter_mut().map(|sealing| &mut sealing.writer);
        active.chain(sealing).find(|writer| writer.base_offset == base)
    }

    /// The disk request for a load; `None` if the segment no longer exists. Pass the result to
    /// [`Log::loaded`] or, for [`Load::Bytes`], to the read.
    pub fn load(&self, load: Load) -> Option<DiskOp> {
        match load {
            Load::Offsets(base) => self.read_file(base, FileKind::OffsetIndex),
            Load::Times(base) => self.read_file(base, FileKind::TimeIndex),
            Load::Aborted(base) => self.read_file(base, FileKind::TransactionIndex),
            Load::File(base) => {
                self.segment_size(base)?;
                let mode = OpenMode::ReadOnly;
                let path = self.directory.join(&file_name(base, FileKind::Log));
                Some(DiskOp::Open { path, mode, create: false })
            }
            Load::Bytes { segment_base_offset, position, len } => {
                let file = self.file_of(segment_base_offset)?.clone();
                Some(DiskOp::Read { file, position: position.get(), len })
            }
        }
    }

    fn read_file(&self, base: Offset, kind: FileKind) -> Option<DiskOp> {
        let path = self.sealed_segment(base)?.path(&self.directory, kind);
        Some(DiskOp::ReadFile { path, bytes_max: INDEX_BYTES_MAX })
    }

    /// The layout version, which changes whenever the sealed segments' files change.
    pub fn layout(&self) -> u64 {
        self.layout
    }

    /// Adds the replica's generation (how often this node has removed the partition) to the layout
    /// version. A read that began on a removed replica then sees a changed version and restarts,
    /// instead of using stale positions in this log's files.
    pub fn set_generation(&mut self, generation: u32) {
        self.layout += u64::from(generation) << 32;
    }

    /// Lowers `bytes_max` so that a read of the in-memory tail at `offset` ends at a batch
    /// boundary. A partial last batch would have to be sent again by the next fetch.
    pub fn whole_batches_in_tail(&self, offset: Offset, bytes_max: u64) -> u64 {
        let Some(first) = self.tail.find(offset) else { return bytes_max };
        let (segment, end) = (first.segment_base_offset, first.position.plus(bytes_max));
        let is_cut = self.segment_size(segment).is_some_and(|size| end < size);
        let last = self.tail.last_batch(segment, end).filter(|it| is_cut && *it >= first.position);
        last.map_or(bytes_max, |last| last.get() - first.position.get())
    }

    /// Drops the file handle and indexes that reads loaded for a segment. The next read reloads
    /// them.
    pub fn unload(&mut self, base: Offset) {
        if let Some(writer) = self.writer_mut_of(base) {
            writer.reader = None;
        } else if let Some(segment) =
            self.sealed_segment_mut(base).filter(|segment| !segment.is_pinned)
        {
            segment.let_go();
        }
    }

    /// Handles the result of a [`Log::load`] request. Results for [`Load::Bytes`] go to the read
    /// instead.
    ///
    /// # Errors
    ///
    /// The file cannot be read. A missing or damaged offset or time index is not an error: the
    /// segment is scanned instead.
    pub fn loaded(&mut self, load: Load, result: DiskResult) -> Result<(), ReadError> {
        let (base, bytes, file) = match (load, result) {
            (
                Load::Offsets(base) | Load::Times(base) | Load::Aborted(base),
                Ok(DiskDone::Bytes(bytes)),
            ) => (base, bytes, None),
            (Load::Offsets(base) | Load::Times(base), Err(DiskError::NotFound)) => {
                (base, Vec::new(), None)
            }
            (Load::File(base), Ok(DiskDone::Opened { file, .. })) => (base, Vec::new(), Some(file)),
            (_, Err(error)) => return Err(ReadError::Disk(error)),
            (load, Ok(done)) => unreachable!("{load:?} was answered by {done:?}"),
        };
        if let Some(writer) = self.writer_mut_of(base) {
            writer.reader = file;
            return Ok(());
        }
        // The segment may have been deleted meanwhile; the read detects that.
        let Some(segment) = self.sealed_segment_mut(base) else { return Ok(()) };
        match load {
            Load::Offsets(_) => {
                let (size, end) = (segment.size, segment.end_offset);
                segment.offsets = Some(Arc::new(OffsetIndex::parse(&bytes, base, size, end)));
            }
            Load::Times(_) => {
                let times = TimeIndex::parse(&bytes, base, segment.end_offset);
                segment.largest = Some(times.last(base));
                segment.times = Some(Arc::new(times));
            }
            Load::Aborted(_) => {
                let entries = AbortedTransaction::parse_index(&bytes);
                segment.aborted = Some(entries.ok_or(ReadError::CorruptAborted(base))?);
            }
            _ => segment.file = file,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::FileName;
    use crate::log::LogDirectory;
    use crate::types::Uuid;

    #[test]
    fn a_read_looks_for_its_end_again_after_a_compaction() {
        let place = |base, position| Place {
            segment_base_offset: Offset::new(base),
            position: Position::new(position),
        };
        let segment = |base, end, size| {
            SealedSegment::new(Offset::new(base), Offset::new(end), Position::new(size))
        };
        let directory = LogDirectory { index: 0, id: Uuid::ZERO, path: FileName::new("d") };
        let mut log = Log::new(&directory, "t-0", Vec::new());
        log.sealed = [segment(0, 10, 1000), segment(10, 20, 500)].into();
        log.end_offset = Offset::new(20);
        let (offset, end) =
            (Offset::new(5), ReadEnd { offset: Offset::new(7), place: Some(place(0, 700)) });
        let mut read = Read::new(ReadLimits { offset, end, bytes_max: 1 << 20, first_whole: true });
        read.begin(&log).unwrap();
        assert!(matches!(read.limit(&log, Offset::ZERO), Ok(Step::Done(end)) if end.get() == 700));
        log.sealed[0].size = Position::new(800);
        log.layout += 1;
        read.begin(&log).unwrap();
        assert!(matches!(
            read.limit(&log, Offset::ZERO),
            Ok(Step::Load(Load::Offsets(Offset::ZERO)))
        ));
    }
}
