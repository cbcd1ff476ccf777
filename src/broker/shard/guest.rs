//! The interface between the host of coordinators (`coordinators.rs`) and its state machines.

use core::any::Any;
use core::fmt::Debug;
use std::sync::Arc;

use super::Shard;
use super::coordinator_loading::Loading;
use crate::coordinator::{AppendFailure, AppendId};
use crate::handlers::CoordinatorKind;
use crate::metadata::Image;
use crate::partitions::LoadedEntry;
use crate::protocol::DecodeError;
use crate::types::{Instant, Now, TopicPartition};

/// The state machine of one partition of an internal topic. The host loads it, appends its records,
/// runs its timers and unloads it. Inputs specific to one kind of guest reach it through
/// [`downcast`].
pub(super) trait Guest: Any + Debug + Send {
    fn kind(&self) -> CoordinatorKind;

    /// When [`Guest::tick`] is due.
    fn deadline(&self) -> Option<Instant>;

    /// Applies the partition's next record or marker during the load.
    fn replay(&mut self, entry: &LoadedEntry) -> Result<(), DecodeError>;

    /// Completes the load. `loading` holds the events that arrived meanwhile.
    fn loaded(&mut self, now: Now, loading: &Loading, image: &Image) -> Box<dyn GuestEffects>;

    fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool);

    /// Reports that one of the guest's appends has committed or failed.
    fn appended(
        &mut self,
        now: Now,
        append: AppendId,
        result: Result<(), AppendFailure>,
    ) -> Box<dyn GuestEffects>;

    fn tick(&mut self, now: Now) -> Box<dyn GuestEffects>;

    /// Called when the shard no longer leads the partition. The effects respond to all waiting
    /// requests.
    fn unload(self: Box<Self>) -> Box<dyn GuestEffects>;
}

/// The effects of one input. Each kind of guest has its own effect type.
pub(super) trait GuestEffects {
    fn carry_out(self: Box<Self>, shard: &mut Shard, now: Now, id: TopicPartition);
}

/// Collects the effects that an input pushes.
pub(super) fn effects_of<E: 'static>(input: impl FnOnce(&mut Vec<E>)) -> Box<dyn GuestEffects>
where
    Vec<E>: GuestEffects,
{
    let mut effects = Vec::new();
    input(&mut effects);
    Box::new(effects)
}

/// The guest as its own type; `None` if it is of another kind.
pub(super) fn downcast<G: Guest>(guest: &mut dyn Guest) -> Option<&mut G> {
    (guest as &mut dyn Any).downcast_mut()
}
