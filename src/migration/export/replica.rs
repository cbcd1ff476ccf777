//! Completes the files of one replica that Kafka believes after a clean stop. Millstream keeps
//! their content in its checkpoints, and writes them only when it seals a segment.

use crate::disk::{Change, has};
use crate::io::{DirectoryEntry, FileName};
use crate::log::{
    AbortedTransaction, FileKind, LEADER_EPOCHS_FILE, METADATA_FILE, OffsetIndex, Place,
    SET_ASIDE_MARKER, TimeIndex, file_name, parse_file_name,
};
use crate::store::{PartitionRecord, partition_metadata};
use crate::types::{Offset, Position};
use crate::{Disk, Obstacle};

/// A file's name with its content, or with `None` if it must not exist.
type WantedFile = (String, Option<Vec<u8>>);

#[derive(Debug)]
pub(super) struct StoredReplica {
    pub(super) topic: String,
    pub(super) directory: FileName,
    pub(super) record: PartitionRecord,
}

impl StoredReplica {
    /// Plans the changes in the replica's directory. Millstream can still open it afterwards.
    pub(super) fn plan(&self, disk: Disk<'_>) -> Result<Vec<Change>, Obstacle> {
        let (Self { directory, record, .. }, entries) = (self, disk.list(&self.directory)?);
        if !self.is_closed(&entries) {
            return Err(super::unclean_stop(format!(
                "{directory} lacks segments, or was not closed"
            )));
        }
        if entries.is_empty() && record.log.end_offset == Offset::ZERO {
            return Ok(Vec::new());
        }
        let mut changes = Vec::new();
        for (name, content) in self.wanted_files(disk, &entries)? {
            let path = directory.join(&name);
            let found = if has(&entries, &name) { disk.read_file(&path)? } else { None };
            if found != content {
                changes.push(match content {
                    Some(bytes) => Change::Replace(path, bytes),
                    None => Change::Remove(path),
                });
            }
        }
        if entries.is_empty() {
            changes.insert(0, Change::CreateDirectory(directory.clone()));
        }
        changes.push(Change::SyncDirectory(directory.clone()));
        Ok(changes)
    }

    /// Whether the segments end exactly where the checkpoint says.
    fn is_closed(&self, entries: &[DirectoryEntry]) -> bool {
        let Place { segment_base_offset: last, position } = self.record.log.synced;
        let later = entries.iter().filter_map(|entry| match parse_file_name(&entry.name)? {
            (base, FileKind::Log) if base >= last => Some((base, entry.len)),
            _ => None,
        });
        let later: Vec<_> = later.collect();
        let is_exact = later == [(last, position.get())];
        let has_earlier = last <= self.record.log.start_offset
            || entries
                .iter()
                .any(|it| matches!(parse_file_name(&it.name), Some((_, FileKind::Log))));
        (is_exact || (later.is_empty() && position == Position::ZERO))
            && has_earlier
            && !has(entries, SET_ASIDE_MARKER)
    }

    /// The files that Kafka relies on.
    fn wanted_files(
        &self,
        disk: Disk<'_>,
        entries: &[DirectoryEntry],
    ) -> Result<Vec<WantedFile>, Obstacle> {
        let PartitionRecord { id, log, epochs, producers, aborted, .. } = &self.record;
        let Place { segment_base_offset: base, position } = log.synced;
        let read = |kind| disk.read_file(&self.directory.join(&file_name(base, kind)));
        let offsets = read(FileKind::OffsetIndex)?.unwrap_or_default();
        let offsets = OffsetIndex::parse(&offsets, base, position, log.end_offset);
        let times = read(FileKind::TimeIndex)?.unwrap_or_default();
        let mut times = TimeIndex::parse(&times, base, log.end_offset);
        // Kafka takes the segment's largest timestamp from the last entry.
        if let Some((timestamp, offset)) = log.largest.filter(|_| position > Position::ZERO) {
            if !times.leads_to(base, log.largest) {
                times = TimeIndex::default();
            }
            times.push(base, timestamp, offset);
        }
        let aborted = (!aborted.is_empty()).then(|| AbortedTransaction::encode_index(aborted));
        let mut files = vec![
            (METADATA_FILE.to_owned(), Some(partition_metadata(id.topic))),
            (LEADER_EPOCHS_FILE.to_owned(), Some(epochs.encode())),
            (
                file_name(base, FileKind::OffsetIndex),
                Some(offsets.encode(0..offsets.entries().len())),
            ),
            (file_name(base, FileKind::TimeIndex), Some(times.encode(0..times.len()))),
            (file_name(base, FileKind::TransactionIndex), aborted),
        ];
        if position == Position::ZERO {
            // Kafka takes the log end offset from the name of an empty last segment.
            files.push((file_name(base, FileKind::Log), Some(Vec::new())));
        }
        let kinds = entries.iter().filter_map(|entry| parse_file_name(&entry.name));
        let snapshots = kinds.filter(|(_, kind)| *kind == FileKind::ProducerSnapshot);
        // Without any snapshot, Kafka takes a closed log to have no producers.
        if !producers.is_empty() || snapshots.count() > 0 {
            let name = file_name(log.end_offset, FileKind::ProducerSnapshot);
            files.push((name, Some(producers.snapshot())));
        }
        Ok(files)
    }
}
