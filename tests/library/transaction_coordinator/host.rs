//! A host for the transaction coordinator in which the test decides when appends and markers
//! complete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream::config::{BrokerSettings, Machine, Sources, TransactionSettings};
use millstream::coordinator::transaction::{
    MarkerId, ProducerRequest, TransactionEffect, TransactionError, TransactionMetadata,
    TransactionProtocol, TransactionRequest, TransactionResponse, TransactionStatus, Transactions,
};
use millstream::coordinator::{
    AppendFailure, AppendId, CoordinatorRecord, ReplyId, TransactionalProducer,
};
use millstream::types::{Instant, Now, ProducerId, Timestamp};

use crate::groups::cluster::Cluster;

pub type Granted = Result<TransactionalProducer, TransactionError>;

const MEMORY_BYTES: usize = 1 << 20;

pub struct TestHost {
    pub machine: Transactions,
    pub cluster: Cluster,
    /// The transactional id of the next requests.
    pub id: Arc<str>,
    pub log: Vec<CoordinatorRecord>,
    pub appends: Vec<(AppendId, CoordinatorRecord)>,
    /// Markers in flight, each with its producer and whether it commits.
    pub markers: Vec<(MarkerId, TransactionalProducer, bool)>,
    responses: BTreeMap<ReplyId, TransactionResponse>,
    settings: TransactionSettings,
    elapsed: Duration,
    requests: u64,
    producer_ids: i64,
}

impl TestHost {
    /// A loaded coordinator, and the topics `t` and `u`.
    pub fn new(first_producer_epoch: i16) -> Self {
        let machine = Machine { memory_bytes: 1 << 30, cores: 1 };
        let sources = Sources { file: None, overrides: &[], machine, strict: true };
        let defaults = BrokerSettings::resolve(&sources).unwrap().settings.transactions;
        let settings = TransactionSettings { first_producer_epoch, ..defaults };
        let mut cluster = Cluster::new();
        cluster.topic("t", 3);
        cluster.topic("u", 1);
        let mut host = Self {
            machine: Transactions::new(settings, Arc::clone(&cluster.image), MEMORY_BYTES),
            cluster,
            id: "id".into(),
            log: Vec::new(),
            appends: Vec::new(),
            markers: Vec::new(),
            responses: BTreeMap::new(),
            settings,
            elapsed: Duration::ZERO,
            requests: 0,
            producer_ids: 0,
        };
        host.restart();
        host
    }

    /// Loses everything in flight, and loads the log.
    pub fn restart(&mut self) {
        let new = Transactions::new(self.settings, Arc::clone(&self.cluster.image), MEMORY_BYTES);
        self.input(|machine, _, out| std::mem::replace(machine, new).unload(out));
        (self.appends, self.markers) = Default::default();
        for record in &self.log {
            self.machine.replay(&record.key, record.value.as_deref()).unwrap();
        }
        let early = self.send(ProducerRequest::Init { timeout_ms: 1, expected: None });
        assert_eq!(self.response(early), Some(Err(TransactionError::Loading)));
        self.input(Transactions::loaded);
    }

    fn input(&mut self, input: impl FnOnce(&mut Transactions, Now, &mut Vec<TransactionEffect>)) {
        let timestamp = Timestamp::new(1_000_000 + self.elapsed.as_millis() as i64);
        let (now, mut effects) =
            (Now::new(Instant::new(0).after(self.elapsed), timestamp), Vec::new());
        input(&mut self.machine, now, &mut effects);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<TransactionEffect>) {
        for effect in effects {
            match effect {
                TransactionEffect::Respond { reply, response } => {
                    assert_eq!(self.responses.insert(reply, response), None)
                }
                TransactionEffect::Append { id, record, .. } => self.appends.push((id, record)),
                TransactionEffect::WriteMarker { id, producer, committed, .. } => {
                    self.markers.push((id, producer, committed))
                }
                TransactionEffect::AllocateProducerId(id) => {
                    self.producer_ids += 1;
                    let new = ProducerId::new(self.producer_ids);
                    self.input(|it, now, out| it.producer_id_allocated(now, &id, new, out));
                }
                TransactionEffect::Notice(_) => {}
            }
        }
    }

    /// Lets time pass, and ends the turn.
    pub fn pass(&mut self, millis: u64) {
        self.elapsed += Duration::from_millis(millis);
        while self.machine.deadline().is_some_and(|at| at <= Instant::new(0).after(self.elapsed)) {
            self.input(Transactions::tick);
        }
    }

    /// Ends the turn and completes all appends with `result`. Returns the states that they contain.
    pub fn answer_appends(&mut self, result: Result<(), AppendFailure>) -> Vec<TransactionStatus> {
        self.pass(0);
        let appends = std::mem::take(&mut self.appends).into_iter().map(|(id, record)| {
            let decoded = TransactionMetadata::decode(&record.key, record.value.as_deref());
            let status = decoded.unwrap().unwrap().1.status;
            self.log.extend(result.is_ok().then_some(record));
            self.input(|it, now, out| it.appended(now, id, result, out));
            status
        });
        appends.collect()
    }

    pub fn commit(&mut self) -> Vec<TransactionStatus> {
        self.answer_appends(Ok(()))
    }

    /// Completes the oldest marker. Returns its producer and whether it commits.
    pub fn answer_marker(&mut self, is_done: bool) -> (TransactionalProducer, bool) {
        let (id, producer, committed) = self.markers.remove(0);
        self.input(|it, now, out| it.marker_answered(now, id, is_done, out));
        (producer, committed)
    }

    pub fn settle(&mut self) {
        while !self.commit().is_empty() || !self.markers.is_empty() {
            while !self.markers.is_empty() {
                self.answer_marker(true);
            }
        }
    }

    pub fn send(&mut self, request: ProducerRequest) -> ReplyId {
        self.requests += 1;
        let reply = ReplyId(self.requests);
        let request = TransactionRequest::Producer(Arc::clone(&self.id), request);
        self.input(|it, now, out| it.handle(now, request, reply, out));
        reply
    }

    pub fn response(&self, reply: ReplyId) -> Option<Granted> {
        self.responses.get(&reply).cloned().map(TransactionResponse::granted)
    }

    /// Sends a request and lets everything succeed.
    pub fn ask(&mut self, request: ProducerRequest) -> Granted {
        let reply = self.send(request);
        self.settle();
        self.response(reply).unwrap()
    }

    /// A request to add partitions, named as in `t/0 t/1`.
    pub fn add(&self, producer: TransactionalProducer, partitions: &str) -> ProducerRequest {
        let partitions = partitions.split(' ').map(|it| self.cluster.partition(it)).collect();
        ProducerRequest::Add { producer, partitions, protocol: TransactionProtocol::V2 }
    }
}
