//! A shard's calls to the active controller (*errands*): forwarded requests (KIP-590), automatic
//! topic creation and producer id allocation.
//!
//! The client gets the response to a change only after this broker has applied the change, so that
//! the client's next request sees it. The controller's response has no offset, so the broker
//! fetches the quorum's high watermark and waits until it has applied that offset.
//!
//! A request that waits for the controller must not block later requests on its connection. While
//! the controller is unavailable:
//!
//! - A request that auto-creates topics gets an early response, and the creation continues.
//! - A forwarded request fails early if other requests are queued after it. During an election this
//!   applies only to connections of producers and consumers, because librdkafka's admin client
//!   pipelines Metadata after its changes and does not retry the changes.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::Caller;
use crate::calls;
use crate::calls::ProducerIds;
use crate::calls::controller::{BRIEF_PATIENCE, CreatingClient, ENVELOPE_REFUSED};
use crate::controller::{Answer, Command, NewTopic};
use crate::gate::{self, Operations};
use crate::handlers::refusals;
use crate::membership;
use crate::node::{ClusterNode, Deferred};
use crate::partitions::ShardView;
use crate::peers::{Lane, Peers};
use crate::planted::{Bug, planted};
use crate::protocol::{ApiKey, CallFailure, CallResponse, CallResult, ErrorCode};
use crate::request::context::BoxedHandler;
use crate::request::{Access, ClusterView};
use crate::shard::{Connections, Effects};
use crate::store::{Destination, Reply};
use crate::trace::Event;
use crate::types::{ConnectionId, Instant, NodeId, Now, Offset, ProducerId};

/// How long a client waits for a controller before it gets an error: longer than an election, and
/// well below client request timeouts.
const PATIENCE: Duration = Duration::from_secs(8);
/// Timeout of a call that the controller has accepted. Some calls, such as adding a voter, are
/// slow.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY: Duration = Duration::from_millis(25);
/// Retry delay for a controller call that no client request waits for.
const RETRY_UNAWAITED: Duration = Duration::from_millis(200);
/// Maximum number of topics whose automatic creation continues after the client got its response.
/// Further topics are created when their clients retry.
const UNAWAITED_TOPICS_MAX: usize = 1000;
/// The response to a change is sent after this time even if this broker has not applied the change.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(5);
/// A change of ACLs or credentials is never confirmed before this broker has applied it. After this
/// time the client is disconnected instead.
const ACCESS_APPLY_WAIT_MAX: Duration = Duration::from_secs(20);

#[derive(Debug)]
enum ErrandKind {
    /// A client's request, with its header.
    Forward(Deferred, Vec<u8>),
    /// Creates topics automatically. The reply is `None` once the client has received an early
    /// response.
    CreateTopics(Option<Reply>, Vec<NewTopic>),
    /// The controller has refused the Envelope of this request.
    Refused(Deferred, Vec<u8>),
    /// Allocates a block of producer ids. The reply is `None` if the block is prefetched.
    ProducerIds(Option<Reply>),
    /// The controller has responded. The result is delivered once this broker has applied the
    /// metadata log up to the offset, which is `None` until it is known.
    Answered(ErrandResult, Option<Offset>),
}

#[derive(Debug)]
pub(super) enum ErrandResult {
    Response(Deferred, Vec<u8>),
    /// The request with this frame has reached no controller. The handler writes the error response.
    NotForwarded(Deferred, Vec<u8>, BoxedHandler),
    Command(Reply, Answer),
    Disconnect(ConnectionId),
    ProducerIdsAhead(ProducerId),
    /// No request waits for the errand, or the errand continues.
    Nothing,
}

#[derive(Debug)]
struct Errand {
    kind: ErrandKind,
    /// When to send the call; `None` while a call is in flight or none is needed.
    send_at: Option<Instant>,
    expires: Instant,
    /// When [`BRIEF_PATIENCE`] expires; `None` afterwards.
    overdue_at: Option<Instant>,
    /// Set if the last call found no active controller.
    has_failed: bool,
    /// The client on whose behalf topics are created. `None` if the broker asks as itself.
    creator: Option<CreatingClient>,
}

