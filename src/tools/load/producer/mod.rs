//! A producer that behaves like Kafka's clients. Records wait until their batch is full or the
//! linger time has passed, batches go to the partition leaders, and failed batches are retried in
//! order.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use smallvec::SmallVec;

pub(super) use self::transaction::Transactional;
use super::integrity::OffsetTally;
use super::link::{Outgoing, Request};
use super::observed::{Amount, Fault, Observed, Window};
use super::partitions::PartitionChoice;
use super::stream::RecordStream;
use super::template::Due;
use super::topology::Topic;
use crate::protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use crate::protocol::{Array, ErrorCode, Records, Writer, write_request};
use crate::record::{BatchHeader, Producer as Identity, murmur2, seal};
use crate::types::Instant;

mod transaction;

/// Size at which no more batches are added to a request. It matches the default `max.request.size`
/// of Kafka's producer.
const REQUEST_BYTES_MAX: usize = 1 << 20;
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The Produce request's `timeout_ms`: the time that the leader waits for replicas.
const REPLICATION_TIMEOUT_MS: i32 = 30_000;

/// Settings shared by all producers.
#[derive(Debug)]
pub(super) struct ProducerRules {
    pub(super) stream: RecordStream,
    pub(super) partitions: PartitionChoice,
    /// Set if records that are due together go to one partition, even if their keys differ.
    pub(super) keeps_together: bool,
    pub(super) linger: Duration,
    /// The request's `acks` field: 0, 1, or -1 for all.
    pub(super) acks: i16,
    /// A failed batch is abandoned once its first record is older than this.
    pub(super) delivery_timeout: Duration,
    pub(super) window: Window,
}

/// The producer's state for one partition.
#[derive(Debug, Default)]
struct Lane {
    /// Index of the leader in [`Producer::nodes`], or `None` if the partition has no leader.
    node: Option<usize>,
    /// Records that are not in a batch yet.
    records: VecDeque<Due>,
    /// Failed batches to retry, in their original order. While this queue is not empty, the
    /// partition has at most one batch in flight.
    again: VecDeque<Outgoing>,
    again_at: Instant,
    /// True while batches are in flight to the previous leader. Later batches must not overtake
    /// them.
    awaits_old_leader: bool,
    under_way: u32,
    next_sequence: i32,
    /// Position of the next batch in the [`RecordStream`].
    position: usize,
    /// Number of records that fill the next batch.
    full: usize,
    acknowledged: OffsetTally,
    /// The send time with which this partition is entered in `Node::waiting`, or `None` if it is
    /// not queued there.
    waits_until: Option<Instant>,
}

/// A broker and the partitions that it leads.
#[derive(Debug)]
struct Node {
    id: i32,
    link: usize,
    lanes: Vec<usize>,
    /// The partitions that have records to send, as (earliest send time, lane index).
    waiting: BTreeSet<(Instant, usize)>,
    next: usize,
}

/// A producer to one topic.
#[derive(Debug)]
pub(super) struct Producer {
    pub(super) topic: usize,
    /// The producer id and epoch, or [`Identity::NONE`] without idempotence.
    identity: Identity,
    /// True if the producer's sequence numbers no longer match the broker's. Sending pauses until
    /// the producer gets a new id or epoch.
    lost_identity: bool,
    /// True once a new producer id or epoch has been requested from the driver thread.
    asked_identity: bool,
    lanes: Vec<Lane>,
    nodes: Vec<Node>,
    /// True when running at full speed. Only full batches are then sent, and a record's latency
    /// counts from the moment its batch is sent.
    only_full: bool,
    /// Index of the partition that currently receives the records without a key.
    sticky: usize,
    /// The partitions in the order of their turns, and the turn of `sticky`.
    turns: Vec<u32>,
    turn: usize,
    next_number: u64,
    under_way: u32,
    /// Number of records that are not in a batch yet.
    pub(super) records_waiting: usize,
    /// Set when a partition may start sending to its new leader. It tells the generator to check
    /// the connections for requests to send.
    pub(super) has_resumed: bool,
    spare: Vec<Outgoing>,
    pub(super) transactional: Option<Transactional>,
}

