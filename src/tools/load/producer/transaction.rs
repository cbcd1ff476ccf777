//! Runs a producer's transactions one at a time, like Kafka's Java client. A commit flushes all
//! records without lingering, waits for their acknowledgements, and then sends EndTxn.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use super::{Producer, ProducerRules, RETRY_AFTER};
use crate::load::link::Request;
use crate::load::observed::{Fault, Observed};
use crate::load::topology::Topology;
use crate::load::transaction_protocol::{
    ProducerProtocol, add_partitions_error, add_partitions_request, end_request, next_identity,
};
use crate::load::{CLIENT_ID, TransactionShape};
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use crate::protocol::messages::end_txn::EndTxnResponse;
use crate::protocol::{ApiKey, Array, ErrorCode, Message as _, Writer, write_request};
use crate::types::Instant;

/// Backoff after CONCURRENT_TRANSACTIONS, as in Kafka's Java client.
const CONCURRENT_RETRY_AFTER: Duration = Duration::from_millis(20);

/// The transaction state of a producer.
#[derive(Debug)]
pub(in crate::load) struct Transactional {
    pub(in crate::load) id: String,
    /// Index of the connection to the coordinator.
    pub(in crate::load) link: usize,
    /// Earliest time for the next request to the coordinator.
    pub(in crate::load) retry_at: Instant,
    shape: TransactionShape,
    /// Due time and key of each record that is waiting for room in a transaction.
    pub(super) backlog: VecDeque<(Instant, Option<u32>)>,
    current: CurrentTransaction,
}

#[derive(Debug, Default)]
struct CurrentTransaction {
    records: usize,
    lanes: BTreeSet<usize>,
    /// Partitions that the coordinator has not yet added to the transaction. The AddPartitionsToTxn
    /// request in flight covers the first `adding` entries.
    unadded: Vec<i32>,
    adding: usize,
    /// Time at which the transaction took its last record and began to commit.
    commit_began: Option<Instant>,
    /// Time at which EndTxn was first sent.
    end_sent: Option<Instant>,
}

impl Transactional {
    pub(in crate::load) fn new(id: String, link: usize, shape: TransactionShape) -> Self {
        let (backlog, current) = (VecDeque::new(), CurrentTransaction::default());
        Self { id, link, retry_at: Instant::new(0), shape, backlog, current }
    }

    /// Returns the number of records that still fit into the current transaction.
    pub(in crate::load) fn room(&self) -> usize {
        if self.is_committing() { 0 } else { self.shape.records - self.current.records }
    }

    /// The API and version of the request that is in flight.
    pub(in crate::load) fn pending(&self, topology: &Topology) -> (ApiKey, i16) {
        match self.current.end_sent {
            Some(_) => (ApiKey::EndTxn, topology.coordinators.end_version),
            None => (ApiKey::AddPartitionsToTxn, topology.coordinators.add_partitions_version),
        }
    }

    pub(super) fn is_committing(&self) -> bool {
        self.current.commit_began.is_some()
    }

    pub(super) fn holds_batches(&self) -> bool {
        !self.current.unadded.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.current.records == 0 && self.backlog.is_empty()
    }

    pub(super) fn include(&mut self, lane: usize, records: usize) {
        self.current.records += records;
        if self.current.lanes.insert(lane) && self.shape.protocol == ProducerProtocol::V1 {
            self.current.unadded.push(lane as i32);
        }
    }
}

impl Producer {
    fn transactional_mut(&mut self) -> &mut Transactional {
        self.transactional.as_mut().expect("only transactional producers have a coordinator")
    }

    /// Moves waiting records into the transaction, and begins its commit when it is full or when no
    /// more records will come.
    pub(in crate::load) fn fill_transaction(
        &mut self,
        is_last: bool,
        now: Instant,
        rules: &ProducerRules,
    ) {
        if self.transactional_mut().is_committing() {
            return;
        }
        for _ in 0..self.transactional_mut().room() {
            let Some((at, key)) = self.transactional_mut().backlog.pop_front() else { break };
            self.place(at, key, rules);
        }
        let own = self.transactional_mut();
        if own.room() == 0 || (is_last && own.current.records > 0) {
            own.current.commit_began = Some(now);
            for lane in own.current.lanes.clone() {
                self.refresh(lane, rules);
            }
        }
    }

