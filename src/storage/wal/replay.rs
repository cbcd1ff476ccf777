//! Replays a WAL at startup: the newest checkpoint, then every commit after it.
//!
//! The state machine requests file ranges and returns exactly the entries of intact commits with
//! consecutive LSNs. Where those end, either a power cut tore the last commit, or acknowledged
//! bytes are corrupt. A later commit that marks the missing LSN as durable proves corruption, which
//! is fatal. Data from a newer release is fatal too, so that a downgrade never skips acknowledged
//! entries.

use core::fmt;

use super::checkpoint::{self, Slot};
use super::entry::{
    COMMIT_HEADER_BYTES, Commit, ENTRY_HEADER_BYTES, EntryKind, EntryMeta, FileIdentity, NoEntry,
    entry_bytes, parse_entry, parse_file_header,
};
use crate::formats::{UnknownVersion, VERSION};
use crate::io::{
    BLOCK_BYTES, DirectoryEntry, DiskDone, DiskError, DiskOp, DiskQueue, DiskResult, FileHandle,
    FileName, MemoryRange, OpenMode,
};
use crate::planted::{Bug, planted};
use crate::record::crc32c;
use crate::types::{ColdSort as _, Lsn};

/// Bytes per read. A larger commit is read whole.
const WINDOW_BYTES: usize = 4 << 20;
const FILE_SUFFIX: &str = ".wal";

const TOKEN_LIST: u32 = 0;
const TOKEN_SLOT: u32 = 1;
const TOKEN_OPEN: u32 = 2;
const TOKEN_HEADER: u32 = 3;
const TOKEN_WINDOW: u32 = 4;
const TOKEN_SYNC: u32 = 5;

/// An entry with its payload.
#[derive(Clone, Debug)]
pub struct ReplayedEntry {
    pub meta: EntryMeta,
    pub lsn: Lsn,
    /// For an append, the record batch.
    pub payload: MemoryRange,
}

/// Why a WAL cannot be replayed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplayError {
    /// A disk request failed.
    Disk {
        /// The file or directory that could not be read.
        path: FileName,
        error: DiskError,
    },
    /// A file has a format version that this release does not read.
    Version { path: FileName, version: UnknownVersion },
    /// A file has an entry of a kind that this release does not know.
    UnknownEntry { path: FileName, kind: u8 },
    /// Acknowledged bytes are damaged.
    Corrupt {
        /// The directory of the WAL.
        directory: FileName,
        /// The first missing LSN.
        lsn: Lsn,
        /// The reason why this is damage and not a torn write.
        evidence: &'static str,
    },
    /// Both checkpoint files are damaged.
    NoCheckpoint {
        /// The directory of the WAL.
        directory: FileName,
    },
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk { path, error } => write!(f, "{path} cannot be read: {error}"),
            Self::Version { path, version } => write!(f, "{path} {version}"),
            Self::UnknownEntry { path, kind } => write!(
                f,
                "{path} has an entry of kind {kind}, which this release (format version {VERSION}) \
                 does not know: start the release that wrote it, or a later one"
            ),
            Self::Corrupt { directory, lsn, evidence } => write!(
                f,
                "{directory}: acknowledged entry {lsn} is damaged ({evidence}); restore this \
                 directory from a copy, or keep it and start with an empty one"
            ),
            Self::NoCheckpoint { directory } => {
                write!(f, "{directory}: both checkpoint slots are damaged")
            }
        }
    }
}

/// The contents of a replayed WAL.
#[derive(Debug, Default)]
pub struct Replayed {
    /// The last checkpoint, if any.
    pub slot: Option<Slot>,
    /// Set if the only checkpoint file is torn or damaged.
    pub has_lost_slot: bool,
    /// All entries since the checkpoint, and possibly some earlier ones, in LSN order.
    pub entries: Vec<ReplayedEntry>,
    /// Whether the last commit was torn. None of its entries had been acknowledged.
    pub torn: bool,
    /// Bytes read.
    pub bytes: u64,
    /// Bytes of the accepted commits, including padding.
    pub commits_bytes: u64,
    /// Whether the WAL has any file for commits.
    pub has_files: bool,
    /// Files with bytes that no later replay needs, and the length to which each may be cut.
    pub trimmable: Vec<(FileName, u64)>,
}