impl Producer {
    pub(super) fn new(
        topic: usize,
        partitions: usize,
        identity: Identity,
        first: usize,
        only_full: bool,
        rules: &ProducerRules,
    ) -> Self {
        // Start each partition at a different position, so that their bytes differ.
        let positions = (0..partitions)
            .map(|it| rules.stream.first_position(first * partitions + it, only_full));
        let lanes = positions.map(|position| Lane {
            position,
            full: rules.stream.full(position),
            ..Lane::default()
        });
        let turns = rules.partitions.turns(partitions);
        // Producers that walk the same stretch of weighted turns would add up its error.
        let turn =
            if rules.partitions.weights.is_empty() { first } else { first * 97 } % turns.len();
        Self {
            topic,
            identity,
            lost_identity: false,
            asked_identity: false,
            lanes: lanes.collect(),
            nodes: Vec::new(),
            only_full,
            sticky: turns[turn] as usize,
            turns,
            turn,
            next_number: 0,
            under_way: 0,
            records_waiting: 0,
            has_resumed: false,
            spare: Vec::new(),
            transactional: None,
        }
    }

    /// Sends the following records without a key to the next partition.
    pub(super) fn next_turn(&mut self) {
        self.turn = (self.turn + 1) % self.turns.len();
        self.sticky = self.turns[self.turn] as usize;
    }

    pub(super) fn tallies(&self) -> impl Iterator<Item = OffsetTally> {
        self.lanes.iter().map(|lane| lane.acknowledged)
    }

    pub(super) fn nodes_len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn link_to(&self, node: usize) -> usize {
        self.nodes[node].link
    }

    /// Updates the partition leaders. Returns the ids of the leaders not seen before. Their
    /// connections get consecutive indexes, starting at `next_link`.
    pub(super) fn lead(
        &mut self,
        topic: &Topic,
        rules: &ProducerRules,
        next_link: usize,
    ) -> Vec<i32> {
        let mut new = Vec::new();
        for node in &mut self.nodes {
            node.lanes.clear();
            node.waiting.clear();
        }
        for (lane, leader) in topic.leaders.iter().enumerate().take(self.lanes.len()) {
            let node = (*leader >= 0 && rules.partitions.weight(lane) > 0.0).then(|| {
                let known = self.nodes.iter().position(|node| node.id == *leader);
                known.unwrap_or_else(|| {
                    let (id, link) = (*leader, next_link + new.len());
                    let (lanes, waiting) = (Vec::new(), BTreeSet::new());
                    self.nodes.push(Node { id, link, lanes, waiting, next: 0 });
                    new.push(id);
                    self.nodes.len() - 1
                })
            });
            if let Some(node) = node {
                self.nodes[node].lanes.push(lane);
            }
            let of = &mut self.lanes[lane];
            of.awaits_old_leader |=
                of.node != node && of.under_way > 0 && self.identity != Identity::NONE;
            (of.node, of.waits_until) = (node, None);
            self.refresh(lane, rules);
        }
        // Producers start at different partitions.
        for node in &mut self.nodes {
            node.next = self.sticky % node.lanes.len().max(1);
        }
        new
    }

    /// Queues a record that is due at `at`. Returns the index of the connection that may now have a
    /// request to send.
    pub(super) fn accept(
        &mut self,
        at: Instant,
        key: Option<u32>,
        rules: &ProducerRules,
    ) -> Option<usize> {
        self.records_waiting += 1;
        let Some(own) = &mut self.transactional else { return self.place(at, key, rules) };
        own.backlog.push_back((at, key));
        (!own.is_committing()).then_some(own.link)
    }

