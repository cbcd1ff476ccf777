//! A write-ahead log on a full device. Clients' records are refused. An open transaction blocks
//! every `read_committed` consumer, so the records that end it may use the log's reserve.

use core::time::Duration;

use super::{Committer, Lack, LaneIndex, with_carried};
use crate::record::{BatchHeader, is_producer_reset};
use crate::store::append::AppendClass;
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::types::Instant;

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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReserveKind {
    /// The write-ahead log room that is reserved for ending transactions.
    Log,
    /// The device's reserve, if the log directory lends it.
    Device,
}

impl Committer {
    /// The reserve that an append may use while its device is full. `None` refuses the append.
    pub(crate) fn choose_reserve(
        &mut self,
        class: &AppendClass,
        slot: u32,
        header: &BatchHeader,
        make_memory: impl FnOnce(&mut PartitionTable) -> bool,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) -> Option<ReserveKind> {
        let (partition, is_marker) = (&table[slot], header.attributes.is_control());
        let (lane, bytes) = (&mut self.lanes[partition.lane()], with_carried(header.total_bytes()));
        let may_borrow = is_marker || partition.settings.is_internal || is_producer_reset(header);
        let ends_transaction = matches!(class, AppendClass::Decision)
            || is_marker && partition.producers.has_open_transaction(header.producer_id);
        if lane.wal().is_refused() || !(ends_transaction || may_borrow) {
            return None;
        }
        if ends_transaction {
            return lane.has_reserve(bytes).then_some(ReserveKind::Log);
        }
        let lack = lane.lacks(bytes).or_else(|| (!make_memory(table)).then_some(Lack::Memory));
        let has_room = lack.is_none() && !lane.lacks_space();
        if lack > Some(Lack::Commit) {
            self.want_checkpoint(table[slot].lane(), out);
        }
        has_room.then_some(ReserveKind::Device)
    }

    /// Places the next append, of `bytes`, in the reserve if it fits nowhere else.
    pub(crate) fn use_reserve(&mut self, lane: LaneIndex, bytes: usize) {
        self.lanes[lane].keep_together(with_carried(bytes));
    }

    /// Notes that a batch was refused because of this log, although its directory is not full.
    pub(crate) fn refused_batch(&mut self, lane: LaneIndex, now: Instant) {
        self.lanes[lane].count_as_full(now.after(LOG_FULL_FOR));
    }

    pub(crate) fn check_space(&mut self, lane: LaneIndex) -> bool {
        self.lanes[lane].check_space()
    }

    /// Notes that a log directory is not full.
    pub(crate) fn space_seen(&mut self, directory: usize) {
        if let Some(lane) = self.lanes.iter_mut().find(|lane| lane.directory() == directory) {
            lane.space_seen();
            // Refused appends ask for no checkpoint, and only one can end the refusals.
            lane.checkpointer.is_wanted |= lane.admission.room.is_blocked();
        }
    }

    /// Whether a full log refuses clients' records for a log directory.
    pub(crate) fn is_full_for(&self, directory: usize, now: Instant) -> bool {
        let lane = self.lanes.of_directory(directory);
        self.lanes[lane].is_full(now) || self.claim_lacks_space(lane)
    }

    /// Whether a lane cannot commit because the first log has no space for the lane's claim.
    #[inline]
    pub(super) fn claim_lacks_space(&self, lane: LaneIndex) -> bool {
        self.lanes.first.lacks_space() && !self.lanes.may_commit(lane)
    }
}
