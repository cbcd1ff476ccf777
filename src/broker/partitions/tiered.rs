//! The questions about a tiered partition that its local log cannot answer alone. They go to the
//! shard's host of tiered storage, which always answers later.

use super::Partitions;
use super::questions::{Answer, AskError, FoundRecord, TierBoundary};
use super::serving::{bounds, read_result};
use crate::log::{Parts, RunSearch, TimestampTarget};
use crate::planted::{Bug, planted};
use crate::store::Reply;
use crate::types::{Offset, TopicPartition};

#[derive(Debug)]
pub enum TierAsk {
    /// A read that begins before the local log.
    Read {
        offset: Offset,
        bytes_max: u64,
        first_whole: bool,
        read_committed: bool,
    },
    /// A search for runs that begins before the local log.
    Runs(Box<RunSearch>),
    Find(TimestampTarget),
    /// Estimate the timestamp at an offset before the local log.
    At(Offset),
    Boundary(TierBoundary),
    /// Delete the records before an offset that is not above the high watermark.
    Delete(Offset),
}

#[derive(Debug)]
pub enum TierRequest {
    Ask(TopicPartition, TierAsk, Reply),
    /// Let a resting follower begin after the uploaded records, and then fetch again.
    SkipUploaded(TopicPartition),
    /// Claim the manifest soon: a follower that is behind the local log waits for that.
    Claim(TopicPartition),
}

impl Partitions<'_> {
    #[cold]
    pub(super) fn ask_tier(&mut self, slot: u32, ask: TierAsk, reply: Reply) -> Option<Answer> {
        let id = self.store.partition(slot).id;
        self.outbound.tier_requests.push(TierRequest::Ask(id, ask, reply));
        None
    }

    pub(super) fn find_boundary(
        &mut self,
        slot: u32,
        boundary: TierBoundary,
        reply: Reply,
    ) -> Option<Answer> {
        let partition = self.store.partition(slot);
        let mut start = partition.log.start_offset();
        if planted(Bug::ListSegmentStart) {
            start = partition.log.segment_bases().next().unwrap_or_default();
        }
        let found = match (boundary, partition.settings.tiering.is_on()) {
            (TierBoundary::LogStart, true) if partition.log_start() < start => {
                return self.ask_tier(slot, TierAsk::Boundary(boundary), reply);
            }
            (TierBoundary::LogStart | TierBoundary::LocalLogStart, is_tiered) => {
                if is_tiered
                    && boundary == TierBoundary::LocalLogStart
                    && partition.tier.extent.uploaded_end < start
                {
                    self.outbound.tier_requests.push(TierRequest::Claim(partition.id));
                }
                Some(FoundRecord::at(start, partition.epochs.epoch_at(start)))
            }
            (_, true) => return self.ask_tier(slot, TierAsk::Boundary(boundary), reply),
            (_, false) => None,
        };
        Some(Answer::Found(Ok(found)))
    }

    /// The answer to a read that has found no records in time.
    pub fn nothing_read(&self, slot: u32) -> Answer {
        Answer::Read(Ok(read_result(self.store.partition(slot), Parts::new())))
    }

    pub fn out_of_range(&self, slot: u32) -> Answer {
        Answer::Read(Err(AskError::OffsetOutOfRange(bounds(self.store.partition(slot)))))
    }
}
