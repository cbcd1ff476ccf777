//! Requests on the controller listener. The controller decides and writes its response at once; the
//! response is held until the metadata log is committed up to that decision.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::connection::LENGTH_BYTES;
use crate::controller::ControlError;
use crate::handlers::control::ControllerHandler;
use crate::handlers::{Asked, Handled, Refusal, Route};
use crate::planted::{Bug, planted};
use crate::protocol::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use crate::protocol::{ApiKey, ErrorCode, Message as _, Writer, write_response};
use crate::shard::Shard;
use crate::shard::requests::Deferred;
use crate::types::{ClientFault, ConnectionId, Now, Offset};

#[derive(Debug)]
struct NodeRequest {
    deferred: Deferred,
    /// The correlation id of the Envelope that the request came in.
    envelope: Option<i32>,
}

#[derive(Debug, Default)]
pub(super) struct ControllerRequests {
    for_quorum: BTreeMap<u64, NodeRequest>,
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

impl Shard {
    /// Serves the request inside an Envelope, or responds with an error code.
    pub(in crate::shard) fn open_envelope(
        &mut self,
        now: Now,
        connection: ConnectionId,
        asked: &Asked<'_>,
        body: &[u8],
    ) -> Result<(), Refusal> {
        let envelope = EnvelopeRequest::decode(body, asked.version)
            .map_err(|_| (ClientFault::Malformed, "an Envelope request that cannot be decoded"))?;
        let error = if self.node().controller().is_none() {
            ErrorCode::NotController
        } else {
            match self.serve_enveloped(now, connection, envelope.request_data, asked.correlation_id)
            {
                Ok(()) => return Ok(()),
                Err((ClientFault::Unsupported, _)) => ErrorCode::UnsupportedVersion,
                Err(_) => ErrorCode::InvalidRequest,
            }
        };
        let request =
            NodeRequest { deferred: self.defer(connection, asked.api, 0), envelope: None };
        self.node().requests.hold(
            None,
            request,
            envelope_response(asked.correlation_id, Err(error)),
        );
        Ok(())
    }

    fn serve_enveloped(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &[u8],
        envelope: i32,
    ) -> Result<(), Refusal> {
        let (asked, body) = Asked::split(frame)?;
        let open = self.connections.get_mut(connection).expect("it has sent the request");
        let route = self.parts.gate(&self.throttle).admit(&mut open.session, &asked, body, true)?;
        self.serve_node(now, connection, (&asked, body), route, Some(envelope))
    }

