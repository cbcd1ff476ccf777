//! The transactional ids of one partition of `__transaction_state`. A pure state machine: its
//! inputs are requests, append results, marker results and time; its outputs are responses, records
//! and markers.
//!
//! A request changes its id's state immediately, and the next tick appends that state. All changes
//! to an id within one event loop iteration therefore cost one record, and no append waits for an
//! earlier one. Producers and partitions see a state only after its record is committed.

mod entry;
mod listing;
mod metadata;
mod refusals;
mod request;
mod shortage;
mod transitions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::entry::{TransactionEntry, TransactionTurn};
use self::listing::TransactionListing;
use self::refusals::{HeldRefusals, PROOF};
use self::shortage::ShortageState;
use super::{AppendFailure, AppendId, CoordinatorRecord, ReplyId, TransactionalProducer};
use crate::config::TransactionSettings;
use crate::metadata::{Image, TRANSACTION_VERSION};
use crate::protocol::DecodeError;
use crate::types::{Instant, Now, ProducerId, TopicPartition};

pub use self::listing::{ListedTransaction, TransactionFilter};
pub use self::metadata::{
    PartitionName, TransactionMetadata, TransactionPartitions, TransactionStatus,
};
pub use self::request::{
    ProducerRequest, TransactionError, TransactionProtocol, TransactionRequest, TransactionResponse,
};
pub use self::shortage::IdShortage;

/// Maximum number of transactional ids that one tick processes before yielding to other work.
const TICKS_PER_TURN: usize = 1000;
/// Maximum number of `ListTransactions` requests in progress. Further ones are rejected, and their
/// clients retry.
const LISTINGS_MAX: usize = 64;

/// Identifies a marker in flight.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkerId {
    pub transactional_id: Arc<str>,
    pub partition: PartitionName,
}

/// An action that the transaction coordinator asks its caller to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionEffect {
    /// Send a response. Each request gets exactly one.
    Respond {
        reply: ReplyId,
        response: TransactionResponse,
    },
    /// Append a record, and report to [`Transactions::appended`].
    Append {
        id: AppendId,
        record: CoordinatorRecord,
        /// Set if the record commits or aborts an open transaction. Such a record must be accepted
        /// even if the disk is full.
        is_decision: bool,
    },
    /// Have a partition's leader append a transaction marker, and report the result to
    /// [`Transactions::marker_answered`].
    WriteMarker {
        id: MarkerId,
        partition: TopicPartition,
        producer: TransactionalProducer,
        committed: bool,
        protocol: TransactionProtocol,
    },
    /// Allocate a producer id for this transactional id, and report it to
    /// [`Transactions::producer_id_allocated`].
    AllocateProducerId(Arc<str>),
    Notice(TransactionNotice),
}

impl TransactionEffect {
    fn refusal(reply: ReplyId, error: TransactionError) -> Self {
        Self::Respond { reply, response: TransactionResponse::Refused(error) }
    }
}

/// An event for the metrics or the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionNotice {
    Ended {
        committed: bool,
    },
    TimedOut {
        transactional_id: Arc<str>,
        timeout_ms: i32,
    },
    IdExpired,
    /// Follows `IdExpired` if the id was expired to make room for a new one.
    IdExpiredEarly,
    /// A request was refused because the coordinator's memory is used up.
    MemoryFull,
}

/// Counts of a coordinator's transactional ids and transactions, and their memory use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TransactionCensus {
    pub ids: usize,
    pub open: usize,
    /// Transactions whose outcome is decided and whose markers are not all written.
    pub ending: usize,
    pub memory_bytes: usize,
    /// The part of `memory_bytes` that belongs to expired ids. It is freed once their tombstones
    /// are committed.
    pub expired_bytes: usize,
}

impl TransactionCensus {
    fn of(entry: &TransactionEntry) -> Self {
        let status = entry.metadata.status;
        Self {
            ids: usize::from(status != TransactionStatus::Dead),
            open: usize::from(status == TransactionStatus::Ongoing),
            ending: usize::from(status.is_ending()),
            memory_bytes: entry.memory_bytes(),
            expired_bytes: if entry.awaits_tombstone() { entry.memory_bytes() } else { 0 },
        }
    }

    fn replace(&mut self, before: Self, after: Self) {
        self.ids = self.ids + after.ids - before.ids;
        self.open = self.open + after.open - before.open;
        self.ending = self.ending + after.ending - before.ending;
        self.memory_bytes = self.memory_bytes + after.memory_bytes - before.memory_bytes;
        self.expired_bytes = self.expired_bytes + after.expired_bytes - before.expired_bytes;
    }

    pub fn add(&mut self, other: Self) {
        self.replace(Self::default(), other);
    }
}

