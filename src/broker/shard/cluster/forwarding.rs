//! What a shard needs of the active controller: its clients' changes (KIP-590), topics on demand and
//! producer ids.
//!
//! A change is answered once this broker has applied it, so that the client's next request finds it. The
//! response names no offset: the quorum's high watermark, asked for after it, is at least as high.

use core::time::Duration;
use std::collections::BTreeMap;

use super::listener::{Refusal, is_for_quorum};
use crate::controller::{Answer, Command, NewTopic};
use crate::handlers::{self, Access, Asked, ClusterView, Handled, Origin, controller_calls};
use crate::membership;
use crate::peers::Lane;
use crate::planted::{Bug, planted};
use crate::protocol::{ApiKey, CallResponse, CallResult, ErrorCode};
use crate::shard::Shard;
use crate::shard::connections::Party;
use crate::shard::coordinators::is_for_host;
use crate::shard::requests::Deferred;
use crate::store::Reply;
use crate::types::{ClientFault, ConnectionId, Instant, Now, Offset, ProducerId};

/// Without a controller, a client gets an error after this time: longer than an election, and well
/// below the request timeouts of clients.
const PATIENCE: Duration = Duration::from_secs(8);
/// A controller that has taken a request may need this long, as for adding a voter.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY: Duration = Duration::from_millis(25);
/// A change is answered after this time even if this broker has not applied it.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
enum ErrandKind {
    /// A client's request, with its header.
    Forward(Deferred, Vec<u8>),
    CreateTopics(Reply, Vec<NewTopic>),
    ProducerIds(Reply),
    /// The controller has answered. The offset is the one to be applied first, once it is known.
    Answered(ErrandResult, Option<Offset>),
}

#[derive(Debug)]
enum ErrandResult {
    Response(Deferred, Vec<u8>),
    Command(Reply, Answer),
    Disconnect(ConnectionId),
}

#[derive(Debug)]
struct Errand {
    kind: ErrandKind,
    /// When it is to be sent; none while a call is in flight, or none is needed.
    send_at: Option<Instant>,
    expires: Instant,
}

/// Errands are bounded by the requests that wait for them, and are dropped with those.
#[derive(Debug, Default)]
pub(in crate::shard) struct Errands {
    all: BTreeMap<u64, Errand>,
    next: u64,
    /// All lanes are busy: the next response makes room.
    is_blocked: bool,
}

impl Errands {
    fn push(&mut self, now: Now, kind: ErrandKind, patience: Duration) {
        self.next += 1;
        self.all.insert(
            self.next,
            Errand { kind, send_at: Some(now.instant), expires: now.instant.after(patience) },
        );
    }

    pub(super) fn deadline(&self, view: &ClusterView) -> Option<Instant> {
        let may_send = view.controller.is_some() && !self.is_blocked;
        let due = |it: &Errand| {
            it.send_at.filter(|_| may_send).map_or(it.expires, |at| at.min(it.expires))
        };
        self.all.values().map(due).min()
    }
}

impl Shard {
    /// Takes a request that is for the controller; `Ok(false)` if it is for this broker's handlers.
    pub(in crate::shard) fn cluster_request(
        &mut self,
        now: Now,
        connection: ConnectionId,
        asked: &Asked<'_>,
        (frame, body): (&[u8], &[u8]),
    ) -> Result<bool, Refusal> {
        let open = self.connections.get_mut(connection).expect("it has sent the request");
        if open.party == Party::ControllerClient {
            return self.controller_request(now, connection, asked, body).map(|()| true);
        }
        // A follower shows by its first Fetch. Later ones matter only to quotas.
        let looks = asked.api != ApiKey::Fetch
            || !std::mem::replace(&mut open.has_fetched, true)
            || !self.throttle.quotas.is_empty();
        if looks
            && !self.recognize_broker(connection, asked, body)
            && asked.api == ApiKey::AddPartitionsToTxn
            && handlers::broker_calls::is_from_broker(asked, body)
        {
            return Err((
                ClientFault::Unsupported,
                "brokers have to use inter.broker.listener.name",
            ));
        }
        let is_served = || {
            handlers::supported_versions(asked.api).is_some_and(|it| it.contains(&asked.version))
        };
        if !handlers::control::is_forwarded(asked.api) || !is_served() {
            return Ok(false);
        }
        let open = self.connections.get_mut(connection).expect("it has sent the request");
        open.know_client(asked.client_id);
        self.answered_at_once(now, asked.api, connection, frame.len());
        let deferred = self.defer(connection, asked.api, frame.len());
        self.errands.push(now, ErrandKind::Forward(deferred, frame.to_vec()), PATIENCE);
        Ok(true)
    }

