//! No two members of a group use one partition at the same time. One that has not heard yet that the
//! group went on without it may think it still has one, but what it commits does not count.

use crate::sim::model::GroupModel;

/// A member was told that a partition is its own.
pub(in crate::sim) fn took(group: &mut GroupModel, partition: i32, client: u32, now: u64) {
    group.owners.insert(partition, (client, now));
}

/// A commit of a member that was sent at some time was accepted.
pub(in crate::sim) fn check(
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
