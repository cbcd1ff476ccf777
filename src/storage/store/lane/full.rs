//! A write-ahead log on a full device. Clients' records are refused. An open transaction blocks
//! every `read_committed` consumer, so the records that end it may use the log's reserve.

use core::time::Duration;

use super::commit::with_carried;
use super::{Lack, Lane};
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

impl Lane {
    /// The reserve that an append may use while its device is full. `None` refuses the append.
    pub(crate) fn choose_reserve(
        &mut self,
        class: &AppendClass,
        slot: u32,
        header: &BatchHeader,
        make_memory: impl FnOnce(&mut PartitionTable) -> bool,
        table: &mut PartitionTable,
    ) -> Option<ReserveKind> {
        let (partition, is_marker) = (&table[slot], header.attributes.is_control());
        let (log, bytes) = (&mut self.log, with_carried(header.total_bytes()));
        let may_borrow = is_marker || partition.settings.is_internal || is_producer_reset(header);
        let ends_transaction = matches!(class, AppendClass::Decision)
            || is_marker && partition.producers.has_open_transaction(header.producer_id);
        if log.wal().is_refused() || !(ends_transaction || may_borrow) {
            return None;
        }
        if ends_transaction {
            return log.has_reserve(bytes).then_some(ReserveKind::Log);
        }
        let lack = log.lacks(bytes).or_else(|| (!make_memory(table)).then_some(Lack::Memory));
        let has_room = lack.is_none() && !log.lacks_space();
        self.checkpoints.is_wanted |= lack > Some(Lack::Commit);
        has_room.then_some(ReserveKind::Device)
    }

    /// Places the next append, of `bytes`, in the reserve if it fits nowhere else.
    pub(crate) fn use_reserve(&mut self, bytes: usize) {
        self.log.keep_together(with_carried(bytes));
    }

    /// Notes that a batch was refused because of this log, although its directory is not full.
    pub(crate) fn refused_batch(&mut self, now: Instant) {
        self.log.count_as_full(now.after(LOG_FULL_FOR));
    }

    /// Call it after each disk result. Returns whether the log needs the directory's reserve.
    pub(crate) fn check_space(&mut self) -> bool {
        let needs_reserve = self.log.check_space();
        if self.log.is_closed() {
            self.checkpoints.end();
        }
        needs_reserve
    }

    /// Notes that the lane's directory is not full.
    pub(crate) fn space_seen(&mut self) {
        self.log.space_seen();
        // Refused appends ask for no checkpoint, and only one can end the refusals.
        self.checkpoints.is_wanted |= self.admission.room.is_blocked();
    }

    /// Retries the work that failed because the device was full.
    pub(crate) fn space_is_back(&mut self, spare_bytes: u64, out: &mut Outputs) {
        let mut queue = self.index.queue(out);
        self.log.wal_mut().retry_commit(&mut queue);
        self.log.wal_mut().retry_files(spare_bytes, &mut queue);
        self.checkpoints.retry();
        self.checkpoints.is_wanted |= self.admission.lacks_checkpoint();
    }
}
