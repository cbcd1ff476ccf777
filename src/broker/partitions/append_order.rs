//! Keeps a connection's batches in request order while some wait for validation on a worker thread
//! (a job) or for transaction verification. Jobs and verifications finish in any order; a batch is
//! appended only after all earlier batches.

use std::collections::VecDeque;

use super::job::Prepared;
use super::verification::{TransactionalWrite, VerificationRequest};
use crate::planted::{Bug, planted};
use crate::store::Reply;
use crate::types::{ConnectionId, Map, TopicPartition};

/// The connection that sent a batch and the partition that it goes to. Order is kept only among
/// batches with the same route.
type QueueKey = (ConnectionId, TopicPartition);

#[derive(Debug)]
struct Waiting {
    reply: Reply,
    /// `None` while a worker thread validates the batch.
    batch: Option<Prepared>,
    /// The batch's transaction, until the coordinator has verified it or the batch turns out not to
    /// be transactional.
    unverified: Option<TransactionalWrite>,
}

/// Batches that are not appended yet, queued by connection and partition. The first batch of each
/// queue waits for a worker thread or for a transaction verification.
///
/// Batches stay queued after their connection closes, since the client may have left without
/// waiting for responses. Workers and verifications always finish, so no batch stays forever.
#[derive(Debug, Default)]
pub struct AppendOrder {
    routes: Map<QueueKey, VecDeque<Waiting>>,
    /// The batch of each pending verification.
    verifications: Map<u64, (QueueKey, Reply)>,
    last_verification: u64,
}

impl AppendOrder {
    /// Whether a new batch on this route must wait for earlier batches.
    pub fn holds_back(&self, route: QueueKey) -> bool {
        !self.routes.is_empty() && self.routes.contains_key(&route) && !planted(Bug::OvertakeJobs)
    }

    /// Whether any batch of a connection waits.
    pub fn has(&self, connection: ConnectionId) -> bool {
        self.routes.keys().any(|(of, _)| *of == connection)
    }

    /// Queues a batch. `batch` is `None` while a worker thread validates it.
    pub(crate) fn wait(
        &mut self,
        route: QueueKey,
        reply: Reply,
        batch: Option<Prepared>,
        unverified: Option<TransactionalWrite>,
    ) {
        self.routes.entry(route).or_default().push_back(Waiting { reply, batch, unverified });
    }

    /// Finds the waiting batch for `reply`. Returns the batch if `is_valid` is set; otherwise
    /// removes it from the queue.
    fn judge(&mut self, route: QueueKey, reply: Reply, is_valid: bool) -> Option<&mut Waiting> {
        let waiting = self.routes.get_mut(&route).expect("its batch waits");
        let at = waiting.iter().position(|it| it.reply == reply).expect("its batch waits");
        if is_valid {
            return self.routes.get_mut(&route)?.get_mut(at);
        }
        waiting.remove(at);
        if waiting.is_empty() {
            self.routes.remove(&route);
        }
        None
    }

    /// Stores a job's result: the prepared batch, or `None` if it was invalid. Returns the
    /// verification that the batch still needs.
    ///
    /// # Panics
    /// Panics if no batch waits for this job.
    pub fn job_ended(
        &mut self,
        route: QueueKey,
        reply: Reply,
        batch: Option<Prepared>,
    ) -> Option<VerificationRequest> {
        let waiting = self.judge(route, reply, batch.is_some())?;
        let header = waiting.batch.insert(batch?).header;
        waiting.unverified.take_if(|_| !header.attributes.is_transactional());
        waiting.unverified.clone().map(|transaction| VerificationRequest { transaction, header })
    }

    /// Registers a pending verification for a batch, and returns the key to pass to
    /// [`AppendOrder::verification_ended`].
    pub(super) fn begin_verification(&mut self, route: QueueKey, reply: Reply) -> u64 {
        self.last_verification += 1;
        self.verifications.insert(self.last_verification, (route, reply));
        self.last_verification
    }

    /// Marks a batch as verified, or drops it if it was rejected. Returns the batch's route and
    /// reply.
    ///
    /// # Panics
    /// Panics if `key` is not a pending verification.
    pub fn verification_ended(&mut self, key: u64, is_granted: bool) -> (QueueKey, Reply) {
        let (route, reply) = self.verifications.remove(&key).expect("each verification ends once");
        if let Some(waiting) = self.judge(route, reply, is_granted) {
            waiting.unverified = None;
        }
        (route, reply)
    }

    /// Takes the next batch to append, if it is ready.
    pub fn next(&mut self, route: QueueKey) -> Option<(Reply, Prepared)> {
        let waiting = self.routes.get_mut(&route)?;
        let first =
            waiting.pop_front_if(|first| first.batch.is_some() && first.unverified.is_none())?;
        if waiting.is_empty() {
            self.routes.remove(&route);
        }
        Some((first.reply, first.batch.expect("just seen")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::MemoryRange;
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::types::{ShardId, Timestamp};

    fn route(connection: u64) -> QueueKey {
        (ConnectionId::new(connection), TopicPartition::default())
    }

    fn reply(operation: u64) -> Reply {
        Reply::to_request(ShardId::FIRST, operation, 0)
    }

    fn batch() -> Prepared {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let timestamp = Timestamp::new(0);
        builder.append(&NewRecord { timestamp, key: None, value: None, headers: &[] }).unwrap();
        let header = builder.finish(&mut Vec::new()).unwrap();
        Prepared { header, body: MemoryRange::copy_of(b"body") }
    }

    /// The batches of a route that can be appended.
    fn ready(order: &mut AppendOrder, route: QueueKey) -> Vec<u64> {
        std::iter::from_fn(|| order.next(route)).map(|(reply, _)| reply.key).collect()
    }

    #[test]
    fn batches_wait_for_the_jobs_before_them() {
        let mut order = AppendOrder::default();
        let (one, other) = (route(1), route(2));
        order.wait(one, reply(1), None, None);
        order.wait(one, reply(2), Some(batch()), None);
        order.wait(one, reply(3), None, None);
        order.wait(one, reply(4), None, None);
        order.wait(one, reply(5), Some(batch()), None);
        assert!(order.holds_back(one) && !order.holds_back(other));
        order.job_ended(one, reply(4), Some(batch()));
        assert!(ready(&mut order, one).is_empty());
        order.job_ended(one, reply(1), Some(batch()));
        assert_eq!(ready(&mut order, one), [1, 2]);
        // A rejected batch does not block later batches.
        order.job_ended(one, reply(3), None);
        assert_eq!(ready(&mut order, one), [4, 5]);
        assert!(!order.holds_back(one) && order.routes.is_empty());
    }
}
