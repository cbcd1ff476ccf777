//! The last stable offset never decreases and never exceeds the high watermark, and
//! `read_committed` fetches stop at it. For the exception, see [`is_held_by_deleted_records`].

use crate::model::Key;
use crate::protocol::messages::fetch::PartitionData;
use crate::transactions::TransactionModel;

/// Whether an open transaction may have begun below the log start offset. A replica that was copied
/// after the deletion does not know of it, and has a higher last stable offset than the others.
/// Kafka does the same: in `ProducerStateManager`, `onLogStartOffsetIncremented` keeps open
/// transactions, and `truncateFullyAndStartAt` forgets them.
pub(crate) fn is_held_by_deleted_records(data: &PartitionData<'_>) -> bool {
    data.log_start_offset > 0 && data.last_stable_offset == data.log_start_offset
}

/// Checks a fetch response whose batches end at `read_to`. `known` is the last stable offset that
/// was known when the request was sent.
pub(crate) fn check(
    model: &mut TransactionModel,
    key: Key,
    data: &PartitionData<'_>,
    known: i64,
    read_to: i64,
) -> Result<(), String> {
    let (stable, end) = (data.last_stable_offset, data.high_watermark);
    if !(known..=end).contains(&stable) {
        return Err(format!("{key:?} is stable up to {stable}, expected {known} to {end}"));
    }
    if read_to > stable {
        return Err(format!("{key:?} is stable up to {stable}, and shows records up to {read_to}"));
    }
    // Remember the last stable offset as a lower bound only if it is above the log start. A power
    // cut may move the log start back and expose an open transaction, and the last stable offset
    // then decreases too.
    if stable > data.log_start_offset {
        let highest = model.stable.entry(key).or_default();
        *highest = stable.max(*highest);
    }
    Ok(())
}