#[derive(Debug)]
struct File {
    path: FileName,
    handle: FileHandle,
    len: u64,
    identity: FileIdentity,
    first_lsn: Lsn,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reading {
    Commits,
    /// No valid commit follows. Searching for a later one that marks the missing LSN as durable.
    SearchingBehind,
    /// Searching a file without a valid header (the last in `headless`) for proof that its header
    /// was once durable: a commit that marks the file's first commit as durable. `first` is the
    /// first commit's first LSN, once found.
    Headless {
        first: Option<Lsn>,
    },
}

/// State machine that replays one WAL. Drive it with [`Replay::start`] and [`Replay::completed`].
#[derive(Debug)]
pub struct Replay {
    directory: FileName,
    /// The first generation to replay if there is no checkpoint.
    start_generation: u64,
    slots_to_read: Vec<FileName>,
    slots_seen: usize,
    /// Whether to sync the checkpoint file after reading it. A killed broker may have left that
    /// file only in the page cache. Startup uses this checkpoint to record which entries of this
    /// WAL are valid. If a power cut then brought back an older checkpoint, the entries between the
    /// two would be lost.
    syncs_slot: bool,
    /// The remaining requests for syncing the checkpoint file, in reverse order.
    syncs: Vec<DiskOp>,
    to_open: Vec<FileName>,
    opening: Option<(FileHandle, u64)>,
    /// Path of the last request, for error messages.
    path: FileName,
    files: Vec<File>,
    /// Files whose first block is neither zero nor a valid header. A power cut during a file's
    /// first commit leaves such a file.
    headless: Vec<(FileHandle, u64)>,
    current: usize,
    position: u64,
    window: usize,
    /// Length of the read in flight.
    asked: usize,
    reading: Reading,
    expected: Lsn,
    result: Replayed,
}

impl Replay {
    /// A replay of the WAL in `directory`.
    pub fn new(directory: FileName) -> Self {
        Self {
            path: directory.clone(),
            directory,
            start_generation: 1,
            slots_to_read: Vec::new(),
            slots_seen: 0,
            syncs_slot: true,
            syncs: Vec::new(),
            to_open: Vec::new(),
            opening: None,
            files: Vec::new(),
            headless: Vec::new(),
            current: 0,
            position: 0,
            window: WINDOW_BYTES,
            asked: 0,
            reading: Reading::Commits,
            expected: Lsn::new(1),
            result: Replayed::default(),
        }
    }

    /// A replay that does not sync the checkpoint file. Its result must not be used for recovery.
    pub fn read_only(directory: FileName) -> Self {
        Self { syncs_slot: false, ..Self::new(directory) }
    }

    /// Starts with the files of `generation`, which the claim on a lane names.
    #[must_use]
    pub fn starting_at(self, generation: u64) -> Self {
        Self { start_generation: generation, ..self }
    }

    /// Queues the first disk request.
    pub fn start(&mut self, queue: &mut DiskQueue<'_>) {
        queue.push(TOKEN_LIST, DiskOp::List { path: self.directory.clone() });
    }

