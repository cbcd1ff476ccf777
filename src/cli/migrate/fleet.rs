//! Finds out which program each node of a running cluster runs.

use std::collections::BTreeMap;

use super::Product;
use crate::cli::CliError;
use crate::cli::json::Json;
use crate::client::configs::{self, Resource};
use crate::client::nodes::{self, NodeSoftware};
use crate::client::{Cluster, features};
use crate::insight::copy_meter::CopyMeter;
use crate::insight::overview::Overview;
use crate::metadata::KRAFT_VERSION;
use crate::migration::{first_release_with, oldest_kafka_for};

#[derive(Clone, Debug)]
pub(super) struct FleetNode {
    pub(super) id: i32,
    pub(super) address: String,
    pub(super) is_broker: bool,
    pub(super) is_voter: bool,
    pub(super) replicas: usize,
    /// The error if the node does not answer, or does not describe itself to this user.
    pub(super) software: Result<NodeSoftware, String>,
}

impl FleetNode {
    pub(super) fn product(&self) -> Option<Product> {
        let is_millstream = self.software.as_ref().ok()?.millstream_version.is_some();
        Some(if is_millstream { Product::Millstream } else { Product::Kafka })
    }

    /// Kafka does not tell its version, but each release has a highest `metadata.version`.
    pub(super) fn release(&self) -> Option<String> {
        let NodeSoftware { millstream_version, metadata_version_max } =
            self.software.as_ref().ok()?;
        let of_kafka = || Some(first_release_with((*metadata_version_max)?)?.to_owned());
        millstream_version.clone().or_else(of_kafka)
    }

    /// The product and its release, or `unknown`.
    pub(super) fn program(&self, unknown: &'static str) -> String {
        let name = self.product().map_or(unknown, Product::name);
        format!("{name} {}", self.release().unwrap_or_default()).trim_end().to_owned()
    }

    pub(super) fn roles(&self) -> String {
        let roles = [self.is_broker.then_some("broker"), self.is_voter.then_some("controller")];
        roles.into_iter().flatten().collect::<Vec<_>>().join(",")
    }

    pub(super) fn json(&self) -> Json {
        Json::object([
            ("id", self.id.into()),
            ("address", Json::text(&self.address)),
            ("roles", Json::text(self.roles())),
            ("runs", self.product().map_or(Json::Null, Product::json)),
            ("release", self.release().map_or(Json::Null, Json::text)),
            ("replicas", self.replicas.into()),
        ])
    }
}

pub(super) struct Fleet {
    pub(super) overview: Overview,
    pub(super) nodes: Vec<FleetNode>,
    /// The finalized level of each feature.
    pub(super) features: BTreeMap<String, i16>,
    pub(super) target: Product,
}

impl Fleet {
    pub(super) fn gather(cluster: &mut Cluster, target: Product) -> Result<Self, CliError> {
        let overview = Overview::gather(cluster, CopyMeter::default())?;
        let levels = features::describe(cluster)?.into_iter();
        let features = levels.map(|(name, it)| (name, it.finalized)).collect();
        let (cluster, mut nodes) = (&mut nodes::impatient(cluster), Vec::new());
        for node in &overview.status.nodes {
            let address = match node.address.is_empty() {
                true => listed_voter(cluster, &overview, node.id).unwrap_or_default(),
                false => node.address.clone(),
            };
            let software = match &node.details {
                Ok(_) => nodes::software(cluster, node.id, &address).map_err(|error| error.cause()),
                Err(error) => Err(error.clone()),
            };
            let (id, is_broker) = (node.id, node.is_broker);
            let (is_voter, replicas) = (overview.voter(id).is_some(), overview.replicas(id));
            nodes.push(FleetNode { id, address, is_broker, is_voter, replicas, software });
        }
        Ok(Self { overview, nodes, features, target })
    }

    /// The nodes that are not known to run the target.
    pub(super) fn left(&self) -> impl Iterator<Item = &FleetNode> {
        self.nodes.iter().filter(|node| node.product() != Some(self.target))
    }

    pub(super) fn has_dynamic_quorum(&self) -> bool {
        self.features.get(KRAFT_VERSION).is_some_and(|level| *level > 0)
    }

    /// The oldest release of Kafka that can run in this cluster.
    pub(super) fn kafka_release_min(&self) -> &'static str {
        oldest_kafka_for(&self.features, self.overview.status.quorum.is_some())
    }
}

/// Before Kafka 3.9, only the brokers' settings have the address of a voter.
fn listed_voter(cluster: &mut Cluster, overview: &Overview, voter: i32) -> Option<String> {
    let broker = overview.status.nodes.iter().find(|it| it.is_broker && it.details.is_ok())?;
    let settings = configs::describe(cluster, &Resource::Broker(broker.id)).ok()?;
    let voters = settings.into_iter().find(|it| it.name == "controller.quorum.voters")?.value?;
    let prefix = format!("{voter}@");
    voters.split(',').find_map(|entry| Some(entry.trim().strip_prefix(&prefix)?.to_owned()))
}
