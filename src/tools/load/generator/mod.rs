//! The producers and consumers of one thread, as a state machine without I/O. Its inputs are the
//! time, connection events and responses. Its outputs are bytes to write and [`Action`]s.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use self::sharing::TeamPass;
use super::arrivals::Arrivals;
use super::consumer::{Consumer, ConsumerRules};
use super::keys::{KeyDrawer, Keys};
use super::link::{Link, Outgoing};
use super::observed::{Fault, Observed, PhaseBounds};
use super::producer::{Producer, ProducerRules, produce_request};
use super::share_reader::ShareReader;
use super::share_session::ShareFetchLimits;
use super::topology::Topology;
use super::workload::TransactionShape;
use crate::prng::Prng;
use crate::protocol::messages::fetch::FetchResponse;
use crate::protocol::messages::produce::ProduceResponse;
use crate::protocol::{ApiKey, Message as _, ResponseHeader, Writer};
use crate::record::Producer as Identity;
use crate::types::{Instant, Offset};

mod coordinators;
mod scenario;
mod sharing;

/// Maximum number of generated records waiting to be batched. At this limit, generation pauses.
/// Later records keep their scheduled due times, and use no memory until they are generated.
const RECORDS_WAITING_MAX: usize = 4 << 20;
/// How long the generator may delay a wake-up for a due record, so that one wake-up handles several
/// records. The delay never exceeds the linger time.
const GATHERING: Duration = Duration::from_micros(100);
/// The default `request.timeout.ms` of Kafka's clients.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// An I/O operation or cluster lookup that a generator asks its driver (the thread that runs it) to
/// perform. A `link` is the index of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Open a connection to the node, in place of the one that the link may have.
    Connect { link: usize, node: i32 },
    /// Close a connection, and then call [`Generator::closed`].
    Disconnect { link: usize, fault: Fault },
    /// Write the connection's pending bytes.
    Write { link: usize },
    /// Refresh the metadata, because leaders may have changed.
    LearnTopology,
    /// Obtain a new producer id or epoch for the producer.
    Identify { producer: usize },
    /// Look up a new position for a consumer whose offset is out of range.
    Locate { consumer: usize, partition: i32 },
    /// Create the share groups of a team's first `passes` passes.
    PrepareShareGroups { team: usize, passes: usize },
    /// End the run, because a broker has denied a request with this error code.
    Denied { api: ApiKey, code: i16 },
}

#[derive(Clone, Copy, Debug)]
enum Owner {
    Producer {
        index: usize,
        node: usize,
    },
    Consumer {
        index: usize,
        node: usize,
    },
    ShareReader {
        index: usize,
        node: usize,
    },
    /// A producer's connection to its transaction coordinator.
    Coordinator {
        index: usize,
    },
}

/// Settings shared by all generators of a run.
#[derive(Debug)]
pub struct Rules {
    pub(super) producers: ProducerRules,
    pub(super) consumers: ConsumerRules,
    pub(super) share_limits: Option<ShareFetchLimits>,
    pub(super) keys: Keys,
    pub(super) transactions: Option<TransactionShape>,
    /// Maximum number of requests in flight from one producer to one broker.
    pub(super) in_flight_max: usize,
    pub phases: PhaseBounds,
    /// The phases in which the consumers do not fetch.
    pub(super) paused_phases: Vec<usize>,
}

/// The producers and consumers of one thread.
#[derive(Debug)]
pub struct Generator {
    rules: Arc<Rules>,
    topology: Arc<Topology>,
    /// The schedule of due times, or `None` in a closed loop (sending as fast as possible).
    arrivals: Option<Arrivals>,
    keys: KeyDrawer,
    prng: Prng,
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
    share_readers: Vec<ShareReader>,
    /// The teams of the share consumers, by their index in the run.
    teams: BTreeMap<usize, TeamPass>,
    /// The producer that the next record goes to.
    next_producer: usize,
    links: Vec<Link>,
    owners: Vec<Owner>,
    /// Min-heap of (wake-up time, link index).
    timers: BinaryHeap<Reverse<(Instant, usize)>>,
    start: Instant,
    /// True while consumers wait for a backlog to build up.
    holds_consumers: bool,
    /// Records due at or after this time are not generated.
    until: Instant,
    /// True while `RECORDS_WAITING_MAX` records are waiting, which pauses the schedule.
    is_full: bool,
    /// The end of the last such pause. The cluster caused it, so it is no delay of the generator.
    resumed_at: Instant,
    next_check: Instant,
    /// Pool of request buffers for reuse.
    frames: Vec<Writer>,
    observed: Observed,
    actions: Vec<Action>,
}

