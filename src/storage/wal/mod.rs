//! The write-ahead log (WAL) of one shard. One write, a *commit*, makes all entries of an event
//! loop turn durable. The WAL's invariants are listed in `docs/storage.md`.
//!
//! Appends fill a buffer for the next commit, the open *stage*. One commit is in flight at a time;
//! when it completes, the next stage is sealed and written. The durable LSN in a commit's header
//! was therefore durable before that commit began, which lets replay tell a torn last write from a
//! corrupt block.

mod archive;
mod checkpoint;
mod entry;
mod files;
mod lane;
mod replay;
mod room;
mod token;

use std::collections::VecDeque;

use self::entry::{COMMIT_HEADER_BYTES, Commit, FileIdentity, entry_bytes, entry_header};
use self::files::{Files, Place};
use self::token::{Token, TokenKind};
use crate::io::{
    BLOCK_BYTES, Buffer, CONTIGUOUS_BYTES, DiskError, DiskOp, DiskQueue, DiskResult, FileHandle,
    FileName, MemoryRange,
};
use crate::types::Lsn;

pub use self::archive::{Archive, ArchivedEntry};
pub use self::checkpoint::{SLOT_NAMES, Slot, SlotWriter};
pub use self::entry::{EntryKind, EntryMeta};
pub use self::files::{Logged, Urgency};
pub use self::lane::{LANES_DIRECTORY, LaneClaim};
pub use self::replay::{Replay, ReplayError, Replayed, ReplayedEntry};
pub use self::room::RoomWatch;

/// Suffix of the directory of an unfinished write-ahead log.
pub const UNFINISHED_SUFFIX: &str = ".tmp";
/// Maximum commits buffered after the one in flight, including the one being filled. More would
/// only add latency.
const STAGES_MAX: usize = 2;
/// The larger payload of a fence and of a claim on a lane.
const OPENING_PAYLOAD_BYTES_MAX: usize = lane::CLAIM_BYTES;
/// Size of a commit that holds one copy of a segment's partial last block, including headers.
const CARRIED_BYTES: u64 = 2 * BLOCK_BYTES as u64;
/// From the first commit of this size on, commits are staged in contiguous buffers. Those take
/// their whole memory at once, which a log with small commits would never use.
const LARGE_COMMIT_BYTES: usize = 128 << 10;

/// Size limits of a WAL, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalLimits {
    /// Size limit for all files together. The shard's share of previous runs' logs counts too,
    /// until those logs are no longer needed. The limit is raised by 24 KiB for each partition that
    /// is written to, and is exceeded if a commit needs larger files, or no file can be freed
    /// without another.
    pub bytes_max: u64,
    /// Size of the first three files. They are small so that startup is fast; later files are
    /// larger so that a busy broker has few of them.
    pub first_file_bytes: u64,
    /// Maximum size of a file. Must exceed the largest entry that can be appended.
    pub file_bytes_max: u64,
    /// Maximum size of a commit, unless a single entry is larger. Large commits raise tail latency.
    pub commit_bytes_max: usize,
}

/// A commit being filled.
#[derive(Debug)]
struct Stage {
    buffer: Buffer,
    place: Place,
    first_lsn: Lsn,
    entries: u32,
    /// Maximum length of `buffer`, including the file and commit headers.
    len_max: usize,
}

/// The commit that is being written.
#[derive(Debug)]
struct InFlight {
    file: FileHandle,
    position: u64,
    bytes: MemoryRange,
    last_lsn: Lsn,
    /// Set if the device was full. The commit waits for [`Wal::retry_commit`].
    is_refused: bool,
}

impl InFlight {
    fn write(&self, queue: &mut DiskQueue<'_>) {
        let Self { file, position, bytes, .. } = self;
        let write = DiskOp::Write { file: file.clone(), position: *position, bytes: bytes.clone() };
        queue.push(Token::new(TokenKind::Commit, 0).get(), write);
    }
}

