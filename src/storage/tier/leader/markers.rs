//! Writes the markers that a leader's log has lost.
//!
//! A segment is uploaded only after all its transactions have ended. If such a transaction is open in
//! the leader's log, an unclean election or a lost disk took its marker, and no coordinator will send
//! another. The last segment's metadata knows the outcome.

use super::{PendingStep, TierFacts, TierLeader, TierStep};
use crate::partition::{Marker, Partition, ProducerEntry};
use crate::tier::{BucketDone, BucketError, BucketOp, RemoteSegment, SegmentMeta};
use crate::types::{Offset, ProducerId};

impl TierLeader {
    pub(super) fn find_lost_markers(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        // A copy gets its markers from the source again, at their own offsets.
        if facts.partition.settings.copy.is_copy() {
            self.markers.clear();
            return None;
        }
        if !self.markers.is_empty() {
            return Some(TierStep::EndTransactions(core::mem::take(&mut self.markers)));
        }
        let last = *self.manifest()?.segments.last()?;
        left_open(facts.partition, last.end_offset).next()?;
        let [_, key] = self.keys.segment(last.name);
        self.ask(PendingStep::FindOutcomes(last), BucketOp::Get { key })
    }

    pub(super) fn outcomes_found(
        &mut self,
        last: &RemoteSegment,
        done: BucketDone,
        facts: &TierFacts<'_>,
    ) -> Result<(), BucketError> {
        let [_, key] = self.keys.segment(last.name);
        let meta = SegmentMeta::of_result(Ok(done), &key, last).map_err(BucketError::Failed)?;
        self.markers =
            left_open(facts.partition, last.end_offset).map(|it| meta.marker(it)).collect();
        Ok(())
    }
}

impl SegmentMeta {
    /// The marker of a transaction that is open at the segment's end.
    pub(in crate::tier) fn marker(
        &self,
        (producer_id, entry): (ProducerId, &ProducerEntry),
    ) -> Marker {
        Marker {
            producer_id,
            producer_epoch: entry.epoch,
            committed: !self.aborted.iter().any(|it| {
                it.producer_id == producer_id
                    && Some(it.first_offset) == entry.transaction_first_offset
            }),
            coordinator_epoch: entry.coordinator_epoch.max(0),
            transaction_version: 0,
        }
    }
}

/// The open transactions that began before `end`. A producer that has written in this leader's epoch
/// is in a new transaction, which its coordinator ends.
fn left_open(
    partition: &Partition,
    end: Offset,
) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
    let open = partition.producers.open_transactions();
    open.take_while(move |(_, entry)| entry.transaction_first_offset < Some(end)).filter(
        |(_, it)| {
            let epoch = it.last_offset().and_then(|offset| partition.epochs.epoch_at(offset));
            epoch != Some(partition.leader_epoch)
        },
    )
}
