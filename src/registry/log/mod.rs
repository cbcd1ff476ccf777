//! Reads `_schemas` and appends to it, at whichever broker leads it.
//!
//! A change is decided from committed records up to a position. The leader appends it only if its
//! log ends there, and only in the leader epoch in which it has confirmed that position. So every
//! change in the log was decided from all records before it.

mod batches;
mod connection;
mod leader;

use std::sync::Arc;
use std::time::{Duration, Instant};

use millstream_tools::client::ClientError;

use self::connection::{LATEST, NodeConnection};
use self::leader::{LeaderSession, LeaderTerm};
use crate::metadata::SCHEMAS_TOPIC;
use crate::protocol::ErrorCode;
use crate::runtime::{Observer, SchemasWhereabouts};
use crate::types::Uuid;

/// How long a broker may take for a request that does not wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A read is retried for this long, since nodes learn of a new topic or leader at different times.
const SETTLING: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long the loser of a race waits for the commit of the winner's batch.
const CONFLICT_WAIT: Duration = Duration::from_millis(200);
/// An allowance for the bytes of a Produce request around its batch.
const REQUEST_BYTES: usize = 128;

#[derive(Clone, Copy, Default, Eq, Debug)]
pub(crate) struct LogPosition {
    /// Zero while there is no topic.
    pub(crate) topic: Uuid,
    pub(crate) offset: i64,
    /// The leader epoch of the batch that ends at `offset`. A later leader tells by it whether an
    /// unclean election has replaced that batch.
    last_epoch: Option<i32>,
    /// The epoch of the leader that has served the records.
    read_in_epoch: i32,
}

