//! Changes to a consumer group. Each change corresponds to one record and can be undone.

use core::mem::swap;
use std::sync::Arc;

use super::{ConsumerGroup, GroupEpoch, Ownership, Partitions, Resolved, Subscription, records};
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::conversion::Converted;
use crate::coordinator::group::draft::{Draft, KindChange};
use crate::coordinator::group::roster::{FIRST_EPOCH, TargetEpoch, roster_changes};
use crate::metadata::put;
use crate::types::CollectTree as _;
use crate::types::Timestamp;

/// A new value for one part of the group's state; `None` deletes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    Epoch(Option<GroupEpoch>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Arc<str>, Option<Arc<Subscription>>),
    Target(Arc<str>, Option<Arc<Partitions>>),
    Ownership(Arc<str>, Option<Arc<Ownership>>),
    Expression(Arc<str>, Option<Arc<Resolved>>),
}

roster_changes!(ConsumerGroup, KindChange::Consumer, Partitions);

impl ConsumerGroup {
    /// Applies a change and returns its inverse.
    pub(crate) fn apply(&mut self, mut change: Change) -> Change {
        match &mut change {
            Change::Epoch(value) => {
                // Compare with the metadata again: this may be undoing the epoch bump for a
                // metadata change.
                self.compared_with = None;
                swap(&mut self.epoch, value);
            }
            Change::TargetEpoch(value) => swap(&mut self.roster.targeted, value),
            Change::Member(id, value) => {
                let before = put(&mut self.roster.members, id, value.clone());
                self.counts.subscribed(id, before.as_deref(), value.as_deref());
                *value = before;
            }
            Change::Target(id, value) => *value = put(&mut self.roster.targets, id, value.take()),
            Change::Ownership(id, value) => {
                let before = put(&mut self.roster.ownerships, id, value.clone());
                self.counts.owned(id, before.as_deref(), value.as_deref());
                *value = before;
            }
            Change::Expression(expression, value) => {
                let before = put(&mut self.expressions, expression, value.clone());
                self.counts.resolved(before.as_deref(), value.as_deref());
                *value = before;
            }
        }
        change
    }

    /// The tombstones that delete the group and its members, in the order that Kafka's coordinator
    /// expects.
    pub(crate) fn tombstones(&self) -> Vec<CoordinatorRecord> {
        let members = || self.roster.members.keys().cloned();
        let expressions = self.expressions.keys().cloned();
        let changes = members()
            .map(|id| Change::Ownership(id, None))
            .chain(members().map(|id| Change::Target(id, None)))
            .chain([Change::TargetEpoch(None)])
            .chain(members().map(|id| Change::Member(id, None)))
            .chain(expressions.map(|expression| Change::Expression(expression, None)))
            .chain([Change::Epoch(None)]);
        changes.map(|change| records::record(&self.id, &change)).collect()
    }

    /// Takes over the members of a classic group, using its generation as the epoch. Their
    /// assignment may be outdated, so the metadata hash is set to 0 (no topics), which makes the
    /// next heartbeat bump the epoch.
    pub(crate) fn adopt(&mut self, draft: &mut Draft, generation: i32, members: Vec<Converted>) {
        // Epoch 0 is reserved for joining members.
        let generation = generation.max(1);
        let (mut targets, mut ownerships) = (Vec::new(), Vec::new());
        for (id, subscription, has) in members {
            let assigned = has.iter().map(|partition| (*partition, generation)).collect_tree();
            let ownership = Ownership {
                epoch: generation,
                previous_epoch: generation,
                assigned,
                ..Ownership::default()
            };
            self.change(draft, Change::Member(Arc::clone(&id), Some(Arc::new(subscription))));
            targets.push(Change::Target(Arc::clone(&id), Some(Arc::new(has))));
            ownerships.push(Change::Ownership(id, Some(Arc::new(ownership))));
        }
        let epoch = GroupEpoch { epoch: generation, metadata_hash: 0 };
        self.change(draft, Change::Epoch(Some(epoch)));
        targets.into_iter().for_each(|change| self.change(draft, change));
        let target_epoch = TargetEpoch { epoch: generation, timestamp: None };
        self.change(draft, Change::TargetEpoch(Some(target_epoch)));
        ownerships.into_iter().for_each(|change| self.change(draft, change));
    }
}
