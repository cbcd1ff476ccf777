//! The nodes of a simulated cluster and their settings, derived from the plan.

use super::tiering;
use crate::balance::BalanceConfig;
use crate::balancing;
use crate::broker::LISTENER;
use crate::check::balanced;
use crate::client::SESSION_MILLIS;
use crate::config::{BrokerSettings, Endpoint};
use crate::model::{CLUSTER_PACE, Cleanup};
use crate::plan::{Feature, Plan, RunKind, skip_number};
use crate::prng::Prng;
use crate::request::Identity;
use crate::security::{self, SASL_LISTENER, SASL_PORT};
use crate::settings::{cleanup, compression, members, resolve};
use crate::shares::SharePlan;
use crate::size::RunSize;
use crate::types::{Address, NodeId};

pub(super) const CLIENT_PORT: u16 = 9092;
pub(super) const CONTROLLER_PORT: u16 = 9093;
const BROKER_PORT: u16 = 9094;
/// A host name that resolves to the addresses of all controllers.
pub(super) const SHARED_NAME: &str = "controllers";
const RACK_AWARE: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
/// The possible clusters, with one letter per node: `b` for broker, `c` for controller, `x` for
/// both.
const SHAPES: [&str; 12] =
    ["x", "xx", "xxx", "xxx", "xxx", "xxx", "xbb", "cbb", "cbbb", "xxxb", "ccxbb", "xxxxx"];
/// The clusters of runs with `replica.balancing`, which need more brokers than replicas.
const BALANCED_SHAPES: [&str; 4] = ["xxx", "cbbb", "xxxb", "xxxxx"];
/// The clusters of runs with disk quorums, which need three replicas.
const QUORUM_SHAPES: [&str; 6] = ["xxx", "xxx", "xxx", "cbbb", "xxxb", "xxxxx"];
/// The clusters of mirrored runs.
const SITE_SHAPES: [&str; 5] = ["x", "xx", "cbb", "xxx", "xxx"];

