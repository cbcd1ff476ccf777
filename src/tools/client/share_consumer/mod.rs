//! A member of a share group (KIP-932). It acquires records from the leaders of its partitions,
//! acknowledges them with its next fetch, and survives changes of leaders and coordinators.

mod acquired;
mod heartbeats;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use self::heartbeats::{LEAVE_TIMEOUT, ShareHeartbeats};
use super::connection::Pending;
use super::fetcher::{damaged, wait_among};
use super::groups::NamedPartition;
use super::{ClientError, Cluster, Patience, TopicInfo};
use crate::load::{
    AcknowledgeOutcome, AcknowledgeType, AcknowledgedRange, ShareFetchLimits, ShareSession,
    SharedPartition,
};
use crate::protocol::messages::share_acknowledge::ShareAcknowledgeResponse;
use crate::protocol::messages::share_fetch::ShareFetchResponse;
use crate::protocol::{ApiKey, ErrorCode};
use crate::record::Record;
use crate::types::Uuid;

/// The default `max.poll.records` of Kafka's clients.
pub const SHARE_RECORDS: i32 = 500;

/// The origin of a record that a share consumer has acquired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareDelivery {
    /// Index into the consumer's list of topics.
    pub topic: usize,
    pub partition: i32,
    /// How often the record has been delivered, including this time.
    pub count: i16,
}

/// The outcome of a share consumer's poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SharePoll {
    /// The member has no partitions.
    Unassigned,
    /// The leaders had no records.
    Empty,
    /// Records were acquired, or a failed request will be retried.
    Busy,
}

/// A member of a share group. Dropping it releases the records whose acknowledgements are unsent.
#[derive(Debug)]
pub struct ShareConsumer {
    group: String,
    member: String,
    cluster: Cluster,
    topics: Vec<TopicInfo>,
    assignment: BTreeSet<SharedPartition>,
    /// By the leader's node id.
    sessions: BTreeMap<i32, ShareSession>,
    outcomes: Vec<AcknowledgeOutcome>,
    patience: Patience,
    polls: usize,
    /// True if the last poll acquired records.
    is_busy: bool,
    heartbeats: ShareHeartbeats,
}

impl ShareConsumer {
    /// Starts to join `group`. The consumer gives up after the cluster's timeout without a
    /// successful request.
    pub fn new(group: &str, cluster: Cluster, topics: Vec<TopicInfo>) -> Self {
        let member = Uuid::from_random(|| RandomState::new().hash_one(group)).to_string();
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        Self {
            heartbeats: ShareHeartbeats::start(cluster.apart(), group, &member, names),
            group: group.to_owned(),
            member,
            patience: cluster.patience(),
            cluster,
            topics,
            assignment: BTreeSet::new(),
            sessions: BTreeMap::new(),
            outcomes: Vec::new(),
            polls: 0,
            is_busy: false,
        }
    }

    /// Returns the member's partitions as of the last poll.
    pub fn assignment(&self) -> impl Iterator<Item = NamedPartition> {
        let named = |(id, index): &SharedPartition| Some((self.topic(*id)?.name.clone(), *index));
        self.assignment.iter().filter_map(named)
    }

    fn topic(&self, id: Uuid) -> Option<&TopicInfo> {
        self.topics.iter().find(|topic| topic.id == id)
    }

    /// Takes the results of the acknowledgements that were answered or lost since the last call.
    pub fn take_outcomes(&mut self) -> Vec<AcknowledgeOutcome> {
        std::mem::take(&mut self.outcomes)
    }

