//! A follower appends its leader's batches unchanged. These appends emit no event; the follower
//! polls for durability.

use super::append::AppendClass;
use super::{AppendError, Batch, Outcome, Store};
use crate::io::MemoryRange;
use crate::planted::{Bug, planted};
use crate::record::{Batches, HEADER_BYTES};
use crate::types::{Lsn, Now, Offset, TopicPartition};

/// The changes that must be durable before a follower reports its position.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    /// The number of fetched batches that wait for room.
    pub(super) queued: u32,
    pub(super) end: Offset,
    /// LSN of the entry that last moved the log start offset.
    pub(super) log_start: Lsn,
}

impl Store {
    /// Appends one batch with the offsets and the epoch that its leader gave it.
    pub fn append_as_follower(&mut self, slot: u32, batch: &Batch<'_>, now: Now) -> Outcome {
        let after = self.partitions[slot as usize].end().offset;
        self.append_as(&AppendClass::Follower { after, is_bulk: false }, slot, batch, None, now)
    }

    /// Whether the partition is finishing a move to another log directory, which pauses its
    /// appends. The fetcher must not append then: the batches would wait for the move, and stall
    /// all other partitions of that fetcher.
    pub fn is_ending_move(&self, slot: u32) -> bool {
        self.moves.hold_back(slot)
    }

    /// Appends one partition's validated batches from a fetch response of `response_bytes`. Batches
    /// without room join the same queue as clients' batches.
    ///
    /// # Errors
    ///
    /// A batch was refused, and so were all later ones.
    pub fn append_fetched(
        &mut self,
        slot: u32,
        batches: &[u8],
        response_bytes: usize,
        now: Now,
    ) -> Result<(), AppendError> {
        let is_bulk = self.is_bulk(slot, batches.len(), response_bytes);
        let mut after = self.partitions[slot as usize].end().offset;
        let (mut position, mut rest) = (0, None);
        for fetched in Batches::new(batches) {
            let (mut header, body) = (*fetched.header(), fetched.stored_section());
            if planted(Bug::StampFollowerEpoch) {
                header.leader_epoch = self.partitions[slot as usize].leader_epoch;
            }
            let keep = || {
                let (start, copy) = rest
                    .get_or_insert_with(|| (position, MemoryRange::copy_of(&batches[position..])));
                let body_start = position - *start + HEADER_BYTES;
                copy.slice(body_start..body_start + body.len())
            };
            let class = AppendClass::Follower { after, is_bulk };
            let batch = Batch { header: &header, body, log_append_time: None };
            let outcome = self.append_or_queue_as(&class, slot, &batch, keep, None, now);
            if let Outcome::Answered(Err(error)) = outcome {
                return Err(error);
            }
            (after, position) = (header.next_offset(), position + header.total_bytes());
            let partition = &mut self.partitions[slot as usize];
            partition.unsettled.queued += u32::from(outcome == Outcome::NoRoom);
            if !partition.acknowledges_from_memory(&header) {
                partition.unsettled.end = after;
            }
        }
        Ok(())
    }

    pub(super) fn fetched_batch_dequeued(&mut self, id: TopicPartition) {
        if let Some(slot) = self.slot(id) {
            self.partitions[slot as usize].unsettled.queued -= 1;
        }
    }

    /// Moves the log start offset towards the leader's, up to the high watermark. Returns `false` if the
    /// write-ahead log has no room for that.
    pub fn follow_log_start(&mut self, slot: u32, leader_start: Offset) -> bool {
        let partition = &self.partitions[slot as usize];
        let start = leader_start.min(partition.high_watermark().offset);
        start <= partition.log.start_offset() || self.move_log_start(slot, start, None)
    }

    /// Whether the follower may report its log start and log end offsets in a fetch. The leader
    /// takes them as acknowledged, so the changes that led to them must be stored first.
    pub fn is_settled(&self, slot: u32) -> bool {
        let partition = &self.partitions[slot as usize];
        let Unsettled { queued, end, log_start } = partition.unsettled;
        let is_durable = partition.durable_end().offset >= end.min(partition.end().offset)
            && self.lanes[partition.lane].wal.durable_lsn() >= log_start;
        queued == 0 && (is_durable || planted(Bug::FetchBeforeCommit))
    }
}
