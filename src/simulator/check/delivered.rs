//! A share consumer gets records as they were produced, and gets every record that it acquires.
//! With `read_committed` it gets no record of an open or aborted transaction.

use super::isolated;
use crate::model::{Identity, Key, Model, identity_of};
use crate::record::Record;

/// The bytes of a value after the identity.
const PADDING_FROM: usize = 12;

/// Checks the content of a record, or of its copy in a dead letter, and returns its identity.
pub(crate) fn check_content(record: &Record<'_>) -> Result<Identity, String> {
    let identity = identity_of(record).ok_or("has no identity")?;
    let padding = record.value.and_then(|value| value.get(PADDING_FROM..)).unwrap_or_default();
    let is_intact = padding.iter().all(|byte| *byte == identity.number as u8)
        && record.key.is_none_or(|key| key == identity.key());
    if is_intact { Ok(identity) } else { Err(format!("has other bytes than {identity:?}")) }
}

/// Records that a group has acquired the record `identity` at `offset`.
pub(crate) fn observe(model: &mut Model, group: usize, key: Key, offset: i64, identity: Identity) {
    model.show(key, offset, identity);
    if model.shares.groups[group].plan.reads_committed {
        isolated::received(model, key, offset, identity, false);
    }
}

/// Whether compaction may have removed a record.
pub(super) fn is_removable(model: &Model, record: Identity) -> bool {
    let is_obsolete =
        record.shares_key() || record.is_tombstone() || !model.transactions.is_visible(record);
    model.cleanup.compacts() && is_obsolete
}

/// Checks an acquired offset for which the response has no record.
pub(crate) fn check_gap(model: &Model, key: Key, offset: i64) -> Result<(), String> {
    let partition = model.partitions.get(&key);
    let known = partition.and_then(|it| it.acknowledged.get(&offset).or(it.shown.get(&offset)));
    // The outcome of a transaction may be unknown so far, and then its records count as removable.
    match known.filter(|record| !is_removable(model, **record)) {
        Some(record) => Err(format!("is acquired without its record {record:?}")),
        None => Ok(()),
    }
}
