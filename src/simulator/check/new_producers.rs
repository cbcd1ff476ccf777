//! After a switch, a new producer is never taken for the source's producer with the same id, on any
//! replica and after any restart.

use crate::mirrors::LogHistory;
use crate::model::{Cleanup, Identity};
use crate::partition::Partition;
use crate::types::Offset;

pub(crate) fn check_replica(history: &LogHistory, replica: &Partition) -> Result<(), String> {
    let Some(reset) = history.reset.filter(|it| *it < replica.high_watermark().offset) else {
        return Ok(());
    };
    for (id, entry) in replica.producers.sorted() {
        let mut offsets =
            entry.batches.iter().map(|it| it.last_offset).chain(entry.last_marker_offset);
        if let Some(offset) = offsets.find(|it| *it < reset) {
            return Err(format!(
                "knows producer {id} from offset {offset}, after the reset at {reset}"
            ));
        }
    }
    Ok(())
}

/// An acknowledged record is committed at its offset, and only there.
pub(crate) fn check_acknowledged(
    history: &LogHistory,
    (offset, record): (i64, Identity),
    cleanup: Cleanup,
) -> Result<(), String> {
    let found = history.log().records_since(Offset::ZERO).filter(|it| it.identity == Some(record));
    let found: Vec<_> = found.map(|it| it.offset.get()).collect();
    // As in Kafka, a replica that began after the first attempt does not recognize the retry.
    let is_forgotten = |at: &i64| cleanup == Cleanup::Retention && *at < history.start.get();
    match found.contains(&offset) && found.iter().rev().skip(1).all(is_forgotten) {
        true => Ok(()),
        false => Err(format!("{record:?} is acknowledged at {offset}, and committed at {found:?}")),
    }
}
