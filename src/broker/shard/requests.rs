//! The request path: opens and closes connections, splits received bytes into requests, runs their
//! handlers and queues the responses.

use core::net::SocketAddr;
use std::sync::Arc;

use super::backlog::Work;
use super::logins::LoginHost;
use super::objectives::ObjectiveHost;
use super::refusals::Disconnect;
use super::timing::newest_record;
use super::trials::{self, TrialHost, TrialStep};
use super::{Effect, Message, Shard};
use crate::balance::Affinity;
use crate::calls::REGISTRY_LISTENER;
use crate::connection::{
    FrameError, LENGTH_BYTES, Received, Response, Turn, next_frame, write_out,
};
use crate::gate::{self, Asked, Kind, Operation, Party, Refusal, Route, Settled};
use crate::handlers::refusals::refuse;
use crate::metrics::{Mark, Stamps};
use crate::node::Deferred;
use crate::partitions::OperationId;
use crate::protocol::{ApiKey, CallFailure, ErrorCode};
use crate::quota::Verdict;
use crate::request::{Access, Handled, LARGE_RESPONSE_BYTES, Mutations, Subject};
use crate::trace::Event;
use crate::types::{ClientFault, ConnectionId, LoginStep, Now, Requester, ShardId};

/// The outcome of handling a frame.
enum Flow {
    /// The frame is consumed; continue with the next.
    Next,
    /// The frame is not consumed and must be handled again later.
    Again,
    /// The connection is closed or closing.
    Gone,
}

/// A request that waits for the controller is assumed to use this multiple of its size in memory,
/// because a few bytes can decode to a large struct.
const COMMAND_TIMES: usize = 8;

impl Shard {
    pub(super) fn opened(
        &mut self,
        now: Now,
        connection: ConnectionId,
        peer: SocketAddr,
        listener: Arc<str>,
    ) {
        let settings = &self.view.settings;
        let mut names = settings.cluster.iter().flat_map(|it| &it.controller_listener_names);
        let party = if names.any(|name| **name == *listener) {
            Party::ControllerClient
        } else if *listener == *REGISTRY_LISTENER {
            Party::Broker
        } else {
            Party::Client
        };
        let is_limited = party == Party::Client && !self.view.is_kept_for_brokers(&listener);
        self.metrics.connections_opened += 1;
        let affinity = Affinity::new(self.view.shard, now.instant);
        let mut session = self.connections.new_session(peer, listener, party);
        if *session.listener == *REGISTRY_LISTENER {
            session.requester = Requester::own_registry();
        }
        if let Some(security) = settings.security.listeners.get(&*session.listener) {
            session.login = security.protocol.has_sasl().then(Box::default);
            self.logins.opened(now.instant, connection);
        }
        self.connections.open(connection, session, affinity, now.instant);
        if is_limited {
            self.connections.report_for_admission(
                connection,
                false,
                &settings.network,
                &mut self.effects,
            );
        }
        if party == Party::Client
            && let Some(open) = self.connections.get_mut(connection)
        {
            self.throttle.opened(now, connection, open);
        }
    }

    /// Applies the first shard's verdict on a connection.
    pub(super) fn admitted(&mut self, now: Now, connection: ConnectionId, verdict: Verdict) {
        let Some(address) = self.connections.confirm(connection) else { return };
        match verdict {
            Verdict::Serve => self.resume(now, connection),
            Verdict::Refuse => {
                self.metrics.connections_refused += 1;
                self.service.outbound().events.push(Event::TooManyConnections { address });
                self.close(now, connection);
            }
        }
    }

