//! Dispatches requests from other nodes and from admin tools, and defines the checks that these
//! requests share.

use core::cmp::Ordering;
use core::ops::RangeInclusive;

use super::voter_changes::ChangeObstacle::{self, Refused, Waiting};
use super::voter_changes::{VoterRequest, not_leader};
use super::voters::ReplicaKey;
use super::{Quorum, QuorumEvent, QuorumPhase, QuorumRole};
use crate::protocol::messages::add_raft_voter::AddRaftVoterResponse;
use crate::protocol::messages::remove_raft_voter::RemoveRaftVoterResponse;
use crate::protocol::messages::update_raft_voter::{CurrentLeader, UpdateRaftVoterResponse};
use crate::protocol::{ApiKey, Array, DecodeError, ErrorCode, Field, Message, Response};
use crate::protocol::{Writer, write_response};
use crate::types::{Address, ClusterId, NodeId, Now};

/// Maximum epoch increase that a request may cause, so that a bogus request cannot exhaust the
/// epochs. A node that lags further learns the epoch from a response.
const EPOCH_STEP_MAX: i32 = 1 << 16;

/// A request that has no response yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumRequest {
    pub(super) id: u64,
    pub(super) api: ApiKey,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
    /// The index in `controller.listener.names` of the listener that received the request.
    pub(super) listener: usize,
}

/// Returns an array's element if it has exactly one. Quorum messages have arrays of topics and
/// partitions, but always carry just one.
pub(super) fn only<'a, T: Field<'a>>(array: Array<'a, T>) -> Option<T> {
    array.iter().next().filter(|_| array.len() == 1)
}

/// Defines `$name`, which responds to `Vote`, `BeginQuorumEpoch` or `EndQuorumEpoch`. Their
/// responses are distinct types with the same shape. An `Err` becomes the top-level error.
macro_rules! election_response {
    ($name:ident, $module:ident :: $response:ident $(, $flag:ident)?) => {
        fn $name(
            &mut self,
            request: QuorumRequest,
            result: Result<ErrorCode, ErrorCode>,
            $($flag: bool,)?
        ) {
            let leader = self.leader_for(request);
            let leader_id = self.leader_id();
            let partitions = [$module::PartitionResult {
                partition_index: 0,
                error_code: result.unwrap_or(ErrorCode::None).code(),
                leader_id,
                leader_epoch: self.election.epoch,
                $($flag,)?
            }];
            let partitions = Array::new(&partitions);
            let topic = $module::TopicResult { topic_name: METADATA_TOPIC, partitions };
            let topic = result.is_ok().then_some(topic);
            let endpoint = leader.as_ref().map(|(_, at)| {
                $module::NodeEndpoint { node_id: leader_id, host: &at.host, port: at.port }
            });
            let response = $module::$response {
                error_code: result.err().map_or(0, ErrorCode::code),
                topics: Array::new(topic.as_slice()),
                node_endpoints: Array::new(endpoint.as_slice()),
            };
            self.respond(request, &response);
        }
    };
}
pub(super) use election_response;

/// Extracts the metadata partition from a request or response of `Vote`, `BeginQuorumEpoch`,
/// `EndQuorumEpoch` or `DescribeQuorum`.
macro_rules! metadata_partition {
    ($message:expr) => {
        super::requests::only($message.topics).and_then(|topic| {
            super::requests::only(topic.partitions).filter(|partition| {
                super::layout::is_metadata_partition(topic.topic_name, partition.partition_index)
            })
        })
    };
}
pub(super) use metadata_partition;