/// The pending calls to the controller. Each belongs to a waiting request and is dropped with that
/// request. The exceptions are the prefetch of one block of producer ids and the creation of up to
/// [`UNAWAITED_TOPICS_MAX`] topics.
#[derive(Debug, Default)]
pub(in crate::shard) struct Errands {
    all: BTreeMap<u64, Errand>,
    next: u64,
    /// The lowest key that the current review has not reached.
    unreviewed: u64,
    /// Set while all connections to the controller have a call in flight; the next response frees
    /// one.
    is_blocked: bool,
    /// When the controller last completed a call. A controller that keeps completing calls counts
    /// as busy rather than unavailable.
    completed_at: Option<Instant>,
    /// Set when a request gives up waiting for the controller: that controller's id, and the time
    /// until which other requests give up on it at once.
    away: Option<(Option<NodeId>, Instant)>,
    /// Set while this node knows no quorum leader.
    leaderless_since: Option<Instant>,
    unawaited_topics: BTreeSet<String>,
}

impl Errands {
    fn push(&mut self, now: Now, kind: ErrandKind, patience: Duration) {
        self.next += 1;
        let (send_at, expires) = (Some(now.instant), now.instant.after(patience));
        let overdue_at = Some(now.instant.after(BRIEF_PATIENCE));
        let errand =
            Errand { kind, send_at, expires, overdue_at, has_failed: false, creator: None };
        self.all.insert(self.next, errand);
    }

    fn remove(&mut self, key: u64) -> Errand {
        let errand = self.all.remove(&key).expect("the caller has found it");
        if let ErrandKind::CreateTopics(None, topics) = &errand.kind {
            for topic in topics {
                self.unawaited_topics.remove(&topic.name);
            }
        }
        errand
    }

    /// Whether the controller call `key` has waited so long that it must no longer block other
    /// requests.
    fn is_overdue(&mut self, key: u64, now: Instant, controller: Option<NodeId>) -> bool {
        let errand = self.all.get_mut(&key).expect("the caller has found it");
        if errand.overdue_at.is_some_and(|at| at <= now) {
            let busy_until = self.completed_at.map(|at| at.after(BRIEF_PATIENCE));
            errand.overdue_at = busy_until.filter(|until| *until > now);
        }
        errand.overdue_at.is_none()
            || self.away.is_some_and(|(away, until)| away == controller && now < until)
    }

    /// Continues a topic creation in the background after its request got an early response. Skips
    /// topics that are already being created in the background.
    fn keep_unawaited(&mut self, key: u64, errand: Errand) {
        let ErrandKind::CreateTopics(_, mut topics) = errand.kind else { return };
        let known = &mut self.unawaited_topics;
        topics.retain(|it| known.len() < UNAWAITED_TOPICS_MAX && known.insert(it.name.clone()));
        if !topics.is_empty() {
            self.all.insert(key, Errand { kind: ErrandKind::CreateTopics(None, topics), ..errand });
        }
    }

    pub(super) fn deadline(&self, view: &ClusterView) -> Option<Instant> {
        let may_send = view.controller.is_some() && !self.is_blocked;
        let due = |it: &Errand| {
            let others = [it.send_at.filter(|_| may_send), it.overdue_at];
            others.into_iter().flatten().fold(it.expires, Instant::min)
        };
        self.all.values().map(due).min()
    }

    /// Queues a client's request, with its header, for the active controller.
    pub(in crate::shard) fn forward(&mut self, now: Now, deferred: Deferred, frame: &[u8]) {
        self.push(now, ErrandKind::Forward(deferred, frame.to_vec()), PATIENCE);
    }

    /// Forwards a command to the active controller. Returns the command instead if it concerns this
    /// node's log directories.
    pub(in crate::shard) fn forward_command(
        &mut self,
        now: Now,
        reply: Option<Reply>,
        command: Command,
    ) -> Option<Command> {
        let kind = match (command, reply) {
            (Command::CreateTopics { topics, .. }, Some(reply)) => {
                ErrandKind::CreateTopics(Some(reply), topics)
            }
            (Command::AllocateProducerIds, Some(reply)) => ErrandKind::ProducerIds(Some(reply)),
            (
                command @ (Command::MovePartitions { .. }
                | Command::EndMove { .. }
                | Command::SetOffline { .. }),
                _,
            ) => return Some(command),
            (command, _) => unreachable!("the request of {command:?} is forwarded as a whole"),
        };
        self.push(now, kind, PATIENCE);
        None
    }

