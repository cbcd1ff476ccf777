//! The broker does not rely on a record that the other replicas lack. It neither acknowledges the
//! record nor returns it to consumers, and neither compaction nor the log start offset advances
//! past it.

use crate::model::Model;
use crate::partition::Partition;
use crate::types::Offset;

pub(crate) fn check(
    model: &Model,
    partition: &Partition,
    replicated: Offset,
) -> Result<(), String> {
    let key = (partition.id.topic, partition.id.partition.get());
    let known = model.partitions.get(&key);
    let ends = [
        ("acknowledged", known.and_then(|it| Some(it.acknowledged.last_key_value()?.0 + 1))),
        ("shown", known.and_then(|it| Some(it.shown.last_key_value()?.0 + 1))),
        ("compacted", Some(partition.first_dirty_offset.get())),
        ("deleted", Some(partition.log.start_offset().get())),
    ];
    match ends.into_iter().find(|(_, end)| *end > Some(replicated.get())) {
        Some((what, Some(end))) => {
            Err(format!("{key:?} is {what} up to {end}, and replicated up to {replicated}"))
        }
        _ => Ok(()),
    }
}
