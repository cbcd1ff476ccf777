//! Fetch: reads record batches from many partitions, and waits if there is too little data. The
//! response refers to memory and file ranges and never copies records.
//!
//! - The first batch is returned whole, even if it exceeds the limits.
//! - An offset between the high watermark and the log end returns nothing and waits. An offset
//!   outside the log gets OFFSET_OUT_OF_RANGE.
//! - Any client that sends its last fetched epoch, including a consumer, learns where its log
//!   diverges.
//! - An error or enough bytes end the wait.
//! - A follower serves only consumers that name their rack.
//!
//! Requests from followers are handled in `follower.rs`.

mod access;
mod follower;
mod partition_data;

use std::sync::Arc;

use smallvec::SmallVec;

use self::partition_data::{TOPIC_IDS_FROM, Unread, bounded_partition, unread_partition};
use crate::log::{Part, Parts};
use crate::partition::DeliveredRange;
use crate::partitions::fetch_session::{Mode, SessionRequest, TopicKey, Wanted};
use crate::partitions::{Answer, Ask, AskError, ReadResult, Topics};
use crate::protocol::messages::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch,
    NodeEndpoint, PartitionData,
};
use crate::protocol::{Array, ErrorCode};
use crate::record::{Codec, Compression, HEADER_BYTES};
use crate::request::TopicUse;
use crate::request::authorizer::Grant;
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::{ask_error_code, session_error_code};
use crate::request::leader_hints::LeaderHints;
use crate::types::{Instant, LeaderEpoch, Map, Offset, TopicPartition, Uuid};

pub(crate) use self::follower::FollowerFetch;

/// The first version that supports zstd (KIP-110).
const ZSTD_FROM: i16 = 10;
/// The first version whose response may begin with a mirror's reset. After a response without any
/// record, kafka-go goes back to the log's start, and other old clients repeat the fetch at once.
const LONE_RESET_FROM: i16 = 11;
/// The first version whose responses have the endpoints of leaders (KIP-951).
const HINTS_FROM: i16 = 16;
/// The isolation level that hides aborted transactions.
pub(crate) const READ_COMMITTED: i8 = 1;
/// The replica id with which debugging tools fetch in order to compare replicas.
const DEBUGGING_REPLICA: i32 = -2;

/// The listener and rack of a consumer. Used only in a cluster.
#[derive(Debug)]
struct ConsumerPlace {
    listener: Arc<str>,
    /// Set if the consumer may read from a follower.
    rack: Option<Arc<str>>,
}

/// A pending fetch.
#[derive(Debug)]
pub struct Fetch {
    mode: Mode,
    items: SmallVec<FetchItem, 1>,
    bytes_min: u64,
    bytes_max: u64,
    /// Deadline of the wait for data. `None` if the fetch does not wait.
    until: Option<Instant>,
    read_committed: bool,
    phase: Phase,
    /// Start of the current wait for data.
    watches_since: Instant,
    /// Total duration of the earlier waits for data.
    waited_nanos: u64,
    place: Option<Box<ConsumerPlace>>,
    /// `None` without an authorizer.
    grant: Option<Box<Grant>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Reads are in flight; holds the number of unanswered items.
    Reading(usize),
    /// The fetch waits for new data in any of its partitions.
    Watching,
}

#[derive(Debug)]
struct FetchItem {
    wanted: Wanted,
    id: Option<TopicPartition>,
    /// `None` while the read is in flight.
    result: Option<Result<ReadResult, Unread>>,
    /// Set once [`FetchItem::skip_empty_batch`] has raised the offset.
    has_skipped: bool,
}

impl FetchItem {
    fn bytes(&self) -> u64 {
        match &self.result {
            Some(Ok(read)) => read.parts.iter().map(Part::len).sum(),
            _ => 0,
        }
    }

    fn aborted(&self) -> &[crate::log::AbortedTransaction] {
        match &self.result {
            Some(Ok(read)) if !read.parts.is_empty() => &read.aborted,
            _ => &[],
        }
    }

    /// Size that counts against the response limit: the records plus 16 bytes per aborted
    /// transaction.
    fn response_bytes(&self) -> u64 {
        self.bytes() + 16 * self.aborted().len() as u64
    }

    /// Moves past a read that is one batch without records, unless the log ends there. This finds the
    /// resets that a replica does not remember, since it was imported or began in the bucket.
    fn skip_empty_batch(&mut self) -> bool {
        let offset = self.wanted.offset;
        let skips = self.bytes() == HEADER_BYTES as u64
            && !self.has_skipped
            && matches!(&self.result, Some(Ok(read)) if offset.plus(1) < read.bounds.high_watermark);
        if skips {
            (self.wanted.offset, self.has_skipped) = (offset.plus(1), true);
        }
        skips
    }

