//! A shard: a synchronous, deterministic state machine that owns some of the broker's partitions
//! and connections. This module composes it from independent parts. Inputs enter through
//! [`Shard::handle`], and requested actions leave as effects.

mod admission;
mod answers;
mod backlog;
mod balancing;
mod cluster;
mod connections;
mod coordinator_loading;
mod coordinators;
mod director;
mod directories;
mod effect;
mod groups;
mod guest;
mod images;
mod input;
mod message;
mod moves;
mod refusals;
mod replica_host;
mod report;
mod requests;
mod start;
mod throttle;
mod timestamps;
mod timing;
mod transactions;
mod turns;
mod unsent;
mod verification;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::admission::limits_of;
use self::backlog::Backlog;
use self::balancing::Balancing;
use self::cluster::{ClusterNode, Errands, RemoteTransactions};
use self::connections::Connections;
use self::coordinators::Coordinators;
use self::director::Director;
use self::replica_host::{Following, ShardHealth};
use self::start::Start;
use self::throttle::Throttle;
use self::timestamps::Lookups;
use self::timing::Timing;
use crate::balance::{BalanceConfig, Placement, ShardVotes};
use crate::calls::ProducerIds;
use crate::config::BrokerSettings;
use crate::connection::Outbox;
use crate::controller::Allowance;
use crate::handlers::{
    ClusterView, Context, Gate, Identity, Mutations, Operations, PushedMetrics, Responder,
    SharedResponses, Subscriptions,
};
use crate::io::{DiskRequest, FileName};
use crate::metadata::Image;
use crate::metrics::Metrics;
use crate::partitions::{
    AppendOrder, FetchSessions, Leading, OperationId, Outbound, Partitions, Topics,
};
use crate::peers::Peers;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::quota::{Admission, Windows};
use crate::store::{DirectorySpace, Owner, Store, StoreConfig, StoreEvent};
use crate::trace::Event;
use crate::types::{
    Address, ConnectionId, Instant, NodeId, Now, Offset, ShardId, Timestamp, TopicPartition,
    TrustedClock, Uuid,
};

pub use self::balancing::TransferredConnection;
pub use self::effect::{Effect, Exit};
pub use self::input::Input;
pub use self::message::Message;
pub use self::replica_host::ReplicationInput;
pub use self::report::{
    CleanupReport, ClusterReport, DeviceReport, MemoryReport, NamedPartition, PartitionReport,
    Report, Stage, UnstablePartition,
};

/// Batches in flight to other cores may use 1/4 of the request memory.
const LENT_SHARE: usize = 4;
/// Size of the read buffer that all connections share.
const SHARED_BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug)]
pub struct ShardConfig {
    pub shard: ShardId,
    pub shards: u16,
    pub settings: Arc<BrokerSettings>,
    pub identity: Identity,
    /// The first log directory, which also holds the write-ahead logs and the metadata. Must exist.
    pub root: FileName,
    /// The other log directories. They need not exist.
    pub log_directories: Vec<FileName>,
    /// When the broker last ran, if known; see [`TrustedClock::new`].
    pub last_run: Option<Timestamp>,
    /// Seed of the shard's random generator.
    pub seed: u64,
    /// Memory for incomplete requests, unsent responses and batches in flight to other cores.
    pub request_memory_bytes: usize,
    /// `None` disables balancing: partitions and connections stay on their initial shards.
    pub balance: Option<BalanceConfig>,
    /// The store's configuration. The shard overwrites its `wal_id` and `shard` fields.
    pub store: StoreConfig,
}

