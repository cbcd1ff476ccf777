//! A client finds what it wrote by the next request of its connection.

use crate::sim::model::Key;

/// A partition is said to end at `end` after batches up to `written` were acknowledged on the connection.
pub(in crate::sim) fn check(key: Key, written: i64, end: i64) -> Result<(), String> {
    if end < written {
        return Err(format!("{key:?} is said to end at {end}, after {written} was acknowledged"));
    }
    Ok(())
}
