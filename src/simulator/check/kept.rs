//! A record may be missing only if it is before the log start offset or, in a compacted topic, if
//! it is aborted or a later record has the same key.

use std::collections::BTreeMap;

use super::Contents;
use crate::model::{Cleanup, Identity, Key, Model, PartitionModel};

/// The final log start offset of each partition.
pub(crate) type Starts = BTreeMap<Key, i64>;

/// Checks that each final log start offset is at or after all acknowledged deletions, and not
/// beyond the furthest requested deletion.
pub(crate) fn check_starts(model: &Model, starts: &Starts) -> Result<(), String> {
    for (key, start) in starts {
        let Some(partition) = model.partitions.get(key) else { continue };
        if model.deleted.contains(&key.0) {
            continue;
        }
        let (least, most) = (partition.deleted_to, latest_start(model, partition));
        if !(least..=most).contains(start) {
            return Err(format!("{key:?} starts at {start}, and not from {least} to {most}"));
        }
    }
    Ok(())
}

/// Checks the log start offset `start` that a consumer received after its fetch at `position` was
/// out of range. `start` must be after `position`; otherwise the fetch would have been in range.
/// `start` must also not be beyond the records that may have been deleted.
pub(crate) fn check_reset(
    model: &Model,
    key: Key,
    position: i64,
    start: i64,
) -> Result<(), String> {
    let most =
        latest_start(model, model.partitions.get(&key).unwrap_or(&PartitionModel::default()));
    // In a cluster, allow any lower `start`: it may come from another replica, which has deleted
    // fewer records than the one that rejected the fetch.
    let least = if model.cluster.is_some() { 0 } else { position + 1 };
    if !(least..=most).contains(&start) {
        return Err(format!(
            "{key:?} is said to start at {start} where {position} is out of range; at most {most}"
        ));
    }
    Ok(())
}

/// The highest offset to which the log start may have advanced by now.
fn latest_start(model: &Model, partition: &PartitionModel) -> i64 {
    if model.cleanup == Cleanup::Retention { i64::MAX } else { partition.asked_to }
}

/// Whether a record may be missing at `offset`.
pub(crate) fn may_be_gone(
    model: &Model,
    (contents, starts): (&Contents, &Starts),
    key: &Key,
    offset: i64,
    identity: Identity,
) -> bool {
    let before_start = starts.get(key).is_some_and(|start| offset < *start);
    let log = contents.get(key);
    let is_visible = |record: &Identity| model.transactions.is_visible(*record);
    let follows = |log: &BTreeMap<i64, Identity>| {
        log.range(offset + 1..).any(|(_, later)| later.key() == identity.key() && is_visible(later))
    };
    // If tombstones expire, a record with a shared key may vanish without a trace: an
    // unacknowledged tombstone may have deleted it and then expired.
    let expires = model.cleanup == Cleanup::CompactionAndExpiry;
    let deleted = expires && (identity.is_tombstone() || identity.shares_key());
    let is_obsolete = || !is_visible(&identity) || log.is_some_and(follows);
    before_start || deleted || (model.cleanup.compacts() && is_obsolete())
}

/// Whether a reader may have missed the record at `offset` because it read from another replica, on
/// which compaction had already removed the record.
pub(super) fn may_be_gone_elsewhere(
    model: &Model,
    logs: &Contents,
    key: &Key,
    offset: i64,
) -> bool {
    model.cluster.is_some()
        && may_be_gone(model, (logs, &Starts::new()), key, offset, logs[key][&offset])
}

/// Compaction removes a key's records oldest first: no record remains once a later one of its key
/// is gone. Returns the number of expired tombstones.
pub(crate) fn check_order(model: &Model, contents: &Contents) -> Result<u64, String> {
    let mut expired = 0;
    let is_visible = |(_, record): &(&i64, &Identity)| model.transactions.is_visible(**record);
    for (key, partition) in &model.partitions {
        let Some(log) = contents.get(key).filter(|_| !model.deleted.contains(&key.0)) else {
            continue;
        };
        let mut first = BTreeMap::new();
        for (offset, identity) in log.iter().filter(is_visible) {
            first.entry(identity.key()).or_insert(*offset);
        }
        let gone = partition.acknowledged.iter().filter(|it| !log.contains_key(it.0));
        for (offset, identity) in gone.filter(is_visible) {
            let first = first.get(&identity.key());
            if let Some(older) = first.filter(|first| *first < offset) {
                return Err(format!(
                    "{identity:?} left {offset} of {key:?}, and not that of {older}"
                ));
            }
            let was_last = first.is_none() && identity.is_tombstone();
            expired += u64::from(was_last && model.cleanup == Cleanup::CompactionAndExpiry);
        }
    }
    Ok(expired)
}

/// Checks that the `promised` records of each partition are at their offsets, or may be gone.
pub(super) fn check_promised(
    model: &Model,
    (contents, starts): (&Contents, &Starts),
    how: &str,
    promised: fn(&PartitionModel) -> &BTreeMap<i64, Identity>,
) -> Result<(), String> {
    for (key, partition) in model.partitions.iter().filter(|it| !model.deleted.contains(&it.0.0)) {
        for (offset, identity) in promised(partition) {
            let found = contents.get(key).and_then(|log| log.get(offset));
            let is_gone =
                found.is_none() && may_be_gone(model, (contents, starts), key, *offset, *identity);
            if found != Some(identity) && !is_gone {
                return Err(format!(
                    "offset {offset} of {key:?} was {how} {identity:?}, and is {found:?}"
                ));
            }
        }
    }
    Ok(())
}