impl PartialEq for LogPosition {
    fn eq(&self, other: &Self) -> bool {
        (self.topic, self.offset, self.last_epoch) == (other.topic, other.offset, other.last_epoch)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LogRecord {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(crate) struct LogRead {
    pub(crate) records: Vec<LogRecord>,
    pub(crate) next: LogPosition,
    /// The requested position is not in this log, and `records` are from its start.
    pub(crate) is_restart: bool,
    /// `next` covers every append that was acknowledged before the read began.
    pub(crate) is_at_end: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LogError {
    /// The log ends elsewhere. Nothing was written.
    Conflict,
    /// Nothing was written, and a retry may succeed.
    NoLeader(String),
    /// The batch may or may not be committed.
    Timeout,
    TooLarge,
    Failed(String),
}

impl From<ClientError> for LogError {
    fn from(error: ClientError) -> Self {
        if error.is_retriable() {
            Self::NoLeader(error.to_string())
        } else {
            Self::Failed(error.to_string())
        }
    }
}

/// One thread's blocking access to `_schemas`.
#[derive(Debug)]
pub(crate) struct SchemaLog {
    observer: Observer,
    /// Dropped after an error.
    session: Option<LeaderSession>,
}

impl SchemaLog {
    pub(crate) fn new(observer: Observer) -> Self {
        Self { observer, session: None }
    }

    /// Reads committed records. At the end of the log it waits up to `wait` for new ones.
    pub(crate) fn read(&mut self, from: LogPosition, wait: Duration) -> Result<LogRead, LogError> {
        let begun = Instant::now();
        loop {
            match self.read_once(from, begun + wait) {
                Err(LogError::NoLeader(_)) if begun.elapsed() < SETTLING => {
                    std::thread::sleep(RETRY_PAUSE)
                }
                result => return result,
            }
        }
    }

    fn read_once(&mut self, from: LogPosition, until: Instant) -> Result<LogRead, LogError> {
        let had_topic = from.topic != Uuid::ZERO;
        let left = || until.saturating_duration_since(Instant::now());
        let cluster = self.whereabouts(if had_topic { Duration::ZERO } else { left() })?;
        let Some(term) = LeaderTerm::of(&cluster) else {
            let next = LogPosition::default();
            return Ok(LogRead {
                records: Vec::new(),
                next,
                is_restart: had_topic,
                is_at_end: true,
            });
        };
        let mut session = match self.session.take().filter(|it| it.term == term) {
            Some(session) => session,
            None => LeaderSession::open(
                NodeConnection::open(&self.observer, &cluster, term.node)?,
                term,
            )?,
        };
        let read = session.read(from, left())?;
        self.session = Some(session);
        Ok(read)
    }

    /// Appends one batch if the log ends at `at`, and waits for its commit. If there is no topic,
    /// creates it and reports a conflict.
    ///
    /// An election may have been unclean, and have lost ids. So the first batch of a leader epoch
    /// is the `margin` for the number of elections since the last batch, and a conflict is reported.
    pub(crate) fn append(
        &mut self,
        at: LogPosition,
        records: &[LogRecord],
        margin: impl FnOnce(i32) -> LogRecord,
    ) -> Result<(), LogError> {
        // This read also replaces a broken connection, whose error would leave the outcome unknown.
        let read = self.read(at, Duration::ZERO)?;
        if read.next.topic == Uuid::ZERO {
            self.create_topic()?;
            return Err(LogError::Conflict);
        }
        if read.is_restart || read.next != at {
            return Err(LogError::Conflict);
        }
        let mut session = self.session.take().expect("the read has opened it");
        let topic = self.whereabouts(Duration::ZERO)?.topic.clone();
        let is_replicated =
            topic.is_some_and(|it| it.partitions.iter().any(|it| it.replicas.len() > 1));
        let elections = session.term.epoch - at.last_epoch.unwrap_or(0).max(0);
        let margin = (is_replicated && elections > 0).then(|| [margin(elections)]);
        let batch = batches::encode(margin.as_ref().map_or(records, |it| it), session.term.epoch)?;
        if batch.len() + REQUEST_BYTES
            > self.observer.security().settings().network.request_bytes_max
        {
            return Err(LogError::TooLarge);
        }
        if at.offset == 0 {
            self.await_brokers(session.term)?;
        }
        let result = session.append(at.offset, &batch);
        if result == Err(LogError::Conflict) {
            session.read(at, CONFLICT_WAIT)?;
        }
        self.session = matches!(result, Ok(()) | Err(LogError::Conflict)).then_some(session);
        result.and(margin.map_or(Ok(()), |_| Err(LogError::Conflict)))
    }

    /// Asks the other in-sync replicas, one of which would be the successor, whether the leader is
    /// still current. Its session does not show that if it is cut off together with the controller.
    pub(crate) fn confirm_leader(observer: &Observer) -> Result<(), LogError> {
        let cluster = Self::new(observer.clone()).whereabouts(Duration::ZERO)?;
        let Some(state) = cluster.topic.as_ref().and_then(|it| it.partitions.first()) else {
            return Ok(());
        };
        for node in state.in_sync_replicas.iter().filter(|it| **it != state.leader) {
            let mut replica = NodeConnection::open(observer, &cluster, *node)?;
            if let Err(error) = replica.list_offset(LATEST, state.leader_epoch.get())
                && matches!(error.code(), None | Some(ErrorCode::FencedLeaderEpoch))
            {
                return Err(LogError::NoLeader(error.to_string()));
            }
        }
        Ok(())
    }

    /// Waits up to `wait` for the topic.
    fn whereabouts(&self, wait: Duration) -> Result<Arc<SchemasWhereabouts>, LogError> {
        let found = self.observer.registry_link().whereabouts(wait, |it| it.topic.is_some());
        found.ok_or_else(|| LogError::NoLeader("this node is starting".to_owned()))
    }

    fn create_topic(&self) -> Result<(), LogError> {
        let (cluster, own) =
            (self.whereabouts(Duration::ZERO)?, self.observer.security().settings().node_id);
        let Some(broker) = cluster.brokers.iter().min_by_key(|it| (it.id != own, it.is_fenced))
        else {
            return Err(LogError::NoLeader(format!("there is no broker for {SCHEMAS_TOPIC} yet")));
        };
        NodeConnection::open(&self.observer, &cluster, broker.id)?.create_topic()?;
        self.whereabouts(RESPONSE_TIMEOUT).map(drop)
    }

    /// Gives the reachable brokers time to learn of the new topic before its first record. A
    /// registry that knows no topic takes itself for up to date.
    fn await_brokers(&self, term: LeaderTerm) -> Result<(), LogError> {
        let (cluster, begun) = (self.whereabouts(Duration::ZERO)?, Instant::now());
        let has_time = || begun.elapsed() < RESPONSE_TIMEOUT;
        let others = cluster.brokers.iter().filter(|it| !it.is_fenced && it.id != term.node);
        for broker in others.take_while(|_| has_time()) {
            let Ok(mut node) = NodeConnection::open(&self.observer, &cluster, broker.id) else {
                continue;
            };
            while has_time() && node.lacks_topic() {
                std::thread::sleep(RETRY_PAUSE);
            }
        }
        Ok(())
    }
}