/// The shard state that request handlers work on.
#[derive(Debug)]
struct Parts {
    shard: ShardId,
    shards: u16,
    placement: Placement,
    identity: Identity,
    settings: Arc<BrokerSettings>,
    image: Arc<Image>,
    cluster: ClusterView,
    topics: Topics,
    store: Store,
    outbound: Outbound,
    append_order: AppendOrder,
    sessions: FetchSessions,
    leading: Leading,
    subscriptions: Subscriptions,
    pushed_metrics: Vec<PushedMetrics>,
    producer_ids: ProducerIds,
    responder: Responder,
    shared_responses: SharedResponses,
    mutations: Mutations,
    prng: Prng,
}

impl Parts {
    /// Returns the address of a broker's `inter.broker.listener.name` listener. If the broker has
    /// none, returns the address of its first listener; the handshake there redirects to the right
    /// listener.
    fn broker_address(&self, node: NodeId) -> Option<Address> {
        let listener = &self.settings.cluster.as_ref()?.inter_broker_listener;
        let broker = self.image.brokers.get(&node)?;
        let endpoint = broker.endpoint(listener).or(broker.endpoints.first())?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    #[inline]
    fn gate(&self, throttle: &Throttle) -> Gate<'_> {
        Gate {
            settings: &self.settings,
            image: &self.image,
            has_quotas: !throttle.quotas.is_empty(),
        }
    }

    fn partitions(&mut self, now: Now) -> Partitions<'_> {
        Partitions {
            now,
            shard: self.shard,
            node: self.identity.node,
            placement: &self.placement,
            settings: &self.settings,
            image: &self.image,
            store: &mut self.store,
            outbound: &mut self.outbound,
            append_order: &mut self.append_order,
            leading: &mut self.leading,
        }
    }

    fn context(&mut self, now: Now, operation: OperationId) -> Context<'_> {
        Context {
            now,
            shard: self.shard,
            placement: &self.placement,
            identity: &self.identity,
            settings: &self.settings,
            image: &self.image,
            cluster: &self.cluster,
            topics: &self.topics,
            store: &mut self.store,
            outbound: &mut self.outbound,
            append_order: &mut self.append_order,
            sessions: &mut self.sessions,
            leading: &mut self.leading,
            subscriptions: &mut self.subscriptions,
            pushed_metrics: &mut self.pushed_metrics,
            producer_ids: &mut self.producer_ids,
            responder: &mut self.responder,
            shared_responses: &mut self.shared_responses,
            prng: &mut self.prng,
            fetch_bytes_max: u64::MAX,
            allowance: Allowance::UNLIMITED,
            mutations: &mut self.mutations,
            introduced: None,
            silent_appends: 0,
            votes: ShardVotes::default(),
            fetch_session: None,
            operation,
        }
    }
}

/// The state machine of one core. Performs no I/O.
#[derive(Debug)]
pub struct Shard {
    parts: Parts,
    connections: Connections,
    backlog: Backlog,
    balancing: Balancing,
    peers: Peers,
    errands: Errands,
    remote_transactions: RemoteTransactions,
    /// Present only on the first shard of a cluster node.
    node: Option<Box<ClusterNode>>,
    operations: Operations,
    coordinators: Coordinators,
    lookups: Lookups,
    following: Following,
    health: ShardHealth,
    /// Topics with a new replica that cannot be created until the directory of a removed replica is
    /// gone.
    deferred_topics: BTreeSet<Uuid>,
    shared: Vec<u8>,
    start: Start,
    /// Present only on the first shard.
    director: Option<Director>,
    disk_requests: Vec<DiskRequest>,
    /// A buffer for processing store events. Empty between uses; kept to reuse its allocation.
    store_events: Vec<StoreEvent>,
    effects: Vec<Effect>,
    flushes: Vec<ConnectionId>,
    /// Indexes of the metadata images that this shard has applied but not yet confirmed to the
    /// first shard.
    unacknowledged: Vec<u64>,
    metrics: Metrics,
    timing: Timing,
    throttle: Throttle,
    /// Admission control for the connections of all shards. Used only on the first shard.
    admission: Admission<(ShardId, ConnectionId)>,
    /// Log directories whose devices are known to be full.
    full_directories: BTreeSet<Uuid>,
    /// For each partition whose last stable offset lags its high watermark: when a monitoring
    /// report first saw that offset.
    unstable_since: BTreeMap<(TopicPartition, Offset), Instant>,
    /// For monitoring reports: the total bytes appended to each partition, and how many of them
    /// were appended while this node was the leader.
    led_bytes: BTreeMap<TopicPartition, (u64, u64)>,
    clock: TrustedClock,
    serving: bool,
    stopping: bool,
}

