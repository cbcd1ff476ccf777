//! An archive: a separate write-ahead log, written once, that keeps the data of offline partitions.
//! Startup replays it like any other log.
//!
//! It gets its final name once all of it is durable. Startup removes an unfinished archive.

use std::collections::VecDeque;

use super::checkpoint::{SLOT_NAMES, SlotWriter};
use super::entry::{
    COMMIT_HEADER_BYTES, Commit, ENTRY_HEADER_BYTES, EntryMeta, FileIdentity, entry_bytes,
    entry_header, file_header,
};
use super::{UNFINISHED_SUFFIX, directory_name};
use crate::io::{
    BLOCK_BYTES, Buffer, DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName,
    MemoryRange, OpenMode,
};
use crate::types::Lsn;

/// Maximum size of a commit. A larger entry gets a commit of its own.
const COMMIT_BYTES: usize = 1 << 20;
/// An archive has one file, which is never recycled.
const GENERATION: u64 = 1;
const FILE_NAME: &str = "00.wal";

#[derive(Clone, Debug)]
pub struct ArchivedEntry {
    pub meta: EntryMeta,
    /// The payload's ranges, in order.
    pub payload: Vec<MemoryRange>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ArchiveStep {
    MakeDirectory,
    Open,
    Commits,
    /// Writing the first block, without which the file is invalid.
    Header,
    Sync,
    Slot,
    SyncNames,
    Rename,
    SyncParent,
    Done,
}

/// State machine that writes an archive, one disk request at a time.
#[derive(Debug)]
pub struct Archive {
    identity: FileIdentity,
    parent: FileName,
    records: Vec<Vec<u8>>,
    entries: VecDeque<ArchivedEntry>,
    step: ArchiveStep,
    file: Option<FileHandle>,
    position: u64,
    next_lsn: Lsn,
}

impl Archive {
    /// Prepares an archive in `parent` with these checkpoint records and the entries that follow
    /// them.
    pub fn new(
        wal_id: u64,
        parent: &FileName,
        records: Vec<Vec<u8>>,
        entries: VecDeque<ArchivedEntry>,
    ) -> Self {
        Self {
            identity: FileIdentity { wal_id, generation: GENERATION },
            parent: parent.clone(),
            records,
            entries,
            step: ArchiveStep::MakeDirectory,
            file: None,
            position: BLOCK_BYTES as u64,
            next_lsn: Lsn::new(1),
        }
    }

    /// The archive's temporary path.
    pub fn unfinished(&self) -> FileName {
        self.parent.join(&(directory_name(self.identity.wal_id) + UNFINISHED_SUFFIX))
    }

    /// The next disk request; `None` once the archive is durable.
    pub fn ask(&mut self) -> Option<DiskOp> {
        let unfinished = self.unfinished();
        let file = || self.file.clone().expect("opened before");
        Some(match self.step {
            ArchiveStep::MakeDirectory => DiskOp::CreateDirectory { path: unfinished },
            ArchiveStep::Open => {
                let path = unfinished.join(FILE_NAME);
                DiskOp::Open { path, mode: OpenMode::Buffered, create: true }
            }
            ArchiveStep::Commits => {
                let (file, position) = (file(), self.position);
                let bytes = self.next_commit();
                self.position += bytes.len() as u64;
                DiskOp::Write { file, position, bytes }
            }
            ArchiveStep::Header => {
                let header = file_header(self.identity, Lsn::new(1), self.position);
                let mut block = Buffer::with_capacity(BLOCK_BYTES);
                block.extend(&header);
                block.pad_to_block();
                let bytes = block.range(0..BLOCK_BYTES);
                DiskOp::Write { file: file(), position: 0, bytes }
            }
            ArchiveStep::Sync => DiskOp::Sync { file: file() },
            ArchiveStep::Slot => {
                let mut writer = SlotWriter::default();
                self.records.iter().for_each(|record| writer.push(record));
                let bytes = writer.finish(self.identity.wal_id, 1, GENERATION);
                DiskOp::WriteFile { path: unfinished.join(SLOT_NAMES[0]), bytes }
            }
            ArchiveStep::SyncNames => DiskOp::SyncDirectory { path: unfinished },
            ArchiveStep::Rename => {
                let to = self.parent.join(&directory_name(self.identity.wal_id));
                DiskOp::Rename { from: unfinished, to }
            }
            ArchiveStep::SyncParent => DiskOp::SyncDirectory { path: self.parent.clone() },
            ArchiveStep::Done => return None,
        })
    }

