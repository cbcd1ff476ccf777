//! A shard: a synchronous, deterministic state machine that owns some of the broker's partitions
//! and connections. Inputs enter through [`Shard::handle`], and requested actions leave as effects.
//!
//! [`Shard`] only connects its parts. A part owns its state and borrows the other state that it
//! needs. It never calls the shard: it returns or queues an output, and the shard acts on that.

/// Builds a handler's context for a request that is new (`Asked`) or pending (`Operation`). A
/// method would borrow the whole shard, including the request and its connection.
macro_rules! context {
    ($shard:ident, $now:expr, $id:expr, $request:expr) => {{
        let request = ($id, $request.correlation_id, $request.version);
        let Shard { view, service, request_state: state, producer_ids, prng, .. } = $shard;
        crate::request::Context::new($now, view, service, state, producer_ids, prng, request)
    }};
}

mod admission;
mod answers;
mod backlog;
mod balancing;
mod borrowing;
mod cluster;
mod connections;
mod coordinators;
mod delays;
mod delivery;
mod directories;
mod driver;
mod effect;
mod first_shard;
mod images;
mod input;
mod logins;
mod memory_wait;
mod message;
mod moves;
mod objectives;
mod pools;
mod pulse;
mod quota_hub;
mod readers;
mod recovery;
mod refusals;
mod replica_host;
mod report;
mod requests;
mod shared_limits;
mod start;
mod throttle;
mod tiering;
mod timestamps;
mod timing;
mod trials;
mod turns;
mod unsent;

use core::time::Duration;
use std::sync::Arc;

use self::admission::AdmissionControl;
use self::backlog::Backlog;
use self::balancing::Balancing;
use self::borrowing::Borrowing;
use self::cluster::Errands;
use self::connections::Connections;
use self::coordinators::Coordinators;
use self::delivery::Delivery;
use self::effect::Effects;
use self::images::PendingImages;
use self::logins::Logins;
use self::memory_wait::MemoryWait;
use self::objectives::Objectives;
use self::recovery::Startup;
use self::replica_host::{Following, ShardHealth};
use self::report::ReportHistory;
use self::throttle::Throttle;
use self::tiering::Tiering;
use self::timestamps::Lookups;
use self::timing::Timing;
use crate::balance::{BalanceConfig, Placement};
use crate::calls::ProducerIds;
use crate::config::BrokerSettings;
use crate::gate::Operations;
use crate::io::FileName;
use crate::metadata::Image;
use crate::metrics::Metrics;
use crate::node::{Boot, ClusterNode, Director, Journal};
use crate::partitions::{Answer, FetchSessions, Outbound, PartitionService, ShardView, Topics};
use crate::peers::Peers;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::quota::Windows;
use crate::request::{ClusterView, Identity, RequestState};
use crate::secrets::SecretSource;
use crate::store::{Owner, Store, StoreConfig, StoreEvent};
use crate::trace::Event;
use crate::types::{Instant, Now, ShardId, Timestamp, TrustedClock, Uuid};

pub use self::balancing::TransferredConnection;
pub use self::effect::{Effect, Exit};
pub use self::input::Input;
pub use self::logins::LoginCheck;
pub use self::message::Message;
pub use self::objectives::ObjectiveTally;
pub use self::pools::{Pool, PoolLedger};
pub use self::pulse::{Pulse, TopicClient};
pub use self::replica_host::{DiskNews, ReplicationInput};
pub use self::report::{
    CleanupReport, ClusterReport, DeviceReport, MemoryReport, NamedPartition, PartitionReport,
    Report, ReportScope, SharePartitionReport, ShareReport, Stage, TierReport, UnstablePartition,
};
pub use self::shared_limits::LimitUse;
pub use self::trials::SecurityTrial;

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
    /// The first log directory, which also holds the checkpoints and the metadata. Must exist.
    pub root: FileName,
    /// The other log directories. They need not exist.
    pub log_directories: Vec<FileName>,
    /// When the broker last ran, if known; see [`TrustedClock::new`].
    pub last_run: Option<Timestamp>,
    /// Set if the device of `root` lacks room for new write-ahead logs beside the earlier ones.
    pub is_short_of_space: bool,
    /// Seed of the shard's random generator.
    pub seed: u64,
    /// The source of token ids. Its seed must come from the system.
    pub secrets: SecretSource,
    /// Memory for incomplete requests, unsent responses and batches in flight to other cores.
    pub request_memory_bytes: usize,
    /// `None` disables balancing: partitions and connections stay on their initial shards.
    pub balance: Option<BalanceConfig>,
    /// The NUMA node of each shard. Empty if the shards are not pinned to processors.
    pub numa_nodes: Arc<[u16]>,
    /// The store's configuration. The shard overwrites its `wal_id` and `shard` fields.
    pub store: StoreConfig,
}

/// The state machine of one core. Performs no I/O.
#[derive(Debug)]
pub struct Shard {
    view: ShardView,
    service: PartitionService,
    request_state: RequestState,
    producer_ids: ProducerIds,
    prng: Prng,
    effects: Effects,
    clock: TrustedClock,
    /// A buffer for processing store events. Empty between uses; kept to reuse its allocation.
    store_events: Vec<StoreEvent>,

