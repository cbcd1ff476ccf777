//! The interface of pending requests. Produce and Fetch bypass it to avoid an allocation and
//! dynamic dispatch.

use core::fmt::Debug;

use super::context::{Context, Handled};
use super::operation::Kind;
use crate::controller;
use crate::partitions::Answer;
use crate::types::Instant;

/// A request that waits for partitions, coordinators or the controller. An API implements only the
/// methods for the answers that it expects. `correlation_id` goes into the response.
pub trait Pending: Debug + Send {
    /// Handles a partition's or coordinator's answer to question `item`.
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

    /// When [`Pending::look_again`] is due. The shard reads it once, when the request begins to wait.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Runs when the deadline has passed or the shard wakes the request.
    fn look_again(&mut self, _ctx: &mut Context<'_>, _correlation_id: i32) -> Step {
        Step::Waiting
    }

    /// Approximate memory use of the request's items. With `None` the shard estimates it from the
    /// request size, which suits a command, since the controller holds a copy of the whole request.
    fn memory_bytes(&self) -> Option<usize> {
        None
    }
}

/// The state of a [`Pending`] request after an input.
#[derive(Debug)]
pub enum Step {
    Waiting,
    /// The responder holds the response.
    Responded,
    /// The request continues with another wait, under the same operation id.
    Next(Box<dyn Pending>),
}

/// The next wait of a request; `None` if its response is written.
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