impl Generator {
    /// Creates a generator that has no producers or consumers yet. Once added, they connect
    /// immediately, but producers send nothing before `start`. Without an `arrivals` schedule,
    /// producers send as fast as possible.
    pub fn new(
        rules: Arc<Rules>,
        topology: Arc<Topology>,
        start: Instant,
        arrivals: Option<Arrivals>,
        seed: u64,
    ) -> Self {
        Self {
            keys: KeyDrawer::new(rules.keys, seed),
            until: rules.producers.window.until,
            is_full: false,
            resumed_at: start,
            rules,
            topology,
            arrivals,
            prng: Prng::new(seed),
            producers: Vec::new(),
            consumers: Vec::new(),
            share_readers: Vec::new(),
            teams: BTreeMap::new(),
            next_producer: 0,
            links: Vec::new(),
            owners: Vec::new(),
            timers: BinaryHeap::new(),
            start,
            holds_consumers: false,
            next_check: Instant::new(0),
            frames: Vec::new(),
            observed: Observed::default(),
            actions: Vec::new(),
        }
    }

    /// Adds a producer for a topic. `first` selects the partition of its first batch.
    pub fn add_producer(&mut self, topic: usize, identity: Identity, first: usize) {
        let partitions = self.topology.topics[topic].leaders.len();
        let only_full = self.fills_batches();
        self.producers.push(Producer::new(
            topic,
            partitions,
            identity,
            first,
            only_full,
            &self.rules.producers,
        ));
        self.lead_producer(self.producers.len() - 1);
    }

    /// Returns true if producers send only full batches, which is the case when they run at full
    /// speed without transactions.
    fn fills_batches(&self) -> bool {
        self.arrivals.is_none() && self.rules.transactions.is_none()
    }

    /// Adds a consumer for partitions of a topic, each with its start offset.
    pub fn add_consumer(&mut self, topic: usize, partitions: &[(i32, Offset)]) {
        self.consumers.push(Consumer::new(topic, partitions));
        self.lead_consumer(self.consumers.len() - 1);
    }

    /// Pauses consumers until [`Generator::release_consumers`] is called.
    pub fn hold_consumers(&mut self) {
        self.holds_consumers = true;
    }

    /// Starts the consumers paused by [`Generator::hold_consumers`].
    pub fn release_consumers(&mut self, now: Instant) {
        self.holds_consumers = false;
        self.pump_all(now);
    }

    fn lead_producer(&mut self, index: usize) {
        let producer = &mut self.producers[index];
        let topic = &self.topology.topics[producer.topic];
        let known = producer.nodes_len();
        let new = producer.lead(topic, &self.rules.producers, self.links.len());
        for (node, id) in (known..).zip(new) {
            self.add_link(Owner::Producer { index, node }, id);
        }
        self.follow_coordinator(index);
    }

    fn lead_consumer(&mut self, index: usize) {
        let consumer = &mut self.consumers[index];
        let known = consumer.nodes_len();
        let new = consumer.lead(&self.topology.topics[consumer.topic]);
        for (node, id) in (known..).zip(new) {
            self.add_link(Owner::Consumer { index, node }, id);
        }
    }

    fn add_link(&mut self, owner: Owner, node: i32) {
        self.owners.push(owner);
        self.links.push(Link::new(node));
        self.pump_at(Instant::new(0), self.links.len() - 1);
    }