    pub(super) fn received(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        // If the driver did not time the previous read, record its requests with a duration of 0.
        self.received_took(now, 0);
        let Some(open) = self.connections.get_mut(connection) else {
            return self.peer_received(now, connection, bytes);
        };
        open.touch(now.instant);
        self.backlog.begin_read();
        self.metrics.received_bytes += bytes as u64;
        match open.inbox.received(bytes) {
            Received::Shared(filled) => {
                let shared = std::mem::take(&mut self.connections.shared);
                let handled = self.requests(now, connection, &shared[..filled]);
                if let Some(open) = self.connections.get_mut(connection) {
                    let before = open.inbox.capacity_bytes();
                    open.inbox.keep(&shared[handled..filled]);
                    let after = open.inbox.capacity_bytes();
                    self.connections.permits.changed(before, after);
                }
                self.connections.shared = shared;
                if handled > 0 {
                    self.frame_done(now, connection);
                }
            }
            Received::Own => self.requests_held(now, connection),
        }
        if let Some(open) = self.connections.get(connection) {
            let incomplete = open.inbox.held_bytes() > 0 && open.inbox.missing_bytes() > 0;
            let of_stranger = open.session.is_stranger().then(|| open.inbox.capacity_bytes());
            self.connections.permits.holds(connection, incomplete, now.instant);
            if let Some(bytes) = of_stranger {
                self.limit_strangers(now, connection, bytes);
            }
        }
    }

    /// Releases the memory permit of a handled frame, and wakes connections that wait for one.
    fn frame_done(&mut self, now: Now, connection: ConnectionId) {
        self.connections.permits.done(connection);
        self.wake_permits(now);
    }

