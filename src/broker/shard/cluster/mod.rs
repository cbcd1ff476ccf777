//! The cluster side of a shard. Every shard calls other nodes for its own clients and partitions;
//! the first shard also runs the quorum, the controller and the membership (`first_shard.rs`).
//!
//! Inputs only feed these state machines. Their outputs are executed at the end of the event loop
//! iteration, so that one write and one round of calls serve all inputs of the iteration.

mod calls;
mod forwarding;
mod listener;
mod names;

pub(super) use self::calls::Caller;
pub(super) use self::forwarding::Errands;
use self::forwarding::{ErrandHost, ErrandResult};
pub(super) use self::listener::ControllerListener;
use super::replica_host::{self, DiskHost, MirrorHost, ReplicaHost, Roles};
use super::{Message, ReplicationInput, Shard};
use crate::gate::Asked;
use crate::peers::{DelegationMessage, Lane, NameLookup};
use crate::protocol::CallFailure;
use crate::request::{ClusterView, Handled};
use crate::types::{Address, ConnectionId, Instant, Now, ShardId, TopicPartition};

impl Shard {
    pub(super) fn caller(&mut self) -> Caller<'_> {
        let Self { peers, view, node, effects, .. } = self;
        Caller { peers, view, node: node.as_deref(), effects }
    }

    pub(super) fn replica_host(&mut self) -> ReplicaHost<'_> {
        let Self { following, view, service, peers, node, effects, .. } = self;
        ReplicaHost { following, view, service, peers, node: node.as_deref(), effects }
    }

    pub(super) fn disk_host(&mut self) -> DiskHost<'_> {
        let Self { health, view, service, peers, node, effects, .. } = self;
        DiskHost { health, view, service, peers, node: node.as_deref_mut(), effects }
    }

    pub(super) fn roles(&mut self) -> Roles<'_> {
        Roles { following: &mut self.following, view: &self.view, service: &mut self.service }
    }

    fn errand_host(&mut self) -> ErrandHost<'_> {
        let Self { errands, view, connections, operations, peers, node, effects, .. } = self;
        ErrandHost { errands, view, connections, operations, peers, node: node.as_deref(), effects }
    }

    pub(super) fn tick_cluster(&mut self, now: Now) {
        self.peers.tick(now.instant);
        self.complete_calls(now);
        if self.node.is_some() && !self.view.stopping {
            self.tick_node(now);
        }
        if self.errands.begin_review(now, &self.view, &mut self.producer_ids) {
            self.review_errands(now);
        }
        if !self.coordinators.remote.is_idle() {
            self.send_coordinator_calls(now);
        }
        if self.view.is_running() {
            self.tick_replication(now);
        }
    }

    #[inline(never)]
    pub(super) fn with_mirroring(&mut self, now: Now, input: impl FnOnce(&mut MirrorHost<'_>)) {
        if let Some(mut host) = MirrorHost::of(self.replica_host(), now) {
            input(&mut host);
        }
    }

    #[inline(never)]
    pub(super) fn tick_mirroring(&mut self, now: Now) {
        // A standalone broker has no other calls.
        self.peers.tick(now.instant);
        self.complete_calls(now);
        for order in std::mem::take(&mut self.request_state.watch.relay_orders) {
            self.with_mirroring(now, |host| host.relay(order));
        }
        self.with_mirroring(now, |host| host.tick());
        while let Some((reply, answer)) =
            self.following.mirroring.as_mut().and_then(|it| it.next_answer())
        {
            self.deliver(now, reply, answer);
        }
    }

    #[inline(never)]
    pub(super) fn mirroring_deadline(&self) -> Option<Instant> {
        let mirroring = self.following.mirroring.as_ref().filter(|_| self.view.is_running())?;
        let orders = self.request_state.watch.relay_orders.first().map(|_| Instant::new(0));
        [mirroring.deadline(), self.peers.deadline(), orders].into_iter().flatten().min()
    }

    pub(super) fn cluster_deadline(&self) -> Option<Instant> {
        let node = self.node.as_ref().filter(|_| !self.view.stopping);
        let deadlines = [
            self.peers.deadline(),
            node.and_then(|node| node.deadline()),
            node.map(|_| self.peers.watch_at),
            self.errands.deadline(&self.view.cluster),
            self.coordinators.remote.deadline(),
            replica_host::deadline(&self.following, &self.health, &self.view, &self.service),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn review_errands(&mut self, now: Now) {
        while let Some(result) = self.errand_host().next_result(now) {
            match result {
                ErrandResult::Response(deferred, frame) => {
                    self.respond_deferred(now, deferred, frame)
                }
                ErrandResult::NotForwarded(deferred, request, respond) => {
                    let (asked, body) = Asked::split(&request).expect("it was split when it came");
                    let open = self.connections.get(deferred.connection).expect("it is wanted");
                    let frame = open.session.frame(deferred.connection, &asked, body);
                    match respond(&mut context!(self, now, 0, asked), &frame) {
                        Handled::Responded => {
                            let response = self.request_state.responder.take_bytes();
                            self.respond_deferred(now, deferred, response)
                        }
                        _ => self.close(now, deferred.connection),
                    }
                }
                ErrandResult::Command(reply, answer) => self.deliver_command(now, reply, answer),
                ErrandResult::Disconnect(connection) => self.close(now, connection),
                ErrandResult::ProducerIdsAhead(first) => self.producer_ids.ordered_arrived(first),
                ErrandResult::Nothing => {}
            }
        }
    }

    fn send_coordinator_calls(&mut self, now: Now) {
        let Self { coordinators, peers, view, node, effects, .. } = self;
        let mut caller = Caller { peers, view, node: node.as_deref(), effects };
        for (to, items) in coordinators.remote.take_queued(&mut caller) {
            let Self { coordinators, peers, view, node, effects, .. } = self;
            let mut caller = Caller { peers, view, node: node.as_deref(), effects };
            for failed in coordinators.remote.send(now, to, items, &mut caller) {
                self.with_coordinators(now, |host| host.remote_item_answered(now, &failed, None));
            }
        }
    }

    /// Sends the dead letters whose topic another broker leads.
    pub(super) fn send_letters(&mut self, now: Now) {
        let Self { delivery, peers, view, node, effects, .. } = self;
        let mut caller = Caller { peers, view, node: node.as_deref(), effects };
        for unsent in delivery.letters.send(now, &mut caller) {
            let failure = Err(CallFailure::Unreachable);
            self.with_delivery(now, |host| host.letters_produced(unsent.into(), failure));
        }
    }

    /// Advances replication. Runs at the end of each event loop iteration, before the write-ahead
    /// log commit begins, so that followers write in parallel with the leader.
    fn tick_replication(&mut self, now: Now) {
        self.service.store_mut().set_session(self.view.cluster.session_until.unwrap_or_default());
        if self.health.watch_session(now, &self.view, &mut self.service, &mut self.effects) {
            self.uncoordinate_lost(now);
            self.start_coordinators();
        }
        if self.service.leading_mut().space.begin_review(now.instant) {
            let Self { following, view, service, effects, .. } = self;
            Roles { following, view, service }.review_space(now, effects);
        }
        self.tick_successions(now);
        self.disk_host().tick(now);
        if self.service.leading().next_check <= now.instant {
            replica_host::check_followers(now, &self.view, &mut self.service, &self.connections);
        }
        while self.service.has_news_for_followers() {
            replica_host::wake_followers(self.view.shard, &mut self.service, &mut self.effects);
            while let Some(fetch) = self.service.leading_mut().sessions.woken.pop() {
                self.look_again(now, fetch);
            }
            while let Some((reply, answer)) = self.service.leading_mut().answers.pop() {
                self.deliver(now, reply, answer);
            }
        }
        self.replica_host().tick(now);
        if self.view.cluster.is_leaving && self.service.at(now, &self.view).drain_for_stop() {
            self.effects.send(ShardId::FIRST, Message::Replicated);
        }
    }

    fn tick_successions(&mut self, now: Now) {
        let topics = self.roles().end_successions(now);
        if !topics.is_empty() {
            self.with_tiering(now, |host| host.topics_changed(&topics));
            self.with_mirroring(now, |host| host.metadata_changed(&topics));
        }
    }

    pub(super) fn replication(&mut self, now: Now, id: TopicPartition, input: ReplicationInput) {
        let Some(slot) = self.service.store().slot(id) else { return };
        match input {
            ReplicationInput::Replicated(end) => {
                self.service.store_mut().set_replicated(slot, Some(end))
            }
            ReplicationInput::Diverged(end) => {
                self.service.store_mut().truncate(slot, end, now);
                // Unload the partition's coordinator: the truncation may have removed its records.
                self.uncoordinate_lost(now);
            }
        }
    }

    pub(super) fn take_view(&mut self, view: ClusterView) {
        // If the controller has changed, close the connections to the old one. Otherwise their
        // calls would fail only at their timeouts.
        if let Some((_, active)) = &view.controller
            && view.controller != self.view.cluster.controller
        {
            self.caller().hang_up(|lane, address| {
                matches!(
                    lane,
                    Lane::Heartbeat
                        | Lane::Controller(_)
                        | Lane::InSync
                        | Lane::Usage
                        | Lane::Mirrors
                ) && address != active
            });
        }
        if view.voters_know_disk_quorums != self.view.cluster.voters_know_disk_quorums {
            self.service.leading_mut().next_check = Instant::new(0);
        }
        self.view.cluster = view;
    }

    pub(super) fn name_resolved(&mut self, now: Now, lookup: &NameLookup) {
        self.with_node(now, |node, view| node.name_resolved(now, lookup, &view.settings));
        self.peers.resolved(now.instant, lookup);
        self.complete_calls(now);
    }

    pub(super) fn peer_connected(&mut self, now: Now, connection: ConnectionId) {
        self.peers.connected(now.instant, connection);
        self.effects.take_from_peers(&mut self.peers);
    }

    pub(super) fn peer_received(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        let image = &self.view.image;
        self.peers.received(now.instant, connection, bytes, |broker, listener| {
            let endpoint = image.endpoint(broker, listener)?;
            Some(Address { host: endpoint.host.clone(), port: endpoint.port })
        });
        self.complete_calls(now);
    }

    pub(super) fn peer_failed(&mut self, now: Now, connection: ConnectionId, failure: CallFailure) {
        self.peers.failed(now.instant, connection, failure);
        self.complete_calls(now);
    }

    pub(super) fn peer_message(&mut self, now: Now, from: ShardId, message: DelegationMessage) {
        self.peers.take_message(now.instant, from, message);
        self.complete_calls(now);
    }

    fn complete_calls(&mut self, now: Now) {
        self.effects.take_from_peers(&mut self.peers);
        while let Some(completion) = self.peers.next_completion() {
            let (token, result) = (completion.token, completion.result());
            match completion.lane {
                Lane::Quorum(_) => {
                    if let Some(node) = &mut self.node {
                        node.quorum.answered(now, token, result);
                        if node.quorum.is_sampling_names() {
                            self.peers.retire(&completion);
                        }
                    }
                }
                Lane::Heartbeat => {
                    let served = self.peers.served_by(&completion).cloned();
                    self.with_membership(now, |it, parts| {
                        it.controller_versions = served.or_else(|| it.controller_versions.take());
                        it.answered(now, parts, result)
                    })
                }
                Lane::Probe(_) => {
                    self.caller().hang_up(|lane, _| lane == Lane::Probe(token));
                    self.with_node(now, |node, view| {
                        node.probe_answered(now, token, result, &view.settings)
                    });
                }
                Lane::Controller(_) => {
                    if let Some(warning) = self.errands.answered(now, token, result) {
                        self.effects.log(warning);
                    }
                }
                Lane::Markers(_) | Lane::Verification(_) | Lane::ShareState(_) => {
                    for (item, answer) in self.coordinators.remote.answered(token, result) {
                        self.with_coordinators(now, |host| {
                            host.remote_item_answered(now, &item, answer)
                        });
                    }
                }
                // The next report makes up for one that has failed.
                Lane::Usage | Lane::Disks => {}
                Lane::Source { .. } => {
                    self.with_mirroring(now, |host| host.source_answered(completion));
                    continue;
                }
                Lane::Mirrors => {
                    self.with_mirroring(now, |host| host.controller_answered(token, result))
                }
                Lane::Letters(_) => {
                    self.with_delivery(now, |host| host.letters_produced(token, result))
                }
                lane @ (Lane::InSync | Lane::Fetcher(_) | Lane::Relay(_) | Lane::Repair) => {
                    self.replica_host().answered(now, lane, token, result)
                }
            }
            self.peers.recycle(completion);
        }
        self.effects.take_from_peers(&mut self.peers);
    }
}