    /// Appends a record to its partition's queue. Returns the index of the connection to the leader
    /// if the partition's send time may have changed.
    fn place(&mut self, at: Instant, key: Option<u32>, rules: &ProducerRules) -> Option<usize> {
        let index = match key {
            Some(key) if !rules.keeps_together => {
                let hash = murmur2(&super::keys::key_bytes(key)) & 0x7fff_ffff;
                self.turns[(hash % self.turns.len() as u32) as usize] as usize
            }
            _ => self.sticky,
        };
        let full = self.lanes[index].full;
        let lane = &mut self.lanes[index];
        lane.records.push_back(Due { at, key: key.unwrap_or(0) });
        if let Some(own) = &mut self.transactional {
            own.include(index, 1);
        }
        let count = lane.records.len();
        if key.is_none() && count >= full && count.is_multiple_of(full) && !rules.keeps_together {
            self.next_turn();
        }
        if count != 1 && count != full {
            return None;
        }
        self.refresh(index, rules);
        self.lanes[index].node.map(|node| self.nodes[node].link)
    }

    /// Recomputes when partition `index` may next send a batch, and updates the partition's entry
    /// in its leader's `waiting` queue.
    fn refresh(&mut self, index: usize, rules: &ProducerRules) {
        let lane = &mut self.lanes[index];
        let Some(node) = lane.node else { return };
        let full = lane.full;
        let flushes = self.transactional.as_ref().is_some_and(Transactional::is_committing);
        let wanted = match (lane.again.is_empty(), lane.records.front()) {
            _ if lane.awaits_old_leader => None,
            (false, _) => (lane.under_way == 0).then_some(lane.again_at),
            (true, Some(record)) if lane.records.len() >= full || flushes => Some(record.at),
            (true, _) if self.only_full => None,
            (true, record) => record.map(|record| record.at.after(rules.linger)),
        };
        if lane.waits_until == wanted {
            return;
        }
        let waiting = &mut self.nodes[node].waiting;
        if let Some(before) = lane.waits_until {
            waiting.remove(&(before, index));
        }
        lane.waits_until = wanted;
        waiting.extend(wanted.map(|at| (at, index)));
    }

    /// Tells the producer that no more records will come. If it sends only full batches, it drops
    /// the records left over in incomplete ones.
    pub(super) fn stop(&mut self, rules: &ProducerRules) {
        if self.only_full {
            self.records_waiting = 0;
            self.lanes.iter_mut().for_each(|lane| lane.records.clear());
            (0..self.lanes.len()).for_each(|lane| self.refresh(lane, rules));
        }
    }

    /// Returns the earliest time at which a batch may be sent to the node.
    pub(super) fn next_at(&self, node: usize) -> Option<Instant> {
        let next = self.nodes[node].waiting.first().map(|(at, _)| *at);
        let is_held = self.transactional.as_ref().is_some_and(Transactional::holds_batches);
        next.filter(|_| !self.lost_identity && !is_held)
    }

    /// Collects the batches that are ready for a node into one request.
    pub(super) fn request(
        &mut self,
        node: usize,
        now: Instant,
        rules: &ProducerRules,
    ) -> Vec<Outgoing> {
        let (mut batches, mut bytes, mut taken) = (Vec::new(), 0, Vec::new());
        while let Some(at) = self.next_at(node)
            && at <= now
            && bytes < REQUEST_BYTES_MAX
        {
            let (_, lane) = self.nodes[node].waiting.pop_first().expect("there is a next one");
            self.lanes[lane].waits_until = None;
            let batch = self.carry(lane, now, rules);
            bytes += batch.bytes.len();
            batches.push(batch);
            // Requeue the partition after the loop: a request holds only one batch per partition.
            taken.push(lane);
        }
        for lane in taken {
            self.refresh(lane, rules);
        }
        batches
    }

    /// Generates a full batch of records, due now, for the node's next partition.
    pub(super) fn fill(&mut self, node: usize, now: Instant, rules: &ProducerRules) {
        let node = &mut self.nodes[node];
        for _ in 0..node.lanes.len() {
            node.next = (node.next + 1) % node.lanes.len();
            let index = node.lanes[node.next];
            let lane = &mut self.lanes[index];
            if lane.again.is_empty() && !lane.awaits_old_leader {
                let full = lane.full;
                lane.records.extend(core::iter::repeat_n(Due { at: now, key: 0 }, full));
                self.records_waiting += full;
                return self.refresh(index, rules);
            }
        }
    }

