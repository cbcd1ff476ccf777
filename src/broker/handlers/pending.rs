//! The trait that pending requests implement. Produce and Fetch do not use the trait, which saves
//! them an allocation and dynamic dispatch.

use core::fmt::Debug;

use super::context::{Context, Handled};
use super::operation::Kind;
use crate::controller;
use crate::partitions::Answer;
use crate::types::Instant;

/// A request that waits for partitions, coordinators or the controller. An API implements only the
/// methods for the answers that it expects. `correlation_id` goes into the response.
pub trait Pending: Debug + Send {
    /// Handles a partition's or coordinator's answer for part number `item` of the request.
    fn answered(
        &mut self,
        _ctx: &mut Context<'_>,
        _item: u32,
        _answer: Answer,
        _correlation_id: i32,
    ) -> Step {
        unreachable!("{self:?} asks no partition")
    }

    /// Handles the controller's answer to [`Context::command`].
    fn commanded(
        &mut self,
        _ctx: &mut Context<'_>,
        _answer: controller::Answer,
        _correlation_id: i32,
    ) -> Step {
        unreachable!("{self:?} asks no controller")
    }

    /// The time at which the shard must call [`Pending::look_again`]. The shard reads this deadline
    /// once, when the request begins to wait.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Runs when the deadline has passed or the shard wakes the request.
    fn look_again(&mut self, _ctx: &mut Context<'_>, _correlation_id: i32) -> Step {
        Step::Waiting
    }

    /// Approximate memory use of the pending request. With `None` the shard estimates the use from
    /// the request size. That suits requests to the controller, whose command holds a copy of the
    /// whole request.
    fn memory_bytes(&self) -> Option<usize> {
        None
    }
}

/// The state of a [`Pending`] request after an input.
#[derive(Debug)]
pub enum Step {
    Waiting,
    /// The response has been written to the [`Context`]'s responder.
    Responded,
    /// The request continues with another wait, under the same operation id.
    Next(Box<dyn Pending>),
}

/// The next thing that a request waits for, or `None` if its response is written.
pub(super) type NextWait = Option<Box<dyn Pending>>;

impl From<NextWait> for Step {
    fn from(next: NextWait) -> Self {
        next.map_or(Self::Responded, Self::Next)
    }
}

impl From<NextWait> for Handled {
    fn from(next: NextWait) -> Self {
        next.map_or(Self::Responded, |pending| Self::Pending(Kind::Other(pending)))
    }
}

impl Handled {
    pub(super) fn wait_for(pending: impl Pending + 'static) -> Self {
        Self::Pending(Kind::Other(Box::new(pending)))
    }
}
