//! Queues for the partition requests, controller commands and worker jobs that a shard produces in
//! one event loop iteration. Also limits the memory of the batches that they carry.

use std::collections::VecDeque;

use super::delivery::{DeliveryQuestion, DeliveryRequest};
use super::host_questions::{CoordinatorQuestion, CoordinatorRequest};
use super::job::Job;
use super::questions::Ask;
use super::tiered::TierRequest;
use crate::controller::Command;
use crate::coordinator::share::ShareRequest;
use crate::io::{Buffer, MemoryRange};
use crate::store::Reply;
use crate::trace::Event;
use crate::types::{ShardId, TopicPartition};

/// Maximum size of the buffers that hold batch bodies for other shards. A larger body gets a buffer
/// of its own size.
const BODY_BUFFER_BYTES: usize = 1 << 20;
/// Maximum number of buffers kept for reuse. Together they use at most a quarter of
/// `Outbound::lent_bytes_max`.
const BODY_BUFFERS_MAX: usize = 16;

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

/// The work that a shard has queued for other shards, workers and the controller. Also counts the
/// memory that the shard has lent out: batches handed to other shards or to workers, and the
/// workers' results.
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
    bodies: VecDeque<Buffer>,
    /// Buffers retired from `bodies` that may still be referenced elsewhere.
    lent: Vec<Buffer>,
    /// Recompressed batches, counted until they are released.
    made: Vec<MemoryRange>,
    /// Memory reserved for pending jobs, in addition to their inputs.
    working_bytes: usize,
    lent_bytes_max: usize,
    /// Size of the smallest request that waits for memory.
    wanted: Option<usize>,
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
            bodies: VecDeque::new(),
            lent: Vec::new(),
            made: Vec::new(),
            working_bytes: 0,
            lent_bytes_max,
            wanted: None,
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

    /// Memory of the batches that other shards and workers still hold, counted in whole buffers,
    /// plus the memory reserved for pending jobs.
    pub fn lent_bytes(&mut self) -> usize {
        self.lent.retain(|buffer| !buffer.is_unshared());
        self.made.retain(|range| !range.is_unshared());
        let bodies = self.bodies.iter().filter(|buffer| !buffer.is_unshared());
        let buffers = bodies.chain(&self.lent).map(Buffer::capacity);
        let made = self.made.iter().map(MemoryRange::pinned_bytes);
        buffers.chain(made).sum::<usize>() + self.working_bytes
    }

    /// Whether another `bytes` of batches may be handed to other shards or workers. If they hold no
    /// memory at the moment, any size is allowed.
    ///
    /// A request that was refused earlier goes first as soon as it fits. Until then, smaller
    /// requests may overtake it, because a stalled partition may hold memory for a long time.
    pub fn may_lend(&mut self, bytes: usize) -> bool {
        let lent = self.lent_bytes();
        let fits = |bytes| lent == 0 || lent + bytes <= self.lent_bytes_max;
        let may = fits(bytes) && !self.wanted.is_some_and(fits);
        if !may {
            self.wanted = Some(self.wanted.map_or(bytes, |wanted| wanted.min(bytes)));
        }
        may
    }

    /// Whether requests refused by [`Outbound::may_lend`] may be retried.
    pub fn may_lend_again(&mut self) -> bool {
        let Some(wanted) = self.wanted.take() else { return false };
        self.may_lend(wanted)
    }

    /// Queues a job that prepares a batch, and reserves its working memory.
    pub fn prepare(&mut self, job: Job) {
        self.working_bytes += job.working_bytes_max();
        self.jobs.push(job);
    }

    /// Releases a finished job's working memory, and instead counts `made`, the batch that the job
    /// produced.
    pub fn prepared(&mut self, working_bytes_max: usize, made: Option<&MemoryRange>) {
        self.working_bytes -= working_bytes_max;
        self.made.extend(made.filter(|_| working_bytes_max > 0).cloned());
    }

    /// Counts a recompressed batch toward the memory limit until its last reference is dropped.
    pub fn keep(&mut self, made: &MemoryRange) {
        self.made.push(made.clone());
    }

    /// A copy of `bytes` that another core may keep.
    pub fn copy(&mut self, bytes: &[u8]) -> MemoryRange {
        let fits = self.bodies.back().is_some_and(|buffer| buffer.remaining() >= bytes.len());
        if !fits {
            let buffer = self.next_buffer(bytes.len());
            self.bodies.push_back(buffer);
        }
        let buffer = self.bodies.back_mut().expect("just made");
        let start = buffer.len();
        buffer.extend(bytes);
        buffer.range(start..start + bytes.len())
    }

    /// Reuses the oldest buffer if it is unreferenced and of a fitting size, or else allocates one.
    /// A small batch that waits long must not pin a huge buffer, which counts in full.
    fn next_buffer(&mut self, bytes: usize) -> Buffer {
        let usual = BODY_BUFFER_BYTES.min(self.lent_bytes_max / (4 * BODY_BUFFERS_MAX));
        let oldest = self.bodies.pop_front_if(|buffer| buffer.is_unshared());
        if let Some(mut buffer) = oldest
            && (bytes..=2 * bytes.max(usual)).contains(&buffer.capacity())
        {
            buffer.clear();
            return buffer;
        }
        if self.bodies.len() >= BODY_BUFFERS_MAX {
            self.lent.extend(self.bodies.pop_front());
        }
        Buffer::with_capacity(bytes.max(usual))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_small_batch_does_not_pin_the_buffer_of_a_huge_one() {
        let mut outbound = Outbound::new(MIB);
        drop(outbound.copy(&vec![7; 2 * MIB]));
        let _waiting = outbound.copy(&[7; 100]);
        assert!(outbound.may_lend(MIB / 2));
    }

    #[test]
    fn what_others_hold_is_counted_until_they_let_go() {
        let mut outbound = Outbound::new(64 * MIB);
        let body = vec![7; MIB];
        let mut held = VecDeque::new();
        while outbound.may_lend(MIB) {
            held.push_back(outbound.copy(&body));
            assert!(held.len() <= 64, "{} MiB are lent", held.len());
            assert_eq!(outbound.lent_bytes(), held.len() * MIB);
        }
        assert_eq!(held.len(), 64);
        assert!(!outbound.may_lend_again());
        // The first buffers have already left the reuse pool.
        held.pop_front();
        assert!(outbound.may_lend_again());
        assert!(!outbound.may_lend_again(), "nobody waits any more");
        held.clear();
        assert_eq!(outbound.lent_bytes(), 0);
        assert!(outbound.may_lend(65 * MIB), "alone, whatever its size");
    }

    #[test]
    fn returned_memory_goes_to_the_request_that_waits_for_it() {
        let mut outbound = Outbound::new(8 * MIB);
        let held = outbound.copy(&vec![7; 6 * MIB]);
        assert!(!outbound.may_lend(4 * MIB) && !outbound.may_lend_again());
        assert!(outbound.may_lend(MIB), "the large request cannot use this memory");
        drop(held);
        assert!(!outbound.may_lend(MIB), "the waiting request has not been woken yet");
        assert!(outbound.may_lend_again() && outbound.may_lend(4 * MIB));
    }

    #[test]
    fn what_jobs_make_is_counted_before_it_is_made() {
        let mut outbound = Outbound::new(8 * MIB);
        let made = MemoryRange::copy_of(&vec![7; MIB]);
        outbound.working_bytes += 3 * MIB;
        outbound.working_bytes += 3 * MIB;
        assert!(!outbound.may_lend(3 * MIB));
        outbound.prepared(3 * MIB, None);
        assert!(outbound.may_lend_again() && outbound.may_lend(3 * MIB));
        outbound.prepared(3 * MIB, Some(&made));
        assert_eq!(outbound.lent_bytes(), MIB);
        drop(made);
        assert_eq!(outbound.lent_bytes(), 0);
    }
}
