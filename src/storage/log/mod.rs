//! The log of one partition: sealed segments, the active segment, and the tail in memory. It deals
//! with offsets, positions and files, not with brokers, replicas or requests.
//!
//! An append only writes to memory; the write-ahead log makes it durable. Full chunks are then
//! written to the active segment, and checkpoints flush the rest.

mod active;
mod chunks;
mod compaction;
mod directory;
mod find;
mod held;
mod indexer;
mod largest;
mod leader_epochs;
mod offset_index;
mod patch;
mod read;
mod recall;
mod recovery;
mod relocation;
mod remote;
mod retention;
mod runs;
mod salvage;
mod scan;
mod scrub;
mod sealed;
mod segment;
mod survey;
mod swap;
mod tail;
mod time_index;
mod token;
mod transaction_index;
mod truncation;
mod unsynced;
mod untimed;
mod writer;

use std::collections::VecDeque;

use self::active::{Active, Sealing};
use self::retention::Removals;
use self::tail::{Tail, is_before};
use self::token::{Step, Token, token};
use self::writer::{Goal, SegmentWriter};
use crate::io::{
    BLOCK_BYTES, DiskError, DiskOp, DiskQueue, DiskResult, FileName, FreeSpace, round_down_to_block,
};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{Instant, Offset, Position, TopicPartition};

pub use self::active::LogSettings;
pub use self::chunks::{ChunkSize, Chunks};
pub use self::compaction::{
    Compaction, CompactionError, CompactionPlan, CompactionStep, CompactionWant, CompactionWork,
};
pub use self::directory::LogDirectory;
pub use self::find::{FoundBatch, TimestampSearch, TimestampTarget};
pub use self::held::RecallRead;
pub use self::leader_epochs::{FILE_NAME as LEADER_EPOCHS_FILE, LeaderEpochs};
pub use self::offset_index::OffsetIndex;
pub use self::read::{Load, Part, Parts, Read, ReadEnd, ReadError, ReadLimits, Step as ReadStep};
pub use self::recall::{Recall, Recalled, SegmentRange};
pub use self::recovery::{LogCheckpoint, LogRecovery, RecoveryError, ReplayedBytes};
pub use self::relocation::{Relocation, RelocationError};
pub use self::remote::{REMOTE_INDEX_INTERVAL_BYTES, RemoteIndexer};
pub use self::retention::{Expired, Lack, Removed, RetentionLimits};
pub use self::runs::{BatchRun, BatchRuns, RunLimits, RunSearch, WantedOffsets};
pub use self::scan::SegmentScan;
pub use self::scrub::{LogScrub, ScrubTarget, ScrubWant};
pub use self::segment::{FileKind, SealedSegment, file_name, parse_file_name};
pub use self::survey::{
    Finding, Leftovers, LogSurvey, METADATA_BYTES_MAX, Misfit, SET_ASIDE_MARKER, topic_id_in,
};
pub use self::tail::Ranges;
pub use self::time_index::TimeIndex;
pub use self::transaction_index::AbortedTransaction;
pub use self::truncation::{KeptBatches, SegmentMark, Shortening};
pub use self::unsynced::Unsynced;
pub use self::untimed::{SeenTimes, Untimed};
pub(crate) use self::writer::RESERVATION_BYTES_MIN;

/// Kafka's file that holds the topic id.
pub const METADATA_FILE: &str = "partition.metadata";
/// If a chunk of the in-memory tail fills within this time, the next chunk is one size larger.
const BUSY: core::time::Duration = core::time::Duration::from_secs(1);

/// A byte position in a log, identified by segment and position within the segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Place {
    pub segment_base_offset: Offset,
    pub position: Position,
}

/// Creation state of the partition's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Directory {
    Missing,
    /// Creation was interrupted: the directory may exist, but without `partition.metadata`.
    Unfinished,
    Creating,
    Present,
}

/// Counts the file names created in the partition's directory, and how many are durable.
#[derive(Clone, Copy, Debug, Default)]
struct Names {
    created: u32,
    durable: u32,
    /// The value of `durable` once the directory sync in flight completes.
    syncing: Option<u32>,
    /// Set once the directory's entry in its parent is durable.
    own_durable: bool,
}

