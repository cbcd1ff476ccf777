//! A denied Produce request leaves no record.

use super::Contents;
use crate::model::Model;

/// Checks the logs that probes have written, and removes them: the other checks do not know them.
pub(crate) fn check_and_remove(model: &Model, contents: &mut Contents) -> Result<(), String> {
    let Some(history) = &model.access else { return Ok(()) };
    let mut records = contents.values().flatten();
    if let Some((offset, record)) = records.find(|(_, it)| history.refused.contains(it)) {
        return Err(format!("{record:?} was denied, and is at offset {offset}"));
    }
    contents.retain(|_, log| log.values().all(|it| it.client < crate::client::FIRST_PROBE));
    Ok(())
}
