//! A consumer group returns an offset that was committed in a transaction only after the
//! transaction has committed. Of several offset commits, the group returns the one written last.

use super::atomic;
use crate::model::Model;

/// Checks the offset and metadata in an OffsetFetch response. The request was sent at `sent`.
pub(crate) fn check(
    model: &mut Model,
    group: &'static str,
    (offset, metadata): (i64, &str),
    sent: u64,
    is_stable: bool,
) -> Result<(), String> {
    let writes = model.transactions.id(group).offsets.clone();
    let shown = metadata.parse().ok().and_then(|index: usize| writes.get(index));
    if offset != shown.map_or(-1, |write| write.offset) {
        return Err(format!("group {group} shows {offset} {metadata:?}, which was never sent"));
    }
    if let Some(number) = shown.and_then(|write| write.transaction) {
        atomic::observe(model, number, true, || format!("the group shows its offset {offset}"));
    }
    let written = shown.map_or(0, |write| write.acknowledged.unwrap_or(u64::MAX));
    let later = writes.iter().filter(|write| {
        write.first_sent >= Some(written) && write.acknowledged.is_some_and(|at| at <= sent)
    });
    for write in later {
        let evidence = || format!("group {group} shows {offset}, not the later {}", write.offset);
        match write.transaction {
            None => return Err(evidence()),
            Some(number) if is_stable => atomic::observe(model, number, false, evidence),
            Some(_) => {}
        }
    }
    Ok(())
}
