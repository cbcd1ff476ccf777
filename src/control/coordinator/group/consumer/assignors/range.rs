//! Each topic's partitions in order, a range for each member that wants it. Members with the same
//! interests get the same numbers of all topics that have as many partitions, which joins of streams
//! need.

use super::{Assignment, Partitions, partitions_of};

pub(super) fn assign(assignment: &Assignment) -> Vec<Partitions> {
    let members = &assignment.members;
    let mut assigned = vec![Partitions::new(); members.len()];
    // Static members first: they keep their place when they come back under another id.
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|index| {
        let member = &members[*index];
        (member.instance_id.is_none(), &member.instance_id, &member.id)
    });
    for (id, topic) in &assignment.topics {
        let wants = |index: &usize| topic.is_wanted_by(&members[*index]);
        let subscribers: Vec<usize> = order.iter().copied().filter(wants).collect();
        let count = subscribers.len() as i32;
        let mut partitions = partitions_of(*id, topic.partitions);
        for (subscriber, place) in subscribers.into_iter().zip(0..) {
            let share = topic.partitions / count + i32::from(place < topic.partitions % count);
            assigned[subscriber].extend(partitions.by_ref().take(share as usize));
        }
    }
    assigned
}