    /// Generates the records that are due and handles expired timers.
    pub fn turn(&mut self, now: Instant) {
        self.take_arrivals(now);
        self.begin_share_passes();
        if now >= self.until {
            self.stop(now);
        }
        while let Some(Reverse((at, link))) = self.timers.peek().copied()
            && at <= now
        {
            self.timers.pop();
            // Skip a heap entry that is stale because the link's timer has been rescheduled.
            if self.links[link].timer == Some(at) {
                self.links[link].timer = None;
                self.pump(link, now);
            }
        }
        if self.next_check <= now {
            self.next_check = now.after(CHECK_EVERY);
            self.check_links(now);
        }
    }

    /// Closes connections whose request has timed out. Also closes an unresponsive connection early
    /// if its node is no longer a leader or coordinator, so that its requests can go to the new
    /// one. Requests new metadata if any node looks unavailable.
    fn check_links(&mut self, now: Instant) {
        let mut is_in_doubt = self.topology.needs(-1);
        for (link, of) in self.links.iter().enumerate() {
            let waited = of.waits_since().map_or(Duration::ZERO, |since| now.since(since));
            let is_silent = waited > CHECK_EVERY;
            if waited > RESPONSE_TIMEOUT || (is_silent && !self.topology.needs(of.node)) {
                self.actions.push(Action::Disconnect { link, fault: Fault::Unanswered });
            }
            let is_missed = !of.is_open() && now > self.start && self.topology.needs(of.node);
            is_in_doubt |= is_silent || is_missed;
        }
        if is_in_doubt {
            self.actions.push(Action::LearnTopology);
        }
    }

    fn take_arrivals(&mut self, now: Instant) {
        let Some(arrivals) = &mut self.arrivals else { return };
        let mut waiting: usize = self.producers.iter().map(|it| it.records_waiting).sum();
        let mut touched = Vec::new();
        if self.is_full {
            self.resumed_at = now;
        }
        while arrivals.next() <= now
            && arrivals.next() < self.until
            && waiting < RECORDS_WAITING_MAX
        {
            let at = arrivals.next();
            let is_last_of_its_time = arrivals.advance();
            if self.rules.producers.window.contains(at) {
                self.observed.of_phase(at).schedule_lag.record_wait(
                    at.max(self.resumed_at),
                    now,
                    1,
                );
            }
            let key = self.keys.draw(&mut self.prng);
            let producer = &mut self.producers[self.next_producer];
            touched.extend(producer.accept(at, key, &self.rules.producers));
            if is_last_of_its_time {
                if self.rules.producers.keeps_together {
                    producer.next_turn();
                }
                let next = self.next_producer + 1;
                self.next_producer = if next < self.producers.len() { next } else { 0 };
            }
            waiting += 1;
        }
        self.is_full = waiting == RECORDS_WAITING_MAX;
        for link in touched {
            self.pump(link, now);
        }
    }

    /// Returns the due time of the next record, or `None` if no more are scheduled.
    fn next_arrival(&self) -> Option<Instant> {
        self.arrivals.as_ref().map(Arrivals::next).filter(|at| *at < self.until)
    }

    /// Returns the latest time at which [`Generator::turn`] must be called again.
    pub fn deadline(&self) -> Instant {
        let timer = self.timers.peek().map_or(self.next_check, |Reverse((at, _))| *at);
        let gathering = GATHERING.min(self.rules.producers.linger);
        let next = self.next_arrival().filter(|_| !self.is_full);
        let next = next.map_or(self.next_check, |at| at.after(gathering));
        timer.min(next).min(self.next_check)
    }

    /// Sets a timer to call `pump` for the connection `link` at time `at`, unless an earlier timer
    /// is set.
    fn pump_at(&mut self, at: Instant, link: usize) {
        let timer = &mut self.links[link].timer;
        if timer.is_none_or(|earlier| at < earlier) {
            *timer = Some(at);
            self.timers.push(Reverse((at, link)));
        }
    }