    /// Encodes the next entries as one commit.
    fn next_commit(&mut self) -> MemoryRange {
        let size = |entry: &ArchivedEntry| {
            entry_bytes(entry.payload.iter().map(|range| range.len()).sum())
        };
        let (mut bytes, mut count) = (COMMIT_HEADER_BYTES, 0);
        for entry in &self.entries {
            if count > 0 && bytes + size(entry) > COMMIT_BYTES {
                break;
            }
            bytes += size(entry);
            count += 1;
        }
        let mut buffer = Buffer::with_capacity(bytes.next_multiple_of(BLOCK_BYTES));
        buffer.extend_zeros(COMMIT_HEADER_BYTES);
        let first_lsn = self.next_lsn;
        for entry in self.entries.drain(..count) {
            let (at, end) = (buffer.len(), buffer.len() + size(&entry));
            buffer.extend_zeros(ENTRY_HEADER_BYTES);
            entry.payload.iter().for_each(|range| buffer.extend(range));
            let payload = &buffer.filled()[at + ENTRY_HEADER_BYTES..];
            let header = entry_header(&entry.meta, self.identity, self.next_lsn, payload, &[]);
            buffer.rewrite(at, &header);
            buffer.extend_zeros(end - buffer.len());
            self.next_lsn = self.next_lsn.next();
        }
        let commit = Commit {
            entries: u32::try_from(count).expect("a commit is small"),
            first_lsn,
            durable_lsn: Lsn::new(first_lsn.get() - 1),
            bytes,
        };
        buffer.rewrite(0, &commit.encode(self.identity));
        buffer.pad_to_block();
        buffer.range(0..buffer.len())
    }