/// One partition's log.
#[derive(Debug)]
pub struct Log {
    directory: FileName,
    parent: LogDirectory,
    /// The content of `partition.metadata`, which Kafka's tools look for.
    metadata: Vec<u8>,
    directory_state: Directory,
    names: Names,
    start_offset: Offset,
    end_offset: Offset,
    sealed: VecDeque<SealedSegment>,
    /// Layout version, incremented when the sealed segments' files change. Reads begun under an
    /// older version are stale.
    layout: u64,
    removals: Removals,
    /// Set while a compaction, a move or a truncation has exclusive use of the sealed segments.
    is_claimed: bool,
    /// Base offset of the segment that the durable checkpoint names. Recovery does not depend on
    /// earlier segments.
    checkpointed: Offset,
    /// The same for the checkpoint before that one, which startup takes if the newer is damaged.
    checkpointed_before: Offset,
    sealing: VecDeque<Sealing>,
    active: Option<Active>,
    tail: Tail,
    next_serial: u16,
    last_fill: Instant,
    /// Set once a checkpoint or a stop has requested a sync.
    sync_wanted: bool,
    /// The log end while there is no active segment.
    stopped: Option<Place>,
    /// Set if creating the directory or a small file failed because the device was full.
    starved: bool,
    /// Everything before this place is durable in the write-ahead log or in the segments.
    durable_end: Place,
    /// Transactions aborted in the segment that contains [`Log::synced`] and in later segments.
    aborted: Vec<AbortedTransaction>,
    /// See [`Log::hold_until_first_commit`].
    awaits_first_commit: bool,
    appended_bytes: u64,
}

impl Log {
    /// Creates an empty log in `parent`. Its directory is created with the first append.
    pub fn new(parent: &LogDirectory, name: &str, metadata: Vec<u8>) -> Self {
        Self {
            directory: parent.path.join(name),
            parent: parent.clone(),
            metadata,
            directory_state: Directory::Missing,
            names: Names::default(),
            start_offset: Offset::ZERO,
            end_offset: Offset::ZERO,
            sealed: VecDeque::new(),
            layout: 0,
            removals: Removals::default(),
            is_claimed: false,
            checkpointed: Offset::ZERO,
            checkpointed_before: Offset::ZERO,
            sealing: VecDeque::new(),
            active: None,
            tail: Tail::default(),
            next_serial: 0,
            last_fill: Instant::new(0),
            sync_wanted: false,
            stopped: None,
            starved: false,
            durable_end: Place::default(),
            aborted: Vec::new(),
            awaits_first_commit: false,
            appended_bytes: 0,
        }
    }

    /// Defers all disk requests until [`Log::release`] reports that the first batch is durable in the
    /// write-ahead log. This guarantees that the write-ahead log knows every partition for which
    /// this broker has written a segment. Startup relies on that to detect segments from another
    /// source.
    pub fn hold_until_first_commit(&mut self) {
        self.awaits_first_commit = true;
    }

    #[inline]
    pub fn awaits_first_commit(&self) -> bool {
        self.awaits_first_commit
    }

