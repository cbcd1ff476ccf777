//! A group: its committed offsets, and its members in one of four protocols.

use std::borrow::Cow;
use std::sync::Arc;

use super::classic::{self, CONSUMER, ClassicGroup, RecordedGroup};
use super::consumer::{self, ConsumerGroup};
use super::draft::{Changing, Undo};
use super::offsets::Offsets;
use super::share::{self, SHARE, ShareGroup, StateJob};
use super::streams::{self, STREAMS, StreamsGroup};
use super::turn::Turn;
use super::{CoordinatorRecord, GroupState, ListedGroup};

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
        let is_busy = match &self.kind {
            Kind::Classic(group) => group.replacing.is_some(),
            Kind::Consumer(_) | Kind::Streams(_) | Kind::Share(_) => false,
        };
        !is_busy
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
        changing.undo.iter().rev().cloned().for_each(|undo| kind.undo(undo));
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

impl Kind {
    /// Whether the group has state of its own, as opposed to only committed offsets.
    pub(super) fn exists(&self) -> bool {
        match self {
            Self::Classic(group) => group.exists(),
            Self::Consumer(group) => group.exists(),
            Self::Streams(group) => group.exists(),
            Self::Share(group) => group.exists(),
        }
    }

    /// Whether the group has neither members nor pending member ids.
    pub(super) fn is_unused(&self) -> bool {
        match self {
            Self::Classic(group) => group.state == GroupState::Empty && group.pending.is_empty(),
            Self::Consumer(group) => group.roster.is_empty(),
            Self::Streams(group) => group.roster.is_empty(),
            Self::Share(group) => group.roster.is_empty(),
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
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
            Self::Streams(group) => group.is_subscribed(topic),
            Self::Share(group) => group.is_subscribed(topic),
        }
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
        match self {
            Self::Classic(group) => group.start_timers(turn),
            Self::Consumer(group) => group.start_timers(turn),
            Self::Streams(group) => group.start_timers(turn),
            Self::Share(group) => group.start_timers(turn),
        }
    }

    /// Cancels all timers of the group.
    pub(super) fn stop_timers(&mut self, turn: &mut Turn<'_>) {
        match self {
            Self::Classic(group) => group.stop_timers(turn),
            Self::Consumer(group) => group.stop_timers(turn),
            Self::Streams(group) => group.stop_timers(turn),
            Self::Share(group) => group.stop_timers(turn),
        }
    }

    /// Replays a classic group's record, or its tombstone if `value` is `None`.
    pub(super) fn replay_classic(&mut self, id: &Arc<str>, value: Option<RecordedGroup>) {
        match (value, &self) {
            // The group has been converted: a classic tombstone does not affect it.
            (None, Self::Consumer(_) | Self::Streams(_) | Self::Share(_)) => {}
            (value, _) => {
                let mut group = ClassicGroup::new(Arc::clone(id));
                value.into_iter().for_each(|value| group.restore(value));
                *self = Self::Classic(group);
            }
        }
    }

    /// Replays a record of a consumer group.
    pub(super) fn replay_consumer(&mut self, id: &Arc<str>, change: consumer::Change) {
        if !matches!(self, Self::Consumer(_)) {
            if change.is_tombstone() {
                return;
            }
            *self = Self::Consumer(ConsumerGroup::new(Arc::clone(id)));
        }
        self.undo(Undo::Consumer(change));
    }

    /// Replays a record of a streams group.
    pub(super) fn replay_streams(&mut self, id: &Arc<str>, change: streams::Change) {
        if !matches!(self, Self::Streams(_)) {
            if change.is_tombstone() {
                return;
            }
            *self = Self::Streams(StreamsGroup::new(Arc::clone(id)));
        }
        self.undo(Undo::Streams(change));
    }

    /// Replays a record of a share group.
    pub(super) fn replay_share(&mut self, id: &Arc<str>, change: share::Change) {
        if !matches!(self, Self::Share(_)) {
            if change.is_tombstone() {
                return;
            }
            *self = Self::Share(ShareGroup::new(Arc::clone(id)));
        }
        self.undo(Undo::Share(change));
    }

    pub(super) fn undo(&mut self, undo: Undo) {
        match (undo, self) {
            (Undo::Kind(before), kind) => *kind = *before,
            (Undo::Consumer(change), Self::Consumer(group)) => drop(group.apply(change)),
            (Undo::Streams(change), Self::Streams(group)) => drop(group.apply(change)),
            (Undo::Share(change), Self::Share(group)) => drop(group.apply(change)),
            (undo, kind) => unreachable!("{undo:?} is of another kind than {kind:?}"),
        }
    }
}
