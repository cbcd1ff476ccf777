//! Copies a log to another log directory, one sealed segment at a time. Until the copy is complete
//! and durable it has a temporary name, and startup removes directories with such names.
//!
//! The copy uses direct I/O, so that it neither evicts other files from the page cache nor reaches
//! the device in bursts. Between two devices, the next piece is read while the previous one is
//! written. On one device that would gain nothing, and make commits wait for both.

use std::collections::VecDeque;

use super::segment::{FileKind, INDEXES, SealedSegment, file_name};
use super::writer::UNSYNCED_BYTES_MAX;
use super::{Log, LogDirectory, METADATA_FILE, Place, ReadError};
use crate::io::{
    BLOCK_BYTES, Buffer, DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName,
    MemoryRange, OpenMode,
};
use crate::planted::{Bug, planted};
use crate::types::{Offset, Position};

/// Bytes per read and write. A commit on the same device may have to wait for one. Without direct
/// I/O, the driver would do a smaller read on the shard's own thread.
const PIECE_BYTES: usize = 256 << 10;
/// The tokens of the two requests that may be in flight: a read, and a request of any other kind.
const TOKEN_READ: u32 = 1;
const TOKEN_OTHER: u32 = 0;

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
    /// The bytes read, written and synced so far, without padding.
    read: u64,
    written: u64,
    synced: u64,
    unwritten: Option<MemoryRange>,
    is_reading: bool,
    /// Set once a read has reached the end of the source.
    is_read: bool,
    /// Set while the target ends with zeros that fill its last block.
    is_padded: bool,
}

/// The kind of a disk request other than a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RelocationRequest {
    Step,
    Source,
    Target,
    /// The bytes of a write, without padding.
    Write(u64),
    RemovePadding,
    Sync,
    LastSync,
}

/// A copy in progress.
#[derive(Debug)]
pub struct Relocation {
    source: FileName,
    parent: FileName,
    /// Current name of the copy's directory.
    name: String,
    steps: VecDeque<DiskOp>,
    files: VecDeque<Wanted>,
    open: Option<Open>,
    asked: Option<RelocationRequest>,
    is_on_one_device: bool,
    /// End offset of the last segment queued for copying.
    taken: Offset,
    /// End offset of the last segment copied.
    copied: Offset,
    bytes: u64,
}

