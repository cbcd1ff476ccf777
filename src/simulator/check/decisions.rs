//! Each committed metadata image is internally consistent, and its epochs are consistent with those
//! of the previous image.

use super::partitions_in;
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::types::NodeId;

pub(crate) fn check(before: &Image, image: &Image) -> Result<(), String> {
    if image.cluster_id != before.cluster_id {
        return Err("a second cluster was founded".to_owned());
    }
    if image.next_producer_id < before.next_producer_id {
        return Err("producer ids are handed out again".to_owned());
    }
    for (id, broker) in &image.brokers {
        if before.brokers.get(id).is_some_and(|old| broker.epoch < old.epoch) {
            return Err(format!("the epoch of broker {id} has fallen to {}", broker.epoch));
        }
    }
    for (id, state) in partitions_in(image) {
        if let Some(flaw) = flaw(image, before.partition(id).unwrap_or(state), state) {
            return Err(format!("{id:?} has {flaw}: {state:?}"));
        }
    }
    Ok(())
}

fn flaw(image: &Image, old: &PartitionState, new: &PartitionState) -> Option<&'static str> {
    let (in_sync, eligible) = (&new.in_sync_replicas, &new.eligible_leaders);
    let is_fenced = |id: &NodeId| image.brokers.get(id).is_none_or(|broker| broker.is_fenced);
    let has_leader = new.leader != NO_LEADER;
    let mut candidates = in_sync.iter().chain(eligible);
    let flaws = [
        ("a candidate that is not a replica", candidates.any(|id| !new.replicas.contains(id))),
        ("an eligible replica that is in sync", eligible.iter().any(|id| in_sync.contains(id))),
        ("a leader that is not in sync", has_leader && !in_sync.contains(&new.leader)),
        ("a fenced broker in sync", in_sync.len() > 1 && in_sync.iter().any(is_fenced)),
        ("a lower leader epoch", new.leader_epoch < old.leader_epoch),
        (
            "two leaders in an epoch",
            new.leader != old.leader && new.leader_epoch == old.leader_epoch,
        ),
        ("a change without a new epoch", {
            (new.leader_epoch, in_sync, &new.replicas)
                != (old.leader_epoch, &old.in_sync_replicas, &old.replicas)
                && new.partition_epoch <= old.partition_epoch
        }),
    ];
    flaws.into_iter().find(|(_, is_found)| *is_found).map(|(name, _)| name)
}
