//! A group member that reads its partitions and commits its positions. It occasionally leaves,
//! dies, or freezes until the group has removed it.

mod classic;
mod consumer;

use std::collections::{BTreeMap, BTreeSet};

use super::consumer::take_batches;
use super::{Stream, TOPICS, View, Wants, response};
use crate::check::{commits, owners};
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use crate::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};
use crate::protocol::{Array, ErrorCode, Request};
use crate::types::Uuid;

/// The topic that groups read. It is never deleted.
const TOPIC: &str = TOPICS[1];
const METADATA_VERSION: i16 = 12;
const FIND_VERSION: i16 = 6;
const OFFSETS_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;
/// The session timeout; short, because a simulated broker runs only briefly between faults.
pub(crate) const SESSION_MILLIS: u64 = 20;
/// How long a rebalance waits for a member.
const REBALANCE_MILLIS: i32 = 40;
const HEARTBEAT_NANOS: u64 = 4_000_000;

/// Offsets by partition.
type Offsets = BTreeMap<i32, i64>;

#[derive(Debug)]
enum MemberRequest {
    Metadata,
    Coordinator,
    Fetch,
    /// OffsetFetch, with the offsets known to be committed when it was sent.
    Committed(Offsets),
    /// OffsetCommit: the offsets known to be committed when it was sent, the offsets that it
    /// commits, and the send time.
    Commit(Offsets, Offsets, u64),
    Join,
    Sync,
    Beat,
    Leave,
    /// ConsumerGroupHeartbeat.
    Heartbeat,
}

/// The next request of a classic member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Next {
    Join,
    Sync,
    Beat,
}

#[derive(Debug)]
pub(crate) struct Member {
    client: u32,
    group: &'static str,
    stream: Option<Stream>,
    asked: Option<(i32, MemberRequest)>,
    /// The topic's id and partition count, once known.
    topic: Option<(Uuid, i32)>,
    has_coordinator: bool,
    /// The next step in the classic protocol; `None` if the member uses the consumer protocol.
    classic: Option<Next>,
    /// The ids of all members, if this member is the leader.
    members: Vec<String>,
    /// The member id. The next field, `epoch`, is the member's generation or member epoch.
    id: String,
    epoch: i32,
    /// The position in each owned partition; `None` until the committed offset is fetched.
    positions: BTreeMap<i32, Option<i64>>,
    /// A new assignment, which takes effect after an optional last commit.
    assigned: Option<BTreeSet<i32>>,
    commits_first: bool,
    leaves: bool,
    beat_at: u64,
    frozen_until: u64,
    /// Set if the member pauses before its next request.
    rests: bool,
    /// Set once the member has fetched the committed offsets after the faults stopped.
    has_looked: bool,
}