impl Relocation {
    /// Starts a copy of `log` in the log directory `parent`, under the temporary `name`.
    pub fn new(log: &Log, parent: &LogDirectory, name: String, is_on_one_device: bool) -> Self {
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
            asked: None,
            is_on_one_device,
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

    /// Whether a disk request is in flight.
    pub fn is_asking(&self) -> bool {
        self.asked.is_some() || self.open.as_ref().is_some_and(|open| open.is_reading)
    }

    /// The next disk request and its token. If this returns `None` while no request is in flight,
    /// all queued files are copied.
    pub fn ask(&mut self) -> Option<(u32, DiskOp)> {
        if self.asked.is_none()
            && let Some((asked, op)) = self.next_request()
        {
            self.asked = Some(asked);
            return Some((TOKEN_OTHER, op));
        }
        if self.is_on_one_device && self.asked.is_some() {
            return None;
        }
        Some((TOKEN_READ, self.open.as_mut()?.next_read()?))
    }

    fn next_request(&mut self) -> Option<(RelocationRequest, DiskOp)> {
        if let Some(op) = self.steps.pop_front() {
            if let DiskOp::Rename { to, .. } = &op {
                to.rsplit('/').next().unwrap_or_default().clone_into(&mut self.name);
            }
            return Some((RelocationRequest::Step, op));
        }
        let Some(open) = &mut self.open else {
            let path = self.source.join(&self.files.front()?.name);
            let mode = OpenMode::DirectReadOnly;
            return Some((RelocationRequest::Source, DiskOp::Open { path, mode, create: false }));
        };
        let Some(target) = open.target.clone() else {
            let path = self.parent.join(&self.name).join(&open.wanted.name);
            let mode = OpenMode::Direct;
            return Some((RelocationRequest::Target, DiskOp::Open { path, mode, create: true }));
        };
        open.next_for_target(target)
    }

    /// Handles the result of a disk request.
    ///
    /// # Errors
    ///
    /// The copy cannot continue. The result of the other request in flight is still to be reported.
    ///
    /// # Panics
    ///
    /// If no request with this token is in flight.
    pub fn completed(&mut self, token: u32, result: DiskResult) -> Result<(), RelocationError> {
        if token == TOKEN_READ {
            return self.open.as_mut().expect("a read needs an open file").was_read(result);
        }
        let asked = self.asked.take().expect("a request was in flight");
        let done = match result {
            Ok(done) => done,
            Err(DiskError::NotFound)
                if asked == RelocationRequest::Source && self.may_be_missing() =>
            {
                self.files.pop_front();
                return Ok(());
            }
            Err(error) => return Err(failure(error, asked == RelocationRequest::Source)),
        };
        match (asked, &mut self.open, done) {
            (RelocationRequest::Source, _, DiskDone::Opened { file, .. }) => {
                let wanted = self.files.pop_front().expect("its file was opened");
                self.open = Some(Open::new(wanted, file));
            }
            (RelocationRequest::Target, Some(open), DiskDone::Opened { file, .. }) => {
                open.target = Some(file);
            }
            (RelocationRequest::Write(bytes), Some(open), _) => {
                open.written += bytes;
                self.bytes += bytes;
            }
            (RelocationRequest::RemovePadding, Some(open), _) => {
                open.is_padded = false;
                if planted(Bug::MoveUnsynced) {
                    self.file_copied();
                }
            }
            (RelocationRequest::Sync, Some(open), _) => open.synced = open.written,
            (RelocationRequest::LastSync, ..) => self.file_copied(),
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
    fn new(wanted: Wanted, source: FileHandle) -> Self {
        Self {
            wanted,
            source,
            target: None,
            read: 0,
            written: 0,
            synced: 0,
            unwritten: None,
            is_reading: false,
            is_read: false,
            is_padded: false,
        }
    }

    fn next_read(&mut self) -> Option<DiskOp> {
        if self.is_reading || self.is_read || self.unwritten.is_some() {
            return None;
        }
        self.is_reading = true;
        Some(DiskOp::Read { file: self.source.clone(), position: self.read, len: PIECE_BYTES })
    }

    fn was_read(&mut self, result: DiskResult) -> Result<(), RelocationError> {
        self.is_reading = false;
        let DiskDone::Read(bytes) = result.map_err(|error| failure(error, true))? else {
            unreachable!("a read returns bytes")
        };
        self.is_read = bytes.len() < PIECE_BYTES;
        self.read += bytes.len() as u64;
        let position = Position::new(self.read);
        let is_short = |(_, size): (Offset, Position)| self.is_read && position != size;
        if let Some((segment_base_offset, _)) = self.wanted.log.filter(|log| is_short(*log)) {
            let place = Place { segment_base_offset, position };
            return Err(RelocationError::Source(ReadError::Corrupt(place)));
        }
        self.unwritten = (!bytes.is_empty()).then_some(bytes);
        Ok(())
    }

    /// The next write, truncation or sync of the target. Returns `None` if a read must come first.
    fn next_for_target(&mut self, file: FileHandle) -> Option<(RelocationRequest, DiskOp)> {
        let position = self.written;
        if position - self.synced >= UNSYNCED_BYTES_MAX {
            return Some((RelocationRequest::Sync, DiskOp::Sync { file }));
        }
        if let Some(mut bytes) = self.unwritten.take() {
            let asked = RelocationRequest::Write(bytes.len() as u64);
            self.is_padded = !bytes.len().is_multiple_of(BLOCK_BYTES);
            if self.is_padded {
                let mut padded = Buffer::with_capacity(bytes.len());
                padded.extend(&bytes);
                padded.pad_to_block();
                bytes = padded.range(0..padded.len());
            }
            return Some((asked, DiskOp::Write { file, position, bytes }));
        }
        self.is_read.then(|| match self.is_padded {
            true => (RelocationRequest::RemovePadding, DiskOp::SetLength { file, len: position }),
            false => (RelocationRequest::LastSync, DiskOp::Sync { file }),
        })
    }
}

fn failure(error: DiskError, is_of_source: bool) -> RelocationError {
    match error {
        DiskError::Full | DiskError::TooManyOpenFiles => RelocationError::Later(error),
        _ if is_of_source => RelocationError::Source(ReadError::Disk(error)),
        _ => RelocationError::Target(error),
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
