//! Decides when a leader appends a switch's reset again, after an unclean election or a restore.
//!
//! Without the reset, the source's open transactions would hang, and a producer of this cluster could
//! be taken for one of the source's. The metadata has the reset's epoch and offset, so each leader
//! judges its log without further state. It takes no client's batch while the reset is missing.
//!
//! A second reset after a client's batch would abort this cluster's own transactions. So only a log
//! that has no such batch lacks its reset; missing evidence changes nothing.

use super::copies;
use crate::partition::{CopyMode, Partition};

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
pub(super) fn awaits_uploaded_markers(partition: &Partition) -> bool {
    let oldest = partition.producers.open_transactions().next();
    let first = oldest.and_then(|(_, it)| it.transaction_first_offset);
    partition.settings.tiering.is_on()
        && first.is_some_and(|it| it < partition.tier.extent.uploaded_end)
}
