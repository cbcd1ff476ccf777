//! No client writes to a mirrored topic before it is switched.

use crate::config::MirrorState;
use crate::mirrors::SeenBatch;

/// Checks an appended batch. `client` is the number of the target's own producer.
pub(crate) fn check(batch: &SeenBatch, client: u32) -> Result<(), String> {
    let is_own = batch.records.iter().filter_map(|it| it.identity).any(|it| it.client == client);
    // A draining topic still appends the batches that it has accepted. `reversed` finds a late one.
    let is_closed = |it: &MirrorState| !matches!(it, MirrorState::Switched | MirrorState::Draining);
    match batch.state.filter(|it| is_own && is_closed(it)) {
        Some(state) => Err(format!(
            "takes a client's batch at {} while it is {state:?}",
            batch.header.base_offset
        )),
        None => Ok(()),
    }
}