    /// Handles the requests buffered in a connection's inbox.
    fn requests_held(&mut self, now: Now, connection: ConnectionId) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        let (storage, held) = open.inbox.take();
        let capacity = storage.capacity();
        let handled = self.requests(now, connection, &storage[..held]);
        match self.connections.get_mut(connection) {
            Some(open) => {
                open.inbox.put_back(storage, held, handled);
                let after = open.inbox.capacity_bytes();
                self.connections.permits.changed(capacity, after);
            }
            None => self.connections.permits.changed(capacity, 0),
        }
        if handled > 0 {
            self.frame_done(now, connection);
        }
    }

    /// Handles the complete requests in `bytes` until the connection pauses. Returns the number of
    /// bytes consumed.
    fn requests(&mut self, now: Now, connection: ConnectionId, bytes: &[u8]) -> usize {
        let bytes_max = self.view.settings.network.request_bytes_max;
        let mut handled = 0;
        while let Some(open) = self.connections.get_mut(connection).filter(|open| open.is_open()) {
            if open.session.is_stranger() {
                open.arrived = None;
                match self.frame_of_stranger(now, connection, &bytes[handled..]) {
                    Some(consumed) => handled += consumed,
                    None => break,
                }
                continue;
            }
            let frame = match next_frame(&bytes[handled..], bytes_max) {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => {
                    let rest = bytes.get(handled + LENGTH_BYTES..).unwrap_or_default();
                    let limit = ("socket.request.max.bytes", bytes_max);
                    self.refuse(now, connection, Disconnect::for_frame(error, rest, limit));
                    break;
                }
            };
            let end = handled + frame.end;
            let (frame, rest) = (&bytes[handled..][frame], bytes.len() - end);
            // Only an objective is worth a second look into the request.
            let newest = || self.view.topics.has_objectives().then(|| newest_record(frame))?;
            open.arrived = open.session.arrivals.date(end - handled, rest, newest);
            match self.request(now, connection, frame) {
                Flow::Next => handled = end,
                Flow::Again | Flow::Gone => break,
            }
        }
        handled
    }

    /// Handles the first frame of `bytes` from a client that has not logged in. Returns the number
    /// of bytes consumed, if any.
    #[cold]
    fn frame_of_stranger(
        &mut self,
        now: Now,
        connection: ConnectionId,
        bytes: &[u8],
    ) -> Option<usize> {
        let settings = &self.view.settings;
        let bytes_max = settings.security.login_bytes_max.min(settings.network.request_bytes_max);
        let is_bare =
            self.connections.get(connection)?.session.login.as_ref()?.expects_bare_token();
        let frame = match next_frame(bytes, bytes_max) {
            Ok(frame) => frame?,
            // A GSSAPI exchange has an empty token.
            Err(FrameError::Length(0)) if is_bare => LENGTH_BYTES..LENGTH_BYTES,
            Err(error) => {
                // The bytes of a bare token may be a password, so they must not be read as a header.
                let limit = ("sasl.server.max.receive.size", bytes_max);
                self.refuse(now, connection, Disconnect::for_frame(error, &[], limit));
                return None;
            }
        };
        let end = frame.end;
        if is_bare {
            self.login_host(now).token(connection, None, &bytes[frame]);
            return Some(end);
        }
        matches!(self.request(now, connection, &bytes[frame]), Flow::Next).then_some(end)
    }

    pub(super) fn login_host(&mut self, now: Now) -> LoginHost<'_> {
        let Self { logins, connections, view, request_state, effects, node, .. } = self;
        let (responder, audit) =
            (&mut request_state.responder, &mut request_state.authorizer.audit);
        let of_quorum = node.as_ref().map(|node| &**node.authenticating_image());
        LoginHost { now, logins, connections, view, responder, audit, effects, of_quorum }
    }

    #[cold]
    fn limit_strangers(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        if let Some(largest) = self.logins.holds(connection, bytes) {
            self.drop_stranger(
                now,
                largest,
                "the clients that have not logged in use too much memory",
            );
        }
    }

    fn drop_stranger(&mut self, now: Now, connection: ConnectionId, problem: &str) {
        self.refuse(now, connection, Disconnect::because(ClientFault::Login, problem.to_owned()));
        self.close(now, connection);
    }

    pub(super) fn not_secured(
        &mut self,
        now: Now,
        connection: ConnectionId,
        fault: ClientFault,
        problem: String,
    ) {
        if fault != ClientFault::Plaintext {
            self.login_host(now).audit(connection, None, Some(&problem));
        }
        self.refuse(now, connection, Disconnect::because(fault, problem));
    }

    pub(super) fn login_checked(&mut self, now: Now, connection: ConnectionId, step: LoginStep) {
        self.login_host(now).checked(connection, step);
        self.flush(connection);
        self.resume(now, connection);
    }

    /// Ends the logins that have failed or taken too long, and passes on the audit events.
    #[cold]
    pub(super) fn tick_security(&mut self, now: Now) {
        while let Some((connection, reason)) = self.login_host(now).next_failure() {
            self.flush(connection);
            self.refuse(now, connection, reason);
        }
        while let Some(connection) = self.logins.next_overdue(now.instant) {
            self.drop_stranger(
                now,
                connection,
                "it did not complete its TLS handshake and SASL login in time",
            );
        }
        let audit = &mut self.request_state.authorizer.audit;
        if audit.deadline().is_some_and(|due| due <= now.instant || self.view.stopping) {
            self.effects.push(Effect::Audit(Box::new(audit.take())));
        }
    }

    #[inline(always)]
    fn request(&mut self, now: Now, connection: ConnectionId, frame: &[u8]) -> Flow {
        let (asked, body) = match Asked::split(frame) {
            Ok(split) => split,
            Err(reason) => {
                self.refuse_request(now, connection, reason, frame);
                return Flow::Gone;
            }
        };
        let is_in_slice = self.backlog.admit_request(asked.api, frame.len());
        let is_tight = self.connections.unsent.is_tight;
        if (!is_in_slice || is_tight)
            && self.hold_back(now, connection, (&asked, body), is_in_slice)
        {
            return Flow::Again;
        }
        let Some(open) = self.connections.get_mut(connection) else { return Flow::Gone };
        if open.must_wait(gate::access(asked.api)) {
            return Flow::Again;
        }
        let admitted = match open.session.check_login(now.instant, &asked) {
            Ok(()) => self.throttle.gate(&self.view).admit(&mut open.session, &asked, body, false),
            Err(refusal) => Err(refusal),
        };
        if trials::applies_to(asked.api) && admitted.is_ok() {
            let (view, effects) = (&self.view, &mut self.effects);
            let host = TrialHost { connection, view, effects, node: self.node.as_deref() };
            match host.review(open, &asked, body) {
                TrialStep::Proceed => {}
                TrialStep::Wait => return Flow::Again,
                TrialStep::Refused(problem) => {
                    return self.fail_trial(now, connection, (&asked, body), &problem);
                }
            }
        }
        let Ok(Route::Local(handler)) = admitted else {
            return self.divert(now, connection, &asked, (frame, body), admitted);
        };
        let mut context = context!(self, now, self.operations.next_id(), asked);
        context.body_bytes = body.len();
        context.fetch_bytes_max = self.throttle.fetch_bytes_max(&open.session, &asked);
        context.allowance = self.throttle.allowance_for(now, &open.session.requester, &asked);
        let handled = handler.handle(&mut context, &open.session.frame(connection, &asked, body));
        if let Some(software) = context.introduced {
            open.session.software = Some(software);
        }
        open.pending_writes.begin_appends(context.silent_appends);
        let (votes, session) = (context.votes, &mut open.affinity.fetch_session);
        *session = context.fetch_session.unwrap_or(*session);
        while let Some(used) = context.state.watch.new_topics.pop() {
            open.session.topics.insert(used);
        }
        if !matches!(handled, Handled::NoRoom | Handled::Close(_) | Handled::Refuse(..)) {
            open.session.know_client(asked.client_id);
            self.throttle.charge_request(now, &open.session, &asked, frame.len());
            if self.balancing.is_on() && !votes.is_empty() {
                self.balancing.count_votes(now, connection, open, votes, &self.view);
            }
        }
        self.follow_up(now, connection, (&asked, frame), handled, is_tight)
    }

    /// Responds to a request whose change of TLS or SASL has failed its trial.
    #[cold]
    fn fail_trial(
        &mut self,
        now: Now,
        connection: ConnectionId,
        (asked, body): (&Asked<'_>, &[u8]),
        problem: &str,
    ) -> Flow {
        let open = self.connections.get_mut(connection).expect("it has sent the request");
        let (turn, frame) = (open.pipeline.begin(), open.session.frame(connection, asked, body));
        // The request was decoded for its trial, so this writes a response.
        refuse(&mut context!(self, now, 0, asked), &frame, (ErrorCode::InvalidRequest, problem));
        self.respond(now, (connection, turn), asked.api, None);
        Flow::Next
    }

    /// Sends the response of a request, or keeps the request until it has one.
    #[inline(always)]
    fn follow_up(
        &mut self,
        now: Now,
        connection: ConnectionId,
        (asked, frame): (&Asked<'_>, &[u8]),
        handled: Handled<Kind>,
        is_tight: bool,
    ) -> Flow {
        match handled {
            Handled::Responded => {
                if is_tight
                    && self.put_off(now, connection, asked.api, Work::Connection(connection))
                {
                    return Flow::Again;
                }
                let Some(open) = self.connections.get_mut(connection) else { return Flow::Gone };
                let turn = open.pipeline.begin();
                self.timing.answered_at_once(now, (connection, asked.api), Some(open), frame.len());
                self.respond(now, (connection, turn), asked.api, None);
            }
            Handled::Silent => {
                let open = self.connections.get_mut(connection);
                self.timing.answered_at_once(now, (connection, asked.api), open, frame.len());
                self.throttle_silently(now, connection, asked.api);
            }
            Handled::Pending(kind) => {
                self.wait(now, connection, asked, kind, frame.len());
                if let Some(order) = self.request_state.watch.figure_orders.pop() {
                    self.effects.push(Effect::Figures(Box::new(order)));
                }
            }
            Handled::NoRoom => return self.wait_for_room(now, connection),
            Handled::Close(problem) => {
                self.refuse_request(now, connection, (ClientFault::Malformed, problem), frame);
                return Flow::Gone;
            }
            Handled::Refuse(fault, problem) => {
                self.refuse_request(now, connection, (fault, problem), frame);
                return Flow::Gone;
            }
        }
        Flow::Next
    }

    fn wait_for_room(&mut self, now: Now, connection: ConnectionId) -> Flow {
        let Some(open) = self.connections.get_mut(connection) else { return Flow::Gone };
        open.paused.room = true;
        open.without_room_since.get_or_insert(now.instant);
        open.asleep = true;
        self.connections.without_room.push(connection);
        Flow::Again
    }

    /// Handles a request that has no local handler: forwards it, passes it to the controller or
    /// quorum, or refuses it.
    #[inline(never)]
    fn divert(
        &mut self,
        now: Now,
        connection: ConnectionId,
        asked: &Asked<'_>,
        (frame, body): (&[u8], &[u8]),
        admitted: Result<Route, Refusal>,
    ) -> Flow {
        let taken = admitted.and_then(|route| match route {
            Route::Forwarded(_) => {
                self.forward(now, connection, asked, frame);
                Ok(())
            }
            Route::Login => {
                self.login_host(now).request(connection, asked, body)?;
                self.flush(connection);
                Ok(())
            }
            route => self.serve_node(now, connection, (asked, body), route),
        });
        let Err(reason) = taken else { return Flow::Next };
        self.refuse_request(now, connection, reason, frame);
        Flow::Gone
    }

    /// Sends an admitted request on to the active controller.
    fn forward(&mut self, now: Now, connection: ConnectionId, asked: &Asked<'_>, frame: &[u8]) {
        let open = self.connections.get_mut(connection).expect("it has sent the request");
        open.session.know_client(asked.client_id);
        self.timing.answered_at_once(now, (connection, asked.api), Some(open), frame.len());
        let deferred = self.connections.defer(connection, asked.api, frame.len());
        self.errands.forward(now, deferred, frame);
    }

    /// Sends a response reserved by `Connections::defer`. Must not be called while a request is
    /// being handled, because it goes on to handle the connection's next request.
    pub(super) fn respond_deferred(&mut self, now: Now, deferred: Deferred, bytes: Vec<u8>) {
        let Deferred { connection, api, turn, memory_bytes } = deferred;
        let Some(open) = self.connections.get_mut(connection) else { return };
        open.waiting_bytes -= memory_bytes;
        open.written(gate::access(api));
        // Count controller traffic as Envelope, or the quorum's fetches would distort the
        // consumers' Fetch metrics.
        let api =
            if open.session.party == Party::ControllerClient { ApiKey::Envelope } else { api };
        let mark = Mark { api, ready: now.instant };
        let response = Response { mark, bytes, inserted: Default::default() };
        open.pipeline.respond(turn, Some(response), &mut open.outbox);
        self.flush(connection);
        self.resume(now, connection);
    }

    #[inline(always)]
    fn wait(
        &mut self,
        now: Now,
        connection: ConnectionId,
        asked: &Asked<'_>,
        kind: Kind,
        bytes: usize,
    ) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        let turn = open.pipeline.begin();
        let stamps = open.begin_request(now.instant);
        let memory_bytes = kind.memory_bytes().unwrap_or(COMMAND_TIMES * bytes);
        let deadline = kind.deadline();
        let Asked { api, version, correlation_id, .. } = *asked;
        let operation = Operation {
            connection,
            api,
            stamps,
            bytes,
            turn,
            correlation_id,
            version,
            memory_bytes,
            deadline,
            kind,
        };
        open.waiting.push(self.operations.insert(operation));
        open.waiting_bytes += memory_bytes;
        open.pending_writes.begin(gate::access(api));
    }

    /// Sends the frame in the responder as the response to the request at position `turn` in the
    /// connection's pipeline. `stamps` is `None` if the request did not wait.
    fn respond(
        &mut self,
        now: Now,
        (connection, turn): (ConnectionId, Turn),
        api: ApiKey,
        stamps: Option<&Stamps>,
    ) {
        let Self { connections, view, request_state: state, metrics, .. } = self;
        let quota_wait =
            self.throttle.throttle_answer(now, (connection, api), connections, state, metrics);
        if (view.topics.has_objectives() || !state.watch.timed.is_empty())
            && let Some(open) = connections.get_mut(connection)
        {
            let stamps = stamps.copied().unwrap_or_else(|| self.timing.stamps_of_last(now));
            let Self { objectives, service, effects, timing, .. } = self;
            let (now, delays) = (now.instant, &timing.delays);
            let mut host = ObjectiveHost { now, objectives, delays, view, service, effects };
            match api {
                ApiKey::Produce => {
                    host.acknowledged(stamps, quota_wait, open, &mut state.watch);
                    // The driver does not announce the sending of these.
                    if open.arrived.is_none() || !open.pipeline.is_next(turn) {
                        host.sending(open);
                    }
                }
                ApiKey::Fetch => host.fetched(&stamps, &open.session, &mut state.watch),
                _ => {}
            }
        }
        if self.request_state.responder.bytes().len() > LARGE_RESPONSE_BYTES
            || api == ApiKey::Metadata
        {
            self.note_large_response(connection, api);
        }
        let responder = &mut self.request_state.responder;
        self.metrics.failed(responder.error_codes());
        let mark = Mark { api, ready: now.instant };
        let Some(open) = self.connections.get_mut(connection) else { return };
        let inserted = responder.take_parts();
        if open.pipeline.is_next(turn) && !responder.is_too_large_to_keep() {
            write_out(mark, responder.bytes(), inserted, &mut open.outbox);
            open.pipeline.answered(turn, &mut open.outbox);
        } else {
            let response = Response { mark, bytes: responder.take_bytes(), inserted };
            open.pipeline.respond(turn, Some(response), &mut open.outbox);
        }
        self.flush(connection);
    }

    fn throttle_silently(&mut self, now: Now, connection: ConnectionId, api: ApiKey) {
        let Self { throttle, connections, request_state, .. } = self;
        throttle.throttle_silently(now, (connection, api), connections, request_state);
    }

    fn flush(&mut self, connection: ConnectionId) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        if !open.flushing && !open.outbox.is_empty() {
            open.flushing = true;
            self.effects.flushes.push(connection);
        }
        if open.is_miscounted() {
            self.recount(connection);
        }
    }

    /// Completes a waiting request according to `settled`, unless it is still waiting.
    pub(super) fn settled(&mut self, now: Now, id: OperationId, settled: Settled) {
        if settled == Settled::Waiting {
            return;
        }
        let operation = self.operations.remove(id).expect("it has just been settled");
        self.timing.answered(
            now,
            &operation,
            &mut self.connections,
            self.service.store(),
            &mut self.metrics,
        );
        let Operation { connection, turn, memory_bytes, api, version, .. } = operation;
        let Some(open) = self.connections.get_mut(connection) else {
            // The next client must not be charged for this request.
            self.request_state.mutations = Mutations::default();
            self.request_state.watch.delivered.clear();
            return self.operations.orphan_settled(&operation);
        };
        open.waiting.retain(|waiting| *waiting != id);
        open.waiting_bytes -= memory_bytes;
        open.written(gate::access(api));
        match settled {
            Settled::Waiting => unreachable!("handled above"),
            Settled::Responded => {
                self.respond(now, (connection, turn), api, Some(&operation.stamps))
            }
            Settled::Silent => {
                open.pipeline.respond(turn, None, &mut open.outbox);
                self.flush(connection);
                self.throttle_silently(now, connection, api);
            }
            Settled::Unacknowledged(error) => {
                open.pipeline.respond(turn, None, &mut open.outbox);
                self.flush(connection);
                return self.refuse(
                    now,
                    connection,
                    Disconnect::unacknowledged(api, version, error),
                );
            }
        }
        self.close_if_answered(now, connection);
        self.resume(now, connection);
    }

    /// Records that an append without a waiting request has become durable or has failed.
    pub(super) fn silently_appended(&mut self, now: Now, connection: ConnectionId) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        open.written(Access::Writes(Subject::Records));
        self.resume(now, connection);
    }

    pub(super) fn sent(&mut self, now: Now, connection: ConnectionId, bytes: u64) {
        let Some(open) = self.connections.get_mut(connection) else {
            return self.peers.sent(connection, bytes);
        };
        open.sent(bytes, now.instant);
        self.metrics.sent_bytes += bytes;
        while let Some(mark) = open.outbox.take_sent_mark() {
            self.metrics.sent(mark, now.instant);
        }
        if open.holds_shared || !self.connections.unsent.has_plenty() {
            self.recount(connection);
        }
        self.close_if_answered(now, connection);
        self.resume(now, connection);
    }

    /// Resumes a paused connection, unless another reason to pause remains.
    pub(super) fn resume(&mut self, now: Now, connection: ConnectionId) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        if !open.is_open() || (!open.asleep && open.inbox.held_bytes() == 0) {
            return;
        }
        if open.inbox.held_bytes() > 0 && open.inbox.missing_bytes() == 0 {
            self.requests_held(now, connection);
        }
        let Some(open) = self.connections.get_mut(connection) else { return };
        if open.asleep && open.is_open() {
            open.asleep = false;
            self.effects.push(Effect::Resume(connection));
        }
    }

    /// Resumes the connections that waited for room in the store.
    pub(super) fn wake_without_room(&mut self, now: Now) {
        for connection in std::mem::take(&mut self.connections.without_room) {
            if let Some(open) = self.connections.get_mut(connection) {
                open.paused.room = false;
            }
            self.resume(now, connection);
        }
    }

    pub(super) fn wake_permits(&mut self, now: Now) {
        while let Some(connection) = self.connections.permits.take_waiting() {
            let Some(open) = self.connections.get_mut(connection) else { continue };
            open.paused.permit = false;
            self.connections.permits.holds(connection, true, now.instant);
            self.resume(now, connection);
        }
    }

    #[cold]
    fn refuse_request(
        &mut self,
        now: Now,
        connection: ConnectionId,
        reason: Refusal,
        frame: &[u8],
    ) {
        self.refuse(now, connection, Disconnect::for_request(reason, frame));
    }

    /// Logs and counts a client's fault, and closes the connection once the responses to its
    /// earlier requests are sent.
    #[cold]
    pub(super) fn refuse(&mut self, now: Now, connection: ConnectionId, reason: Disconnect<'_>) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        self.metrics.disconnected[reason.fault as usize] += 1;
        self.effects.log(reason.into_event(&open.session));
        open.closing = true;
        self.close_if_answered(now, connection);
    }

    fn close_if_answered(&mut self, now: Now, connection: ConnectionId) {
        let answered = self
            .connections
            .get(connection)
            .is_some_and(|open| open.closing && open.pipeline.is_empty() && open.outbox.is_empty());
        if answered {
            self.close(now, connection);
        }
    }

    pub(super) fn close(&mut self, now: Now, connection: ConnectionId) {
        if self.connections.get(connection).is_some() {
            self.effects.push(Effect::Close(connection));
            self.closed(now, connection);
        }
    }

    pub(super) fn closed(&mut self, now: Now, connection: ConnectionId) {
        let Some(closed) = self.connections.remove(connection) else {
            return self.peer_failed(now, connection, CallFailure::Closed);
        };
        self.throttle.forget_muted(connection, closed.muted_until);
        self.logins.forget(connection);
        if closed.session.party == Party::ControllerClient {
            self.with_node(now, |node, _| node.connection_closed(now, connection));
        }
        if closed.is_counted {
            let message = Message::Disconnected { connection, address: closed.session.peer.ip() };
            self.effects.send(ShardId::FIRST, message);
        }
        for id in closed.waiting {
            let Some(operation) = self.operations.get_mut(id) else { continue };
            let mut context = context!(self, now, id, operation);
            self.operations.disconnect(&mut context, &closed.session.requester);
        }
        self.delivery.connection_closed(connection, self.view.shard, self.service.outbound());
        drop((closed.outbox, closed.pipeline));
        self.review_unsent();
        self.wake_permits(now);
    }
}
