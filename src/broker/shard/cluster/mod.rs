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
use super::replica_host::{self, ReplicaHost, Roles};
use super::{ReplicationInput, Shard};
use crate::peers::{Lane, NameLookup};
use crate::protocol::CallFailure;
use crate::request::ClusterView;
use crate::types::{Address, ConnectionId, Instant, Now, TopicPartition};

impl Shard {
    pub(super) fn caller(&mut self) -> Caller<'_> {
        let Self { peers, parts, node, effects, .. } = self;
        Caller { peers, parts, node: node.as_deref(), effects }
    }

    pub(super) fn replica_host(&mut self) -> ReplicaHost<'_> {
        let Self { following, parts, peers, node, effects, .. } = self;
        ReplicaHost { following, parts, peers, node: node.as_deref(), effects }
    }

    pub(super) fn roles(&mut self) -> Roles<'_> {
        Roles { following: &mut self.following, parts: &mut self.parts }
    }

    fn errand_host(&mut self) -> ErrandHost<'_> {
        let Self { errands, parts, connections, operations, peers, node, effects, .. } = self;
        ErrandHost {
            errands,
            parts,
            connections,
            operations,
            peers,
            node: node.as_deref(),
            effects,
        }
    }

    pub(super) fn tick_cluster(&mut self, now: Now) {
        self.peers.tick(now.instant);
        self.complete_calls(now);
        if self.node.is_some() && !self.parts.stopping {
            self.tick_node(now);
        }
        if self.errands.begin_review(now, &mut self.parts) {
            self.review_errands(now);
        }
        if !self.coordinators.remote.is_idle() {
            self.send_coordinator_calls(now);
        }
        if self.parts.is_running() {
            self.tick_replication(now);
        }
    }

    pub(super) fn cluster_deadline(&self) -> Option<Instant> {
        let node = self.node.as_ref().filter(|_| !self.parts.stopping);
        let deadlines = [
            self.peers.deadline(),
            node.and_then(|node| node.deadline()),
            node.map(|_| self.peers.watch_at),
            self.errands.deadline(&self.parts.cluster),
            self.coordinators.remote.deadline(),
            replica_host::deadline(&self.following, &self.health, &self.parts),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn review_errands(&mut self, now: Now) {
        while let Some(result) = self.errand_host().next_result(now) {
            match result {
                ErrandResult::Response(deferred, frame) => {
                    self.respond_deferred(now, deferred, frame)
                }
                ErrandResult::Command(reply, answer) => self.deliver_command(now, reply, answer),
                ErrandResult::Disconnect(connection) => self.close(now, connection),
                ErrandResult::ProducerIdsAhead(first) => {
                    self.parts.producer_ids.ordered_arrived(first)
                }
                ErrandResult::Nothing => {}
            }
        }
    }

    fn send_coordinator_calls(&mut self, now: Now) {
        let Self { coordinators, peers, parts, node, effects, .. } = self;
        let mut caller = Caller { peers, parts, node: node.as_deref(), effects };
        for (to, items) in coordinators.remote.take_queued(&mut caller) {
            let Self { coordinators, peers, parts, node, effects, .. } = self;
            let mut caller = Caller { peers, parts, node: node.as_deref(), effects };
            for failed in coordinators.remote.send(now, to, items, &mut caller) {
                self.with_coordinators(now, |host| host.remote_item_answered(now, &failed, None));
            }
        }
    }

    /// Sends the dead letters whose topic another broker leads.
    pub(super) fn send_letters(&mut self, now: Now) {
        let Self { delivery, peers, parts, node, effects, .. } = self;
        let mut caller = Caller { peers, parts, node: node.as_deref(), effects };
        for unsent in delivery.letters.send(now, &mut caller) {
            let failure = Err(CallFailure::Unreachable);
            self.with_delivery(now, |host| host.letters_produced(unsent.into(), failure));
        }
    }

    /// Advances replication. Runs at the end of each event loop iteration, before the write-ahead
    /// log commit begins, so that followers write in parallel with the leader.
    fn tick_replication(&mut self, now: Now) {
        self.parts.store.set_session(self.parts.cluster.session_until.unwrap_or_default());
        if self.health.watch_session(now, &mut self.parts, &mut self.effects) {
            self.uncoordinate_lost(now);
            self.coordinators.start_all(&mut self.parts);
        }
        if self.parts.leading.space.begin_review(now.instant) {
            let Self { following, parts, effects, .. } = self;
            Roles { following, parts }.review_space(now, effects);
        }
        if self.parts.leading.next_check <= now.instant {
            replica_host::check_followers(now, &mut self.parts, &self.connections);
        }
        while replica_host::has_news_for_followers(&self.parts) {
            replica_host::wake_followers(&mut self.parts, &mut self.effects);
            while let Some(fetch) = self.parts.leading.sessions.woken.pop() {
                self.look_again(now, fetch);
            }
            while let Some((reply, answer)) = self.parts.leading.answers.pop() {
                self.deliver(now, reply, answer);
            }
        }
        self.replica_host().tick(now);
    }

    pub(super) fn replication(&mut self, now: Now, id: TopicPartition, input: ReplicationInput) {
        let Some(slot) = self.parts.store.slot(id) else { return };
        match input {
            ReplicationInput::Replicated(end) => self.parts.store.set_replicated(slot, Some(end)),
            ReplicationInput::Diverged(end) => {
                self.parts.store.truncate(slot, end, now);
                // Unload the partition's coordinator: the truncation may have removed its records.
                self.uncoordinate_lost(now);
            }
        }
    }

    pub(super) fn take_view(&mut self, view: ClusterView) {
        // If the controller has changed, close the connections to the old one. Otherwise their
        // calls would fail only at their timeouts.
        if let Some((_, active)) = &view.controller
            && view.controller != self.parts.cluster.controller
        {
            self.caller().hang_up(|lane, address| {
                matches!(lane, Lane::Heartbeat | Lane::Controller(_) | Lane::InSync | Lane::Usage)
                    && address != active
            });
        }
        self.parts.cluster = view;
    }

    pub(super) fn name_resolved(&mut self, now: Now, lookup: &NameLookup) {
        self.with_node(now, |node, parts| node.name_resolved(now, lookup, &parts.settings));
        self.peers.resolved(now.instant, lookup);
        self.complete_calls(now);
    }

    pub(super) fn peer_connected(&mut self, now: Now, connection: ConnectionId) {
        self.peers.connected(now.instant, connection);
        self.effects.take_from_peers(&mut self.peers);
    }

    pub(super) fn peer_received(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        let image = &self.parts.image;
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
                    self.with_node(now, |node, parts| {
                        node.probe_answered(now, token, result, &parts.settings)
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
                Lane::Usage => {}
                Lane::Letters(_) => {
                    self.with_delivery(now, |host| host.letters_produced(token, result))
                }
                lane @ (Lane::InSync | Lane::Fetcher(_) | Lane::Repair) => {
                    self.replica_host().answered(now, lane, token, result)
                }
            }
            self.peers.recycle(completion);
        }
        self.effects.take_from_peers(&mut self.peers);
    }
}