/// The coordinator of one partition of `__transaction_state`.
///
/// Call [`Transactions::replay`] for each record of the partition, then [`Transactions::loaded`];
/// requests are refused until then.
#[derive(Debug)]
pub struct Transactions {
    settings: TransactionSettings,
    image: Arc<Image>,
    memory_bytes_max: usize,
    is_loaded: bool,
    entries: BTreeMap<Arc<str>, Box<TransactionEntry>>,
    /// The deadline of each entry that has one.
    deadlines: BTreeSet<(Instant, Arc<str>)>,
    /// The transactional id and the revision of each append in flight.
    appends: BTreeMap<AppendId, (Arc<str>, u64)>,
    next_append: u64,
    listings: VecDeque<TransactionListing>,
    refusals: HeldRefusals,
    census: TransactionCensus,
    shortage: ShortageState,
}

impl Transactions {
    /// Creates a coordinator with a memory limit. New transactional ids are admitted up to three
    /// quarters of `memory_bytes_max`; the rest is left for the transactions of existing ids.
    /// Loading the log ignores the limit.
    pub fn new(settings: TransactionSettings, image: Arc<Image>, memory_bytes_max: usize) -> Self {
        Self {
            settings,
            image,
            memory_bytes_max,
            is_loaded: false,
            entries: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            appends: BTreeMap::new(),
            next_append: 0,
            listings: VecDeque::new(),
            refusals: HeldRefusals::default(),
            census: TransactionCensus::default(),
            shortage: ShortageState::default(),
        }
    }