    /// Does the next work for the connection `link`: opens it if needed, or queues the requests
    /// that are ready.
    fn pump(&mut self, link: usize, now: Instant) {
        let of = &mut self.links[link];
        if let Some(at) = of.wants_connection_at() {
            if !self.topology.needs(of.node) {
                return;
            }
            if at > now {
                return self.pump_at(at, link);
            }
            of.opening();
            let node = of.node;
            return self.actions.push(Action::Connect { link, node });
        }
        if !of.is_open() {
            return;
        }
        if of.throttled_until > now {
            let at = of.throttled_until;
            return self.pump_at(at, link);
        }
        let next = match self.owners[link] {
            Owner::Producer { .. } | Owner::Coordinator { .. } if now < self.start => {
                Some(self.start)
            }
            Owner::Coordinator { index } => self.pump_coordinator(link, index, now),
            Owner::Producer { index, node } => self.pump_producer(link, (index, node), now),
            Owner::Consumer { index, node } => self.pump_consumer(link, (index, node), now),
            Owner::ShareReader { index, node } => self.pump_share_reader(link, (index, node), now),
        };
        if let Some(at) = next {
            self.pump_at(at, link);
        }
    }

    /// Queues Produce requests up to the in-flight limit. Returns the time at which the next batch
    /// will be ready, if there is room to send it.
    fn pump_producer(
        &mut self,
        link: usize,
        (index, node): (usize, usize),
        now: Instant,
    ) -> Option<Instant> {
        let is_closed_loop = self.fills_batches() && now < self.until;
        let rules = &self.rules.producers;
        let producer = &mut self.producers[index];
        let topic = &self.topology.topics[producer.topic];
        let version = self.topology.produce_version;
        let mut wrote = false;
        while self.links[link].under_way() < self.rules.in_flight_max {
            if is_closed_loop && producer.next_at(node).is_none_or(|at| at > now) {
                if self.rules.keys == Keys::None {
                    producer.fill(node, now, rules);
                } else {
                    // Add records until one of this node's partitions has a batch ready.
                    while producer.next_at(node).is_none_or(|at| at > now)
                        && producer.records_waiting < RECORDS_WAITING_MAX
                    {
                        producer.accept(now, self.keys.draw(&mut self.prng), rules);
                    }
                }
            }
            let batches = producer.request(node, now, rules);
            if batches.is_empty() {
                break;
            }
            let of = &mut self.links[link];
            let correlation = of.next_correlation();
            let (frame, how) = (self.frames.pop().unwrap_or_default(), (version, rules.acks));
            let id = producer.transactional.as_ref().map(|own| own.id.as_str());
            of.push(produce_request(frame, batches, (topic, id), how, (correlation, now)));
            wrote = true;
        }
        if wrote {
            self.actions.push(Action::Write { link });
        }
        let room = self.links[link].under_way() < self.rules.in_flight_max;
        producer.next_at(node).filter(|_| room)
    }

    fn pump_consumer(
        &mut self,
        link: usize,
        (index, node): (usize, usize),
        now: Instant,
    ) -> Option<Instant> {
        let consumer = &mut self.consumers[index];
        let of = &mut self.links[link];
        let may_ask = of.under_way() == 0 && !self.holds_consumers;
        let at = consumer.next_at(node).filter(|_| may_ask)?;
        if at > now {
            return Some(at);
        }
        let topic = &self.topology.topics[consumer.topic];
        let (rules, version) = (&self.rules.consumers, self.topology.fetch_version);
        let at = (of.next_correlation(), now);
        let frame = self.frames.pop().unwrap_or_default();
        of.push(consumer.request(frame, node, topic, rules, version, at));
        self.actions.push(Action::Write { link });
        None
    }

    /// Handles a newly established connection.
    pub fn opened(&mut self, link: usize, now: Instant) {
        self.links[link].opened();
        self.pump(link, now);
    }

    /// Adds no requests to an open connection until [`Generator::opened`] is called again. Its
    /// pending requests go on.
    pub fn pause(&mut self, link: usize) {
        self.links[link].opening();
    }

    /// Returns true if a connection has requests that are not yet written or answered.
    pub fn has_pending(&self, link: usize) -> bool {
        self.links[link].under_way() > 0
    }

