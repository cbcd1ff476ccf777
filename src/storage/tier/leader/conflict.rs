//! The disagreements between a leader and the bucket that only an operator may resolve.

use crate::record::crc32c;
use crate::tier::PartitionKeys;
use crate::types::Offset;

/// While it lasts, the leader changes nothing in the partition's folder and deletes no local segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TierConflict {
    /// The log lacks or contradicts these uploaded records. Appends would reuse their offsets.
    Behind { from: Offset, end: Offset },
    /// These records have left the disk, and the bucket lacks them.
    Hole { from: Offset, end: Offset },
    /// The records before `start` have left the disk, and the folder is empty.
    NoFolder { start: Offset },
    /// The uploaded records from this offset on cannot be compared with the local ones.
    Unproven { from: Offset },
    /// Another leader has claimed the manifest. Its records from `end` on may differ from the log.
    Taken { end: Offset },
}

impl TierConflict {
    /// Shows `bucket continue` that a leader has advised this offset for the manifest with this
    /// number. The end of a conflict is a write of the manifest, which makes the code invalid.
    pub fn code(keys: &PartitionKeys, at: Offset, manifest_number: u64) -> String {
        format!("{:08x}", crc32c(format!("{} {at} {manifest_number}", keys.folder()).as_bytes()))
    }

    /// The problem and its remedies, for the operator.
    pub(super) fn describe(self, keys: &PartitionKeys, manifest_number: Option<u64>) -> String {
        let command = |at: Offset| {
            let code = manifest_number.map(|number| Self::code(keys, at, number));
            let option = code.map(|code| format!(" --conflict {code}")).unwrap_or_default();
            format!("`millstream bucket continue {} --at {at}{option}`", keys.folder())
        };
        match self {
            Self::Behind { from, end } => format!(
                "the leader's log lacks or contradicts the offsets from {from} to {end} in the \
                 bucket, so the partition takes no writes. The disk is from a backup, or a copy of \
                 this cluster uses the same remote.log.storage.url. To keep the bucket's records, \
                 see \"When a broker and its bucket disagree\" in the manual. To give them up, run {}",
                command(from)
            ),
            Self::Hole { from, end } => format!(
                "the offsets from {from} to {end} are neither in the bucket nor in the leader's \
                 log, so uploads stop. If a broker had another remote.log.storage.url, copy the \
                 folder's .log and .meta objects from there. To let consumers skip them, run {}",
                command(end)
            ),
            Self::NoFolder { start } => format!(
                "the bucket has no manifest, although the local log begins at {start}, so uploads \
                 stop: check remote.log.storage.url on this broker. To go on without earlier \
                 records, run {}",
                command(start)
            ),
            Self::Unproven { from } => format!(
                "the last uploaded batch is missing or damaged in the bucket or in the leader's \
                 log, so the two cannot be compared, and uploads stop. Put the last segment's \
                 objects back. To upload the leader's records again instead, run {}",
                command(from)
            ),
            Self::Taken { end } => format!(
                "another leader has claimed the manifest, so this broker stops uploading. If that \
                 lasts, a copy of this cluster uses the same remote.log.storage.url, or this \
                 cluster was restored from a backup. Once the other cluster is gone, run {}",
                command(end)
            ),
        }
    }
}
