//! Cluster settings of a node: its roles, the controllers' addresses, and inter-node timeouts.

use core::net::IpAddr;
use core::time::Duration;

use crate::config::error::{Notice, SettingError};
use crate::config::listener::{Endpoint, Listener, Listeners, SecurityProtocol, parse_address};
use crate::config::reader::Reader;
use crate::types::{Address, ClusterId, NodeId, Uuid};

pub(super) const ROLES: &str = "process.roles";
pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const INTER_BROKER: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const HEARTBEAT: &str = "broker.heartbeat.interval.ms";
const SESSION: &str = "broker.session.timeout.ms";
/// Ten years: used as the interval of a disabled timer, so that the timer never fires.
const NEVER: Duration = Duration::from_secs(10 * 365 * 86_400);
/// Outlasts the 3 s between two commits of a job, and the retries that the handover causes it.
const FAREWELL: Duration = Duration::from_secs(5);
/// The wait before a node founds a cluster alone, in election timeouts.
const FOUNDING_TIMEOUTS: u32 = 3;
const SHARED_LISTENER: &str = "clients share the inter-broker listener, so any client can pose as \
    a broker: add a listener that only nodes reach, and name it in inter.broker.listener.name";
/// Suffix of the warning for a single node whose cluster settings are invalid.
pub const RUNS_STANDALONE: &str = "; this broker runs standalone, and no node can join it";
/// Warning for a single node whose controller listener is reachable from other machines. Earlier
/// releases did not open the controller listener. Without this warning, an upgrade would expose a
/// new port unnoticed.
const EXPOSED_CONTROLLER: &str = "other machines can reach the controller listener, which accepts \
    changes such as deleting topics: let only nodes reach it, or give it the host 127.0.0.1";

/// The settings of a cluster node. None of them changes while the node runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterSettings {
    pub is_broker: bool,
    pub is_controller: bool,
    /// The listeners that serve the controller, in the order of `controller_listener_names`. Each
    /// has an advertised address. Empty on a node without the controller role.
    pub controller_listeners: Vec<Listener>,
    /// The names in `controller.listener.names`, in upper case; at least one. Nodes connect to a
    /// controller through the first of these listeners.
    pub controller_listener_names: Vec<String>,
    /// The name of the listener at which brokers reach each other.
    pub inter_broker_listener: String,
    /// False on a controller-only node that does not set `inter.broker.listener.name`.
    pub knows_inter_broker_listener: bool,
    pub voters: Vec<(NodeId, Address)>,
    /// Addresses at which this node looks for controllers. If both this list and `voters` are
    /// empty, a new node bootstraps a single-node cluster.
    pub bootstrap_servers: Vec<Address>,
    /// Taken from the `CLUSTER_ID` environment variable.
    pub cluster_id: Option<ClusterId>,
    /// The path and id of `metadata.log.dir`, if startup has chosen it for the metadata log.
    pub metadata_log_home: Option<(String, Uuid)>,
    /// Whether a new controller makes itself a voter.
    pub auto_join: bool,
    pub election_timeout: Duration,
    pub election_backoff_max: Duration,
    pub fetch_timeout: Duration,
    pub request_timeout: Duration,
    pub retry_backoff: Duration,
    /// How often an idle controller writes a record. Never zero.
    pub idle_interval: Duration,
    /// Maximum time between two metadata snapshots. Never zero.
    pub snapshot_interval: Duration,
    pub snapshot_bytes: u64,
    pub fetch_bytes_max: usize,
    pub snapshot_fetch_bytes_max: usize,
    pub heartbeat_interval: Duration,
    pub session_timeout: Duration,
    pub controlled_shutdown: bool,
    /// How long a stopping broker stays after its handover, for the transactional clients that have
    /// used it as a group coordinator. No setting changes it.
    pub farewell: Duration,
    /// How long an empty node listens for an existing cluster before it founds one alone.
    pub founding_wait: Duration,
    /// Interval of preferred leader elections; `None` disables them.
    pub leader_rebalance: Option<Duration>,
}

