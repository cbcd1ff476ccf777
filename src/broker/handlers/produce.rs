//! Produce: appends record batches. Each batch is validated on the connection's core and appended
//! by the shard that owns its partition.
//!
//! - Each partition must have exactly one batch. Topics are never auto-created.
//! - With acks=1 the response is sent when the batch is durable on the leader; with acks=-1, when
//!   it is on all in-sync replicas or the timeout expires.
//! - With acks=0 there is no response, and an error closes the connection.
//! - The retry of a pending batch waits for the original.
//! - A transaction's first batch in a partition waits for verification.

use core::time::Duration;
use std::borrow::Cow;
use std::sync::Arc;

use smallvec::SmallVec;

use super::schema_log;
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::transaction::TransactionProtocol;
use crate::metadata::{PartitionState, Topic};
use crate::metrics::{Blame, DelayCause, Suspects};
use crate::partitions::{
    Answer, Ask, BatchRejection, FAULTS_MAX, Job, LentBuffers, Prepared, SMALL_BYTES, TopicEntry,
    TransactionalWrite, VerificationRequest, may_need_verification, recompressed,
};
use crate::planted::{Bug, planted};
use crate::protocol::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use crate::protocol::{ApiKey, Array, ErrorCode, Message as _, Records};
use crate::record::{BatchHeader, FaultKind, Invalid, Rules, Validated, record_faults};
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::{
    append_error_code, invalid_batch_code, transaction_error_code, transaction_error_text,
};
use crate::request::leader_hints::LeaderHints;
use crate::request::{AcknowledgedTopic, TopicUse};
use crate::store::{
    Acks, AppendAnswer, AppendClass, AppendError, AppendRequest, Appended, Batch, Outcome, Reply,
    Store,
};
use crate::types::{
    ClientFault, ConnectionId, Instant, NodeId, PartitionIndex, Timestamp, TopicPartition, Uuid,
};

/// The first version whose requests and responses name topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The first version that adds its partitions to the transaction (KIP-890).
const ADDS_PARTITIONS_FROM: i16 = 12;
/// The first version that may use zstd (KIP-110).
const ZSTD_FROM: i16 = 7;
/// The one client that may write to internal topics, as in Kafka.
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// Maximum topics plus partitions per request. A larger request would be mostly empty or would
/// stall other clients.
const PARTITIONS_MAX: usize = 100_000;

/// A pending Produce request.
#[derive(Debug)]
pub struct Produce {
    acks: i16,
    is_transactional: bool,
    topics: SmallVec<Target, 1>,
    items: SmallVec<ProduceItem, 2>,
    /// Number of partitions that have no result yet.
    waiting: u32,
    /// The index of the item that got its result last.
    last: u32,
    in_cluster: Option<Box<ClusterProduce>>,
}

#[derive(Debug)]
struct ClusterProduce {
    listener: Arc<str>,
    /// Deadline of the wait for followers.
    until: Option<Instant>,
}

impl ClusterProduce {
    #[inline(never)]
    fn new(now: Instant, frame: &Frame<'_>, acks: i16, timeout_ms: i32) -> Box<Self> {
        let millis = u64::try_from(timeout_ms).ok().filter(|millis| *millis > 0 && acks == -1);
        let until = millis.map(|millis| now.after(Duration::from_millis(millis)));
        Box::new(Self { listener: Arc::clone(frame.listener), until })
    }
}

/// A topic of the request, and the index of its first partition in `Produce::items`.
#[derive(Debug)]
struct Target {
    topic: TopicRef,
    items_start: usize,
}

#[derive(Debug)]
enum TopicRef {
    Known(Arc<Topic>),
    Unknown { name: String, id: Uuid },
}

impl TopicRef {
    fn name(&self) -> &str {
        match self {
            Self::Known(topic) => &topic.name,
            Self::Unknown { name, .. } => name,
        }
    }

