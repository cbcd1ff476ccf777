//! A request sees the writes of earlier requests on the same connection.

use crate::model::Key;

/// Checks the end offset `end` that ListOffsets returned. It must be at least `written`, the offset
/// after the last batch acknowledged on the same connection.
pub(crate) fn check(key: Key, written: i64, end: i64) -> Result<(), String> {
    if end < written {
        return Err(format!("{key:?} is said to end at {end}, after {written} was acknowledged"));
    }
    Ok(())
}
