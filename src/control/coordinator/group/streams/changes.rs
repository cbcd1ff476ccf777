//! Changes to a streams group. Each change corresponds to one record and can be undone.

use core::mem::swap;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::{GroupEpoch, Ownership, Profile, StreamsGroup, Task, Topology, records};
use crate::coordinator::group::CoordinatorRecord;
use crate::coordinator::group::draft::{Draft, KindChange};
use crate::coordinator::group::roster::{FIRST_EPOCH, TargetEpoch, roster_changes};
use crate::metadata::put;
use crate::types::CollectTree as _;
use crate::types::Timestamp;

/// A new value for one part of the group's state; `None` deletes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    Epoch(Option<GroupEpoch>),
    Topology(Option<Arc<Topology>>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Arc<str>, Option<Arc<Profile>>),
    Target(Arc<str>, Option<Arc<BTreeSet<Task>>>),
    Ownership(Arc<str>, Option<Arc<Ownership>>),
}

roster_changes!(StreamsGroup, KindChange::Streams, BTreeSet<Task>);

impl StreamsGroup {
    /// Applies a change and returns its inverse.
    pub(crate) fn apply(&mut self, mut change: Change) -> Change {
        match &mut change {
            Change::Epoch(value) => swap(&mut self.epoch, value),
            Change::Topology(value) => {
                self.configured = None;
                self.readers = Arc::new(value.iter().flat_map(|it| it.readers()).collect_tree());
                swap(&mut self.topology, value);
            }
            Change::TargetEpoch(value) => swap(&mut self.roster.targeted, value),
            Change::Member(id, value) => {
                *value = put(&mut self.roster.members, id, value.take());
                if self.roster.is_empty() {
                    self.shutdown_by = None;
                }
            }
            Change::Target(id, value) => *value = put(&mut self.roster.targets, id, value.take()),
            Change::Ownership(id, value) => {
                let before = put(&mut self.roster.ownerships, id, value.clone());
                self.holders.owned(id, before.as_deref(), value.as_deref());
                *value = before;
            }
        }
        change
    }

    /// The tombstones that delete the group and its members, in the order that Kafka's coordinator
    /// expects.
    pub(crate) fn tombstones(&self) -> Vec<CoordinatorRecord> {
        let members = || self.roster.members.keys().cloned();
        let changes = members()
            .map(|id| Change::Ownership(id, None))
            .chain(members().map(|id| Change::Target(id, None)))
            .chain([Change::TargetEpoch(None)])
            .chain(members().map(|id| Change::Member(id, None)))
            .chain([Change::Epoch(None), Change::Topology(None)]);
        changes.map(|change| records::record(&self.id, &change)).collect()
    }
}
