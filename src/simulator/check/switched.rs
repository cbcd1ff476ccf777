//! A switch finishes by itself. By then, each partition has committed an abort of every open
//! transaction, and after that the reset. No reset follows a client's batch.

use super::faithful;
use crate::mirrors::{BatchRole, LogHistory};
use crate::partition::Partition;

/// Holds from the moment at which the topic is switched.
pub(crate) fn check(history: &LogHistory) -> Result<(), String> {
    let log = history.log();
    let copied = faithful::copied(log);
    let own = log.batches[copied.len()..].iter().take_while(|it| it.role != BatchRole::Records);
    let (closed, written) = log.batches.split_at(copied.len() + own.count());
    if closed.last().is_none_or(|it| it.role != BatchRole::Reset) {
        return Err(format!("is switched without a committed reset, after {:?}", closed.last()));
    }
    if let Some(late) = written.iter().find(|it| it.role != BatchRole::Records) {
        return Err(format!("has {late:?} after a client's batch"));
    }
    let kept = log
        .since(history.start)
        .iter()
        .filter(|it| it.role == BatchRole::Records && !it.records.is_empty());
    let mut transactional = kept.map(|it| &it.header).filter(|it| it.attributes.is_transactional());
    match transactional.find(|it| log.marker_of(it).is_none()) {
        Some(open) => Err(format!("is switched, and no marker follows {open:?}")),
        None => Ok(()),
    }
}

/// Checks a replica at the end of the run, if its topic is switched or its source is stable.
pub(crate) fn check_stable(replica: &Partition) -> Result<(), String> {
    let (stable, end) = (replica.last_stable().offset, replica.high_watermark().offset);
    if stable < end { Err(format!("stays stable up to {stable} of {end}")) } else { Ok(()) }
}
