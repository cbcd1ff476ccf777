//! The groups of one partition of `__consumer_offsets`: members, assignments and committed offsets.
//! A pure state machine: requests, finished appends, metadata and time go in, answers and records to
//! append come out. The members of a group speak one of three protocols, see `classic`, `consumer` and
//! `streams`.
//!
//! What was answered is durable, what is shown is durable: commits, assignments and replaced
//! members become visible in [`Groups::appended`], not before. Replaying the records gives the
//! same groups again.

mod append;
mod classic;
mod cluster;
mod commit;
mod consumer;
mod conversion;
mod draft;
mod embedded;
mod error;
mod expiration;
mod kind;
mod member_requests;
mod offsets;
mod ownership;
mod pending;
mod records;
mod refusal;
mod report;
mod request;
mod response;
mod roster;
mod serve;
mod settings;
mod streams;
mod timers;
mod turn;

pub use self::error::{GroupError, Refused};
pub use self::report::GroupReport;
pub use self::request::{
    CommitPartition, CommitRequest, CommitTopic, ConsumerHeartbeatRequest, DeleteOffsetsRequest,
    FetchGroup, FetchRequest, FetchTopic, HeartbeatRequest, JoinRequest, LeaveRequest,
    LeavingMember, ListRequest, Request, SyncRequest,
};
pub use self::response::{
    AssignedTopic, CommittedTopic, ConsumerHeartbeat, DeletedOffsets, DescribedConsumer,
    DescribedConsumerGroup, DescribedGroup, DescribedMember, FetchedGroup, FetchedPartition,
    FetchedTopic, GroupState, JoinRefused, Joined, JoinedMember, Left, ListedGroup, Response,
    Synced,
};
pub use self::settings::{Settings, SettingsOfGroups};
pub use self::streams::{
    CopartitionGroup, DescribedStreamsGroup, DescribedStreamsMember, EndpointPartitions,
    InternalTopic, MemberTasks, StreamsHeartbeat, StreamsHeartbeatRequest, StreamsStatus,
    Subtopology, SubtopologyTasks, Topology,
};
pub use super::{
    APPEND_BYTES_MAX, AppendFailure, AppendId, CoordinatorRecord, CoordinatorRecord as GroupRecord,
    ReplyId, TransactionalProducer,
};

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use self::append::{Append, Appends, OffsetChange};
use self::cluster::Cluster;
use self::kind::{Group, Kind};
use self::pending::PendingIndex;
use self::records::Replayed;
use self::timers::{Timer, Timers};
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::protocol::DecodeError;
use crate::types::{Instant, Now, Uuid};

/// What is left to do is to go on as soon as others have had their turn.
const NEXT_TURN: Duration = Duration::from_nanos(1);
/// Timers that fire in one turn before others get theirs.
const TIMERS_PER_TURN: usize = 1000;

/// What a group wants done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Answer a request. Each is answered once.
    Respond {
        /// The request.
        reply: ReplyId,
        /// The answer.
        response: Response,
    },
    /// Append records as one batch, and report by [`Groups::appended`] when that is durable.
    /// [`Groups::producer_of`] says whether the batch is transactional.
    Append {
        id: AppendId,
        /// The records, at least one.
        records: Vec<CoordinatorRecord>,
    },
}

/// The groups of one partition of `__consumer_offsets`.
///
/// Its life: [`Groups::new`], [`Groups::replay`] for each record of the partition,
/// [`Groups::loaded`]; then requests, appends and ticks; at the end [`Groups::unload`]. Until it is
/// loaded, requests are answered with [`GroupError::CoordinatorLoadInProgress`], except heartbeats,
/// which are fine: members shall not leave for a moment's reading.
#[derive(Debug)]
pub struct Groups {
    settings: Settings,
    cluster: Cluster,
    prng: Prng,
    is_loaded: bool,
    groups: BTreeMap<Arc<str>, Group>,
    timers: Timers,
    appends: Appends,
    pending: PendingIndex,
    /// The last group that the running search for expired offsets has looked at.
    expired_until: Option<Arc<str>>,
}

impl Groups {
    /// No groups yet. Member ids come from `prng`.
    pub fn new(settings: Settings, image: Arc<Image>, prng: Prng) -> Self {
        let topics_since = image.at.index;
        Self {
            settings,
            cluster: Cluster { image, topics_since },
            prng,
            is_loaded: false,
            groups: BTreeMap::new(),
            timers: Timers::default(),
            appends: Appends::default(),
            pending: PendingIndex::default(),
            expired_until: None,
        }
    }

