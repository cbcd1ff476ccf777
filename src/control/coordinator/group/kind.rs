//! A group: its committed offsets, and its members in one of four protocols.

use std::borrow::Cow;
use std::sync::Arc;

use super::classic::{self, CONSUMER, ClassicGroup};
use super::consumer::ConsumerGroup;
use super::draft::{Changing, KindChange};
use super::offsets::Offsets;
use super::share::{SHARE, ShareGroup, StateJob};
use super::streams::{STREAMS, StreamsGroup};
use super::turn::Turn;
use super::{CoordinatorRecord, GroupState, ListedGroup};
use crate::types::Timestamp;

/// A group's protocol and membership state. An empty group keeps the protocol of its last members.
/// A group that only has offsets is classic.
#[derive(Clone, Debug)]
pub(super) enum Kind {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Streams(StreamsGroup),
    Share(ShareGroup),
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: Arc<str>,
    pub(super) offsets: Offsets,
    pub(super) kind: Kind,
    /// The membership changes whose append is in flight. A classic group's own appends are not
    /// included.
    pub(super) changing: Option<Box<Changing>>,
    /// A share group's calls to the share coordinators.
    pub(super) state_job: Option<Box<StateJob>>,
    /// The group's tombstones are being appended.
    pub(super) deleting: bool,
    /// Set once an offset has been committed. As in Kafka, the group then stays visible even if all
    /// its offsets are deleted, until it is deleted itself or the expiration scan removes it.
    pub(super) committed: bool,
    /// The time of the last membership record. In an empty group, the last member left then.
    pub(super) members_changed: Timestamp,
}

impl Group {
    pub(super) fn new(id: Arc<str>) -> Self {
        Self {
            kind: Kind::Classic(ClassicGroup::new(Arc::clone(&id))),
            id,
            offsets: Offsets::default(),
            changing: None,
            state_job: None,
            deleting: false,
            committed: false,
            members_changed: Timestamp::new(0),
        }
    }

    /// Updates `committed` after the group's membership records are deleted, so that the group
    /// stays visible only if it still has offsets.
    pub(super) fn forgotten(&mut self) {
        self.committed = self.offsets.any_durable();
    }

    /// The membership state, if this is a classic group.
    pub(super) fn classic(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.kind {
            Kind::Classic(group) => Some(group),
            Kind::Consumer(_) | Kind::Streams(_) | Kind::Share(_) => None,
        }
    }

    /// Whether clients can see the group. A group that only has changes in flight is hidden.
    pub(super) fn is_visible(&self) -> bool {
        self.committed || self.shown_kind().exists()
    }

    /// Whether the group can be dropped from memory: it has no state and nothing in flight.
    pub(super) fn is_vacant(&self) -> bool {
        !matches!(&self.kind, Kind::Classic(group) if group.replacing.is_some())
            && !self.deleting
            && self.changing.is_none()
            && self.state_job.is_none()
            && !self.committed
            && self.offsets.is_empty()
            && !self.kind.exists()
    }

    /// The membership state without the changes that are still being appended.
    pub(super) fn shown_kind(&self) -> Cow<'_, Kind> {
        let Some(changing) = &self.changing else { return Cow::Borrowed(&self.kind) };
        let mut kind = self.kind.clone();
        changing.undo.iter().rev().cloned().for_each(|undo| kind.apply(undo));
        Cow::Owned(kind)
    }

    pub(super) fn listed(&self) -> ListedGroup {
        let kind = self.shown_kind();
        let (name, protocol_type) = match &*kind {
            Kind::Classic(group) => ("classic", group.protocol_type.clone().unwrap_or_default()),
            Kind::Consumer(_) => ("consumer", CONSUMER.to_owned()),
            Kind::Streams(_) => (STREAMS, STREAMS.to_owned()),
            Kind::Share(_) => (SHARE, SHARE.to_owned()),
        };
        let group = self.id.as_ref().to_owned();
        ListedGroup { group, protocol_type, state: kind.state(), kind: name }
    }
}

/// Calls a method that all four kinds of groups have.
macro_rules! by_kind {
    ($kind:expr, $group:ident => $call:expr) => {
        match $kind {
            Kind::Classic($group) => $call,
            Kind::Consumer($group) => $call,
            Kind::Streams($group) => $call,
            Kind::Share($group) => $call,
        }
    };
}

impl Kind {
    /// Whether the group has state of its own, as opposed to only committed offsets.
    pub(super) fn exists(&self) -> bool {
        by_kind!(self, group => group.exists())
    }

