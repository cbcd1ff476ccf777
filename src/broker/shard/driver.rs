//! The methods that a driver calls between inputs: it takes the shard's outputs, reports how long
//! the shard's work took, and reads the shard's state.

use core::time::Duration;
use std::sync::Arc;

use super::borrowing::BorrowingHost;
use super::objectives::ObjectiveHost;
use super::report::Reporter;
use super::{
    Effect, LENT_SHARE, LimitUse, Pool, PoolLedger, Pulse, Report, ReportScope, Shard, Stage,
    TopicClient, pulse,
};
use crate::balance::Placement;
use crate::config::BrokerSettings;
use crate::connection::{Outbox, ReadTiming};
use crate::consensus::Quorum;
use crate::coordinator::group::{Groups, Rebalance};
use crate::gate::Party;
use crate::metadata::Image;
use crate::metrics::{Histogram, Metrics};
use crate::node::ClusterNode;
use crate::protocol::ApiKey;
use crate::quota::Limits;
use crate::record::SubjectIndex;
use crate::replication::{DiskConditions, ReplicationFigures};
use crate::store::{Store, StoreFigures};
use crate::types::{ConnectionId, Instant, Now, ShardId};

impl Shard {
    pub fn limit_use(&self) -> LimitUse {
        LimitUse::new(self.service.store().running_jobs(), self.request_state.sessions.borrowed())
    }

    /// Takes the sum of the other shards' [`Shard::limit_use`].
    pub fn share_limits(&mut self, now: Now, others: LimitUse) {
        let (jobs, sessions) = others.split();
        self.service.store_mut().share_rates(jobs);
        self.request_state.sessions.set_borrowed_by_others(sessions, now.instant);
    }

    /// The shard's limit while no shard borrows.
    pub fn pool_share(&self, pool: Pool) -> u64 {
        self.borrowing.share(pool, &self.view, self.service.store())
    }

    pub fn pool_limit(&self, pool: Pool) -> u64 {
        self.borrowing.limit(pool).unwrap_or_else(|| self.pool_share(pool))
    }

    /// Counts the shard's messages that other cores have not handled yet as request memory.
    #[inline]
    pub fn count_queued(&mut self, now: Now, bytes: usize) {
        let before = core::mem::replace(&mut self.borrowing.queued_bytes, bytes);
        self.connections.permits.changed(before, bytes);
        if bytes < before && self.connections.permits.has_waiting() {
            let now = self.trust_clock(now);
            self.wake_permits(now);
            self.settle(now);
        }
    }

    /// Whether queued messages take so much memory that the driver must not read from clients.
    #[inline]
    pub fn is_congested(&self) -> bool {
        let bytes = self.borrowing.queued_bytes + self.effects.bytes();
        (bytes * LENT_SHARE) as u64 > self.borrowing.request_target
    }

    /// Whether to call [`Shard::review_pools`] before this turn ends. That needs no timer, because
    /// the free space check wakes an idle shard.
    #[inline]
    pub fn is_pool_review_due(&self, now: Instant) -> bool {
        self.borrowing.review_at <= now
            && (self.view.shards > 1 || self.following.mirroring.is_some())
            && self.service.store().may_resize()
    }

    pub fn review_pools(&mut self, now: Now, ledger: &mut PoolLedger) {
        let Self { borrowing, view, service, connections, tiering, .. } = self;
        if let Some(mirroring) = &mut self.following.mirroring {
            mirroring.review(
                now.instant,
                (view, service.store()),
                &self.metrics,
                &mut ledger.copying,
            );
        }
        if (BorrowingHost { borrowing, view, service, connections, tiering }).review(now, ledger) {
            let now = self.trust_clock(now);
            self.review_unsent();
            self.wake_permits(now);
            self.settle(now);
        }
    }

    /// Moves the connections with new bytes to send into `out`.
    pub fn take_flushes(&mut self, out: &mut Vec<ConnectionId>) {
        if self.effects.flushes.is_empty() {
            return;
        }
        for connection in self.effects.flushes.drain(..) {
            if let Some(open) = self.connections.get_mut(connection) {
                open.flushing = false;
                out.push(connection);
            } else if self.peers.outbox(connection).is_some() {
                out.push(connection);
            }
        }
    }

    /// Frees the queues that have grown under load.
    pub fn rest(&mut self) {
        self.effects.rest();
    }

    /// Moves the pending effects into `out`.
    pub fn take_effects(&mut self, out: &mut Vec<Effect>) {
        self.effects.move_into(out);
    }

