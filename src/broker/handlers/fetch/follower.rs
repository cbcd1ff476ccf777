//! Serves Fetch requests sent by followers: reports the follower's positions to the shards that own
//! the partitions, and reads up to the log end offset.
//!
//! A fetch stops waiting when there are enough bytes, an error, a diverging log or a new log start
//! offset. A new high watermark ends the wait only if consumers may read from followers. On a
//! listener other than the inter-broker listener, every partition gets
//! CLUSTER_AUTHORIZATION_FAILED.

use core::time::Duration;

use super::partition_data::{TOPIC_IDS_FROM, Unread, bounded_partition, unread_partition};
use crate::acl::AclOperation;
use crate::calls::arrays::nest;
use crate::log::{Part, Parts};
use crate::partitions::{Answer, Ask, AskError, Bounds, FollowerRead};
use crate::protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use crate::protocol::{Array, ErrorCode};
use crate::replication::FollowerId;
use crate::request::authorizer::Grant;
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::{ask_error_code, session_error_code};
use crate::types::{BrokerEpoch, ConnectionId, Instant, NodeId, PartitionIndex, TopicPartition};

#[derive(Debug)]
pub struct FollowerFetch {
    connection: ConnectionId,
    items: Vec<FollowerItem>,
    /// Number of partition reads in flight.
    waiting: usize,
    bytes_min: u64,
    bytes_max: u64,
    until: Instant,
    /// Set if the response is due at once, regardless of `bytes_min`.
    is_urgent: bool,
    /// Set if the fetch was woken while reads were in flight.
    is_woken: bool,
    /// `None` without an authorizer.
    grant: Option<Box<Grant>>,
}

#[derive(Debug)]
struct FollowerItem {
    id: TopicPartition,
    result: Result<Bounds, Unread>,
    parts: Parts,
    /// Set if the partition's shard will wake the fetch session when the partition next changes.
    /// Until then the partition need not be read.
    is_idle: bool,
}

impl FollowerItem {
    fn bytes(&self) -> u64 {
        self.parts.iter().map(Part::len).sum()
    }
}

pub(super) fn handle<P: From<Box<FollowerFetch>>>(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &FetchRequest<'_>,
    replica_id: i32,
) -> Handled<P> {
    if ctx.is_misplaced_replica(replica_id, frame) {
        return refuse(ctx, request, ErrorCode::ClusterAuthorizationFailed);
    }
    if frame.version < TOPIC_IDS_FROM {
        return refuse(ctx, request, ErrorCode::UnsupportedVersion);
    }
    let (connection, sessions) = (frame.connection, &mut ctx.service.leading_mut().sessions);
    if sessions.is_fetching(connection) {
        return Handled::Close("a follower's Fetch request before the response to its last one");
    }
    let broker_epoch = BrokerEpoch::new(request.replica_state.replica_epoch);
    let follower = FollowerId { node: NodeId::new(replica_id), broker_epoch };
    if let Err(error) = sessions.request(connection, follower, request, ctx.operation) {
        let error_code = session_error_code(error).code();
        return ctx.respond(&FetchResponse { error_code, ..Default::default() });
    }
    for topic in request.topics {
        for wanted in topic.partitions {
            let partition = PartitionIndex::new(wanted.partition);
            ctx.votes.count(
                ctx.view.placement.owner(TopicPartition { topic: topic.topic_id, partition }),
            );
        }
    }
    let positive = |number: i32| u64::try_from(number).unwrap_or(0);
    let bytes_max =
        positive(request.max_bytes).min(ctx.view.settings.network.fetch_bytes_max).max(1);
    Handled::Pending(P::from(Box::new(FollowerFetch {
        connection,
        items: Vec::new(),
        waiting: 0,
        bytes_min: positive(request.min_bytes).min(bytes_max),
        bytes_max,
        until: ctx.now.instant.after(Duration::from_millis(positive(request.max_wait_ms))),
        is_urgent: false,
        is_woken: false,
        grant: ctx.has_authorizer().then(|| ctx.grant(frame.requester)),
    })))
}