/// The sampling windows of ordinary quotas and of partition mutation quotas.
fn windows_of(settings: &BrokerSettings) -> (Windows, Windows) {
    let quotas = settings.quotas;
    (
        Windows { count: quotas.windows, length: quotas.window },
        Windows { count: quotas.mutation_windows, length: quotas.mutation_window },
    )
}

impl Shard {
    /// Creates a shard, which is idle until [`Input::Start`].
    pub fn new(config: ShardConfig) -> Self {
        let mut prng = Prng::new(config.seed);
        let wal_id = prng.next_u64();
        let director =
            (config.shard == ShardId::FIRST).then(|| Director::new(&config, prng.fork()));
        let ShardConfig { shard, shards, settings, identity, store, .. } = config;
        let store = StoreConfig { wal_id, shard, ..store };
        let sessions = settings.network.fetch_sessions_max.div_ceil(usize::from(shards));
        let idle_max = settings.network.idle_max;
        let (windows, mutation_windows) = windows_of(&settings);
        let mut admission = Admission::new(windows);
        admission.set_limits(limits_of(&settings.network));
        let lent_bytes_max = config.request_memory_bytes / LENT_SHARE;
        Self {
            parts: Parts {
                shard,
                shards,
                placement: Placement::new(shards),
                identity,
                cluster: ClusterView::new(settings.cluster.is_some()),
                settings,
                image: Arc::new(Image::new(Uuid::ZERO)),
                topics: Topics::default(),
                store: Store::new(store),
                outbound: Outbound::new(lent_bytes_max),
                append_order: AppendOrder::default(),
                sessions: FetchSessions::new(sessions),
                leading: Leading::default(),
                subscriptions: Subscriptions::default(),
                pushed_metrics: Vec::new(),
                producer_ids: ProducerIds::default(),
                responder: Responder::default(),
                shared_responses: SharedResponses::default(),
                mutations: Mutations::default(),
                prng,
            },
            connections: Connections::new(config.request_memory_bytes - lent_bytes_max, idle_max),
            backlog: Backlog::default(),
            balancing: Balancing::new(config.balance, shard, shards),
            peers: Peers::default(),
            errands: Errands::default(),
            remote_transactions: RemoteTransactions::default(),
            node: None,
            operations: Operations::default(),
            coordinators: Coordinators::default(),
            lookups: Lookups::default(),
            following: Following::default(),
            health: ShardHealth::default(),
            deferred_topics: BTreeSet::new(),
            shared: vec![0; SHARED_BUFFER_BYTES],
            start: Start::default(),
            director,
            disk_requests: Vec::new(),
            store_events: Vec::new(),
            effects: Vec::new(),
            flushes: Vec::new(),
            unacknowledged: Vec::new(),
            metrics: Metrics::default(),
            timing: Timing::default(),
            throttle: Throttle::new(windows, mutation_windows),
            admission,
            full_directories: BTreeSet::new(),
            unstable_since: BTreeMap::new(),
            led_bytes: BTreeMap::new(),
            clock: TrustedClock::new(config.last_run),
            serving: false,
            stopping: false,
        }
    }