    fn has_failed(&self) -> bool {
        matches!(self.result, Some(Err(_)))
    }

    /// Whether the fetch offset is before the newest segment. A read stops at the end of its
    /// segment, so it may return too few bytes although the log has more. Such a fetch must respond
    /// at once instead of waiting for new data. Kafka does the same (`DelayedFetch`, case D).
    fn is_behind(&self) -> bool {
        let wanted = self.wanted.offset;
        self.result
            .as_ref()
            .is_some_and(|it| it.as_ref().is_ok_and(|it| wanted < it.newest_segment))
    }
}

pub(crate) fn handle<P>(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled<P>
where
    P: From<Box<Fetch>> + From<Box<FollowerFetch>>,
{
    let mut request = decode!(frame, FetchRequest, "a Fetch");
    if ctx.has_authorizer() && !access::admit(ctx, frame, &mut request) {
        return follower::refuse(ctx, &request, ErrorCode::TopicAuthorizationFailed);
    }
    let mut place = None;
    if ctx.view.cluster.is_member {
        let replica_id = replica_id(&request);
        if ctx.is_replica(replica_id) {
            return follower::handle(ctx, frame, &request, replica_id);
        }
        let has_rack = !request.rack_id.is_empty() || replica_id == DEBUGGING_REPLICA;
        let (listener, rack) =
            (Arc::clone(frame.listener), has_rack.then(|| request.rack_id.into()));
        place = Some(Box::new(ConsumerPlace { listener, rack }));
    }
    let uses_ids = frame.version >= TOPIC_IDS_FROM;
    let wanted = once(wanted(&request, uses_ids, &ctx.view.topics));
    let forgotten = forgotten(&request, uses_ids, &ctx.view.topics);
    let session = SessionRequest { id: request.session_id, epoch: request.session_epoch, uses_ids };
    let now = ctx.now.instant;
    let mode = match ctx.state.sessions.request(session, &wanted, &forgotten, now, ctx.prng) {
        Ok(mode) => mode,
        Err(error) => {
            let error_code = session_error_code(error).code();
            return ctx.respond(&FetchResponse { error_code, ..Default::default() });
        }
    };
    let (Mode::Full(session_id) | Mode::Incremental(session_id)) = mode;
    ctx.fetch_session = Some(session_id);
    let wanted = match mode {
        Mode::Full(_) => wanted,
        Mode::Incremental(id) => {
            let session = ctx.state.sessions.get_mut(id).expect("it was just asked for");
            session.wanted().cloned().collect()
        }
    };
    let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
    let limit = ctx.view.settings.network.fetch_bytes_max.min(ctx.fetch_bytes_max);
    let bytes_max = u64::try_from(request.max_bytes).unwrap_or(0).min(limit);
    let mut fetch = Fetch {
        mode,
        items: wanted.into_iter().map(|wanted| item(ctx, wanted, frame.version)).collect(),
        // Cap at `bytes_max`: a larger minimum could never be reached.
        bytes_min: u64::try_from(request.min_bytes).unwrap_or(0).min(bytes_max.max(1)),
        bytes_max,
        until: (wait > 0).then(|| now.after(core::time::Duration::from_millis(wait))),
        read_committed: request.isolation_level == READ_COMMITTED,
        phase: Phase::Reading(0),
        watches_since: now,
        waited_nanos: 0,
        place,
        grant: None,
    };
    if ctx.has_authorizer() {
        fetch.authorize(ctx, frame.requester);
    }
    for id in fetch.items.iter().filter_map(|item| item.id) {
        ctx.note_use(frame, (id.topic, TopicUse::Consume));
    }
    if !fetch.read(ctx) {
        return Handled::Pending(Box::new(fetch).into());
    }
    fetch.respond(ctx);
    Handled::Responded
}

/// Old versions have `replica_id` and new ones `replica_state`. The absent field reads as -1.
#[inline]
fn replica_id(request: &FetchRequest<'_>) -> i32 {
    if request.replica_id == -1 { request.replica_state.replica_id } else { request.replica_id }
}

fn topic_key(uses_ids: bool, name: &str, id: Uuid, topics: &Topics) -> TopicKey {
    if uses_ids {
        return TopicKey::Id(id);
    }
    let known = topics.by_name(name).map(|entry| Arc::clone(&entry.topic.name));
    TopicKey::Name(known.unwrap_or_else(|| Arc::from(name)))
}

fn wanted(request: &FetchRequest<'_>, uses_ids: bool, topics: &Topics) -> SmallVec<Wanted, 1> {
    let mut all = SmallVec::new();
    for topic in request.topics {
        let key = topic_key(uses_ids, topic.topic, topic.topic_id, topics);
        all.extend(topic.partitions.iter().map(|partition| Wanted {
            topic: key.clone(),
            partition: partition.partition,
            offset: Offset::new(partition.fetch_offset),
            bytes_max: u64::try_from(partition.partition_max_bytes).unwrap_or(0),
            current_leader_epoch: LeaderEpoch::new(partition.current_leader_epoch),
            last_fetched_epoch: LeaderEpoch::new(partition.last_fetched_epoch),
        }));
    }
    all
}

/// Removes duplicate partitions as Kafka does: each keeps its first position and its last
/// parameters.
fn once(mut all: SmallVec<Wanted, 1>) -> SmallVec<Wanted, 1> {
    if all.len() < 2 {
        return all;
    }
    let mut places = Map::default();
    let mut kept = 0;
    for index in 0..all.len() {
        let key = (all[index].topic.clone(), all[index].partition);
        let place = *places.entry(key).or_insert(kept);
        if place == kept {
            kept += 1;
        }
        all.swap(place, index);
    }
    all.truncate(kept);
    all
}

fn forgotten(request: &FetchRequest<'_>, uses_ids: bool, topics: &Topics) -> Vec<(TopicKey, i32)> {
    let mut all = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = topic_key(uses_ids, topic.topic, topic.topic_id, topics);
        all.extend(topic.partitions.iter().map(|partition| (key.clone(), partition)));
    }
    all
}

