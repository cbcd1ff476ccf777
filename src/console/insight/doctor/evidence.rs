//! Collects the answers that the doctor judges and `cluster bundle` packs. A question that fails
//! is noted, and the others are still asked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use super::ClusterTiering;
use crate::client::configs::{self, Resource, Setting};
use crate::client::log_directories::{self, LogDirectory};
use crate::client::reassignments::THROTTLED;
use crate::client::transactions::{PartitionTransaction, hanging_among};
use crate::client::{ClientError, Cluster, TopicInfo, nodes};
use crate::insight::copy_meter::CopyMeter;
use crate::insight::mirrors::MirrorStatus;
use crate::insight::objectives::ClusterObjectives;
use crate::insight::overview::Overview;
use crate::insight::{figures, timestamp};
use crate::runtime::{FigureQuery, NodeHistory, Shortfalls, Status};
use crate::types::Timestamp;

/// Matches a URL. The groups leave out its login and its query, either of which may be a secret.
static URL_SECRETS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(://)(?:[^/\s]*@)?([^?\s,]*)(?:\?\S*)?").expect("it is valid"));

#[derive(Default)]
pub struct Evidence {
    pub(super) now: Timestamp,
    pub overview: Overview,
    /// The settings of each broker that has reported them, without secrets.
    pub settings: BTreeMap<i32, Vec<Setting>>,
    /// The directories of all running brokers, with their replicas.
    pub directories: Vec<LogDirectory>,
    /// The node and the path of each log directory whose disk is slow or hung.
    pub(super) slow_directories: Vec<(i32, String)>,
    pub(super) pausing_directories: Vec<(i32, String)>,
    /// The topics that name throttled replicas.
    pub(super) throttled_topics: BTreeSet<String>,
    pub(super) hanging: Vec<PartitionTransaction>,
    /// When each certificate expires, by a description of its place.
    pub(super) certificates: BTreeMap<String, Timestamp>,
    /// The busy part of each core's time, by node.
    pub core_loads: BTreeMap<i32, Vec<f64>>,
    /// For how many milliseconds producers have been waiting for memory, by node.
    pub(super) memory_waits: BTreeMap<i32, u64>,
    /// What the start of each node found lacking in its machine.
    pub(super) shortfalls: BTreeMap<i32, Shortfalls>,
    pub objectives: ClusterObjectives,
    pub tiering: ClusterTiering,
    pub(super) has_mirrors: bool,
    pub(super) mirrors: Vec<MirrorStatus>,
    /// The checks that could not be made, each with the reason.
    pub unchecked: Vec<String>,
}

impl Evidence {
    pub(super) fn new(now: Timestamp, overview: Overview) -> Self {
        Self { now, overview, ..Self::default() }
    }

    /// # Errors
    ///
    /// Fails if no broker responds.
    pub fn gather(cluster: &mut Cluster, meter: CopyMeter) -> Result<Self, ClientError> {
        let overview = Overview::gather(cluster, meter)?;
        let (mut evidence, topics) = (Self::new(timestamp::now(), overview), cluster.topics()?);
        let overview = &evidence.overview;
        evidence.unchecked.extend(overview.doubts().into_iter().map(|it| it.reason));
        evidence.unchecked.extend(overview.unlisted_moves.iter().map(|it| format!("moves: {it}")));
        let running = evidence.overview.status.nodes.iter();
        let running = running.filter(|it| it.is_broker && it.details.is_ok());
        let running: Vec<(i32, String)> = running.map(|it| (it.id, it.address.clone())).collect();
        nodes::briefly(cluster, |cluster| {
            cluster.brokers()?;
            for (node, address) in &running {
                evidence.ask_broker(cluster, *node, address);
            }
            evidence.ask_about_topics(cluster, &topics);
            if evidence.has_mirrors {
                evidence.ask_about_mirrors(cluster);
            }
            Ok(evidence)
        })
    }

    fn note<T>(&mut self, subject: &str, answer: Result<T, ClientError>) -> Option<T> {
        let reason = answer.as_ref().err().map(|error| format!("{subject}: {}", error.cause()));
        let reason = reason.filter(|it| !self.unchecked.contains(it));
        self.unchecked.extend(reason);
        answer.ok()
    }

    fn ask_broker(&mut self, cluster: &mut Cluster, node: i32, address: &str) {
        let settings = configs::describe(cluster, &Resource::Broker(node));
        if let Some(mut settings) = self.note(&format!("the settings of node {node}"), settings) {
            for value in settings.iter_mut().filter_map(|it| it.value.as_mut()) {
                *value = without_url_secrets(value);
            }
            self.settings.insert(node, settings);
        }
        let directories = log_directories::with_replicas(cluster, node, address);
        let directories = self.note(&format!("the disks of node {node}"), directories);
        self.directories.extend(directories.into_iter().flatten());
        if let Some(expires) = cluster.node(node).ok().and_then(|it| it.certificate_expiry()) {
            self.certificates.insert(format!("node {node} at {address}"), expires);
        }
        let asked = self.ask_for_figures(cluster, (node, address));
        self.note(&format!("the cores and objectives of node {node}"), asked);
    }

    fn ask_about_topics(&mut self, cluster: &mut Cluster, topics: &[TopicInfo]) {
        for name in THROTTLED {
            let values = configs::topic_values(cluster, topics, name);
            let Some(values) = self.note("throttles", values) else { break };
            let throttled = values.into_iter().filter(|it| !it.1.is_empty());
            self.throttled_topics.extend(throttled.map(|it| it.0));
        }
        if !self.overview.is_available() {
            let reason =
                "hanging transactions: they cannot be told from open ones while nodes are down";
            return self.unchecked.push(reason.to_owned());
        }
        self.hanging =
            self.note("hanging transactions", hanging_among(cluster, topics)).unwrap_or_default();
    }

    fn ask_about_mirrors(&mut self, cluster: &mut Cluster) {
        self.mirrors = self.note("mirrors", MirrorStatus::read_all(cluster)).unwrap_or_default();
        for mirror in &self.mirrors {
            let doubts = mirror.doubts().into_iter();
            self.unchecked.extend(doubts.map(|it| format!("mirror {}: {it}", mirror.name())));
        }
    }

    /// Kafka and earlier releases have no figures to offer.
    fn ask_for_figures(
        &mut self,
        cluster: &mut Cluster,
        node: (i32, &str),
    ) -> Result<(), ClientError> {
        let Some(status) = figures::ask::<Status>(cluster, node, &FigureQuery::Status)? else {
            return Ok(());
        };
        self.add_certificates(node.0, &status);
        self.has_mirrors |= status.has_mirrors;
        let waits = status.cores.iter().map(|core| core.memory_wait_millis);
        self.memory_waits.extend(waits.max().filter(|it| *it > 0).map(|it| (node.0, it)));
        self.shortfalls.insert(node.0, status.shortfalls);
        self.tiering.add(node.0, status.tiering);
        let pausing = status.pausing_directories.difference(&status.slow_directories);
        self.pausing_directories.extend(pausing.map(|it| (node.0, it.clone())));
        self.slow_directories.extend(status.slow_directories.into_iter().map(|it| (node.0, it)));
        let history = figures::ask::<NodeHistory>(cluster, node, &FigureQuery::History(1))?;
        self.core_loads.extend(history.map(|it| (node.0, it.core_loads)));
        self.objectives.add(
            node.0,
            figures::ask(cluster, node, &FigureQuery::Objectives)?.unwrap_or_default(),
        );
        Ok(())
    }

    pub fn add_certificates(&mut self, node: i32, status: &Status) {
        for it in &status.certificates {
            let place = format!("listener {} of node {node}", it.listener);
            self.certificates.insert(place, Timestamp::new(it.expires_millis));
        }
    }
}

/// Removes the login and the query from each URL in a setting's value.
pub fn without_url_secrets(value: &str) -> String {
    URL_SECRETS.replace_all(value, "$1$2").into_owned()
}
