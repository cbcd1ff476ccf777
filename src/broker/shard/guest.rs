//! The interface between the shard's coordinator layer (`coordinators.rs`) and the group and
//! transaction state machines that it runs.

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

/// A group or transaction coordinator: the state machine of one partition of an internal topic. The
/// shard loads it, appends its records, runs its timers and unloads it. Methods specific to one
/// kind of coordinator are reached through [`downcast`].
pub(super) trait Guest: Any + Debug + Send {
    fn kind(&self) -> CoordinatorKind;

    /// When [`Guest::tick`] is due.
    fn deadline(&self) -> Option<Instant>;

    /// Applies the partition's next record or marker during the load.
    fn replay(&mut self, entry: &LoadedEntry) -> Result<(), DecodeError>;

    /// Completes the load. `loading` holds the events that arrived meanwhile.
    fn loaded(&mut self, now: Now, loading: &Loading, image: &Image) -> Box<dyn GuestEffects>;

    fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool);

    /// Reports that one of the coordinator's appends has committed or failed.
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

/// The effects that one input to a coordinator produces. Each kind of coordinator has its own
/// effect type.
pub(super) trait GuestEffects {
    fn carry_out(self: Box<Self>, shard: &mut Shard, now: Now, id: TopicPartition);
}

/// Calls `input` with an empty list of effects, and returns the filled list.
pub(super) fn effects_of<E: 'static>(input: impl FnOnce(&mut Vec<E>)) -> Box<dyn GuestEffects>
where
    Vec<E>: GuestEffects,
{
    let mut effects = Vec::new();
    input(&mut effects);
    Box::new(effects)
}

/// Downcasts a coordinator to its concrete type; `None` if it has another type.
pub(super) fn downcast<G: Guest>(guest: &mut dyn Guest) -> Option<&mut G> {
    (guest as &mut dyn Any).downcast_mut()
}