    /// Handles a disk result and queues the next request. Returns the result once the replay is
    /// complete.
    ///
    /// # Errors
    ///
    /// The WAL is unreadable, damaged, or from a newer release.
    pub fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        queue: &mut DiskQueue<'_>,
    ) -> Result<Option<Replayed>, ReplayError> {
        let path = self.path.clone();
        let done = match result {
            Ok(done) => done,
            // A running broker may have removed a recycled file since the listing.
            Err(DiskError::NotFound) if token == TOKEN_OPEN && !self.syncs_slot => {
                return self.ask(queue);
            }
            Err(error) => return Err(ReplayError::Disk { path, error }),
        };
        let of_version = |version| ReplayError::Version { path, version };
        match (token, done) {
            (TOKEN_LIST, DiskDone::Listed(entries)) => self.listed(&entries),
            (TOKEN_SLOT, DiskDone::Bytes(bytes)) => self.take_slot(&bytes).map_err(of_version)?,
            (TOKEN_SYNC, DiskDone::Opened { file, .. }) => self.syncs.push(DiskOp::Sync { file }),
            (TOKEN_SYNC, _) => {}
            (TOKEN_OPEN, DiskDone::Opened { file, len }) => self.opening = Some((file, len)),
            (TOKEN_HEADER, DiskDone::Read(block)) => {
                self.take_file_header(&block).map_err(of_version)?;
            }
            (TOKEN_WINDOW, DiskDone::Read(window)) => {
                if window.len() < self.asked {
                    return Err(self.corrupt("the file is shorter than it was when it was opened"));
                }
                self.result.bytes += window.len() as u64;
                let ended = match self.reading {
                    Reading::Commits => self.take_commits(&window)?,
                    Reading::SearchingBehind => self.search_behind(&window)?,
                    Reading::Headless { first } => self.search_headless(&window, first)?,
                };
                if ended && !self.next_headless() {
                    return Ok(Some(std::mem::take(&mut self.result)));
                }
            }
            (token, done) => unreachable!("token {token} was answered by {done:?}"),
        }
        self.ask(queue)
    }

    fn listed(&mut self, entries: &[DirectoryEntry]) {
        for entry in entries {
            let path = self.directory.join(&entry.name);
            if checkpoint::SLOT_NAMES.contains(&entry.name.as_str()) {
                self.slots_to_read.push(path);
            } else if entry.name.ends_with(FILE_SUFFIX) && entry.len >= BLOCK_BYTES as u64 {
                self.to_open.push(path);
                self.result.has_files = true;
            }
        }
    }

    fn take_slot(&mut self, bytes: &[u8]) -> Result<(), UnknownVersion> {
        if let Some(slot) = checkpoint::parse_slot(bytes)?
            && self.result.slot.as_ref().is_none_or(|best| best.number < slot.number)
        {
            self.result.slot = Some(slot);
            let open =
                DiskOp::Open { path: self.path.clone(), mode: OpenMode::Buffered, create: false };
            self.syncs = vec![DiskOp::SyncDirectory { path: self.directory.clone() }, open];
        }
        Ok(())
    }

    fn take_file_header(&mut self, block: &[u8]) -> Result<(), UnknownVersion> {
        let (handle, len) = self.opening.take().expect("opened before it was read");
        let path = self.path.clone();
        if let Some((identity, first_lsn)) = parse_file_header(block)? {
            self.files.push(File { path, handle, len, identity, first_lsn });
        } else if block.iter().any(|byte| *byte != 0) {
            self.headless.push((handle, len));
        } else {
            self.result.trimmable.push((path, 0));
        }
        Ok(())
    }

    /// Queues the next request, or returns the result if there is nothing to read.
    fn ask(&mut self, queue: &mut DiskQueue<'_>) -> Result<Option<Replayed>, ReplayError> {
        if let Some(path) = self.slots_to_read.pop() {
            self.slots_seen += 1;
            let bytes_max = checkpoint::SLOT_BYTES_MAX;
            self.path = path.clone();
            queue.push(TOKEN_SLOT, DiskOp::ReadFile { path, bytes_max });
            return Ok(None);
        }
        if let Some(op) = self.syncs.pop().filter(|_| self.syncs_slot) {
            queue.push(TOKEN_SYNC, op);
            return Ok(None);
        }
        if let Some((file, _)) = &self.opening {
            let (file, position, len) = (file.clone(), 0, BLOCK_BYTES);
            queue.push(TOKEN_HEADER, DiskOp::Read { file, position, len });
            return Ok(None);
        }
        if let Some(path) = self.to_open.pop() {
            self.path = path.clone();
            let mode = OpenMode::Direct;
            queue.push(TOKEN_OPEN, DiskOp::Open { path, mode, create: false });
            return Ok(None);
        }
        if self.position == 0 && !self.begin_reading()? {
            return Ok(Some(std::mem::take(&mut self.result)));
        }
        let (file, file_len) = match self.reading {
            Reading::Headless { .. } => self.headless.last().cloned().expect("it is searched"),
            _ => {
                let file = &self.files[self.current];
                self.path = file.path.clone();
                (file.handle.clone(), file.len)
            }
        };
        let left = usize::try_from(file_len - self.position).unwrap_or(usize::MAX);
        let (position, len) = (self.position, left.min(self.window));
        self.asked = len;
        queue.push(TOKEN_WINDOW, DiskOp::Read { file, position, len });
        Ok(None)
    }

