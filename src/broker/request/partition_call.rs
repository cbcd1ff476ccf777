//! Collects one result for each partition that a request names. The shards that own the partitions
//! answer at different times, and the response is written once all have answered.

use core::fmt::Debug;
use core::ops::Range;

use super::context::{Context, Handled, Pending, Step};
use crate::partitions::Answer;
use crate::protocol::Array;
use crate::types::Instant;

/// The part of a [`PartitionCall`] that differs between APIs.
pub(crate) trait PartitionApi: Debug + Send + 'static {
    /// The state of one partition of the request.
    type Item: Debug + Send;

    /// Stores an answer in `item`. Returns `false` if the item waits for a further answer.
    fn store(&mut self, item: &mut Self::Item, answer: Answer) -> bool;

    /// Like [`Self::store`], but may ask a further question for `item`, which has the number `index`.
    fn answered(
        &mut self,
        _ctx: &mut Context<'_>,
        _index: usize,
        item: &mut Self::Item,
        answer: Answer,
    ) -> bool {
        self.store(item, answer)
    }

    /// Writes the response. Items are unanswered only if the deadline has passed.
    fn respond(&self, ctx: &mut Context<'_>, items: &ByTopic<Self::Item>);

    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Runs before the response if the deadline has passed.
    fn timed_out(&self, _ctx: &mut Context<'_>, _items: &ByTopic<Self::Item>) {}
}

/// A request's partitions in request order, grouped by topic.
#[derive(Debug)]
pub(crate) struct ByTopic<T> {
    /// Topic names, each with the index of the topic's first partition in `all`.
    topics: Vec<(String, usize)>,
    all: Vec<T>,
}

impl<T> ByTopic<T> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.all.iter()
    }

    /// Groups `partitions`, which has one element for each item, by topic.
    pub(crate) fn group<'a, P, R>(
        &'a self,
        partitions: &'a [P],
        topic: impl Fn(&'a str, Array<'a, P>) -> R,
    ) -> Vec<R> {
        self.ranges().map(|(name, range)| topic(name, Array::new(&partitions[range]))).collect()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = (&str, &[T])> {
        self.ranges().map(|(name, range)| (name, &self.all[range]))
    }

    fn ranges(&self) -> impl Iterator<Item = (&str, Range<usize>)> {
        let ends = self.topics.iter().skip(1).map(|(_, start)| *start).chain([self.all.len()]);
        self.topics.iter().zip(ends).map(|((name, start), end)| (name.as_str(), *start..end))
    }
}

/// A request that waits for the shards that own its partitions.
#[derive(Debug)]
pub(crate) struct PartitionCall<A: PartitionApi> {
    pub(crate) api: A,
    items: ByTopic<A::Item>,
    waiting: usize,
}

impl<A: PartitionApi> PartitionCall<A> {
    pub(crate) fn new(api: A) -> Self {
        Self { api, items: ByTopic { topics: Vec::new(), all: Vec::new() }, waiting: 0 }
    }

    /// Starts a topic. The items that are added next belong to it.
    pub(crate) fn begin_topic(&mut self, name: &str) {
        self.items.topics.push((name.to_owned(), self.items.all.len()));
    }

    /// The number of the next item, for [`Context::ask`].
    pub(crate) fn next_index(&self) -> usize {
        self.items.all.len()
    }

    /// Adds an item that has its result.
    pub(crate) fn add_done(&mut self, item: A::Item) {
        self.items.all.push(item);
    }

    /// Adds an item whose partition was asked. `answer` is the result of [`Context::ask`].
    pub(crate) fn add_asked(
        &mut self,
        ctx: &mut Context<'_>,
        mut item: A::Item,
        answer: Option<Answer>,
    ) {
        let index = self.next_index();
        let is_done = answer.is_some_and(|it| self.api.answered(ctx, index, &mut item, it));
        self.waiting += usize::from(!is_done);
        self.items.all.push(item);
    }

    /// Responds now if every item has its result, and otherwise waits.
    pub(crate) fn finish(self, ctx: &mut Context<'_>) -> Handled {
        if self.waiting > 0 {
            return Handled::wait_for(self);
        }
        self.api.respond(ctx, &self.items);
        Handled::Responded
    }
}

impl<A: PartitionApi> Pending for PartitionCall<A> {
    fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Step {
        let index = item as usize;
        let is_done = self.api.answered(ctx, index, &mut self.items.all[index], answer);
        self.waiting -= usize::from(is_done);
        if self.waiting > 0 {
            return Step::Waiting;
        }
        self.api.respond(ctx, &self.items);
        Step::Responded
    }

    fn deadline(&self) -> Option<Instant> {
        self.api.deadline()
    }

    fn look_again(&mut self, ctx: &mut Context<'_>) -> Step {
        if self.api.deadline().is_none() {
            return Step::Waiting;
        }
        self.api.timed_out(ctx, &self.items);
        self.api.respond(ctx, &self.items);
        Step::Responded
    }

    fn memory_bytes(&self) -> Option<usize> {
        Some(size_of_val(&*self.items.all) + size_of_val(&*self.items.topics))
    }
}
