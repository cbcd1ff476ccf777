//! Retention and `DeleteRecords` advance log start offsets. The change is logged like an
//! append. Once it is durable, the request is acknowledged and files are removed.

use crate::partition::Partition;
use crate::store::lane::LaneIndex;
use crate::store::output::Outputs;
use crate::store::table::{Claim, PartitionTable};
use crate::store::{Owner, Reply, StoreEvent};
use crate::types::{Lsn, Offset, TopicPartition};

/// The immediate outcome of a deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deletion {
    /// The records were already deleted. Carries the log start offset.
    Done(Offset),
    /// [`StoreEvent::Deleted`] follows.
    Pending,
}

/// Why records cannot be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeleteError {
    /// The offset is negative or above the high watermark.
    OffsetOutOfRange,
    /// The write-ahead log has no room now.
    NoRoom,
    /// The broker is stopping.
    Stopping,
}

/// A change of the log start offset that is not yet durable.
#[derive(Clone, Copy, Debug)]
struct PendingStart {
    lane: LaneIndex,
    lsn: Lsn,
    slot: u32,
    id: TopicPartition,
    start: Offset,
    reply: Option<Reply>,
    /// Set for the partition's latest change, whose commit ends the claim.
    is_latest: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Deletions {
    pending: Vec<PendingStart>,
}

impl Deletions {
    /// Notes that the entry `lsn` of the partition's write-ahead log has moved its start.
    pub(crate) fn logged(
        &mut self,
        slot: u32,
        start: Offset,
        lsn: Lsn,
        reply: Option<Reply>,
        table: &mut PartitionTable,
    ) {
        let (lane, id) = (table[slot].lane(), table[slot].id);
        if table[slot].has_claim(Claim::LogStart) {
            self.pending.iter_mut().for_each(|it| it.is_latest &= it.slot != slot);
        }
        table[slot].claim(Claim::LogStart);
        self.pending.push(PendingStart { lane, lsn, slot, id, start, reply, is_latest: true });
    }

    /// Answers a request for records that are already deleted. If that deletion is not durable yet,
    /// the response must wait until it is.
    pub(crate) fn repeat(&mut self, partition: &Partition, reply: Reply) -> Deletion {
        let last = self.pending.iter().rev().find(|it| it.id == partition.id);
        let Some(last) = last else { return Deletion::Done(partition.log.start_offset()) };
        self.pending.push(PendingStart { reply: Some(reply), ..*last });
        Deletion::Pending
    }

    /// Acknowledges the deletions that a log's latest commit made durable, and removes their files.
    pub(crate) fn committed(
        &mut self,
        lane: LaneIndex,
        durable: Lsn,
        table: &mut PartitionTable,
        out: &mut Outputs,
    ) {
        if self.pending.is_empty() {
            return;
        }
        for moved in self.pending.extract_if(.., |it| it.lane == lane && it.lsn <= durable) {
            let PendingStart { slot, id, start, reply, .. } = moved;
            if moved.is_latest {
                table[slot].release(Claim::LogStart);
            }
            out.events().extend(reply.map(|reply| StoreEvent::Deleted(reply, start)));
            if table.slot(id) == Some(slot) {
                let mut queue = out.queue(Owner::Log(slot));
                table[slot].log.start_committed(start, &mut queue);
            }
        }
    }

    /// Acknowledges the deletions that waited for a failed lane. The partition is now deleted, or
    /// its archive has the new log start offset.
    pub(crate) fn end_deletions(&mut self, slot: u32, out: &mut Outputs) {
        for PendingStart { start, reply, .. } in self.pending.extract_if(.., |it| it.slot == slot) {
            out.events().extend(reply.map(|reply| StoreEvent::Deleted(reply, start)));
        }
    }
}
