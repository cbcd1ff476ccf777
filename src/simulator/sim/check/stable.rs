//! The last stable offset never goes back and never exceeds the high watermark, and `read_committed`
//! fetches end at it.

use crate::protocol::messages::fetch::PartitionData;
use crate::sim::model::Key;
use crate::sim::transactions::TransactionModel;

/// Checks a fetch response whose batches end at `read_to`. The request was sent when the partition
/// was `known` to be stable up to that offset.
pub(in crate::sim) fn check(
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
    // A log start that has passed an open transaction may be back after a power cut.
    if stable > data.log_start_offset {
        let highest = model.stable.entry(key).or_default();
        *highest = stable.max(*highest);
    }
    Ok(())
}
