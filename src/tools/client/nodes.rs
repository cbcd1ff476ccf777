//! Queries a cluster's nodes: the active controller, and each node's own status.

use core::time::Duration;
use std::collections::BTreeMap;

use super::admin::change;
use super::cluster::join;
use super::configs::{self, Resource};
use super::connection::versions_request;
use super::log_directories::{self, LogDirectory};
use super::queries::{self, ShortageCounts};
use super::quorum::{self, QuorumInfo, QuorumReplica};
use super::{ClientError, Cluster};
use crate::config::{MAINTENANCE, VERSION};
use crate::protocol::messages::api_versions::ApiVersionsResponse;
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use crate::protocol::messages::unregister_broker::UnregisterBrokerRequest;
use crate::protocol::{ApiKey, Array, NodeQuery};
use crate::types::CollectTree as _;

/// Timeout for querying one node. It is short because a status is needed most when nodes are
/// unresponsive.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// The `config_source` of a setting that has its default.
const DEFAULT_SOURCE: i8 = 5;

/// Snapshot of a cluster's controller, quorum and nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterStatus {
    pub id: Option<String>,
    /// Node id of the active controller, if there is one.
    pub controller: Option<i32>,
    pub quorum: Option<QuorumInfo>,
    pub nodes: Vec<NodeStatus>,
    /// The answers that running nodes have withheld.
    pub doubts: Vec<MissingEvidence>,
}

/// A reason why a check cannot pass, although it has found nothing wrong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingEvidence {
    pub reason: String,
    /// Set if a permission is missing, so that waiting does not help.
    pub is_denial: bool,
}

impl MissingEvidence {
    pub fn of(subject: &str, error: &ClientError) -> Self {
        Self { reason: format!("{subject}: {}", error.cause()), is_denial: error.is_denial() }
    }
}

/// A node of a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    pub id: i32,
    /// The address for clients, or the controller listener if the node is not a broker.
    pub address: String,
    pub rack: Option<String>,
    pub is_broker: bool,
    pub is_fenced: bool,
    /// The details reported by the node, or the reason why it could not be queried.
    pub details: Result<NodeDetails, String>,
}

/// The details that a node reports about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeDetails {
    /// The Millstream version, or `None` for other brokers.
    pub version: Option<String>,
    /// Known even if the client may not read the node's settings.
    pub is_millstream: bool,
    /// The number of controllers in the node's settings, if controllers become voters by themselves.
    pub expected_voters: Option<usize>,
    pub listeners: Option<String>,
    /// `None` if the node does not report its roles.
    pub has_controller_role: Option<bool>,
    pub is_in_maintenance: bool,
    /// The log directories, without their replicas. Empty if the node does not report them.
    pub directories: Vec<LogDirectory>,
    /// The finalized level of each feature, such as `metadata.version`.
    pub features: BTreeMap<String, i16>,
    /// Set while the node is short of memory for transactional ids. Holds the number of ids that
    /// were expired early, and the number of requests for new ids that were rejected.
    pub id_shortage: Option<[u64; 2]>,
}

/// The program that a node runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeSoftware {
    /// `None` for Kafka.
    pub millstream_version: Option<String>,
    /// `None` for Kafka in ZooKeeper mode.
    pub metadata_version_max: Option<i16>,
}

/// A broker that is registered with the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisteredBroker {
    pub address: String,
    pub rack: Option<String>,
    pub is_fenced: bool,
}

/// Returns all brokers by node id, including fenced ones if the cluster reports them (KIP-1073).
///
/// # Errors
///
/// Fails if no broker responds.
pub fn registered(cluster: &mut Cluster) -> Result<BTreeMap<i32, RegisteredBroker>, ClientError> {
    let (_, _, mut racks) = cluster.identity()?;
    let mut brokers = BTreeMap::new();
    for (id, address) in cluster.known_brokers().clone() {
        brokers.insert(id, RegisteredBroker { address, rack: racks.remove(&id), is_fenced: false });
    }
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let answer = match cluster.ask_any(&request) {
        Err(error) if !error.is_retriable() => return Ok(brokers),
        answer => answer?,
    };
    for it in answer.decode::<DescribeClusterResponse<'_>>()?.brokers {
        let (address, rack) = (join(it.host, it.port), it.rack.map(str::to_owned));
        brokers.insert(it.broker_id, RegisteredBroker { address, rack, is_fenced: it.is_fenced });
    }
    Ok(brokers)
}

