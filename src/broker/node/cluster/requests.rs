//! Requests that wait for the quorum, and the controller's responses. Such a response is held until
//! the metadata log is committed up to its decision.

use std::collections::{BTreeMap, VecDeque};

use super::{ClusterNode, NodeOutput};
use crate::connection::{LENGTH_BYTES, Turn};
use crate::controller::voter_objection;
use crate::gate::Asked;
use crate::planted::{Bug, planted};
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use crate::protocol::messages::describe_cluster::DescribeClusterResponse;
use crate::protocol::messages::envelope::EnvelopeResponse;
use crate::protocol::{ApiKey, ErrorCode, Message as _, ResponseHeader, Writer, write_response};
use crate::types::{ConnectionId, NodeId, Now, Offset};

/// A request whose response is written by a controller or by the quorum.
#[derive(Clone, Copy, Debug)]
pub struct Deferred {
    pub connection: ConnectionId,
    pub api: ApiKey,
    pub turn: Turn,
    pub memory_bytes: usize,
}

/// A request on the controller listener.
#[derive(Debug)]
pub struct NodeRequest {
    pub deferred: Deferred,
    /// The correlation id of the Envelope that the request came in.
    pub envelope: Option<i32>,
}

impl NodeRequest {
    /// Wraps the response in an Envelope response, if the request came in an Envelope.
    fn response(self, frame: Vec<u8>) -> (Deferred, Vec<u8>) {
        let wrapped = self.envelope.map(|id| envelope_response(id, Ok(&frame)));
        (self.deferred, wrapped.unwrap_or(frame))
    }
}

/// The authorized operations for a DescribeCluster response. The quorum does not know the ACLs, so
/// it leaves them out.
#[derive(Clone, Copy, Debug)]
struct ClusterOperations {
    version: i16,
    bits: i32,
}

impl ClusterOperations {
    fn add_to(self, frame: &[u8]) -> Option<Vec<u8>> {
        let (api, version) = (ApiKey::DescribeCluster, self.version);
        let (header, body) =
            ResponseHeader::split_frame(&frame[LENGTH_BYTES..], api, version).ok()?;
        let mut response = DescribeClusterResponse::decode(body, version).ok()?;
        if response.error_code == 0 {
            response.cluster_authorized_operations = self.bits;
        }
        let mut writer = Writer::default();
        write_response(&mut writer, header.correlation_id, version, &response).ok()?;
        Some(writer.into_bytes())
    }
}

#[derive(Debug, Default)]
pub(super) struct ControllerRequests {
    for_quorum: BTreeMap<u64, (NodeRequest, Option<ClusterOperations>)>,
    next: u64,
    /// Held responses, each with the offset that must be committed first, in offset order.
    held: VecDeque<(Offset, NodeRequest, Vec<u8>)>,
}

impl ControllerRequests {
    pub(super) fn has_due(&self, committed: Offset) -> bool {
        self.held.front().is_some_and(|(end, ..)| *end <= committed)
    }

    fn hold(&mut self, end: Option<Offset>, request: NodeRequest, frame: Vec<u8>) {
        match end {
            Some(end) => self.held.push_back((end, request, frame)),
            None => self.held.push_front((Offset::new(0), request, frame)),
        }
    }
}

fn envelope_response(correlation_id: i32, content: Result<&[u8], ErrorCode>) -> Vec<u8> {
    let response = EnvelopeResponse {
        response_data: content.ok().map(|frame| &frame[LENGTH_BYTES..]),
        error_code: content.err().map_or(0, ErrorCode::code),
    };
    let mut writer = Writer::default();
    write_response(&mut writer, correlation_id, 0, &response).expect("its content fitted a frame");
    writer.into_bytes()
}