pub(super) fn refuse<P>(
    ctx: &mut Context<'_>,
    request: &FetchRequest<'_>,
    code: ErrorCode,
) -> Handled<P> {
    let refused = |index| unread_partition(index, &Unread::Refused(code));
    let partitions = request.topics.iter().map(|it| it.partitions.iter());
    let partitions: Vec<Vec<_>> =
        partitions.map(|all| all.map(|it| refused(it.partition)).collect()).collect();
    let topics = nest(request.topics, &partitions, |it, partitions| FetchableTopicResponse {
        topic: it.topic,
        topic_id: it.topic_id,
        partitions,
    });
    ctx.respond(&FetchResponse { responses: Array::new(&topics), ..Default::default() })
}

impl FollowerFetch {
    pub(crate) fn deadline(&self) -> Instant {
        self.until
    }

    /// The records of the partitions that have answered.
    pub(crate) fn records(&mut self) -> impl Iterator<Item = &mut Parts> {
        self.items.iter_mut().map(|item| &mut item.parts)
    }

    pub(crate) fn abandon(&self, ctx: &mut Context<'_>) {
        ctx.service.leading_mut().sessions.remove(self.connection);
    }

    /// Reads the partitions that the fetch session has marked for reading. Returns whether the
    /// response can be written.
    pub(crate) fn look_again(&mut self, ctx: &mut Context<'_>) -> bool {
        self.is_woken = self.waiting > 0;
        if self.is_woken {
            return false;
        }
        let session = ctx.service.leading_mut().sessions.of(self.connection);
        if self.until <= ctx.now.instant {
            // The wait is over. Read the non-idle partitions again, so that the response has their
            // current high watermarks.
            self.items.iter().filter(|it| !it.is_idle).for_each(|it| session.set_due(it.id));
        }
        let mut bytes_left = self.bytes_max;
        for (_, id) in session.take_due() {
            bytes_left = bytes_left.saturating_sub(self.read(ctx, id, bytes_left > 0));
        }
        self.is_ready(ctx)
    }

    /// Asks the owning shard to read a partition. Returns the number of bytes read, or an estimate
    /// if the read is still pending.
    fn read(&mut self, ctx: &mut Context<'_>, id: TopicPartition, has_room: bool) -> u64 {
        let session = ctx.service.leading_mut().sessions.of(self.connection);
        let partition = session.partitions.get_mut(&id).expect("it is due");
        let index = *partition.item.get_or_insert(self.items.len());
        let unknown = match ctx.image.topic(id.topic) {
            Some(_) => ErrorCode::UnknownTopicOrPartition,
            None => ErrorCode::UnknownTopicId,
        };
        let result = Err(Unread::Refused(unknown));
        let item = FollowerItem { id, result, parts: Parts::new(), is_idle: false };
        match self.items.get_mut(index) {
            Some(earlier) => *earlier = item,
            None => self.items.push(item),
        }
        if ctx.image.partition(id).is_none() {
            self.is_urgent = true;
            return 0;
        }
        let read = FollowerRead {
            follower: session.follower,
            connection: self.connection,
            position: partition.position,
            bytes_max: if has_room { partition.bytes_max.min(self.bytes_max) } else { 0 },
            waits_for_more: self.bytes_min > 1,
        };
        let expected_bytes = partition.backlog_bytes;
        let Some(answer) = ctx.ask(id, Ask::Replicate(Box::new(read)), index) else {
            self.waiting += 1;
            return expected_bytes;
        };
        self.take(ctx, index, answer);
        self.items[index].bytes()
    }

