//! What a reader holds never keeps a writer waiting, and a slow reader loses nothing by that.

use crate::store::Store;

/// Longer than a recall of chunks may take before they are given up.
const HOARDING_NANOS_MAX: u64 = 1_500_000_000;

/// Whether readers keep more of a shard's tails than appends can do without.
pub(crate) fn is_hoarded(store: &Store) -> bool {
    store.held_bytes() > store.tail_bytes_max() / 4
}

pub(crate) fn check_hoarding(shard: usize, nanos: u64) -> Result<(), String> {
    match nanos > HOARDING_NANOS_MAX {
        true => Err(format!("readers keep over a quarter of the tails of shard {shard}")),
        false => Ok(()),
    }
}

/// Compares the rest of a response with what it was when the response was built.
pub(crate) fn check_rest(connection: u64, built: &[u8], present: &[u8]) -> Result<(), String> {
    match built == present {
        true => Ok(()),
        false => Err(format!("the unsent response of connection {connection} has changed")),
    }
}
