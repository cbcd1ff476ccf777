//! Copies a log to another log directory, one sealed segment at a time. Until the copy is complete
//! and durable it has a temporary name, and startup removes directories with such names.

use std::collections::VecDeque;

use super::active::Active;
use super::segment::{FileKind, INDEXES, SealedSegment, file_name};
use super::writer::UNSYNCED_BYTES_MAX;
use super::{Directory, Log, LogDirectory, METADATA_FILE, Names, Place, ReadError};
use crate::io::{
    DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName, MemoryRange, OpenMode,
};
use crate::planted::{Bug, planted};
use crate::types::{Offset, Position};

/// Bytes per read and write.
const PIECE_BYTES: usize = 1 << 20;

/// Why a copy failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RelocationError {
    /// A segment cannot be read.
    Source(ReadError),
    /// The device is full, or too many files are open.
    Later(DiskError),
    /// The target disk failed.
    Target(DiskError),
}

impl core::fmt::Display for RelocationError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Source(error) => write!(f, "{error}"),
            Self::Later(error) | Self::Target(error) => write!(f, "{error}"),
        }
    }
}

/// A file to be copied.
#[derive(Debug)]
struct Wanted {
    name: String,
    /// For a log file, the end offset and size of its segment. `None` for other files, which may be
    /// missing.
    log: Option<(Offset, Position)>,
}

/// The file that is being copied.
#[derive(Debug)]
struct Open {
    wanted: Wanted,
    source: FileHandle,
    target: Option<FileHandle>,
    /// Bytes written so far.
    position: u64,
    synced: u64,
    unwritten: Option<MemoryRange>,
    is_read: bool,
}

/// The kind of the last disk request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RelocationRequest {
    Step,
    Source,
    Target,
    Read,
    Write,
    Sync,
}

/// A copy in progress. It makes one disk request at a time.
#[derive(Debug)]
pub struct Relocation {
    source: FileName,
    parent: FileName,
    /// Current name of the copy's directory.
    name: String,
    steps: VecDeque<DiskOp>,
    files: VecDeque<Wanted>,
    open: Option<Open>,
    asked: RelocationRequest,
    /// End offset of the last segment queued for copying.
    taken: Offset,
    /// End offset of the last segment copied.
    copied: Offset,
    bytes: u64,
}

impl Relocation {
    /// Starts a copy of `log` in the log directory `parent`, under the temporary `name`.
    pub fn new(log: &Log, parent: &LogDirectory, name: String) -> Self {
        let directory = parent.path.join(&name);
        let (path, bytes) = (directory.join(METADATA_FILE), log.metadata.clone());
        let steps =
            [DiskOp::CreateDirectory { path: directory }, DiskOp::WriteFile { path, bytes }];
        Self {
            source: log.directory.clone(),
            parent: parent.path.clone(),
            name,
            steps: steps.into(),
            files: VecDeque::new(),
            open: None,
            asked: RelocationRequest::Step,
            taken: Offset::ZERO,
            copied: log.start_offset,
            bytes: 0,
        }
    }

    /// Bytes copied so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The offset before which everything is copied.
    pub fn copied(&self) -> Offset {
        self.copied
    }

    /// The log directory of the copy, and its current name there.
    pub fn place(&self) -> (&FileName, &str) {
        (&self.parent, &self.name)
    }

    /// Queues the segments sealed since the last call. Returns `false` if there are none.
    pub fn take_sealed(&mut self, log: &Log) -> bool {
        let new = log.sealed.iter().filter(|segment| segment.end_offset > self.taken);
        self.files.extend(new.flat_map(files_of));
        let end = log.sealed.back().map_or(self.taken, |last| last.end_offset);
        core::mem::replace(&mut self.taken, end) < end
    }

    /// Queues the final steps, which make the copy durable and give it the log's name.
    pub fn finish(&mut self, log: &Log) {
        let (from, to) = (self.parent.join(&self.name), self.parent.join(log.name()));
        self.steps.extend([
            DiskOp::SyncDirectory { path: from.clone() },
            DiskOp::Rename { from, to },
            DiskOp::SyncDirectory { path: self.parent.clone() },
        ]);
    }

    /// The next disk request; `None` when everything queued has been copied.
    pub fn ask(&mut self) -> Option<DiskOp> {
        let (asked, op) = if let Some(op) = self.steps.pop_front() {
            if let DiskOp::Rename { to, .. } = &op {
                to.rsplit('/').next().unwrap_or_default().clone_into(&mut self.name);
            }
            (RelocationRequest::Step, op)
        } else if let Some(open) = &self.open {
            self.ask_to_copy(open)
        } else {
            let path = self.source.join(&self.files.front()?.name);
            (
                RelocationRequest::Source,
                DiskOp::Open { path, mode: OpenMode::ReadOnly, create: false },
            )
        };
        self.asked = asked;
        Some(op)
    }

    fn ask_to_copy(&self, open: &Open) -> (RelocationRequest, DiskOp) {
        let position = open.position;
        let Some(file) = open.target.clone() else {
            let path = self.parent.join(&self.name).join(&open.wanted.name);
            return (
                RelocationRequest::Target,
                DiskOp::Open { path, mode: OpenMode::Buffered, create: true },
            );
        };
        if let Some(bytes) = open.unwritten.clone() {
            return (RelocationRequest::Write, DiskOp::Write { file, position, bytes });
        }
        if open.is_read || position - open.synced >= UNSYNCED_BYTES_MAX {
            return (RelocationRequest::Sync, DiskOp::Sync { file });
        }
        (
            RelocationRequest::Read,
            DiskOp::Read { file: open.source.clone(), position, len: PIECE_BYTES },
        )
    }

