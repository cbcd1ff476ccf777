//! As many partitions for each member as for the others, and as few moves as that needs.
//!
//! Topics that the same members want are one class: within a class any of its members may have any
//! partition, so a class is balanced by moves from who has most to who has least. With a single
//! class, where all members want the same, that is exact. Where classes overlap, one may unbalance
//! another, so they are looked at in turn until none changes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Assignment, Partitions, partitions_of};
use crate::types::{CollectTree as _, TopicPartition, Uuid};

/// Overlapping classes are looked at so many times: each time about halves what is left.
const ROUNDS_MAX: usize = 16;

/// Topics that the same members want.
#[derive(Debug, Default)]
struct Class {
    members: Vec<usize>,
    partitions: usize,
    /// What nobody has.
    free: Vec<TopicPartition>,
    /// What each member has of it.
    taken: BTreeMap<usize, Vec<TopicPartition>>,
}

pub(super) fn assign(assignment: &Assignment) -> Vec<Partitions> {
    let mut classes = classes(assignment);
    let mut loads = vec![0; assignment.members.len()];
    for class in &classes {
        class.taken.iter().for_each(|(member, taken)| loads[*member] += taken.len());
    }
    // Those who have little choice are served first.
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

/// The classes with what each member keeps of them.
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
    /// Gives what nobody has to whoever has least.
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

    /// Moves partitions from who has most to who has least, until that changes nothing; answers how
    /// many.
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
            let gave_before = self.taken.contains_key(&to);
            self.taken.entry(to).or_default().push(partition);
            all.remove(&most);
            givers.remove(&most);
            all.remove(&least);
            if gave_before {
                givers.remove(&least);
            }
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