    /// Handles a disk result.
    ///
    /// # Errors
    ///
    /// The disk failed or is full. The partial archive is unusable.
    pub fn completed(&mut self, result: DiskResult) -> Result<(), DiskError> {
        if let DiskDone::Opened { file, .. } = result? {
            self.file = Some(file);
        }
        self.step = match self.step {
            // Without entries, no WAL file is written.
            ArchiveStep::MakeDirectory if self.entries.is_empty() => ArchiveStep::Slot,
            ArchiveStep::MakeDirectory => ArchiveStep::Open,
            ArchiveStep::Open => ArchiveStep::Commits,
            ArchiveStep::Commits if !self.entries.is_empty() => ArchiveStep::Commits,
            ArchiveStep::Commits => ArchiveStep::Header,
            ArchiveStep::Header => ArchiveStep::Sync,
            ArchiveStep::Sync => ArchiveStep::Slot,
            ArchiveStep::Slot => ArchiveStep::SyncNames,
            ArchiveStep::SyncNames => ArchiveStep::Rename,
            ArchiveStep::Rename => ArchiveStep::SyncParent,
            ArchiveStep::SyncParent | ArchiveStep::Done => ArchiveStep::Done,
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::io::{DirectoryEntry, DiskQueue, EntryKind as NameKind, OpenFile};
    use crate::types::{Offset, PartitionSequence, Position, TopicPartition};
    use crate::wal::{EntryKind, Replay, Replayed};

    #[derive(Debug)]
    struct Named(String);

    impl OpenFile for Named {
        fn as_any(&self) -> &dyn core::any::Any {
            self
        }
    }

    /// Files by path; directories are parts of their names.
    #[derive(Default)]
    struct Files(BTreeMap<String, Vec<u8>>);

    impl Files {
        fn perform(&mut self, op: DiskOp) -> DiskResult {
            match op {
                DiskOp::Open { path, .. } => {
                    let len = self.0.entry(path.to_string()).or_default().len() as u64;
                    let file = FileHandle::new(Named(path.to_string()));
                    return Ok(DiskDone::Opened { file, len });
                }
                DiskOp::Write { file, position, bytes } => {
                    let Named(name) = file.downcast().unwrap();
                    let content = self.0.get_mut(name).unwrap();
                    let position = position as usize;
                    content.resize(content.len().max(position + bytes.len()), 0);
                    content[position..position + bytes.len()].copy_from_slice(&bytes);
                }
                DiskOp::Read { file, position, len } => {
                    let Named(name) = file.downcast().unwrap();
                    let (content, position) = (&self.0[name], position as usize);
                    let end = content.len().min(position + len);
                    return Ok(DiskDone::Read(MemoryRange::copy_of(&content[position..end])));
                }
                DiskOp::WriteFile { path, bytes } => drop(self.0.insert(path.to_string(), bytes)),
                DiskOp::ReadFile { path, .. } => {
                    return Ok(DiskDone::Bytes(self.0[&*path].clone()));
                }
                DiskOp::Rename { from, to } => {
                    let moved = std::mem::take(&mut self.0).into_iter();
                    self.0 =
                        moved.map(|(name, bytes)| (name.replace(&*from, &to), bytes)).collect();
                }
                DiskOp::List { path } => {
                    let names = self.0.iter().filter_map(|(name, bytes)| {
                        let name = name.strip_prefix(&*path)?.strip_prefix('/')?.to_owned();
                        Some(DirectoryEntry { name, kind: NameKind::File, len: bytes.len() as u64 })
                    });
                    return Ok(DiskDone::Listed(names.collect()));
                }
                _ => {}
            }
            Ok(DiskDone::Done)
        }

        /// Replays the archive as startup would.
        fn replay(&mut self) -> Replayed {
            let directory = FileName::new("/wal").join(&directory_name(7));
            let (mut replay, mut requests) = (Replay::read_only(directory), Vec::new());
            replay.start(&mut DiskQueue::new(0, &mut requests));
            loop {
                let request = requests.pop().unwrap();
                let answer = self.perform(request.op);
                let mut queue = DiskQueue::new(0, &mut requests);
                if let Some(found) = replay.completed(request.token, answer, &mut queue).unwrap() {
                    return found;
                }
            }
        }
    }

    fn entry(number: u64, payload: &[&[u8]]) -> ArchivedEntry {
        let meta = EntryMeta {
            kind: EntryKind::Carry,
            partition: TopicPartition::default(),
            sequence: PartitionSequence::new(number),
            segment_base_offset: Offset::new(3),
            position: Position::new(number),
        };
        ArchivedEntry { meta, payload: payload.iter().map(|it| MemoryRange::copy_of(it)).collect() }
    }

    fn archive(records: &[&[u8]], entries: Vec<ArchivedEntry>) -> Files {
        let records = records.iter().map(|record| record.to_vec()).collect();
        let mut archive = Archive::new(7, &FileName::new("/wal"), records, entries.into());
        let mut files = Files::default();
        while let Some(op) = archive.ask() {
            let named = files.0.keys().any(|name| !name.contains(UNFINISHED_SUFFIX));
            assert!(!named || matches!(op, DiskOp::SyncDirectory { .. }), "its name comes last");
            archive.completed(files.perform(op)).unwrap();
        }
        files
    }

    #[test]
    fn a_start_finds_what_was_archived() {
        let large = vec![7; COMMIT_BYTES + 5];
        let entries = vec![
            entry(1, &[b"one", b"", b"more"]),
            entry(2, &[&large]),
            entry(3, &[&large[..COMMIT_BYTES / 2], b"x"]),
            entry(4, &[]),
        ];
        let found = archive(&[b"a record", b""], entries).replay();
        let slot = found.slot.unwrap();
        assert_eq!(slot.records().collect::<Vec<_>>(), [&b"a record"[..], b""]);
        let lengths: Vec<_> = found.entries.iter().map(|entry| entry.payload.len()).collect();
        assert_eq!(lengths, [7, COMMIT_BYTES + 5, COMMIT_BYTES / 2 + 1, 0]);
        assert_eq!(&*found.entries[0].payload, b"onemore");
        assert_eq!(found.entries[2].meta.position, Position::new(3));
        assert!(!found.torn);
    }

    #[test]
    fn records_alone_are_an_archive_too() {
        let found = archive(&[b"a record"], Vec::new()).replay();
        assert_eq!(found.slot.unwrap().records().count(), 1);
        assert!(found.entries.is_empty());
    }
}