    /// Fetches once from each leader, waiting at most `wait`, and passes the records to `take`. Its
    /// results are sent by the next poll or by [`ShareConsumer::close`].
    ///
    /// A record that is acquired and not processed has used up a delivery, so a caller that needs
    /// only some records names their number in `records_max`.
    ///
    /// # Errors
    ///
    /// Fails on timeout, if the group rejects the member, or if a batch is damaged.
    pub fn poll(
        &mut self,
        wait: Duration,
        records_max: Option<u64>,
        mut take: impl FnMut(&ShareDelivery, &Record<'_>) -> AcknowledgeType,
    ) -> Result<SharePoll, ClientError> {
        let is_idle = self.assignment.is_empty() && self.sessions.is_empty();
        if let Some(new) = self.heartbeats.assignment(if is_idle { wait } else { Duration::ZERO }) {
            self.assignment = new?;
        }
        let by_leader = self.partitions_by_leader();
        self.close_sessions(|leader| !by_leader.contains_key(&leader));
        let (count, wait) = (by_leader.len(), wait_among(by_leader.len(), self.is_busy, wait));
        (self.polls, self.is_busy) = (self.polls.wrapping_add(1), false);
        let (mut failures, mut in_flight) = (Vec::new(), Vec::new());
        for (at, (&leader, wanted)) in by_leader.iter().enumerate() {
            // The leaders take turns at getting the remainder of the limit.
            let turn = (self.polls.wrapping_add(at) % count) as u64;
            let share = records_max.map(|all| all.saturating_add(turn) / count as u64);
            let limits = ShareFetchLimits {
                wait,
                records_max: share.unwrap_or(u64::MAX).min(SHARE_RECORDS as u64) as i32,
                is_exact: share.is_some(),
            };
            if limits.records_max == 0 {
                self.acknowledge(leader, false);
                continue;
            }
            match self.send(leader, wanted, limits) {
                Ok(pending) => in_flight.push((leader, pending)),
                Err(error) => failures.push(self.lose_session(leader, error)),
            }
        }
        for (leader, pending) in in_flight {
            failures.extend(self.receive(leader, pending, &mut take).err());
        }
        if self.is_busy || failures.is_empty() {
            self.patience.progressed();
        }
        if let Some(error) = failures.into_iter().min_by_key(ClientError::is_retriable) {
            self.patience.after(error)?;
            self.topics.iter_mut().for_each(|topic| self.cluster.refresh(topic));
            return Ok(SharePoll::Busy);
        }
        Ok(match (count, self.is_busy) {
            (0, _) => SharePoll::Unassigned,
            (_, false) => SharePoll::Empty,
            (_, true) => SharePoll::Busy,
        })
    }

    /// Sends the last acknowledgements, and leaves the group. Returns the results that
    /// [`ShareConsumer::take_outcomes`] has not yet returned.
    pub fn close(mut self) -> Vec<AcknowledgeOutcome> {
        self.close_sessions(|_| true);
        self.take_outcomes()
    }

    /// Groups the assignment by leader. Partitions that the metadata lacks belong to node -1, whose
    /// failure causes a refresh.
    fn partitions_by_leader(&self) -> BTreeMap<i32, BTreeSet<SharedPartition>> {
        let mut by_leader: BTreeMap<i32, BTreeSet<SharedPartition>> = BTreeMap::new();
        for &(id, index) in &self.assignment {
            let leader = self.topic(id).map_or(-1, |topic| topic.leader(index));
            by_leader.entry(leader).or_default().insert((id, index));
        }
        by_leader
    }

    fn send(
        &mut self,
        leader: i32,
        wanted: &BTreeSet<SharedPartition>,
        limits: ShareFetchLimits,
    ) -> Result<Pending, ClientError> {
        let connection = self.cluster.node(leader)?;
        let version = connection.version(ApiKey::ShareFetch, i16::MAX)?;
        let new = || ShareSession::new(&self.group, &self.member);
        let session = self.sessions.entry(leader).or_insert_with(new);
        session.fetch(wanted, (limits, version), |request| connection.send(version, request))
    }

    fn receive(
        &mut self,
        leader: i32,
        pending: Pending,
        take: &mut impl FnMut(&ShareDelivery, &Record<'_>) -> AcknowledgeType,
    ) -> Result<(), ClientError> {
        let answer = self.cluster.node(leader).and_then(|connection| connection.receive(pending));
        let answer = answer.map_err(|error| self.lose_session(leader, error))?;
        let response = answer.decode::<ShareFetchResponse<'_>>();
        let response = response.map_err(|error| self.lose_session(leader, error))?;
        if response.error_code != 0 {
            let what = format!("could not fetch for share group {}", self.group);
            let error = answer.refused(what, response.error_code, response.error_message);
            return Err(self.lose_session(leader, error));
        }
        let session = self.sessions.get_mut(&leader).expect("the request has created it");
        self.outcomes.extend(session.fetched(&response));
        let mut failures = Vec::new();
        for of in response.responses {
            let Some(topic) = self.topics.iter().position(|it| it.id == of.topic_id) else {
                continue;
            };
            for data in of.partitions {
                let (name, index) = (&self.topics[topic].name, data.partition_index);
                if data.error_code != 0 {
                    let what = format!("could not fetch {name} partition {index}");
                    failures.push(answer.refused(what, data.error_code, data.error_message));
                    continue;
                }
                self.is_busy |= !data.acquired_records.is_empty();
                let partition = (of.topic_id, index);
                acquired::deliver(
                    data.records.bytes(),
                    data.acquired_records.iter().collect(),
                    |record, count| take(&ShareDelivery { topic, partition: index, count }, record),
                    |offsets, kind| {
                        session.acknowledge(AcknowledgedRange { partition, offsets, kind })
                    },
                )
                .map_err(|offset| damaged(name, index, offset))?;
            }
        }
        failures.into_iter().min_by_key(ClientError::is_retriable).map_or(Ok(()), Err)
    }

    /// Forgets the session with a leader after `error`, and returns the error. Closing the
    /// connection makes the leader release the consumer's records before their locks expire.
    fn lose_session(&mut self, leader: i32, error: ClientError) -> ClientError {
        self.cluster.disconnect(leader);
        if let Some(mut session) = self.sessions.remove(&leader) {
            let code = error.code().unwrap_or(ErrorCode::NetworkException).code();
            self.outcomes.extend(session.reset(code));
        }
        error
    }

    fn close_sessions(&mut self, closes: impl Fn(i32) -> bool) {
        let leaders: Vec<i32> = self.sessions.keys().copied().filter(|it| closes(*it)).collect();
        for leader in leaders {
            self.acknowledge(leader, true);
            self.sessions.remove(&leader);
        }
    }

    /// Sends a leader's acknowledgements without a fetch. A failure shows in their outcomes.
    fn acknowledge(&mut self, leader: i32, closes: bool) {
        let session = self.sessions.get_mut(&leader);
        let Some(session) = session.filter(|it| it.is_open() && (closes || it.has_unsent())) else {
            return;
        };
        let answer = session.acknowledge_only(closes, |it| self.cluster.ask_node(leader, it));
        let outcomes = answer.and_then(|answer| {
            let response: ShareAcknowledgeResponse<'_> = answer.decode()?;
            answer.check(response.error_code, || "could not acknowledge records".to_owned())?;
            Ok(session.answered(response.responses.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(move |it| ((topic.topic_id, it.partition_index), it.error_code))
            })))
        });
        match outcomes {
            Ok(outcomes) => self.outcomes.extend(outcomes),
            Err(error) => drop(self.lose_session(leader, error)),
        }
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        self.cluster.set_timeout(LEAVE_TIMEOUT);
        self.sessions.values_mut().for_each(ShareSession::discard_unsent);
        self.close_sessions(|_| true);
    }
}