    /// Hands an admitted request to the quorum or the controller. `envelope` is the correlation id of
    /// the Envelope that it came in.
    pub(in crate::shard) fn serve_node(
        &mut self,
        now: Now,
        connection: ConnectionId,
        request: (&Asked<'_>, &[u8]),
        route: Route,
        envelope: Option<i32>,
    ) -> Result<(), Refusal> {
        match route {
            Route::Quorum => self.serve_by_quorum(now, connection, request, envelope),
            Route::Controller(handler) => {
                self.serve_by_controller(now, connection, request, handler, envelope)?
            }
            other => unreachable!("{other:?} leads neither to the quorum nor to the controller"),
        }
        Ok(())
    }

    fn serve_by_quorum(
        &mut self,
        now: Now,
        connection: ConnectionId,
        (asked, body): (&Asked<'_>, &[u8]),
        envelope: Option<i32>,
    ) {
        let request =
            NodeRequest { deferred: self.defer(connection, asked.api, body.len()), envelope };
        let node = self.node();
        if asked.api == ApiKey::DescribeCluster {
            let all = node.loader.image().controllers.values();
            node.quorum.set_registered_controllers(all.map(|it| (it.id, &it.endpoints[..])));
        }
        node.requests.next += 1;
        node.requests.for_quorum.insert(node.requests.next, request);
        node.quorum.request(
            now,
            node.requests.next,
            asked.api,
            asked.version,
            asked.correlation_id,
            body,
        );
    }

    fn serve_by_controller(
        &mut self,
        now: Now,
        connection: ConnectionId,
        (asked, body): (&Asked<'_>, &[u8]),
        handler: ControllerHandler,
        envelope: Option<i32>,
    ) -> Result<(), Refusal> {
        let end_before = self.node().quorum.log_end();
        let handled = self.ask_controller(now, connection, asked, body, handler);
        self.carry_out_decisions(now);
        match handled {
            Handled::Responded => {}
            Handled::Close(problem) => return Err((ClientFault::Malformed, problem)),
            Handled::Refuse(fault, problem) => return Err((fault, problem)),
            other => unreachable!("the controller answers at once, not by {other:?}"),
        }
        self.throttle_mutations(now, asked);
        if envelope.is_some() {
            self.metrics.failed(self.parts.responder.error_codes());
        }
        let frame = self.parts.responder.bytes().to_vec();
        let request =
            NodeRequest { deferred: self.defer(connection, asked.api, frame.len()), envelope };
        let node = self.node();
        let depends_on_log = match asked.api {
            // A voter needs this response before it can fetch, and so before anything is committed.
            ApiKey::ApiVersions => false,
            // Wait only if the heartbeat wrote records: a stalled disk must not end broker
            // sessions.
            ApiKey::BrokerHeartbeat => node.quorum.log_end() > end_before,
            _ => true,
        };
        let waits = node.controller().is_some()
            && depends_on_log
            && !planted(Bug::AnswerBeforeMetadataCommit);
        node.requests.hold(waits.then(|| node.quorum.log_end()), request, frame);
        Ok(())
    }

    fn ask_controller(
        &mut self,
        now: Now,
        connection: ConnectionId,
        asked: &Asked<'_>,
        body: &[u8],
        handler: ControllerHandler,
    ) -> Handled {
        let allowance = self.throttle.allowance(now, asked);
        let open = self.connections.get(connection).expect("it has sent the request");
        let frame = open.session.frame(connection, asked, body);
        let node = self.node.as_mut().expect("it listens");
        let committed = Arc::clone(node.loader.image());
        let controller = node.controller();
        let image = controller.as_ref().map_or(committed, |it| Arc::clone(it.head()));
        let mut context = self.parts.context(now, 0);
        (context.image, context.allowance) = (&image, allowance);
        handler(&mut context, &frame, controller.ok_or(ControlError::NotController))
    }

    fn respond_to_node(&mut self, now: Now, request: NodeRequest, frame: Vec<u8>) {
        let wrapped = request.envelope.map(|id| envelope_response(id, Ok(&frame)));
        self.respond_deferred(now, request.deferred, wrapped.unwrap_or(frame));
    }

    /// Sends the quorum's response. `frame` is `None` if the request was malformed.
    pub(super) fn quorum_responded(&mut self, now: Now, key: u64, frame: Option<Vec<u8>>) {
        let Some(request) = self.node().requests.for_quorum.remove(&key) else { return };
        match (frame, request.envelope) {
            (Some(frame), _) => self.respond_to_node(now, request, frame),
            (None, Some(id)) => {
                self.respond_deferred(
                    now,
                    request.deferred,
                    envelope_response(id, Err(ErrorCode::InvalidRequest)),
                );
            }
            (None, None) => self.close(now, request.deferred.connection),
        }
    }

    pub(super) fn release_responses(&mut self, now: Now) {
        let committed = self.node().loader.applied();
        while let Some((_, request, frame)) =
            self.node().requests.held.pop_front_if(|it| it.0 <= committed)
        {
            self.respond_to_node(now, request, frame);
        }
    }

    /// Closes the connections that wait for responses to uncommitted decisions. The next leader
    /// determines whether those decisions survive, and the senders retry there.
    pub(super) fn drop_uncommitted_responses(&mut self, now: Now) {
        self.release_responses(now);
        for (_, request, _) in std::mem::take(&mut self.node().requests.held) {
            self.close(now, request.deferred.connection);
        }
    }

    pub(in crate::shard) fn controller_connection_closed(
        &mut self,
        now: Now,
        connection: ConnectionId,
    ) {
        let node = self.node();
        for (key, _) in
            node.requests.for_quorum.extract_if(.., |_, it| it.deferred.connection == connection)
        {
            node.quorum.abandon(key);
        }
        if let Some(controller) = node.controller() {
            controller.connection_closed(now, connection);
            self.carry_out_decisions(now);
        }
    }
}
