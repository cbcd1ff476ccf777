//! Segment file names, and the state of a sealed segment.

use std::sync::Arc;

use super::offset_index::OffsetIndex;
use super::time_index::TimeIndex;
use super::transaction_index::AbortedTransaction;
use super::untimed::Untimed;
use crate::io::{FileHandle, FileName};
use crate::types::{Offset, Position, Timestamp};

/// The files of a segment, named as Kafka names them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileKind {
    /// The record batches.
    Log,
    OffsetIndex,
    TimeIndex,
    /// The aborted transactions.
    TransactionIndex,
    /// The producer state at the segment's start.
    ProducerSnapshot,
}

impl FileKind {
    pub const ALL: [Self; 5] = [
        Self::Log,
        Self::OffsetIndex,
        Self::TimeIndex,
        Self::TransactionIndex,
        Self::ProducerSnapshot,
    ];

    fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::OffsetIndex => "index",
            Self::TimeIndex => "timeindex",
            Self::TransactionIndex => "txnindex",
            Self::ProducerSnapshot => "snapshot",
        }
    }
}

/// The indexes that compaction rewrites along with a log file.
pub(super) const INDEXES: [FileKind; 2] = [FileKind::OffsetIndex, FileKind::TimeIndex];

/// The indexes removed when compaction replaces their log file. Compaction drops all aborted
/// records, so the new segment has no transaction index.
pub(super) const REPLACED_INDEXES: [FileKind; 3] =
    [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex];

/// Kafka's limit for an index file: a signed 32-bit length.
pub(super) const INDEX_BYTES_MAX: u64 = i32::MAX as u64;

/// Kafka's suffix of files that compaction writes.
pub(super) const CLEANED_SUFFIX: &str = ".cleaned";
/// Kafka's suffix of complete files that are about to replace others.
pub(super) const SWAP_SUFFIX: &str = ".swap";
/// Kafka's suffix of files that it deletes later.
pub(super) const DELETED_SUFFIX: &str = ".deleted";

/// The name of a file of the segment that starts at `base`: 20 digits and the kind.
pub fn file_name(base: Offset, kind: FileKind) -> String {
    format!("{:020}.{}", base.get(), kind.suffix())
}

/// The name of a file while compaction writes it.
pub(super) fn cleaned_name(base: Offset, kind: FileKind) -> String {
    file_name(base, kind) + CLEANED_SUFFIX
}

/// The name of a complete compacted file before it is swapped in.
pub(super) fn swap_name(base: Offset, kind: FileKind) -> String {
    file_name(base, kind) + SWAP_SUFFIX
}

/// Parses a segment file name into base offset and kind.
pub fn parse_file_name(name: &str) -> Option<(Offset, FileKind)> {
    let (digits, suffix) = name.split_once('.')?;
    let kind = FileKind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
    let plain = digits.len() == 20 && digits.bytes().all(|digit| digit.is_ascii_digit());
    plain.then(|| digits.parse().ok().map(|base| (Offset::new(base), kind)))?
}

/// A segment that takes no more appends, and whose files and names are durable.
#[derive(Clone, Debug)]
pub struct SealedSegment {
    pub base_offset: Offset,
    /// The offset at which the next segment starts.
    pub end_offset: Offset,
    /// The length of its log file.
    pub size: Position,
    /// The log file, opened for buffered reads on first use.
    pub file: Option<FileHandle>,
    /// The offset index, loaded on first use.
    pub offsets: Option<Arc<OffsetIndex>>,
    /// The time index, loaded on first use.
    pub times: Option<Arc<TimeIndex>>,
    /// The transaction index; `None` if its file exists but is not loaded.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// The last entry of the time index; `None` until loaded.
    pub largest: Option<Option<(Timestamp, Offset)>>,
    /// The first batch's largest timestamp; `None` until that has been read.
    pub first_timestamp: Option<Option<Timestamp>>,
    /// Unless this is `Unknown`, `largest` was taken from the batches themselves. Retention deletes
    /// by age only then, since an index may have lost entries.
    pub untimed: Untimed,
    /// Set while the files still have compaction's temporary names. The log file cannot be reopened
    /// by name then, so it must stay open.
    pub is_pinned: bool,
}

impl SealedSegment {
    /// A segment found on disk.
    pub fn new(base_offset: Offset, end_offset: Offset, size: Position) -> Self {
        Self {
            base_offset,
            end_offset,
            size,
            file: None,
            offsets: None,
            times: None,
            aborted: Some(Vec::new()),
            largest: None,
            first_timestamp: None,
            untimed: Untimed::Unknown,
            is_pinned: false,
        }
    }

    /// Drops the open file and the indexes. The next read reloads them by name.
    pub(super) fn let_go(&mut self) {
        self.is_pinned = false;
        self.file = None;
        self.offsets = None;
        self.times = None;
        self.aborted.take_if(|entries| !entries.is_empty());
    }

    pub(super) fn has_aborted(&self) -> bool {
        self.aborted.as_ref().is_none_or(|entries| !entries.is_empty())
    }

    pub fn path(&self, directory: &FileName, kind: FileKind) -> FileName {
        directory.join(&file_name(self.base_offset, kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kafkas() {
        let name = file_name(Offset::new(4711), FileKind::TimeIndex);
        assert_eq!(name, "00000000000000004711.timeindex");
        assert_eq!(parse_file_name(&name), Some((Offset::new(4711), FileKind::TimeIndex)));
        for other in ["4711.log", "00000000000000004711", "0000000000000000471x.log", "x.lock"] {
            assert_eq!(parse_file_name(other), None, "{other}");
        }
    }
}