    connections: Connections,
    operations: Operations,
    backlog: Backlog,
    throttle: Throttle,
    admission: AdmissionControl,
    logins: Logins,

    startup: Startup,
    images: PendingImages,
    coordinators: Coordinators,
    delivery: Delivery,
    balancing: Balancing,
    borrowing: Borrowing,
    tiering: Tiering,

    peers: Peers,
    errands: Errands,
    following: Following,
    health: ShardHealth,

    metrics: Metrics,
    timing: Timing,
    objectives: Objectives,
    lookups: Lookups,
    history: ReportHistory,
    memory_wait: MemoryWait,

    /// Present only on the first shard.
    director: Option<Director>,
    /// Present only on the first shard of a cluster node.
    node: Option<Box<ClusterNode>>,
}

/// The sampling windows of ordinary quotas and of partition mutation quotas.
fn windows_of(settings: &BrokerSettings) -> (Windows, Windows) {
    let quotas = settings.quotas;
    (
        Windows { count: quotas.windows, length: quotas.window },
        Windows { count: quotas.mutation_windows, length: quotas.mutation_window },
    )
}

fn director_of(config: &ShardConfig, prng: Prng) -> Director {
    let (root, others) = (config.root.clone(), config.log_directories.clone());
    let (node, is_member) = (config.identity.node, config.settings.cluster.is_some());
    let journal = Journal::new(root.clone(), config.shards);
    let mut boot = Boot::new(root, others, node, is_member, config.shards);
    boot.keeps_removed_topics = config.settings.tiering.is_some() && !is_member;
    boot.is_short_of_space = config.is_short_of_space;
    Director::new(boot, journal, prng)
}

impl Shard {
    /// Creates a shard, which is idle until [`Input::Start`].
    pub fn new(config: ShardConfig) -> Self {
        let mut prng = Prng::new(config.seed);
        let wal_id = prng.next_u64();
        let director = (config.shard == ShardId::FIRST).then(|| director_of(&config, prng.fork()));
        let borrowing = Borrowing::new(&config);
        let ShardConfig { shard, shards, settings, identity, store, secrets, .. } = config;
        let mut store = Store::new(StoreConfig { wal_id, shard, ..store });
        store.set_numa_node(config.numa_nodes.get(shard.index()).copied().unwrap_or(0));
        let sessions = FetchSessions::one_of(shards.into(), settings.network.fetch_sessions_max);
        let idle_max = settings.network.idle_max;
        let (windows, mutation_windows) = windows_of(&settings);
        let admission = AdmissionControl::new(windows, &settings.network);
        let mut peers = Peers::new(settings.cluster.as_ref());
        if shards > settings.replication.connections {
            peers.delegate_among(shards);
        }
        let timing = Timing::new(identity.node);
        let lent_bytes_max = config.request_memory_bytes / LENT_SHARE;
        Self {
            view: ShardView {
                shard,
                shards,
                placement: Placement::new(shards),
                identity,
                cluster: ClusterView::new(settings.cluster.is_some()),
                settings,
                image: Arc::new(Image::new(Uuid::ZERO)),
                topics: Topics::default(),
                successors: Default::default(),
                subjects: Default::default(),
                serving: false,
                stopping: false,
            },
            service: PartitionService::new(store, Outbound::new(lent_bytes_max)),
            request_state: RequestState::new(sessions, secrets),
            producer_ids: ProducerIds::default(),
            prng,
            effects: Effects::new(shards),
            clock: TrustedClock::new(config.last_run),
            store_events: Vec::new(),
            connections: Connections::new(config.request_memory_bytes - lent_bytes_max, idle_max),
            operations: Operations::default(),
            backlog: Backlog::default(),
            throttle: Throttle::new(windows, mutation_windows),
            admission,
            logins: Logins::new(config.request_memory_bytes - lent_bytes_max),
            startup: Startup::default(),
            images: PendingImages::default(),
            coordinators: Coordinators::default(),
            delivery: Delivery::default(),
            balancing: Balancing::new(config.balance, shard, shards, &config.numa_nodes),
            borrowing,
            tiering: Tiering::default(),
            peers,
            errands: Errands::default(),
            following: Following::default(),
            health: ShardHealth::default(),
            metrics: Metrics::default(),
            timing,
            objectives: Objectives::default(),
            lookups: Lookups::default(),
            history: ReportHistory::default(),
            memory_wait: MemoryWait::default(),
            director,
            node: None,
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
            Input::Secured { connection, principal } => {
                self.login_host(now).secured(connection, principal)
            }
            Input::CredentialProven { connection, credential } => {
                self.login_host(now).proven(connection, *credential)
            }
            Input::NotSecured { connection, fault, problem } => {
                self.not_secured(now, connection, fault, problem)
            }
            Input::LoginChecked { connection, step } => self.login_checked(now, connection, *step),
            Input::SessionLimited { connection, lifetime } => {
                self.peers.limit_session(now.instant, connection, lifetime)
            }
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
            Input::Figures { reply, document } => {
                self.deliver(now, reply, Answer::Figures(document))
            }
            Input::Bucket { token, result } => self.bucket_answered(now, token, *result),
            Input::Tried { connection, problem } => {
                trials::conclude(&mut self.connections, connection, problem);
                self.resume(now, connection);
            }
            Input::LookUp(records) => self.lookups.push(records),
            Input::TurnEnded => self.turn_ended(now),
            Input::Stop if self.view.cluster.is_member => self.leave_cluster(now),
            Input::Stop if !self.balancing.is_on() => self.stop(now),
            // With balancing, the first shard stops all shards, because only it knows when no
            // partition is moving between them.
            Input::Stop if self.director.is_some() => self.stop_all(),
            Input::Stop => {}
        }
        self.settle(now);
    }