    fn take(&mut self, ctx: &mut Context<'_>, index: usize, answer: Answer) {
        let item = &mut self.items[index];
        let session = ctx.service.leading_mut().sessions.of(self.connection);
        let partition = session.partitions.get_mut(&item.id).expect("it was asked for");
        let position = partition.position;
        item.result = match answer {
            Answer::Unread { bounds, is_idle } => {
                item.is_idle = is_idle;
                Ok(bounds)
            }
            // The leader epoch rose while the disk read was in flight, so the follower's epoch is
            // stale. It has to ask again: as the new leader, it would take a fence for the log's end.
            Answer::Read(Ok(read))
                if (0..read.bounds.leader_epoch.get()).contains(&position.leader_epoch.get()) =>
            {
                Err(Unread::Refused(ask_error_code(AskError::UnknownLeaderEpoch)))
            }
            Answer::Read(Ok(read)) => {
                self.is_urgent |= position.offset < read.newest_segment;
                item.parts = read.parts;
                Ok(read.bounds)
            }
            Answer::Read(Err(error)) => Err(error.into()),
            other => unreachable!("a follower's read was answered by {other:?}"),
        };
        if let Ok(bounds) | Err(Unread::Diverging { bounds, .. }) = &mut item.result {
            bounds.log_start = bounds.local_log_start;
        }
        self.is_urgent |= match (&item.result, partition.told) {
            (Err(_), _) => true,
            (Ok(bounds), Some((log_start, high_watermark))) => {
                let has_moved = bounds.high_watermark != high_watermark;
                bounds.log_start != log_start
                    || (has_moved && ctx.view.settings.replication.is_rack_aware)
            }
            // The follower has not been sent this partition's offsets yet, so respond at once.
            // Without a session (id 0) that is true of every fetch, and no fetch would ever wait.
            (Ok(_), None) => session.id != 0,
        };
    }

    /// Records the result of one partition's read. Returns whether the response can be written.
    pub(crate) fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> bool {
        self.take(ctx, item as usize, answer);
        self.waiting -= 1;
        self.is_ready(ctx) || (self.is_woken && self.look_again(ctx))
    }

    fn is_ready(&self, ctx: &Context<'_>) -> bool {
        let bytes = || self.items.iter().map(FollowerItem::bytes).sum::<u64>();
        self.waiting == 0
            && (self.is_urgent || self.until <= ctx.now.instant || bytes() >= self.bytes_min)
    }

    pub(crate) fn respond(&mut self, ctx: &mut Context<'_>) {
        if let Some(grant) = self.grant.as_ref().filter(|grant| ctx.is_outdated(grant))
            && !ctx.may_on_cluster(&grant.requester, AclOperation::ClusterAction)
        {
            for item in &mut self.items {
                item.result = Err(Unread::Refused(ErrorCode::TopicAuthorizationFailed));
                item.parts.clear();
            }
        }
        let session = ctx.service.leading_mut().sessions.of(self.connection);
        let mut sent_bytes = 0;
        self.items.retain_mut(|item| {
            if !item.is_idle {
                session.set_due(item.id);
            }
            let partition = session.partitions.get_mut(&item.id).expect("it was asked for");
            let bytes = item.bytes();
            if bytes > 0 && sent_bytes > 0 && sent_bytes + bytes > self.bytes_max {
                partition.backlog_bytes = bytes;
                item.parts.clear();
            } else if bytes > 0 {
                (partition.served, partition.backlog_bytes) = (session.requests, 0);
                sent_bytes += bytes;
            }
            partition.item = None;
            let told = item.result.ok().map(|bounds| (bounds.log_start, bounds.high_watermark));
            let is_news = std::mem::replace(&mut partition.told, told) != told;
            is_news || told.is_none() || !item.parts.is_empty()
        });
        if sent_bytes == 0 {
            session.forget_backlogs();
        }
        session.pending = None;
        let session_id = session.id;
        ctx.service.leading_mut().bytes_out += sent_bytes;
        self.write(ctx, session_id);
    }

    fn write(&mut self, ctx: &mut Context<'_>, session_id: i32) {
        let partitions = self.items.iter().map(|item| match &item.result {
            Ok(bounds) => bounded_partition(item.id.partition.get(), bounds, item.bytes()),
            Err(unread) => unread_partition(item.id.partition.get(), unread),
        });
        let partitions: Vec<PartitionData<'_>> = partitions.collect();
        let mut rest = &partitions[..];
        let topics = self.items.chunk_by(|a, b| a.id.topic == b.id.topic).map(|run| {
            let partitions = Array::new(rest.split_off(..run.len()).expect("one for each item"));
            FetchableTopicResponse { topic: "", topic_id: run[0].id.topic, partitions }
        });
        let topics: Vec<_> = topics.collect();
        let responses = Array::new(&topics);
        let response = FetchResponse { session_id, responses, ..Default::default() };
        let parts = self.items.drain(..).flat_map(|item| item.parts);
        ctx.write_with(&response, parts);
    }
}