/// The write-ahead log of one shard.
#[derive(Debug)]
pub struct Wal {
    wal_id: u64,
    directory: FileName,
    parent: FileName,
    limits: WalLimits,
    files: Files,
    /// Staged commits, in order. The last is open; the others wait to be written.
    stages: VecDeque<Stage>,
    in_flight: Option<InFlight>,
    spare: Vec<Buffer>,
    has_large_commits: bool,
    next_lsn: Lsn,
    durable_lsn: Lsn,
    /// The commit size that files must be able to hold: the usual maximum, or the largest commit
    /// that found no room.
    wanted_bytes: u64,
    /// The largest commit that found no room even in the reserve, since the log last grew for one.
    urgent_bytes: u64,
    /// Set while the WAL's directory cannot be created because the device is full.
    lacks_directory: bool,
    commits: u64,
    device_bytes: u64,
}

impl Wal {
    /// A new, empty WAL in `parent`, named after its random id. [`Wal::create`] creates it on disk.
    pub fn new(wal_id: u64, parent: &FileName, limits: WalLimits) -> Self {
        let directory = parent.join(&directory_name(wal_id));
        assert!(limits.commit_bytes_max.is_multiple_of(BLOCK_BYTES));
        let first_commit = (limits.commit_bytes_max + BLOCK_BYTES) as u64;
        assert!(limits.first_file_bytes >= first_commit, "the first file holds a commit");
        Self {
            wal_id,
            files: Files::new(directory.clone(), &limits),
            directory,
            parent: parent.clone(),
            limits,
            stages: VecDeque::new(),
            in_flight: None,
            spare: Vec::new(),
            has_large_commits: false,
            next_lsn: Lsn::new(1),
            durable_lsn: Lsn::new(0),
            wanted_bytes: limits.commit_bytes_max as u64,
            urgent_bytes: 0,
            lacks_directory: false,
            commits: 0,
            device_bytes: 0,
        }
    }

    /// The WAL's random id, which also names its directory.
    pub fn id(&self) -> u64 {
        self.wal_id
    }

    pub fn directory(&self) -> &FileName {
        &self.directory
    }

    /// Creates the directory and the first files.
    pub fn create(&mut self, queue: &mut DiskQueue<'_>) {
        let path = self.directory.clone();
        let token = Token::new(TokenKind::CreateDirectory, 0);
        queue.push(token.get(), DiskOp::CreateDirectory { path });
    }

    /// Like [`Wal::create`], for a parent directory that may not exist.
    pub fn create_with_parent(&mut self, queue: &mut DiskQueue<'_>) {
        let token = Token::new(TokenKind::CreateParent, 0);
        queue.push(token.get(), DiskOp::CreateDirectory { path: self.parent.clone() });
    }

    /// Divides the size limit among `logs` WALs, down to a floor of four first files each.
    pub fn share_limit(&mut self, logs: u64) {
        self.files.share_limit(logs);
    }

    /// Moves the size limit towards `target`, and returns it.
    pub fn resize(&mut self, target: u64, queue: &mut DiskQueue<'_>) -> u64 {
        self.files.resize(target, self.wanted_bytes, queue)
    }

    /// Whether files must be recycled before the size limit can fall.
    pub fn is_oversized(&self) -> bool {
        self.files.is_oversized
    }

    /// Whether appends can begin: the directory and a first file exist.
    pub fn is_ready(&self) -> bool {
        self.files.has_files()
    }

    /// Whether another file is needed but the device has no space for it.
    pub fn is_starved(&self) -> bool {
        self.files.is_starved()
    }

    /// Whether the device has no room for even one file.
    pub fn is_homeless(&self) -> bool {
        self.lacks_directory || (self.files.is_starved() && !self.files.has_files())
    }

    /// The highest LSN known to be on disk.
    pub fn durable_lsn(&self) -> Lsn {
        self.durable_lsn
    }

    /// The highest LSN assigned so far.
    pub fn last_lsn(&self) -> Lsn {
        Lsn::new(self.next_lsn.get() - 1)
    }

    /// Bytes that replay would have to read now.
    pub fn live_bytes(&self) -> u64 {
        self.files.live_bytes()
    }

    /// Bytes that can still be written before a file must be recycled.
    pub fn free_bytes(&self) -> u64 {
        self.files.free_bytes()
    }

    /// Whether old files should be recycled: few files are free, or none is large enough.
    pub fn wants_files(&self) -> bool {
        self.files.wants_files(self.wanted_bytes)
    }

    /// Total size of all files.
    pub fn total_bytes(&self) -> u64 {
        self.files.total_bytes()
    }

