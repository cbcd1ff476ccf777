//! Kafka's `range` and `roundrobin` assignors, used when this member is the group leader.

use std::collections::BTreeMap;

use crate::client::groups::NamedPartition;
use crate::types::CollectTree as _;

/// The supported assignors in order of preference. Nearly every client supports at least one of
/// them.
pub(super) const ASSIGNORS: [&str; 2] = ["range", "roundrobin"];

/// Assigns partitions to members. `wanted` maps member ids to subscribed topics, and `partitions`
/// maps topics to partition counts.
pub(super) fn assign(
    assignor: &str,
    wanted: &BTreeMap<String, Vec<String>>,
    partitions: &BTreeMap<String, i32>,
) -> BTreeMap<String, Vec<NamedPartition>> {
    let mut shares: BTreeMap<String, Vec<NamedPartition>> =
        wanted.keys().map(|member| (member.clone(), Vec::new())).collect_tree();
    let wants = |member: &str, topic: &String| wanted[member].contains(topic);
    let mut give = |member: &str, topic: &str, index| {
        let share = shares.get_mut(member).expect("every member has one");
        share.push((topic.to_owned(), index));
    };
    let members: Vec<&str> = wanted.keys().map(String::as_str).collect();
    let mut next = 0;
    for (topic, count) in partitions {
        let of_topic: Vec<&str> =
            members.iter().copied().filter(|member| wants(member, topic)).collect();
        if of_topic.is_empty() {
            continue;
        }
        if assignor == "range" {
            let (each, more) = (*count as usize / of_topic.len(), *count as usize % of_topic.len());
            let mut indexes = 0..*count;
            for (place, member) in of_topic.iter().enumerate() {
                let share = each + usize::from(place < more);
                indexes.by_ref().take(share).for_each(|index| give(member, topic, index));
            }
            continue;
        }
        for index in 0..*count {
            while !wants(members[next % members.len()], topic) {
                next += 1;
            }
            give(members[next % members.len()], topic, index);
            next += 1;
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(assignor: &str) -> Vec<String> {
        let wanted = [("a", &["x", "y"][..]), ("b", &["x", "y"]), ("c", &["y"])];
        let owned = |topics: &[&str]| topics.iter().map(|topic| (*topic).to_owned()).collect();
        let wanted =
            wanted.map(|(member, topics)| (member.to_owned(), owned(topics))).into_iter().collect();
        let partitions = [("x".to_owned(), 3), ("y".to_owned(), 4)].into_iter().collect();
        let shares = assign(assignor, &wanted, &partitions);
        let text = |share: &Vec<NamedPartition>| {
            share
                .iter()
                .map(|(topic, index)| format!("{topic}{index}"))
                .collect::<Vec<_>>()
                .join(" ")
        };
        shares.values().map(text).collect()
    }

    /// The expected assignments match those of Kafka's own assignors.
    #[test]
    fn every_partition_has_one_member_that_wants_it() {
        assert_eq!(shares("range"), ["x0 x1 y0 y1", "x2 y2", "y3"]);
        assert_eq!(shares("roundrobin"), ["x0 x2 y2", "x1 y0 y3", "y1"]);
    }
}