    /// Handles the result of a call. Returns a warning if the controller has refused this broker
    /// or a forwarded request.
    pub(super) fn answered(&mut self, now: Now, key: u64, result: CallResult<'_>) -> Option<Event> {
        let errand = self.all.get_mut(&key)?;
        let is_unawaited = matches!(errand.kind, ErrandKind::ProducerIds(None));
        let pause = if is_unawaited { RETRY_UNAWAITED } else { RETRY };
        (errand.send_at, errand.has_failed) = (Some(now.instant.after(pause)), true);
        if matches!(
            (&errand.kind, &result),
            (ErrandKind::CreateTopics(..), Err(CallFailure::Refused))
        ) {
            errand.overdue_at = None;
        }
        let response = result.ok()?;
        if let Some((api, code)) = errand.refusal(response) {
            self.refused(now, key);
            return Some(calls::controller::refusal_warning(api, code));
        }
        let mut warning = None;
        if let ErrandKind::Forward(deferred, _) = &errand.kind {
            warning = calls::controller::unreadable_request_warning(deferred.api, response);
        }
        if let ErrandKind::Answered(_, end) = &mut errand.kind {
            *end = membership::high_watermark(response);
            errand.send_at.take_if(|_| end.is_some());
        } else if let Some((result, is_change)) = errand.result(response) {
            // Record that the controller makes progress. A DescribeQuorum response does not prove
            // that, because a leader that has lost its majority still answers it.
            if !matches!(&errand.kind, ErrandKind::Forward(it, _) if it.api == ApiKey::DescribeQuorum)
            {
                (self.completed_at, self.away) = (Some(now.instant), None);
            }
            self.remove(key);
            let is_early = planted(Bug::ConfirmAccessEarly) && result.access_changer().is_some();
            let end = (!is_change || is_early).then_some(Offset::new(0));
            let patience = match result.access_changer() {
                Some(_) => ACCESS_APPLY_WAIT_MAX,
                None => APPLY_WAIT_MAX,
            };
            self.push(now, ErrandKind::Answered(result, end), patience);
        }
        warning
    }

    /// Ends or delays an errand whose call the controller has refused to this broker.
    fn refused(&mut self, now: Now, key: u64) {
        let errand = self.remove(key);
        let done = |result| ErrandKind::Answered(result, Some(Offset::new(0)));
        let (kind, pause) = match errand.kind {
            ErrandKind::Forward(deferred, request) => {
                (ErrandKind::Refused(deferred, request), Duration::ZERO)
            }
            ErrandKind::CreateTopics(None, _) => return,
            ErrandKind::CreateTopics(Some(reply), topics) => {
                let answer = calls::controller::not_forwarded(&topics);
                (done(ErrandResult::Command(reply, answer)), Duration::ZERO)
            }
            // The broker cannot learn which offset to wait for, so it responds as Kafka does.
            ErrandKind::Answered(result, _) => (done(result), Duration::ZERO),
            kind => (kind, RETRY_UNAWAITED),
        };
        self.all.insert(key, Errand { kind, send_at: Some(now.instant.after(pause)), ..errand });
    }

    /// Begins a pass over all pending controller calls, at the end of an event loop iteration.
    /// Returns whether there are any.
    pub(super) fn begin_review(
        &mut self,
        now: Now,
        view: &ShardView,
        producer_ids: &mut ProducerIds,
    ) -> bool {
        let is_broker = view.settings.cluster.as_ref().is_some_and(|it| it.is_broker);
        if is_broker && view.serving && producer_ids.order(now.instant) {
            self.push(now, ErrandKind::ProducerIds(None), PATIENCE);
        }
        let since = self.leaderless_since.or(Some(now.instant));
        self.leaderless_since = since.filter(|_| view.cluster.controller.is_none());
        (self.is_blocked, self.unreviewed) = (false, 0);
        !self.all.is_empty()
    }
}

/// The pending controller calls (errands), with the shard state needed to send and complete them.
pub(super) struct ErrandHost<'a> {
    pub(super) errands: &'a mut Errands,
    pub(super) view: &'a ShardView,
    pub(super) connections: &'a Connections,
    pub(super) operations: &'a mut Operations,
    pub(super) peers: &'a mut Peers,
    pub(super) node: Option<&'a ClusterNode>,
    pub(super) effects: &'a mut Effects,
}