#[derive(Clone, Debug)]
pub(super) struct ClusterLayout {
    /// The cluster's place in a chain of mirrors.
    pub(super) site: Option<usize>,
    roles: String,
    pub(super) size: Option<RunSize>,
    /// The node that begins as a standalone broker and later joins the cluster, if any.
    pub(super) grows_from: Option<usize>,
    /// No reassignment goes below this number of replicas.
    pub(super) replicas_min: usize,
    pub(super) min_in_sync: usize,
    pub(super) elects_uncleanly: bool,
    /// If set, members of the cluster have `ack.durability=memory`.
    pub(super) acknowledges_from_memory: bool,
    pub(super) has_disk_quorums: bool,
    /// If set, the run removes and adds quorum voters. Such runs never empty a disk, because the
    /// quorum could then lose its majority.
    pub(super) changes_voters: bool,
    pub(super) session_millis: u64,
    pub(super) directories: Vec<String>,
    pub(super) cleanup: Cleanup,
    pub(super) members: Vec<(&'static str, bool)>,
    pub(super) shares: SharePlan,
    pub(super) has_transactions: bool,
    pub(super) is_secured: bool,
    pub(super) balance: Option<BalanceConfig>,
    pub(super) has_tight_starts: bool,
    pub(super) pool_interval: Option<core::time::Duration>,
    pub(super) shares_connections: bool,
    pub(super) balances_replicas: bool,
    pub(super) is_tiered: bool,
    /// If set, healthy disks are alike, and a slow follower rarely leaves for its lag.
    pub(super) has_slow_replicas: bool,
    has_broker_listener: bool,
    /// If set, every second broker still uses the client listener for inter-broker traffic, as in
    /// the middle of a rolling change.
    changes_broker_listener: bool,
    has_shared_name: bool,
    has_racks: bool,
    segment_bytes: u64,
    common_settings: Vec<String>,
    cluster_settings: Vec<String>,
}

/// A cluster's roles, and its replication factor.
fn choose_shape(plan: Plan, prng: &mut Prng) -> (String, usize) {
    if plan.has(Feature::StandaloneTarget) {
        return ("x".to_owned(), 1);
    }
    if let Some(size) = plan.size {
        let roles = (0..size.brokers).map(|node| if node < 3 { 'x' } else { 'b' });
        let spare = u16::from(plan.has(Feature::ReplicaBalancing));
        return (roles.collect(), (size.brokers - spare).min(3).into());
    }
    let shapes: &[&str] = match plan.kind() {
        RunKind::Mirrored if plan.has(Feature::UncleanElections) => &["cbb", "xxx"],
        RunKind::Mirrored if plan.has(Feature::DiskQuorum) => &["xxx"],
        RunKind::Mirrored => &SITE_SHAPES,
        _ if plan.has(Feature::ReplicaBalancing) => &BALANCED_SHAPES,
        _ if plan.has(Feature::DiskQuorum) => &QUORUM_SHAPES,
        _ => &SHAPES,
    };
    let roles = shapes[prng.below(shapes.len() as u64) as usize];
    let brokers =
        roles.matches(['x', 'b']).count() - usize::from(plan.has(Feature::ReplicaBalancing));
    let rare = if plan.has(Feature::DiskQuorum) { 5 } else { 2 };
    (roles.to_owned(), brokers.min(if prng.percent(80) { 3 } else { rare }))
}

/// The settings that concern clients, which a standalone broker has too.
fn client_settings(plan: Plan, prng: &mut Prng) -> Vec<String> {
    let mut settings = Vec::new();
    settings.extend(compression(plan).map(|codec| format!("compression.type={codec}")));
    settings.extend([
        format!("num.partitions={}", 1 + prng.below(3)),
        format!("group.consumer.session.timeout.ms={}", SESSION_MILLIS * CLUSTER_PACE),
        "group.consumer.min.session.timeout.ms=1".to_owned(),
        "group.consumer.min.heartbeat.interval.ms=1".to_owned(),
        "group.consumer.heartbeat.interval.ms=100".to_owned(),
        "offsets.topic.num.partitions=2".to_owned(),
        "transaction.state.log.num.partitions=2".to_owned(),
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=200".to_owned(),
    ]);
    settings.extend(plan.size.map(|size| format!("num.partitions={}", size.total_shards())));
    if plan.has(Feature::Security) {
        settings.extend(security::settings(plan.seed, CLUSTER_PACE));
    }
    settings
}

pub(super) fn node_id(node: usize) -> NodeId {
    NodeId::new(node as i32 + 1)
}

pub(super) fn node_index(id: NodeId) -> Option<usize> {
    usize::try_from(id.get() - 1).ok()
}

pub(super) fn node_named(host: &str) -> Option<usize> {
    node_index(NodeId::new(host.strip_prefix("node")?.parse().ok()?))
}

/// The name under which other clusters reach a node.
pub(super) fn public_host(site: usize, node: usize) -> String {
    format!("node{}.site{site}", node_id(node))
}

/// The inverse of [`public_host`].
pub(super) fn public_node_named(host: &str) -> Option<(usize, usize)> {
    let (node, site) = host.split_once(".site")?;
    Some((site.parse().ok()?, node_named(node)?))
}

pub(super) fn listener_name(port: u16) -> &'static str {
    match port {
        CONTROLLER_PORT => "CONTROLLER",
        BROKER_PORT => "BROKERS",
        SASL_PORT => SASL_LISTENER,
        _ => LISTENER,
    }
}

pub(super) fn endpoint(node: usize, port: u16) -> Endpoint {
    Endpoint { name: listener_name(port).to_owned(), host: format!("node{}", node_id(node)), port }
}

