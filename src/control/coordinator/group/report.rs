//! What those learn who watch the groups.

use std::sync::Arc;

use super::{GroupState, Groups};
use crate::types::{Offset, PartitionIndex};

/// A group.
#[derive(Clone, Debug)]
pub struct GroupReport {
    pub id: Arc<str>,
    pub state: GroupState,
    pub members: usize,
    /// What it has committed, by topic.
    pub committed: Vec<(String, Vec<(PartitionIndex, Offset)>)>,
}

impl Groups {
    /// All groups by their ids; with the offsets of the first, as long as these are not more than
    /// `offsets_max` together.
    pub fn report(&self, offsets_max: usize) -> Vec<GroupReport> {
        let mut left = offsets_max;
        let visible = self.groups.values().filter(|group| group.is_visible());
        let report = visible.map(|group| {
            let mut committed: Vec<(String, Vec<(PartitionIndex, Offset)>)> = Vec::new();
            for (topic, partition, offset) in group.offsets.durable().take(left) {
                if committed.last().is_none_or(|(last, _)| last != topic) {
                    committed.push((topic.to_owned(), Vec::new()));
                }
                let (_, partitions) = committed.last_mut().expect("pushed above");
                partitions.push((partition, offset.offset));
                left -= 1;
            }
            let (state, members) = (group.kind.state(), group.kind.members_count());
            GroupReport { id: Arc::clone(&group.id), state, members, committed }
        });
        report.collect()
    }
}
