//! Groups read every record at least once, and reach the end of the log once the faults stop.

use super::Contents;
use super::kept::may_be_gone_elsewhere;
use crate::model::Model;

/// Checks that every group has committed past the last acknowledged record.
pub(crate) fn check_end(model: &Model) -> Result<(), String> {
    for (name, group) in &model.groups {
        let Some(topic) = group.topic else { return Err(format!("group {name} has not begun")) };
        for ((id, partition), records) in &model.partitions {
            let last = records.acknowledged.last_key_value().map(|(offset, _)| *offset);
            let committed = group.committed.get(partition).copied();
            if *id == topic && last >= Some(committed.unwrap_or(0)) {
                return Err(format!(
                    "group {name} has committed {committed:?} of partition {partition}, whose last \
                     record is at {last:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Checks that each group has read every acknowledged record that is in the final logs.
pub(crate) fn check(model: &Model, contents: &Contents) -> Result<(), String> {
    for (name, group) in &model.groups {
        for (key, log) in contents.iter().filter(|(key, _)| Some(key.0) == group.topic) {
            let processed = group.processed.get(&key.1);
            let acknowledged = model.partitions.get(key).map(|it| &it.acknowledged);
            let missed = acknowledged.into_iter().flatten().map(|(offset, _)| offset).find(|it| {
                log.contains_key(it)
                    && !processed.is_some_and(|processed| processed.contains(it))
                    && !may_be_gone_elsewhere(model, contents, key, **it)
            });
            if let Some(offset) = missed {
                return Err(format!("group {name} has passed over offset {offset} of {key:?}"));
            }
        }
    }
    Ok(())
}