impl Quorum {
    /// The APIs and versions that [`Quorum::request_on`] serves.
    pub const APIS: &'static [(ApiKey, RangeInclusive<i16>)] = &[
        (ApiKey::Fetch, 13..=18),
        (ApiKey::Vote, 0..=2),
        (ApiKey::BeginQuorumEpoch, 0..=1),
        (ApiKey::EndQuorumEpoch, 0..=1),
        (ApiKey::DescribeQuorum, 0..=2),
        (ApiKey::FetchSnapshot, 0..=1),
        (ApiKey::DescribeCluster, 0..=2),
        (ApiKey::AddRaftVoter, 0..=1),
        (ApiKey::RemoveRaftVoter, 0..=0),
        (ApiKey::UpdateRaftVoter, 0..=0),
    ];

    /// Handles a request that arrived on `listener`. Exactly one `Respond` or `Malformed` event
    /// follows, unless the request is abandoned.
    pub fn request_on(
        &mut self,
        now: Now,
        (request, listener): (u64, &str),
        api: ApiKey,
        version: i16,
        correlation_id: i32,
        body: &[u8],
    ) {
        self.clock.begin_input(now);
        let mut names = self.own.settings.controller_listener_names.iter();
        let listener = names.position(|name| name == listener).unwrap_or(0);
        let to = QuorumRequest { id: request, api, version, correlation_id, listener };
        if self.serve(to, body).is_err() {
            self.events.push_back(QuorumEvent::Malformed { request });
        }
    }

    fn serve(&mut self, to: QuorumRequest, body: &[u8]) -> Result<(), DecodeError> {
        let version = to.version;
        match to.api {
            ApiKey::Fetch => self.serve_fetch(to, &Message::decode(body, version)?),
            ApiKey::FetchSnapshot => self.serve_snapshot(to, &Message::decode(body, version)?),
            ApiKey::Vote => self.serve_vote(to, &Message::decode(body, version)?),
            ApiKey::BeginQuorumEpoch => self.serve_begin(to, &Message::decode(body, version)?),
            ApiKey::EndQuorumEpoch => self.serve_end(to, &Message::decode(body, version)?),
            ApiKey::DescribeQuorum => self.describe_quorum(to, &Message::decode(body, version)?),
            ApiKey::DescribeCluster => self.describe_cluster(to, Message::decode(body, version)?),
            ApiKey::AddRaftVoter => {
                self.serve_change(to, VoterRequest::add(&Message::decode(body, version)?))
            }
            ApiKey::RemoveRaftVoter => {
                self.serve_change(to, VoterRequest::remove(&Message::decode(body, version)?))
            }
            ApiKey::UpdateRaftVoter => {
                self.serve_change(to, VoterRequest::update(&Message::decode(body, version)?))
            }
            _ => return Err(DecodeError::UnsupportedVersion),
        }
        Ok(())
    }

    /// Drops a pending request whose connection has closed.
    pub fn abandon(&mut self, request: u64) {
        self.held.retain(
            |event| !matches!(event, QuorumEvent::Respond { request: id, .. } if *id == request),
        );
        if let QuorumRole::Leader(leadership) = &mut self.role {
            leadership.parked.retain(|fetch| fetch.request.id != request);
            leadership.changes.abandon(request);
            self.clock.changed();
        }
    }

    pub(super) fn respond<'a>(&mut self, to: QuorumRequest, response: &impl Response<'a>) {
        let mut writer = Writer::new();
        self.send(match write_response(&mut writer, to.correlation_id, to.version, response) {
            Ok(()) => QuorumEvent::Respond { request: to.id, frame: writer.into_bytes() },
            Err(_) => QuorumEvent::Malformed { request: to.id },
        });
    }

    /// The leader with its address for the sender of a request, if this node knows that address.
    pub(super) fn leader_for(&self, to: QuorumRequest) -> Option<(NodeId, Address)> {
        let (leader, address) = self.leader()?;
        if to.listener == 0 {
            return Some((leader, address));
        }
        let is_own = leader == self.own.key.node;
        let at = if is_own { &self.own.endpoints } else { &self.voters().get(leader)?.endpoints };
        Some((leader, self.own.address_for(to, at)?))
    }

    /// The leader to name in a response, or -1.
    pub(super) fn leader_id(&self) -> i32 {
        let is_known = matches!(self.role, QuorumRole::Leader(_) | QuorumRole::Follower(_));
        self.election.leader.filter(|_| is_known).map_or(-1, |leader| leader.get())
    }

    pub(super) fn admit(&self, cluster_id: Option<&str>) -> Result<(), ErrorCode> {
        if !matches!(self.phase, QuorumPhase::Running) {
            return Err(ErrorCode::BrokerNotAvailable);
        }
        if cluster_id.is_some_and(|id| ClusterId::parse(id) != self.own.cluster_id) {
            return Err(ErrorCode::InconsistentClusterId);
        }
        Ok(())
    }

    /// Whether this node is the `voter` that a request is addressed to. Always true for old request
    /// versions, which name no voter.
    pub(super) fn is_addressed(&self, voter: ReplicaKey) -> bool {
        voter.node.get() < 0 || voter.names(self.own.key)
    }

    /// Checks the epoch of a candidate or a leader.
    pub(super) fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        match epoch.saturating_sub(self.election.epoch) {
            ..0 => Err(ErrorCode::FencedLeaderEpoch),
            0..=EPOCH_STEP_MAX => Ok(()),
            _ => Err(ErrorCode::UnknownLeaderEpoch),
        }
    }

    pub(super) fn check_leads(&self, epoch: i32) -> Result<(), ErrorCode> {
        match epoch.cmp(&self.election.epoch) {
            Ordering::Less => Err(ErrorCode::FencedLeaderEpoch),
            Ordering::Greater => Err(ErrorCode::UnknownLeaderEpoch),
            Ordering::Equal => self.leadership().map(drop).ok_or(ErrorCode::NotLeaderOrFollower),
        }
    }

    fn serve_change(&mut self, to: QuorumRequest, request: VoterRequest<'_>) {
        let (now, timeout) = (self.clock.now(), self.own.settings.request_timeout * 3 / 2);
        let epoch = request.epoch.unwrap_or(self.election.epoch);
        let queued = match self.admit(request.cluster_id).and(self.check_leads(epoch)) {
            Err(ErrorCode::BrokerNotAvailable | ErrorCode::NotLeaderOrFollower) => {
                Err(not_leader())
            }
            Err(error) => {
                Err(Refused(error, format!("this is cluster {}", self.own.cluster_text())))
            }
            Ok(()) if self.kraft_version() == 0 => Err(Refused(
                ErrorCode::UnsupportedVersion,
                "the voters of a static quorum (kraft.version 0) cannot change".to_owned(),
            )),
            Ok(()) => self.leadership_mut().ok_or_else(not_leader).and_then(|leadership| {
                leadership.changes.queue(now, timeout, to, request)?;
                Ok(core::mem::take(&mut leadership.parked))
            }),
        };
        match queued {
            // A change waits for new fetches, which live replicas send once these are complete.
            Ok(parked) => parked.iter().for_each(|fetch| self.answer_fetch(fetch)),
            Err(obstacle) => self.answer_change(to, Err(obstacle)),
        }
    }

    pub(super) fn answer_change(&mut self, to: QuorumRequest, result: Result<(), ChangeObstacle>) {
        let (error_code, error_message) = match &result {
            Ok(()) => (0, None),
            Err(Refused(error, text)) => (error.code(), Some(text.as_str())),
            Err(Waiting(text)) => (ErrorCode::RequestTimedOut.code(), Some(text.as_str())),
        };
        let throttle_time_ms = 0;
        if to.api == ApiKey::AddRaftVoter {
            self.respond(to, &AddRaftVoterResponse { throttle_time_ms, error_code, error_message });
        } else if to.api == ApiKey::RemoveRaftVoter {
            let response = RemoveRaftVoterResponse { throttle_time_ms, error_code, error_message };
            self.respond(to, &response);
        } else {
            // A Kafka voter ends its process if it receives INVALID_REQUEST.
            let is_fatal = error_code == ErrorCode::InvalidRequest.code();
            let error_code = if is_fatal { ErrorCode::RequestTimedOut.code() } else { error_code };
            let leader = self.leader_for(to);
            let (host, port) =
                leader.as_ref().map_or(("", 0), |(_, at)| (&at.host, at.port.into()));
            let (leader_id, leader_epoch) = (self.leader_id(), self.election.epoch);
            let current_leader = CurrentLeader { leader_id, leader_epoch, host, port };
            let response = UpdateRaftVoterResponse { throttle_time_ms, error_code, current_leader };
            self.respond(to, &response);
        }
    }
}