    /// Replays the next record of the log. Records of unknown types are skipped.
    ///
    /// # Errors
    ///
    /// The record is damaged; nothing has changed.
    ///
    /// # Panics
    ///
    /// If the coordinator is already loaded.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        assert!(!self.is_loaded, "records are replayed first");
        let Some((id, metadata)) = TransactionMetadata::decode(key, value)? else { return Ok(()) };
        self.remove(id);
        if metadata.status != TransactionStatus::Dead {
            self.insert(id.into(), metadata);
        }
        Ok(())
    }

    fn insert(&mut self, id: Arc<str>, metadata: TransactionMetadata) {
        let entry = Box::new(TransactionEntry::new(Arc::clone(&id), metadata));
        self.census.add(TransactionCensus::of(&entry));
        self.entries.insert(id, entry);
    }

    fn remove(&mut self, id: &str) {
        if let Some(entry) = self.entries.remove(id) {
            self.census.replace(TransactionCensus::of(&entry), TransactionCensus::default());
        }
    }

    /// Ends the replay: starts the timeouts, and resumes writing the markers of transactions whose
    /// outcome is decided.
    pub fn loaded(&mut self, now: Now, out: &mut Vec<TransactionEffect>) {
        self.is_loaded = true;
        let ids: Vec<Arc<str>> = self.entries.keys().cloned().collect();
        for id in ids {
            self.update(now, &id, out, |entry, turn| entry.loaded(turn));
        }
    }

    /// Runs `input` on the entry of a transactional id, if it exists, and then updates the deadline
    /// index and the counts.
    fn update(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Vec<TransactionEffect>,
        input: impl FnOnce(&mut TransactionEntry, &mut TransactionTurn<'_>),
    ) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let (deadline, census) = (entry.deadline(), TransactionCensus::of(entry));
        let has_memory = self.census.memory_bytes < self.memory_bytes_max;
        let (settings, image, first_effect) = (&self.settings, &*self.image, out.len());
        let mut turn = TransactionTurn { now, settings, image, has_memory, out };
        input(entry, &mut turn);
        entry.advance(&mut turn);
        self.refusals.hold(now.instant, image, out, first_effect);
        self.census.replace(census, TransactionCensus::of(entry));
        let next = entry.deadline().filter(|_| !entry.is_vacant());
        if next != deadline {
            deadline.map(|at| self.deadlines.remove(&(at, Arc::clone(&entry.id))));
            next.map(|at| self.deadlines.insert((at, Arc::clone(&entry.id))));
        }
        if entry.is_vacant() {
            self.remove(id);
        }
    }

    /// Serves a request. The response is emitted now, or by the later call that completes the
    /// request.
    pub fn handle(
        &mut self,
        now: Now,
        request: TransactionRequest,
        reply: ReplyId,
        out: &mut Vec<TransactionEffect>,
    ) {
        if let Err(error) = self.serve(now, request, reply, out) {
            let first_effect = out.len();
            out.push(TransactionEffect::refusal(reply, error));
            self.refusals.hold(now.instant, &self.image, out, first_effect);
        }
    }

    fn serve(
        &mut self,
        now: Now,
        request: TransactionRequest,
        reply: ReplyId,
        out: &mut Vec<TransactionEffect>,
    ) -> Result<(), TransactionError> {
        request.check(&self.settings)?;
        if !self.is_loaded {
            return Err(TransactionError::Loading);
        }
        match request {
            TransactionRequest::Producer(id, request) => {
                if !self.entries.contains_key(&id) {
                    if !matches!(request, ProducerRequest::Init { .. }) {
                        return Err(TransactionError::UnknownProducer);
                    }
                    if !self.make_room(now, out) {
                        return Err(TransactionError::Unavailable);
                    }
                    self.insert(Arc::clone(&id), TransactionMetadata::dead());
                }
                self.update(now, &id, out, |entry, turn| entry.handle(turn, request, reply));
            }
            TransactionRequest::Describe(id) => {
                let described = self.entries.get(&id).map(|entry| Box::new(entry.describe()));
                let described = described.filter(|it| it.status != TransactionStatus::Dead);
                let described = described.ok_or(TransactionError::NotFound)?;
                let response = TransactionResponse::Described(described);
                out.push(TransactionEffect::Respond { reply, response });
            }
            TransactionRequest::Shortage => {
                let response = TransactionResponse::Shortage(self.shortage.current(now.instant));
                out.push(TransactionEffect::Respond { reply, response });
            }
            TransactionRequest::List(_) if self.listings.len() >= LISTINGS_MAX => {
                return Err(TransactionError::Loading);
            }
            TransactionRequest::List(filter) => {
                self.listings.push_back(TransactionListing::new(reply, filter));
            }
        }
        Ok(())
    }

    /// Reports that an append is committed or has failed.
    ///
    /// # Panics
    ///
    /// If the append is unknown.
    pub fn appended(
        &mut self,
        now: Now,
        append: AppendId,
        result: Result<(), AppendFailure>,
        out: &mut Vec<TransactionEffect>,
    ) {
        let result = result.map_err(|failure| match failure {
            AppendFailure::NotLeader => TransactionError::NotCoordinator,
            _ => TransactionError::Unavailable,
        });
        if append == PROOF {
            return self.refusals.proved(result, out);
        }
        let (id, revision) = self.appends.remove(&append).expect("each append ends once");
        self.update(now, &id, out, |entry, turn| match result {
            Ok(()) => entry.committed(revision, turn.out),
            Err(error) => entry.append_failed(turn, error),
        });
    }

    /// Reports the result of writing a marker. If `is_done` is false, the marker is resent after a
    /// pause.
    pub fn marker_answered(
        &mut self,
        now: Now,
        marker: MarkerId,
        is_done: bool,
        out: &mut Vec<TransactionEffect>,
    ) {
        self.update(now, &marker.transactional_id, out, |entry, _| {
            entry.marker_answered(now, marker.partition, is_done);
        });
    }

    pub fn producer_id_allocated(
        &mut self,
        now: Now,
        transactional_id: &str,
        producer_id: ProducerId,
        out: &mut Vec<TransactionEffect>,
    ) {
        self.update(now, transactional_id, out, |entry, _| {
            entry.producer_id_allocated(producer_id)
        });
    }

    pub fn metadata_changed(&mut self, image: &Arc<Image>) {
        self.image = Arc::clone(image);
    }

    /// When to call [`Transactions::tick`].
    pub fn deadline(&self) -> Option<Instant> {
        if !self.listings.is_empty() {
            return Some(Instant::new(0));
        }
        self.deadlines.first().map(|(at, _)| *at).into_iter().chain(self.refusals.deadline()).min()
    }

    /// Appends the states that have changed, aborts transactions that have timed out, expires idle
    /// ids, and refuses requests that have waited too long.
    pub fn tick(&mut self, now: Now, out: &mut Vec<TransactionEffect>) {
        self.continue_listing(out);
        self.refusals.tick(now.instant, out);
        let level = self.image.feature_level(TRANSACTION_VERSION);
        for _ in 0..TICKS_PER_TURN {
            let due = self.deadlines.first().filter(|(at, _)| *at <= now.instant);
            let Some((_, id)) = due.cloned() else { return };
            let mut changed = None;
            self.update(now, &id, out, |entry, turn| {
                entry.tick(turn);
                changed = entry.begin_append().map(|revision| {
                    let state = &entry.metadata;
                    let is_decision =
                        state.status.is_ending() && state.partitions.encoded_bytes() > 0;
                    (revision, state.record(&id, level), is_decision)
                });
            });
            if let Some((revision, record, is_decision)) = changed {
                let append = AppendId(self.next_append);
                self.next_append += 1;
                self.appends.insert(append, (id, revision));
                out.push(TransactionEffect::Append { id: append, record, is_decision });
            }
        }
    }

    pub fn census(&self) -> TransactionCensus {
        self.census
    }

    /// Call when another broker takes over or this one stops. Rejects all waiting requests. Appends
    /// and markers in flight need not be reported any more.
    pub fn unload(self, out: &mut Vec<TransactionEffect>) {
        let waiting = self.entries.values().flat_map(|entry| entry.waiting());
        let waiting = waiting.chain(self.refusals.waiting());
        let waiting = waiting.chain(self.listings.iter().map(|listing| listing.reply));
        out.extend(
            waiting.map(|it| TransactionEffect::refusal(it, TransactionError::NotCoordinator)),
        );
    }
}
