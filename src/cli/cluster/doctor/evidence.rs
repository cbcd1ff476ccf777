//! Collects the answers that `cluster doctor` judges and `cluster bundle` packs. A question that fails
//! is noted, and the others are still asked.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::thread;

use clap::Args;
use regex::Regex;

use crate::cli::admin_port::{AdminAccess, AdminPort, admin_address};
use crate::cli::cluster::overview::Overview;
use crate::cli::moves::CopyMeter;
use crate::cli::{Bootstrap, CliError, timestamp, units};
use crate::client::configs::{self, Resource, Setting};
use crate::client::log_directories::{self, LogDirectory};
use crate::client::reassignments::THROTTLED;
use crate::client::transactions::{PartitionTransaction, hanging_in};
use crate::client::{ClientError, Cluster, TopicInfo, nodes};
use crate::runtime::Status;
use crate::types::Timestamp;

/// The time over which the load of cores is measured.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Matches a URL. The groups leave out its login and its query, either of which may be a secret.
static URL_SECRETS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(://)(?:[^/\s]*@)?([^?\s,]*)(?:\?\S*)?").expect("it is valid"));

#[derive(Debug, Args)]
pub(in crate::cli::cluster) struct AdminPorts {
    /// Admin ports of the nodes, comma-separated [default: found in the brokers' settings]
    /// [env: MILLSTREAM_ADMIN]
    #[arg(long, short, value_name = "HOST:PORT")]
    admin: Option<String>,
}

/// The figures of one node's admin port.
pub(in crate::cli::cluster) struct NodeFigures {
    pub(in crate::cli::cluster) node: i32,
    pub(in crate::cli::cluster) port: AdminPort,
    pub(in crate::cli::cluster) status: Status,
}

pub(in crate::cli::cluster) struct Evidence {
    pub(super) now: Timestamp,
    pub(in crate::cli::cluster) overview: Overview,
    /// The settings of each broker that has reported them, without secrets.
    pub(in crate::cli::cluster) settings: BTreeMap<i32, Vec<Setting>>,
    /// The directories of all running brokers, with their replicas.
    pub(in crate::cli::cluster) directories: Vec<LogDirectory>,
    /// The topics that name throttled replicas.
    pub(super) throttled_topics: BTreeSet<String>,
    pub(super) hanging: Vec<PartitionTransaction>,
    /// When each certificate expires, by a description of its place.
    pub(super) certificates: BTreeMap<String, Timestamp>,
    /// The busy part of each core's time, by node.
    pub(super) core_loads: BTreeMap<i32, Vec<f64>>,
    pub(in crate::cli::cluster) figures: Vec<NodeFigures>,
    /// The checks that could not be made, each with the reason.
    pub(in crate::cli::cluster) unchecked: Vec<String>,
}

impl Evidence {
    pub(super) fn new(now: Timestamp, overview: Overview) -> Self {
        Self {
            now,
            overview,
            settings: BTreeMap::new(),
            directories: Vec::new(),
            throttled_topics: BTreeSet::new(),
            hanging: Vec::new(),
            certificates: BTreeMap::new(),
            core_loads: BTreeMap::new(),
            figures: Vec::new(),
            unchecked: Vec::new(),
        }
    }

    pub(in crate::cli::cluster) fn gather(
        bootstrap: &Bootstrap,
        ports: &AdminPorts,
    ) -> Result<Self, CliError> {
        let cluster = &mut bootstrap.cluster()?;
        let overview = Overview::gather(cluster, CopyMeter::default())?;
        let (mut evidence, topics) = (Self::new(timestamp::now(), overview), cluster.topics()?);
        let cluster = &mut nodes::impatient(cluster);
        cluster.brokers()?;
        let running = evidence.overview.status.nodes.iter();
        let running = running.filter(|it| it.is_broker && it.details.is_ok());
        let running: Vec<(i32, String)> = running.map(|it| (it.id, it.address.clone())).collect();
        for (node, address) in &running {
            evidence.ask_broker(cluster, *node, address);
        }
        evidence.ask_about_topics(cluster, topics);
        evidence.ask_admin_ports(cluster, &AdminAccess::beside(bootstrap, ports.admin.as_deref())?);
        evidence.overview.measure_again(cluster);
        Ok(evidence)
    }

    fn note<T>(&mut self, subject: &str, answer: Result<T, ClientError>) -> Option<T> {
        answer.map_err(|error| self.unchecked.push(format!("{subject}: {}", error.cause()))).ok()
    }

    fn ask_broker(&mut self, cluster: &mut Cluster, node: i32, address: &str) {
        let settings = configs::describe(cluster, &Resource::Broker(node));
        if let Some(mut settings) = self.note(&format!("the settings of node {node}"), settings) {
            for value in settings.iter_mut().filter_map(|it| it.value.as_mut()) {
                *value = URL_SECRETS.replace_all(value, "$1$2").into_owned();
            }
            self.settings.insert(node, settings);
        }
        let directories = log_directories::with_replicas(cluster, node, address);
        let directories = self.note(&format!("the disks of node {node}"), directories);
        self.directories.extend(directories.into_iter().flatten());
        if let Some(expires) = cluster.node(node).ok().and_then(|it| it.certificate_expiry()) {
            self.certificates.insert(format!("node {node} at {address}"), expires);
        }
    }

    fn ask_about_topics(&mut self, cluster: &mut Cluster, mut topics: Vec<TopicInfo>) {
        for name in THROTTLED {
            let values = configs::topic_values(cluster, &topics, name);
            let values = self.note("throttles", values).into_iter().flatten();
            self.throttled_topics.extend(values.filter(|it| !it.1.is_empty()).map(|it| it.0));
        }
        if !self.overview.is_available() {
            let reason =
                "hanging transactions: they cannot be told from open ones while nodes are down";
            return self.unchecked.push(reason.to_owned());
        }
        topics.retain(|topic| !topic.partitions.is_empty());
        let hanging: Result<Vec<_>, _> =
            topics.iter().map(|it| hanging_in(cluster, &it.name)).collect();
        self.hanging = self.note("hanging transactions", hanging).unwrap_or_default().concat();
    }

    fn ask_admin_ports(&mut self, cluster: &mut Cluster, access: &AdminAccess) {
        let own = self.overview.status.nodes.iter();
        let own = own.filter(|it| it.details.as_ref().is_ok_and(|it| it.version.is_some()));
        let mut missing: BTreeSet<i32> = own.map(|it| it.id).collect();
        let (alone, mut ports) = (missing.first().copied(), access.named_ports());
        let is_named = !ports.is_empty();
        if !is_named {
            let found = missing.iter().filter_map(|node| admin_address(cluster, *node));
            ports.extend(found.map(|address| access.found_port(&address)));
        }
        for port in ports {
            match port.status() {
                // A second broker on a machine takes another port than its setting names.
                Ok(status)
                    if status.cluster_id.is_some()
                        && status.cluster_id != self.overview.status.id =>
                {
                    let stranger = || format!("{} belongs to another cluster", port.admin);
                    self.unchecked.extend(is_named.then(stranger));
                }
                Ok(status) => {
                    let node = status.cluster.map(|it| it.node).or(alone).unwrap_or_default();
                    missing.remove(&node);
                    self.figures.retain(|it| it.node != node);
                    self.figures.push(NodeFigures { node, port, status });
                }
                Err(error) => self.unchecked.push(error.to_string()),
            }
        }
        if !missing.is_empty() {
            self.unchecked.push(format!(
                "the cores and the other listeners' certificates of node {}: name admin ports with \
                 --admin, or open them to this machine with admin.listen",
                units::ids(&missing)
            ));
        }
        if !self.figures.is_empty() {
            thread::sleep(LOAD_INTERVAL);
        }
        for NodeFigures { node, port, status } in &self.figures {
            for it in &status.certificates {
                let place = format!("listener {} of node {node}", it.listener);
                self.certificates.insert(place, Timestamp::new(it.expires_millis));
            }
            let later = port.status().ok();
            self.core_loads.extend(later.map(|later| (*node, core_loads(status, &later))));
        }
    }
}

fn core_loads(earlier: &Status, later: &Status) -> Vec<f64> {
    let elapsed = later.at_nanos.saturating_sub(earlier.at_nanos).max(1);
    let cores = earlier.cores.iter().zip(&later.cores);
    let busy = cores.map(|(one, next)| next.turns.histogram().since(&one.turns.histogram()));
    busy.map(|turns| turns.sum_nanos() as f64 / elapsed as f64).collect()
}