    fn id(&self) -> Uuid {
        match self {
            Self::Known(topic) => topic.id,
            Self::Unknown { id, .. } => *id,
        }
    }
}

#[derive(Debug)]
struct ProduceItem {
    partition: i32,
    outcome: Option<Result<Appended, Box<Refusal>>>,
}

/// The reason that a batch was rejected.
#[derive(Debug)]
struct Refusal {
    code: ErrorCode,
    message: Cow<'static, str>,
    records: Vec<(i32, String)>,
}

impl Refusal {
    fn new(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Box<Self> {
        Box::new(Self { code, message: message.into(), records: Vec::new() })
    }
}

pub(crate) fn handle<P: From<Produce>>(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled<P> {
    let request = decode!(frame, ProduceRequest, "a Produce");
    let (parts, bytes) = size_of_request(&request);
    if parts > PARTITIONS_MAX {
        return Handled::Refuse(ClientFault::TooLarge, "a Produce request of too many partitions");
    }
    // Check for room for all batches up front, so that a request is never appended only in part.
    if !(ctx.service.store_mut().has_room(bytes)
        && ctx.service.outbound().lending.may_lend(bytes, request.transactional_id.is_some()))
    {
        return Handled::NoRoom;
    }
    let in_cluster = ctx
        .view
        .cluster
        .is_member
        .then(|| ClusterProduce::new(ctx.now.instant, frame, request.acks, request.timeout_ms));
    let mut produce = Produce {
        acks: request.acks,
        is_transactional: request.transactional_id.is_some(),
        topics: SmallVec::new(),
        items: SmallVec::new(),
        waiting: 0,
        last: 0,
        in_cluster,
    };
    let transaction = request.transactional_id.map(|id| TransactionalWrite {
        transactional_id: id.into(),
        protocol: TransactionProtocol::of_version(frame.version, ADDS_PARTITIONS_FROM),
    });
    let mut may_transact = None;
    for data in request.topic_data {
        if ctx.has_authorizer()
            && produce.denies(ctx, frame, &request, &data, &mut may_transact)
            && !planted(Bug::AppendDenied)
        {
            continue;
        }
        produce.topic(ctx, frame, &data, transaction.as_ref(), request.millstream_log_end);
    }
    if produce.waiting > 0 {
        return Handled::Pending(produce.into());
    }
    if produce.acks == 0 {
        return produce.first_error().map_or(Handled::Silent, |error| {
            Handled::Refuse(ClientFault::Unacknowledged, error.name())
        });
    }
    produce.respond(ctx);
    Handled::Responded
}

/// Returns the number of topics plus partitions, and the total size of the records.
fn size_of_request(request: &ProduceRequest<'_>) -> (usize, usize) {
    let (mut parts, mut bytes) = (0, 0);
    for data in request.topic_data {
        parts += 1 + data.partition_data.len();
        let records = data.partition_data.iter().filter_map(|partition| partition.records);
        bytes += records.map(|records| records.len()).sum::<usize>();
    }
    (parts, bytes)
}

/// The greatest record timestamp that the batch headers of a request claim.
pub(crate) fn newest_timestamp(body: &[u8], version: i16) -> Option<Timestamp> {
    let request = ProduceRequest::decode(body, version).ok()?;
    let batches = request.topic_data.iter().flat_map(|it| it.partition_data).take(PARTITIONS_MAX);
    batches
        .filter_map(|it| Some(BatchHeader::decode(it.records?.bytes()).ok()?.max_timestamp))
        .max()
}

/// The replica because of which a partition has refused a batch with `code`.
fn blame_refusal(code: ErrorCode, leader: NodeId, state: &PartitionState) -> Blame {
    let missing = state.replicas.iter().find(|it| !state.in_sync_replicas.contains(it));
    let (node, directory) = match missing {
        _ if code == ErrorCode::KafkaStorageError => (leader, state.log_directory),
        Some(node) => (*node, state.directory_of(*node)),
        None => (leader, Uuid::ZERO),
    };
    Blame { cause: DelayCause::Refusal, node: Some(node), directory }
}

fn is_transactional(data: &PartitionProduceData<'_>) -> bool {
    let header = BatchHeader::decode(data.records.as_ref().map_or(&[][..], Records::bytes));
    header.is_ok_and(|header| header.attributes.is_transactional())
}

/// Queues a batch until its transaction is verified and the connection's earlier batches for the
/// partition are appended.
#[cold]
fn hold(
    ctx: &mut Context<'_>,
    route: (ConnectionId, TopicPartition),
    batch: Prepared,
    unverified: Option<&TransactionalWrite>,
    reply: Reply,
) {
    ctx.votes.count(ctx.view.placement.owner(route.1));
    let header = batch.header;
    ctx.service.append_order().wait(route, reply, Some(batch), unverified.cloned());
    if let Some(transaction) = unverified.cloned() {
        ctx.partitions().verify_batch(route, reply, VerificationRequest { transaction, header });
    }
}

impl Produce {
    fn buffers<'a>(&self, ctx: &'a mut Context<'_>) -> &'a mut LentBuffers {
        ctx.service.outbound().lending.of(self.is_transactional)
    }

    /// Authorizes a topic of the request, and records a denial for all its partitions.
    /// `may_transact` keeps the decision on the transactional id between calls. Only the batch
    /// headers say whether a request is transactional.
    #[inline(never)]
    fn denies(
        &mut self,
        ctx: &mut Context<'_>,
        frame: &Frame<'_>,
        request: &ProduceRequest<'_>,
        data: &TopicProduceData<'_>,
        may_transact: &mut Option<bool>,
    ) -> bool {
        let (who, topics) = (frame.requester, &ctx.view.topics);
        let may_transact = request.transactional_id.is_none_or(|id| {
            *may_transact.get_or_insert_with(|| {
                let mut batches = request.topic_data.iter().flat_map(|it| it.partition_data);
                !batches.any(|batch| is_transactional(&batch))
                    || ctx.may(who, AclOperation::Write, AclResource::TransactionalId, id)
            })
        });
        let name = match frame.version {
            ..TOPIC_IDS_FROM => Some(data.name),
            _ => topics.by_id(data.topic_id).map(|entry| &*entry.topic.name),
        };
        if may_transact
            && name.is_none_or(|it| ctx.may(who, AclOperation::Write, AclResource::Topic, it))
        {
            return false;
        }
        let topic = TopicRef::Unknown { name: data.name.to_owned(), id: data.topic_id };
        self.topics.push(Target { topic, items_start: self.items.len() });
        for batch in data.partition_data {
            let lacks_id = request.transactional_id.is_none() && is_transactional(&batch);
            let (code, message) = match may_transact {
                true if lacks_id => invalid_batch_code(Invalid::Transactional),
                true => (
                    ErrorCode::TopicAuthorizationFailed,
                    "the client may not write to the topic".into(),
                ),
                false => (
                    ErrorCode::TransactionalIdAuthorizationFailed,
                    "the client may not use the transactional id".into(),
                ),
            };
            let outcome = Some(Err(Refusal::new(code, message)));
            self.items.push(ProduceItem { partition: batch.index, outcome });
        }
        true
    }

    fn topic(
        &mut self,
        ctx: &mut Context<'_>,
        frame: &Frame<'_>,
        data: &TopicProduceData<'_>,
        transaction: Option<&TransactionalWrite>,
        log_end: i64,
    ) {
        let topics = &ctx.view.topics;
        let (entry, unknown) = if frame.version >= TOPIC_IDS_FROM {
            (topics.by_id(data.topic_id), ErrorCode::UnknownTopicId)
        } else {
            (topics.by_name(data.name), ErrorCode::UnknownTopicOrPartition)
        };
        let topic = match entry {
            Some(entry) => {
                ctx.note_use(frame, (entry.topic.id, TopicUse::Produce));
                TopicRef::Known(Arc::clone(&entry.topic))
            }
            None => TopicRef::Unknown { name: data.name.to_owned(), id: data.topic_id },
        };
        self.topics.push(Target { topic, items_start: self.items.len() });
        for partition in data.partition_data {
            let item = self.items.len();
            self.items.push(ProduceItem { partition: partition.index, outcome: None });
            let outcome = match entry {
                _ if !(-1..=1).contains(&self.acks) => Some(Err(Refusal::new(
                    ErrorCode::InvalidRequiredAcks,
                    "acks must be -1, 0 or 1",
                ))),
                None => Some(Err(Refusal::new(unknown, "the topic does not exist"))),
                Some(entry)
                    if entry.holds_schemas && schema_log::decides_on_append(ctx, log_end) =>
                {
                    self.append_schemas(ctx, frame, entry, (&partition, log_end), item)
                }
                Some(entry)
                    if entry.settings.mirror.is_some()
                        && let Some(reason) = entry.produce_refusal(transaction.is_some()) =>
                {
                    Some(Err(Refusal::new(ErrorCode::PolicyViolation, reason)))
                }
                Some(entry) => self.partition(ctx, frame, entry, &partition, transaction, item),
            };
            self.waiting += u32::from(outcome.is_none());
            self.items[item].outcome = outcome;
        }
    }

    #[cold]
    #[inline(never)]
    fn append_schemas(
        &self,
        ctx: &mut Context<'_>,
        frame: &Frame<'_>,
        entry: &TopicEntry,
        batch: (&PartitionProduceData<'_>, i64),
        item: usize,
    ) -> Option<Result<Appended, Box<Refusal>>> {
        Some(match schema_log::conditional_append(ctx, frame, entry, batch) {
            Ok((id, ask)) => self.outcome(answer_of!(ctx.ask(id, ask, item)?, Answer::Appended)),
            Err((code, message)) => Err(Refusal::new(code, message)),
        })
    }

    fn partition(
        &self,
        ctx: &mut Context<'_>,
        frame: &Frame<'_>,
        entry: &TopicEntry,
        data: &PartitionProduceData<'_>,
        transaction: Option<&TransactionalWrite>,
        item: usize,
    ) -> Option<Result<Appended, Box<Refusal>>> {
        let Some(id) = entry.partition(data.index) else {
            let code = ErrorCode::UnknownTopicOrPartition;
            return Some(Err(Refusal::new(code, "the partition does not exist")));
        };
        if entry.is_internal() && frame.client_id != Some(ADMIN_CLIENT_ID) {
            let code = ErrorCode::InvalidTopicException;
            return Some(Err(Refusal::new(code, "clients may not write to internal topics")));
        }
        let bytes = data.records.as_ref().map_or(&[][..], Records::bytes);
        let acks = match self.acks {
            -1 if entry.lacks_replicas(data.index) => {
                return self.refuse_unreplicated(ctx, id, bytes, item);
            }
            -1 => Acks::All,
            0 => Acks::None,
            _ => Acks::Leader,
        };
        let reply = Reply { acks, ..ctx.reply(item) };
        let rules = entry.rules(&ctx.view.settings, ctx.now.timestamp, frame.version >= ZSTD_FROM);
        let rules = Rules { transactional_allowed: transaction.is_some(), ..rules };
        let route = (frame.connection, id);
        let by_job = |ctx: &mut Context<'_>| {
            ctx.votes.count(ctx.view.placement.owner(id));
            let copy = self.buffers(ctx).copy(bytes);
            ctx.service.append_order().wait(route, reply, None, transaction.cloned());
            let job = Job::prepare(route, reply, copy, rules, entry, ctx.view);
            ctx.service.outbound().prepare(job);
            None
        };
        if Job::is_needed_for(bytes, &rules, entry.compression()) {
            return by_job(ctx);
        }
        let small = Rules { section_bytes_max: Job::inline_bytes_max(bytes.len()), ..rules };
        let refused = |ctx: &mut Context<'_>, invalid| match invalid {
            // A worker decompresses large batches, and finds out why a schema id is not known.
            Invalid::SectionTooLarge | Invalid::SchemaId => by_job(ctx),
            _ => Some(Err(refusal(invalid, bytes, &small))),
        };
        let validated = match entry.validate(bytes, &small, &ctx.view.subjects) {
            Ok(validated) => validated,
            Err(invalid) => return refused(ctx, invalid),
        };
        let unverified = transaction
            .filter(|_| may_need_verification(ctx.service.store(), id, validated.header));
        if let Some(compression) = entry.compression()
            && validated.header.attributes.codec() != Ok(compression.codec())
        {
            return match recompressed(
                &validated,
                &Rules { section_bytes_max: SMALL_BYTES, ..rules },
                compression,
            ) {
                Ok(prepared) => self.append_prepared(ctx, route, prepared, unverified, reply),
                Err(invalid) => refused(ctx, invalid),
            };
        }
        if unverified.is_some() || ctx.service.append_order().holds_back(route) {
            let body = self.buffers(ctx).copy(validated.stored_section);
            hold(ctx, route, Prepared { header: validated.header, body }, unverified, reply);
            return None;
        }
        let log_append_time = entry.log_append_time(ctx.now.timestamp);
        self.append(ctx, route, &validated, log_append_time, reply)
    }

    /// Rejects a batch for lack of in-sync replicas. If the batch has a producer id, the rejection
    /// is also reported to the partition's shard, which needs it to check the sequence number of
    /// the producer's next batch.
    #[cold]
    fn refuse_unreplicated(
        &self,
        ctx: &mut Context<'_>,
        id: TopicPartition,
        bytes: &[u8],
        item: usize,
    ) -> Option<Result<Appended, Box<Refusal>>> {
        if let Some(header) = BatchHeader::decode(bytes).ok().filter(BatchHeader::has_producer) {
            ctx.ask(id, Ask::RefuseUnreplicated(Box::new(header)), item)?;
        }
        Some(self.outcome(Err(AppendError::NotEnoughReplicas)))
    }

    /// Appends the batch on this shard, or sends it to the partition's owner.
    fn append(
        &self,
        ctx: &mut Context<'_>,
        (connection, id): (ConnectionId, TopicPartition),
        validated: &Validated<'_>,
        log_append_time: Option<Timestamp>,
        reply: Reply,
    ) -> Option<Result<Appended, Box<Refusal>>> {
        let (header, body) = (validated.header, validated.stored_section);
        let route = ctx.route(id);
        if route != Some(ctx.view.shard) {
            let body = self.buffers(ctx).copy(body);
            let ask = Ask::Append { header: Box::new(header), body, log_append_time };
            ctx.service.outbound().ask_elsewhere(route, id, ask, reply);
            return None;
        }
        let Some(slot) = ctx.service.store().slot(id) else {
            return Some(self.outcome(Err(AppendError::NotHere)));
        };
        let batch = Batch { header: &header, body, log_append_time };
        let is_silent = self.is_silent();
        let answer_to = if is_silent { ctx.silent_reply(connection) } else { reply };
        let request = AppendRequest::borrowed(AppendClass::Ordinary, batch, Some(answer_to));
        match ctx.service.store_mut().append(slot, &request, ctx.now) {
            Outcome::Answered(answer) => Some(self.outcome(answer)),
            Outcome::Pending if is_silent => {
                ctx.silent_appends += 1;
                Some(Ok(Appended::default()))
            }
            Outcome::Pending => None,
            Outcome::NoRoom => {
                let body = self.buffers(ctx).copy(body);
                ctx.service.store_mut().queue(id, header, body, log_append_time, reply);
                None
            }
        }
    }

    fn append_prepared(
        &self,
        ctx: &mut Context<'_>,
        route: (ConnectionId, TopicPartition),
        prepared: Prepared,
        unverified: Option<&TransactionalWrite>,
        reply: Reply,
    ) -> Option<Result<Appended, Box<Refusal>>> {
        if unverified.is_some() || ctx.service.append_order().holds_back(route) {
            self.buffers(ctx).keep(&prepared.body);
            hold(ctx, route, prepared, unverified, reply);
            return None;
        }
        let ask = prepared.into_ask(&ctx.view.topics, route.1, ctx.now.timestamp);
        match ctx.ask_for(route.1, ask, reply)? {
            Answer::Appended(answer) => Some(self.outcome(answer)),
            other => unreachable!("an append was answered by {other:?}"),
        }
    }

    fn outcome(&self, answer: AppendAnswer) -> Result<Appended, Box<Refusal>> {
        answer.map_err(|error| {
            let (code, message) = append_error_code(error);
            Refusal::new(code, message)
        })
    }

    /// Records the result for one partition. Returns `true` if all partitions now have their
    /// result.
    pub(crate) fn answered(&mut self, item: u32, answer: Answer, version: i16) -> bool {
        let outcome = match answer {
            Answer::Appended(answer) => self.outcome(answer),
            other => Err(refused_verification(other, version)),
        };
        self.decide(item, outcome)
    }

    fn decide(&mut self, item: u32, outcome: Result<Appended, Box<Refusal>>) -> bool {
        self.last = item;
        let item = &mut self.items[item as usize];
        assert!(item.outcome.is_none(), "each item is answered once");
        item.outcome = Some(outcome);
        self.waiting -= 1;
        self.waiting == 0
    }

    /// Records that a worker thread found a batch invalid. Returns `true` if all partitions now
    /// have their result.
    pub(crate) fn refused(&mut self, item: u32, rejection: BatchRejection) -> bool {
        let ((code, message), records) = match rejection {
            BatchRejection::Invalid(invalid) => (invalid_batch_code(invalid), Vec::new()),
            BatchRejection::Schemas { reason, records } => {
                ((ErrorCode::InvalidRecord, reason.into()), records)
            }
            BatchRejection::Unchecked(_) => unreachable!("its partition answers"),
        };
        self.decide(item, Err(Box::new(Refusal { code, message, records })))
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.in_cluster.as_ref()?.until
    }

    /// Fails the batches that have no result yet with REQUEST_TIMED_OUT. The batches are not
    /// removed from the log.
    pub(crate) fn time_out(&mut self) {
        let why = "not all in-sync replicas have the batch yet";
        self.last = self.items.iter().position(|it| it.outcome.is_none()).unwrap_or(0) as u32;
        for item in &mut self.items {
            item.outcome.get_or_insert_with(|| Err(Refusal::new(ErrorCode::RequestTimedOut, why)));
        }
    }

    /// Number of partitions in the request.
    pub(crate) fn partitions(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.items) + size_of_val(&*self.topics)
    }

