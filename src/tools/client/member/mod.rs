//! A consumer group member that uses the classic protocol. It reads its assigned partitions,
//! commits its progress, and survives rebalances and broker restarts.

mod assignment;
mod heart;

use core::time::Duration;
use std::collections::BTreeMap;
use std::thread;
use std::time::Instant;

use self::assignment::{ASSIGNORS, assign};
use self::heart::Heart;
use super::group_description::assigned;
use super::groups::{self, Membership, NamedPartition, ask};
use super::{ClientError, Cluster, Fetcher, Flow, Patience, Progress, Span, TopicInfo, grouped};
use crate::protocol::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use crate::protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use crate::protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use crate::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use crate::protocol::{Array, ErrorCode, Message, Writer};
use crate::record::Record;
use crate::types::{CollectTree as _, Offset};

const PROTOCOL_TYPE: &str = "consumer";
/// Session timeout: how long the coordinator waits for a heartbeat before it evicts this member. By
/// default, brokers require at least 6 s.
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// How long the coordinator waits for this member to rejoin in a rebalance before dropping the
/// member.
const REBALANCE_TIMEOUT_MS: i32 = 30_000;
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the final commit when leaving.
const LAST_COMMIT: Duration = Duration::from_secs(15);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A member of a group.
#[derive(Debug)]
pub struct Member {
    group: String,
    topics: Vec<String>,
    /// The client for coordinator requests. It has its own connections, because the fetcher's
    /// connections are blocked by long polls.
    cluster: Cluster,
    fetcher: Fetcher,
    /// The offset range to read in each partition. The range's start is used only if the group has
    /// no committed offset for the partition.
    places: BTreeMap<NamedPartition, Span>,
    membership: Membership,
    /// The heartbeat thread, or `None` while the member has to join.
    heart: Option<Heart>,
    committed: BTreeMap<NamedPartition, Offset>,
    next_commit: Instant,
    patience: Patience,
    warnings: Vec<String>,
}

impl Member {
    /// Creates a member that has not joined yet.
    ///
    /// `places` holds the offset range to read for every partition of `topics`. A range's start is
    /// used only if the group has no committed offset. The member gives up after `timeout` without
    /// a successful request.
    pub fn new(
        group: &str,
        cluster: Cluster,
        topics: Vec<TopicInfo>,
        places: Vec<Span>,
        timeout: Duration,
    ) -> Self {
        let own = cluster.apart();
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let named = |span: Span| ((names[span.topic].clone(), span.partition), span);
        let places = places.into_iter().map(named).collect_tree();
        Self {
            group: group.to_owned(),
            topics: names,
            cluster: own,
            fetcher: Fetcher::new(cluster, topics, Vec::new(), timeout),
            places,
            membership: Membership { id: String::new(), generation: -1 },
            heart: None,
            committed: BTreeMap::new(),
            next_commit: Instant::now(),
            patience: Patience::new(timeout),
            warnings: Vec::new(),
        }
    }

    /// Returns true while the member is in the group. If the process exits in this state without
    /// calling [`Member::leave`], the other members must wait for the session timeout.
    pub fn has_joined(&self) -> bool {
        self.heart.is_some()
    }

    /// Takes the pending warnings for the user.
    pub fn take_warnings(&mut self) -> Vec<String> {
        let mut warnings = std::mem::take(&mut self.warnings);
        warnings.extend(self.fetcher.take_warnings());
        warnings
    }

