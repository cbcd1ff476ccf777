//! Opens a broker's listeners and determines the addresses advertised to clients.

use std::fmt;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use super::start::Start;
use super::{ServeError, machine};
use crate::config::{Endpoint, Listener, SecurityProtocol};
use crate::request::Identity;
use crate::runtime::{Claim, Opening};
use crate::tier::BrokerPlace;
use crate::types::Address;

/// The open listeners of a node.
pub(super) struct OpenListeners {
    pub(super) for_clients: Vec<Open>,
    pub(super) for_controller: Vec<Open>,
    /// The node's id, rack and endpoints, as advertised to clients and other nodes.
    pub(super) identity: Identity,
    pub(super) warnings: Vec<String>,
}

fn wanted(start: &Start) -> Result<Vec<Opening>, ServeError> {
    let for_clients = openings(&start.settings.listeners, false)?;
    Ok([for_clients, openings(start.controller_listeners(), true)?].concat())
}

/// Binds all listener ports, and releases them again.
pub(super) fn try_all(start: &Start) -> Result<(), ServeError> {
    Ok(Claim::try_listeners(&wanted(start)?, &start.settings.network)?)
}

/// Locks the data directory and binds all listener ports.
pub(super) fn claim(start: &Start) -> Result<(Claim, OpenListeners), ServeError> {
    let (settings, controllers) = (&start.settings, start.controller_listeners());
    let claim = Claim::new(&start.root, &wanted(start)?, start.cores, &settings.network)?;
    let (of_clients, of_controller) = claim.bound().split_at(settings.listeners.len());
    let for_clients = opened(&settings.listeners, of_clients);
    let for_controller = opened(controllers, of_controller);
    let advertised = |open: &[Open]| open.iter().filter_map(|it| it.advertised.clone()).collect();
    // A certificate or a Kerberos principal has the advertised host, not the bound address.
    let is_plaintext =
        controllers.first().is_some_and(|it| it.protocol == SecurityProtocol::Plaintext);
    let own_controller = of_controller.first().filter(|_| is_plaintext).map(|bound| {
        let ip = Some(bound[0].ip()).filter(|ip| !ip.is_unspecified());
        Address {
            host: ip.unwrap_or(Ipv4Addr::LOCALHOST.into()).to_string(),
            port: bound[0].port(),
        }
    });
    let identity = Identity {
        node: settings.node_id,
        endpoints: advertised(&for_clients),
        rack: settings.rack.clone(),
        controller_endpoints: advertised(&for_controller),
        own_controller,
        place: None,
    };
    let all = settings.listeners.iter().chain(controllers).zip(claim.bound());
    let mut warnings: Vec<String> =
        all.filter_map(|(it, bound)| hidden_loopback(&it.endpoint.host, bound)).collect();
    warnings.dedup();
    Ok((claim, OpenListeners { for_clients, for_controller, identity, warnings }))
}

/// The place of a broker whose data directory exists.
pub(super) fn place(start: &Start, identity: &Identity) -> Result<Option<BrokerPlace>, ServeError> {
    let failed = |error| ServeError::Request(format!("cannot examine {}: {error}", start.root));
    let path = fs::canonicalize(&start.root).map_err(failed)?;
    let directory = fs::metadata(&path).map_err(failed)?;
    let born = directory.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let (born, path) = (born.unwrap_or_default().as_nanos() as u64, path.as_os_str());
    let host_id = start.settings.tiering.as_ref().and_then(|it| it.host_id.as_deref());
    let place = |first| BrokerPlace::new(born, directory.ino(), path.as_encoded_bytes(), first);
    Ok(identity.endpoints.first().map(place).map(|it| host_id.map_or(it, |id| it.on_host(id))))
}

/// Returns a warning if a host name other than `localhost` resolves only to loopback addresses, so
/// that other machines cannot connect. Debian's `/etc/hosts` maps the machine's own name to a
/// loopback address.
fn hidden_loopback(host: &str, bound: &[SocketAddr]) -> Option<String> {
    let name = host.to_lowercase();
    let is_meant =
        host.parse::<IpAddr>().is_ok() || name.contains("localhost") || name.contains("loopback");
    let address = bound.first()?.ip();
    (!is_meant && bound.iter().all(|it| it.ip().is_loopback())).then(|| {
        format!(
            "listeners: {host} resolves to the loopback address {address} on this machine, so nodes \
             and clients on other machines cannot connect: give {host} its network address in \
             /etc/hosts, or listen on 0.0.0.0 and name {host} in advertised.listeners"
        )
    })
}

/// Resolves each listener's host to all of its addresses.
fn openings(listeners: &[Listener], is_for_controller: bool) -> Result<Vec<Opening>, ServeError> {
    let opening = |Listener { endpoint, .. }: &Listener| {
        let addresses = addresses(&endpoint.host, endpoint.port)?;
        Ok(Opening { name: endpoint.name.as_str().into(), addresses, is_for_controller })
    };
    listeners.iter().map(opening).collect()
}

