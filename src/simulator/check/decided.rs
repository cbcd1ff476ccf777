//! A metadata change is committed before it is reported to a client.

use std::collections::BTreeSet;

use crate::model::Model;
use crate::types::Uuid;

/// Checks that the topic whose creation was last reported to a client is in `committed`, the topics
/// of all committed metadata images.
pub(crate) fn check(model: &mut Model, committed: &BTreeSet<Uuid>) -> Result<(), String> {
    let created = model.cluster.as_mut().and_then(|cluster| cluster.created.take());
    match created.filter(|id| !committed.contains(id)) {
        Some(id) => Err(format!("CreateTopics has returned {id}, which is not committed")),
        None => Ok(()),
    }
}