    /// Whether the request gets no response (acks=0).
    pub(crate) fn is_silent(&self) -> bool {
        self.acks == 0
    }

    /// The error code of the first rejected batch.
    pub(crate) fn first_error(&self) -> Option<ErrorCode> {
        self.items.iter().find_map(|item| Some(item.outcome.as_ref()?.as_ref().err()?.code))
    }

    #[cold]
    fn hint_at_leaders<'a>(
        &self,
        mut hints: LeaderHints<'a>,
        partitions: &mut [PartitionProduceResponse<'_>],
    ) -> Vec<NodeEndpoint<'a>> {
        for (index, response) in partitions.iter_mut().enumerate() {
            let target =
                &self.topics[self.topics.partition_point(|it| it.items_start <= index) - 1];
            let id = TopicPartition {
                topic: target.topic.id(),
                partition: PartitionIndex::new(response.index),
            };
            if let Some((leader_id, leader_epoch)) = hints.leader(id, response.error_code) {
                response.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
        hints.into_nodes(|(node_id, host, port, rack)| NodeEndpoint { node_id, host, port, rack })
    }

    fn partition_of(&self, item: usize) -> Option<(TopicPartition, &PartitionState)> {
        let target =
            self.topics[..self.topics.partition_point(|it| it.items_start <= item)].last()?;
        let (TopicRef::Known(topic), index) = (&target.topic, self.items.get(item)?.partition)
        else {
            return None;
        };
        let id = TopicPartition { topic: topic.id, partition: PartitionIndex::new(index) };
        Some((id, topic.partitions.get(usize::try_from(index).ok()?)?))
    }

    /// The replicas for which the request has waited longest. Call once all items have a result.
    pub(crate) fn suspects(&self, leader: NodeId, store: &Store) -> Suspects {
        let durable_at = |at: &usize| Some(self.items[*at].outcome.as_ref()?.as_ref().ok()?.at.1);
        let slowest =
            (0..self.items.len()).max_by_key(durable_at).and_then(|at| self.partition_of(at));
        let directory = slowest.map_or(Uuid::ZERO, |it| it.1.log_directory);
        let alone = Suspects { leader, directory, ..Suspects::default() };
        let Some((id, state)) = self.partition_of(self.last as usize) else { return alone };
        let follower = match &self.items[self.last as usize].outcome {
            Some(Ok(Appended { follower: Some(node), .. })) => Some(*node),
            // Only the partition's own shard knows its followers' positions.
            Some(Err(it)) if it.code == ErrorCode::RequestTimedOut => {
                match (&state.in_sync_replicas[..], store.slot(id)) {
                    ([] | [_], _) => return alone,
                    (_, Some(slot)) => store.partition(slot).replica.slowest_follower,
                    (both @ [_, _], None) => both.iter().copied().find(|it| *it != leader),
                    _ => None,
                }
            }
            _ => return alone,
        };
        let follower = follower.map(|node| (node, state.directory_of(node)));
        Suspects { awaits_followers: true, follower, ..alone }
    }

    /// Lists the topics whose latency objectives this request counts towards. A batch that was
    /// invalid or sent to the wrong broker does not count.
    #[inline(never)]
    fn note_acknowledged(&self, ctx: &mut Context<'_>) {
        use ErrorCode::{
            KafkaStorageError, NotEnoughReplicas, NotEnoughReplicasAfterAppend, RequestTimedOut,
        };
        ctx.state.watch.acknowledged.clear();
        let leader = ctx.view.identity.node;
        ctx.state.watch.suspects = self.suspects(leader, ctx.service.store());
        for (at, target) in self.topics.iter().enumerate() {
            let TopicRef::Known(topic) = &target.topic else { continue };
            let end = self.topics.get(at + 1).map_or(self.items.len(), |next| next.items_start);
            let (mut counts, mut refusal) = (false, None);
            for item in target.items_start..end {
                match self.items[item].outcome.as_ref().and_then(|it| Some(it.as_ref().err()?.code))
                {
                    None | Some(RequestTimedOut) => {}
                    Some(
                        code @ (NotEnoughReplicas
                        | NotEnoughReplicasAfterAppend
                        | KafkaStorageError),
                    ) => {
                        refusal =
                            self.partition_of(item).map(|it| blame_refusal(code, leader, it.1));
                    }
                    Some(_) => continue,
                }
                counts = true;
            }
            let acknowledged = AcknowledgedTopic { id: topic.id, refusal };
            ctx.state.watch.acknowledged.extend(counts.then_some(acknowledged));
        }
    }

    pub(crate) fn respond(&self, ctx: &mut Context<'_>) {
        if ctx.view.topics.has_objectives() || !ctx.state.watch.timed.is_empty() {
            self.note_acknowledged(ctx);
        }
        let has_failed = self.first_error().is_some();
        let faults: Vec<Vec<BatchIndexAndErrorMessage<'_>>> =
            if has_failed { self.items.iter().map(faults_of).collect() } else { Vec::new() };
        let mut partitions: SmallVec<PartitionProduceResponse<'_>, 4> = self
            .items
            .iter()
            .enumerate()
            .map(|(index, item)| {
                let faults = faults.get(index).map_or(Array::EMPTY, Array::from);
                partition_response(item, faults)
            })
            .collect();
        let nodes;
        let mut node_endpoints = Array::EMPTY;
        if let Some(in_cluster) = self.in_cluster.as_ref().filter(|_| !faults.is_empty()) {
            nodes =
                self.hint_at_leaders(LeaderHints::new(ctx, &in_cluster.listener), &mut partitions);
            node_endpoints = Array::new(&nodes);
        }
        let ends = self.topics.iter().skip(1).map(|target| target.items_start);
        let ends = ends.chain([self.items.len()]);
        let topics: SmallVec<TopicProduceResponse<'_>, 2> = self
            .topics
            .iter()
            .zip(ends)
            .map(|(target, end)| TopicProduceResponse {
                name: target.topic.name(),
                topic_id: target.topic.id(),
                partition_responses: Array::new(&partitions[target.items_start..end]),
            })
            .collect();
        ctx.write(&ProduceResponse {
            responses: Array::new(&topics),
            node_endpoints,
            ..Default::default()
        });
    }
}

#[cold]
fn refused_verification(answer: Answer, version: i16) -> Box<Refusal> {
    let response = answer_of!(answer, Answer::Transaction);
    let error = response.granted().expect_err("a verified batch is answered by its append");
    let code = transaction_error_code(error, ApiKey::Produce, version);
    Refusal::new(code, transaction_error_text(error))
}

fn faults_of(item: &ProduceItem) -> Vec<BatchIndexAndErrorMessage<'_>> {
    let Some(Err(refusal)) = &item.outcome else { return Vec::new() };
    refusal
        .records
        .iter()
        .map(|(index, message)| BatchIndexAndErrorMessage {
            batch_index: *index,
            batch_index_error_message: Some(message),
        })
        .collect()
}