impl ClusterLayout {
    pub(super) fn new(plan: Plan) -> Self {
        let mut prng = Prng::new(plan.seed ^ 0x1a70);
        let (roles, factor) = choose_shape(plan, &mut prng);
        if !plan.has(Feature::Transactions) {
            skip_number(&mut prng);
        }
        let ((cleanup, for_cleanup), (members, for_members)) = (cleanup(plan), members(plan));
        let common_settings = [for_cleanup, for_members, client_settings(plan, &mut prng)].concat();
        skip_number(&mut prng);
        let directories = &["/data", "/b"][..1 + usize::from(plan.has(Feature::SeveralDisks))];
        let combined = if prng.percent(50) { roles.find('x') } else { roles.rfind('x') };
        if combined.is_some() {
            skip_number(&mut prng);
        }
        let [replicas_min, min_in_sync] =
            [70, 65].map(|percent| factor.min(1 + usize::from(prng.percent(percent))));
        skip_number(&mut prng);
        let mut of_names = Prng::new(plan.seed ^ 0x9a3e);
        let mut layout = Self {
            site: None,
            size: plan.size,
            grows_from: combined.filter(|_| plan.has(Feature::Growth)),
            replicas_min,
            min_in_sync,
            elects_uncleanly: plan.has(Feature::UncleanElections),
            acknowledges_from_memory: plan.has(Feature::MemoryAcks),
            has_disk_quorums: plan.has(Feature::DiskQuorum),
            changes_voters: plan.has(Feature::VoterChanges),
            session_millis: 400 << prng.below(2),
            directories: directories.iter().map(|path| (*path).to_owned()).collect(),
            cleanup,
            members,
            shares: SharePlan::new(plan, CLUSTER_PACE),
            has_transactions: plan.has(Feature::Transactions),
            is_secured: plan.has(Feature::Security),
            balance: balancing::config(plan),
            has_tight_starts: plan.has(Feature::TightStarts),
            pool_interval: plan
                .has(Feature::Borrowing)
                .then_some(core::time::Duration::from_millis(10)),
            shares_connections: plan.has(Feature::SharedConnections),
            balances_replicas: plan.has(Feature::ReplicaBalancing),
            is_tiered: plan.has(Feature::Tiering),
            has_slow_replicas: plan.has(Feature::SlowReplicas),
            has_broker_listener: prng.percent(50),
            changes_broker_listener: of_names.percent(30),
            has_shared_name: of_names.percent(30) && roles.matches(['x', 'c']).count() > 2,
            has_racks: plan.has(Feature::Racks),
            segment_bytes: 8 << 10 << prng.below(3),
            roles,
            common_settings,
            cluster_settings: Vec::new(),
        };
        layout.cluster_settings = layout.choose_cluster_settings(factor, &mut prng);
        layout.add_variations(plan);
        layout
    }

    fn add_variations(&mut self, plan: Plan) {
        let settings = &mut self.cluster_settings;
        settings.extend(plan.has(Feature::WornDisks).then(|| "scrub.interval.ms=700".into()));
        settings.extend(self.has_racks.then(|| RACK_AWARE.to_owned()));
        let durability = if self.acknowledges_from_memory { "memory" } else { "disk" };
        // A new cluster has disk quorums by default.
        settings.extend((!self.has_disk_quorums).then(|| format!("ack.durability={durability}")));
        settings.extend(balanced::settings().filter(|_| plan.has(Feature::ReplicaBalancing)));
        self.common_settings
            .extend(tiering::settings(plan.seed).into_iter().filter(|_| self.is_tiered));
        self.common_settings.extend_from_slice(&self.shares.settings);
    }

    fn choose_cluster_settings(&self, factor: usize, prng: &mut Prng) -> Vec<String> {
        let names_ids = prng.percent(50);
        let controllers = self.controllers().map(node_id).map(|id| match names_ids {
            true => format!("{id}@node{id}:{CONTROLLER_PORT}"),
            false => format!("node{id}:{CONTROLLER_PORT}"),
        });
        let lag_millis = if self.has_slow_replicas { 1000 } else { 300 };
        let key = if names_ids { "voters" } else { "bootstrap.servers" };
        let controllers = match self.has_shared_name && !names_ids {
            true => format!("{SHARED_NAME}:{CONTROLLER_PORT}"),
            false => controllers.collect::<Vec<_>>().join(","),
        };
        let mut settings = vec![
            format!("controller.quorum.{key}={controllers}"),
            "controller.listener.names=CONTROLLER".to_owned(),
            "controller.quorum.election.timeout.ms=150".to_owned(),
            "controller.quorum.election.backoff.max.ms=150".to_owned(),
            "controller.quorum.fetch.timeout.ms=400".to_owned(),
            "controller.quorum.request.timeout.ms=500".to_owned(),
            format!("metadata.log.max.record.bytes.between.snapshots={}", 1000 << prng.below(6)),
            format!("broker.session.timeout.ms={}", self.session_millis),
            format!("default.replication.factor={factor}"),
            format!("min.insync.replicas={}", self.min_in_sync),
            format!("unclean.leader.election.enable={}", self.elects_uncleanly),
            format!("controlled.shutdown.enable={}", prng.percent(85)),
            format!("leader.imbalance.check.interval.seconds={}", 1 << prng.below(6)),
            format!("replica.lag.time.max.ms={}", lag_millis << prng.below(3)),
            "replica.fetch.wait.max.ms=200".to_owned(),
            format!("replica.fetch.backoff.ms={}", 20 << prng.below(3)),
            format!("replica.fetch.max.bytes={}", 4000 << prng.below(5)),
            "replica.socket.timeout.ms=1000".to_owned(),
        ];
        if self.shares_connections {
            settings.push(format!("replica.fetch.connections={}", 1 + prng.below(3) / 2));
            // Small responses saturate a connection.
            settings
                .push(format!("replica.fetch.response.max.bytes={}", 1000 << (3 * prng.below(3))));
        }
        settings
    }

