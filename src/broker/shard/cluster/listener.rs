//! Requests on the controller listener. The controller decides and writes its response at once; the
//! node holds the response until the metadata log is committed up to that decision.

use std::sync::Arc;

use crate::controller::ControlError;
use crate::gate::ControllerHandler;
use crate::gate::{Asked, Refusal, Route};
use crate::metrics::Metrics;
use crate::node::{ClusterNode, NodeRequest};
use crate::protocol::messages::envelope::EnvelopeRequest;
use crate::protocol::{ErrorCode, Message as _};
use crate::request::Handled;
use crate::shard::{Connections, Parts, Throttle};
use crate::types::{ClientFault, ConnectionId, Now};

/// The cluster node, together with the shard state that one request of `connection` works on.
pub(in crate::shard) struct ControllerListener<'a> {
    pub(in crate::shard) now: Now,
    pub(in crate::shard) connection: ConnectionId,
    pub(in crate::shard) node: &'a mut ClusterNode,
    pub(in crate::shard) connections: &'a mut Connections,
    pub(in crate::shard) throttle: &'a mut Throttle,
    pub(in crate::shard) parts: &'a mut Parts,
    pub(in crate::shard) metrics: &'a mut Metrics,
}

impl ControllerListener<'_> {
    /// Hands an admitted request to the quorum or the controller. `envelope` is the correlation id
    /// of the Envelope that it came in.
    pub(in crate::shard) fn serve(
        &mut self,
        (asked, body): (&Asked<'_>, &[u8]),
        route: Route,
        envelope: Option<i32>,
    ) -> Result<(), Refusal> {
        match route {
            Route::Envelope if envelope.is_none() => self.open_envelope(asked, body),
            Route::Quorum => {
                let deferred = self.connections.defer(self.connection, asked.api, body.len());
                self.node.ask_quorum(self.now, NodeRequest { deferred, envelope }, asked, body);
                Ok(())
            }
            Route::Controller(handler) => self.serve_by_controller(asked, body, handler, envelope),
            other => unreachable!("{other:?} leads neither to the quorum nor to the controller"),
        }
    }

    /// Serves the request inside an Envelope, or responds with an error code.
    fn open_envelope(&mut self, asked: &Asked<'_>, body: &[u8]) -> Result<(), Refusal> {
        let envelope = EnvelopeRequest::decode(body, asked.version)
            .map_err(|_| (ClientFault::Malformed, "an Envelope request that cannot be decoded"))?;
        let error = if self.node.controller().is_none() {
            ErrorCode::NotController
        } else {
            match self.serve_enveloped(envelope.request_data, asked.correlation_id) {
                Ok(()) => return Ok(()),
                Err((ClientFault::Unsupported, _)) => ErrorCode::UnsupportedVersion,
                Err(_) => ErrorCode::InvalidRequest,
            }
        };
        let deferred = self.connections.defer(self.connection, asked.api, 0);
        self.node.refuse_envelope(deferred, asked.correlation_id, error);
        Ok(())
    }

    fn serve_enveloped(&mut self, frame: &[u8], envelope: i32) -> Result<(), Refusal> {
        let (asked, body) = Asked::split(frame)?;
        let open = self.connections.get_mut(self.connection).expect("it has sent the request");
        let route = self.parts.gate(self.throttle).admit(&mut open.session, &asked, body, true)?;
        self.serve((&asked, body), route, Some(envelope))
    }

    fn serve_by_controller(
        &mut self,
        asked: &Asked<'_>,
        body: &[u8],
        handler: ControllerHandler,
        envelope: Option<i32>,
    ) -> Result<(), Refusal> {
        let end_before = self.node.quorum.log_end();
        let handled = self.ask_controller(asked, body, handler);
        self.node.carry_out_decisions(self.now);
        match handled {
            Handled::Responded => {}
            Handled::Close(problem) => return Err((ClientFault::Malformed, problem)),
            Handled::Refuse(fault, problem) => return Err((fault, problem)),
            other => unreachable!("the controller answers at once, not by {other:?}"),
        }
        self.throttle.charge_mutations(self.now, asked, self.parts);
        if envelope.is_some() {
            self.metrics.failed(self.parts.responder.error_codes());
        }
        let frame = self.parts.responder.bytes().to_vec();
        let deferred = self.connections.defer(self.connection, asked.api, frame.len());
        self.node.hold_response(NodeRequest { deferred, envelope }, frame, end_before);
        Ok(())
    }

    fn ask_controller(
        &mut self,
        asked: &Asked<'_>,
        body: &[u8],
        handler: ControllerHandler,
    ) -> Handled {
        let allowance = self.throttle.allowance(self.now, asked);
        let open = self.connections.get(self.connection).expect("it has sent the request");
        let frame = open.session.frame(self.connection, asked, body);
        let committed = Arc::clone(self.node.image());
        let controller = self.node.controller();
        let image = controller.as_ref().map_or(committed, |it| Arc::clone(it.head()));
        let mut context = self.parts.context(self.now, 0);
        (context.image, context.allowance) = (&image, allowance);
        handler(&mut context, &frame, controller.ok_or(ControlError::NotController))
    }
}