    /// Generation number of the oldest file that replay would read.
    pub fn oldest_generation(&self) -> u64 {
        self.files.oldest_generation()
    }

    /// Generation number of the file that new commits go to.
    pub fn newest_generation(&self) -> u64 {
        self.files.newest_generation()
    }

    /// The number of commits started, and their total size on disk.
    pub fn written(&self) -> (u64, u64) {
        (self.commits, self.device_bytes)
    }

    /// Whether a commit is being written.
    pub fn is_committing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// The size of the commit in flight, or 0.
    pub fn committing_bytes(&self) -> usize {
        self.in_flight.as_ref().map_or(0, |commit| commit.bytes.len())
    }

    /// Whether the request with this token fills a new file with zeros.
    pub fn writes_zeros(token: u32) -> bool {
        Token::from_number(token).kind() == TokenKind::Zero
    }

    /// The number and total bytes of the entries that wait for a commit.
    pub fn staged(&self) -> (u32, usize) {
        let staged = self.stages.iter().map(|stage| (stage.entries, stage.buffer.len()));
        staged.fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1))
    }

    /// Whether nothing is staged or in flight.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.stages.is_empty()
    }

    pub fn earlier_bytes(&self) -> u64 {
        self.files.earlier_bytes()
    }

    /// Sets the bytes of previous runs' logs that startup would replay in addition to this one.
    /// Ordinary appends get the rest of the size limit.
    pub fn set_earlier_bytes(&mut self, bytes: u64) {
        self.files.set_earlier_bytes(bytes);
    }

    /// Sets how many copies of a segment's partial last block the WAL keeps room for. Each
    /// partition with entries in the WAL may have one such block. The block must be copied into a
    /// new WAL file before the file with its original entries can be recycled.
    pub fn set_carried(&mut self, count: usize) {
        self.files.set_carried_bytes(count as u64 * CARRIED_BYTES);
    }

    /// Keeps room for one more copy of a segment's partial last block.
    pub fn add_carried(&mut self) {
        self.files.add_carried_bytes(CARRIED_BYTES);
    }

    /// Whether an entry with a payload of `bytes` can be appended now. If not, retry after a commit
    /// completes or files are recycled.
    pub fn has_room(&mut self, bytes: usize, urgency: Urgency) -> bool {
        let needed = entry_bytes(bytes);
        let fits = |stage: &Stage| stage.buffer.len() + needed <= stage.len_max;
        let waits = urgency == Urgency::Ordinary && self.files.is_reserve_in_use(0);
        if !waits && self.stages.back().is_some_and(fits) {
            return true;
        }
        let commit = self.commit_bytes(needed);
        if self.awaits_commit() && urgency == Urgency::Ordinary {
            return false;
        }
        let room = self.files.has_place(commit, urgency);
        if !room {
            self.wanted_bytes = self.wanted_bytes.max(commit);
            if urgency == Urgency::MakesRoom {
                self.urgent_bytes = self.urgent_bytes.max(commit);
            }
        }
        room
    }

    /// Whether an entry with a payload of `bytes` leaves enough room for the next checkpoint. A
    /// checkpoint must copy the segments' partial last blocks into the WAL before it can recycle
    /// old WAL files.
    pub fn can_carry_after(&mut self, bytes: usize) -> bool {
        let commit = self.commit_bytes(entry_bytes(bytes));
        let can_carry = self.files.can_carry_after(commit);
        if !can_carry {
            self.wanted_bytes = self.wanted_bytes.max(commit);
        }
        can_carry
    }

    /// Whether the partial last blocks of all segments can be copied now.
    pub fn can_carry_all(&self) -> bool {
        self.files.can_carry_after(0)
    }

    /// Makes a file beyond the size limit if even the reserve is full. Returns whether that is so,
    /// and a file is being made. A client's large batch is no reason: it waits for a recycled file,
    /// so that clients cannot make the log grow without bound.
    pub fn grow_if_exhausted(&mut self, queue: &mut DiskQueue<'_>) -> bool {
        let bytes = core::mem::take(&mut self.urgent_bytes).max(self.commit_bytes(0));
        self.files.grow_if_exhausted(bytes, queue)
    }

    /// Whether the log has made files beyond its size limit that it has not given back.
    pub fn has_extra_files(&self) -> bool {
        self.files.extra_files > 0
    }

    /// Whether not even the reserve has room for a commit, and the device has none for a file.
    pub fn is_exhausted(&self) -> bool {
        self.is_starved() && !self.files.has_place(self.commit_bytes(0), Urgency::MakesRoom)
    }

    /// Whether the queue of staged commits is full. A client's append that does not fit in the last
    /// staged commit must then wait until the commit in flight completes.
    pub fn awaits_commit(&self) -> bool {
        self.stages.len() >= STAGES_MAX
    }

    fn commit_bytes(&self, needed: usize) -> u64 {
        let bytes = (COMMIT_HEADER_BYTES + needed).max(self.limits.commit_bytes_max);
        bytes.next_multiple_of(BLOCK_BYTES) as u64
    }

    /// Logs an entry whose payload is `head` followed by `body`. It is durable once
    /// [`Wal::durable_lsn`] reaches its LSN.
    ///
    /// # Panics
    ///
    /// If there is no room: see [`Wal::has_room`].
    pub fn append(
        &mut self,
        meta: &EntryMeta,
        head: &[u8],
        body: &[u8],
        urgency: Urgency,
    ) -> Logged {
        let needed = entry_bytes(head.len() + body.len());
        self.make_place(needed, urgency);
        let lsn = self.next_lsn;
        self.next_lsn = lsn.next();
        let wal_id = self.wal_id;
        let stage = self.stages.back_mut().expect("open");
        let generation = stage.place.generation;
        let identity = FileIdentity { wal_id, generation };
        let buffer = &mut stage.buffer;
        let end = buffer.len() + needed;
        buffer.extend(&entry_header(meta, identity, lsn, head, body));
        buffer.extend(head);
        buffer.extend(body);
        buffer.extend_zeros(end - buffer.len());
        stage.entries += 1;
        Logged { lsn, generation }
    }

    /// Ensures that the next entries, totalling `bytes`, go into one commit. Otherwise each might
    /// open its own commit, and need more room than [`Wal::has_room`] promised.
    ///
    /// # Panics
    ///
    /// If there is no room.
    pub fn keep_together(&mut self, bytes: usize, urgency: Urgency) {
        self.make_place(entry_bytes(bytes), urgency);
    }

    /// Opens one commit for the `count` fences and claims that begin the log, if its first file may
    /// be too small for them. Returns `false` until a larger file is ready.
    pub fn prepare_opening(&mut self, count: usize, queue: &mut DiskQueue<'_>) -> bool {
        let bytes = count * entry_bytes(OPENING_PAYLOAD_BYTES_MAX);
        let commit_bytes = self.commit_bytes(0);
        if bytes as u64
            <= commit_bytes.max(self.limits.first_file_bytes.saturating_sub(2 * commit_bytes))
        {
            return true;
        }
        let has_room = self.has_room(bytes, Urgency::MakesRoom);
        match has_room {
            true => self.keep_together(bytes, Urgency::MakesRoom),
            false => self.files.prepare_more(self.wanted_bytes, queue),
        }
        has_room
    }

    fn make_place(&mut self, needed: usize, urgency: Urgency) {
        let fits = self.stages.back().is_some_and(|s| s.buffer.len() + needed <= s.len_max);
        if !fits {
            self.open_stage(needed, urgency);
        }
    }

    fn open_stage(&mut self, needed: usize, urgency: Urgency) {
        let bytes = self.commit_bytes(needed);
        let place = self.files.reserve(bytes, urgency).expect("room was asked for");
        let first_block = if place.starts_file { BLOCK_BYTES } else { 0 };
        let len_max = first_block + usize::try_from(bytes).expect("a commit fits into memory");
        let mut buffer = self.spare_buffer(len_max);
        if place.starts_file {
            let identity = FileIdentity { wal_id: self.wal_id, generation: place.generation };
            let file_bytes = self.files.file_bytes(place.generation);
            let header = entry::file_header(identity, self.next_lsn, file_bytes);
            buffer.extend(&Files::first_block(header));
        }
        buffer.extend_zeros(COMMIT_HEADER_BYTES);
        let first_lsn = self.next_lsn;
        self.stages.push_back(Stage { buffer, place, first_lsn, entries: 0, len_max });
    }

    fn spare_buffer(&mut self, bytes: usize) -> Buffer {
        let found = self.spare.iter().position(|buffer| buffer.capacity() >= bytes);
        let found = found.map(|index| self.spare.swap_remove(index));
        let usual = self.usual_buffer_bytes();
        found.unwrap_or_else(|| match self.has_large_commits && bytes <= usual {
            true => Buffer::contiguous(usual),
            false => Buffer::with_capacity(bytes.max(usual)),
        })
    }

    fn usual_buffer_bytes(&self) -> usize {
        self.limits.commit_bytes_max + BLOCK_BYTES
    }

    /// Writes the next staged commit if none is in flight, and prepares files. Call it at the end
    /// of each event loop turn.
    pub fn flush(&mut self, queue: &mut DiskQueue<'_>) {
        if self.files.has_files() {
            self.files.prepare_more(self.wanted_bytes, queue);
        }
        if self.in_flight.is_some() {
            return;
        }
        let Some(mut stage) = self.stages.pop_front() else { return };
        let header_at = if stage.place.starts_file { BLOCK_BYTES } else { 0 };
        let commit = Commit {
            entries: stage.entries,
            first_lsn: stage.first_lsn,
            durable_lsn: self.durable_lsn,
            bytes: stage.buffer.len() - header_at,
        };
        assert_eq!(stage.first_lsn, self.durable_lsn.next(), "commits follow each other");
        let identity = FileIdentity { wal_id: self.wal_id, generation: stage.place.generation };
        stage.buffer.rewrite(header_at, &commit.encode(identity));
        stage.buffer.pad_to_block();
        let len = stage.buffer.len();
        let (file, position) = self.files.seal(stage.place, len as u64);
        let bytes = stage.buffer.range(0..len);
        let last_lsn = Lsn::new(stage.first_lsn.get() + u64::from(stage.entries) - 1);
        let commit = InFlight { file, position, bytes, last_lsn, is_refused: false };
        commit.write(queue);
        self.in_flight = Some(commit);
        self.commits += 1;
        self.device_bytes += len as u64;
    }

    /// Whether the commit in flight failed because the device is full. This can happen although WAL
    /// files are preallocated: an overwrite needs new space on a copy-on-write file system, or if
    /// the file shares its blocks with a copy.
    pub fn is_refused(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|commit| commit.is_refused)
    }

    /// Retries a refused commit now that there may be space. That is safe, since none of it was
    /// written.
    pub fn retry_commit(&mut self, queue: &mut DiskQueue<'_>) {
        if let Some(commit) = self.in_flight.as_mut().filter(|commit| commit.is_refused) {
            commit.is_refused = false;
            commit.write(queue);
        }
    }

    /// Handles a disk result. Returns `true` if [`Wal::durable_lsn`] advanced.
    ///
    /// # Errors
    ///
    /// The disk failed. Entries that are not yet durable must not be acknowledged, and the process
    /// must stop.
    pub fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> Result<bool, DiskError> {
        let kind = Token::from_number(token).kind();
        match kind {
            TokenKind::CreateDirectory | TokenKind::CreateParent
                if matches!(result, Err(DiskError::Full)) =>
            {
                self.lacks_directory = true;
            }
            TokenKind::CreateParent => {
                result?;
                let path = self.parent.parent().expect("it is in a log directory");
                let token = Token::new(TokenKind::SyncLogDirectory, 0);
                queue.push(token.get(), DiskOp::SyncDirectory { path });
            }
            TokenKind::SyncLogDirectory => {
                result?;
                self.create(queue);
            }
            TokenKind::CreateDirectory => {
                result?;
                let token = Token::new(TokenKind::SyncParent, 0);
                queue.push(token.get(), DiskOp::SyncDirectory { path: self.parent.clone() });
            }
            TokenKind::SyncParent => {
                result?;
                self.files.prepare(self.wanted_bytes, queue);
            }
            TokenKind::Commit if matches!(result, Err(DiskError::Full)) => {
                self.in_flight.as_mut().expect("a commit was in flight").is_refused = true;
            }
            TokenKind::Commit => {
                result?;
                self.committed();
                return Ok(true);
            }
            // A file that could not be removed goes with its directory after the next start.
            TokenKind::Returned => {}
            TokenKind::Abandoned => self.files.abandoned(self.wanted_bytes, queue),
            other => {
                if self.files.prepared(other, result, queue)? {
                    self.files.prepare_more(self.wanted_bytes, queue);
                }
            }
        }
        Ok(false)
    }

    fn committed(&mut self) {
        let InFlight { bytes, last_lsn, .. } =
            self.in_flight.take().expect("a commit was in flight");
        assert!(last_lsn > self.durable_lsn);
        self.durable_lsn = last_lsn;
        let usual = self.usual_buffer_bytes().next_multiple_of(BLOCK_BYTES);
        self.has_large_commits |= bytes.len() >= LARGE_COMMIT_BYTES && usual >= CONTIGUOUS_BYTES;
        if let Some(buffer) = Buffer::reuse(bytes)
            && buffer.capacity() == usual
            && buffer.is_contiguous() == self.has_large_commits
            && self.spare.len() <= STAGES_MAX
        {
            self.spare.push(buffer);
        }
    }

    /// Frees the files of all generations below `generation`, which must no longer be needed.
    /// Returns whether any was freed.
    pub fn recycle(&mut self, generation: u64) -> bool {
        self.files.recycle(generation)
    }

    /// While set, new files are only allocated, however small the commits are.
    pub fn skip_zeros(&mut self, skips: bool) {
        self.files.skips_zeros = skips;
    }

    /// While set, the log makes no file in advance.
    pub fn set_frugal(&mut self, is_frugal: bool) {
        self.files.is_frugal = is_frugal;
    }

    /// Sets the disk bytes available for new files, and retries creating any that did not fit.
    /// Gives an extra file back.
    pub fn retry_files(&mut self, spare: u64, queue: &mut DiskQueue<'_>) {
        self.files.set_spare(spare);
        if core::mem::take(&mut self.lacks_directory) {
            self.create(queue);
        } else if self.files.is_starved() || self.files.is_postponed {
            self.files.prepare(self.wanted_bytes, queue);
        }
        self.files.give_back(self.wanted_bytes, queue);
    }
}

