//! The interface between the host and the state machines that it runs.

use core::any::Any;
use core::fmt::Debug;
use std::collections::VecDeque;
use std::sync::Arc;

use super::loading::Loading;
use crate::coordinator::group::{self, Groups};
use crate::coordinator::share::{ShareEffect, ShareStates};
use crate::coordinator::transaction::{TransactionEffect, Transactions};
use crate::coordinator::{AppendFailure, AppendId};
use crate::metadata::Image;
use crate::partitions::LoadedEntry;
use crate::protocol::DecodeError;
use crate::request::CoordinatorKind;
use crate::types::{Instant, Now, Offset, Uuid};

/// The offset at which a coordinator's append has committed, or its failure.
type GuestAppend = Result<Offset, AppendFailure>;

/// A coordinator: the state machine of one partition of an internal topic. The host loads it,
/// appends its records, runs its timers and unloads it. Methods specific to one kind of
/// coordinator are reached through [`downcast`].
pub(super) trait Guest: Any + Debug + Send {
    fn kind(&self) -> CoordinatorKind;

    /// When [`Guest::tick`] is due.
    fn deadline(&self) -> Option<Instant>;

    /// Applies the partition's next record or marker during the load. The entry is at or after
    /// `offset`.
    fn replay(&mut self, offset: Offset, entry: &LoadedEntry) -> Result<(), DecodeError>;

    /// Completes the load. `loading` holds the events that arrived meanwhile.
    fn loaded(&mut self, now: Now, loading: &Loading, image: &Image) -> GuestEffects;

    fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool);

    /// Reports that one of the coordinator's appends has committed at an offset, or has failed.
    fn appended(&mut self, now: Now, append: AppendId, result: GuestAppend) -> GuestEffects;

    fn tick(&mut self, now: Now) -> GuestEffects;

    /// Called when the shard no longer leads the partition. The effects respond to all waiting
    /// requests.
    fn unload(self: Box<Self>) -> GuestEffects;
}

/// The effects of one input to a coordinator. An enum, since a trait object would cost each
/// heartbeat an allocation.
#[derive(Debug)]
pub(super) enum GuestEffects {
    Groups(VecDeque<group::Effect>),
    Transactions(VecDeque<TransactionEffect>),
    ShareStates(VecDeque<ShareEffect>),
}

impl From<VecDeque<group::Effect>> for GuestEffects {
    fn from(effects: VecDeque<group::Effect>) -> Self {
        Self::Groups(effects)
    }
}

impl From<VecDeque<TransactionEffect>> for GuestEffects {
    fn from(effects: VecDeque<TransactionEffect>) -> Self {
        Self::Transactions(effects)
    }
}

impl From<VecDeque<ShareEffect>> for GuestEffects {
    fn from(effects: VecDeque<ShareEffect>) -> Self {
        Self::ShareStates(effects)
    }
}

/// Calls `input` with an empty list of effects, and returns the filled list.
pub(super) fn effects_of<E>(input: impl FnOnce(&mut Vec<E>)) -> GuestEffects
where
    VecDeque<E>: Into<GuestEffects>,
{
    let mut effects = Vec::new();
    input(&mut effects);
    VecDeque::from(effects).into()
}

/// Implements the methods of [`Guest`] that all state machines have under the same names.
macro_rules! common_guest_methods {
    () => {
        fn deadline(&self) -> Option<Instant> {
            Self::deadline(self)
        }

        fn tick(&mut self, now: Now) -> GuestEffects {
            effects_of(|out| Self::tick(self, now, out))
        }

        fn unload(self: Box<Self>) -> GuestEffects {
            effects_of(|out| Self::unload(*self, out))
        }
    };
}

impl Guest for Groups {
    fn kind(&self) -> CoordinatorKind {
        CoordinatorKind::Groups
    }

    common_guest_methods!();

    fn appended(&mut self, now: Now, append: AppendId, result: GuestAppend) -> GuestEffects {
        effects_of(|out| Self::appended(self, now, append, result.map(drop), out))
    }

    fn replay(&mut self, _: Offset, entry: &LoadedEntry) -> Result<(), DecodeError> {
        match entry {
            LoadedEntry::Record(record, written, None) => {
                Self::replay(self, *written, &record.key, record.value.as_deref())
            }
            LoadedEntry::Record(record, written, Some(producer)) => self.replay_in_transaction(
                *producer,
                *written,
                &record.key,
                record.value.as_deref(),
            ),
            LoadedEntry::Marker { producer, committed } => {
                self.end_transaction(*producer, *committed);
                Ok(())
            }
        }
    }

    fn loaded(&mut self, now: Now, loading: &Loading, image: &Image) -> GuestEffects {
        let exists = |name: &str, id: Uuid| {
            image.topic_named(name).is_some_and(|topic| id == Uuid::ZERO || id == topic.id)
        };
        let deleted: Vec<&str> = loading.deleted.iter().map(String::as_str).collect();
        for (producer, committed) in &loading.ended {
            self.end_transaction(*producer, *committed);
        }
        effects_of(|out| {
            Self::loaded(self, now, out);
            self.topics_deleted(now, &deleted, out);
            self.forget_missing_topics(now, exists, out);
        })
    }

    fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool) {
        Self::metadata_changed(self, image, topics_created);
    }
}

impl Guest for Transactions {
    fn kind(&self) -> CoordinatorKind {
        CoordinatorKind::Transactions
    }

    common_guest_methods!();

    fn appended(&mut self, now: Now, append: AppendId, result: GuestAppend) -> GuestEffects {
        effects_of(|out| Self::appended(self, now, append, result.map(drop), out))
    }

    fn replay(&mut self, _: Offset, entry: &LoadedEntry) -> Result<(), DecodeError> {
        let LoadedEntry::Record(record, ..) = entry else { return Ok(()) };
        Self::replay(self, &record.key, record.value.as_deref())
    }

    fn loaded(&mut self, now: Now, _: &Loading, _: &Image) -> GuestEffects {
        effects_of(|out| Self::loaded(self, now, out))
    }

    fn metadata_changed(&mut self, image: &Arc<Image>, _topics_created: bool) {
        Self::metadata_changed(self, image);
    }
}

impl Guest for ShareStates {
    fn kind(&self) -> CoordinatorKind {
        CoordinatorKind::ShareStates
    }

    common_guest_methods!();

    fn appended(&mut self, _: Now, append: AppendId, result: GuestAppend) -> GuestEffects {
        effects_of(|out| Self::appended(self, append, result, out))
    }

    fn replay(&mut self, offset: Offset, entry: &LoadedEntry) -> Result<(), DecodeError> {
        let LoadedEntry::Record(record, ..) = entry else { return Ok(()) };
        Self::replay(self, offset, &record.key, record.value.as_deref())
    }

    fn loaded(&mut self, now: Now, _: &Loading, _: &Image) -> GuestEffects {
        Self::loaded(self, now);
        GuestEffects::ShareStates(VecDeque::new())
    }

    fn metadata_changed(&mut self, image: &Arc<Image>, _topics_created: bool) {
        Self::metadata_changed(self, image);
    }
}

/// Downcasts a coordinator to its concrete type; `None` if it has another type.
pub(super) fn downcast<G: Guest>(guest: &mut dyn Guest) -> Option<&mut G> {
    (guest as &mut dyn Any).downcast_mut()
}