    fn carry(&mut self, index: usize, now: Instant, rules: &ProducerRules) -> Outgoing {
        let lane = &mut self.lanes[index];
        lane.under_way += 1;
        self.under_way += 1;
        if let Some(batch) = lane.again.pop_front() {
            return batch;
        }
        let count = lane.records.len().min(lane.full);
        self.records_waiting -= count;
        if self.only_full {
            lane.records.range_mut(..count).for_each(|record| record.at = now);
        }
        let mut batch = self.spare.pop().unwrap_or_default();
        let sequence = if self.identity == Identity::NONE { -1 } else { lane.next_sequence };
        lane.next_sequence = lane.next_sequence.wrapping_add(count as i32) & i32::MAX;
        let identity = Identity { base_sequence: sequence, ..self.identity };
        let records = lane.records.range(..count).copied();
        lane.position = rules.stream.write(lane.position, records, identity, &mut batch);
        lane.full = rules.stream.full(lane.position);
        batch.due.clear();
        batch.due.extend(lane.records.drain(..count).map(|record| record.at));
        batch.partition = index as i32;
        batch.number = self.next_number;
        self.next_number += 1;
        if self.sticky == index && !rules.keeps_together {
            self.next_turn();
        }
        batch
    }

    /// Handles the broker's response for a batch. Returns true if the leader may have changed.
    pub(super) fn answered(
        &mut self,
        batch: Outgoing,
        answer: &PartitionProduceResponse<'_>,
        now: Instant,
        rules: &ProducerRules,
        observed: &mut Observed,
    ) -> bool {
        let code = ErrorCode::from_code(answer.error_code);
        if matches!(code, Some(ErrorCode::None | ErrorCode::DuplicateSequenceNumber)) {
            let tally = &mut self.lanes[batch.partition as usize].acknowledged;
            tally.acknowledge(answer.base_offset, batch.due.len() as u64);
            self.acknowledged(batch, now, rules, observed);
            return false;
        }
        observed.fault(Fault::Refused(answer.error_code));
        let first_failed = self.lanes[batch.partition as usize].again.front();
        let after_another = first_failed.is_some_and(|other| other.number < batch.number);
        match code {
            Some(
                ErrorCode::OutOfOrderSequenceNumber
                | ErrorCode::UnknownProducerId
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::ProducerFenced
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable,
            ) => {
                // These errors are expected if an earlier batch failed. Otherwise the producer
                // needs a new id or epoch.
                self.lost_identity |= !after_another;
                self.failed(batch, now, rules, observed);
                false
            }
            Some(code) if code.is_retriable() => {
                self.failed(batch, now, rules, observed);
                code != ErrorCode::ConcurrentTransactions
            }
            _ => {
                // Refused records have no latency. Objectives count them as the slowest.
                observed.faults_of(Fault::GivenUp, batch.due.len() as u64);
                self.skip(&batch, rules);
                false
            }
        }
    }

    /// Completes a batch that was acknowledged, or sent with `acks=0`.
    pub(super) fn acknowledged(
        &mut self,
        batch: Outgoing,
        now: Instant,
        rules: &ProducerRules,
        observed: &mut Observed,
    ) {
        let (records, bytes) = (batch.due.len() as u64, batch.payload_bytes);
        observed.acknowledged += Amount { records, bytes };
        observed.batches += 1;
        observed.waited(&batch.due, now, rules.window);
        self.settled(batch.partition as usize, rules);
        self.spare.push(batch);
    }

    /// Queues a failed batch for a retry ahead of later batches, unless its delivery timeout has
    /// passed.
    pub(super) fn failed(
        &mut self,
        batch: Outgoing,
        now: Instant,
        rules: &ProducerRules,
        observed: &mut Observed,
    ) {
        if now.since(batch.due[0]) > rules.delivery_timeout {
            observed.give_up(&batch.due, now, rules.window);
            return self.skip(&batch, rules);
        }
        let index = batch.partition as usize;
        let lane = &mut self.lanes[index];
        let place = lane.again.partition_point(|other| other.number < batch.number);
        lane.again.insert(place, batch);
        lane.again_at = now.after(RETRY_AFTER);
        self.settled(index, rules);
    }

