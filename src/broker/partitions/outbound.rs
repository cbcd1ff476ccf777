//! Queues for the partition requests, controller commands and worker jobs that a shard produces in
//! one event loop iteration.

use std::collections::VecDeque;

use super::delivery::{DeliveryQuestion, DeliveryRequest};
use super::host_questions::{CoordinatorQuestion, CoordinatorRequest};
use super::job::Job;
use super::lending::Lending;
use super::questions::Ask;
use super::tiered::TierRequest;
use crate::controller::Command;
use crate::coordinator::share::ShareRequest;
use crate::store::Reply;
use crate::trace::Event;
use crate::types::{ShardId, TopicPartition};

/// A request about a partition, on its way to the shard that owns the partition.
#[derive(Debug)]
pub struct Question {
    /// The shard that owns the partition.
    pub to: ShardId,
    pub id: TopicPartition,
    pub ask: Ask,
    /// The destination of the answer.
    pub reply: Reply,
}

/// A request that is held back while its partition moves between shards.
#[derive(Debug)]
pub enum HeldQuestion {
    Partition(TopicPartition, Ask, Reply),
    Host(CoordinatorQuestion),
    Delivery(TopicPartition, Box<DeliveryQuestion>),
}

/// The work that a shard has queued for other shards, workers and the controller.
#[derive(Debug)]
pub struct Outbound {
    /// Partition requests for other shards.
    pub questions: Vec<Question>,
    /// Requests for coordinators on any shard, including this one.
    pub coordinator_questions: Vec<CoordinatorQuestion>,
    /// Requests for share coordinators, on this broker or another.
    pub share_questions: Vec<(ShareRequest, Reply)>,
    /// Requests for share sessions and share partitions on any shard, including this one.
    pub delivery_questions: Vec<DeliveryQuestion>,
    /// Requests for this shard's host of tiered storage.
    pub tier_requests: Vec<TierRequest>,
    /// Requests for partitions that are moving between shards, oldest first.
    pub held: VecDeque<HeldQuestion>,
    /// Number of pending jobs that search for a record.
    pub record_searches: usize,
    /// Commands for the controller.
    pub commands: Vec<(Reply, Command)>,
    /// Jobs for the worker threads.
    pub jobs: Vec<Job>,
    pub events: Vec<Event>,
    pub lending: Lending,
}

impl Outbound {
    /// Creates empty queues. `lent_bytes_max` limits the memory of batches handed to other shards
    /// and workers.
    pub fn new(lent_bytes_max: usize) -> Self {
        Self {
            questions: Vec::new(),
            coordinator_questions: Vec::new(),
            share_questions: Vec::new(),
            delivery_questions: Vec::new(),
            tier_requests: Vec::new(),
            held: VecDeque::new(),
            record_searches: 0,
            commands: Vec::new(),
            jobs: Vec::new(),
            events: Vec::new(),
            lending: Lending::new(lent_bytes_max),
        }
    }

    /// Queues a request for the shard `route`. If `route` is `None`, the partition is moving
    /// between shards, and the request is held back.
    #[inline]
    pub(crate) fn ask_elsewhere(
        &mut self,
        route: Option<ShardId>,
        id: TopicPartition,
        ask: Ask,
        reply: Reply,
    ) {
        match route {
            Some(to) => self.questions.push(Question { to, id, ask, reply }),
            None => self.held.push_back(HeldQuestion::Partition(id, ask, reply)),
        }
    }

    /// Queues a request for the coordinator layer of the shard that owns partition `id`. The answer
    /// is always asynchronous.
    pub fn ask_host(&mut self, id: TopicPartition, request: CoordinatorRequest, reply: Reply) {
        self.coordinator_questions.push(CoordinatorQuestion { id, request, reply });
    }

    /// Queues a request for the share coordinator of its key, wherever that runs. Exactly one
    /// `Answer::ShareState` arrives at `reply`, always asynchronously. The internal topic is created
    /// if it is missing, and the request is retried for a few seconds while its coordinator loads
    /// or moves.
    pub fn ask_share_state(&mut self, request: ShareRequest, reply: Reply) {
        self.share_questions.push((request, reply));
    }

    /// Queues a request for a share session or a share partition of this broker. The answer is
    /// always asynchronous.
    pub fn ask_delivery(&mut self, request: DeliveryRequest, reply: Reply) {
        self.delivery_questions.push(DeliveryQuestion { request, reply });
    }

    /// Whether any controller command or coordinator question is queued.
    pub fn is_asking(&self) -> bool {
        // This runs after every input, and one test is cheaper than a branch for each queue.
        let shares = self.share_questions.len() | self.delivery_questions.len();
        self.commands.len() | self.coordinator_questions.len() | self.tier_requests.len() | shares
            != 0
    }

    /// Whether any question, job or event is queued.
    pub fn has_effects(&self) -> bool {
        !self.questions.is_empty() || !self.jobs.is_empty() || !self.events.is_empty()
    }

    /// Queues a job that prepares a batch, and reserves its working memory.
    pub fn prepare(&mut self, job: Job) {
        self.lending.job_begun(job.working_bytes_max());
        self.jobs.push(job);
    }
}