pub(super) fn has_role(reader: &Reader<'_>, role: &str) -> Result<bool, SettingError> {
    Ok(reader.list(ROLES)?.iter().any(|given| given == role))
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Whether the settings only make sense together with other nodes.
pub(super) fn needs_other_nodes(
    reader: &Reader<'_>,
    node: NodeId,
    listeners: &Listeners,
) -> Result<bool, SettingError> {
    let (voters, servers) = (reader.list(VOTERS)?, reader.list(BOOTSTRAP)?);
    let own = listeners.for_clients.iter().chain(&listeners.for_controller);
    let own: Vec<&Endpoint> =
        own.flat_map(|listener| listener.advertised.iter().chain([&listener.endpoint])).collect();
    let is_controller = has_role(reader, "controller")?;
    let is_own = |Address { host, port }: Address| {
        let is_loopback = is_loopback(&host);
        let is_named = own.iter().any(|endpoint| endpoint.host == host);
        if listeners.for_controller.is_empty() {
            return is_controller && (is_loopback || is_named);
        }
        let mut on_port = own.iter().filter(|endpoint| endpoint.port == port);
        on_port.any(|it| it.host == host || (it.is_wildcard() && (is_loopback || is_named)))
    };
    let is_other_voter =
        |text: &String| parse_voter(text).is_some_and(|(id, at)| id != node && !is_own(at));
    Ok(!has_role(reader, "broker")?
        || voters.len().max(servers.len()) > 1
        || voters.iter().any(is_other_voter)
        || !servers.iter().filter_map(|text| parse_address(text)).all(is_own))
}

/// Reads the cluster settings; returns `None` for a standalone broker.
///
/// If the cluster settings are invalid but need no other node, the broker runs standalone with a
/// warning. Failing instead would break configuration files that worked with earlier releases,
/// which ignored the cluster settings.
pub(super) fn read(
    reader: &Reader<'_>,
    node: NodeId,
    listeners: &Listeners,
    notices: &mut Vec<Notice>,
) -> Result<Option<ClusterSettings>, SettingError> {
    let names_controllers = !reader.list(VOTERS)?.is_empty() || !reader.list(BOOTSTRAP)?.is_empty();
    let has_both_roles = has_role(reader, "broker")? && has_role(reader, "controller")?;
    if has_both_roles && !names_controllers && listeners.for_controller.is_empty() {
        return Ok(None);
    }
    let has_others = needs_other_nodes(reader, node, listeners)?;
    match member(reader, node, listeners) {
        Ok(settings) => {
            let is_exposed = listeners.for_controller.iter().any(|it| {
                it.protocol == SecurityProtocol::Plaintext && !is_loopback(&it.endpoint.host)
            });
            let warning = match has_others {
                _ if !reader.text("authorizer.class.name")?.is_empty() => None,
                true => (listeners.for_clients.len() == 1).then_some(SHARED_LISTENER),
                false => is_exposed.then_some(EXPOSED_CONTROLLER),
            };
            notices
                .extend(warning.map(|it| Notice::Doubtful(reader.refuse("listeners", it.into()))));
            Ok(Some(settings))
        }
        Err(error) if has_others => Err(error),
        Err(mut error) => {
            error.problem.push_str(RUNS_STANDALONE);
            notices.push(Notice::Doubtful(error));
            Ok(None)
        }
    }
}

fn member(
    reader: &Reader<'_>,
    node: NodeId,
    listeners: &Listeners,
) -> Result<ClusterSettings, SettingError> {
    let voters = voters(reader)?;
    let own = voters.iter().find(|(id, _)| *id == node).map(|(_, address)| address);
    let or_never = |interval: Duration| if interval.is_zero() { NEVER } else { interval };
    let rebalance = Duration::from_secs(reader.whole("leader.imbalance.check.interval.seconds")?);
    let rebalances = reader.boolean("auto.leader.rebalance.enable")?;
    let interval = |name: &str| reader.millis(name).map(|interval| or_never(interval).min(NEVER));
    let election_timeout = positive(reader, "controller.quorum.election.timeout.ms")?;
    let settings = ClusterSettings {
        is_broker: has_role(reader, "broker")?,
        is_controller: has_role(reader, "controller")?,
        controller_listeners: advertised_controllers(listeners, own),
        controller_listener_names: listeners.controller_names.clone(),
        inter_broker_listener: inter_broker_listener(reader, &listeners.for_clients)?,
        knows_inter_broker_listener: has_role(reader, "broker")?
            || !reader.text(INTER_BROKER)?.is_empty(),
        voters,
        bootstrap_servers: bootstrap_servers(reader)?,
        cluster_id: None,
        metadata_log_home: None,
        auto_join: reader.boolean("controller.quorum.auto.join.enable")?,
        election_timeout,
        election_backoff_max: reader.millis("controller.quorum.election.backoff.max.ms")?,
        fetch_timeout: positive(reader, "controller.quorum.fetch.timeout.ms")?,
        request_timeout: positive(reader, "controller.quorum.request.timeout.ms")?,
        retry_backoff: reader.millis("controller.quorum.retry.backoff.ms")?,
        idle_interval: interval("metadata.max.idle.interval.ms")?,
        snapshot_interval: interval("metadata.log.max.snapshot.interval.ms")?,
        snapshot_bytes: reader.whole("metadata.log.max.record.bytes.between.snapshots")?,
        fetch_bytes_max: reader.whole("controller.quorum.fetch.max.bytes")?,
        snapshot_fetch_bytes_max: reader.whole("controller.quorum.fetch.snapshot.max.bytes")?,
        heartbeat_interval: heartbeat_interval(reader)?,
        session_timeout: positive(reader, SESSION)?,
        controlled_shutdown: reader.boolean("controlled.shutdown.enable")?,
        farewell: FAREWELL,
        founding_wait: election_timeout * FOUNDING_TIMEOUTS,
        leader_rebalance: rebalances.then_some(rebalance.min(NEVER)),
    };
    check_roles(reader, node, &settings)?;
    check_listeners(reader, listeners, &settings)?;
    check_fetch_wait(reader)?;
    Ok(settings)
}

fn positive(reader: &Reader<'_>, name: &str) -> Result<Duration, SettingError> {
    let duration = reader.millis_or_none(name)?.filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| reader.refuse(name, "expected a whole number from 1".to_owned()))
}

