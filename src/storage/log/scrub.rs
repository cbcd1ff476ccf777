//! Checks a log's batches as stored on the device, and overwrites damaged ones with another
//! replica's copy. A repair moves no batch, so indexes and readers are not affected.

use super::patch::{self, SegmentRest};
use super::segment::{FileKind, file_name};
use super::{LeaderEpochs, Load, Log, Place, ReadStep};
use crate::io::{
    BLOCK_BYTES, DiskDone, DiskError, DiskOp, DiskResult, FileHandle, MemoryRange, OpenMode,
    round_down_to_block,
};
use crate::planted::{Bug, planted};
use crate::record::{Batch, Batches, BatchesEnd};
use crate::types::{Offset, Position};

/// Bytes per read, unless a batch is larger.
const WINDOW_BYTES: u64 = 256 << 10;

/// The replica that is checked.
#[derive(Debug)]
pub struct ScrubTarget<'a> {
    pub log: &'a mut Log,
    pub epochs: &'a LeaderEpochs,
    /// The high watermark. The scrub stops here, since other replicas do not serve later offsets.
    pub end: Offset,
    /// Compaction may have removed records below this offset.
    pub compacted_end: Offset,
    /// A batch length above this is treated as damage.
    pub batch_bytes_max: u64,
}

/// The next action that a scrub needs from its driver.
#[derive(Debug)]
pub enum ScrubWant {
    /// Run this request and pass the result to [`LogScrub::completed`].
    Disk(DiskOp),
    /// Fetch another replica's batches from [`LogScrub::offset`] on and pass them to
    /// [`LogScrub::copied`].
    Copy,
    /// The damage cannot be repaired. Carries the base offset of the next segment, if any.
    GiveUp(Option<Offset>),
    Done,
}

#[derive(Debug, Default)]
enum ScrubStage {
    #[default]
    Locating,
    Loading(Load),
    Checking,
    Damaged,
    Comparing(Vec<u8>),
    Writing(Position, MemoryRange),
    Syncing,
    Unrepaired,
}

/// A scrub of one log: a check and repair of its stored batches. It makes one request at a time,
/// and none while a compaction, move or truncation has claimed the log.
#[derive(Debug, Default)]
pub struct LogScrub {
    stage: ScrubStage,
    layout: u64,
    file: Option<FileHandle>,
    /// Place of the next batch. `offset` is the offset after the previous batch.
    place: Place,
    offset: Offset,
    /// Set while `place` comes from an index entry and the batch there is not yet verified.
    /// Meanwhile `offset` is the last offset that this batch should have.
    is_from_index: bool,
    /// The position and `offset` at the previous batch, if an offset gap precedes that batch. The
    /// gap may be a damaged base offset, which no checksum covers.
    before_gap: Option<(Position, Offset)>,
    window_bytes: u64,
    /// The end of the bytes that the read in flight takes from the file.
    read_end: Position,
    /// After a read error, the read is retried block by block. Holds the blocks read so far, with
    /// zeros for unreadable blocks.
    salvaged: Option<Vec<u8>>,
}

impl LogScrub {
    /// Creates a scrub that begins at `offset`, or at the index entry before it.
    pub fn new(offset: Offset) -> Self {
        Self { offset, ..Self::default() }
    }

    pub fn offset(&self) -> Offset {
        self.offset
    }

    pub fn place(&self) -> Place {
        self.place
    }

    /// Whether the scrub can be dropped and restarted at its offset without losing work.
    pub fn is_between_windows(&self) -> bool {
        matches!(self.stage, ScrubStage::Checking)
            && self.salvaged.is_none()
            && self.window_bytes == 0
            && !self.is_from_index
    }

    /// Restarts the scrub at its current offset if the log's segment files have changed or are
    /// about to. The saved positions and the open file are then no longer valid.
    fn follow_layout(&mut self, log: &Log) {
        let is_stale = self.layout != log.layout || log.is_claimed;
        if is_stale && !matches!(self.stage, ScrubStage::Syncing) {
            *self = Self { layout: log.layout, ..Self::new(self.offset.max(log.start_offset)) };
        }
    }

    pub fn is_syncing(&self) -> bool {
        matches!(self.stage, ScrubStage::Syncing)
    }

    pub fn ask(&mut self, target: &ScrubTarget<'_>) -> ScrubWant {
        let log = &*target.log;
        self.follow_layout(log);
        if let Some(want) = self.seek(target) {
            return want;
        }
        let base = self.place.segment_base_offset;
        let open = |mode| {
            let path = log.directory.join(&file_name(base, FileKind::Log));
            DiskOp::Open { path, mode, create: false }
        };
        ScrubWant::Disk(match (&self.stage, self.file.clone()) {
            (ScrubStage::Damaged, _) => return ScrubWant::Copy,
            (ScrubStage::Unrepaired, _) => return ScrubWant::GiveUp(log.segment_after(base)),
            (ScrubStage::Writing(..), None) => open(OpenMode::Buffered),
            (ScrubStage::Writing(at, bytes), Some(file)) => {
                DiskOp::Write { file, position: at.get(), bytes: bytes.clone() }
            }
            (ScrubStage::Syncing, Some(file)) => DiskOp::Sync { file },
            // Direct I/O, because the page cache would hide damage on the device.
            (_, None) => open(OpenMode::Direct),
            (_, Some(file)) => self.read(log, file),
        })
    }