    /// The buffer for the connection's next read. `None` means: do not read until
    /// [`Effect::Resume`].
    pub fn space(&mut self, connection: ConnectionId) -> Option<&mut [u8]> {
        match self.connections.get_mut(connection) {
            Some(_) => self.connections.space(connection),
            None => self.peers.space(connection),
        }
    }

    /// The bytes that a connection has to send.
    pub fn outbox(&self, connection: ConnectionId) -> Option<&Outbox> {
        self.connections
            .get(connection)
            .map(|open| &open.outbox)
            .or_else(|| self.peers.outbox(connection))
    }

    pub fn id(&self) -> ShardId {
        self.view.shard
    }

    /// This shard's view of which shard owns each partition.
    pub fn placement(&self) -> &Placement {
        &self.view.placement
    }

    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// The store, for measurements and checks.
    pub fn store(&self) -> &Store {
        self.service.store()
    }

    /// The store, for the disk gauges and for a simulation that reads back the remaining data.
    pub fn store_mut(&mut self) -> &mut Store {
        self.service.store_mut()
    }

    /// Bytes of this shard's memory that other cores and threads hold.
    pub fn lent_bytes(&mut self) -> usize {
        self.service.outbound().lending.lent_bytes()
    }

    /// The image that this shard has applied last.
    pub fn image(&self) -> &Arc<Image> {
        &self.view.image
    }

    /// The settings, with their dynamic alterations.
    pub fn settings(&self) -> &Arc<BrokerSettings> {
        &self.view.settings
    }

    /// The image by which this node authorizes requests; `None` until its ACLs are loaded.
    pub fn image_with_acls(&self) -> Option<&Arc<Image>> {
        let image = self.cluster_image().or(self.view.serving.then_some(&self.view.image));
        image.filter(|_| !self.request_state.authorizer.is_loading)
    }

    pub fn set_quotas(&mut self, limits: Limits) {
        self.throttle.quotas.set_limits(limits);
    }

    /// Charges the duration of an event loop iteration to the clients whose requests it handled.
    pub fn turn_took(&mut self, now: Now, nanos: u64) {
        self.throttle.turn_took(now, nanos);
        self.timing.delays.was_busy(now.instant, nanos);
    }

    /// Reports that the core should have run during the last `nanos`, and did not.
    pub fn overslept(&mut self, now: Instant, nanos: u64) {
        self.timing.delays.was_busy(now, nanos);
    }

    /// Reports when the bytes of the next [`Input::Received`](super::Input::Received) arrived.
    /// Without this call, the clock of a request starts when it is handled.
    pub fn time_read(&mut self, connection: ConnectionId, timing: ReadTiming) {
        if let Some(open) = self.connections.get_mut(connection) {
            open.session.arrivals.note(timing, open.inbox.held_bytes());
        }
    }

    /// A driver that times its reads calls this before it flushes a connection. `clock` is read only
    /// if an objective needs it.
    #[inline]
    pub fn time_flush(&mut self, connection: ConnectionId, clock: impl FnOnce() -> Instant) {
        let Self { connections, objectives, view, service, effects, timing, .. } = self;
        if let Some(open) = connections.get_mut(connection).filter(|it| !it.unjudged.is_empty()) {
            let (now, delays) = (clock(), &timing.delays);
            ObjectiveHost { now, objectives, delays, view, service, effects }.sending(open);
        }
    }

    /// The lowest limit of the latency objectives, if the shard has connections.
    pub fn tightest_limit(&self) -> Option<Duration> {
        self.view.topics.tightest_limit().filter(|_| self.connections.len() > 0)
    }

    /// Sets the schema ids against which records are validated.
    pub fn set_subjects(&mut self, subjects: SubjectIndex) {
        self.view.subjects = subjects;
    }

    pub fn store_figures(&self) -> &StoreFigures {
        self.service.store().figures()
    }

    /// Whether another node is at the other end of a connection.
    pub fn is_of_node(&self, connection: ConnectionId) -> bool {
        self.connections
            .get(connection)
            .is_none_or(|open| open.session.party != Party::Client && !open.session.is_stranger())
    }

    /// Reports how long the last [`Input::Received`](super::Input::Received) took. Each request
    /// completed during that input is recorded with this duration, since reading the clock per
    /// request would be too expensive.
    pub fn received_took(&mut self, now: Now, nanos: u64) {
        if self.has_answered_at_once() {
            self.timing.input_took(now, nanos, &self.connections, &mut self.metrics);
        }
    }

    /// Whether the driver should call [`Shard::received_took`].
    pub fn has_answered_at_once(&self) -> bool {
        self.timing.has_untimed()
    }