fn heartbeat_interval(reader: &Reader<'_>) -> Result<Duration, SettingError> {
    let (interval, session) = (positive(reader, HEARTBEAT)?, positive(reader, SESSION)?);
    if reader.is_default(HEARTBEAT) {
        return Ok(interval.min(session / 4));
    }
    if interval >= session {
        let problem = format!("expected less than {SESSION}, which is {}", session.as_millis());
        return Err(reader.refuse_pair(HEARTBEAT, SESSION, problem));
    }
    Ok(interval)
}

/// Checks that `replica.fetch.wait.max.ms` exceeds neither the lag limit nor the socket timeout.
/// Otherwise an idle follower would count as lagging, or time out, while its fetch waits.
fn check_fetch_wait(reader: &Reader<'_>) -> Result<(), SettingError> {
    const WAIT: &str = "replica.fetch.wait.max.ms";
    for name in ["replica.lag.time.max.ms", "replica.socket.timeout.ms"] {
        let limit = positive(reader, name)?;
        if !reader.is_default(WAIT) && reader.millis(WAIT)? > limit {
            let problem = format!("expected at most {name}, which is {}", limit.as_millis());
            return Err(reader.refuse_pair(WAIT, name, problem));
        }
    }
    Ok(())
}

pub(super) fn parse_voter(text: &str) -> Option<(NodeId, Address)> {
    let (id, address) = text.split_once('@')?;
    Some((NodeId::new(id.parse().ok().filter(|id| *id >= 0)?), parse_address(address)?))
}

fn voters(reader: &Reader<'_>) -> Result<Vec<(NodeId, Address)>, SettingError> {
    let mut voters: Vec<(NodeId, Address)> = Vec::new();
    for text in reader.list(VOTERS)? {
        let Some((id, address)) = parse_voter(&text) else {
            return Err(reader.refuse(VOTERS, format!("{text}: expected id@host:port")));
        };
        if voters.iter().any(|known| known.0 == id || known.1 == address) {
            let problem = format!("{text}: expected each node id and each address once");
            return Err(reader.refuse(VOTERS, problem));
        }
        voters.push((id, address));
    }
    Ok(voters)
}