    /// Whether a connection is a broker's, as this request or an earlier one shows.
    pub(in crate::shard) fn recognize_broker(
        &mut self,
        connection: ConnectionId,
        asked: &Asked<'_>,
        body: &[u8],
    ) -> bool {
        let Some(open) = self.connections.get_mut(connection) else { return false };
        if let Some(settings) = &self.parts.settings.cluster
            && open.party == Party::Client
            && handlers::broker_calls::is_from_broker(asked, body)
            && *settings.inter_broker_listener == *open.listener
        {
            open.party = Party::Broker;
        }
        open.party == Party::Broker
    }

    /// Takes a command that the active controller decides; gives back one about this node's directories.
    pub(in crate::shard) fn forward_command(
        &mut self,
        now: Now,
        reply: Option<Reply>,
        command: Command,
    ) -> Option<Command> {
        let kind = match (command, reply) {
            (Command::CreateTopics { topics, .. }, Some(reply)) => {
                ErrandKind::CreateTopics(reply, topics)
            }
            (Command::AllocateProducerIds, Some(reply)) => ErrandKind::ProducerIds(reply),
            (
                command @ (Command::MovePartitions { .. }
                | Command::EndMove { .. }
                | Command::SetOffline { .. }),
                _,
            ) => return Some(command),
            (command, _) => unreachable!("the request of {command:?} is forwarded as a whole"),
        };
        self.errands.push(now, kind, PATIENCE);
        None
    }

    pub(super) fn drive_errands(&mut self, now: Now) {
        self.errands.is_blocked = false;
        let mut next = 0;
        while let Some((&key, errand)) = self.errands.all.range(next..).next() {
            next = key + 1;
            let is_wanted = match errand.kind {
                ErrandKind::Forward(ref it, _) => self.connections.get(it.connection).is_some(),
                ErrandKind::CreateTopics(reply, _) | ErrandKind::ProducerIds(reply) => {
                    is_for_host(reply) || self.operations.get_mut(reply.operation).is_some()
                }
                ErrandKind::Answered(..) => true,
            };
            let applied = self.parts.cluster.applied;
            let is_done =
                matches!(errand.kind, ErrandKind::Answered(_, Some(end)) if end <= applied);
            if !is_wanted {
                self.errands.all.remove(&key);
            } else if is_done || errand.expires <= now.instant {
                self.end_errand(now, key);
            } else if errand.send_at.is_some_and(|at| at <= now.instant) && !self.errands.is_blocked
            {
                self.send_errand(now, key);
            }
        }
    }

    fn send_errand(&mut self, now: Now, key: u64) {
        let Some((_, address)) = self.parts.cluster.controller.clone() else { return };
        let Some(lane) = self.free_lane(Lane::Controller, &address) else {
            self.errands.is_blocked = true;
            return;
        };
        let errand = self.errands.all.get_mut(&key).expect("it is due");
        errand.send_at = None;
        let call = match &errand.kind {
            ErrandKind::Forward(deferred, request) => {
                let open = self.connections.get(deferred.connection).expect("it is wanted");
                controller_calls::envelope(request, open.peer.ip())
            }
            ErrandKind::CreateTopics(_, topics) => {
                controller_calls::create_topics(topics, &self.parts.settings)
            }
            ErrandKind::ProducerIds(_) => {
                controller_calls::allocate_producer_ids(&self.parts.image, self.parts.identity.node)
            }
            ErrandKind::Answered(..) => membership::describe_quorum(),
        };
        self.call(now, lane, &address, call, CALL_TIMEOUT, key);
    }

