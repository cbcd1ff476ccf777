//! The connections of transactional producers to their coordinators.

use super::{Action, Generator, Owner};
use crate::load::observed::Fault;
use crate::load::producer::Transactional;
use crate::types::Instant;

impl Generator {
    /// Assigns a transactional id to the most recently added producer, if the workload has
    /// transactions.
    pub fn make_transactional(&mut self, id: &str) {
        let Some(shape) = self.rules.transactions else { return };
        let (index, link) = (self.producers.len() - 1, self.links.len());
        self.producers[index].transactional = Some(Transactional::new(id.to_owned(), link, shape));
        self.add_link(Owner::Coordinator { index }, self.topology.coordinators.nodes[id]);
    }

    /// Reconnects if a producer's coordinator has moved.
    pub(super) fn follow_coordinator(&mut self, index: usize) {
        let Some(own) = &self.producers[index].transactional else { return };
        let (link, node) = (own.link, self.topology.coordinators.nodes[&own.id]);
        let of = &mut self.links[link];
        if core::mem::replace(&mut of.node, node) != node && of.wants_connection_at().is_none() {
            self.actions.push(Action::Disconnect { link, fault: Fault::Disconnected });
        }
    }

    /// Runs the next step of a producer's transaction, if it is transactional.
    pub(super) fn advance_transaction(&mut self, index: usize, now: Instant) {
        if let Some(own) = &self.producers[index].transactional {
            self.pump(own.link, now);
        }
    }

    /// Moves records into the producer's current transaction and queues the next coordinator
    /// request. If a rejected request is waiting to be retried, returns the time of that retry.
    pub(super) fn pump_coordinator(
        &mut self,
        link: usize,
        index: usize,
        now: Instant,
    ) -> Option<Instant> {
        let is_last = now >= self.until && self.next_arrival().is_none();
        let (producer, rules) = (&mut self.producers[index], &self.rules.producers);
        let own = producer.transactional.as_ref()?;
        let (room, retry_at) = (own.room(), own.retry_at);
        // Generate all records of a transaction at once, so that one request carries all its
        // batches. Several requests would be slower: Kafka serves them one at a time per
        // connection.
        if self.arrivals.is_none() && !is_last {
            for _ in 0..room {
                producer.accept(now, self.keys.draw(&mut self.prng), rules);
            }
        }
        producer.fill_transaction(is_last, now, rules);
        let of = &mut self.links[link];
        let at = (of.next_correlation(), now);
        if of.under_way() == 0
            && retry_at <= now
            && let Some(request) = producer.coordinator_request(&self.topology, at)
        {
            of.push(request);
            self.actions.push(Action::Write { link });
        }
        for node in 0..producer.nodes_len() {
            self.pump(self.producers[index].link_to(node), now);
        }
        (retry_at > now).then_some(retry_at)
    }
}