    /// Whether the shard may accept connections: only a few await admission or their login.
    pub fn may_accept(&self) -> bool {
        self.connections.may_accept() && !self.logins.is_crowded()
    }

    /// Whether `listener` is exempt from connection limits. As in Kafka, the inter-broker listener
    /// is exempt if clients have another listener, so that clients cannot lock out followers.
    pub fn is_kept_for_brokers(&self, listener: &str) -> bool {
        self.view.is_kept_for_brokers(listener)
    }

    pub fn stage(&self) -> Stage {
        match (self.view.stopping, self.view.serving) {
            (true, _) => Stage::Stopping,
            (false, false) => Stage::Starting,
            (false, true) => Stage::Serving,
        }
    }

    /// Builds a report. The cost is linear in the number of partitions and committed offsets.
    pub fn report(&mut self, now: Now) -> Report {
        self.report_on(now, &ReportScope::All)
    }

    pub fn report_on(&mut self, now: Now, scope: &ReportScope) -> Report {
        let lent_bytes = self.lent_bytes();
        let mut reporter = Reporter {
            pool_limits: Pool::ALL.map(|it| self.pool_limit(it) as usize),
            memory_wait: self.memory_wait.length(),
            scope,
            history: &mut self.history,
            view: &self.view,
            service: &self.service,
            connections: &self.connections,
            operations: &self.operations,
            coordinators: &self.coordinators,
            delivery: &self.delivery,
            following: &self.following,
            node: self.node.as_deref(),
            metrics: &self.metrics,
            timing: &self.timing,
            tiering: &self.tiering,
            judge: &self.health.judge,
        };
        reporter.report(now, lent_bytes)
    }

    pub fn pulse(&mut self, now: Now) -> Pulse {
        let (store, figures) = (self.service.store(), self.service.store().figures());
        let produce = self.metrics.apis().find(|(key, _)| *key == ApiKey::Produce.key());
        Pulse {
            acknowledgements: produce.map(|(_, api)| api.total.clone()).unwrap_or_default(),
            commits: figures.commit_time.clone(),
            written_bytes: figures.appended_bytes.saturating_sub(self.following.bytes_in),
            sent_bytes: self
                .metrics
                .sent_bytes
                .wrapping_sub(self.service.leading().bytes_out)
                .cast_signed(),
            disks: store.directories().filter_map(|it| it.space).collect(),
            objectives: self.objectives.tallies(&self.view),
            directories: store
                .directories()
                .map(|it| (it.directory.id, it.directory.path.clone()))
                .collect(),
            node: self.view.identity.node,
            has_started: self.view.serving,
            is_yielding: store.is_yielding(now.instant),
        }
    }

    pub fn clients_of(&self, topic: &str) -> Vec<TopicClient> {
        let topic = self.view.image.topic_named(topic);
        topic.map(|it| pulse::clients_of(&self.connections, it.id)).unwrap_or_default()
    }

    /// Times the produce requests of exactly these topics from now on. Returns their latencies
    /// since the previous call.
    pub fn time_topics(&mut self, names: &[String]) -> Vec<Histogram> {
        let timed = &mut self.request_state.watch.timed;
        let mut before = core::mem::take(timed);
        let ids = names.iter().map(|name| self.view.image.topic_named(name).map(|it| it.id));
        timed.extend(ids.clone().flatten().map(|id| (id, Histogram::default())));
        ids.map(|id| id.and_then(|id| before.remove(&id)).unwrap_or_default()).collect()
    }

    /// The last rebalances of a group that this shard coordinates.
    pub fn rebalances_of(&self, group: &str) -> Vec<Rebalance> {
        self.coordinators
            .machines::<Groups>()
            .flat_map(|it| it.rebalances(group))
            .cloned()
            .collect()
    }

    pub fn replication_figures(&self) -> ReplicationFigures {
        self.following.figures(&self.view.image, &self.service)
    }

    /// The committed cluster image. `None` except on the first shard of a cluster node.
    pub fn cluster_image(&self) -> Option<&Arc<Image>> {
        self.node.as_deref().map(ClusterNode::image)
    }

    /// The active controller's image, which includes its uncommitted decisions.
    pub fn controller_image(&self) -> Option<&Arc<Image>> {
        self.node.as_deref()?.controller_image()
    }

    pub fn disk_conditions(&self) -> &DiskConditions {
        &self.service.leading().disks.conditions
    }

    pub fn quorum(&self) -> Option<&Quorum> {
        self.node.as_ref().map(|node| &node.quorum)
    }
}