    /// Reports that the machine was suspended for `time` before the next input.
    pub fn was_suspended(&mut self, time: Duration) {
        self.clock.was_suspended(time);
    }

    /// Reports that the shard could not run for `time`, as in a frozen process.
    pub fn was_paused(&mut self, now: Instant, time: Duration) {
        self.logins.excuse(now, time);
    }

    fn trust_clock(&mut self, now: Now) -> Now {
        if planted(Bug::BelieveClock) {
            return now;
        }
        let (now, jump) = self.clock.read(now);
        if let Some(by) = jump {
            self.effects.log(Event::ClockSetForward { by });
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
        if self.security_deadline().is_some() {
            self.tick_security(now);
        }
        self.admission.decide(now, &mut self.effects);
        if self.service.store().recall_deadline().is_some_and(|due| due <= now.instant) {
            readers::review(now, &self.view, &mut self.service, &mut self.effects);
        }
        self.service.store_mut().tick(now);
        if self.delivery.deadline().is_some_and(|due| due <= now.instant) {
            self.with_delivery(now, |host| host.tick());
            // The writes reach a share coordinator of this shard in time for this turn's commit.
            self.settle(now);
        }
        if self.coordinators.deadline().is_some_and(|due| due <= now.instant) {
            self.with_coordinators(now, move |host| host.tick(now));
        }
        if self.tiering.deadline().is_some_and(|due| due <= now.instant) {
            self.with_tiering(now, |host| host.tick());
        }
        if self.lookups.deadline().is_some() {
            self.lookups.tick(now, &self.view, &mut self.service, &mut self.effects);
        }
        if self.following.mirroring.is_some() {
            self.tick_mirroring(now);
        }
        self.propose_waiting(now);
        if self.service.outbound().lending.may_lend_again() {
            self.wake_without_room(now);
        }
        self.settle(now);
        if self.balancing.is_on() {
            self.tick_balancing(now);
            self.settle(now);
        }
        if self.view.cluster.is_member {
            self.tick_cluster(now);
            self.settle(now);
            self.service.store_mut().end_turn(now);
            let Self { health, view, service, node, effects, .. } = self;
            health.watch_disk(now, view, service, node.as_deref(), effects);
        } else {
            self.service.store_mut().end_turn(now);
        }
        self.health.watch_space(now, &self.view, &mut self.service, &mut self.effects);
        self.backlog.end_turn();
    }

    #[inline(always)]
    fn security_deadline(&self) -> Option<Instant> {
        if !self.view.settings.security.is_used {
            return None;
        }
        let tokens = self.director.as_ref().and_then(Director::deadline);
        earlier(
            earlier(self.logins.deadline(), self.request_state.authorizer.audit.deadline()),
            tokens,
        )
    }

    /// When [`Input::TurnEnded`] is due even without other input.
    pub fn deadline(&self) -> Option<Instant> {
        if self.has_backlog() {
            return Some(Instant::new(0));
        }
        let mut deadline = earlier(self.operations.deadline(), self.connections.deadline());
        deadline = earlier(deadline, self.service.store().deadline());
        deadline = earlier(deadline, self.service.store().recall_deadline());
        deadline = earlier(deadline, self.coordinators.deadline());
        deadline = earlier(deadline, self.delivery.deadline());
        deadline = earlier(deadline, self.tiering.deadline());
        deadline = earlier(deadline, self.lookups.deadline());
        deadline = earlier(deadline, self.throttle.deadline());
        deadline = earlier(deadline, self.admission.deadline());
        deadline = earlier(deadline, self.balancing.deadline(&self.connections, &self.service));
        deadline = earlier(deadline, self.security_deadline());
        if self.following.mirroring.is_some() {
            deadline = earlier(deadline, self.mirroring_deadline());
        }
        if !self.view.cluster.is_member {
            return deadline;
        }
        deadline.into_iter().chain(self.cluster_deadline()).min()
    }
}

/// The earlier of two deadlines. It runs in every turn, and takes fewer instructions than an
/// iterator's `min`.
#[inline(always)]
fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) if other.get() < one.get() => Some(other),
        (None, other) => other,
        (one, _) => one,
    }
}