    /// Selects and orders the files to replay. Returns `false` if there is nothing to read.
    fn begin_reading(&mut self) -> Result<bool, ReplayError> {
        if self.slots_seen == checkpoint::SLOT_NAMES.len() && self.result.slot.is_none() {
            // Both checkpoint files exist, but neither is valid. A power cut tears only the one
            // being written, so this is corruption.
            return Err(ReplayError::NoCheckpoint { directory: self.directory.clone() });
        }
        self.result.has_lost_slot = self.slots_seen > 0 && self.result.slot.is_none();
        let first = self.first_generation();
        let recycled = self.files.extract_if(.., |file| file.identity.generation < first);
        self.result.trimmable.extend(recycled.map(|file| (file.path, 0)));
        self.files.cold_sort_by_key(|file| file.identity.generation);
        let Some(oldest) = self.files.first() else { return Ok(self.next_headless()) };
        self.expected = oldest.first_lsn;
        let mut generations = (0..).zip(self.files.iter().map(|file| file.identity.generation));
        let gap = generations.any(|(index, generation)| generation - first != index);
        if gap {
            return Err(self.corrupt("a file of the sequence is missing"));
        }
        self.position = BLOCK_BYTES as u64;
        Ok(true)
    }

    /// The first generation to replay.
    fn first_generation(&self) -> u64 {
        self.result.slot.as_ref().map_or(self.start_generation, |slot| slot.replay_generation)
    }

    fn corrupt(&self, evidence: &'static str) -> ReplayError {
        let directory = self.directory.clone();
        ReplayError::Corrupt { directory, lsn: self.expected, evidence }
    }

    /// Takes every intact commit in the window. Returns `true` if the WAL ends here.
    fn take_commits(&mut self, window: &MemoryRange) -> Result<bool, ReplayError> {
        let file = &self.files[self.current];
        let (identity, file_len) = (file.identity, file.len);
        let mut at = 0;
        self.window = WINDOW_BYTES;
        while at < window.len() {
            let Some(commit) = Commit::parse(&window[at..], identity) else {
                return self.commits_ended(at);
            };
            let room = file_len - self.position - at as u64;
            if commit.first_lsn != self.expected || commit.padded_bytes() as u64 > room {
                return self.commits_ended(at);
            }
            if at + commit.padded_bytes() > window.len() {
                self.window = WINDOW_BYTES.max(commit.padded_bytes());
                self.position += at as u64;
                return Ok(false);
            }
            let bytes = window.slice(at..at + commit.bytes);
            let mut entries = match parse_commit(&commit, &bytes, identity) {
                Ok(entries) => entries,
                Err(NoEntry::Torn) => return self.commits_ended(at),
                Err(NoEntry::Unknown(kind)) => {
                    return Err(ReplayError::UnknownEntry { path: self.path.clone(), kind });
                }
            };
            self.expected = Lsn::new(self.expected.get() + entries.len() as u64);
            self.result.entries.append(&mut entries);
            self.result.commits_bytes += commit.padded_bytes() as u64;
            at += commit.padded_bytes();
        }
        self.position += at as u64;
        if self.position == file_len { self.commits_ended(0) } else { Ok(false) }
    }

    /// Handles the end of a file's valid commits, `at` bytes into the window. Replay continues with
    /// the next file, if any. In the last file, it searches the remaining blocks for a commit which
    /// proves that the missing entry was durable, and so is corrupt rather than torn.
    fn commits_ended(&mut self, at: usize) -> Result<bool, ReplayError> {
        self.position += at as u64;
        // One more block stays, so that a file without commits has more than its header.
        let (file, kept) = (&self.files[self.current], self.position + BLOCK_BYTES as u64);
        self.result.trimmable.extend((kept < file.len).then(|| (file.path.clone(), kept)));
        if let Some(next) = self.files.get(self.current + 1) {
            if next.first_lsn != self.expected {
                return Err(self.corrupt("entries are missing before the next file"));
            }
            self.current += 1;
            self.position = BLOCK_BYTES as u64;
            return Ok(false);
        }
        self.reading = Reading::SearchingBehind;
        Ok(self.position >= self.files[self.current].len)
    }

