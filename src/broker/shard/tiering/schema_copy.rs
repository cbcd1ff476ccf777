//! The state of a shard's backup of `_schemas`, and the reads of the local log for it.

use std::collections::VecDeque;

use crate::io::{DiskDone, DiskOp, DiskResult};
use crate::log::{AbortedTransaction, Part};
use crate::partitions::ReadResult;
use crate::tier::{SchemaBackupWriter, SchemaLeadership};

/// The [`Owner::Outside`](crate::store::Owner::Outside) value that tags the backup's disk requests.
pub(in crate::shard) const SCHEMAS_BACKUP_DISK: u32 = 8;

/// A leadership, with the generation of the local replica.
pub(super) type SchemaTenure = (SchemaLeadership, u32);

#[derive(Debug)]
pub(super) struct SchemaCopy {
    pub(super) tenure: SchemaTenure,
    pub(super) writer: SchemaBackupWriter,
    /// Set while a request to the bucket, the log or the disk is pending.
    pub(super) is_running: bool,
    pub(super) read: SchemaPieceRead,
}

/// Collects the memory and file ranges of one read in a buffer.
#[derive(Debug, Default)]
pub(super) struct SchemaPieceRead {
    parts: VecDeque<Part>,
    pub(super) bytes: Vec<u8>,
    pub(super) aborted: Vec<AbortedTransaction>,
}

impl SchemaPieceRead {
    pub(super) fn of(ReadResult { parts, aborted, .. }: ReadResult) -> Self {
        Self { parts: parts.into_iter().collect(), bytes: Vec::new(), aborted }
    }

    /// The read of the next file range; `None` once the buffer is complete.
    pub(super) fn advance(&mut self) -> Option<DiskOp> {
        loop {
            match self.parts.front()?.clone() {
                Part::Memory(range) => self.bytes.extend_from_slice(&range),
                Part::File { file, position, len } => {
                    return Some(DiskOp::Read { file, position, len: len as usize });
                }
            }
            self.parts.pop_front();
        }
    }

    pub(super) fn file_read(&mut self, result: DiskResult) -> Result<(), String> {
        match (result, self.parts.pop_front()) {
            (Ok(DiskDone::Read(bytes)), Some(part)) if bytes.len() as u64 == part.len() => {
                self.bytes.extend_from_slice(&bytes);
                Ok(())
            }
            (Ok(_), _) => Err("a segment is shorter than its batches".to_owned()),
            (Err(error), _) => Err(format!("a segment cannot be read: {error}")),
        }
    }
}