/// Removes a broker's registration.
///
/// # Errors
///
/// Fails if the controller rejects the request or does not respond.
pub fn unregister(cluster: &mut Cluster, node: i32) -> Result<(), ClientError> {
    change(cluster, &UnregisterBrokerRequest { broker_id: node }, |answer, response| {
        let what = || format!("could not unregister broker {node}");
        answer.check_all([(response.error_code, response.error_message)], what)
    })
}

/// Returns a copy of the client with a short timeout, for optional queries.
pub fn impatient(cluster: &Cluster) -> Cluster {
    let mut apart = cluster.apart();
    apart.set_timeout(cluster.timeout().min(NODE_TIMEOUT));
    apart
}

/// Runs `ask` with a short timeout. A client whose timeout is short already keeps its connections.
pub fn briefly<T>(cluster: &mut Cluster, ask: impl FnOnce(&mut Cluster) -> T) -> T {
    if cluster.timeout() <= NODE_TIMEOUT { ask(cluster) } else { ask(&mut impatient(cluster)) }
}

/// Queries every node. An unresponsive node appears in the result with its error.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn status(cluster: &mut Cluster) -> Result<ClusterStatus, ClientError> {
    let (id, elected, _) = cluster.identity()?;
    let brokers = registered(cluster)?;
    Ok(briefly(cluster, |cluster| status_of(cluster, id, elected, brokers)))
}

fn status_of(
    cluster: &mut Cluster,
    id: Option<String>,
    elected: i32,
    brokers: BTreeMap<i32, RegisteredBroker>,
) -> ClusterStatus {
    let mut doubts = Vec::new();
    // KRaft brokers report an arbitrary node as the controller, so prefer the quorum's leader.
    let (controller, quorum) = match cluster.through_failover(quorum::describe) {
        Ok(quorum) => (quorum.leader, Some(quorum)),
        Err(error) if error.is_retriable() || matches!(error, ClientError::TimedOut { .. }) => {
            (-1, None)
        }
        // A cluster in ZooKeeper mode has no quorum.
        Err(ClientError::Unsupported { .. }) => (elected, None),
        Err(error) => {
            doubts.push(MissingEvidence::of("the voters", &error));
            (elected, None)
        }
    };
    let mut nodes = BTreeMap::new();
    for (id, RegisteredBroker { address, rack, is_fenced }) in brokers {
        let details = match is_fenced {
            true => {
                Err("it is fenced: stopped, still starting, or cut off from the controller".into())
            }
            false => details(cluster, id, &address, &mut doubts).map_err(|error| error.cause()),
        };
        nodes.insert(id, NodeStatus { id, address, rack, is_broker: true, is_fenced, details });
    }
    if let Some(quorum) = &quorum {
        for voter in &quorum.voters {
            nodes.entry(voter.node).or_insert_with(|| controller_alone(quorum, voter));
        }
    }
    let controller = Some(controller).filter(|node| *node >= 0);
    ClusterStatus { id, controller, quorum, nodes: nodes.into_values().collect(), doubts }
}

/// Builds the status of a controller-only node from the quorum leader's description. The node is
/// not queried directly, because clients often cannot reach controller listeners.
fn controller_alone(quorum: &QuorumInfo, voter: &QuorumReplica) -> NodeStatus {
    let id = voter.node;
    let address = quorum.listeners.get(&id).map(|(_, it)| it.to_string()).unwrap_or_default();
    let details = voter.is_running().then(NodeDetails::default);
    let details = details.ok_or_else(|| "it does not fetch the metadata log".to_owned());
    NodeStatus { id, address, rack: None, is_broker: false, is_fenced: false, details }
}