    fn search_behind(&mut self, window: &MemoryRange) -> Result<bool, ReplayError> {
        let file = &self.files[self.current];
        let (identity, file_len) = (file.identity, file.len);
        for block in window.as_chunks::<BLOCK_BYTES>().0 {
            let Some(commit) = Commit::parse(block, identity) else { continue };
            if commit.durable_lsn >= self.expected {
                return Err(self.corrupt("a later commit calls it durable"));
            }
            self.result.torn = true;
        }
        self.position += window.len() as u64;
        Ok(self.position >= file_len)
    }

    /// Moves to the next file that has lost its first block. Returns `false` if there is none.
    fn next_headless(&mut self) -> bool {
        if matches!(self.reading, Reading::Headless { .. }) {
            self.headless.pop();
        }
        self.reading = Reading::Headless { first: None };
        self.position = BLOCK_BYTES as u64;
        self.window = WINDOW_BYTES;
        !self.headless.is_empty()
    }

    fn search_headless(
        &mut self,
        window: &MemoryRange,
        mut first: Option<Lsn>,
    ) -> Result<bool, ReplayError> {
        let oldest = self.first_generation();
        let commits =
            window.as_chunks::<BLOCK_BYTES>().0.iter().filter_map(|it| Commit::parse_any(it));
        for (_, commit) in commits.filter(|(of, _)| of.generation >= oldest) {
            if commit.durable_lsn >= *first.get_or_insert(commit.first_lsn) {
                return Err(self.corrupt("its file has lost its first block"));
            }
        }
        self.reading = Reading::Headless { first };
        self.position += window.len() as u64;
        Ok(self.headless.last().is_none_or(|(_, len)| self.position >= *len))
    }
}

/// The entries of a commit, if all of them are intact.
fn parse_commit(
    commit: &Commit,
    bytes: &MemoryRange,
    identity: FileIdentity,
) -> Result<Vec<ReplayedEntry>, NoEntry> {
    let mut entries = Vec::new();
    let mut at = COMMIT_HEADER_BYTES;
    let mut lsn = commit.first_lsn;
    while at < bytes.len() {
        let (meta, found, length) = parse_entry(&bytes[at..], identity)?;
        let start = at + ENTRY_HEADER_BYTES;
        let payload = bytes.slice(start..start + length);
        let is_batch = meta.kind == EntryKind::Append && !planted(Bug::SkipCrc);
        if found != lsn || (is_batch && !batch_is_whole(&payload)) {
            return Err(NoEntry::Torn);
        }
        entries.push(ReplayedEntry { meta, lsn, payload });
        lsn = lsn.next();
        at += entry_bytes(length);
    }
    if entries.len() == commit.entries as usize { Ok(entries) } else { Err(NoEntry::Torn) }
}

/// Checks a record batch's own CRC. The entry's CRC covers only the batch's header.
fn batch_is_whole(batch: &[u8]) -> bool {
    const CRC_AT: usize = 17;
    const COVERED_FROM: usize = 21;
    let Some(crc) = batch.get(CRC_AT..COVERED_FROM) else { return false };
    let stored = u32::from_be_bytes(crc.try_into().expect("four bytes"));
    stored == crc32c(&batch[COVERED_FROM..])
}

#[cfg(test)]
mod tests {
    use super::super::entry::file_header;
    use super::super::token::{Token, TokenKind};
    use super::*;
    use crate::io::{AnsweringDisk, DiskRequest, OpenFile};
    use crate::types::{Offset, PartitionSequence, Position, TopicPartition};
    use crate::wal::{EntryKind, Urgency, Wal, WalLimits};

    #[derive(Debug)]
    struct NoFile;

