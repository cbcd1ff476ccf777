//! The range assignor: gives each subscriber a contiguous range of each topic's partitions. Members
//! with identical subscriptions get the same partition numbers in all topics of equal size, which
//! stream joins require.

use super::{Assignment, Partitions, partitions_of};

pub(super) fn assign(assignment: &Assignment) -> Vec<Partitions> {
    let members = &assignment.members;
    let mut assigned = vec![Partitions::new(); members.len()];
    // Sort static members by instance id, so they keep their range when their member id changes.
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