impl Member {
    pub(crate) fn new(client: u32, group: &'static str, is_classic: bool) -> Self {
        Self {
            client,
            group,
            stream: None,
            asked: None,
            topic: None,
            has_coordinator: false,
            classic: is_classic.then_some(Next::Join),
            members: Vec::new(),
            id: String::new(),
            epoch: 0,
            positions: BTreeMap::new(),
            assigned: None,
            commits_first: false,
            leaves: false,
            beat_at: 0,
            frozen_until: 0,
            rests: false,
            has_looked: false,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.has_looked
    }

    pub(super) fn connected(&mut self, view: &mut View<'_>) -> Wants {
        self.stream = Some(Stream::new(view.now));
        self.work(view)
    }

    pub(super) fn disconnected(&mut self) {
        self.stream = None;
        self.asked = None;
        self.has_coordinator = false;
    }

    pub(super) fn received(&mut self, view: &mut View<'_>, bytes: &[u8]) -> Wants {
        let Some(stream) = &mut self.stream else { return Wants::default() };
        stream.receive(view.now, bytes);
        while let Some(frame) = self.stream.as_mut().and_then(Stream::frame) {
            self.rests =
                matches!(&self.asked, Some((_, MemberRequest::Fetch | MemberRequest::Commit(..))));
            if let Err(violation) = self.response(view, &frame) {
                view.model.violated(format!("group {}: {violation}", self.group));
                return Wants::default();
            }
        }
        if self.rests {
            return Wants { wake_after: Some(view.prng.below(3_000_000)), ..Wants::default() };
        }
        self.work(view)
    }

    fn response(&mut self, view: &mut View<'_>, frame: &[u8]) -> Result<(), String> {
        let (correlation, asked) = self.asked.take().ok_or("a response to no request")?;
        match asked {
            MemberRequest::Metadata => {
                let answer: MetadataResponse<'_> = response(frame, METADATA_VERSION, correlation)?;
                let topic = answer.topics.iter().next().filter(|topic| topic.error_code == 0);
                self.topic = topic.map(|it| (it.topic_id, it.partitions.len() as i32));
                let group = view.model.groups.entry(self.group).or_default();
                group.topic = self.topic.map(|(id, _)| id).or(group.topic);
            }
            MemberRequest::Coordinator => {
                let answer: FindCoordinatorResponse<'_> =
                    response(frame, FIND_VERSION, correlation)?;
                let found = answer.coordinators.iter().next().ok_or("no coordinator")?;
                self.has_coordinator = self.is_fine(found.error_code)?;
            }
            MemberRequest::Fetch => {
                let answer: FetchResponse<'_> = response(frame, FETCH_VERSION, correlation)?;
                self.fetched(view, &answer)?;
            }
            MemberRequest::Committed(known) => {
                let answer: OffsetFetchResponse<'_> =
                    response(frame, OFFSETS_VERSION, correlation)?;
                self.committed(view, &answer, &known)?;
            }
            MemberRequest::Commit(known, offsets, sent) => {
                let answer: OffsetCommitResponse<'_> =
                    response(frame, OFFSETS_VERSION, correlation)?;
                let topic = answer.topics.iter().next().ok_or("no topic in a response")?;
                for partition in topic.partitions {
                    let (index, error) = (partition.partition_index, partition.error_code);
                    let is_fine = self.is_fine(error)?;
                    let group = view.model.groups.entry(self.group).or_default();
                    commits::answered(group, index, offsets[&index], error);
                    if is_fine {
                        let lower =
                            commits::check(group, index, offsets[&index], known.get(&index));
                        let taken = owners::check(group, index, self.client, sent);
                        view.model.commits += 1;
                        self.judge(view, "commits", lower);
                        self.judge(view, "owners", taken);
                    }
                }
            }
            MemberRequest::Join => self.joined(frame, correlation)?,
            MemberRequest::Sync => self.synced(view, frame, correlation)?,
            MemberRequest::Beat => self.beaten(view, frame, correlation)?,
            MemberRequest::Leave => self.left(view),
            MemberRequest::Heartbeat => self.heartbeat_answered(view, frame, correlation)?,
        }
        Ok(())
    }

    /// Records a violation of `property` if `result` is an error.
    fn judge(&self, view: &mut View<'_>, property: &'static str, result: Result<(), String>) {
        if let Err(what) = result {
            view.model.broken(property, format!("group {}, {what}", self.group));
        }
    }

    /// Returns true if there is no error. Otherwise reacts to the error as a consumer does.
    fn is_fine(&mut self, error: i16) -> Result<bool, String> {
        match ErrorCode::from_code(error) {
            Some(ErrorCode::None) => return Ok(true),
            // The group has removed this member.
            Some(ErrorCode::UnknownMemberId) => self.begin_anew(),
            Some(
                ErrorCode::IllegalGeneration
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::GroupIdNotFound,
            ) => self.lose_all(),
            Some(ErrorCode::RebalanceInProgress) => {
                self.classic = self.classic.and(Some(Next::Join));
            }
            Some(ErrorCode::StaleMemberEpoch) => self.beat_at = 0,
            Some(code) if code.is_retriable() => {
                self.has_coordinator &= code == ErrorCode::CoordinatorLoadInProgress;
                self.rests = true;
            }
            other => return Err(format!("a member got {other:?} ({error})")),
        }
        Ok(false)
    }

    /// Drops all partitions, which other members may own by now, and prepares to rejoin.
    fn lose_all(&mut self) {
        self.positions.clear();
        (self.assigned, self.commits_first, self.leaves) = (None, false, false);
        self.epoch = 0;
        self.classic = self.classic.and(Some(Next::Join));
    }

    /// Rejoins as a new member with a new id.
    fn begin_anew(&mut self) {
        self.lose_all();
        self.id.clear();
    }

    /// Handles a completed leave: after a delay, this client joins again as a new member.
    fn left(&mut self, view: &mut View<'_>) {
        self.begin_anew();
        self.frozen_until = view.now + view.prng.below(SESSION_MILLIS * 1_000_000);
    }

    /// Records a new assignment.
    fn assign(&mut self, view: &mut View<'_>, assigned: BTreeSet<i32>) {
        let group = view.model.groups.entry(self.group).or_default();
        for partition in assigned.iter().filter(|it| !self.positions.contains_key(it)) {
            owners::took(group, *partition, self.client, view.now);
        }
        self.assigned = Some(assigned);
    }

    /// Counts the fetched records as processed, even if this member never commits them.
    fn fetched(&mut self, view: &mut View<'_>, answer: &FetchResponse<'_>) -> Result<(), String> {
        let Some((id, _)) = self.topic else { return Ok(()) };
        let all = || answer.responses.iter().flat_map(|topic| topic.partitions);
        let is_empty = all().all(|data| data.records.is_none_or(|it| it.bytes().is_empty()));
        for data in all() {
            let index = data.partition_index;
            let Some(Some(position)) = self.positions.get_mut(&index) else { continue };
            match ErrorCode::from_code(data.error_code) {
                Some(ErrorCode::None) => {}
                Some(code) if code.is_retriable() => continue,
                other => return Err(format!("{other:?} for partition {index} at {position}")),
            }
            let shown = take_batches(view, (id, index), &data, position)?;
            let group = view.model.groups.entry(self.group).or_default();
            group.processed.entry(index).or_default().extend(shown);
            if is_empty && view.winding_down && view.model.cleanup.compacts() {
                // An empty response means that compaction removed any remaining records. Skip to
                // the end, or the position would never get there.
                *position = data.high_watermark.max(*position);
            }
        }
        Ok(())
    }

    /// Handles an OffsetFetch response. Partitions without a position start at the committed
    /// offset.
    fn committed(
        &mut self,
        view: &mut View<'_>,
        answer: &OffsetFetchResponse<'_>,
        known: &Offsets,
    ) -> Result<(), String> {
        let group = answer.groups.iter().next().ok_or("no group in a response")?;
        if !self.is_fine(group.error_code)? {
            return Ok(());
        }
        for partition in group.topics.iter().flat_map(|topic| topic.partitions) {
            if !self.is_fine(partition.error_code)? {
                return Ok(());
            }
            let (index, offset) = (partition.partition_index, partition.committed_offset);
            let group = view.model.groups.entry(self.group).or_default();
            let lower = commits::check(group, index, offset, known.get(&index));
            self.judge(view, "commits", lower);
            if let Some(position @ None) = self.positions.get_mut(&index) {
                *position = Some(offset.max(0));
            }
        }
        self.has_looked |= view.winding_down;
        Ok(())
    }

    pub(super) fn woken(&mut self, view: &mut View<'_>) -> Wants {
        self.work(view)
    }

    fn work(&mut self, view: &mut View<'_>) -> Wants {
        let mut wants = Wants::default();
        let Some(stream) = &self.stream else { return wants };
        if view.now < self.frozen_until {
            wants.wake_after = Some(self.frozen_until - view.now);
            return wants;
        }
        if self.asked.is_some() {
            wants.disconnect = stream.is_silent(view.now);
            wants.wake_after = Some(50_000_000);
            return wants;
        }
        self.frozen_until = 0;
        self.stumble(view, &mut wants);
        if !wants.disconnect && self.frozen_until == 0 {
            self.ask_next(view, &mut wants);
        }
        wants.wake_after = Some(self.frozen_until.saturating_sub(view.now).max(5_000_000));
        wants
    }

    /// Occasionally makes the member leave, crash or freeze.
    fn stumble(&mut self, view: &mut View<'_>, wants: &mut Wants) {
        if view.winding_down || self.positions.is_empty() {
            return;
        }
        let chance = view.prng.below(300);
        view.model.absences += u64::from(chance < 4);
        match chance {
            0 => self.leaves = true,
            1 => {
                // Simulate a crash: rejoin as a new member without leaving the group first.
                self.begin_anew();
                wants.disconnect = true;
            }
            2..4 => {
                self.frozen_until = view.now + view.prng.below(3 * SESSION_MILLIS * 1_000_000);
                self.commits_first = true;
            }
            _ => {}
        }
    }

    /// Sends one request at a time: first metadata and coordinator lookup, then group requests,
    /// then fetches.
    fn ask_next(&mut self, view: &mut View<'_>, wants: &mut Wants) {
        let Some((_, partitions)) = self.topic else {
            let topics = [MetadataRequestTopic { name: Some(TOPIC), topic_id: Uuid::ZERO }];
            let request = MetadataRequest {
                topics: Some(Array::new(&topics)),
                allow_auto_topic_creation: true,
                ..Default::default()
            };
            return self.ask(wants, METADATA_VERSION, &request, MemberRequest::Metadata);
        };
        if !self.has_coordinator {
            let keys = [self.group];
            let coordinator_keys = Array::new(&keys);
            let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
            return self.ask(wants, FIND_VERSION, &request, MemberRequest::Coordinator);
        }
        let known = view.model.groups.entry(self.group).or_default().committed.clone();
        let moved = |(index, position): (&i32, &Option<i64>)| {
            let position = (*position)?;
            (known.get(index).copied().unwrap_or(0) < position).then_some((*index, position))
        };
        let read: Offsets = self.positions.iter().filter_map(moved).collect();
        if std::mem::take(&mut self.commits_first) {
            // Commit all positions, even those below the group's committed offset.
            let all = self.positions.iter().filter_map(|(index, at)| Some((*index, (*at)?)));
            let all: Offsets = all.collect();
            if !all.is_empty() {
                return self.commit(view, wants, known, all);
            }
        }
        if let Some(assigned) = self.assigned.take() {
            // New partitions start at the group's committed offset.
            self.positions.retain(|partition, _| assigned.contains(partition));
            assigned.iter().for_each(|partition| {
                self.positions.entry(*partition).or_default();
            });
            self.beat_at = 0;
        }
        let is_due = view.now >= self.beat_at + HEARTBEAT_NANOS;
        let has_asked = match self.classic {
            Some(next) => self.ask_classic(view, wants, next, is_due, partitions),
            None => self.ask_consumer(view, wants, is_due),
        };
        if has_asked {
            return;
        }
        if self.positions.values().any(Option::is_none) || view.prng.percent(5) {
            self.ask_committed(wants, known, partitions);
        } else if !read.is_empty() && view.prng.percent(30) {
            self.commit(view, wants, known, read);
        } else if view.winding_down && !self.has_looked {
            self.ask_committed(wants, known, partitions);
        } else {
            self.fetch(view, wants);
        }
    }

    fn ask<'a, M: Request<'a>>(
        &mut self,
        wants: &mut Wants,
        version: i16,
        request: &M,
        asked: MemberRequest,
    ) {
        let stream = self.stream.as_mut().expect("connected");
        self.asked = Some((stream.send(wants, version, request), asked));
    }

    /// Fetches the group's committed offsets. A consumer-protocol member that needs start positions
    /// includes its id and epoch.
    fn ask_committed(&mut self, wants: &mut Wants, known: Offsets, partitions: i32) {
        let is_new = self.classic.is_none() && self.positions.values().any(Option::is_none);
        let (id, indexes) = (self.id.clone(), (0..partitions).collect::<Vec<_>>());
        let partition_indexes = Array::new(&indexes);
        let topics =
            [OffsetFetchRequestTopics { name: TOPIC, partition_indexes, ..Default::default() }];
        let groups = [OffsetFetchRequestGroup {
            group_id: self.group,
            member_id: is_new.then_some(&id),
            member_epoch: if is_new { self.epoch } else { -1 },
            topics: Some(Array::new(&topics)),
        }];
        let request = OffsetFetchRequest { groups: Array::new(&groups), ..Default::default() };
        self.ask(wants, OFFSETS_VERSION, &request, MemberRequest::Committed(known));
    }

    /// Commits `offsets` with the epoch that this member last received, even if the group has since
    /// moved to a later one.
    fn commit(&mut self, view: &mut View<'_>, wants: &mut Wants, known: Offsets, offsets: Offsets) {
        commits::sent(view.model.groups.entry(self.group).or_default(), &offsets);
        let partition = |(index, offset): (&i32, &i64)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *offset,
            ..Default::default()
        };
        let partitions: Vec<_> = offsets.iter().map(partition).collect();
        let partitions = Array::new(&partitions);
        let topics = [OffsetCommitRequestTopic { name: TOPIC, partitions, ..Default::default() }];
        let id = self.id.clone();
        let request = OffsetCommitRequest {
            group_id: self.group,
            generation_id_or_member_epoch: self.epoch,
            member_id: &id,
            topics: Array::new(&topics),
            ..Default::default()
        };
        self.ask(wants, OFFSETS_VERSION, &request, MemberRequest::Commit(known, offsets, view.now));
    }

    fn fetch(&mut self, view: &mut View<'_>, wants: &mut Wants) {
        let partition = |(index, position): (&i32, &Option<i64>)| {
            Some(FetchPartition {
                partition: *index,
                fetch_offset: (*position)?,
                partition_max_bytes: 20_000,
                ..Default::default()
            })
        };
        let partitions: Vec<_> = self.positions.iter().filter_map(partition).collect();
        if partitions.is_empty() {
            return;
        }
        let partitions = Array::new(&partitions);
        let topics = [FetchTopic { topic: TOPIC, partitions, ..Default::default() }];
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: view.prng.below(4) as i32,
            min_bytes: 1,
            max_bytes: 50_000,
            session_epoch: -1,
            topics: Array::new(&topics),
            ..Default::default()
        };
        self.ask(wants, FETCH_VERSION, &request, MemberRequest::Fetch);
    }
}
