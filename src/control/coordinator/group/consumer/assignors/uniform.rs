//! The uniform assignor: gives all members equally many partitions, with as few moves as possible.
//!
//! Topics with the same set of subscribers form a class. Any member of a class may own any of its
//! partitions, so a class is balanced by moving partitions from the most loaded to the least loaded
//! member. With a single class the result is exact. Overlapping classes can unbalance each other,
//! so they are balanced in rounds until nothing moves.

use std::collections::{BTreeMap, BTreeSet};

use super::{Assignment, Partitions, partitions_of};
use crate::types::{CollectTree as _, TopicPartition, Uuid};

/// Maximum balancing rounds for overlapping classes. Each round roughly halves the imbalance.
const ROUNDS_MAX: usize = 16;

/// Topics that have the same set of subscribers.
#[derive(Debug, Default)]
struct Class {
    members: Vec<usize>,
    partitions: usize,
    /// Unassigned partitions.
    free: Vec<TopicPartition>,
    /// Assigned partitions, by member index.
    taken: BTreeMap<usize, Vec<TopicPartition>>,
}

pub(super) fn assign(assignment: &Assignment) -> Vec<Partitions> {
    let mut classes = classes(assignment);
    let mut loads = vec![0; assignment.members.len()];
    for class in &classes {
        class.taken.iter().for_each(|(member, taken)| loads[*member] += taken.len());
    }
    // Fill the most constrained classes first: those with the most partitions per member.
    classes.sort_by(|one, other| {
        let (one_share, other_share) =
            (one.partitions * other.members.len(), other.partitions * one.members.len());
        other_share.cmp(&one_share).then(one.members.len().cmp(&other.members.len()))
    });
    classes.iter_mut().for_each(|class| class.fill(&mut loads));
    for _ in 0..ROUNDS_MAX {
        let moves: usize = classes.iter_mut().map(|class| class.balance(&mut loads)).sum();
        if moves == 0 || classes.len() == 1 {
            break;
        }
    }
    let mut assigned = vec![Partitions::new(); assignment.members.len()];
    for (member, taken) in classes.into_iter().flat_map(|class| class.taken) {
        assigned[member].extend(taken);
    }
    assigned
}

/// Groups the topics into classes. Members keep the current partitions that they still subscribe
/// to.
fn classes(assignment: &Assignment) -> Vec<Class> {
    let mut places = BTreeMap::<&[usize], usize>::new();
    let mut classes: Vec<Class> = Vec::new();
    let mut class_of = BTreeMap::<Uuid, usize>::new();
    for (id, topic) in &assignment.topics {
        let place = *places.entry(&topic.interests).or_insert_with(|| {
            let members = assignment.members.iter().enumerate();
            let wanting = members.filter(|(_, member)| topic.is_wanted_by(member));
            let members = wanting.map(|(index, _)| index).collect();
            classes.push(Class { members, ..Class::default() });
            classes.len() - 1
        });
        class_of.insert(*id, place);
        classes[place].partitions += topic.partitions as usize;
    }
    let mut kept = BTreeSet::new();
    for (index, member) in assignment.members.iter().enumerate() {
        for partition in &*member.has {
            let Some(topic) = assignment.topics.get(&partition.topic) else { continue };
            let is_wanted =
                topic.is_wanted_by(member) && partition.partition.get() < topic.partitions;
            if is_wanted && kept.insert(*partition) {
                let class = &mut classes[class_of[&partition.topic]];
                class.taken.entry(index).or_default().push(*partition);
            }
        }
    }
    for (id, topic) in &assignment.topics {
        let free = partitions_of(*id, topic.partitions).filter(|it| !kept.contains(it));
        classes[class_of[id]].free.extend(free);
    }
    classes
}

impl Class {
    /// Gives each unassigned partition to the least loaded member.
    fn fill(&mut self, loads: &mut [usize]) {
        let mut members: BTreeSet<(usize, usize)> =
            self.members.iter().map(|member| (loads[*member], *member)).collect_tree();
        for partition in self.free.drain(..) {
            let (load, member) = members.pop_first().expect("somebody wants each topic");
            self.taken.entry(member).or_default().push(partition);
            loads[member] += 1;
            members.insert((load + 1, member));
        }
    }

    /// Moves partitions from the most loaded to the least loaded member until their loads differ by
    /// at most one. Returns the number of moves.
    fn balance(&mut self, loads: &mut [usize]) -> usize {
        let load = |member: usize, loads: &[usize]| (loads[member], member);
        let mut all: BTreeSet<_> = self.members.iter().map(|it| load(*it, loads)).collect_tree();
        let mut givers: BTreeSet<_> = self.taken.keys().map(|it| load(*it, loads)).collect_tree();
        let mut moves = 0;
        while let (Some(&most), Some(&least)) = (givers.last(), all.first())
            && most.0 > least.0 + 1
        {
            let (from, to) = (most.1, least.1);
            let taken = self.taken.get_mut(&from).expect("givers have something");
            let partition = taken.pop().expect("givers have something");
            let is_left = !taken.is_empty();
            if !is_left {
                self.taken.remove(&from);
            }
            self.taken.entry(to).or_default().push(partition);
            all.remove(&most);
            givers.remove(&most);
            all.remove(&least);
            givers.remove(&least);
            loads[from] -= 1;
            loads[to] += 1;
            all.extend([load(from, loads), load(to, loads)]);
            givers.insert(load(to, loads));
            if is_left {
                givers.insert(load(from, loads));
            }
            moves += 1;
        }
        moves
    }
}
