use super::*;
use crate::prng::Prng;

/// Generates a group with random subscriptions and a random previous assignment.
fn random(prng: &mut Prng, interests: usize) -> Assignment {
    let mut topics = BTreeMap::new();
    for id in 0..1 + prng.below(4) {
        let wanted: Vec<usize> =
            (0..interests).filter(|_| interests == 1 || prng.percent(60)).collect();
        if !wanted.is_empty() {
            let partitions = prng.below(20) as i32;
            topics.insert(Uuid::from_halves(0, id), WantedTopic { partitions, interests: wanted });
        }
    }
    let all = topics.iter().flat_map(|(id, topic)| partitions_of(*id, topic.partitions + 2));
    let mut before = vec![Partitions::new(); 1 + prng.below(6) as usize];
    for partition in all {
        // An out-of-range owner models a new partition or a member that has left.
        let owner = prng.below(before.len() as u64 + 2) as usize;
        before.get_mut(owner).map(|has| has.insert(partition));
    }
    let members = before.into_iter().zip(0u32..).map(|(has, index)| Assignee {
        id: format!("m{index}").into(),
        instance_id: (prng.percent(30)).then(|| format!("i{}", 100 - index)),
        interest: prng.below(interests as u64) as usize,
        has: Arc::new(has),
    });
    let members: Vec<Assignee> = members.collect();
    // Drop the subscriptions that no member has.
    for topic in topics.values_mut() {
        topic.interests.retain(|interest| members.iter().any(|it| it.interest == *interest));
    }
    topics.retain(|_, topic| !topic.interests.is_empty());
    Assignment { members, topics }
}

fn wants(assignment: &Assignment, member: usize, partition: &TopicPartition) -> bool {
    let topic = assignment.topics.get(&partition.topic);
    topic.is_some_and(|topic| {
        topic.interests.contains(&assignment.members[member].interest)
            && partition.partition.get() < topic.partitions
    })
}

/// Asserts that every subscribed partition is assigned to exactly one of its subscribers.
fn check_complete(assignment: &Assignment, assigned: &[Partitions]) {
    let mut owners = BTreeMap::new();
    for (member, has) in assigned.iter().enumerate() {
        for partition in has {
            assert!(wants(assignment, member, partition), "{member} has {partition:?}");
            assert_eq!(owners.insert(*partition, member), None, "{partition:?} has two");
        }
    }
    for (id, topic) in &assignment.topics {
        for partition in partitions_of(*id, topic.partitions) {
            let mut members = 0..assignment.members.len();
            let is_wanted = members.any(|member| wants(assignment, member, &partition));
            assert_eq!(owners.contains_key(&partition), is_wanted, "{partition:?}");
        }
    }
}

#[test]
fn uniform_assignments_are_even_and_move_no_more_than_that_needs() {
    let mut prng = Prng::new(1);
    for _ in 0..3000 {
        let mut assignment = random(&mut prng, 1);
        let assigned = assignment.by(Assignor::Uniform);
        check_complete(&assignment, &assigned);
        let sizes: Vec<usize> = assigned.iter().map(Partitions::len).collect();
        let (least, most) = (sizes.iter().min().unwrap(), sizes.iter().max().unwrap());
        assert!(most - least <= 1, "{sizes:?}");
        // A member loses subscribed partitions only if it had more than its share.
        for (index, member) in assignment.members.iter().enumerate() {
            let valid = member.has.iter().filter(|it| wants(&assignment, index, it));
            let (valid, kept) = (valid.count(), member.has.intersection(&assigned[index]).count());
            assert!(kept == valid || kept >= *least && assigned[index].len() == kept, "{sizes:?}");
        }
        for (member, has) in assignment.members.iter_mut().zip(&assigned) {
            member.has = Arc::new(has.clone());
        }
        assert_eq!(assignment.by(Assignor::Uniform), assigned, "nothing has changed since");
    }
}

#[test]
fn uniform_assignments_of_unequal_interests_cannot_be_made_better_by_a_move() {
    let mut prng = Prng::new(2);
    for _ in 0..3000 {
        let assignment = random(&mut prng, 3);
        let assigned = assignment.by(Assignor::Uniform);
        check_complete(&assignment, &assigned);
        for (from, has) in assigned.iter().enumerate() {
            for (to, other) in assigned.iter().enumerate() {
                let can = has.iter().any(|partition| wants(&assignment, to, partition));
                assert!(!can || has.len() <= other.len() + 1, "{from} to {to}: {assigned:?}");
            }
        }
    }
}

#[test]
fn ranges_are_the_same_of_each_topic_of_a_size() {
    let mut prng = Prng::new(3);
    for _ in 0..1000 {
        let assignment = random(&mut prng, 2);
        let assigned = assignment.by(Assignor::Range);
        check_complete(&assignment, &assigned);
        for has in &assigned {
            for (id, topic) in &assignment.topics {
                let indexes = |id: &Uuid| -> Vec<i32> {
                    let of = has.iter().filter(|partition| partition.topic == *id);
                    of.map(|partition| partition.partition.get()).collect()
                };
                let range = indexes(id);
                assert!(range.is_sorted_by(|one, next| next - one == 1), "{range:?}");
                let same = assignment.topics.iter().filter(|(_, other)| *other == topic);
                same.for_each(|(other, _)| assert_eq!(indexes(other), range));
            }
        }
    }
}