/// Creates the fetch state of one partition. If the partition cannot be fetched, its error is
/// already set.
fn item(ctx: &Context<'_>, wanted: Wanted, version: i16) -> FetchItem {
    let (entry, unknown) = match &wanted.topic {
        TopicKey::Name(name) => (ctx.view.topics.by_name(name), ErrorCode::UnknownTopicOrPartition),
        TopicKey::Id(id) => (ctx.view.topics.by_id(*id), ErrorCode::UnknownTopicId),
    };
    let found = entry.ok_or(unknown).and_then(|entry| {
        let id = entry.partition(wanted.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        // As in Kafka, this checks the topic's setting, not the batches' actual codec.
        if version < ZSTD_FROM && entry.compression().map(Compression::codec) == Some(Codec::Zstd) {
            return Err(ErrorCode::UnsupportedCompressionType);
        }
        Ok(id)
    });
    match found {
        Ok(id) => FetchItem { wanted, id: Some(id), result: None, has_skipped: false },
        Err(error) => FetchItem {
            wanted,
            id: None,
            result: Some(Err(Unread::Refused(error))),
            has_skipped: false,
        },
    }
}

impl Fetch {
    /// Number of partitions in the fetch.
    pub(crate) fn partitions(&self) -> usize {
        self.items.len()
    }

    /// Total time spent waiting for data.
    pub(crate) fn waited_nanos(&self) -> u64 {
        self.waited_nanos
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.items)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.until
    }

    /// The records of the partitions that have answered.
    pub(crate) fn records(&mut self) -> impl Iterator<Item = &mut Parts> {
        self.items
            .iter_mut()
            .filter_map(|item| Some(&mut item.result.as_mut()?.as_mut().ok()?.parts))
    }

    /// Reads every partition that exists. Returns whether the response can be written, as do
    /// [`Fetch::answered`] and [`Fetch::look_again`].
    fn read(&mut self, ctx: &mut Context<'_>) -> bool {
        let mut bytes = 0;
        let mut waiting = 0;
        for index in 0..self.items.len() {
            let item = &mut self.items[index];
            let Some(id) = item.id else { continue };
            item.result = None;
            let mut ask = Ask::Read {
                offset: item.wanted.offset,
                bytes_max: item.wanted.bytes_max.min(self.bytes_max.saturating_sub(bytes)),
                first_whole: bytes == 0,
                current_leader_epoch: item.wanted.current_leader_epoch,
                last_fetched_epoch: item.wanted.last_fetched_epoch,
                read_committed: self.read_committed,
                skips_reset: ctx.version < LONE_RESET_FROM,
            };
            if let Some(rack) = self.place.as_ref().and_then(|place| place.rack.clone()) {
                ask = Ask::ReadFromRack { rack, read: Box::new(ask) };
            }
            match ctx.ask(id, ask, index) {
                Some(answer) => {
                    self.items[index].result = Some(read_result(answer));
                    bytes += self.items[index].response_bytes();
                }
                None => waiting += 1,
            }
        }
        self.phase = Phase::Reading(waiting);
        self.progress(ctx)
    }

    /// Records the result of the read for the partition at index `item`.
    pub(crate) fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> bool {
        let Phase::Reading(waiting) = &mut self.phase else { return false };
        let item = &mut self.items[item as usize];
        if item.result.is_some() {
            return false;
        }
        *waiting -= 1;
        item.result = Some(read_result(answer));
        self.progress(ctx)
    }

    /// Reads again after a partition received data or the deadline passed.
    pub(crate) fn look_again(&mut self, ctx: &mut Context<'_>) -> bool {
        if self.phase != Phase::Watching {
            return false;
        }
        self.unwatch(ctx);
        self.waited_nanos += ctx.now.instant.since(self.watches_since).as_nanos() as u64;
        self.read(ctx)
    }

    /// Stops waiting for new data on the fetch's partitions, because data has arrived or the
    /// connection is closed.
    pub(crate) fn unwatch(&mut self, ctx: &mut Context<'_>) {
        if self.phase == Phase::Watching {
            for index in 0..self.items.len() {
                if let Some(id) = self.items[index].id {
                    ctx.ask(id, Ask::Unwatch { fetch: ctx.operation }, index);
                }
            }
        }
    }

    fn progress(&mut self, ctx: &mut Context<'_>) -> bool {
        if self.phase != Phase::Reading(0) {
            return false;
        }
        if ctx.version < LONE_RESET_FROM
            && self.items.iter_mut().fold(false, |skips, item| item.skip_empty_batch() | skips)
        {
            return self.read(ctx);
        }
        let bytes: u64 = self.items.iter().map(FetchItem::bytes).sum();
        let over = self.until.is_none_or(|until| until <= ctx.now.instant);
        let ready = self.items.iter().any(|item| item.has_failed() || item.is_behind());
        if over || ready || bytes >= self.bytes_min || self.items.is_empty() {
            return true;
        }
        // Ask each of the n partitions to wake this fetch once it gains 1/n of the missing bytes.
        // By the time all missing bytes have arrived, at least one partition has gained that much.
        let missing = self.bytes_min - bytes;
        let share = missing.div_ceil(self.items.len() as u64);
        self.phase = Phase::Watching;
        self.watches_since = ctx.now.instant;
        for index in 0..self.items.len() {
            let item = &mut self.items[index];
            let (Some(id), Some(Ok(read))) = (item.id, &mut item.result) else { continue };
            // Drop the data read so far; it is read again after the wait.
            read.parts.clear();
            let (fetch, offset) = (ctx.operation, read.bounds.last_stable);
            let ask = match self.read_committed && offset < read.bounds.high_watermark {
                true => Ask::WatchStable { fetch, offset },
                false => Ask::Watch { fetch, bytes: read.visible_bytes + share },
            };
            ctx.ask(id, ask, index);
        }
        false
    }

    pub(crate) fn respond(&mut self, ctx: &mut Context<'_>) {
        if self.grant.is_some() {
            self.authorize_again(ctx);
        }
        self.trim();
        if ctx.view.topics.has_objectives() {
            self.note_delivered(ctx);
        }
        let (Mode::Full(session_id) | Mode::Incremental(session_id)) = self.mode;
        if let Some(session) = ctx.state.sessions.get_mut(session_id) {
            let incremental = matches!(self.mode, Mode::Incremental(_));
            self.items.retain(|item| {
                let (topic, partition) = (&item.wanted.topic, item.wanted.partition);
                let Some(Ok(read)) = &item.result else {
                    // Reset the offsets that the session remembers. Otherwise an incremental
                    // response could omit the partition after it has recovered.
                    session.is_news(topic, partition, -1, -1);
                    return true;
                };
                let bounds = read.bounds;
                let (end, start) = (bounds.high_watermark.get(), bounds.log_start.get());
                let news = session.is_news(topic, partition, end, start);
                news || !incremental || item.bytes() > 0
            });
            for item in self.items.iter().filter(|item| item.bytes() > 0) {
                session.move_to_end(&item.wanted.topic, item.wanted.partition);
            }
        }
        self.write(ctx, session_id);
    }

    #[inline(never)]
    fn note_delivered(&self, ctx: &mut Context<'_>) {
        let watch = &mut ctx.state.watch;
        watch.delivered.clear();
        watch.lingered_nanos =
            if self.bytes_min > 1 || self.read_committed { self.waited_nanos } else { 0 };
        for item in &self.items {
            if let (Some(id), Some(Ok(ReadResult { bounds, .. })), bytes @ 1..) =
                (item.id, &item.result, item.bytes())
                && ctx.view.topics.times_deliveries(id.topic)
            {
                let readable_end =
                    if self.read_committed { bounds.last_stable } else { bounds.high_watermark };
                watch
                    .delivered
                    .push((id, DeliveredRange { offset: item.wanted.offset, bytes, readable_end }));
            }
        }
    }

    /// Drops reads until the response fits in `bytes_max`. Other shards read independently of each
    /// other, so their results together may exceed the limit.
    fn trim(&mut self) {
        let mut left = self.bytes_max;
        let mut first = true;
        for item in &mut self.items {
            let bytes = item.response_bytes();
            let Some(Ok(read)) = &mut item.result else { continue };
            if bytes > left && !first {
                // Drop the whole read, because a part of it might hold no complete batch. The
                // client fetches these records again.
                read.parts.clear();
                continue;
            }
            first = first && bytes == 0;
            left = left.saturating_sub(bytes);
        }
    }

    #[inline(never)]
    fn hint_at_leaders<'a>(
        &self,
        mut hints: LeaderHints<'a>,
        partitions: &mut [PartitionData<'_>],
    ) -> Vec<NodeEndpoint<'a>> {
        for (item, data) in self.items.iter().zip(partitions) {
            if let Some((leader_id, leader_epoch)) =
                item.id.and_then(|id| hints.leader(id, data.error_code))
            {
                data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
        hints.into_nodes(|(node_id, host, port, rack)| NodeEndpoint { node_id, host, port, rack })
    }

    fn write(&mut self, ctx: &mut Context<'_>, session_id: i32) {
        let mut parts: SmallVec<Part, 4> = SmallVec::new();
        let mut aborted = Vec::new();
        if self.read_committed {
            aborted.extend(self.items.iter().flat_map(FetchItem::aborted).map(|it| {
                AbortedTransaction {
                    producer_id: it.producer_id.get(),
                    first_offset: it.first_offset.get(),
                }
            }));
        }
        let mut rest = self.read_committed.then_some(&aborted[..]);
        let mut partitions: SmallVec<PartitionData<'_>, 2> = self
            .items
            .iter()
            .map(|item| {
                let bytes = item.bytes();
                if let Some(Ok(read)) = &item.result {
                    parts.extend(read.parts.iter().cloned());
                }
                let aborted = rest.as_mut().and_then(|rest| rest.split_off(..item.aborted().len()));
                partition_data(item, bytes, aborted)
            })
            .collect();
        let nodes;
        let mut node_endpoints = Array::EMPTY;
        if let Some(place) = self.place.as_ref().filter(|_| ctx.version >= HINTS_FROM) {
            nodes = self.hint_at_leaders(LeaderHints::new(ctx, &place.listener), &mut partitions);
            node_endpoints = Array::new(&nodes);
        }
        let mut topics: SmallVec<FetchableTopicResponse<'_>, 2> = SmallVec::new();
        let mut start = 0;
        for end in 1..=self.items.len() {
            let topic = &self.items[start].wanted.topic;
            if end < self.items.len() && self.items[end].wanted.topic == *topic {
                continue;
            }
            let partitions = Array::new(&partitions[start..end]);
            topics.push(match topic {
                TopicKey::Name(topic) => {
                    FetchableTopicResponse { topic, partitions, ..Default::default() }
                }
                TopicKey::Id(topic_id) => {
                    FetchableTopicResponse { topic_id: *topic_id, partitions, ..Default::default() }
                }
            });
            start = end;
        }
        let responses = Array::new(&topics);
        let response =
            FetchResponse { session_id, responses, node_endpoints, ..Default::default() };
        ctx.write_with(&response, parts);
    }
}

impl From<AskError> for Unread {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Diverging { bounds, epoch, end } => Self::Diverging { bounds, epoch, end },
            AskError::Nearer { bounds, follower } => Self::Nearer { bounds, follower },
            error => Self::Refused(ask_error_code(error)),
        }
    }
}

fn read_result(answer: Answer) -> Result<ReadResult, Unread> {
    answer_of!(answer, Answer::Read).map_err(Unread::from)
}

fn partition_data<'a>(
    item: &FetchItem,
    bytes: u64,
    aborted: Option<&'a [AbortedTransaction]>,
) -> PartitionData<'a> {
    match item.result.as_ref().expect("every item was answered") {
        Ok(read) => PartitionData {
            aborted_transactions: aborted.map(Array::new),
            ..bounded_partition(item.wanted.partition, &read.bounds, bytes)
        },
        Err(unread) => unread_partition(item.wanted.partition, unread),
    }
}
