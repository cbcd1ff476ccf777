//! A group: committed offsets, and members that speak one of three protocols.

use std::borrow::Cow;
use std::sync::Arc;

use super::classic::{self, CONSUMER, ClassicGroup, RecordedGroup};
use super::consumer::{self, ConsumerGroup};
use super::draft::{Changing, Undo};
use super::offsets::Offsets;
use super::streams::{self, STREAMS, StreamsGroup};
use super::turn::Turn;
use super::{CoordinatorRecord, GroupState, ListedGroup};

/// The protocol that a group's members speak. A group without members is of the kind of its last
/// ones; one that only has offsets is classic.
#[derive(Clone, Debug)]
pub(super) enum Kind {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Streams(StreamsGroup),
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: Arc<str>,
    pub(super) offsets: Offsets,
    pub(super) kind: Kind,
    /// Changes of members under way, but for those that the classic protocol makes by itself.
    pub(super) changing: Option<Box<Changing>>,
    /// The records that forget the group are under way.
    pub(super) deleting: bool,
    /// Offsets were committed. As in Kafka the group exists from then on, until it is deleted or the
    /// search for expired offsets finds none, also when its last offset is deleted.
    pub(super) committed: bool,
}

impl Group {
    pub(super) fn new(id: Arc<str>) -> Self {
        Self {
            kind: Kind::Classic(ClassicGroup::new(Arc::clone(&id))),
            id,
            offsets: Offsets::default(),
            changing: None,
            deleting: false,
            committed: false,
        }
    }

    /// The group's record is gone. Offsets that are still there make a group of their own.
    pub(super) fn forgotten(&mut self) {
        self.committed = self.offsets.any_durable();
    }

    /// The group if its members speak the classic protocol.
    pub(super) fn classic(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.kind {
            Kind::Classic(group) => Some(group),
            Kind::Consumer(_) | Kind::Streams(_) => None,
        }
    }

    /// Whether anybody but its own requests under way may know of the group.
    pub(super) fn is_visible(&self) -> bool {
        self.committed || self.shown_kind().exists()
    }

    /// Whether nothing would be lost without the group, and nothing is under way for it.
    pub(super) fn is_vacant(&self) -> bool {
        let is_busy = match &self.kind {
            Kind::Classic(group) => group.held.is_some(),
            Kind::Consumer(_) | Kind::Streams(_) => false,
        };
        !is_busy
            && !self.deleting
            && self.changing.is_none()
            && !self.committed
            && self.offsets.is_empty()
            && !self.kind.exists()
    }

    /// The members as the log has them.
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
        };
        let group = self.id.as_ref().to_owned();
        ListedGroup { group, protocol_type, state: kind.state(), kind: name }
    }
}

impl Kind {
    /// Whether it is more than a name for offsets.
    pub(super) fn exists(&self) -> bool {
        match self {
            Self::Classic(group) => group.exists(),
            Self::Consumer(group) => group.exists(),
            Self::Streams(group) => group.exists(),
        }
    }

    /// Whether nobody is in the group, or about to join it.
    pub(super) fn is_unused(&self) -> bool {
        match self {
            Self::Classic(group) => group.state == GroupState::Empty && group.pending.is_empty(),
            Self::Consumer(group) => group.roster.is_empty(),
            Self::Streams(group) => group.roster.is_empty(),
        }
    }

    pub(super) fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => group.state,
            Self::Consumer(group) => group.state(),
            Self::Streams(group) => group.state(),
        }
    }

    pub(super) fn members_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members.len(),
            Self::Consumer(group) => group.roster.len(),
            Self::Streams(group) => group.roster.len(),
        }
    }

    /// Whether a member subscribes to the topic; yes if that cannot be known of consumers.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
            Self::Streams(group) => group.is_subscribed(topic),
        }
    }

    /// The records that forget a group without members.
    pub(super) fn tombstones(&self, id: &str) -> Vec<CoordinatorRecord> {
        match self {
            Self::Classic(_) => vec![classic::group_tombstone(id)],
            Self::Consumer(group) => group.tombstones(),
            Self::Streams(group) => group.tombstones(),
        }
    }

    /// The sessions of all members begin anew.
    pub(super) fn start_timers(&self, turn: &mut Turn<'_>) {
        match self {
            Self::Classic(group) => group.start_timers(turn),
            Self::Consumer(group) => group.start_timers(turn),
            Self::Streams(group) => group.start_timers(turn),
        }
    }

    /// Nothing becomes due for members any more.
    pub(super) fn stop_timers(&mut self, turn: &mut Turn<'_>) {
        match self {
            Self::Classic(group) => group.stop_timers(turn),
            Self::Consumer(group) => group.stop_timers(turn),
            Self::Streams(group) => group.stop_timers(turn),
        }
    }

    /// Becomes what the record of a classic group says, or its tombstone.
    pub(super) fn replay_classic(&mut self, id: &Arc<str>, value: Option<RecordedGroup>) {
        match (value, &self) {
            // Whatever the group is by now, its later records say.
            (None, Self::Consumer(_) | Self::Streams(_)) => {}
            (value, _) => {
                let mut group = ClassicGroup::new(Arc::clone(id));
                value.into_iter().for_each(|value| group.restore(value));
                *self = Self::Classic(group);
            }
        }
    }

    /// Takes over what a record of the consumer protocol says.
    pub(super) fn replay_consumer(&mut self, id: &Arc<str>, change: consumer::Change) {
        if !matches!(self, Self::Consumer(_)) {
            if change.is_tombstone() {
                return;
            }
            *self = Self::Consumer(ConsumerGroup::new(Arc::clone(id)));
        }
        self.undo(Undo::Consumer(change));
    }

    /// The same of a streams group.
    pub(super) fn replay_streams(&mut self, id: &Arc<str>, change: streams::Change) {
        if !matches!(self, Self::Streams(_)) {
            if change.is_tombstone() {
                return;
            }
            *self = Self::Streams(StreamsGroup::new(Arc::clone(id)));
        }
        self.undo(Undo::Streams(change));
    }

    pub(super) fn undo(&mut self, undo: Undo) {
        match (undo, self) {
            (Undo::Kind(before), kind) => *kind = *before,
            (Undo::Consumer(change), Self::Consumer(group)) => drop(group.apply(change)),
            (Undo::Streams(change), Self::Streams(group)) => drop(group.apply(change)),
            (undo, kind) => unreachable!("{undo:?} is of another kind than {kind:?}"),
        }
    }
}
