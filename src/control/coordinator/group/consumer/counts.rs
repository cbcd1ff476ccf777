//! Indexes and counts over a group's members, so that a heartbeat need not scan all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Ownership, Resolved, Subscription};
use crate::metadata::tally::{add, take};
use crate::types::TopicPartition;

#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    /// Member id by instance id.
    pub(super) instances: BTreeMap<String, Arc<str>>,
    /// The owner of each partition, including partitions that are still being revoked.
    pub(super) owners: BTreeMap<TopicPartition, Arc<str>>,
    /// For each topic, the number of members that subscribe to it by name plus the number of
    /// regular expressions that match it.
    pub(super) topics: BTreeMap<String, usize>,
    /// For each regular expression, the number of members that subscribe with it.
    pub(super) expressions: BTreeMap<Arc<str>, usize>,
}

impl Counts {
    pub(super) fn subscribed(
        &mut self,
        id: &Arc<str>,
        before: Option<&Subscription>,
        after: Option<&Subscription>,
    ) {
        if let Some(after) = after {
            after.topics.iter().for_each(|topic| add(&mut self.topics, topic));
            after.expression.iter().for_each(|expression| add(&mut self.expressions, expression));
        }
        if let Some(before) = before {
            before.topics.iter().for_each(|topic| take(&mut self.topics, topic));
            before.expression.iter().for_each(|expression| take(&mut self.expressions, expression));
            if let Some(name) = &before.instance_id
                && self.instances.get(name) == Some(id)
            {
                self.instances.remove(name);
            }
        }
        if let Some(name) = after.and_then(|after| after.instance_id.clone()) {
            self.instances.insert(name, Arc::clone(id));
        }
    }

    pub(super) fn owned(
        &mut self,
        id: &Arc<str>,
        before: Option<&Ownership>,
        after: Option<&Ownership>,
    ) {
        for partition in before.into_iter().flat_map(Ownership::all) {
            if self.owners.get(partition) == Some(id) {
                self.owners.remove(partition);
            }
        }
        for partition in after.into_iter().flat_map(Ownership::all) {
            self.owners.insert(*partition, Arc::clone(id));
        }
    }

    pub(super) fn resolved(&mut self, before: Option<&Resolved>, after: Option<&Resolved>) {
        after.iter().flat_map(|it| &it.topics).for_each(|topic| add(&mut self.topics, topic));
        before.iter().flat_map(|it| &it.topics).for_each(|topic| take(&mut self.topics, topic));
    }
}
