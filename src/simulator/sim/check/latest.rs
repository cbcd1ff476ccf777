//! The latest offset that a leader lists covers all records that were acknowledged or shown (KIP-207).

use crate::sim::model::{Key, Model};

/// The lowest latest offset that a ListOffsets request sent now may return.
pub(in crate::sim) fn known_end(model: &Model, key: Key) -> i64 {
    let records =
        model.partitions.get(&key).into_iter().flat_map(|it| [&it.acknowledged, &it.shown]);
    records.filter_map(|records| Some(records.last_key_value()?.0 + 1)).max().unwrap_or(0)
}

pub(in crate::sim) fn check(key: Key, known_end: i64, listed: i64) -> Result<(), String> {
    if listed < known_end {
        return Err(format!("the latest offset of {key:?} has gone from {known_end} to {listed}"));
    }
    Ok(())
}
