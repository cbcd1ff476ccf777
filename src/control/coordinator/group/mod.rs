//! The groups of one partition of `__consumer_offsets`: members, assignments and committed offsets.
//! A pure state machine: its inputs are requests, append results, metadata and time; its outputs
//! are responses and records to append. Each group uses one of four protocols: see `classic`,
//! `consumer`, `streams` and `share`.
//!
//! Clients see only durable state: commits, assignments and replaced members become visible in
//! [`Groups::appended`], not before. Replaying the records restores the same groups.

mod append;
mod change_records;
mod classic;
mod cluster;
mod commit;
mod consumer;
mod conversion;
mod copies;
mod cuts;
mod draft;
mod embedded;
mod error;
mod expiration;
mod kind;
mod member_requests;
mod offsets;
mod ownership;
mod pending;
mod rebalances;
mod records;
mod refusal;
mod report;
mod request;
mod response;
mod roster;
mod screen;
mod serve;
mod settings;
mod share;
mod streams;
#[cfg(test)]
mod tests;
mod timers;
mod turn;

pub use self::copies::{ComparedOffsets, CopiedOffset, OffsetCopy, OffsetLowering};
pub use self::error::{GroupError, Refused};
pub use self::rebalances::Rebalance;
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
pub use self::screen::TopicScreen;
pub use self::settings::{Settings, SettingsOfGroups};
pub use self::share::{
    DescribedShareGroup, DescribedShareMember, ShareHeartbeatRequest, ShareStateChange,
    ShareStateOutcome, StateCall,
};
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

use self::append::{Append, Appends};
use self::cluster::Cluster;
use self::kind::{Group, Kind};
use self::pending::PendingIndex;
use self::rebalances::RebalanceLog;
use self::records::Replayed;
use self::timers::{Timer, Timers};
use crate::coordinator::share::ShareRequest;
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::protocol::DecodeError;
use crate::types::{Instant, Now, Timestamp, Uuid};

/// Timer delay for resuming unfinished work in the next event loop iteration, after other work has
/// run.
const NEXT_TURN: Duration = Duration::from_nanos(1);
/// Maximum number of timers fired per event loop iteration before yielding to other work.
const TIMERS_PER_TURN: usize = 1000;

/// An action that the group coordinator asks its caller to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Send a response. Each request gets exactly one.
    Respond { reply: ReplyId, response: Response },
    /// Append the records as one batch, and report the result to [`Groups::appended`].
    /// [`Groups::producer_of`] says whether the batch is transactional.
    Append {
        id: AppendId,
        /// The records to append; never empty.
        records: Vec<CoordinatorRecord>,
    },
    /// Send the request to its share coordinator, and report the result to
    /// [`Groups::share_state_answered`].
    AskShareState(Box<(StateCall, ShareRequest)>),
}

/// The groups of one partition of `__consumer_offsets`.
///
/// Call [`Groups::new`], then [`Groups::replay`] for each record of the partition, then
/// [`Groups::loaded`]. Requests, append results and ticks follow, and finally [`Groups::unload`].
/// During loading, requests fail with [`GroupError::CoordinatorLoadInProgress`]. Classic heartbeats
/// succeed, so that a short load does not make members leave.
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
    rebalances: RebalanceLog,
    /// The last group visited by the expiration scan in progress.
    expired_until: Option<Arc<str>>,
}

impl Groups {
    /// Creates a coordinator without groups. `prng` generates member ids.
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
            rebalances: RebalanceLog::default(),
            expired_until: None,
        }
    }

    /// Replays a record of the partition; call in log order. Ignores unknown record types and
    /// tombstones of keys that do not exist. `written` is the time of the record's batch.
    ///
    /// # Errors
    ///
    /// The record is damaged. No state changes then.
    ///
    /// # Panics
    ///
    /// If the groups are already loaded.
    pub fn replay(
        &mut self,
        written: Timestamp,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        assert!(!self.is_loaded, "records are replayed first");
        match records::decode(key, value)? {
            Replayed::Offset(_) if planted(Bug::ForgetOffsets) => {}
            Replayed::Offset(change) => self.apply_offset(change, None),
            Replayed::Members(id, change) => {
                let group = self.group(&id);
                group.kind.replay(&id, change);
                group.members_changed = written;
                if !group.kind.exists() {
                    group.forgotten();
                }
                self.drop_if_vacant(&id);
            }
            Replayed::Other => {}
        }
        Ok(())
    }

    fn group(&mut self, id: &Arc<str>) -> &mut Group {
        self.groups.entry(Arc::clone(id)).or_insert_with(|| Group::new(Arc::clone(id)))
    }

    /// Ends the replay: starts serving requests, and restarts the sessions of all members.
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

    /// Serves a request. The response is emitted now, or by the later call that completes the
    /// request.
    ///
    /// The caller must have checked that the topics of a commit exist, and resolved topic ids to
    /// names.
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

    /// Reports that an append is durable or has failed.
    ///
    /// # Panics
    ///
    /// If the append is unknown, or if it succeeded while an earlier one is still in flight.
    /// Successes must be reported in log order; a failure may be reported early.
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

    /// Installs a new metadata image; `topics_created` says whether it has new topics. Each group
    /// reacts at the next heartbeat of one of its members.
    pub fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool) {
        let before = core::mem::replace(&mut self.cluster.image, Arc::clone(image));
        if topics_created || !Arc::ptr_eq(before.carried.acls(), image.carried.acls()) {
            self.cluster.topics_since = image.at.index;
        }
    }

    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// Deletes the offsets of deleted topics.
    ///
    /// # Panics
    ///
    /// If the groups are not loaded.
    pub fn topics_deleted(&mut self, now: Now, names: &[&str], out: &mut Vec<Effect>) {
        assert!(self.is_loaded, "what is not read yet cannot be forgotten");
        let (groups, mut turn) = self.split(now, out);
        expiration::forget(groups, &mut turn, |offsets| {
            names.iter().flat_map(|name| offsets.places_of(name)).collect()
        });
        for group in groups.values() {
            if let Kind::Share(group) = &group.kind {
                group.prune_soon(&mut turn, |_, name| names.contains(&name));
            }
        }
    }

    /// Deletes the offsets of topics that no longer exist. Needed because a broker may have stopped
    /// between deleting a topic and deleting its offsets. `exists` is called with each offset's
    /// topic name and topic id (zero if unknown).
    ///
    /// # Panics
    ///
    /// If the groups are not loaded.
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

    /// When to call [`Groups::tick`] next; `None` if no timer is set.
    pub fn deadline(&self) -> Option<Instant> {
        let late = self.appends.deadline(self.settings.offsets.commit_timeout);
        [self.timers.next(), late].into_iter().flatten().min()
    }

    /// Expires sessions and offsets, completes rebalances, and fails requests whose append has
    /// timed out. The work per call is bounded; if some remains, the next deadline is already in
    /// the past.
    pub fn tick(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.answer_late(now, out);
        for _ in 0..TIMERS_PER_TURN {
            let Some(timer) = self.timers.take_due(now.instant) else { return };
            self.fire(now, &timer, out);
            // Matching regular expressions can take a millisecond, so yield to other work
            // afterwards.
            if matches!(timer, Timer::Resolve(_)) {
                return;
            }
        }
    }
}