    /// Handles a connection that was closed or could not be established.
    pub fn closed(&mut self, link: usize, fault: Fault, now: Instant) {
        self.observed.fault(fault);
        self.actions.push(Action::LearnTopology);
        let requests = self.links[link].closed(now);
        match self.owners[link] {
            Owner::Producer { index, .. } => {
                let producer = &mut self.producers[index];
                for batch in requests.into_iter().flat_map(|request| request.batches) {
                    producer.failed(batch, now, &self.rules.producers, &mut self.observed);
                }
                self.ask_identity(index);
            }
            Owner::Consumer { index, node } => self.consumers[index].disconnected(node),
            Owner::ShareReader { index, node } => self.share_readers[index].disconnected(node),
            Owner::Coordinator { index } => {
                if !requests.is_empty() {
                    self.producers[index].coordinator_failed();
                }
                self.ask_identity(index);
            }
        }
        self.pump(link, now);
    }

    /// Returns the pending bytes to write to a connection.
    pub fn outgoing(&self, link: usize) -> impl Iterator<Item = &[u8]> {
        self.links[link].outgoing()
    }

    pub fn written(&mut self, link: usize, bytes: usize, now: Instant) {
        let done = self.links[link].written(bytes);
        let Owner::Producer { index, .. } = self.owners[link] else { return };
        if done.is_empty() {
            return;
        }
        for batch in done.into_iter().flat_map(|request| request.batches) {
            let producer = &mut self.producers[index];
            producer.acknowledged(batch, now, &self.rules.producers, &mut self.observed);
        }
        self.observed.requests += 1;
        self.pump_at(now, link);
    }

    /// Handles a response frame, given without its length prefix.
    pub fn received(&mut self, link: usize, frame: &[u8], now: Instant) {
        if self.answered(link, frame, now).is_none() {
            self.actions.push(Action::Disconnect { link, fault: Fault::Malformed });
        }
    }

    /// Processes a response. Returns `None` if the frame is not a valid response to the oldest
    /// request.
    fn answered(&mut self, link: usize, frame: &[u8], now: Instant) -> Option<()> {
        let (api, version) = match self.owners[link] {
            Owner::Producer { .. } => (ApiKey::Produce, self.topology.produce_version),
            Owner::Consumer { .. } => (ApiKey::Fetch, self.topology.fetch_version),
            Owner::ShareReader { .. } => (ApiKey::ShareFetch, self.topology.share_fetch_version),
            Owner::Coordinator { index } => {
                self.producers[index].transactional.as_ref()?.pending(&self.topology)
            }
        };
        let (header, body) = ResponseHeader::split_frame(frame, api, version).ok()?;
        let mut request = self.links[link].answered(header.correlation_id)?;
        // Coordinator requests do not take their buffers from the pool, so they return none to it.
        if matches!(api, ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch) {
            request.frame.clear();
            self.frames.push(request.frame);
        }
        let (moved, throttle_ms) = match self.owners[link] {
            Owner::Producer { index, .. } => {
                let response = ProduceResponse::decode(body, version).ok()?;
                let moved = self.produced(index, request.batches, &response, now);
                self.ask_identity(index);
                (moved, response.throttle_time_ms)
            }
            Owner::Coordinator { index } => {
                let (producer, rules) = (&mut self.producers[index], &self.rules.producers);
                let outcome = producer.coordinator_answered(
                    (body, version),
                    now,
                    rules,
                    &mut self.observed,
                )?;
                self.ask_identity(index);
                outcome
            }
            Owner::Consumer { index, node } => {
                let response = FetchResponse::decode(body, version).ok()?;
                let (consumer, rules) = (&mut self.consumers[index], &self.rules.consumers);
                let moved = consumer.answered(node, &response, now, rules, &mut self.observed);
                if moved {
                    let lost = consumer.lost().into_iter();
                    let locate = |partition| Action::Locate { consumer: index, partition };
                    self.actions.extend(lost.map(locate));
                }
                (moved, response.throttle_time_ms)
            }
            Owner::ShareReader { index, node } => self.share_fetched((index, node), body, now)?,
        };
        self.actions.extend(self.observed.denial.take().map(|code| Action::Denied { api, code }));
        if moved {
            self.actions.push(Action::LearnTopology);
        }
        if throttle_ms > 0 {
            let throttle = Duration::from_millis(throttle_ms.unsigned_abs().into());
            self.observed.throttled += throttle;
            self.links[link].throttled_until = now.after(throttle);
        }
        self.pump(link, now);
        if let Owner::Producer { index, .. } = self.owners[link] {
            self.advance_transaction(index, now);
            if core::mem::take(&mut self.producers[index].has_resumed) {
                self.pump_all(now);
            }
        }
        Some(())
    }

