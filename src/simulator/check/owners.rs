//! No two members of a group own a partition at the same time. A fenced member may still believe
//! that it owns one, but its commits must be rejected.

use crate::model::GroupModel;

/// Records that `client` was assigned `partition` at `now`.
pub(crate) fn took(group: &mut GroupModel, partition: i32, client: u32, now: u64) {
    group.owners.insert(partition, (client, now));
}

/// Checks an accepted commit that `client` sent at `sent`.
pub(crate) fn check(
    group: &GroupModel,
    partition: i32,
    client: u32,
    sent: u64,
) -> Result<(), String> {
    match group.owners.get(&partition) {
        Some((owner, since)) if *owner != client && *since < sent => Err(format!(
            "partition {partition}: {client} commits at {sent}, and {owner} has it since {since}"
        )),
        _ => Ok(()),
    }
}
