//! The `simple` assignor of share groups.
//!
//! Topics with the same subscribers form a pool. Each partition of a pool goes to the same number
//! of members: the smallest number that leaves no member without a partition. The members' shares
//! of a pool differ by at most one, and within these limits members keep their partitions.

use std::collections::BTreeMap;

use crate::coordinator::group::consumer::Partitions;
use crate::planted::{Bug, planted};
use crate::types::{CollectTree as _, TopicPartition};

/// The partitions to assign, by the indexes of their subscribers.
pub(super) type Pools = BTreeMap<Vec<usize>, Vec<TopicPartition>>;

/// Returns each member's target assignment, in the order of their `current` ones.
pub(super) fn assign(pools: &Pools, current: &[&Partitions]) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); current.len()];
    for (members, partitions) in pools.iter().filter(|(_, it)| !it.is_empty()) {
        // Members with few partitions of other pools are the first to get a larger share.
        let mut members = members.clone();
        members.sort_by_key(|member| targets[*member].len());
        let before: Vec<&Partitions> = members.iter().map(|member| current[*member]).collect();
        for (member, share) in members.iter().zip(assign_pool(partitions, &before)) {
            targets[*member].extend(share);
        }
    }
    targets
}

fn assign_pool(partitions: &[TopicPartition], current: &[&Partitions]) -> Vec<Partitions> {
    let sharing = current.len().div_ceil(partitions.len());
    let places = sharing * partitions.len();
    let (share_min, mut larger_shares) = (places / current.len(), places % current.len());
    let mut vacant: BTreeMap<TopicPartition, usize> =
        partitions.iter().map(|partition| (*partition, sharing)).collect_tree();
    let mut shares = vec![Partitions::new(); current.len()];
    let mut keep = |share: &mut Partitions, before: &Partitions, size: usize| {
        for partition in before {
            if share.len() < size
                && let Some(count) = vacant.get_mut(partition).filter(|count| **count > 0)
                && share.insert(*partition)
            {
                *count -= 1;
            }
        }
    };
    shares.iter_mut().zip(current).for_each(|(share, before)| keep(share, before, share_min));
    for (share, before) in shares.iter_mut().zip(current) {
        if larger_shares > 0 && share.len() == share_min {
            keep(share, before, share_min + 1);
            larger_shares -= share.len() - share_min;
        }
    }
    // If partitions are shared, `share_min` is 1, so this gives no member a partition twice.
    let mut vacant = vacant.into_iter().flat_map(|(it, count)| core::iter::repeat_n(it, count));
    for share in &mut shares {
        share.extend(vacant.by_ref().take(share_min.saturating_sub(share.len())));
    }
    for partition in vacant.filter(|_| !planted(Bug::LeaveSharePartitionsUnassigned)) {
        let has_room = |it: &&mut Partitions| it.len() == share_min && !it.contains(&partition);
        let share = shares.iter_mut().find(has_room);
        share.expect("more members have a small share than one partition has").insert(partition);
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{PartitionIndex, Uuid};

    fn topic(id: u64, partitions: usize) -> Vec<TopicPartition> {
        let topic = Uuid::from_halves(0, id);
        let indexes = (0..).map(PartitionIndex::new).take(partitions);
        indexes.map(|partition| TopicPartition { topic, partition }).collect()
    }

    /// Assigns one topic, and checks the balance.
    fn balanced(partitions: usize, current: &[Partitions]) -> Vec<Partitions> {
        let all = topic(1, partitions);
        let pools = Pools::from([((0..current.len()).collect(), all.clone())]);
        let targets = assign(&pools, &current.iter().collect::<Vec<_>>());
        for partition in &all {
            let holders = targets.iter().filter(|it| it.contains(partition)).count();
            assert_eq!(holders, current.len().div_ceil(partitions));
        }
        let sizes = || targets.iter().map(Partitions::len);
        let (least, most) = (sizes().min().unwrap(), sizes().max().unwrap());
        assert!(least >= 1 && most <= least + 1, "{targets:?}");
        targets
    }

    #[test]
    fn assignments_stay_balanced_and_sticky_while_members_come_and_go() {
        for partitions in 1..=12 {
            let mut current: Vec<Partitions> = Vec::new();
            for members in 1..=30 {
                current.push(Partitions::new());
                let next = balanced(partitions, &current);
                assert_eq!(balanced(partitions, &next), next);
                if members <= partitions {
                    let mut stayed = next.iter().zip(&current).take(members - 1);
                    assert!(stayed.all(|(now, before)| now.is_subset(before)));
                }
                current = next;
            }
            while current.len() > 1 {
                current.remove(partitions % current.len());
                let next = balanced(partitions, &current);
                if current.len() < partitions {
                    assert!(next.iter().zip(&current).all(|(now, before)| now.is_superset(before)));
                }
                current = next;
            }
        }
    }

    #[test]
    fn members_get_only_their_topics_and_the_least_loaded_gets_the_remainder() {
        let pools = Pools::from([(vec![0], topic(1, 2)), (vec![0, 1], topic(2, 3))]);
        let targets = assign(&pools, &[&Partitions::new(), &topic(1, 2).into_iter().collect()]);
        assert_eq!((targets[0].len(), targets[1].len()), (3, 2));
        assert!(targets[1].iter().all(|it| topic(2, 3).contains(it)));
    }
}