    /// Handles a Produce response. Returns true if leaders may have changed.
    fn produced(
        &mut self,
        index: usize,
        mut batches: Vec<Outgoing>,
        response: &ProduceResponse<'_>,
        now: Instant,
    ) -> bool {
        let (producer, rules) = (&mut self.producers[index], &self.rules.producers);
        let mut moved = false;
        self.observed.requests += 1;
        // Responses are in request order. Reversing lets each matching batch be removed from the
        // end.
        batches.reverse();
        for answer in response.responses.iter().flat_map(|topic| topic.partition_responses) {
            let found = batches.iter().rposition(|batch| batch.partition == answer.index);
            let Some(at) = found else { continue };
            let batch = batches.swap_remove(at);
            moved |= producer.answered(batch, &answer, now, rules, &mut self.observed);
        }
        for batch in batches {
            self.observed.fault(Fault::Malformed);
            producer.failed(batch, now, rules, &mut self.observed);
        }
        moved
    }

    fn ask_identity(&mut self, producer: usize) {
        if self.producers[producer].asks_identity() {
            if self.rules.transactions.is_some() {
                self.observed.fault(Fault::Aborted);
            }
            self.actions.push(Action::Identify { producer });
        }
    }

    pub fn identify(&mut self, producer: usize, identity: Identity, now: Instant) {
        self.producers[producer].identify(identity);
        self.pump_all(now);
    }

    /// Sets a consumer's position in a partition.
    pub fn seek(&mut self, consumer: usize, partition: i32, position: Offset, now: Instant) {
        self.consumers[consumer].seek(partition, position);
        self.pump_all(now);
    }

    /// Applies new cluster metadata. The topics and partitions must be unchanged.
    pub fn learn_topology(&mut self, topology: Arc<Topology>, now: Instant) {
        self.topology = topology;
        self.next_check = self.next_check.min(now.after(CHECK_EVERY / 5));
        (0..self.producers.len()).for_each(|index| self.lead_producer(index));
        (0..self.consumers.len()).for_each(|index| self.lead_consumer(index));
        (0..self.share_readers.len()).for_each(|index| self.lead_share_reader(index));
        self.pump_all(now);
    }

    fn pump_all(&mut self, now: Instant) {
        (0..self.links.len()).for_each(|link| self.pump(link, now));
    }

    /// Stops generating records. Records that are already due are still sent.
    pub fn stop(&mut self, now: Instant) {
        self.until = self.until.min(now);
        self.producers.iter_mut().for_each(|producer| producer.stop(&self.rules.producers));
        (0..self.producers.len()).for_each(|index| self.advance_transaction(index, now));
    }

    /// Returns true once all records are acknowledged or abandoned.
    pub fn is_idle(&self) -> bool {
        self.next_arrival().is_none() && self.producers.iter().all(Producer::is_idle)
    }

    /// Abandons all unacknowledged records. The time that each has waited so far is recorded as its
    /// latency, although the true latency would be higher.
    pub fn abandon(&mut self, now: Instant) {
        let rules = Arc::clone(&self.rules);
        // The limit keeps an absurd rate from holding up the end.
        for _ in 0..4 * RECORDS_WAITING_MAX {
            let Some(at) = self.next_arrival() else { break };
            self.observed.give_up(&[at], now, rules.producers.window);
            self.arrivals.as_mut().map(Arrivals::advance);
        }
        for link in &mut self.links {
            for batch in link.closed(now).into_iter().flat_map(|request| request.batches) {
                self.observed.give_up(&batch.due, now, rules.producers.window);
            }
        }
        for due in self.producers.iter_mut().flat_map(Producer::abandon) {
            self.observed.give_up(&[due], now, rules.producers.window);
        }
    }

    /// Takes the pending actions for the driver.
    pub fn take_actions(&mut self) -> Vec<Action> {
        core::mem::take(&mut self.actions)
    }

    /// Takes the measurements made since the previous call.
    pub fn take_observed(&mut self) -> Observed {
        core::mem::take(&mut self.observed)
    }
}