/// Asks a broker listener or a controller listener for the node's settings of these `names`. Without
/// names, returns all that do not have their default.
///
/// # Errors
///
/// Fails if the node does not respond, or refuses to describe its settings.
pub fn own_settings(
    cluster: &mut Cluster,
    (node, address): (i32, &str),
    names: Option<&[&str]>,
) -> Result<BTreeMap<String, String>, ClientError> {
    let resources = [DescribeConfigsResource {
        resource_type: Resource::Broker(node).kind(),
        resource_name: &node.to_string(),
        configuration_keys: names.map(Array::new),
    }];
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    let answer = cluster.ask_at_most(address, i16::MAX, &request)?;
    let mut values = BTreeMap::new();
    for result in answer.decode::<DescribeConfigsResponse<'_>>()?.results {
        answer.check(result.error_code, || format!("could not describe node {node}"))?;
        let set = result
            .configs
            .iter()
            .filter(|it| names.is_some() || it.config_source != DEFAULT_SOURCE);
        let set = set.filter_map(|it| Some((it.name, it.value?)));
        values.extend(set.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    Ok(values)
}

/// Asks a broker listener or a controller listener which program the node runs.
///
/// # Errors
///
/// Fails if the node does not respond, or refuses to describe its settings.
pub fn software(
    cluster: &mut Cluster,
    node: i32,
    address: &str,
) -> Result<NodeSoftware, ClientError> {
    let answer = cluster.ask_at_most(address, i16::MAX, &versions_request())?;
    let supported = answer.decode::<ApiVersionsResponse<'_>>()?.supported_features;
    let metadata = supported.iter().find(|feature| feature.name == "metadata.version");
    let millstream_version =
        own_settings(cluster, (node, address), Some(&[VERSION]))?.remove(VERSION);
    Ok(NodeSoftware { millstream_version, metadata_version_max: metadata.map(|it| it.max_version) })
}

fn details(
    cluster: &mut Cluster,
    node: i32,
    address: &str,
    doubts: &mut Vec<MissingEvidence>,
) -> Result<NodeDetails, ClientError> {
    let answer = cluster.ask_at_most(address, i16::MAX, &versions_request())?;
    let response: ApiVersionsResponse<'_> = answer.decode()?;
    let features = response.finalized_features.iter();
    let features = features.map(|it| (it.name.to_owned(), it.max_version_level)).collect_tree();
    let settings = match configs::describe(cluster, &Resource::Broker(node)) {
        // The cluster may refuse to describe its settings.
        Err(error) if !error.is_retriable() => Vec::new(),
        described => described?,
    };
    let value = |name: &str| {
        let setting = settings.iter().find(|setting| setting.name == name)?;
        setting.value.clone().filter(|value| !value.is_empty())
    };
    let has_controller_role = value("process.roles").map(|it| it.contains("controller"));
    let directories = match log_directories::of_broker(cluster, node, address) {
        Err(error) if error.code().is_some() || !error.is_retriable() => {
            doubts.push(MissingEvidence::of(&format!("the disks of node {node}"), &error));
            Vec::new()
        }
        described => described?,
    };
    let is_millstream = value(VERSION).is_some()
        || response.api_keys.iter().any(|it| it.api_key == ApiKey::DescribeNode.key())
        || response.supported_features.iter().any(|it| it.name.starts_with("millstream."));
    let is_on = |name| value(name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let listed = value("controller.quorum.voters").or(value("controller.quorum.bootstrap.servers"));
    let listed = listed.iter().flat_map(|it| it.split(',')).filter(|it| !it.trim().is_empty());
    Ok(NodeDetails {
        version: value(VERSION),
        is_millstream,
        expected_voters: is_on("controller.quorum.auto.join.enable").then(|| listed.count()),
        listeners: value("listeners"),
        has_controller_role,
        is_in_maintenance: is_on(MAINTENANCE),
        directories,
        features,
        id_shortage: id_shortage(cluster, node, address),
    })
}

/// Reads the two counters of `NodeDetails::id_shortage` from a broker. Returns `None` if both are
/// zero or the broker does not report them (Kafka, and earlier Millstream releases).
fn id_shortage(cluster: &mut Cluster, node: i32, address: &str) -> Option<[u64; 2]> {
    let it: ShortageCounts =
        queries::ask(cluster, Some((node, address)), &NodeQuery::IdShortage).ok()??;
    Some([it.expired_early, it.refused]).filter(|counts| *counts != [0, 0])
}