    pub fn handle(&mut self, now: Now, input: Input) {
        let now = self.trust_clock(now);
        match input {
            Input::Start => self.with_boot(now, |boot, _| boot.begin()),
            Input::Opened { connection, peer, listener } => {
                self.opened(now, connection, peer, listener)
            }
            Input::Adopted { connection, state } => self.adopt(now, connection, *state),
            Input::CpuTime(times) => self.cpu_measured(now, times),
            Input::Connected(connection) => self.peer_connected(now, connection),
            Input::NotConnected { connection, failure } => {
                self.peer_failed(now, connection, failure)
            }
            Input::Resolved(lookup) => self.name_resolved(now, &lookup),
            Input::Received { connection, bytes } => self.received(now, connection, bytes),
            Input::Sent { connection, bytes } => self.sent(now, connection, bytes),
            Input::Ended(connection) => self.connections.ended(connection, now.instant),
            Input::Closed(connection) => self.closed(now, connection),
            Input::Disk { owner, token, result } => {
                self.disk_answered(now, Owner::decode(owner), token, result);
            }
            Input::Message { from, message } => self.message(now, from, message),
            Input::Computed { id, reply, result } => self.computed(now, id, reply, result),
            Input::Replication(id, input) => self.replication(now, id, input),
            Input::LookUp(records) => self.look_up(records),
            Input::TurnEnded => self.turn_ended(now),
            Input::Stop if self.parts.cluster.is_member => self.leave_cluster(now),
            Input::Stop if !self.balancing.is_on() => self.stop(now),
            // The first shard stops the others: only it knows when no partition is in transit.
            Input::Stop if self.director.is_some() => self.stop_all(),
            Input::Stop => {}
        }
        self.settle(now);
    }

    /// Reports that the machine was suspended for `time` before the next input.
    pub fn was_suspended(&mut self, time: Duration) {
        self.clock.was_suspended(time);
    }

    fn trust_clock(&mut self, now: Now) -> Now {
        if planted(Bug::BelieveClock) {
            return now;
        }
        let (now, jump) = self.clock.read(now);
        if let Some(by) = jump {
            self.effects.push(Effect::Log(Event::ClockSetForward { by }));
        }
        now
    }

    fn turn_ended(&mut self, now: Now) {
        while let Some(operation) = self.operations.due(now.instant) {
            self.look_again(now, operation);
        }
        if self.backlog.is_neglected() {
            self.work_off_slice(now);
        }
        if self.connections.is_sweep_due(now.instant) {
            self.sweep(now);
        }
        self.tick_quotas(now);
        self.admit_connections(now);
        self.parts.store.tick(now);
        self.tick_coordinators(now);
        self.tick_lookups(now);
        self.propose_waiting(now);
        if self.parts.outbound.may_lend_again() {
            self.wake_without_room(now);
        }
        self.settle(now);
        if self.balancing.is_on() {
            self.tick_balancing(now);
            self.settle(now);
        }
        if self.parts.cluster.is_member {
            self.tick_cluster(now);
            self.settle(now);
            self.parts.store.end_turn(now);
            self.watch_disk(now);
        } else {
            self.parts.store.end_turn(now);
        }
        self.watch_space(now);
        self.tell_space();
        self.backlog.end_turn();
    }

    fn tell_space(&mut self) {
        for DirectorySpace { directory, space, is_full } in self.parts.store.directories() {
            let known = self.full_directories.contains(&directory.id);
            if is_full == known {
                continue;
            }
            let free_bytes = space.map_or(0, |space| space.free_bytes);
            let path = directory.path.to_string();
            self.effects.push(Effect::Log(if is_full {
                self.full_directories.insert(directory.id);
                Event::DeviceFull { directory: path, free_bytes }
            } else {
                self.full_directories.remove(&directory.id);
                Event::DeviceHasSpace { directory: path, free_bytes }
            }));
        }
    }

