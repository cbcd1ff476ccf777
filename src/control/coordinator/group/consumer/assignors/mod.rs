//! The ways in which the broker assigns partitions to members. They are functions: who wants which
//! topics, and who has what, give who is to have what.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Partitions;
use crate::config::Assignor;
use crate::types::{PartitionIndex, TopicPartition, Uuid};

/// A member to assign to.
#[derive(Clone, Debug)]
pub(super) struct Assignee {
    /// Its id; members come by id.
    pub(super) id: Arc<str>,
    pub(super) instance_id: Option<String>,
    /// The group of members with the same interests that it belongs to.
    pub(super) interest: usize,
    /// What it is to have at present.
    pub(super) has: Arc<Partitions>,
}

/// A topic that somebody wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct WantedTopic {
    pub(super) partitions: i32,
    /// The interests that include it, ascending.
    pub(super) interests: Vec<usize>,
}

impl WantedTopic {
    fn is_wanted_by(&self, member: &Assignee) -> bool {
        self.interests.binary_search(&member.interest).is_ok()
    }
}

/// What is assigned to whom.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignment {
    pub(super) members: Vec<Assignee>,
    pub(super) topics: BTreeMap<Uuid, WantedTopic>,
}

impl Assignment {
    /// What each member is to have, in the order of the members.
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
