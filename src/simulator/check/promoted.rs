//! A promotion or a reverse that has succeeded skips no record of the source, aborts nothing that the
//! source has not aborted, and carries each group's position over.

use super::faithful;
use crate::mirrors::{BatchRole, LogHistory};
use crate::types::Offset;

/// The offset at which the switch has begun to write.
pub(crate) fn copied_end(copy: &LogHistory) -> Offset {
    let first_own = copy.log().batches.get(faithful::copied(copy.log()).len());
    first_own.map_or(copy.log().end(), |it| it.header.base_offset)
}

/// `end` is the source's high watermark when the copy became writable. The property `faithful` covers
/// the offsets before the copy's end.
pub(crate) fn check_records(
    copy: &LogHistory,
    source: &LogHistory,
    end: Offset,
) -> Result<(), String> {
    let copied = copied_end(copy);
    match copied.max(source.start) < end {
        true => Err(format!("is switched at {copied}, when the source had committed up to {end}")),
        false => Ok(()),
    }
}

pub(crate) fn check_transactions(copy: &LogHistory, source: &LogHistory) -> Result<(), String> {
    let log = copy.log();
    let kept = faithful::copied(log).iter().filter(|it| it.end() > copy.start);
    for batch in kept.filter(|it| it.role == BatchRole::Records && !it.records.is_empty()) {
        if batch.header.attributes.is_transactional() {
            let [own, wanted] =
                [log, source.log()].map(|it| it.marker_of(&batch.header).map(|it| it.role));
            if own != wanted {
                let at = batch.header.base_offset;
                return Err(format!("ends the batch at {at} by {own:?}, the source by {wanted:?}"));
            }
        }
    }
    Ok(())
}

/// A position beyond the source's end becomes that end, or the group would skip new records.
pub(crate) fn check_position(
    found: Option<Offset>,
    at_source: Offset,
    copied_end: Offset,
) -> Result<(), String> {
    let wanted = at_source.min(copied_end);
    if found == Some(wanted) { Ok(()) } else { Err(format!("is at {found:?}, not at {wanted}")) }
}