    /// When [`Input::TurnEnded`] is due even without other input.
    pub fn deadline(&self) -> Option<Instant> {
        if self.has_backlog() {
            return Some(Instant::new(0));
        }
        let deadlines = [
            self.operations.deadline(),
            self.connections.deadline(),
            self.parts.store.deadline(),
            self.coordinators.deadline(),
            self.lookups.deadline(),
            self.throttle.deadline(),
            self.admission.deadline(),
            self.balancing_deadline(),
        ];
        let deadline = deadlines.into_iter().flatten().min();
        if !self.parts.cluster.is_member {
            return deadline;
        }
        deadline.into_iter().chain(self.cluster_deadline()).min()
    }

    /// Moves the connections with new bytes to send into `out`.
    pub fn take_flushes(&mut self, out: &mut Vec<ConnectionId>) {
        for connection in self.flushes.drain(..) {
            if let Some(open) = self.connections.get_mut(connection) {
                open.flushing = false;
                out.push(connection);
            } else if self.peers.outbox(connection).is_some() {
                out.push(connection);
            }
        }
    }

    /// Moves the pending effects into `out`.
    pub fn take_effects(&mut self, out: &mut Vec<Effect>) {
        out.append(&mut self.effects);
    }

    /// The buffer for the connection's next read. `None` means: do not read until
    /// [`Effect::Resume`].
    pub fn space(&mut self, connection: ConnectionId) -> Option<&mut [u8]> {
        let Some(open) = self.connections.get_mut(connection) else {
            return self.peers.space(connection);
        };
        if !open.is_open() {
            open.asleep = true;
            return None;
        }
        let held = open.inbox.held_bytes();
        if held == 0 {
            // Read into the shared buffer: the start of a request needs no memory reservation.
            open.inbox.read_shared();
            let bytes = self.shared.len().min(self.connections.permits.read_bytes_max());
            return Some(&mut self.shared[..bytes]);
        }
        let missing = open.inbox.missing_bytes();
        if !self.connections.permits.may_read(connection, held, missing) {
            let open = self.connections.get_mut(connection).expect("just there");
            open.paused.permit = true;
            open.asleep = true;
            return None;
        }
        let shared_bytes = self.shared.len().min(self.connections.permits.read_bytes_max());
        let shared = &mut self.shared[..shared_bytes];
        let open = self.connections.get_mut(connection).expect("just there");
        let before = open.inbox.capacity_bytes();
        // Count the buffer before it is used, so that the same memory is not granted twice.
        open.inbox.space(shared);
        let after = open.inbox.capacity_bytes();
        self.connections.permits.changed(before, after);
        let open = self.connections.get_mut(connection).expect("just there");
        Some(open.inbox.space(shared))
    }

    /// The bytes that a connection has to send.
    pub fn outbox(&self, connection: ConnectionId) -> Option<&Outbox> {
        self.connections
            .get(connection)
            .map(|open| &open.outbox)
            .or_else(|| self.peers.outbox(connection))
    }

    pub fn id(&self) -> ShardId {
        self.parts.shard
    }

    /// This shard's view of which shard owns each partition.
    pub fn placement(&self) -> &Placement {
        &self.parts.placement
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
        &self.parts.store
    }

    /// The store, for a simulation that reads back the remaining data.
    #[cfg(feature = "simulation")]
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.parts.store
    }

    /// Bytes of this shard's memory that other cores and threads hold.
    #[cfg(feature = "simulation")]
    pub fn lent_bytes(&mut self) -> usize {
        self.parts.outbound.lent_bytes()
    }

    /// The image that this shard has applied last.
    pub fn image(&self) -> &Arc<Image> {
        &self.parts.image
    }

    fn fail(&mut self, reason: impl core::fmt::Display) {
        self.effects.push(Effect::Exit(Exit::Failed(reason.to_string())));
    }

    fn send(&mut self, to: ShardId, message: Message) {
        self.effects.push(Effect::Send { to, message });
    }

    fn send_to_all(&mut self, message: impl Fn() -> Message) {
        for shard in 0..self.parts.shards {
            self.send(ShardId::new(shard), message());
        }
    }
}