/// The name of a WAL's directory.
pub fn directory_name(wal_id: u64) -> String {
    format!("{wal_id:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{AnsweringDisk, DiskRequest};

    /// Answers all requests. Returns the address of the last commit's buffer.
    fn settle(wal: &mut Wal, disk: &mut AnsweringDisk, mut requests: Vec<DiskRequest>) -> usize {
        let mut address = 0;
        while let Some(DiskRequest { token, op, .. }) = requests.pop() {
            if let DiskOp::Write { bytes, .. } = &op
                && !Wal::writes_zeros(token)
            {
                address = bytes.as_ptr().addr();
            }
            wal.completed(token, disk.answer(op), &mut DiskQueue::new(0, &mut requests)).unwrap();
        }
        address
    }

    #[test]
    fn commits_after_the_first_large_one_share_a_contiguous_buffer() {
        let limits = WalLimits {
            bytes_max: 64 << 20,
            first_file_bytes: 4 << 20,
            file_bytes_max: 8 << 20,
            commit_bytes_max: 1 << 20,
        };
        let mut wal = Wal::new(1, &FileName::new("wal"), limits);
        let (mut disk, mut requests) = (AnsweringDisk::new(1 << 40), Vec::new());
        wal.create(&mut DiskQueue::new(0, &mut requests));
        settle(&mut wal, &mut disk, requests);
        let commits = [100, LARGE_COMMIT_BYTES / 2, LARGE_COMMIT_BYTES, 100, 100].map(|bytes| {
            assert!(wal.has_room(bytes, Urgency::Ordinary));
            let meta = EntryMeta::without_partition(EntryKind::Metadata);
            wal.append(&meta, &[], &vec![7; bytes], Urgency::Ordinary);
            let mut requests = Vec::new();
            wal.flush(&mut DiskQueue::new(0, &mut requests));
            let address = settle(&mut wal, &mut disk, requests);
            (address, wal.spare.iter().map(Buffer::is_contiguous).collect::<Vec<_>>())
        });
        let kept = commits.each_ref().map(|(_, kept)| kept.as_slice());
        assert_eq!(kept, [&[false][..], &[false], &[], &[true], &[true]]);
        assert!(commits[3].0 == commits[4].0 && commits[4].0.is_multiple_of(CONTIGUOUS_BYTES));
    }
}
