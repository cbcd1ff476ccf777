//! A *lane* is a write-ahead log in another log directory than the first. It has only the entries
//! and checkpoints of that directory's partitions. In formats 10 and 11, the first directory had the
//! checkpoints of all lanes.

use super::entry::EntryKind;
use super::{Replayed, directory_name};
use crate::io::FileName;
use crate::types::{Lsn, Uuid};

/// The parent directory of the lanes in a log directory.
pub const LANES_DIRECTORY: &str = "lanes";
pub(super) const CLAIM_BYTES: usize = 40;

/// States that recovery needs a lane. Claims are kept in the first log directory; a lane without
/// one is never read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LaneClaim {
    pub wal_id: u64,
    /// The id of the lane's log directory.
    pub directory: Uuid,
    /// Replay starts with this generation of the lane's files, unless the lane has a checkpoint.
    pub first_generation: u64,
    /// Later entries are void: an earlier startup did not accept them.
    pub last: Lsn,
}

impl LaneClaim {
    /// The claim on a lane that is being written.
    pub fn open(wal_id: u64, directory: Uuid, first_generation: u64) -> Self {
        Self { wal_id, directory, first_generation, last: Lsn::new(u64::MAX) }
    }

    /// The lane's directory, if its log directory is at `log_directory`.
    pub fn path(&self, log_directory: &FileName) -> FileName {
        log_directory.join(LANES_DIRECTORY).join(&directory_name(self.wal_id))
    }

    /// Tells the operator that `log_directory` lacks the lane, and what to do.
    pub fn missing_from(&self, log_directory: &FileName) -> String {
        let path = self.path(log_directory);
        format!(
            "the write-ahead log {path} is missing: put it back. If it is lost, `mkdir -p {path}` \
             gives up its records and its checkpoint. Each partition in {log_directory} that then \
             lacks its state or acknowledged bytes must be given up whole, by a file `set-aside` in \
             its directory"
        )
    }

    /// Encodes the claim as `schema/internal/wal.fbs` describes.
    pub fn encode(&self) -> [u8; CLAIM_BYTES] {
        let (high, low) = self.directory.halves();
        let words = [self.wal_id, high, low, self.first_generation, self.last.get()];
        words.map(u64::to_le_bytes).as_flattened().try_into().expect("five words")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (words, []) = bytes.as_chunks() else { return None };
        let words: [[u8; 8]; 5] = words.try_into().ok()?;
        let [wal_id, high, low, first_generation, last] = words.map(u64::from_le_bytes);
        let (directory, last) = (Uuid::from_halves(high, low), Lsn::new(last));
        Some(Self { wal_id, directory, first_generation, last })
    }
}

impl Replayed {
    /// The lanes that this log claims. A checkpoint's claims replace those that were logged at the
    /// start. `None` stands for a claim that cannot be read.
    pub fn claims(&self) -> Vec<Option<LaneClaim>> {
        if let Some(slot) = &self.slot {
            return slot.claims().map(LaneClaim::decode).collect();
        }
        let logged = self.entries.iter().filter(|entry| entry.meta.kind == EntryKind::Lane);
        logged.map(|entry| LaneClaim::decode(&entry.payload)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_claim_is_read() {
        let claim =
            LaneClaim { last: Lsn::new(9), ..LaneClaim::open(1, Uuid::from_halves(2, 3), 4) };
        let bytes = claim.encode();
        assert_eq!(bytes.iter().step_by(8).copied().collect::<Vec<_>>(), [1, 2, 3, 4, 9]);
        assert_eq!(LaneClaim::decode(&bytes), Some(claim));
        assert!((0..bytes.len()).all(|len| LaneClaim::decode(&bytes[..len]).is_none()));
    }
}
