//! Finds out whether a store enforces conditional writes. Without them, a deposed leader could
//! overwrite its successor's manifest.

use crate::tier::{BucketError, ObjectStore, ObjectVersion, Precondition};

/// Tries both conditions on the unused `key`.
pub(crate) fn check_conditions(store: &dyn ObjectStore, key: &str) -> Result<(), BucketError> {
    let stale = store.put(key, b"first".to_vec(), Precondition::None)?;
    let current = store.put(key, b"second".to_vec(), Precondition::None)?;
    let enforced = are_enforced(store, key, stale, current);
    store.delete(&[key.to_owned()])?;
    enforced?.then_some(()).ok_or_else(|| {
        BucketError::Failed(
            "the store does not enforce conditional writes (If-Match, If-None-Match), so two \
             leaders could overwrite each other's records: use another store"
                .to_owned(),
        )
    })
}

fn are_enforced(
    store: &dyn ObjectStore,
    key: &str,
    stale: ObjectVersion,
    current: ObjectVersion,
) -> Result<bool, BucketError> {
    let succeeds = |precondition| match store.put(key, b"third".to_vec(), precondition) {
        Err(BucketError::Conflict) => Ok(false),
        other => other.map(|_| true),
    };
    Ok(!succeeds(Precondition::Absent)?
        && !succeeds(Precondition::Unchanged(stale))?
        && succeeds(Precondition::Unchanged(current))?)
}