    /// Makes the cluster a part of a mirrored run.
    pub(super) fn place_at(&mut self, site: usize) {
        self.site = Some(site);
        if self.elects_uncleanly {
            // A leader must be able to commit records that no other replica has.
            self.min_in_sync = 1;
            self.cluster_settings.push("min.insync.replicas=1".to_owned());
        }
        if self.cleanup == Cleanup::CompactionAndExpiry {
            // Only a mirror that a fault has held up lags for this long.
            self.common_settings.push("log.cleaner.delete.retention.ms=1500".to_owned());
        }
    }

    /// Drops the short timeouts and small limits of the quorum and of replication.
    pub(super) fn use_defaults(&mut self) {
        let units = [".ms=", ".seconds=", ".bytes"];
        self.cluster_settings.retain(|setting| !units.iter().any(|unit| setting.contains(unit)));
    }

    /// Whether crashes may lose committed records. Runs with transactions never lose any: all their
    /// records are transactional, and those are acknowledged only once on disk, even with
    /// `ack.durability=memory`.
    pub(super) fn may_lose_records(&self) -> bool {
        self.acknowledges_from_memory && !self.has_transactions
    }

    pub(super) fn nodes(&self) -> usize {
        self.roles.len()
    }

    pub(super) fn is_broker(&self, node: usize) -> bool {
        self.roles.as_bytes()[node] != b'c'
    }

    pub(super) fn is_controller(&self, node: usize) -> bool {
        self.roles.as_bytes()[node] != b'b'
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes()).filter(|node| self.is_broker(*node))
    }

    pub(super) fn controllers(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes()).filter(|node| self.is_controller(*node))
    }

    pub(super) fn identity(&self, node: usize, is_standalone: bool) -> Identity {
        let rack = self.has_racks.then(|| format!("rack{}", node % 2));
        let mut identity = Identity { node: node_id(node), rack, ..Identity::default() };
        if self.is_broker(node) {
            let own = endpoint(node, CLIENT_PORT);
            let host = self.site.map_or(own.host, |site| public_host(site, node));
            identity.endpoints.push(Endpoint { host, ..own });
            if self.has_broker_listener && !is_standalone {
                identity.endpoints.push(endpoint(node, BROKER_PORT));
            }
        }
        if self.is_controller(node) && !is_standalone {
            let own = endpoint(node, CONTROLLER_PORT);
            identity.own_controller = Some(Address { host: own.host.clone(), port: own.port });
            identity.controller_endpoints.push(own);
        }
        identity
    }

    pub(super) fn settings(&self, node: usize, is_standalone: bool) -> BrokerSettings {
        let identity = self.identity(node, is_standalone);
        let endpoints = identity.endpoints.iter().chain(&identity.controller_endpoints);
        let sasl = (self.is_secured && self.is_broker(node)).then(|| endpoint(node, SASL_PORT));
        let endpoints = endpoints.chain(&sasl);
        let listeners = endpoints.map(|it| format!("{}://{}:{}", it.name, it.host, it.port));
        let mut all = self.common_settings.clone();
        all.extend([
            format!("node.id={}", identity.node),
            format!("log.dirs={}", self.directories.join(",")),
            format!("listeners={}", listeners.collect::<Vec<_>>().join(",")),
        ]);
        if !is_standalone {
            let roles = match (self.is_broker(node), self.is_controller(node)) {
                (true, true) => "broker,controller",
                (true, false) => "broker",
                (false, _) => "controller",
            };
            let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,BROKERS:PLAINTEXT";
            all.push(format!("process.roles={roles}"));
            if !self.is_secured {
                all.push(format!("listener.security.protocol.map={protocols}"));
            }
            let lags = self.changes_broker_listener && node % 2 == 1;
            let endpoints = &identity.endpoints;
            let between_brokers = if lags { endpoints.first() } else { endpoints.last() };
            let between_brokers = between_brokers.map(|it| &it.name);
            all.extend(between_brokers.map(|name| format!("inter.broker.listener.name={name}")));
            all.extend_from_slice(&self.cluster_settings);
        }
        let all: Vec<_> = all.iter().map(String::as_str).collect();
        let settings = self.shares.shorten_locks(resolve(&all, self.segment_bytes));
        if self.is_tiered { settings.with_tiered_topics() } else { settings }
    }
}
