//! A log truncation permanently removes the records from the truncation offset on, and never
//! removes a record that is durable and replicated.

use super::Contents;
use crate::model::{Identity, Key};
use crate::partition::Partition;
use crate::types::Offset;

pub(crate) fn check_end(partition: &Partition, replicated: Offset) -> Result<(), String> {
    let (id, end) = (partition.id, partition.end().offset);
    if end < replicated {
        return Err(format!(
            "{id:?} ends at {end}, and was durable and replicated up to {replicated}"
        ));
    }
    Ok(())
}

/// Checks that no truncated record has reappeared. `removed` lists the records that completed
/// truncations removed and that no client resends.
pub(crate) fn check(
    removed: &[(Key, Offset, Identity)],
    contents: &Contents,
) -> Result<(), String> {
    for (key, offset, identity) in removed {
        if contents.get(key).and_then(|log| log.get(&offset.get())) == Some(identity) {
            return Err(format!("{identity:?} was truncated, and is at {offset} of {key:?}"));
        }
    }
    Ok(())
}