impl ErrandHost<'_> {
    fn caller(&mut self) -> Caller<'_> {
        Caller { peers: self.peers, view: self.view, node: self.node, effects: self.effects }
    }

    /// Continues the pass over the pending controller calls, and sends the calls that are due.
    /// Stops at the first call that has finished or expired, and returns its result. The caller
    /// delivers that result and calls this method again.
    pub(super) fn next_result(&mut self, now: Now) -> Option<ErrandResult> {
        while let Some((&key, errand)) = self.errands.all.range(self.errands.unreviewed..).next() {
            self.errands.unreviewed = key + 1;
            let is_wanted = match errand.kind {
                ErrandKind::Forward(ref it, _) | ErrandKind::Refused(ref it, _) => {
                    self.connections.get(it.connection).is_some()
                }
                ErrandKind::CreateTopics(reply, _) | ErrandKind::ProducerIds(reply) => reply
                    .is_none_or(|it| {
                        it.to != Destination::Request || self.operations.get_mut(it.key).is_some()
                    }),
                ErrandKind::Answered(..) => true,
            };
            let applied = self.view.cluster.applied;
            let is_done = errand.kind.is_done(applied);
            let (is_expired, send_at) = (errand.expires <= now.instant, errand.send_at);
            if !is_wanted {
                self.errands.remove(key);
                continue;
            }
            self.find_creator(key);
            if is_done || is_expired || self.gives_up(now, key) {
                return Some(self.end_errand(now, key));
            } else if send_at.is_some_and(|at| at <= now.instant) && !self.errands.is_blocked {
                self.send_errand(now, key);
            }
        }
        None
    }

    /// Notes the client of a topic creation, which may outlast the client's request. As in Kafka,
    /// the topics of coordinators are created as the broker, and all others as the client.
    fn find_creator(&mut self, key: u64) {
        let errand = self.errands.all.get_mut(&key).expect("the caller has found it");
        if let ErrandKind::CreateTopics(Some(reply), _) = errand.kind
            && errand.creator.is_none()
            && reply.to == Destination::Request
            && let Some(operation) = self.operations.get_mut(reply.key)
            && matches!(operation.api, ApiKey::Metadata | ApiKey::StreamsGroupHeartbeat)
            && calls::broker::is_secured(&self.view.settings)
        {
            let open = self.connections.get(operation.connection).expect("its request waits");
            let (requester, client_id) =
                (open.session.requester.clone(), open.session.client.clone());
            errand.creator = Some(CreatingClient { requester, client_id });
        }
    }

    /// Whether the client request that waits for controller call `key` should get an early
    /// response, so that it stops blocking later requests on its connection.
    fn gives_up(&mut self, now: Now, key: u64) -> bool {
        let controller = self.view.cluster.controller.as_ref().map(|(id, _)| *id);
        let is_overdue = self.errands.is_overdue(key, now.instant, controller);
        let errand = &self.errands.all[&key];
        let gives_up = match &errand.kind {
            ErrandKind::CreateTopics(Some(_), _) => is_overdue || controller.is_none(),
            // The controller has created the topics. If applying that here takes too long, respond
            // anyway: the client finds them when it retries.
            ErrandKind::Answered(ErrandResult::Command(..), None) => return is_overdue,
            ErrandKind::Forward(deferred, _) => {
                let since = self.errands.leaderless_since;
                let is_outage = since.is_some_and(|since| now.instant.since(since) >= PATIENCE);
                is_overdue
                    && (controller.is_none() || errand.has_failed && errand.send_at.is_some())
                    && self.connections.holds_up_others(deferred)
                    && (is_outage || self.connections.carries_data(deferred.connection))
            }
            _ => false,
        };
        if gives_up {
            self.errands.away = Some((controller, now.instant.after(PATIENCE)));
        }
        gives_up
    }

    fn send_errand(&mut self, now: Now, key: u64) {
        let Some((_, address)) = self.view.cluster.controller.clone() else { return };
        let Some(lane) = self.caller().free_lane(Lane::Controller, &address) else {
            self.errands.is_blocked = true;
            return;
        };
        let errand = self.errands.all.get_mut(&key).expect("it is due");
        errand.send_at = None;
        let call = match &errand.kind {
            ErrandKind::Forward(deferred, request) => {
                let open = self.connections.get(deferred.connection).expect("it is wanted");
                calls::controller::envelope(request, &open.session.requester)
            }
            ErrandKind::CreateTopics(_, topics) => calls::controller::create_topics(
                topics,
                &self.view.settings,
                errand.creator.as_ref(),
            ),
            ErrandKind::ProducerIds(_) => {
                calls::controller::allocate_producer_ids(&self.view.image, self.view.identity.node)
            }
            ErrandKind::Answered(..) => membership::describe_quorum(),
            ErrandKind::Refused(..) => unreachable!("it has ended"),
        };
        self.caller().call(now, lane, &address, call, CALL_TIMEOUT, key);
    }

    fn end_errand(&mut self, now: Now, key: u64) -> ErrandResult {
        let errand = self.errands.remove(key);
        let has_controller = self.view.cluster.controller.is_some();
        let is_taken = errand.send_at.is_none() && has_controller;
        let is_done = errand.kind.is_done(self.view.cluster.applied);
        match errand.kind {
            ErrandKind::Answered(result, _) => match result.access_changer() {
                Some(connection) if !is_done => ErrandResult::Disconnect(connection),
                _ => result,
            },
            ErrandKind::Refused(deferred, request) => {
                ErrandResult::NotForwarded(deferred, request, |ctx, frame| {
                    refusals::refuse(ctx, frame, ENVELOPE_REFUSED)
                })
            }
            ErrandKind::Forward(deferred, request) if !is_taken => {
                ErrandResult::NotForwarded(deferred, request, gate::without_controller)
            }
            ErrandKind::CreateTopics(None, _) => ErrandResult::Nothing,
            ErrandKind::CreateTopics(Some(reply), ref topics) => {
                let answer = calls::controller::not_created(topics, has_controller);
                self.errands.keep_unawaited(key, errand);
                ErrandResult::Command(reply, answer)
            }
            kind @ (ErrandKind::Forward(..) | ErrandKind::ProducerIds(_)) => {
                self.errands
                    .all
                    .insert(key, Errand { kind, expires: now.instant.after(PATIENCE), ..errand });
                ErrandResult::Nothing
            }
        }
    }
}