    /// Drops a batch permanently. With idempotence this leaves a gap in the sequence numbers, so
    /// the producer then needs a new id or epoch.
    fn skip(&mut self, batch: &Outgoing, rules: &ProducerRules) {
        self.lost_identity |= self.identity != Identity::NONE;
        self.settled(batch.partition as usize, rules);
    }

    fn settled(&mut self, index: usize, rules: &ProducerRules) {
        let lane = &mut self.lanes[index];
        lane.under_way -= 1;
        self.under_way -= 1;
        let resumes = lane.under_way == 0 && core::mem::take(&mut lane.awaits_old_leader);
        self.has_resumed |= resumes;
        if resumes || !lane.again.is_empty() {
            self.refresh(index, rules);
        }
    }

    /// Returns true if a new producer id or epoch should be requested now: the current one is
    /// unusable, nothing is in flight, and no request has been made yet.
    pub(super) fn asks_identity(&mut self) -> bool {
        let asks = self.lost_identity && self.under_way == 0 && !self.asked_identity;
        self.asked_identity |= asks;
        asks
    }

    /// Switches to a new producer id and epoch, and restarts the sequence numbers at zero.
    pub(super) fn identify(&mut self, identity: Identity) {
        (self.lost_identity, self.asked_identity) = (false, false);
        self.restart_sequences(identity);
        self.restart_transaction();
    }

    fn restart_sequences(&mut self, identity: Identity) {
        self.identity = identity;
        for lane in &mut self.lanes {
            lane.next_sequence = 0;
            for batch in &mut lane.again {
                let header = BatchHeader::decode(&batch.bytes).expect("written here");
                let header = BatchHeader {
                    producer_id: identity.id,
                    producer_epoch: identity.epoch,
                    base_sequence: lane.next_sequence,
                    ..header
                };
                lane.next_sequence =
                    lane.next_sequence.wrapping_add(header.record_count) & i32::MAX;
                seal(header, &mut batch.bytes);
            }
        }
    }

    /// Discards all waiting records and returns their due times.
    pub(super) fn abandon(&mut self) -> Vec<Instant> {
        (self.records_waiting, self.under_way) = (0, 0);
        let mut due = Vec::new();
        for lane in &mut self.lanes {
            lane.under_way = 0;
            due.extend(lane.again.drain(..).flat_map(|batch| batch.due));
            due.extend(lane.records.drain(..).map(|record| record.at));
        }
        if let Some(own) = &mut self.transactional {
            due.extend(own.backlog.drain(..).map(|(at, _)| at));
        }
        due
    }

    /// Returns true once all accepted records are acknowledged or abandoned.
    pub(super) fn is_idle(&self) -> bool {
        self.under_way == 0
            && self.records_waiting == 0
            && self.transactional.as_ref().is_none_or(Transactional::is_idle)
            && self.lanes.iter().all(|lane| lane.again.is_empty())
    }
}

/// Encodes a Produce request for these batches into the empty `frame`.
pub(super) fn produce_request(
    mut frame: Writer,
    batches: Vec<Outgoing>,
    (topic, transactional_id): (&Topic, Option<&str>),
    (version, acks): (i16, i16),
    (correlation, now): (i32, Instant),
) -> Request {
    let partitions: SmallVec<PartitionProduceData<'_>, 8> = batches
        .iter()
        .map(|batch| PartitionProduceData {
            index: batch.partition,
            records: Some(Records::Cut { bytes: batch.bytes.len() }),
        })
        .collect();
    let topics = [TopicProduceData {
        name: &topic.name,
        topic_id: topic.id,
        partition_data: Array::new(&partitions),
    }];
    let request = ProduceRequest {
        transactional_id,
        acks,
        timeout_ms: REPLICATION_TIMEOUT_MS,
        topic_data: Array::new(&topics),
        ..Default::default()
    };
    write_request(&mut frame, correlation, Some(super::CLIENT_ID), version, &request)
        .expect("names and batches are far below the limits");
    Request { frame, batches, correlation, is_answered: acks != 0, made_at: now }
}