fn bootstrap_servers(reader: &Reader<'_>) -> Result<Vec<Address>, SettingError> {
    let address = |text: &String| {
        let refuse = || reader.refuse(BOOTSTRAP, format!("{text}: expected host:port"));
        parse_address(text).ok_or_else(refuse)
    };
    reader.list(BOOTSTRAP)?.iter().map(address).collect()
}

/// Gives each controller listener an advertised address: from `advertised.listeners`, else from the
/// node's own voter entry, else the listener's bind address.
fn advertised_controllers(listeners: &Listeners, own: Option<&Address>) -> Vec<Listener> {
    let mut controllers = listeners.for_controller.clone();
    for (index, listener) in controllers.iter_mut().enumerate() {
        let mut endpoint = listener.endpoint.clone();
        if let (0, Some(own)) = (index, own) {
            (endpoint.host, endpoint.port) = (own.host.clone(), own.port);
        }
        listener.advertised.get_or_insert(endpoint);
    }
    controllers
}

pub(super) fn inter_broker_listener(
    reader: &Reader<'_>,
    all: &[Listener],
) -> Result<String, SettingError> {
    let advertised = all.iter().filter_map(|listener| listener.advertised.as_ref());
    let names: Vec<&str> = advertised.map(|endpoint| endpoint.name.as_str()).collect();
    let given = reader.text(INTER_BROKER)?.to_uppercase();
    let by_protocol = reader.text(INTER_BROKER_PROTOCOL)?;
    let name = match (given.as_str(), names.as_slice()) {
        ("", [only]) => *only,
        ("", _) => &by_protocol,
        (given, _) => given,
    };
    if names.contains(&name) || !has_role(reader, "broker")? {
        return Ok(name.to_owned());
    }
    let names = names.join(", ");
    Err(match given.is_empty() {
        true => reader.refuse("listeners", format!("set {INTER_BROKER} to one of {names}")),
        false => reader.refuse(INTER_BROKER, format!("expected an advertised listener: {names}")),
    })
}

fn check_roles(
    reader: &Reader<'_>,
    node: NodeId,
    settings: &ClusterSettings,
) -> Result<(), SettingError> {
    let is_voter = settings.voters.iter().any(|(id, _)| *id == node);
    if !settings.is_controller && is_voter {
        let problem = format!(
            "node {node} is listed, but {ROLES} lacks controller: add the role, or change node.id"
        );
        return Err(reader.refuse(VOTERS, problem));
    }
    if settings.is_controller && !is_voter && !settings.voters.is_empty() {
        let problem = format!(
            "node {node} has the controller role, but is not listed: add it, set {ROLES}=broker, \
             or remove this setting to run alone"
        );
        return Err(reader.refuse(VOTERS, problem));
    }
    if !settings.is_controller
        && settings.voters.is_empty()
        && settings.bootstrap_servers.is_empty()
    {
        return Err(reader.refuse(ROLES, format!("no controller is named: set {BOOTSTRAP}")));
    }
    Ok(())
}

fn check_listeners(
    reader: &Reader<'_>,
    listeners: &Listeners,
    settings: &ClusterSettings,
) -> Result<(), SettingError> {
    let name = &listeners.controller_names[0];
    let first = listeners.for_controller.first().map(|listener| &listener.endpoint.name);
    if settings.is_controller && first != Some(name) {
        let given = [ROLES, VOTERS, BOOTSTRAP].into_iter().find(|name| !reader.is_default(name));
        let problem = format!("the controller role needs {name}://HOST:PORT in listeners");
        return Err(reader.refuse(given.unwrap_or("listeners"), problem));
    }
    if let Some(name) = first.filter(|_| !settings.is_controller) {
        let problem = format!("add the controller role, or remove {name} from listeners");
        return Err(reader.refuse(ROLES, problem));
    }
    if let Some(listener) = listeners.for_clients.first().filter(|_| !settings.is_broker) {
        let name = &listener.endpoint.name;
        let problem = format!("add the broker role, or remove {name} from listeners");
        return Err(reader.refuse(ROLES, problem));
    }
    Ok(())
}
