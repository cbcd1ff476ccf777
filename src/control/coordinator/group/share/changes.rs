//! Changes to a share group. Each change corresponds to one record and can be undone.

use core::mem::swap;
use std::sync::Arc;

use super::{ShareGroup, ShareMember, StateCatalog, records};
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::consumer::{GroupEpoch, Partitions};
use crate::coordinator::group::draft::{Draft, KindChange};
use crate::coordinator::group::ownership::Ownership;
use crate::coordinator::group::roster::{FIRST_EPOCH, TargetEpoch, roster_changes};
use crate::metadata::put;
use crate::types::{Timestamp, TopicPartition};

/// A new value for one part of the group's state; `None` deletes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    Epoch(Option<GroupEpoch>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Arc<str>, Option<Arc<ShareMember>>),
    Target(Arc<str>, Option<Arc<Partitions>>),
    /// Share groups do not track since when a member has a partition: all those epochs are 0.
    Ownership(Arc<str>, Option<Arc<Ownership<TopicPartition>>>),
    Catalog(Option<Arc<StateCatalog>>),
}

roster_changes!(ShareGroup, KindChange::Share, Partitions);

impl ShareGroup {
    /// Applies a change and returns its inverse.
    pub(crate) fn apply(&mut self, mut change: Change) -> Change {
        if !matches!(change, Change::Ownership(..)) {
            self.settled_at = None;
        }
        let roster = &mut self.roster;
        match &mut change {
            Change::Epoch(value) => swap(&mut self.epoch, value),
            Change::TargetEpoch(value) => swap(&mut roster.targeted, value),
            Change::Member(id, value) => *value = put(&mut roster.members, id, value.take()),
            Change::Target(id, value) => *value = put(&mut roster.targets, id, value.take()),
            Change::Ownership(id, value) => *value = put(&mut roster.ownerships, id, value.take()),
            Change::Catalog(value) => swap(&mut self.catalog, value),
        }
        change
    }

    /// The tombstones that delete the group, in the order that Kafka's coordinator expects.
    pub(crate) fn tombstones(&self) -> Vec<CoordinatorRecord> {
        assert!(self.roster.is_empty(), "only empty share groups are deleted");
        let changes = [Change::TargetEpoch(None), Change::Catalog(None), Change::Epoch(None)];
        changes.iter().map(|change| records::record(&self.id, change)).collect()
    }
}