    /// Like [`Fetcher::poll`], for the assigned partitions. Records from earlier calls count as
    /// processed, and their offsets may be committed.
    ///
    /// # Errors
    ///
    /// Fails on timeout, or if the group rejects this member.
    pub fn poll(
        &mut self,
        wait: Duration,
        take: impl FnMut(&Span, &Record<'_>) -> Flow,
    ) -> Result<Progress, ClientError> {
        let wanted_again = self.heart.as_ref().is_some_and(Heart::has_stopped);
        if self.heart.is_some() && (wanted_again || self.next_commit <= Instant::now()) {
            self.next_commit = Instant::now() + COMMIT_INTERVAL;
            // A failed commit is not fatal: at worst, the partition's next owner rereads those
            // records.
            if self.commit().is_err_and(|error| !error.is_retriable()) || wanted_again {
                self.heart = None;
            }
        }
        if self.heart.is_none() {
            match self.join() {
                Ok(()) => self.patience.progressed(),
                Err(error) => self.failed(error)?,
            }
            return Ok(Progress::Going);
        }
        let follows = self.places.values().any(|span| span.end.is_none());
        if self.fetcher.spans().is_empty() && follows {
            thread::sleep(wait);
            return Ok(Progress::Going);
        }
        self.fetcher.poll(wait, take)
    }

    /// Commits the current positions and leaves the group.
    ///
    /// # Errors
    ///
    /// Fails if the commit fails. The group then reads the uncommitted records again.
    pub fn leave(mut self) -> Result<(), ClientError> {
        self.cluster.set_timeout(LAST_COMMIT);
        let mut patience = Patience::new(LAST_COMMIT);
        while self.heart.is_some()
            && let Err(error) = self.commit()
        {
            patience.after(error)?;
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), ClientError> {
        let named =
            |span: &Span| ((self.topics[span.topic].clone(), span.partition), span.position);
        let moved: BTreeMap<NamedPartition, Offset> = self
            .fetcher
            .spans()
            .iter()
            .map(named)
            .filter(|(partition, position)| self.committed.get(partition) != Some(position))
            .collect_tree();
        if moved.is_empty() {
            return Ok(());
        }
        groups::commit(&mut self.cluster, &self.group, Some(&self.membership), &moved)?;
        self.committed.extend(moved);
        Ok(())
    }

    /// Handles a failed join. Returns an error only if a retry cannot help or the time is up.
    fn failed(&mut self, error: ClientError) -> Result<(), ClientError> {
        // Stop the heartbeats, which are already running if only the offset fetch after the join
        // failed.
        self.heart = None;
        match error.code() {
            Some(ErrorCode::UnknownMemberId) => self.membership.id.clear(),
            // Another rebalance has started, so just join again.
            Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {}
            Some(ErrorCode::InconsistentGroupProtocol) => {
                return Err(ClientError::Invalid(format!(
                    "{error}; its members use other assignors than {}: choose another group",
                    ASSIGNORS.join(" and ")
                )));
            }
            _ => return self.patience.after(error),
        }
        Ok(())
    }

    /// Joins the group, and assigns the resulting partitions to the fetcher.
    fn join(&mut self) -> Result<(), ClientError> {
        let (assignor, members) = self.ask_to_join()?;
        let shares = match members.is_empty() {
            true => BTreeMap::new(),
            false => self.share_out(&assignor, &members)?,
        };
        let mut partitions = self.sync(&assignor, &shares)?;
        self.heart = Some(Heart::new(self.cluster.apart(), &self.group, &self.membership));
        partitions.retain(|(topic, _)| self.topics.contains(topic));
        if partitions.is_empty() {
            let (group, topics) = (&self.group, self.topics.join(", "));
            self.warnings.push(format!(
                "no partition of {topics} is left for this member: the others of group {group} \
                 read them all"
            ));
        }
        let stable = self.cluster.reads_committed();
        let committed = groups::fetch_offsets(&mut self.cluster, &self.group, stable)?;
        self.committed.clear();
        let mut spans = Vec::new();
        for partition in partitions {
            let Some(topic) = self.topics.iter().position(|name| *name == partition.0) else {
                continue;
            };
            // A partition added since startup is read from its beginning.
            let new = Span { topic, partition: partition.1, position: Offset::ZERO, end: None };
            let place = self.places.get(&partition).copied().unwrap_or(new);
            let offset = committed.get(&partition).copied();
            self.committed.extend(offset.map(|offset| (partition, offset)));
            spans.push(Span { position: offset.unwrap_or(place.position), ..place });
        }
        self.fetcher.assign(spans);
        Ok(())
    }

    /// Sends JoinGroup and waits for the next generation. Returns the assignor and, if this member
    /// is the leader, every member's subscribed topics.
    fn ask_to_join(&mut self) -> Result<(String, BTreeMap<String, Vec<String>>), ClientError> {
        let topics: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let subscription =
            ConsumerProtocolSubscription { topics: Array::new(&topics), ..Default::default() };
        let metadata = versioned(&subscription)?;
        let protocols =
            ASSIGNORS.map(|name| JoinGroupRequestProtocol { name, metadata: &metadata });
        loop {
            let request = JoinGroupRequest {
                group_id: &self.group,
                session_timeout_ms: SESSION_TIMEOUT_MS,
                rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                member_id: &self.membership.id,
                protocol_type: PROTOCOL_TYPE,
                protocols: Array::new(&protocols),
                ..Default::default()
            };
            let what = format!("could not join group {}", self.group);
            let (membership, joined) =
                ask(&mut self.cluster, &self.group, &request, |answer, response| {
                    let id = response.member_id.to_owned();
                    let membership = Membership { id, generation: response.generation_id };
                    match ErrorCode::from_code(response.error_code) {
                        Some(ErrorCode::None) => {}
                        Some(ErrorCode::MemberIdRequired) => return Ok((membership, None)),
                        _ => return Err(answer.refused(&what, response.error_code, None)),
                    }
                    let members = response.members.iter().map(|member| {
                        (member.member_id.to_owned(), topics_wanted(member.metadata))
                    });
                    let assignor = response.protocol_name.unwrap_or_default().to_owned();
                    Ok((membership, Some((assignor, members.collect_tree()))))
                })?;
            self.membership = membership;
            if let Some(joined) = joined {
                return Ok(joined);
            }
        }
    }

    /// Computes and encodes every member's assignment. Only the group leader calls this.
    fn share_out(
        &mut self,
        assignor: &str,
        wanted: &BTreeMap<String, Vec<String>>,
    ) -> Result<BTreeMap<String, Vec<u8>>, ClientError> {
        let mut partitions = BTreeMap::new();
        for topic in self.cluster.topics()? {
            if wanted.values().any(|topics| topics.contains(&topic.name)) {
                partitions.insert(topic.name, topic.partitions.len() as i32);
            }
        }
        let shares = assign(assignor, wanted, &partitions);
        let encoded = shares.into_iter().map(|(member, share)| Ok((member, encode_share(&share)?)));
        encoded.collect()
    }

    fn sync(
        &mut self,
        assignor: &str,
        shares: &BTreeMap<String, Vec<u8>>,
    ) -> Result<Vec<NamedPartition>, ClientError> {
        let assignments: Vec<SyncGroupRequestAssignment<'_>> = shares
            .iter()
            .map(|(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment })
            .collect();
        let request = SyncGroupRequest {
            group_id: &self.group,
            generation_id: self.membership.generation,
            member_id: &self.membership.id,
            protocol_type: Some(PROTOCOL_TYPE),
            protocol_name: Some(assignor),
            assignments: Array::new(&assignments),
            ..Default::default()
        };
        let what = || format!("no assignment from group {}", self.group);
        ask(&mut self.cluster, &self.group, &request, |answer, response| {
            answer.check(response.error_code, what).map(|()| assigned(response.assignment))
        })
    }
}

impl Drop for Member {
    /// Sends LeaveGroup, so that the other members need not wait for the session timeout.
    fn drop(&mut self) {
        if self.membership.id.is_empty() {
            return;
        }
        self.heart = None;
        let member_id = self.membership.id.as_str();
        let reason = Some("the consumer was closed");
        let members = [MemberIdentity { member_id, reason, ..Default::default() }];
        let members = Array::new(&members);
        let request = LeaveGroupRequest { group_id: &self.group, member_id, members };
        self.cluster.set_timeout(LEAVE_TIMEOUT);
        // Ignore errors: the session timeout removes the member anyway.
        let _ = ask(&mut self.cluster, &self.group, &request, |_, _| Ok(()));
    }
}

/// Encodes a consumer protocol message in version 0, prefixed with the version number.
fn versioned<'a>(message: &impl Message<'a>) -> Result<Vec<u8>, ClientError> {
    let mut writer = Writer::new();
    message.encode(0, &mut writer)?;
    Ok([&0i16.to_be_bytes(), writer.bytes()].concat())
}

/// Decodes a member's subscribed topics. Returns an empty list if the bytes are not in the consumer
/// protocol's format.
fn topics_wanted(metadata: &[u8]) -> Vec<String> {
    let subscription = metadata.get(2..).unwrap_or_default();
    let decoded = ConsumerProtocolSubscription::decode(subscription, 0);
    decoded.iter().flat_map(|it| it.topics).map(str::to_owned).collect()
}

fn encode_share(share: &[NamedPartition]) -> Result<Vec<u8>, ClientError> {
    let topics = grouped(share.iter().map(|(topic, index)| (topic, *index)));
    let partitions: Vec<TopicPartition<'_>> = topics
        .iter()
        .map(|(topic, partitions)| TopicPartition { topic, partitions: Array::new(partitions) })
        .collect();
    let assigned_partitions = Array::new(&partitions);
    versioned(&ConsumerProtocolAssignment { assigned_partitions, ..Default::default() })
}
