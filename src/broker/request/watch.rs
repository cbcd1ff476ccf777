//! What handlers report for monitoring: the topics that a client uses, the acknowledgements that
//! count towards latency objectives, and queries for the broker's figures.

use std::collections::BTreeMap;

use super::context::{Context, Frame};
use crate::metrics::{Blame, Histogram, Suspects};
use crate::partition::DeliveredRange;
use crate::protocol::{Call, FigureQuery};
use crate::store::Reply;
use crate::types::{Address, TopicPartition, Uuid};

/// Limit on the topics that are remembered for one connection.
const USED_TOPICS_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicUse {
    Produce,
    Consume,
}

/// The topics that a connection has used, sorted.
#[derive(Debug, Default)]
pub struct UsedTopics(Vec<(Uuid, TopicUse)>);

impl UsedTopics {
    pub fn has(&self, used: (Uuid, TopicUse)) -> bool {
        self.0.binary_search(&used).is_ok()
    }

    pub fn insert(&mut self, used: (Uuid, TopicUse)) {
        if let Err(at) = self.0.binary_search(&used)
            && self.0.len() < USED_TOPICS_MAX
        {
            self.0.insert(at, used);
        }
    }
}

/// A topic in the response to a produce request.
#[derive(Clone, Copy, Debug)]
pub struct AcknowledgedTopic {
    pub id: Uuid,
    /// Set if the broker could not take a batch, through no fault of the client.
    pub refusal: Option<Blame>,
}

/// A query for the broker's figures, which the driver answers off the core.
#[derive(Debug)]
pub struct FigureOrder {
    pub reply: Reply,
    pub work: FigureWork,
}

#[derive(Debug)]
pub enum FigureWork {
    Query(FigureQuery),
    /// An order of the self-test, as the client's unchecked JSON.
    SelfTest(String),
}

/// A command's request for the source of a mirror.
#[derive(Debug)]
pub struct RelayOrder {
    pub reply: Reply,
    pub mirror: String,
    /// `None` stands for any of its brokers.
    pub to: Option<Address>,
    pub call: Call,
}

/// The shard empties these lists after the request that has filled them.
#[derive(Debug, Default)]
pub struct RequestWatch {
    /// Topics that the request's connection had not used before.
    pub new_topics: Vec<(Uuid, TopicUse)>,
    /// The latencies of produce requests for the topics that a console shows.
    pub timed: BTreeMap<Uuid, Histogram>,
    /// Filled only while a topic is timed, or a topic or the broker has a latency objective.
    pub acknowledged: Vec<AcknowledgedTopic>,
    /// The replicas for which the request of `acknowledged` has waited.
    pub suspects: Suspects,
    /// The records of a fetch response that count towards an objective.
    pub delivered: Vec<(TopicPartition, DeliveredRange)>,
    /// The time for which that fetch chose to wait although records may have been visible.
    pub lingered_nanos: u64,
    pub figure_orders: Vec<FigureOrder>,
    pub relay_orders: Vec<RelayOrder>,
}

impl Context<'_> {
    /// Notes that the client writes or reads a topic, which it must be allowed to.
    #[inline(always)]
    pub(crate) fn note_use(&mut self, frame: &Frame<'_>, used: (Uuid, TopicUse)) {
        if frame.topics.0.first() != Some(&used) {
            self.note_further_use(frame.topics, used);
        }
    }

    #[inline(never)]
    fn note_further_use(&mut self, known: &UsedTopics, used: (Uuid, TopicUse)) {
        let new = &mut self.state.watch.new_topics;
        if new.last() != Some(&used)
            && known.0.len() + new.len() < USED_TOPICS_MAX
            && !known.has(used)
        {
            new.push(used);
        }
    }
}
