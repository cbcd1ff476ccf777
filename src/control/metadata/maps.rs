//! Applies a record's value or tombstone to a map.

use std::collections::BTreeMap;

/// Inserts or removes a value, and returns the previous one.
pub(crate) fn put<K, V>(map: &mut BTreeMap<K::Owned, V>, key: &K, value: Option<V>) -> Option<V>
where
    K: ToOwned<Owned: Ord> + Ord + ?Sized,
{
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    }
}
