//! Requests on the controller listener. The controller decides and writes its response at once; the
//! node holds the response until the metadata log is committed up to that decision.
//!
//! A request that lacks its permission reaches neither the quorum nor the controller.

use core::net::SocketAddr;
use std::sync::Arc;

use crate::acl::AclOperation;
use crate::audit::bounded;
use crate::calls;
use crate::controller::{ControlError, NOT_CONTROLLER};
use crate::gate::{self, Asked, ControllerHandler, ListenerKind, Refusal, Route, Session};
use crate::handlers::{describe_cluster, raft_voters, refusals};
use crate::metrics::Metrics;
use crate::node::{ClusterNode, NodeRequest};
use crate::peers::NODE_SOFTWARE;
use crate::planted::{Bug, planted};
use crate::protocol::messages::envelope::EnvelopeRequest;
use crate::protocol::{ApiKey, ErrorCode, Message as _};
use crate::request::{Context, Frame, Handled};
use crate::shard::{Connections, Throttle};
use crate::trace::Event;
use crate::types::{ClientFault, ConnectionId, Requester};

/// The cluster node, together with the shard state that one request of `connection` works on.
pub(in crate::shard) struct ControllerListener<'a> {
    pub(in crate::shard) context: Context<'a>,
    pub(in crate::shard) connection: ConnectionId,
    pub(in crate::shard) node: &'a mut ClusterNode,
    pub(in crate::shard) connections: &'a mut Connections,
    pub(in crate::shard) throttle: &'a mut Throttle,
    pub(in crate::shard) metrics: &'a mut Metrics,
}

/// An admitted request of the controller listener.
#[derive(Clone, Copy)]
struct ListenerRequest<'a> {
    asked: &'a Asked<'a>,
    body: &'a [u8],
    /// For a forwarded request: the correlation id of its Envelope, and the original client.
    envelope: Option<(i32, &'a Requester)>,
}