    fn read(&mut self, log: &Log, file: FileHandle) -> DiskOp {
        let position = round_down_to_block(self.place.position.get());
        if let Some(blocks) = &self.salvaged {
            return DiskOp::Read {
                file,
                position: position + blocks.len() as u64,
                len: BLOCK_BYTES,
            };
        }
        self.read_end = self.window_end(log).min(log.unchanging(self.place.segment_base_offset));
        let len = ((self.read_end.get() - position) as usize).next_multiple_of(BLOCK_BYTES);
        DiskOp::Read { file, position, len }
    }

    /// Moves to the next batch that is stored in a file. Returns `None` if the scrub can go on with
    /// that batch, or else the action to take: load an index, or finish.
    fn seek(&mut self, target: &ScrubTarget<'_>) -> Option<ScrubWant> {
        let log = &*target.log;
        if matches!(self.stage, ScrubStage::Locating) {
            match log.floor(self.offset) {
                ReadStep::Done((place, last)) => self.enter(place, last),
                ReadStep::Load(load) => {
                    self.stage = ScrubStage::Loading(load);
                    return Some(log.load(load).map_or(ScrubWant::Done, ScrubWant::Disk));
                }
            }
        }
        while matches!(self.stage, ScrubStage::Checking) {
            let Place { segment_base_offset: base, position } = self.place;
            if self.offset < target.end && position < self.window_end(log).min(log.unchanging(base))
            {
                break;
            }
            let Some(next) = log.segment_after(base).filter(|next| *next < target.end) else {
                return Some(ScrubWant::Done);
            };
            self.enter(Place { segment_base_offset: next, position: Position::ZERO }, None);
        }
        None
    }

    fn enter(&mut self, place: Place, last_offset: Option<Offset>) {
        let last_offset = last_offset.filter(|_| place.position > Position::ZERO);
        *self = Self {
            stage: ScrubStage::Checking,
            layout: self.layout,
            place,
            is_from_index: last_offset.is_some(),
            ..Self::new(last_offset.unwrap_or(place.segment_base_offset))
        };
    }

    fn window_end(&self, log: &Log) -> Position {
        let size = log.segment_size(self.place.segment_base_offset).unwrap_or_default();
        self.place.position.plus(self.window_bytes.max(WINDOW_BYTES)).min(size)
    }

    /// Handles a disk result. Returns whether a repair has become durable.
    ///
    /// # Errors
    ///
    /// A repair could not be written or synced.
    pub fn completed(
        &mut self,
        target: &mut ScrubTarget<'_>,
        result: DiskResult,
    ) -> Result<bool, DiskError> {
        let has_written = matches!(self.stage, ScrubStage::Writing(..)) && self.file.is_some();
        // A segment that retention has removed cannot be reopened, and needs no repair.
        let is_gone =
            matches!(result, Err(DiskError::NotFound)) && self.layout != target.log.layout;
        if is_gone {
            self.stage = ScrubStage::Locating;
        }
        if is_gone || !has_written {
            self.follow_layout(target.log);
        }
        match (&self.stage, result) {
            (ScrubStage::Locating, _) => {}
            (ScrubStage::Loading(load), result) => {
                // Without its index the segment is checked from its start.
                let index = result.map_err(|_| DiskError::NotFound);
                target.log.loaded(*load, index).expect("a missing index is not an error");
                self.stage = ScrubStage::Locating;
            }
            (_, Ok(DiskDone::Opened { file, .. })) => self.file = Some(file),
            (ScrubStage::Syncing, result) => {
                result?;
                // Go back to checking at the same position, so that the repair is read back.
                (self.stage, self.file) = (ScrubStage::Checking, None);
                return Ok(true);
            }
            (ScrubStage::Writing(..), Ok(_)) => self.stage = ScrubStage::Syncing,
            (_, Err(error)) if has_written && error != DiskError::Full => return Err(error),
            (_, Err(_)) if has_written || self.file.is_none() => {
                self.stage = ScrubStage::Unrepaired
            }
            (_, result) => self.window_read(target, result),
        }
        Ok(false)
    }