impl ClusterNode {
    /// `operations` are the authorized operations, if a DescribeCluster request asks for them.
    pub fn ask_quorum(
        &mut self,
        now: Now,
        request: NodeRequest,
        (asked, body, listener): (&Asked<'_>, &[u8], &str),
        operations: Option<i32>,
    ) {
        if asked.api == ApiKey::DescribeCluster {
            let all = self.loader.image().controllers.values();
            self.quorum.set_registered_controllers(all.map(|it| (it.id, &it.endpoints[..])));
        }
        if asked.api == ApiKey::AddRaftVoter
            && let Some(frame) = self.refuse_voter(asked, body)
        {
            return self.respond_at_once(request, frame);
        }
        self.requests.next += 1;
        let key = self.requests.next;
        let operations = operations.map(|bits| ClusterOperations { version: asked.version, bits });
        self.requests.for_quorum.insert(key, (request, operations));
        self.quorum.request_on(
            now,
            (key, listener),
            asked.api,
            asked.version,
            asked.correlation_id,
            body,
        );
    }

    /// The response to an AddRaftVoter that must wait. Its sender retries after this error.
    #[cold]
    fn refuse_voter(&self, asked: &Asked<'_>, body: &[u8]) -> Option<Vec<u8>> {
        let voter = NodeId::new(AddRaftVoterRequest::decode(body, asked.version).ok()?.voter_id);
        let reason =
            voter_objection(self.loader.image(), voter).filter(|_| self.quorum.is_leader())?;
        let (error_code, error_message) = (ErrorCode::RequestTimedOut.code(), Some(reason));
        let response = AddRaftVoterResponse { error_code, error_message, ..Default::default() };
        let mut writer = Writer::default();
        write_response(&mut writer, asked.correlation_id, asked.version, &response)
            .expect("it is short");
        Some(writer.into_bytes())
    }

    /// Queues the quorum's response. `frame` is `None` if the request was malformed.
    pub(super) fn quorum_responded(&mut self, key: u64, frame: Option<Vec<u8>>) {
        let Some((request, operations)) = self.requests.for_quorum.remove(&key) else { return };
        let frame = frame.map(|frame| operations.and_then(|it| it.add_to(&frame)).unwrap_or(frame));
        self.outputs.push_back(match (frame, request.envelope) {
            (Some(frame), _) => {
                let (deferred, frame) = request.response(frame);
                NodeOutput::Respond(deferred, frame)
            }
            (None, Some(id)) => {
                let frame = envelope_response(id, Err(ErrorCode::InvalidRequest));
                NodeOutput::Respond(request.deferred, frame)
            }
            (None, None) => NodeOutput::Close(request.deferred.connection),
        });
    }

    /// Holds the controller's response. `end_before` is the end of the metadata log before the
    /// controller handled the request.
    pub fn hold_response(&mut self, request: NodeRequest, frame: Vec<u8>, end_before: Offset) {
        let depends_on_log = match request.deferred.api {
            // Respond at once. A voter needs this response before it can fetch, and nothing commits
            // until voters fetch, so waiting for a commit would deadlock.
            ApiKey::ApiVersions => false,
            // Wait for the commit only if the heartbeat wrote records. Otherwise a stalled disk
            // would delay all heartbeat responses, and the brokers' sessions would expire.
            ApiKey::BrokerHeartbeat => self.quorum.log_end() > end_before,
            _ => true,
        };
        let waits = self.controller().is_some()
            && depends_on_log
            && !planted(Bug::AnswerBeforeMetadataCommit);
        self.requests.hold(waits.then(|| self.quorum.log_end()), request, frame);
    }

    /// Queues a response that depends on no decision of the controller.
    pub fn respond_at_once(&mut self, request: NodeRequest, frame: Vec<u8>) {
        self.requests.hold(None, request, frame);
    }

    /// Responds to an Envelope with an error code.
    pub fn refuse_envelope(&mut self, deferred: Deferred, correlation_id: i32, error: ErrorCode) {
        let frame = envelope_response(correlation_id, Err(error));
        self.respond_at_once(NodeRequest { deferred, envelope: None }, frame);
    }

    /// Takes the next held response whose decision is committed.
    pub fn next_committed_response(&mut self) -> Option<(Deferred, Vec<u8>)> {
        let committed = self.loader.applied();
        let (_, request, frame) = self.requests.held.pop_front_if(|it| it.0 <= committed)?;
        Some(request.response(frame))
    }

    /// Drops the held responses, and returns their connections for closing. Only the next quorum
    /// leader can tell whether those decisions were committed, so the senders must retry there.
    pub fn take_uncommitted(&mut self) -> Vec<ConnectionId> {
        self.requests.held.drain(..).map(|(_, request, _)| request.deferred.connection).collect()
    }

    pub fn connection_closed(&mut self, now: Now, connection: ConnectionId) {
        let waiting = &mut self.requests.for_quorum;
        for (key, _) in waiting.extract_if(.., |_, (it, _)| it.deferred.connection == connection) {
            self.quorum.abandon(key);
        }
        if let Some(controller) = self.controller() {
            controller.connection_closed(now, connection);
            self.carry_out_decisions(now);
        }
    }
}