    /// Builds the next coordinator request, if one is due. Must not be called while one is in
    /// flight.
    pub(in crate::load) fn coordinator_request(
        &mut self,
        topology: &Topology,
        (correlation, now): (i32, Instant),
    ) -> Option<Request> {
        let own = self.transactional.as_mut().filter(|_| !self.lost_identity)?;
        let is_empty =
            |at: &usize| self.lanes[*at].records.is_empty() && self.lanes[*at].again.is_empty();
        let (mut frame, client) = (Writer::new(), Some(CLIENT_ID));
        let written = if own.holds_batches() {
            own.current.adding = own.current.unadded.len();
            let name = &topology.topics[self.topic].name;
            let partitions = Array::new(&own.current.unadded);
            let topics = [AddPartitionsToTxnTopic { name, partitions }];
            let request = add_partitions_request(&own.id, self.identity, &topics);
            write_request(&mut frame, correlation, client, own.pending(topology).1, &request)
        } else if own.is_committing()
            && self.under_way == 0
            && own.current.lanes.iter().all(is_empty)
        {
            own.current.end_sent.get_or_insert(now);
            let request = end_request(&own.id, self.identity, true);
            write_request(&mut frame, correlation, client, own.pending(topology).1, &request)
        } else {
            return None;
        };
        written.expect("names are far below the limits");
        // Count the request as in flight, so the producer id and epoch stay fixed until the
        // response.
        self.under_way += 1;
        Some(Request { frame, batches: Vec::new(), correlation, is_answered: true, made_at: now })
    }

    /// Handles a lost coordinator request, which will be sent again.
    pub(in crate::load) fn coordinator_failed(&mut self) {
        self.under_way -= 1;
    }

    /// Handles the coordinator's response. Returns a flag that is true if the coordinator may have
    /// moved, and the throttle time in milliseconds. Returns `None` if the response cannot be
    /// decoded.
    pub(in crate::load) fn coordinator_answered(
        &mut self,
        (body, version): (&[u8], i16),
        now: Instant,
        rules: &ProducerRules,
        observed: &mut Observed,
    ) -> Option<(bool, i32)> {
        self.under_way -= 1;
        let current = &mut self.transactional_mut().current;
        let Some((began, sent)) = current.commit_began.zip(current.end_sent) else {
            let response = AddPartitionsToTxnResponse::decode(body, version).ok()?;
            let code = add_partitions_error(&response);
            if code == 0 {
                current.unadded.drain(..current.adding);
            }
            return Some((self.take_code(code, now, observed), response.throttle_time_ms));
        };
        let response = EndTxnResponse::decode(body, version).ok()?;
        if response.error_code == 0 {
            *current = CurrentTransaction::default();
            observed.transactions += u64::from(rules.window.contains(now));
            if rules.window.contains(began) {
                observed.commit.record(now.since(began), 1);
                observed.end_request.record(now.since(sent), 1);
            }
            if let Some(identity) = next_identity(&response) {
                self.restart_sequences(identity);
            }
        }
        Some((self.take_code(response.error_code, now, observed), response.throttle_time_ms))
    }

    /// Handles a coordinator's error code. Returns true if the coordinator may have moved.
    fn take_code(&mut self, code: i16, now: Instant, observed: &mut Observed) -> bool {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => false,
            // Not an error: Kafka returns this code at the start of most transactions.
            Some(ErrorCode::ConcurrentTransactions) => {
                self.transactional_mut().retry_at = now.after(CONCURRENT_RETRY_AFTER);
                false
            }
            known => {
                observed.fault(Fault::Refused(code));
                self.transactional_mut().retry_at = now.after(RETRY_AFTER);
                self.lost_identity |= !known.is_some_and(ErrorCode::is_retriable);
                true
            }
        }
    }

    /// Starts a new transaction after the producer has obtained a new epoch, which aborted the old
    /// transaction. The old transaction's unacknowledged records move into the new one.
    pub(super) fn restart_transaction(&mut self) {
        let Some(own) = &mut self.transactional else { return };
        for at in core::mem::take(&mut own.current).lanes {
            let lane = &self.lanes[at];
            let again: usize = lane.again.iter().map(|batch| batch.due.len()).sum();
            if again + lane.records.len() > 0 {
                own.include(at, again + lane.records.len());
            }
        }
    }
}
