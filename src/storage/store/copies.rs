//! Decides which appends the partition of a mirrored topic takes.

use super::AppendError;
use super::append::AppendClass;
use super::lost_resets::lacks_reset;
use crate::partition::{CopyMode, Partition, SequenceCheck};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{LeaderEpoch, Offset};

/// Followers and manifests take offsets up to twice this value, so a switched log can still grow.
pub const COPIED_OFFSETS_BELOW: Offset = Offset::new(1 << 60);
/// No coordinator of this cluster bounds the copied transactions, and each checkpoint stores them.
const OPEN_TRANSACTIONS_MAX: usize = 1 << 16;

pub(super) fn has_possible_offsets(header: &BatchHeader) -> bool {
    header.last_offset_delta >= 0 && header.last_offset() < COPIED_OFFSETS_BELOW
}

/// Checks an [`AppendClass::Copy`]. A batch that has waited for room is checked again, so it cannot
/// land in another leadership, after a refused batch, or after the switch.
#[inline(never)]
pub(super) fn check_copy(
    partition: &Partition,
    header: &BatchHeader,
    after: Offset,
    leader_epoch: LeaderEpoch,
) -> Result<(), AppendError> {
    let producers = &partition.producers;
    let opens_transaction = || {
        header.attributes.is_transactional()
            && !header.attributes.is_control()
            && !producers.has_open_transaction(header.producer_id)
    };
    if !partition.is_leader() || partition.leader_epoch != leader_epoch {
        Err(AppendError::NotHere)
    } else if !partition.settings.copy.is_copy() && !lacks_reset(partition) {
        Err(AppendError::Mirrored)
    } else if after != partition.end().offset || header.base_offset < after {
        Err(AppendError::OutOfOrder)
    } else if producers.open_transaction_count() >= OPEN_TRANSACTIONS_MAX && opens_transaction() {
        Err(AppendError::TransactionOpen)
    } else {
        Ok(())
    }
}

/// Whether a read-only partition refuses an append with [`AppendError::Mirrored`].
#[inline(never)]
pub(super) fn refuses(
    class: &AppendClass,
    partition: &mut Partition,
    header: &BatchHeader,
) -> bool {
    // A follower's metadata may be out of date, so it sends the client to the leader.
    if class.keeps_offsets() || !partition.is_leader() || planted(Bug::MirrorTakesWrites) {
        return false;
    }
    let producers = &mut partition.producers;
    match (partition.settings.copy, class) {
        // Once all transactions have ended, the log end must stay where the other cluster saw it.
        (CopyMode::Draining, AppendClass::Marker(marker)) => {
            producers.first_unstable_offset().is_none() && producers.accept_marker(marker).is_ok()
        }
        // After a refusal, the application would write these records to the other cluster too.
        (CopyMode::Draining, AppendClass::Ordinary) => {
            !matches!(producers.check(header, false), SequenceCheck::Duplicate(_))
        }
        (CopyMode::Switched(_), _) => false,
        _ => true,
    }
}

/// Whether the last batch that consumers can read is a reset.
pub(super) fn ends_with_reset(partition: &Partition) -> bool {
    let last = partition.end().offset.plus(-1);
    partition.producers.resets().last() == Some(&last) && last >= partition.log_start()
}