    pub(super) fn errand_answered(&mut self, now: Now, key: u64, result: CallResult<'_>) {
        let Some(errand) = self.errands.all.get_mut(&key) else { return };
        errand.send_at = Some(now.instant.after(RETRY));
        let Ok(response) = result else { return };
        if let ErrandKind::Answered(_, end) = &mut errand.kind {
            *end = membership::high_watermark(response);
            errand.send_at.take_if(|_| end.is_some());
        } else if let Some((result, is_change)) = errand.kind.result(response) {
            self.errands.all.remove(&key);
            let end = (!is_change).then_some(Offset::new(0));
            self.errands.push(now, ErrandKind::Answered(result, end), APPLY_WAIT_MAX);
        }
    }

    fn end_errand(&mut self, now: Now, key: u64) {
        let errand = self.errands.all.remove(&key).expect("it is due");
        let is_taken = errand.send_at.is_none() && self.parts.cluster.controller.is_some();
        let result = match errand.kind {
            ErrandKind::Answered(result, _) => result,
            ErrandKind::Forward(deferred, request) if !is_taken => {
                self.without_controller(now, deferred, &request)
            }
            ErrandKind::CreateTopics(reply, topics) => {
                ErrandResult::Command(reply, controller_calls::not_created(&topics))
            }
            kind @ (ErrandKind::Forward(..) | ErrandKind::ProducerIds(_)) => {
                self.errands
                    .all
                    .insert(key, Errand { kind, expires: now.instant.after(PATIENCE), ..errand });
                return;
            }
        };
        match result {
            ErrandResult::Response(deferred, frame) => self.respond_deferred(now, deferred, frame),
            ErrandResult::Command(reply, answer) => self.deliver_command(now, reply, answer),
            ErrandResult::Disconnect(connection) => self.close(now, connection),
        }
    }

    /// The response that a controller gives while it is not the active one.
    fn without_controller(&mut self, now: Now, deferred: Deferred, request: &[u8]) -> ErrandResult {
        let (asked, body) = Asked::split(request).expect("it was split when it came");
        let connection = deferred.connection;
        let open = self.connections.get(connection).expect("it is wanted");
        let origin =
            Origin { connection, peer: open.peer, listener: &open.listener, software: None };
        let mut context = self.parts.context(now, 0);
        let handled = match is_for_quorum(&asked) {
            true => handlers::handle(&mut context, &asked, body, origin),
            false => handlers::control::serve(&mut context, None, &asked, body, origin),
        };
        match handled {
            Handled::Responded => {
                ErrandResult::Response(deferred, self.parts.responder.bytes().to_vec())
            }
            _ => ErrandResult::Disconnect(connection),
        }
    }
}

impl ErrandKind {
    /// The result, and whether it may have changed the image; none if the call is to be repeated.
    fn result(&self, response: CallResponse<'_>) -> Option<(ErrandResult, bool)> {
        Some(match self {
            Self::Forward(deferred, _) => match controller_calls::open_envelope(response) {
                Ok(frame) => (
                    ErrandResult::Response(*deferred, frame),
                    handlers::access(deferred.api) == Access::Changes,
                ),
                Err(ErrorCode::NotController) => return None,
                Err(_) => (ErrandResult::Disconnect(deferred.connection), false),
            },
            Self::CreateTopics(reply, topics) => {
                (ErrandResult::Command(*reply, controller_calls::created(topics, response)?), true)
            }
            Self::ProducerIds(reply) => {
                let first = controller_calls::first_producer_id(response)?;
                let first =
                    if planted(Bug::ReuseProducerIdBlock) { ProducerId::new(0) } else { first };
                (ErrandResult::Command(*reply, Answer::ProducerIds(first)), false)
            }
            Self::Answered(..) => return None,
        })
    }
}