impl<'a> ListenerRequest<'a> {
    fn frame(self, session: &'a Session, connection: ConnectionId) -> Frame<'a> {
        let frame = session.frame(connection, self.asked, self.body);
        match self.envelope.filter(|_| !planted(Bug::IgnoreForwardedPrincipal)) {
            Some((_, requester)) => {
                Frame { requester, peer: SocketAddr::new(requester.host, 0), ..frame }
            }
            None => frame,
        }
    }

    /// Whether a Millstream node asks about its quorum, which Kafka's nodes do not. CLUSTER_ACTION
    /// is then enough: it already allows fetching the whole metadata log.
    fn is_inquiry_of_node(self, session: &Session) -> bool {
        matches!(self.asked.api, ApiKey::DescribeQuorum | ApiKey::DescribeCluster)
            && self.envelope.is_none()
            && session.software.as_ref().is_some_and(|it| *it.name == *NODE_SOFTWARE)
    }
}

impl ControllerListener<'_> {
    /// Hands an admitted request to the quorum or the controller.
    pub(in crate::shard) fn serve(
        &mut self,
        (asked, body): (&Asked<'_>, &[u8]),
        route: Route,
    ) -> Result<(), Refusal> {
        let request = ListenerRequest { asked, body, envelope: None };
        if self.context.view.settings.security.authorizer.is_none() {
            return self.route(request, route);
        }
        self.node.exchange_authorizer(&mut self.context.state.authorizer);
        let served = self.authorize_and_route(request, route);
        self.node.exchange_authorizer(&mut self.context.state.authorizer);
        served
    }

    fn authorize_and_route(
        &mut self,
        request: ListenerRequest<'_>,
        route: Route,
    ) -> Result<(), Refusal> {
        if self.context.view.settings.security.authorizer.is_none() {
            return self.route(request, route);
        }
        if let Some(operation) = gate::guard(request.asked.api, ListenerKind::Controller)
            && let Some(refusal) = self.check_permission(request, route, operation)
        {
            let (request, frame) = self.take_response(request, refusal)?;
            self.node.respond_at_once(request, frame);
            return Ok(());
        }
        self.context.state.authorizer.is_loading = !self.node.has_loaded_acls();
        self.route(request, route)
    }

    /// Writes the refusal if the requester lacks `operation` on the cluster.
    fn check_permission(
        &mut self,
        request: ListenerRequest<'_>,
        route: Route,
        operation: AclOperation,
    ) -> Option<Handled> {
        let open = self.connections.get(self.connection).expect("it has sent the request");
        let frame = request.frame(&open.session, self.connection);
        let (who, image) = (frame.requester, self.node.authorizing_image(frame.api));
        let mut context = self.context.for_controller(&frame, image.unwrap_or(self.node.image()));
        context.state.authorizer.is_loading = image.is_none();
        let is_inquiry = request.is_inquiry_of_node(&open.session);
        if is_inquiry && context.holds_on_cluster(who, AclOperation::ClusterAction)
            || context.may_on_cluster(who, operation)
        {
            return None;
        }
        if is_inquiry || operation == AclOperation::ClusterAction {
            context.service.outbound().events.push(refused_node(who, self.node.has_loaded_acls()));
        }
        // Without ACLs the permission is not known, so the error asks the sender to retry.
        let starting =
            (ErrorCode::BrokerNotAvailable, "this controller has not loaded the ACLs yet");
        Some(match (image, route) {
            (Some(_), _) => refusals::deny(&mut context, &frame, operation),
            (None, Route::Quorum) => refusals::refuse(&mut context, &frame, starting),
            (None, _) => {
                refusals::refuse(&mut context, &frame, (ErrorCode::NotController, NOT_CONTROLLER))
            }
        })
    }

    fn route(&mut self, request: ListenerRequest<'_>, route: Route) -> Result<(), Refusal> {
        match route {
            Route::Envelope if request.envelope.is_none() => self.open_envelope(request),
            Route::Quorum => {
                self.ask_quorum(request);
                Ok(())
            }
            Route::Controller(handler) => self.serve_by_controller(request, handler),
            other => unreachable!("{other:?} leads neither to the quorum nor to the controller"),
        }
    }

    /// Serves the request inside an Envelope, or responds with an error code.
    fn open_envelope(&mut self, request: ListenerRequest<'_>) -> Result<(), Refusal> {
        let ListenerRequest { asked, body, .. } = request;
        let envelope = EnvelopeRequest::decode(body, asked.version)
            .map_err(|_| (ClientFault::Malformed, "an Envelope request that cannot be decoded"))?;
        let client = match self.node.controller() {
            Some(_) => calls::controller::forwarded_client(&envelope),
            None => Err(ErrorCode::NotController),
        };
        let served = client.and_then(|client| {
            let served =
                self.serve_enveloped(envelope.request_data, (asked.correlation_id, &client));
            served.map_err(|(fault, _)| match fault {
                ClientFault::Unsupported => ErrorCode::UnsupportedVersion,
                _ => ErrorCode::InvalidRequest,
            })
        });
        if let Err(error) = served {
            let deferred = self.connections.defer(self.connection, asked.api, 0);
            self.node.refuse_envelope(deferred, asked.correlation_id, error);
        }
        Ok(())
    }

    fn serve_enveloped(
        &mut self,
        frame: &[u8],
        envelope: (i32, &Requester),
    ) -> Result<(), Refusal> {
        let (asked, body) = Asked::split(frame)?;
        let open = self.connections.get_mut(self.connection).expect("it has sent the request");
        let route =
            self.throttle.gate(self.context.view).admit(&mut open.session, &asked, body, true)?;
        let request = ListenerRequest { asked: &asked, body, envelope: Some(envelope) };
        self.authorize_and_route(request, route)
    }

    fn ask_quorum(&mut self, request: ListenerRequest<'_>) {
        let ListenerRequest { asked, body, envelope } = request;
        let mut operations = None;
        if let ApiKey::DescribeCluster | ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter = asked.api
        {
            let open = self.connections.get(self.connection).expect("it has sent the request");
            let frame = request.frame(&open.session, self.connection);
            let mut context = self.context.for_controller(&frame, self.node.image());
            match asked.api {
                ApiKey::DescribeCluster => {
                    operations = describe_cluster::requested_operations(&mut context, &frame)
                }
                _ if self.node.quorum.is_leader() => raft_voters::audit(&mut context, &frame),
                _ => {}
            }
        }
        let deferred = self.connections.defer(self.connection, asked.api, body.len());
        let request = NodeRequest { deferred, envelope: envelope.map(|(id, _)| id) };
        let open = self.connections.get(self.connection).expect("it has sent the request");
        self.node.ask_quorum(
            self.context.now,
            request,
            (asked, body, &open.session.listener),
            operations,
        );
    }

    fn serve_by_controller(
        &mut self,
        request: ListenerRequest<'_>,
        handler: ControllerHandler,
    ) -> Result<(), Refusal> {
        let end_before = self.node.quorum.log_end();
        let handled = self.ask_controller(request, handler);
        self.node.carry_out_decisions(self.context.now);
        let (request, frame) = self.take_response(request, handled)?;
        self.node.hold_response(request, frame, end_before);
        Ok(())
    }

    /// Takes the response out of the responder, and reserves its place on the connection.
    fn take_response(
        &mut self,
        request: ListenerRequest<'_>,
        handled: Handled,
    ) -> Result<(NodeRequest, Vec<u8>), Refusal> {
        match handled {
            Handled::Responded => {}
            Handled::Close(problem) => return Err((ClientFault::Malformed, problem)),
            Handled::Refuse(fault, problem) => return Err((fault, problem)),
            other => unreachable!("the controller answers at once, not by {other:?}"),
        }
        let envelope = request.envelope.map(|(id, _)| id);
        if envelope.is_some() {
            self.metrics.failed(self.context.state.responder.error_codes());
        }
        let frame = self.context.state.responder.take_bytes();
        let deferred = self.connections.defer(self.connection, request.asked.api, frame.len());
        Ok((NodeRequest { deferred, envelope }, frame))
    }

    fn ask_controller(
        &mut self,
        request: ListenerRequest<'_>,
        handler: ControllerHandler,
    ) -> Handled {
        let open = self.connections.get(self.connection).expect("it has sent the request");
        let frame = request.frame(&open.session, self.connection);
        let allowance =
            self.throttle.allowance_for(self.context.now, frame.requester, request.asked);
        let committed = Arc::clone(self.node.image());
        let controller = self.node.controller();
        let image = controller.as_ref().map_or(committed, |it| Arc::clone(it.head()));
        let mut context = self.context.for_controller(&frame, &image);
        context.allowance = allowance;
        let handled = open.trial.refuse(&mut context, &frame).unwrap_or_else(|| {
            handler(&mut context, &frame, controller.ok_or(ControlError::NotController))
        });
        let introduced = context.introduced;
        if matches!(handled, Handled::Responded) {
            let Context { now, state, .. } = &mut self.context;
            self.throttle.charge_mutations_of(*now, frame.requester, request.asked, state);
        }
        if let (Some(software), Some(open)) =
            (introduced, self.connections.get_mut(self.connection))
        {
            open.session.software = Some(software);
        }
        handled
    }
}

/// The warning about a request that only nodes send, from a principal without their permission.
fn refused_node(who: &Requester, has_loaded: bool) -> Event {
    let (principal, host) = (bounded(who.principal.as_str()), who.host);
    let remedy = match has_loaded {
        true => "allow it CLUSTER_ACTION on the cluster, or add it to super.users",
        false => {
            "add it to super.users, since this controller cannot load new ACLs without a leader"
        }
    };
    Event::ClusterProblem(format!(
        "the controller listener denies {principal:?} at {host} the requests of nodes: if that is a \
         node of this cluster, {remedy}"
    ))
}