    impl OpenFile for NoFile {
        fn as_any(&self) -> &dyn core::any::Any {
            self
        }
    }

    const LIMITS: WalLimits = WalLimits {
        bytes_max: 64 << 10,
        first_file_bytes: 32 << 10,
        file_bytes_max: 32 << 10,
        commit_bytes_max: 4 << 10,
    };

    /// Replays a directory with one file, which is listed with a length of `bytes` and reads as
    /// `content`.
    fn replay(bytes: u64, content: &[u8]) -> Result<Replayed, ReplayError> {
        let (mut replay, mut requests) = (Replay::new(FileName::new("/wal")), Vec::new());
        replay.start(&mut DiskQueue::new(0, &mut requests));
        for _ in 0..20 {
            let DiskRequest { token, op, .. } = requests.pop().expect("asked until it is done");
            let done = match op {
                DiskOp::List { .. } => {
                    let (name, kind) = ("00.wal".to_owned(), crate::io::EntryKind::File);
                    DiskDone::Listed(vec![DirectoryEntry { name, kind, len: bytes }])
                }
                DiskOp::Open { .. } => {
                    DiskDone::Opened { file: FileHandle::new(NoFile), len: bytes }
                }
                DiskOp::Read { position, len, .. } => {
                    let rest = &content[content.len().min(position as usize)..];
                    DiskDone::Read(MemoryRange::copy_of(&rest[..len.min(rest.len())]))
                }
                other => unreachable!("{other:?}"),
            };
            let mut queue = DiskQueue::new(0, &mut requests);
            if let Some(replayed) = replay.completed(token, Ok(done), &mut queue)? {
                return Ok(replayed);
            }
        }
        panic!("replay does not end");
    }

    #[test]
    fn a_file_that_became_shorter_is_no_end_and_no_loop() {
        let bytes = 3 * BLOCK_BYTES as u64;
        let identity = FileIdentity { wal_id: 7, generation: 1 };
        let mut content = file_header(identity, Lsn::new(1), bytes).to_vec();
        content.resize(3 * BLOCK_BYTES, 0);
        assert!(replay(bytes, &content).unwrap().entries.is_empty());
        for readable in [0, BLOCK_BYTES] {
            let error = replay(bytes, &content[..BLOCK_BYTES + readable]).unwrap_err();
            assert!(matches!(error, ReplayError::Corrupt { .. }), "{readable}: {error}");
        }
    }

    /// The first file of a log after commits with the given numbers of 100-byte entries.
    fn written(commits: &[usize]) -> Vec<u8> {
        let mut wal = Wal::new(7, &FileName::new("/"), LIMITS);
        let (mut disk, mut requests) = (AnsweringDisk::new(1 << 40), Vec::new());
        let mut content = vec![0; LIMITS.first_file_bytes as usize];
        wal.create(&mut DiskQueue::new(0, &mut requests));
        let mut commits = commits.iter();
        loop {
            let Some(DiskRequest { token, op, .. }) = requests.pop() else {
                let Some(entries) = commits.next() else { return content };
                let meta = EntryMeta {
                    kind: EntryKind::Carry,
                    partition: TopicPartition::default(),
                    sequence: PartitionSequence::new(0),
                    segment_base_offset: Offset::ZERO,
                    position: Position::ZERO,
                };
                for _ in 0..*entries {
                    let _ = wal.append(&meta, &[7; 100], &[], Urgency::Ordinary);
                }
                wal.flush(&mut DiskQueue::new(0, &mut requests));
                continue;
            };
            if let (TokenKind::Commit, DiskOp::Write { position, bytes, .. }) =
                (Token::from_number(token).kind(), &op)
            {
                content[*position as usize..][..bytes.len()].copy_from_slice(bytes);
            }
            let answer = disk.answer(op);
            wal.completed(token, answer, &mut DiskQueue::new(0, &mut requests)).unwrap();
        }
    }

