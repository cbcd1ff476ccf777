//! Server-side partition assignors. Each is a pure function from the subscriptions and the current
//! assignment to the target assignment.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Partitions;
use crate::config::Assignor;
use crate::types::{PartitionIndex, TopicPartition, Uuid};

/// A member as an assignor sees it.
#[derive(Clone, Debug)]
pub(super) struct Assignee {
    /// The member id. Members are sorted by it.
    pub(super) id: Arc<str>,
    pub(super) instance_id: Option<String>,
    /// Index of the member's subscription. Members with identical subscriptions share an index.
    pub(super) interest: usize,
    /// The member's current target assignment.
    pub(super) has: Arc<Partitions>,
}

/// A topic with at least one subscriber.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct WantedTopic {
    pub(super) partitions: i32,
    /// The `interest` indexes of the subscriptions that include the topic, in ascending order.
    pub(super) interests: Vec<usize>,
}

impl WantedTopic {
    fn is_wanted_by(&self, member: &Assignee) -> bool {
        self.interests.binary_search(&member.interest).is_ok()
    }
}

/// The input of an assignor.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignment {
    pub(super) members: Vec<Assignee>,
    pub(super) topics: BTreeMap<Uuid, WantedTopic>,
}

impl Assignment {
    /// Runs the assignor. Returns each member's target partitions, in the order of `members`.
    pub(super) fn by(&self, assignor: Assignor) -> Vec<Partitions> {
        match assignor {
            Assignor::Uniform => uniform::assign(self),
            Assignor::Range => range::assign(self),
        }
    }
}

fn partitions_of(topic: Uuid, count: i32) -> impl Iterator<Item = TopicPartition> {
    (0..count).map(move |index| TopicPartition { topic, partition: PartitionIndex::new(index) })
}