fn addresses(host: &str, port: u16) -> Result<Vec<SocketAddr>, ServeError> {
    if host.is_empty() {
        // If the machine has IPv6, one dual-stack socket accepts IPv4 connections too.
        let any: IpAddr = match machine::has_ipv6() {
            true => Ipv6Addr::UNSPECIFIED.into(),
            false => Ipv4Addr::UNSPECIFIED.into(),
        };
        return Ok(vec![(any, port).into()]);
    }
    let unknown = |why: String| {
        ServeError::Request(format!(
            "listeners: the host {host} has no address here: {why}; choose another with \
             --listen HOST:PORT"
        ))
    };
    let found = (host, port).to_socket_addrs().map_err(|error| unknown(error.to_string()))?;
    let mut addresses: Vec<SocketAddr> = Vec::new();
    for address in found {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() {
        return Err(unknown("the name is not known".to_owned()));
    }
    Ok(addresses)
}

/// A bound listener.
#[derive(Clone, Debug)]
pub(super) struct Open {
    pub(super) name: String,
    /// The configured host, for display.
    pub(super) host: String,
    pub(super) port: u16,
    /// The endpoint advertised to clients, or `None` if the listener is not advertised.
    pub(super) advertised: Option<Endpoint>,
}

impl fmt::Display for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let told = self.advertised.as_ref().map(address_of).unwrap_or_default();
        write!(f, "{}://{told}", self.name)
    }
}

/// Pairs each listener with its bound addresses. In the advertised endpoint, a wildcard host
/// becomes the machine's name and port 0 becomes the bound port.
fn opened(listeners: &[Listener], bound: &[Vec<SocketAddr>]) -> Vec<Open> {
    let mut own_name = None;
    let open = |(listener, bound): (&Listener, &Vec<SocketAddr>)| {
        let port = bound[0].port();
        let advertised = listener.advertised.clone().map(|told| Endpoint {
            host: match told.is_wildcard() {
                true => own_name.get_or_insert_with(machine::host_name).clone(),
                false => told.host,
            },
            port: if told.port == 0 { port } else { told.port },
            name: told.name,
        });
        let Endpoint { name, host, .. } = listener.endpoint.clone();
        Open { name, host: shown(host, bound), port, advertised }
    };
    listeners.iter().zip(bound).map(open).collect()
}

fn shown(host: String, bound: &[SocketAddr]) -> String {
    match (host.as_str(), bound) {
        ("", _) => "all interfaces".to_owned(),
        (_, [_]) => host,
        (_, several) => {
            let all: Vec<String> = several.iter().map(|it| it.ip().to_string()).collect();
            format!("{host} ({})", all.join(" and "))
        }
    }
}

/// Formats an endpoint as `host:port`, with brackets around an IPv6 address.
pub(super) fn address_of(endpoint: &Endpoint) -> String {
    Address { host: endpoint.host.clone(), port: endpoint.port }.to_string()
}

/// Returns one line of the startup banner for each listener.
pub(super) fn lines(open: &[Open]) -> String {
    let line = |Open { name, host, port, advertised }: &Open| {
        let name = if open.len() > 1 { format!(" ({name})") } else { String::new() };
        let told = match advertised {
            Some(told) => format!("clients connect to {}", address_of(told)),
            None => "advertised.listeners does not name it".to_owned(),
        };
        format!("  listens on   {host}, port {port}{name}; {told}")
    };
    open.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns the address to show in the banner's example commands: an advertised loopback address if
/// there is one, or else the first advertised address.
pub(super) fn nearest(open: &[Open]) -> String {
    let told = || open.iter().filter_map(|open| open.advertised.as_ref());
    let is_own = |told: &&Endpoint| {
        told.host == "localhost" || told.host.parse().is_ok_and(|host: IpAddr| host.is_loopback())
    };
    let nearest = told().find(is_own).or_else(|| told().next());
    nearest.map(address_of).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_leads_only_to_loopback_is_reported() {
        let warning = |host, addresses: &[&str]| {
            let bound: Vec<SocketAddr> = addresses.iter().map(|it| it.parse().unwrap()).collect();
            hidden_loopback(host, &bound)
        };
        let text = warning("node1", &["127.0.1.1:9092"]).unwrap();
        assert!(text.contains("node1 resolves to the loopback address 127.0.1.1"), "{text}");
        assert_eq!(warning("node1", &["127.0.1.1:9092", "192.0.2.1:9092"]), None);
        assert_eq!(warning("localhost", &["127.0.0.1:9092", "[::1]:9092"]), None);
        assert_eq!(warning("127.0.1.1", &["127.0.1.1:9092"]), None);
        assert_eq!(warning("", &["[::]:9092"]), None);
    }
}