    /// Whether the group has neither members nor pending member ids.
    pub(super) fn is_unused(&self) -> bool {
        match self {
            Self::Classic(group) => group.state == GroupState::Empty && group.pending.is_empty(),
            _ => self.members_count() == 0,
        }
    }

    pub(super) fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => group.state,
            Self::Consumer(group) => group.state(),
            Self::Streams(group) => group.state(),
            Self::Share(group) => group.state(),
        }
    }

    pub(super) fn members_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members.len(),
            Self::Consumer(group) => group.roster.len(),
            Self::Streams(group) => group.roster.len(),
            Self::Share(group) => group.roster.len(),
        }
    }

    /// Whether any member subscribes to the topic. True if the members are consumers whose
    /// subscriptions are unknown.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        by_kind!(self, group => group.is_subscribed(topic))
    }

    /// The tombstones that delete the group.
    pub(super) fn tombstones(&self, id: &str) -> Vec<CoordinatorRecord> {
        match self {
            Self::Classic(_) => vec![classic::group_tombstone(id)],
            Self::Consumer(group) => group.tombstones(),
            Self::Streams(group) => group.tombstones(),
            Self::Share(group) => group.tombstones(),
        }
    }

    /// Restarts the session timers of all members.
    pub(super) fn start_timers(&self, turn: &mut Turn<'_>) {
        by_kind!(self, group => group.start_timers(turn))
    }

    pub(super) fn stop_timers(&mut self, turn: &mut Turn<'_>) {
        by_kind!(self, group => group.stop_timers(turn))
    }

    /// Replays a record. A record of another protocol converts the group, unless it is a tombstone.
    pub(super) fn replay(&mut self, id: &Arc<str>, change: KindChange) {
        use KindChange::{Consumer, Share, Streams};
        let id = Arc::clone(id);
        match (&change, &self) {
            (KindChange::Kind(_), Self::Classic(_))
            | (Consumer(_), Self::Consumer(_))
            | (Streams(_), Self::Streams(_))
            | (Share(_), Self::Share(_)) => {}
            (KindChange::Kind(classic), _) if classic.exists() => {}
            (Consumer(it), _) if !it.is_tombstone() => {
                *self = Self::Consumer(ConsumerGroup::new(id))
            }
            (Streams(it), _) if !it.is_tombstone() => *self = Self::Streams(StreamsGroup::new(id)),
            (Share(it), _) if !it.is_tombstone() => *self = Self::Share(ShareGroup::new(id)),
            _ => return,
        }
        self.apply(change);
    }

    pub(super) fn apply(&mut self, change: KindChange) {
        match (change, self) {
            (KindChange::Kind(new), kind) => *kind = *new,
            (KindChange::Consumer(change), Self::Consumer(group)) => drop(group.apply(change)),
            (KindChange::Streams(change), Self::Streams(group)) => drop(group.apply(change)),
            (KindChange::Share(change), Self::Share(group)) => drop(group.apply(change)),
            (change, kind) => unreachable!("{change:?} is of another kind than {kind:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::group::records::{self, Replayed};
    use crate::coordinator::group::roster::TargetEpoch;
    use crate::coordinator::group::{consumer, share, streams};

    fn decoded(record: CoordinatorRecord) -> KindChange {
        match records::decode(&record.key, record.value.as_deref()) {
            Ok(Replayed::Members(_, change)) => change,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_replayed_record_converts_a_group_and_only_its_own_tombstones_delete_it() {
        let (id, target) = (Arc::from("g"), Some(TargetEpoch { epoch: 2, timestamp: None }));
        let records = [
            ("classic", decoded(ClassicGroup::new(Arc::clone(&id)).record())),
            ("consumer", KindChange::Consumer(consumer::Change::TargetEpoch(target))),
            (STREAMS, KindChange::Streams(streams::Change::TargetEpoch(target))),
            (SHARE, KindChange::Share(share::Change::TargetEpoch(target))),
        ];
        for (old, first) in &records {
            for (new, second) in &records {
                let mut group = Group::new(Arc::clone(&id));
                group.kind.replay(&id, first.clone());
                let tombstones = group.kind.tombstones(&id);
                group.kind.replay(&id, second.clone());
                tombstones.into_iter().for_each(|it| group.kind.replay(&id, decoded(it)));
                assert_eq!((group.listed().kind, group.kind.exists()), (*new, old != new));
            }
        }
    }
}