fn partition_response<'a>(
    item: &'a ProduceItem,
    record_errors: Array<'a, BatchIndexAndErrorMessage<'a>>,
) -> PartitionProduceResponse<'a> {
    let response = PartitionProduceResponse { index: item.partition, ..Default::default() };
    match item.outcome.as_ref().expect("every item has its outcome") {
        Ok(appended) => PartitionProduceResponse {
            base_offset: appended.base_offset.get(),
            log_append_time_ms: appended.log_append_time.get(),
            log_start_offset: appended.log_start_offset.get(),
            ..response
        },
        Err(refusal) => PartitionProduceResponse {
            error_code: refusal.code.code(),
            base_offset: -1,
            record_errors,
            error_message: Some(&refusal.message),
            ..response
        },
    }
}

/// Builds the error for an invalid batch, listing the offending records.
fn refusal(invalid: Invalid, bytes: &[u8], rules: &Rules) -> Box<Refusal> {
    let (code, message) = invalid_batch_code(invalid);
    let records = match invalid {
        Invalid::Timestamp | Invalid::KeyMissing => record_faults(bytes, rules)
            .take(FAULTS_MAX)
            .map(|fault| {
                let text = match fault.kind {
                    FaultKind::KeyMissing => "the topic is compacted: a key is needed".to_owned(),
                    FaultKind::Timestamp(timestamp) => {
                        format!("the timestamp {timestamp} is too far from the broker's time")
                    }
                };
                (i32::try_from(fault.index).unwrap_or(i32::MAX), text)
            })
            .collect(),
        _ => Vec::new(),
    };
    Box::new(Refusal { code, message, records })
}