impl ErrandResult {
    /// The client's connection, if this is the response to a change of ACLs or credentials.
    fn access_changer(&self) -> Option<ConnectionId> {
        let Self::Response(deferred, _) = self else { return None };
        let changes_access = matches!(
            deferred.api,
            ApiKey::CreateAcls
                | ApiKey::DeleteAcls
                | ApiKey::AlterUserScramCredentials
                | ApiKey::ExpireDelegationToken
        );
        changes_access.then_some(deferred.connection)
    }
}

impl ErrandKind {
    fn is_done(&self, applied: Offset) -> bool {
        match self {
            Self::Answered(_, end) => end.is_some_and(|end| end <= applied),
            Self::Refused(..) => true,
            _ => false,
        }
    }
}

impl Errand {
    /// The call's API and error code, if the controller has refused the broker itself.
    fn refusal(&self, response: CallResponse<'_>) -> Option<(ApiKey, ErrorCode)> {
        let denial = |api| {
            let is_denied = calls::controller::is_denied(api, response);
            is_denied.then_some((api, ErrorCode::ClusterAuthorizationFailed))
        };
        match self.kind {
            ErrandKind::Answered(..) => denial(ApiKey::DescribeQuorum),
            ErrandKind::ProducerIds(_) => denial(ApiKey::AllocateProducerIds),
            ErrandKind::CreateTopics(..) if self.creator.is_none() => None,
            _ => calls::controller::envelope_refusal(response).map(|it| (ApiKey::Envelope, it)),
        }
    }

    /// Decodes the controller's response. Returns the result together with a flag that is set if
    /// the call may have changed the cluster's metadata, or `None` if the call must be retried.
    fn result(&self, response: CallResponse<'_>) -> Option<(ErrandResult, bool)> {
        Some(match &self.kind {
            ErrandKind::Forward(deferred, _) => match calls::controller::open_envelope(response) {
                Ok(frame) => (
                    ErrandResult::Response(*deferred, frame),
                    gate::access(deferred.api) == Access::Changes,
                ),
                Err(ErrorCode::NotController) => return None,
                Err(_) => (ErrandResult::Disconnect(deferred.connection), false),
            },
            ErrandKind::CreateTopics(reply, topics) => {
                let answer = match self.creator {
                    None => calls::controller::created(topics, response)?,
                    Some(_) => {
                        let frame = calls::controller::open_envelope(response).ok()?;
                        calls::controller::created_for_client(topics, &frame)?
                    }
                };
                match reply {
                    Some(reply) => (ErrandResult::Command(*reply, answer), true),
                    None => (ErrandResult::Nothing, false),
                }
            }
            ErrandKind::ProducerIds(reply) => {
                let first = calls::controller::first_producer_id(response)?;
                let first =
                    if planted(Bug::ReuseProducerIdBlock) { ProducerId::new(0) } else { first };
                let awaited = |reply| ErrandResult::Command(reply, Answer::ProducerIds(first));
                (reply.map_or(ErrandResult::ProducerIdsAhead(first), awaited), false)
            }
            ErrandKind::Answered(..) | ErrandKind::Refused(..) => return None,
        })
    }
}
