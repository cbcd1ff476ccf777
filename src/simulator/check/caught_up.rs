//! After the faults, a mirror has the source's topics, partitions and cleanup settings. A partition
//! that has not stopped has the source's log start and end.

use crate::metadata::Topic;
use crate::partition::Partition;

pub(crate) fn check_topic(copy: &Topic, source: &Topic) -> Result<(), String> {
    let [own, wanted] = [copy, source].map(|it| it.partitions.len());
    if own == wanted {
        Ok(())
    } else {
        Err(format!("{} has {own} of {wanted} partitions", copy.name))
    }
}

/// Compares two leaders. An earlier leader of the source may have deleted more than this one.
pub(crate) fn check_leader(copy: &Partition, source: &Partition) -> Result<(), String> {
    let [own, wanted] =
        [copy, source].map(|it| it.log_start().get()..it.high_watermark().offset.get());
    if own.start < wanted.start || own.end != wanted.end {
        return Err(format!("has the offsets {own:?}, and its source {wanted:?}"));
    }
    let [own, wanted] =
        [copy, source].map(|it| (it.settings.cleanup.delete, it.settings.cleanup.compact));
    if own == wanted {
        Ok(())
    } else {
        Err(format!("has the policy {own:?}, and its source {wanted:?}"))
    }
}
