//! The latest offset that a leader returns in ListOffsets is beyond all records that were
//! acknowledged to producers or returned to consumers (KIP-207).

use crate::model::{Key, Model};

/// Lower bound for the result of a ListOffsets request for the latest offset that is sent now.
pub(crate) fn known_end(model: &Model, key: Key) -> i64 {
    let records =
        model.partitions.get(&key).into_iter().flat_map(|it| [&it.acknowledged, &it.shown]);
    records.filter_map(|records| Some(records.last_key_value()?.0 + 1)).max().unwrap_or(0)
}

pub(crate) fn check(key: Key, known_end: i64, listed: i64) -> Result<(), String> {
    if listed < known_end {
        return Err(format!("the latest offset of {key:?} has gone from {known_end} to {listed}"));
    }
    Ok(())
}
