//! A write-ahead log on a full device. Clients' records are refused. An open transaction blocks
//! every `read_committed` consumer, so the records that end it may use the log's reserve.

use core::time::Duration;

use super::set::Lanes;
use super::{CommitLane, with_carried};
use crate::types::Instant;
use crate::wal::Urgency;

/// How long the write-ahead log counts as full after it refused an append. Only another append can
/// show whether it has room again, and clients retry within this time.
const LOG_FULL_FOR: Duration = Duration::from_secs(1);

/// Maximum open transactions that each reserve write-ahead log room for a whole commit. The markers
/// of further transactions are assumed to share commits.
const LONE_MARKERS_MAX: usize = 256;
const MARKERS_PER_BLOCK: usize = 16;

/// The write-ahead log room that the markers of `open` transactions need, in units of a commit with
/// one block.
pub(super) fn marker_reserve(open: usize) -> usize {
    open.min(LONE_MARKERS_MAX) + open / MARKERS_PER_BLOCK
}

impl CommitLane {
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space
    }

    /// Whether an append of `bytes` fits if it may use the reserve.
    pub(crate) fn has_reserve(&mut self, bytes: usize) -> bool {
        self.wal.has_room(with_carried(bytes), Urgency::MakesRoom)
    }

    /// Places the next append, of `bytes`, in the reserve if it fits nowhere else.
    pub(crate) fn use_reserve(&mut self, bytes: usize) {
        self.wal.keep_together(with_carried(bytes), Urgency::MakesRoom);
    }

    /// Notes that a batch was refused because of this log, although its directory is not full.
    pub(crate) fn refused_batch(&mut self, now: Instant) {
        self.is_full_until = now.after(LOG_FULL_FOR);
    }
}

impl Lanes {
    /// Whether a full log refuses clients' records for a log directory.
    pub(crate) fn are_full_for(&self, directory: usize, now: Instant) -> bool {
        let lane = &self[self.of_directory(directory)];
        lane.lacks_space || self.first.lacks_space || now < lane.is_full_until
    }

    /// Notes that a log directory is not full.
    pub(crate) fn space_seen(&mut self, directory: usize) {
        if let Some(lane) = self.iter_mut().find(|lane| lane.directory == directory) {
            lane.lacks_space = lane.wal.is_refused();
        }
    }
}