    fn window_read(&mut self, target: &ScrubTarget<'_>, result: DiskResult) {
        let (log, position) = (&*target.log, self.place.position.get());
        let first = (position - round_down_to_block(position)) as usize;
        let stored = first..first + (self.read_end.get() - position) as usize;
        let read = match &result {
            Ok(DiskDone::Read(bytes)) => &bytes[..],
            _ if self.salvaged.is_none() => return self.salvaged = Some(Vec::new()),
            _ => &[],
        };
        if let Some(blocks) = &mut self.salvaged {
            let len = blocks.len() + BLOCK_BYTES;
            blocks.extend(read);
            blocks.resize(len, 0);
            if len < stored.end {
                return;
            }
        }
        let salvaged = self.salvaged.take();
        let mut bytes =
            salvaged.as_deref().unwrap_or(read).get(stored).unwrap_or_default().to_vec();
        let rest = (self.window_end(log).get() - self.read_end.get()) as usize;
        if rest > 0 && !bytes.is_empty() {
            // The window's last bytes come from memory. If they were evicted during the read, they
            // are in the file now, so return and repeat the read.
            let place = Place { position: self.read_end, ..self.place };
            let Some(rest) = log.in_memory(place, rest) else { return };
            bytes.extend(rest);
        }
        self.stage = match std::mem::take(&mut self.stage) {
            ScrubStage::Comparing(copy) => self.compare(target, &bytes, &copy, salvaged.is_some()),
            _ => self.check(target, &bytes),
        };
    }

    fn check(&mut self, target: &ScrubTarget<'_>, bytes: &[u8]) -> ScrubStage {
        let (mut batches, rest) = (Batches::new(bytes), self.rest(target));
        self.window_bytes = 0;
        for batch in batches.by_ref() {
            if self.offset >= target.end {
                return ScrubStage::Checking;
            }
            if !self.accept(&rest, &batch) {
                return self.damaged(batch.checksum_holds());
            }
        }
        let possible = bytes.len() as u64 + 1..=rest.bytes_left.min(target.batch_bytes_max);
        match batches.end() {
            _ if batches.position() > 0 => {}
            Some(BatchesEnd::Partial { bytes_needed })
                if possible.contains(&(bytes_needed as u64)) =>
            {
                self.window_bytes = bytes_needed as u64;
            }
            _ => return self.damaged(false),
        }
        ScrubStage::Checking
    }

    /// Moves past a batch if it is intact.
    fn accept(&mut self, rest: &SegmentRest<'_>, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        let follows = || match self.is_from_index {
            true => header.last_offset() <= self.offset,
            false => header.base_offset >= self.offset,
        };
        if !rest.may_hold(batch) || !follows() {
            return false;
        }
        // One of Kafka's index entries may cover several batches, and names the last one.
        if self.is_from_index && header.last_offset() < self.offset {
            self.place.position = self.place.position.plus(batch.bytes().len() as u64);
            return true;
        }
        self.before_gap =
            (header.base_offset > self.offset).then_some((self.place.position, self.offset));
        self.place.position = self.place.position.plus(batch.bytes().len() as u64);
        (self.offset, self.is_from_index) = (header.next_offset(), false);
        true
    }

    fn damaged(&mut self, is_misplaced: bool) -> ScrubStage {
        if self.is_from_index {
            // The index entry may be wrong instead of the batch: retry from an earlier entry.
            let base = self.place.segment_base_offset;
            if self.offset <= base {
                self.enter(Place { position: Position::ZERO, ..self.place }, None);
                return ScrubStage::Checking;
            }
            self.offset = self.offset.plus(-1);
            return ScrubStage::Locating;
        }
        if let Some(previous) = self.before_gap.take().filter(|_| is_misplaced) {
            (self.place.position, self.offset) = previous;
        }
        ScrubStage::Damaged
    }

    fn rest<'a>(&self, target: &ScrubTarget<'a>) -> SegmentRest<'a> {
        let Place { segment_base_offset: base, position } = self.place;
        let size = target.log.segment_size(base).unwrap_or_default();
        SegmentRest {
            offset: self.offset,
            segment: base..target.log.segment_end_offset(base),
            bytes_left: size.get() - position.get(),
            is_compacted: self.offset < target.compacted_end,
            epochs: target.epochs,
        }
    }

    /// Supplies another replica's batches. `batches` is empty if no replica responded.
    pub fn copied(&mut self, batches: &[u8]) {
        self.window_bytes = batches.len() as u64;
        self.stage = match batches {
            [] => ScrubStage::Unrepaired,
            _ => ScrubStage::Comparing(batches.to_vec()),
        };
    }

    /// Plans the repair of this replica's bytes (`own`) from another replica's (`copy`). After a
    /// read error, only whole blocks are written. For a partial write, the kernel would first read
    /// the rest of the unreadable block, and fail.
    fn compare(
        &mut self,
        target: &ScrubTarget<'_>,
        own: &[u8],
        copy: &[u8],
        needs_whole_blocks: bool,
    ) -> ScrubStage {
        let (rest, position) = (self.rest(target), self.place.position.get());
        let Some(patch) = patch::find(&rest, own, copy) else { return ScrubStage::Unrepaired };
        let first = position + patch.start as u64;
        let mut end = self.read_end.get().min(position + patch.end as u64);
        if needs_whole_blocks && end < position + rest.bytes_left {
            end = round_down_to_block(end);
        }
        if end <= first || planted(Bug::NeverRepair) {
            return ScrubStage::Unrepaired;
        }
        (self.file, self.window_bytes) = (None, 0);
        let start = round_down_to_block(first).max(position);
        let bytes = &copy[(start - position) as usize..(end - position) as usize];
        ScrubStage::Writing(Position::new(start), MemoryRange::copy_of(bytes))
    }
}