    /// Takes a record that the partition holds, in the order of the log. Records of kinds that are
    /// not known here are passed over, as a tombstone of what is not there.
    ///
    /// # Errors
    /// When the record is damaged. Nothing has changed then; Kafka's broker logs it and goes on.
    ///
    /// # Panics
    /// When the groups are loaded already.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        assert!(!self.is_loaded, "records are replayed first");
        match records::decode(key, value)? {
            Replayed::Offset { .. } if planted(Bug::ForgetOffsets) => {}
            Replayed::Offset { group, topic, partition, value } => {
                self.apply_offset(OffsetChange { group, topic, partition, value }, None);
            }
            Replayed::Group { group: id, value } => {
                if value.is_some() || self.groups.contains_key(&id) {
                    self.group(&id).kind.replay_classic(&id, value);
                    self.members_replayed(&id);
                }
            }
            Replayed::Consumer { group: id, change } => {
                if !change.is_tombstone() || self.groups.contains_key(&id) {
                    self.group(&id).kind.replay_consumer(&id, change);
                    self.members_replayed(&id);
                }
            }
            Replayed::Streams { group: id, change } => {
                if !change.is_tombstone() || self.groups.contains_key(&id) {
                    self.group(&id).kind.replay_streams(&id, change);
                    self.members_replayed(&id);
                }
            }
            Replayed::Other => {}
        }
        Ok(())
    }

    /// A record of a group's members was replayed: it may have been the last that spoke of them.
    fn members_replayed(&mut self, id: &Arc<str>) {
        let group = self.group(id);
        if !group.kind.exists() {
            group.forgotten();
        }
        self.drop_if_vacant(id);
    }

    fn group(&mut self, id: &Arc<str>) -> &mut Group {
        self.groups.entry(Arc::clone(id)).or_insert_with(|| Group::new(Arc::clone(id)))
    }

    /// All of the partition has been replayed: requests are served from now on, and the sessions
    /// of all members begin anew.
    pub fn loaded(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.is_loaded = true;
        let (groups, mut turn) = self.split(now, out);
        for group in groups.values_mut() {
            group.kind.start_timers(&mut turn);
            if let Kind::Classic(group) = &mut group.kind
                && group.has_to_gather(turn.settings.classic.members_max)
            {
                group.prepare_rebalance(&mut turn);
            }
        }
        let interval = turn.settings.offsets.retention_check_interval;
        turn.set_timer(Timer::Expiration, interval);
    }

    /// Serves a request. It is answered at once, or later by whatever call completes it.
    ///
    /// The caller has checked that the topics of commits exist, and found their names where the
    /// client sent ids.
    pub fn handle(&mut self, now: Now, request: Request, reply: ReplyId, out: &mut Vec<Effect>) {
        if self.is_loaded {
            return self.serve(now, request, reply, out);
        }
        let response = match request {
            Request::Heartbeat(_) => Response::Heartbeat(Ok(())),
            request => request.refused(GroupError::CoordinatorLoadInProgress),
        };
        out.push(Effect::Respond { reply, response });
    }

    /// An append is durable, or will never be.
    ///
    /// # Panics
    /// When there is no such append, or one before it has neither succeeded nor failed while this
    /// one succeeded: the log is durable in its order. A failure may come early.
    pub fn appended(
        &mut self,
        now: Now,
        id: AppendId,
        result: Result<(), AppendFailure>,
        out: &mut Vec<Effect>,
    ) {
        let Append { changes, purpose, .. } = self.appends.end(id, result);
        let producer = purpose.producer().map(|producer| producer.id);
        for change in changes {
            let group = self.groups.get_mut(&change.group).expect("a group outlives its writes");
            group.offsets.end(&change.topic, change.partition, producer.is_some());
            match result {
                Ok(()) => self.apply_offset(change, producer),
                Err(_) => self.drop_if_vacant(&change.group),
            }
        }
        self.finish(now, purpose, result, out);
    }

    /// The cluster has changed; `topics_created` says whether there are new topics. Members learn of
    /// it by their next heartbeats.
    pub fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool) {
        self.cluster.image = Arc::clone(image);
        if topics_created {
            self.cluster.topics_since = image.at.index;
        }
    }

    /// Settings have changed.
    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// Topics were deleted from the cluster: their offsets are forgotten.
    ///
    /// # Panics
    /// When the groups are not loaded.
    pub fn topics_deleted(&mut self, now: Now, names: &[&str], out: &mut Vec<Effect>) {
        assert!(self.is_loaded, "what is not read yet cannot be forgotten");
        let (groups, mut turn) = self.split(now, out);
        expiration::forget(groups, &mut turn, |offsets| {
            names.iter().flat_map(|name| offsets.places_of(name)).collect()
        });
    }

    /// Forgets the offsets of topics that do not exist: a broker may have ended after a topic was
    /// deleted and before its offsets were. `exists` is asked for a name, and the id under which
    /// the offset was committed, zero where it was not known.
    ///
    /// # Panics
    /// When the groups are not loaded.
    pub fn forget_missing_topics(
        &mut self,
        now: Now,
        exists: impl Fn(&str, Uuid) -> bool,
        out: &mut Vec<Effect>,
    ) {
        assert!(self.is_loaded, "what is not read yet cannot be forgotten");
        let (groups, mut turn) = self.split(now, out);
        expiration::forget(groups, &mut turn, |offsets| {
            let all = offsets.newest();
            let missing = all.filter(|(topic, _, offset)| !exists(topic, offset.topic_id));
            missing.map(|(topic, partition, _)| (topic.to_owned(), partition)).collect()
        });
    }

    /// When to call [`Groups::tick`]; none if there is nothing to wait for.
    pub fn deadline(&self) -> Option<Instant> {
        let late = self.appends.deadline(self.settings.offsets.commit_timeout);
        [self.timers.next(), late].into_iter().flatten().min()
    }

    /// Does what is due: sessions end, rebalances complete, offsets expire, and who waits too long
    /// for an append is told so. When much is due, some is left and the deadline has passed
    /// already.
    pub fn tick(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.answer_late(now, out);
        for _ in 0..TIMERS_PER_TURN {
            let Some(timer) = self.timers.take_due(now.instant) else { return };
            self.fire(now, &timer, out);
            // Each matches names for up to a millisecond, and others want to be served between them.
            if matches!(timer, Timer::Resolve(_)) {
                return;
            }
        }
    }

    /// Another broker takes over, or this one stops: answers everybody who waits with
    /// [`GroupError::NotCoordinator`]. Appends under way need no report any more.
    pub fn unload(self, out: &mut Vec<Effect>) {
        serve::refuse_waiting(self.groups, self.appends, GroupError::NotCoordinator, out);
    }
}