    /// The bytes appended since this process started. Replayed batches do not count.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub fn directory(&self) -> &FileName {
        &self.directory
    }

    /// The log directory that contains this log.
    pub fn log_directory(&self) -> &LogDirectory {
        &self.parent
    }

    /// The first offset that can be read.
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// The offset that the next record gets.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The place where the next batch goes, unless it starts a new segment.
    pub fn end(&self) -> Place {
        let end_of =
            |active: &Active| Place { segment_base_offset: active.base(), position: active.size };
        self.active.as_ref().map(end_of).or(self.stopped).unwrap_or_default()
    }

    /// Memory held by the in-memory tail, in bytes.
    pub fn tail_bytes(&self) -> usize {
        self.tail.capacity_bytes()
    }

    /// Bytes that can be appended into space already reserved.
    pub fn reserved_ahead(&self) -> u64 {
        self.active
            .as_ref()
            .map_or(0, |active| active.writer.allocated().saturating_sub(active.size.get()))
    }

    /// Whether the disk space reserved for the active segment covers its current size plus `more`
    /// bytes. False while the file is closed, because reopening it releases the reserved space.
    pub fn has_reserved(&self, more: u64) -> bool {
        self.active.as_ref().is_some_and(|Active { writer, size, .. }| {
            writer.file().is_some() && writer.allocated() >= size.get() + more
        })
    }

    /// Bytes appended for which no space is reserved in the file system yet.
    pub fn unreserved_bytes(&self) -> u64 {
        let active = self.active.as_ref().map(|active| (&active.writer, active.size));
        let sealing = self.sealing.iter().map(|sealing| (&sealing.writer, sealing.size));
        active
            .into_iter()
            .chain(sealing)
            .map(|(writer, size)| size.get().saturating_sub(writer.allocated()))
            .sum()
    }

    /// Whether a disk space reservation or a file creation failed because the device is full.
    pub fn is_starved(&self) -> bool {
        self.starved
            || self.active.as_ref().is_some_and(|active| active.writer.is_starved())
            || self.sealing.iter().any(|sealing| sealing.writer.is_starved())
    }

    /// Notes that everything before `place` survives a power cut.
    pub fn set_durable_end(&mut self, place: Place) {
        self.durable_end = place;
    }

    pub fn segments(&self) -> usize {
        self.sealed.len() + self.sealing.len() + usize::from(self.active.is_some())
    }

    /// Total size of all segments.
    pub fn size_bytes(&self) -> u64 {
        let sealed: u64 = self.sealed.iter().map(|segment| segment.size.get()).sum();
        let sealing: u64 = self.sealing.iter().map(|segment| segment.size.get()).sum();
        sealed + sealing + self.end().position.get()
    }

    /// The place that an append of this batch would get. `header` carries its final offsets and
    /// timestamps.
    pub fn place_for(&self, header: &BatchHeader, settings: &LogSettings) -> Place {
        match &self.active {
            Some(active)
                if !active.is_full_for(header, settings)
                    && !self.is_transaction_index_full(active.base()) =>
            {
                self.end()
            }
            _ => {
                // A new segment's base offset is the log end offset, unless the batch is so far
                // past it that the indexes' relative offsets would overflow.
                let is_near =
                    header.last_offset().get() - self.end_offset.get() <= i64::from(i32::MAX);
                let segment_base_offset =
                    if is_near { self.end_offset } else { header.base_offset };
                Place { segment_base_offset, position: Position::ZERO }
            }
        }
    }

    /// Upper bound of the new chunk memory needed to append `bytes`.
    pub fn memory_needed(&self, bytes: usize) -> usize {
        // Add two spare chunks: an append that fills a chunk exactly also allocates the next one.
        self.tail.memory_needed(bytes) + 2 * self.tail.size().bytes()
    }

    /// Appends a batch at `place`. The batch is `head` (its final header) followed by `body`. If
    /// the log rolls, `snapshot` supplies the producer snapshot in Kafka's format. Returns true if
    /// a chunk was filled or the log rolled, so that there is something to write.
    ///
    /// Offsets may skip ahead: a follower's log has the gaps that compaction left in its leader's.
    ///
    /// # Panics
    ///
    /// If `place` differs from the result of [`Log::place_for`], or if offsets go backwards.
    #[expect(clippy::too_many_arguments, reason = "one call per batch, all of it is needed")]
    pub fn append(
        &mut self,
        place: Place,
        header: &BatchHeader,
        (head, body): (&[u8], &[u8]),
        settings: &LogSettings,
        snapshot: impl FnOnce() -> Option<Vec<u8>>,
        chunks: &mut Chunks,
        now: Instant,
    ) -> bool {
        assert!(header.base_offset >= self.end_offset, "offsets ascend");
        assert_eq!(head.len() + body.len(), header.total_bytes());
        let rolls = place.position == Position::ZERO;
        if rolls {
            self.roll(place.segment_base_offset, snapshot, chunks);
        }
        assert_eq!(place, self.end());
        self.appended_bytes += header.total_bytes() as u64;
        let filled = self.append_bytes(header, head, body, settings, chunks);
        if filled {
            let busy = now.since(self.last_fill) < BUSY;
            self.last_fill = now;
            if busy {
                self.tail.set_size(self.tail.size().larger());
            }
        }
        filled || rolls
    }

    /// Appends a batch to the active segment in memory. Returns true if a chunk was filled.
    fn append_bytes(
        &mut self,
        header: &BatchHeader,
        head: &[u8],
        body: &[u8],
        settings: &LogSettings,
        chunks: &mut Chunks,
    ) -> bool {
        let active = self.active.as_mut().expect("there or just made");
        let filled = self.tail.append(header.base_offset, head, body, chunks);
        active.appended(header, settings);
        self.end_offset = header.next_offset();
        filled
    }

    /// Copies `bytes` bytes starting at `place`, if the in-memory tail has all of them.
    pub fn in_memory(&self, place: Place, bytes: usize) -> Option<Vec<u8>> {
        let ranges = self.tail.ranges(place.segment_base_offset, place.position, bytes as u64);
        let held = ranges.iter().map(|range| &**range).collect::<Vec<_>>().concat();
        (held.len() == bytes).then_some(held)
    }

    /// Caps the size of the in-memory tail's next chunks at `size`.
    pub fn limit_chunks(&mut self, size: ChunkSize) {
        self.tail.set_size(self.tail.size().min(size));
    }

    fn seal(&mut self, active: Active, end_offset: Offset, snapshot: Option<Vec<u8>>) {
        let mut sealing = active.seal(end_offset, snapshot);
        sealing.index_aborted(&self.aborted);
        self.sealing.push_back(sealing);
    }

    fn take_serial(&mut self) -> u16 {
        let serial = self.next_serial;
        self.next_serial = serial.wrapping_add(1) & Token::SERIAL_MAX;
        serial
    }

    /// The place before which all bytes are durable in the segment files. A restart needs the
    /// write-ahead log only for later bytes. The place moves back only on a truncation, or when the
    /// first append after a clean stop extends the segment's partial last block.
    pub fn synced(&self) -> Place {
        let (writer, position) = match (self.sealing.front(), &self.active) {
            (Some(first), _) => (&first.writer, first.synced()),
            (None, Some(active)) => (&active.writer, active.synced()),
            (None, None) => return self.stopped.unwrap_or_default(),
        };
        let segment_base_offset = writer.base_offset;
        let position = if self.is_named(writer) { position } else { Position::ZERO };
        Place { segment_base_offset, position }
    }

    /// The state of this log for a checkpoint.
    pub fn checkpoint(&self) -> LogCheckpoint {
        let synced = self.synced();
        let last = || self.sealed.back().filter(|_| synced.position > Position::ZERO);
        let (largest, first_timestamp) = match (self.sealing.front(), &self.active) {
            (Some(first), _) => (first.times.last(first.base()), first.first_timestamp),
            (None, Some(active)) => (active.largest(), active.first_timestamp()),
            // Use the last sealed segment's timestamps, unless `synced` is in a new segment.
            (None, None) => last().map_or((None, None), |last| {
                (last.largest.flatten(), last.first_timestamp.flatten())
            }),
        };
        let Self { start_offset, end_offset, .. } = *self;
        let active = self.active.as_ref().map(|it| (it.base(), it.size));
        let newest = active.or_else(|| self.sealing.back().map(|it| (it.base(), it.size)));
        let logged =
            newest.map_or(synced, |(base, position)| Place { segment_base_offset: base, position });
        LogCheckpoint { synced, logged, start_offset, end_offset, largest, first_timestamp }
    }

    /// The checkpoint state that this log would have if all whole blocks were synced.
    pub fn checkpoint_to_come(&self) -> LogCheckpoint {
        let Self { start_offset, end_offset, .. } = *self;
        let end = self.end();
        let synced =
            Place { position: Position::new(round_down_to_block(end.position.get())), ..end };
        let largest = self.active.as_ref().and_then(Active::largest);
        let first_timestamp = self.active.as_ref().and_then(Active::first_timestamp);
        LogCheckpoint { synced, logged: end, start_offset, end_offset, largest, first_timestamp }
    }

    /// Notes that a checkpoint has become durable. `base` is the segment that contains the
    /// checkpoint's [`Log::synced`] place. Recovery no longer reads earlier segments, so they may
    /// now be removed.
    pub fn set_checkpointed(&mut self, base: Offset, queue: &mut DiskQueue<'_>) {
        (self.checkpointed_before, self.checkpointed) = (self.checkpointed.min(base), base);
        self.remove_old(queue);
    }

    /// Whether the name of the writer's file would survive a power cut.
    fn is_named(&self, writer: &SegmentWriter) -> bool {
        let names = &self.names;
        names.own_durable && writer.named_at().is_some_and(|count| count <= names.durable)
    }

    /// Starts making all whole blocks appended so far durable in the segments. [`Log::is_synced`]
    /// reports completion.
    pub fn sync(&mut self, queue: &mut DiskQueue<'_>) {
        self.sync_wanted = true;
        if let Some(active) = &mut self.active {
            active.writer.set_goal(Goal::Durable(round_down_to_block(active.size.get())));
        }
        self.pump(queue);
    }

    /// Whether the last [`Log::sync`] has completed.
    pub fn is_synced(&self) -> bool {
        let active = self.active.as_ref().is_none_or(|active| {
            let writer = &active.writer;
            writer.reached_goal() && (writer.synced() == 0 || self.is_named(writer))
        });
        active && self.sealing.is_empty()
    }

    /// Whether all appended bytes are durable in the segments, except for a partial last block.
    pub fn is_clean(&self) -> bool {
        let end = self.end();
        let whole = Position::new(round_down_to_block(end.position.get()));
        self.synced() >= Place { position: whole, ..end }
    }

    /// Names the partition that has the bytes of evicted chunks, on whichever shard it is by then.
    pub(crate) fn set_partition(&mut self, id: TopicPartition) {
        self.tail.partition = Some(id);
    }

    /// Evicts the oldest chunk of the in-memory tail, if its bytes are durable in the segment file.
    pub fn evict(&mut self, chunks: &mut Chunks) -> bool {
        self.tail.evict(is_before(self.synced()), recall::content_version(self), chunks)
    }

    /// Shrinks an idle log to one block of memory and closes the file it writes to.
    pub fn rest(&mut self, chunks: &mut Chunks) {
        self.tail.shrink(is_before(self.synced()), recall::content_version(self), chunks);
        self.close_if_clean();
    }

    /// Like [`Log::rest`], but an in-memory tail that has full chunks is not shrunk: consumers can
    /// read from it until its memory is needed.
    pub fn rest_if_small(&mut self, chunks: &mut Chunks) {
        if self.full_chunks() > 0 {
            self.close_if_clean();
        } else {
            self.rest(chunks);
        }
    }

    /// Number of chunks that are no longer appended to.
    pub fn full_chunks(&self) -> usize {
        self.tail.full_chunks()
    }

    fn close_if_clean(&mut self) {
        if let Some(active) = &mut self.active {
            active.writer.close_if_clean();
        }
    }

    /// Seals the active segment, including its partial last block. No more appends are allowed.
    /// [`Log::is_synced`] reports completion.
    pub fn stop(&mut self, snapshot: Option<Vec<u8>>, queue: &mut DiskQueue<'_>) {
        let end = self.end();
        let is_longer = self.active.as_ref().is_some_and(|active| active.writer.is_longer());
        let done = self.synced() == end && self.sealing.is_empty() && !is_longer;
        let Some(active) = self.active.take_if(|_| !done) else { return };
        self.tail.end_segment();
        self.sync_wanted = true;
        self.stopped = Some(end);
        self.seal(active, self.end_offset, snapshot);
        self.pump(queue);
    }

    /// Defers segment writes until [`Log::release`] reports that the write-ahead log has a copy of
    /// the segment's partial last block. Until then the block's only durable copy is in the segment
    /// file, and the next write would overwrite it.
    pub fn hold(&mut self) {
        self.active.as_mut().expect("a log with a block has a segment").writer.hold();
    }

    /// Resumes segment writes that were deferred.
    pub fn release(&mut self, queue: &mut DiskQueue<'_>) {
        self.awaits_first_commit &= self.end_offset == Offset::ZERO;
        let active = self.active.iter_mut().map(|active| &mut active.writer);
        let sealing = self.sealing.iter_mut().map(|sealing| &mut sealing.writer);
        active.chain(sealing).for_each(SegmentWriter::release);
        self.pump(queue);
    }

    /// Whether the last block is not full.
    pub fn has_partial_block(&self) -> bool {
        !self.end().position.get().is_multiple_of(BLOCK_BYTES as u64)
    }

    /// The bytes after the last whole block, which are only in memory and in the write-ahead log.
    pub fn partial_block(&self) -> Option<(Place, Vec<u8>)> {
        let end = self.end();
        let position = Position::new(round_down_to_block(end.position.get()));
        if position == end.position {
            return None;
        }
        let (place, len) = (Place { position, ..end }, end.position.get() - position.get());
        let bytes = self.in_memory(place, len as usize).expect("the last block stays in memory");
        Some((place, bytes))
    }

    /// Queues all disk requests that are possible now. Call it when a chunk has been filled.
    ///
    /// A segment is written only once all earlier bytes are durable, in the write-ahead log or in
    /// sealed segments. This order ensures that a crash never leaves a gap before a segment. If
    /// startup does find such a gap, this broker did not write the segment after it.
    pub fn pump(&mut self, queue: &mut DiskQueue<'_>) {
        if self.active.is_none() && self.sealing.is_empty() {
            return;
        }
        let absent = matches!(self.directory_state, Directory::Missing | Directory::Unfinished);
        // A start takes a directory that no write-ahead log mentions for a sign of a deleted log.
        if absent && !self.starved && !self.awaits_first_commit {
            self.directory_state = Directory::Creating;
            let path = self.directory.clone();
            queue.push(token(Step::CreateDirectory), DiskOp::CreateDirectory { path });
        }
        if self.directory_state != Directory::Present {
            return;
        }
        let mut may_write = !self.awaits_first_commit;
        for sealing in &mut self.sealing {
            let end = sealing.size.get();
            sealing.writer.allow_writes(may_write);
            may_write = !self.awaits_first_commit
                && self.durable_end
                    >= Place { segment_base_offset: sealing.base(), position: sealing.size };
            sealing.writer.pump(&self.directory, &self.tail, end, queue);
            if sealing.is_writing_data() {
                // Advance here too: if all data is already written, no completion will do so.
                sealing.advance(&self.directory, &mut self.names.created, queue);
            }
        }
        if let Some(active) = &mut self.active {
            active.writer.allow_writes(may_write);
            active.writer.pump(&self.directory, &self.tail, active.size.get(), queue);
            let place = Place { segment_base_offset: active.base(), ..Place::default() };
            let durable = self.durable_end.max(place);
            if durable.segment_base_offset == active.base() {
                active.save_indexes(&self.directory, durable.position, queue);
            }
        }
        self.sync_names(queue);
    }

    fn sync_names(&mut self, queue: &mut DiskQueue<'_>) {
        let names = &mut self.names;
        if names.syncing.is_some() || names.created == names.durable {
            return;
        }
        let sealed = self.sealing.front().is_some_and(|sealing| sealing.awaits_names().is_some());
        let opened = self.active.as_ref().is_some_and(|active| active.writer.named_at().is_some());
        if sealed || (self.sync_wanted && opened) {
            names.syncing = Some(names.created);
            if planted(Bug::ForgetPartitionDirectory) {
                self.names.own_durable = true;
                return self.names_durable();
            }
            let path = self.directory.clone();
            queue.push(token(Step::SyncNames), DiskOp::SyncDirectory { path });
        }
    }

    /// Handles the result of one of this log's disk requests.
    ///
    /// # Errors
    ///
    /// The disk failed. Acknowledged records are still in the write-ahead log, but no further
    /// appends may be acknowledged.
    pub fn completed(
        &mut self,
        raw: u32,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> Result<(), DiskError> {
        let token = Token::decode(raw);
        if matches!(result, Err(DiskError::Full)) && self.refused(token) {
            self.starved = true;
            return Ok(());
        }
        match token.step {
            Step::CreateDirectory => {
                result?;
                let path = self.directory.join(METADATA_FILE);
                let bytes = self.metadata.clone();
                queue.push(crate::log::token(Step::WriteFile), DiskOp::WriteFile { path, bytes });
            }
            Step::WriteFile => {
                result?;
                self.names.created += 1;
                self.directory_state = Directory::Present;
            }
            // Indexes are a cache, so a failed save is harmless.
            Step::SaveIndex => drop(result),
            // A failed removal is ignored: the next startup finds the file and tries again.
            Step::Remove => self.removals.removed(),
            Step::SyncNames => {
                result?;
                self.names_synced(queue);
            }
            Step::SyncParent => {
                result?;
                self.names.own_durable = true;
                self.names_durable();
            }
            Step::Finish => {
                result?;
                self.finished_step(token, queue);
            }
            _ => self.writer_completed(token, result, queue)?,
        }
        self.remove_old(queue);
        self.pump(queue);
        Ok(())
    }

    /// Handles a request that failed because the device is full. If the request created the
    /// directory or wrote a small file, returns `true`, and [`Log::retry`] repeats it later.
    /// Returns `false` for other requests, which the caller must handle.
    fn refused(&mut self, token: Token) -> bool {
        match token.step {
            Step::CreateDirectory | Step::WriteFile => self.directory_state = Directory::Unfinished,
            Step::Finish => {
                let serial = token.serial;
                let sealing = self.sealing.iter_mut().find(|it| it.writer.serial() == serial);
                return sealing.is_some_and(Sealing::refused);
            }
            _ => return false,
        }
        true
    }

    fn names_synced(&mut self, queue: &mut DiskQueue<'_>) {
        if self.names.own_durable {
            self.names_durable();
        } else {
            let path = self.parent.path.clone();
            queue.push(token(Step::SyncParent), DiskOp::SyncDirectory { path });
        }
    }

    fn names_durable(&mut self) {
        let count = self.names.syncing.take().expect("a sync of names was under way");
        self.names.durable = count;
        let is_complete =
            |sealing: &mut Sealing| sealing.awaits_names().is_some_and(|at| at <= count);
        while let Some(done) = self.sealing.pop_front_if(is_complete) {
            self.sealed.push_back(done.into_sealed());
        }
        self.forget_sealed_aborted();
    }

    fn finished_step(&mut self, token: Token, queue: &mut DiskQueue<'_>) {
        let sealing =
            self.sealing.iter_mut().find(|sealing| sealing.writer.serial() == token.serial);
        let sealing = sealing.expect("it is sealing until its names are synced");
        sealing.advance(&self.directory, &mut self.names.created, queue);
    }

    fn writer_completed(
        &mut self,
        token: Token,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> Result<(), DiskError> {
        let named = token.step == Step::Open && result.is_ok();
        self.names.created += u32::from(named);
        let created = self.names.created;
        if let Some(active) = &mut self.active
            && active.writer.serial() == token.serial
        {
            active.writer.set_named_at(created);
            return active.writer.completed(token, result, queue);
        }
        let sealing =
            self.sealing.iter_mut().find(|sealing| sealing.writer.serial() == token.serial);
        let sealing = sealing.expect("writers live until their requests are answered");
        sealing.writer.set_named_at(created);
        sealing.writer.completed(token, result, queue)
    }

    /// If an unexpected file was renamed because a new segment needed its name, returns the file's
    /// new name. Each name is returned once.
    pub fn take_stray(&mut self) -> Option<FileName> {
        let sealing = self.sealing.iter_mut().map(|sealing| &mut sealing.writer);
        let active = self.active.iter_mut().map(|active| &mut active.writer);
        sealing.chain(active).find_map(SegmentWriter::take_stray)
    }

    /// Reserves disk space for future appends of at least `bytes`.
    pub fn reserve(&mut self, bytes: u64, queue: &mut DiskQueue<'_>) {
        self.pump(queue);
        if self.directory_state == Directory::Present
            && let Some(active) = &mut self.active
        {
            active.writer.reserve_ahead(&self.directory, active.size.get() + bytes, queue);
        }
    }

    /// Limits the next disk space reservation, to leave most of the `free` space to other logs.
    pub fn limit_reservations(&mut self, free: FreeSpace) {
        if let Some(active) = &mut self.active {
            active.writer.limit_reservation(free);
        }
    }

    /// The parent and name of the log's directory, if it may exist on disk.
    pub fn directory_on_disk(&self) -> Option<(FileName, String)> {
        let parent = &self.parent.path;
        let name = self.directory.strip_prefix(&**parent)?.trim_start_matches('/');
        (self.directory_state != Directory::Missing).then(|| (parent.clone(), name.to_owned()))
    }

    /// Releases all memory of a deleted log.
    pub fn discard(&mut self, chunks: &mut Chunks) {
        self.tail.clear(chunks);
    }

    /// Retries the reservations and writes that failed on a full device.
    pub fn retry(&mut self, queue: &mut DiskQueue<'_>) {
        if let Some(active) = &mut self.active {
            active.writer.retry();
        }
        self.starved = false;
        for sealing in &mut self.sealing {
            sealing.writer.retry();
            sealing.retry(&self.directory, queue);
        }
        self.pump(queue);
    }
}