    /// A power cut may leave any prefix of the write in flight, followed by zeros.
    #[test]
    fn a_last_commit_that_is_torn_at_any_byte_is_none_and_takes_no_other_with_it() {
        let whole = written(&[1, 2, 20]);
        let last = 3 * BLOCK_BYTES;
        let bytes = COMMIT_HEADER_BYTES + 20 * entry_bytes(100);
        for end in last..=last + bytes {
            let torn = [&whole[..end], &vec![0; whole.len() - end]].concat();
            let replayed = replay(LIMITS.first_file_bytes, &torn).unwrap();
            let entries = if torn == whole { 23 } else { 3 };
            assert_eq!(replayed.entries.len(), entries, "cut at {end}");
            let [(_, kept)] = replayed.trimmable[..] else { panic!("{:?}", replayed.trimmable) };
            let trimmed = replay(kept, &torn[..kept as usize]).unwrap();
            assert_eq!((trimmed.entries.len(), trimmed.trimmable.len()), (entries, 0));
        }
    }

    /// A later commit marks the changed commit as durable, so the change is damage, not a torn
    /// write.
    #[test]
    fn a_byte_that_changed_in_a_durable_commit_is_noticed() {
        let whole = written(&[1, 2, 1]);
        for at in 0..COMMIT_HEADER_BYTES + 2 * entry_bytes(100) {
            let mut damaged = whole.clone();
            damaged[2 * BLOCK_BYTES + at] ^= 1;
            match replay(LIMITS.first_file_bytes, &damaged) {
                Err(ReplayError::Corrupt { .. }) => {}
                // Padding between entries is not checked.
                Ok(replayed) => {
                    let payloads = replayed.entries.iter().map(|entry| &*entry.payload);
                    assert!(payloads.eq([&[7; 100][..]; 4]), "{at}");
                }
                Err(other) => panic!("{at}: {other}"),
            }
        }
    }

    /// Later commits in a file prove that its first block was durable.
    #[test]
    fn a_bit_that_changed_in_a_file_s_header_is_noticed() {
        let whole = written(&[1, 2, 1]);
        for bit in 0..size_of::<crate::formats::wal::FileHeader>() * 8 {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let error = replay(LIMITS.first_file_bytes, &damaged).unwrap_err();
            let is_noticed =
                matches!(error, ReplayError::Corrupt { .. } | ReplayError::Version { .. });
            assert!(is_noticed, "{bit}: {error}");
        }
        // With only one commit in the file, a damaged header is accepted as a torn write.
        let mut torn = written(&[3]);
        torn[..BLOCK_BYTES].fill(0x5a);
        assert!(replay(LIMITS.first_file_bytes, &torn).unwrap().entries.is_empty());
    }

    /// The second commit's first entry gets an unknown kind and a valid CRC.
    #[test]
    fn an_entry_of_a_later_release_is_no_torn_end() {
        let mut bytes = written(&[1, 2]);
        let entry = &mut bytes[2 * BLOCK_BYTES + COMMIT_HEADER_BYTES..][..entry_bytes(100)];
        entry[ENTRY_HEADER_BYTES - 8] = 77;
        let crc = crc32c(&entry[4..ENTRY_HEADER_BYTES + 100]);
        entry[..4].copy_from_slice(&crc.to_le_bytes());
        let error = replay(LIMITS.first_file_bytes, &bytes).unwrap_err();
        let (path, kind) = (FileName::new("/wal/00.wal"), 77);
        assert_eq!(error, ReplayError::UnknownEntry { path, kind });
    }

    #[test]
    fn a_file_of_a_later_version_ends_the_replay() {
        let mut bytes = written(&[1]);
        bytes[4] = 99;
        let error = replay(LIMITS.first_file_bytes, &bytes).unwrap_err();
        let says = format!(
            "/wal/00.wal has format version 99, and this release reads 1 to {VERSION}: start \
             the release that wrote it, or a later one"
        );
        assert_eq!(error.to_string(), says);
    }

    #[test]
    fn small_commits_count_with_what_fills_their_blocks() {
        let replayed = replay(LIMITS.first_file_bytes, &written(&[1, 1, 3])).unwrap();
        let sizes: Vec<_> = replayed.entries.iter().map(|entry| entry.payload.len()).collect();
        assert_eq!(sizes, [100; 5]);
        assert_eq!(replayed.commits_bytes, 3 * BLOCK_BYTES as u64);
    }
}
