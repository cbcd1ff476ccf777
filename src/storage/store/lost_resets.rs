//! Appends the reset of a switched partition again, if an unclean election or a restore has lost it.
//!
//! Without the reset, the source's open transactions would hang, and a producer of this cluster could
//! be taken for one of the source's. The metadata has the reset's epoch and offset, so each leader
//! judges its log without further state. It takes no client's batch while the reset is missing.
//!
//! A second reset after a client's batch would abort this cluster's own transactions. So only a log
//! that has no such batch lacks its reset; missing evidence changes nothing.

use super::append::AppendClass;
use super::{AppendError, Store, copies};
use crate::partition::{CopyMode, Partition};
use crate::record::BatchHeader;
use crate::types::Now;

/// Whether this is a leader whose copied batches end before the reset, or beside it, and are followed
/// by nothing but markers.
pub(super) fn lacks_reset(partition: &Partition) -> bool {
    let CopyMode::Switched(reset) = partition.settings.copy else { return false };
    let (epochs, end) = (partition.epochs.entries(), partition.end().offset);
    let (earlier, later) = epochs.split_at(epochs.partition_point(|it| it.0 <= reset.leader_epoch));
    let copy_end = later.first().map_or(end, |it| it.1);
    let is_short =
        earlier.last().is_some_and(|it| (it.0, copy_end) <= (reset.leader_epoch, reset.offset));
    is_short
        && partition.is_leader()
        && partition.leader_epoch > reset.leader_epoch
        && !copies::ends_with_reset(partition)
        && partition.producers.has_only_markers(copy_end..end)
}

/// Whether an open transaction has uploaded records. The source has ended it then, and tiered storage
/// writes its marker, which may be a commit.
fn awaits_uploaded_markers(partition: &Partition) -> bool {
    let oldest = partition.producers.open_transactions().next();
    let first = oldest.and_then(|(_, it)| it.transaction_first_offset);
    partition.settings.tiering.is_on()
        && first.is_some_and(|it| it < partition.tier.extent.uploaded_end)
}

impl Store {
    /// Appends a reset that the log lacks. A client's batch does that too, but readers need it sooner.
    pub fn renew_reset(&mut self, slot: u32, now: Now) {
        // After a refusal, the next call tries again.
        _ = self.try_renew_reset(slot, now);
    }

    fn try_renew_reset(&mut self, slot: u32, now: Now) -> Result<(), AppendError> {
        while lacks_reset(&self.table[slot])
            && !self.has_queued_copies(slot)
            && !awaits_uploaded_markers(&self.table[slot])
        {
            let partition = &self.table[slot];
            let (end, epoch) = (partition.end().offset, partition.leader_epoch);
            let batches = partition.producers.closing_batches(end, now.timestamp);
            self.append_at_offsets(slot, &batches, 0, Some(epoch), now)?;
        }
        Ok(())
    }

    /// Checks an append to a partition of a mirror's topic.
    #[inline(never)]
    pub(super) fn admit_to_copy(
        &mut self,
        class: &AppendClass,
        slot: u32,
        header: &BatchHeader,
        now: Now,
    ) -> Result<(), AppendError> {
        let partition = &mut self.table[slot];
        if copies::refuses(class, partition, header) {
            return Err(AppendError::Mirrored);
        }
        let is_marker = matches!(class, AppendClass::Marker(_));
        if class.keeps_offsets()
            || !lacks_reset(partition)
            || is_marker && awaits_uploaded_markers(partition)
        {
            return Ok(());
        }
        let result = self.try_renew_reset(slot, now);
        let partition = &mut self.table[slot];
        // The reset voids the verification of a transaction, and the client's retry repeats that.
        if !lacks_reset(partition) && (is_marker || !header.attributes.is_transactional()) {
            return Ok(());
        }
        partition.producers.refused(header, now);
        result.and(Err(AppendError::AwaitsEarlierBatch))
    }
}