    /// Handles the result of a disk request.
    ///
    /// # Errors
    ///
    /// The copy cannot continue.
    pub fn completed(&mut self, result: DiskResult) -> Result<(), RelocationError> {
        let done = match result {
            Ok(done) => done,
            Err(DiskError::NotFound)
                if self.asked == RelocationRequest::Source && self.may_be_missing() =>
            {
                self.files.pop_front();
                return Ok(());
            }
            Err(error @ (DiskError::Full | DiskError::TooManyOpenFiles)) => {
                return Err(RelocationError::Later(error));
            }
            Err(error)
                if matches!(self.asked, RelocationRequest::Source | RelocationRequest::Read) =>
            {
                return Err(RelocationError::Source(ReadError::Disk(error)));
            }
            Err(error) => return Err(RelocationError::Target(error)),
        };
        match (&mut self.open, done) {
            (None, DiskDone::Opened { file: source, .. }) => {
                let wanted = self.files.pop_front().expect("its file was opened");
                self.open = Some(Open {
                    wanted,
                    source,
                    target: None,
                    position: 0,
                    synced: 0,
                    unwritten: None,
                    is_read: false,
                });
            }
            (Some(open), DiskDone::Opened { file, .. }) => open.target = Some(file),
            (Some(open), DiskDone::Read(bytes)) => return open.read(bytes),
            (Some(open), _) if self.asked == RelocationRequest::Write => {
                let bytes = open.unwritten.take().expect("written").len() as u64;
                open.position += bytes;
                self.bytes += bytes;
                if planted(Bug::MoveUnsynced) && open.is_read {
                    self.file_copied();
                }
            }
            (Some(open), _) if self.asked == RelocationRequest::Sync && !open.is_read => {
                open.synced = open.position;
            }
            (Some(_), _) if self.asked == RelocationRequest::Sync => self.file_copied(),
            _ => {}
        }
        Ok(())
    }

    fn may_be_missing(&self) -> bool {
        self.files.front().is_some_and(|wanted| wanted.log.is_none())
    }

    fn file_copied(&mut self) {
        let copied = self.open.take().and_then(|open| open.wanted.log);
        self.copied = copied.map_or(self.copied, |(end, _)| end.max(self.copied));
    }
}

impl Open {
    fn read(&mut self, bytes: MemoryRange) -> Result<(), RelocationError> {
        self.is_read = bytes.len() < PIECE_BYTES;
        let position = Position::new(self.position + bytes.len() as u64);
        let is_short = |(_, size): (Offset, Position)| self.is_read && position != size;
        if let Some((segment_base_offset, _)) = self.wanted.log.filter(|log| is_short(*log)) {
            let place = Place { segment_base_offset, position };
            return Err(RelocationError::Source(ReadError::Corrupt(place)));
        }
        self.unwritten = (!bytes.is_empty()).then_some(bytes);
        Ok(())
    }
}

/// The files of a segment. The log file comes last, because copying it marks the segment as copied.
fn files_of(segment: &SealedSegment) -> impl Iterator<Item = Wanted> + use<> {
    let SealedSegment { base_offset: base, end_offset: end, size, .. } = *segment;
    let other = |(base, kind)| Wanted { name: file_name(base, kind), log: None };
    // A producer snapshot is named after the base offset of the next segment.
    let others = [
        (base, INDEXES[0]),
        (base, INDEXES[1]),
        (base, FileKind::TransactionIndex),
        (end, FileKind::ProducerSnapshot),
    ];
    let log = Wanted { name: file_name(base, FileKind::Log), log: Some((end, size)) };
    others.into_iter().map(other).chain([log])
}

impl Log {
    /// The name of the log's directory.
    pub fn name(&self) -> &str {
        self.directory.rsplit('/').next().unwrap_or_default()
    }

    /// Bytes in segments that are not yet sealed.
    pub fn unsealed_bytes(&self) -> u64 {
        let sealing: u64 = self.sealing.iter().map(|sealing| sealing.size.get()).sum();
        sealing + self.active.as_ref().map_or(0, |active| active.size.get())
    }

    /// Whether a segment is being sealed.
    pub fn is_sealing(&self) -> bool {
        !self.sealing.is_empty()
    }

    /// Whether all data is in sealed segments and no file is being written.
    pub fn is_sealed_whole(&self) -> bool {
        let is_unused = |active: &Active| active.size == Position::ZERO && active.writer.is_quiet();
        self.sealing.is_empty() && self.active.as_ref().is_none_or(is_unused)
    }

    /// Switches to the log directory `parent`, which has a complete, durable copy.
    ///
    /// # Panics
    ///
    /// If any data is not sealed.
    pub fn relocate(&mut self, parent: &LogDirectory) {
        assert!(self.is_sealed_whole(), "only what is sealed was copied");
        self.directory = parent.path.join(self.name());
        self.parent = parent.clone();
        let own_durable = self.directory_state == Directory::Present;
        self.names = Names { own_durable, ..Names::default() };
        if let Some(base) = self.active.as_ref().map(Active::base) {
            let serial = self.take_serial();
            self.active = Some(Active::new(base, serial));
        }
        // Cancel pending file removals: the old directory is deleted as a whole, with those files.
        self.removals.forget();
        self.sealed.iter_mut().for_each(SealedSegment::let_go);
        self.layout += 1;
    }
}
